"""While a probe waits, find out without SQL whether mysqld works (rule R18). At other times this costs nothing.

A probe can queue behind any lock in mysqld: a GRANT holds the privileges while it waits for a large commit."""

from __future__ import annotations

import asyncio
import contextlib
import math
from pathlib import Path
from typing import Final

import msgspec

from raftctl.controller.mysqld_unit.pre_start_protocol import remembered
from raftctl.controller.process.tasks import in_own_thread
from raftctl.controller.watchers.base import Watcher
from raftctl.controller.watchers.health.disk import DiskWatch
from raftctl.controller.watchers.health.logins import LoginWatch
from raftctl.host_port import split_address
from raftctl.hosts import tcp_sockets
from raftctl.hosts.held_process import cpu_ns
from raftctl.mysql.binlog.reader import BinlogError
from raftctl.mysql.binlog.unacknowledged import last_file
from raftctl.mysql.observe.files import redo_files
from raftctl.planner.evidence.verdict import BUSY_SECONDS, has_successor, is_worth_waiting
from raftctl.planner.local.stalls import has_stalled
from raftctl.planner.local.vitals import ProbeWait, Signs
from raftctl.reports.vitals import Pulse

LOOK_SECONDS: Final = 0.1
_SIGNS_SECONDS: Final = 0.5
_GAP_SECONDS_MAX: Final = 5.0  # after a longer gap between two looks, this host was paused


class PulseWatch(Watcher):
    """Poke it when a probe has taken LOOK_SECONDS."""

    what = "watching a busy mysqld"

    def set_up(self) -> None:
        self._wait: ProbeWait | None = None
        self._answers = 0
        self._looked_at = -math.inf
        self._is_worth_waiting = False
        self._reading: asyncio.Task[None] | None = None

    def pulse(self) -> Pulse | None:
        """Return None unless a probe waits."""
        if self._wait is None or self._answers != self._mysqld.observer.answers:
            return None
        now, pid = self._context.clock(), self._mysqld.observer.pid
        self._wait.note_cpu(cpu_ns(pid) if pid else None, now)
        state = self._context.log.state
        is_replaceable = state.primary == self._context.me and has_successor(state)
        return self._with_logins(self._wait.pulse(now, is_replaceable=is_replaceable))

    def _with_logins(self, pulse: Pulse) -> Pulse:
        """While the probe waits, no report tells of hanging logins. So other work stops counting instead."""
        stall = self._mysqld.watcher(LoginWatch).stall
        if stall and has_stalled(stall, in_group=False) and self._context.log.state.is_failover_automatic:
            return msgspec.structs.replace(pulse, still_seconds=max(pulse.still_seconds, stall.seconds))
        return pulse

    def is_busy(self) -> bool:
        """Whether the missing answer says nothing against mysqld. Thread-safe."""
        return self._is_worth_waiting and self._context.clock() - self._looked_at < _GAP_SECONDS_MAX

    async def check(self) -> None:
        observer, now = self._mysqld.observer, self._context.clock()
        if not (observer.pid and observer.unanswered_seconds):
            self._wait, self._is_worth_waiting, self.pause_seconds = None, False, None
            return
        if self._wait is None or self._answers != observer.answers or now - self._looked_at > _GAP_SECONDS_MAX:
            # Time that nobody has watched counts neither for nor against it.
            self._wait, self._answers = ProbeWait(now - LOOK_SECONDS), observer.answers
        if self._reading is None or self._reading.done():
            self._reading = asyncio.create_task(self._read(self._wait))
        pulse, has_disk = self.pulse(), not self._mysqld.watcher(DiskWatch).is_stalled()
        is_due = pulse is None or is_worth_waiting(self._context.log.state, self._context.me, pulse)
        self._is_worth_waiting, self._looked_at, self.pause_seconds = is_due and has_disk, now, LOOK_SECONDS

    async def _read(self, wait: ProbeWait) -> None:
        """A disk that hangs holds up only this task."""
        with contextlib.suppress(OSError, BinlogError):
            wait.note_signs(await in_own_thread(self._signs), self._context.clock())
            if self._mysqld.observer.unanswered_seconds >= BUSY_SECONDS:
                self._mysqld.watcher(LoginWatch).logins.excuse(wait.bulk_until)
        await asyncio.sleep(_SIGNS_SECONDS)

    def _signs(self) -> Signs:
        if (files := self._mysqld.files or remembered(self._context.directory)) is None:
            return Signs()
        binlog, redo = last_file(files), redo_files(Path(files.redo_dir or files.datadir))
        written = max((path.lstat().st_mtime_ns for path in redo), default=0)
        return Signs(binlog.name, binlog.lstat().st_size, self._sent_bytes(), written, self._mysqld.observer.statements)

    def _sent_bytes(self) -> int:
        seen, me, sent = self._report.observation, self._context.members().get(self._context.me), 0
        if seen is None or me is None or me.mysql is None:
            return 0
        with contextlib.suppress(OSError):  # the kernel lacks tcp_diag
            for one in seen.readers:
                if one.acknowledges and one.port:
                    found = tcp_sockets.confirmed(port=split_address(me.mysql)[1], peer=one.address, peer_port=one.port)
                    sent += found[1] if found else 0
        return sent
