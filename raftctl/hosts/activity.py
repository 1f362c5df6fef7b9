"""See that a mysqld advances while it answers no SQL: in crash recovery, a rollback or its shutdown.

All of these read or write files. Processor time proves nothing, because a hung server can spin."""

from __future__ import annotations

import contextlib
import re
from typing import Final

from raftctl.errors import HostError
from raftctl.hosts.base import Host
from raftctl.hosts.services import ServiceManager, Unit
from raftctl.waiting import ANSWER_SECONDS, Deadline

LOOK_SECONDS: Final = 2.0
BLIND_SECONDS: Final = 86400.0  # for a process whose counters are hidden, as they are from root without CAP_SYS_PTRACE
_STEP_BYTES: Final = 4 << 20  # a hung mysqld still writes to its error log
_PROCESSES_MAX: Final = 3  # one that crashes in each recovery is busy, too


def moved_bytes(counters: str) -> int | None:
    """Return what a process has read and written, from its /proc/PID/io.

    The first pair of counters lacks InnoDB's asynchronous I/O, and the second what the page cache serves."""
    pairs = (re.findall(rf"(?m)^(?:{names}): (\d+)", counters) for names in ("rchar|wchar", "read_bytes|write_bytes"))
    return max((sum(map(int, pair)) for pair in pairs if pair), default=None)


class MysqldActivity:
    """Watches a host's mysqld during one wait."""

    def __init__(self, machine: Host, services: ServiceManager) -> None:
        self._machine, self._services = machine, services
        self._due, self._blind = Deadline(LOOK_SECONDS), Deadline(BLIND_SECONDS)
        self._first: dict[int, int] = {}
        self._last: dict[int, int] = {}

    def look(self, *deadlines: Deadline) -> str:
        """Renew `deadlines` if mysqld has advanced, and return words for a line of progress. Call it at any rate."""
        if self._due.has_passed:
            with contextlib.suppress(HostError):
                if self._has_advanced():
                    for deadline in deadlines:
                        deadline.renew()
            self._due.restart(LOOK_SECONDS)
        moved = sum(self._last.values()) - sum(self._first.values())
        return f"mysqld has read and written {moved >> 20} MiB" if moved else "mysqld is not ready"

    def _has_advanced(self) -> bool:
        pid = self._services.main_pid(Unit.MYSQLD, timeout=ANSWER_SECONDS)
        if pid is None or len({pid, *self._first}) > _PROCESSES_MAX:
            return False
        counters = self._machine.run(["cat", f"/proc/{pid}/io"], timeout=ANSWER_SECONDS, check=False).stdout
        moved = moved_bytes(counters.decode(errors="replace"))
        before = self._last.setdefault(pid, self._first.setdefault(pid, moved or 0))
        if moved is None:
            return not self._blind.has_passed
        if moved - before < _STEP_BYTES:
            return False
        self._last[pid] = moved
        return True
