"""Keep an outsider's acknowledgement from standing in for a member's (rule R6).

MySQL counts every reader that asks for semi-sync. With f such outsiders, k + f acknowledgements include k from members.
A passive member that somebody has made acknowledge counts as an outsider, but is not expected back (rule R20).

Raising that number is always safe. Lowering it is not: MySQL remembers what a reader has acknowledged after it has
gone, and a lower number releases these commits. So it is lowered only when k members report all that was waiting."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

import msgspec

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.evidence.witness import log_in
from raftctl.reports.facts import MemberReport
from raftctl.reports.observation import MySQLObservation, Reader, outsiders

EXPECTED_SECONDS: Final = 600.0  # an outsider that has left is expected back for this long
STALL_SECONDS: Final = 1.0
CATCH_UP_SECONDS: Final = 60.0  # an outsider that returns from a disconnect works, and gets this long to catch up


class OutsideAcks:
    """Decides how many more acknowledgements a commit needs. Times are monotonic seconds.

    `extra`: that number. `in_the_way`: the sessions of outsiders for which commits wait in vain."""

    def __init__(self) -> None:
        self.extra = 0
        self.in_the_way: tuple[int, ...] = ()
        self._present: list[Reader] = []
        self._counted: set[object] = set()  # the outsiders whose acknowledgements mysqld may have
        self._knows_all = False  # until then, a higher number in mysqld may be for outsiders from before this start
        self._were_waiting: GTIDSet | None = None  # the commits that an outsider may have acknowledged before it left
        self._expected = 0
        self._seen_at = self._blamed_at = float("-inf")
        self._blamed: tuple[int, ...] = ()
        self._oldest = GTIDSet()  # these commits have been waiting since `_oldest_at`
        self._oldest_at = 0.0

    def are_about(self, now: float) -> bool:
        """Whether an outsider acknowledges here, or may be back at any moment."""
        return now - self._seen_at < EXPECTED_SECONDS

    def note(
        self, state: ClusterState, seen: MySQLObservation, reports: Mapping[str, MemberReport], now: float
    ) -> MySQLObservation:
        """Take an observation, and each member's latest report. Return it with only members in `semi_sync.clients`."""
        uuids = {m: told.server_uuid if (told := _observed(reports, m)) else None for m in state.data_members}
        passive = {uuids.pop(m) for m in state.passive}
        present = [reader for reader in outsiders(seen.readers, uuids) if reader.acknowledges] if uuids else []
        servers: set[object] = {reader.server_uuid or reader.session for reader in present}
        members = max(0, seen.semi_sync.clients - len(present))
        stalled = self._stalled(seen, now)
        self._expect(len(servers - passive), stalled=bool(stalled), now=now)
        # Wait for outsiders that are expected back too, if members can stand in for them. Then no look comes too late.
        spare = members - state.source_acks if state.phase is Phase.STEADY else 0
        wanted = max(len(servers), min(self._expected, spare))
        self._counted |= servers
        surplus = seen.semi_sync.waits_for - state.source_acks
        self._knows_all |= bool(state.source_acks) and surplus <= 0
        safe = max(len(self._counted), surplus if self.are_about(now) or not self._knows_all else 0)
        if safe <= wanted or present != self._present:  # this look read `gtid_owned` before it missed the outsider
            self._were_waiting = None
        elif self._were_waiting is None:
            self._were_waiting = seen.gtid_owned
        self._present = present
        waiting = self._were_waiting & seen.gtid_owned if self._were_waiting is not None else None
        if not seen.semi_sync.waits_for or (waiting is not None and _are_held(state, reports, waiting)):
            self._counted, safe = servers, wanted
        self.extra = max(wanted, safe) if state.source_acks else 0
        self._blame(present if stalled and _are_held(state, reports, stalled) else [], now)
        return msgspec.structs.replace(seen, semi_sync=msgspec.structs.replace(seen.semi_sync, clients=members))

    def _stalled(self, seen: MySQLObservation, now: float) -> GTIDSet:
        """Return the commits that have been waiting for STALL_SECONDS."""
        waiting = seen.gtid_owned if seen.semi_sync.wait_sessions else GTIDSet()
        if not self._oldest or not self._oldest <= waiting:
            self._oldest, self._oldest_at = waiting, now
        return self._oldest if now - self._oldest_at >= STALL_SECONDS else GTIDSet()

    def _expect(self, present: int, *, stalled: bool, now: float) -> None:
        if stalled or not self.are_about(now):  # after a stall: a member that mysqld counts as connected may be dead
            self._expected = 0
        if present:
            self._expected, self._seen_at = max(self._expected, present), now

    def _blame(self, hanging: list[Reader], now: float) -> None:
        if hanging and now - self._blamed_at >= CATCH_UP_SECONDS:
            self._blamed, self._blamed_at = tuple(reader.session for reader in hanging), now
        self.in_the_way = tuple(reader.session for reader in hanging if reader.session in self._blamed)


def _observed(reports: Mapping[str, MemberReport], member: str) -> MySQLObservation | None:
    return reports[member].observation if member in reports else None


def _are_held(state: ClusterState, reports: Mapping[str, MemberReport], gtids: GTIDSet) -> bool:
    """Whether enough members that may acknowledge keep `gtids`. That is as good as their acknowledgements."""
    names = [m for m in state.sync_set if m not in (state.primary, *state.locked, *state.passive) and m in reports]
    replicas = [reports[m].observation for m in names if not reports[m].unfit]
    holders = [seen for seen in replicas if seen and seen.semi_sync.replica_enabled and gtids <= seen.keeps]
    log = log_in(state, reports.get(state.acting_witness))
    return not gtids or len(holders) + bool(log and not log.forgot and gtids <= log.holds) >= state.source_acks
