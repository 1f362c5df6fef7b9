"""Behind the flusher, received does not mean on disk (rule R13).

A source asks for no reply to what another replica has acknowledged, so the flusher of a trailing replica syncs nothing.
A transaction proves a copy only if it was observed, then synced, and the relay log is still the same."""

from __future__ import annotations

from typing import NamedTuple

from raftctl.cluster.gtid import GTIDSet
from raftctl.planner.local import actions as do
from raftctl.reports.observation import MySQLObservation


class Sync(NamedTuple):
    """What a sync that begins now will cover, unless the relay log is replaced meanwhile."""

    relay_log: int
    backlog: GTIDSet


class SyncedBacklog:
    def __init__(self) -> None:
        self._session = 0
        self._relay_log = 0  # grows whenever the relay log may have been replaced
        self._backlog = self._synced = GTIDSet()
        self._is_stopped = False  # the relay log was synced after the receiver had stopped

    def note(self, session: int, seen: MySQLObservation) -> GTIDSet:
        """Take an observation. Return the part of its backlog that may be only in memory."""
        if session != self._session or not self._backlog <= seen.holds:
            self._forget()
        self._session, self._backlog = session, seen.gtid_received - seen.gtid_executed
        self._is_stopped &= not seen.receiver_runs
        self._synced = self._backlog if self._is_stopped else self._synced & self._backlog
        return self._backlog - self._synced

    def sync_begins(self) -> Sync:
        return Sync(self._relay_log, self._backlog)

    def sync_done(self, sync: Sync) -> None:
        if sync.relay_log == self._relay_log:
            self._synced |= sync.backlog

    def begins(self, action: do.Action) -> None:
        match action:
            case do.PointTo(keeps_relay_log=False) | do.FetchLog():
                self._forget()
            case do.DiscardRelayLog() | do.ForgetSource() | do.Rebuild():
                self._forget()
            case do.StartReceiver():
                self._is_stopped = False

    def done(self, action: do.Action) -> None:
        if isinstance(action, do.StopReceiver):
            self._is_stopped = True
            self._synced = self._backlog

    def _forget(self) -> None:
        self._relay_log += 1
        self._backlog = self._synced = GTIDSet()
        self._is_stopped = False
