"""Tell whether a process on this host is working."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final

from raftctl.waiting import POLL_SECONDS, Deadline, Patience

_TIMES: Final = slice(11, 13)  # utime and stime, counted from the field after the name: see proc_pid_stat(5)


def cpu_seconds(pid: int) -> int | None:
    """Return the CPU time of all its threads, None if it has ended. An idle mysqld takes minutes for one second."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
    except OSError:
        return None
    return sum(map(int, fields[_TIMES])) // os.sysconf("SC_CLK_TCK")


def while_it_works(
    find_pid: Callable[[], int | None], *, idle_seconds: float, every: float = POLL_SECONDS
) -> Iterator[int | None]:
    """Yield `find_pid()` again and again, until that process has used no second of CPU time for `idle_seconds`."""
    most = 0
    for deadline in Deadline(Patience(idle_seconds)).tries(every):
        yield (pid := find_pid())
        if pid and (used := cpu_seconds(pid) or 0) > most:
            most = used
            deadline.renew()
