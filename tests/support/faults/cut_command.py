"""Kill a raftctl command at each of its steps, and run it again until it succeeds."""

from __future__ import annotations

import contextlib
import os
import signal
import socket
from collections.abc import Callable
from pathlib import Path

from tests.support.program import start_program

RUN_SECONDS = 120.0
NO_STEPS = ("waiting: ", "warn: ", "error: ", "cause: ", "hint: ")  # what is waited for, and what was found


def cut_at_every_step(
    inventory: Path,
    *arguments: str,
    before_cut: Callable[[str], None] = lambda _step: None,
    after_cut: Callable[[str], None] = lambda _step: None,
) -> list[str]:
    """Return the steps at which the command was killed, in order.

    `before_cut` and `after_cut` receive the step that was just announced."""
    reached: list[str] = []
    while step := _killed_at_a_new_step(inventory, arguments, reached, before_cut):
        reached.append(step)
        after_cut(step)
    return reached


def _killed_at_a_new_step(
    inventory: Path, arguments: tuple[str, ...], reached: list[str], before_cut: Callable[[str], None]
) -> str:
    """Run the command and kill it at the first step that is not in `reached`.

    Returns the step, "" if the command succeeded. However late the kill comes, the next step has not begun."""
    ours, theirs = socket.socketpair()
    with (
        ours,
        ours.makefile() as lines,
        os.fdopen(theirs.detach(), "w") as errors,
        Path(os.devnull).open("w") as nowhere,
        start_program(
            "-i", str(inventory), *arguments, output=nowhere, errors=errors, timeout=RUN_SECONDS, line_by_line=True
        ) as running,
    ):
        errors.close()
        said: list[str] = []
        for line in lines:
            said.append(line.strip())
            ours.sendall(b".")
            if said[-1] not in reached and _is_a_step(said[-1]):
                before_cut(said[-1])
                with contextlib.suppress(ProcessLookupError):  # it was the last step
                    os.kill(running.pid, signal.SIGKILL)
                running.wait()
                return said[-1]
        assert running.wait() == 0, "\n".join([*said, "after:", *reached])
    return ""


def _is_a_step(line: str) -> bool:
    """Whether the line announces a step, not its progress."""
    return not line.startswith(NO_STEPS) and "%" not in line
