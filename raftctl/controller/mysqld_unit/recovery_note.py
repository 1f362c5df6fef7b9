"""Show that a mysqld which does not listen yet is working, as in a long crash recovery."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

from raftctl.controller.process.tasks import Periodic
from raftctl.errors import HostError
from raftctl.hosts.held_process import cpu_ns
from raftctl.hosts.services import ServiceManager, Unit
from raftctl.planner.local.waiting import Job

LOOK_SECONDS: Final = 5.0
WORK_NS: Final = 250_000_000  # an idle mysqld needs longer for so much CPU time than a wait may stand still


def cpu_seconds(pid: int) -> int | None:
    """Return the CPU time of all its threads, None if it has ended. An idle mysqld takes minutes for one second."""
    return None if (used := cpu_ns(pid)) is None else used // 10**9


class RecoveryNote(Periodic):
    """Passes one line about the mysqld that `is_down` to `show`, and its progress to `worked`.

    Poke it when `is_down` may have changed.

    The line changes while mysqld works, which commands that wait for this member take as progress. MySQL logs
    percentages only with log_error_verbosity = 3, and the controller may not read another user's I/O counters."""

    what = "watching mysqld's start"
    checks_at_start = True
    expected = (HostError,)

    def __init__(
        self,
        services: ServiceManager,
        *,
        is_down: Callable[[], bool],
        show: Callable[[str], None],
        worked: Callable[[Job], None] = lambda _: None,
    ) -> None:
        super().__init__()
        self._services, self._is_down, self._show, self._worked = services, is_down, show, worked
        self._processes: set[int] = set()  # since mysqld last answered
        self._failures = 0
        self._waits = ""

    def waits(self, why: str) -> None:
        """Record why the pre-start check holds mysqld back, "" if it does not."""
        self._waits = why
        self._show(why)

    def poke(self) -> None:
        if self._is_down() != (self.pause_seconds is not None):
            super().poke()

    async def check(self) -> None:
        was_down, self.pause_seconds = self.pause_seconds, LOOK_SECONDS if self._is_down() else None
        pid = None
        if was_down and self._is_down() and not self._waits:  # not at once: a failover needs the CPU
            pid = await asyncio.to_thread(self._services.main_pid, Unit.MYSQLD, timeout=LOOK_SECONDS)
        used = cpu_seconds(pid) if pid else None
        works = "" if used is None else f"mysqld starts, recovers or shuts down: {used} s of CPU time so far"
        self._show(self._waits or works)
        self._worked(self._job(pid))

    def _job(self, pid: int | None) -> Job:
        """The first process may only have been shutting down. So a start has failed once there is a third one."""
        if not self._is_down():
            self._processes.clear()
        elif pid and pid not in self._processes:
            self._processes.add(pid)
            self._failures += len(self._processes) > 2
        done = (cpu_ns(pid) or 0) // WORK_NS if pid else 0
        error = "mysqld has ended during its start, and starts again" if len(self._processes) > 2 else ""
        return Job(done, failures=self._failures, error=error)
