"""Where a witness's log must begin, so that another data member can use it (rule R26).

That is the most that the primary knows another member to keep. Its own executed set will not do: crash recovery
commits transactions that no replica has."""

from __future__ import annotations

from collections.abc import Mapping

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.settings.zones import is_too_near
from raftctl.cluster.state import ClusterState
from raftctl.planner.view import receives
from raftctl.reports.facts import MemberReport
from raftctl.reports.observation import MySQLObservation


class Replicated:
    """Follows the observations of a primary."""

    def __init__(self) -> None:
        self._last: tuple[int, GTIDSet] | None = None  # a session and its executed set, while only replicas acknowledge

    def note(
        self,
        known: GTIDSet | None,
        state: ClusterState,
        session: int,
        seen: MySQLObservation,
        reports: Mapping[str, MemberReport],
    ) -> GTIDSet | None:
        """Return the set after this observation. `known`: before it, None if nothing is."""
        executed, last = seen.gtid_executed, self._last
        waits = state.stand_in is None and state.required_acks > 0 and seen.semi_sync.waits_for > 0
        waits &= state.settings.acknowledge_from == "disk"
        self._last = (session, executed) if waits and seen.writable else None
        if self._last and last and last[0] == session and last[1] != executed:
            return executed  # a replica has acknowledged a commit, so it has the earlier ones too
        takes_any = not known  # the last word of a member that is away is better than none
        for name in state.data_members:
            report = reports.get(name)
            if report is None or name == state.primary:
                continue
            if not (takes_any or (report.epoch == state.epoch and receives(state, report))):
                continue
            kept = executed & report.durable
            if kept and not (is_too_near(state, name, state.primary) or report.unfit) and (not known or known <= kept):
                known = kept
        return known

    def stop(self) -> None:
        self._last = None


def at_promotion(known: GTIDSet | None, state: ClusterState) -> GTIDSet | None:
    """The previous primary has all that a new one was promoted with. One that is promoted again learns nothing.

    Neither does one in the previous primary's zone, where both may be lost together (rule R20)."""
    previous = state.previous_primary
    if previous in state.members and is_too_near(state, previous, state.primary):
        return GTIDSet()
    is_same = previous == state.primary and known is not None and known <= state.required_gtids
    return known if is_same else state.required_gtids
