"""Slow down one of raftctl's daemons that keeps ending. At its high priority, the restarts would starve mysqld.

systemd can do that only from version 254 on, and then never forgets an old crash.
This runs before the costly imports."""

from __future__ import annotations

import contextlib
import os
import sys
import time
from pathlib import Path
from typing import Final

from raftctl.backoff import doubled

STARTS_VARIABLE: Final = "RAFTCTL_STARTS"  # the unit names a file in /run, where a full disk does not matter
PROMPT_STARTS: Final = 5  # the cluster has recognized a crash loop by then
STABLE_SECONDS: Final = 60.0  # a process that has lived for so long was not part of a loop
PAUSE_SECONDS_MAX: Final = 20.0  # less than the time after which a silent process is killed
WATCHDOG_PAUSE_SECONDS_MAX: Final = 2.0  # also the flusher's: a fence or a commit may wait for their start


def wait_if_looping(program: str) -> None:
    if not (name := os.environ.pop(STARTS_VARIABLE, "")):
        return
    record, now, starts = Path(name), time.monotonic(), 0
    with contextlib.suppress(OSError, ValueError):
        count, began = record.read_text().split()
        starts = int(count) if now - float(began) < STABLE_SECONDS else 0
    longest = WATCHDOG_PAUSE_SECONDS_MAX if program in ("watchdog", "flusher") else PAUSE_SECONDS_MAX
    pause = doubled(1.0, starts - PROMPT_STARTS, most=longest) if starts >= PROMPT_STARTS else 0.0
    with contextlib.suppress(OSError):
        record.write_text(f"{starts + 1} {now + pause}")
    if pause:
        sys.stderr.write(f"the last {starts} processes ended soon after their start, so this one waits {pause:g} s\n")
        time.sleep(pause)
