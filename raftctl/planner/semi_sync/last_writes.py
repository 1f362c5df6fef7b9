"""In a failover, get the last writes from a replica that cannot be promoted because it lacks rows (rules R4, R25).

Such a replica acknowledges like any other, so it may be the only one that has received the last writes. A whole
replica then follows it until it has them, and reports as fenced again. That keeps the promise of rule R3: the source
is fenced too, so nothing arrives from the old primary, and nobody acknowledges anything to it."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from raftctl.backoff import doubled
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.evidence.trust import Use, distrust
from raftctl.planner.view import UP_STATES
from raftctl.reports.facts import MemberReport

RETRY_SECONDS: Final = 5.0
_LEASES: Final = 3  # `failover.lease_is_over` wants the members fenced for fewer leases than this


class Attempts:
    """Between two attempts the replica is fenced, so that the failover can end in another way.

    The pause doubles until the old primary's lease can end in it, even if all other replicas try at other times."""

    def __init__(self) -> None:
        self._epoch = self._count = 0
        self._ended_at = float("-inf")

    def begins(self, now: float) -> None:
        self._count, self._ended_at = self._count + 1, now

    def may_fetch(self, state: ClusterState, now: float, *, receiver_runs: bool) -> bool:
        """Call this after each probe."""
        if state.phase is not Phase.FAILOVER or state.epoch != self._epoch:
            self._epoch, self._count = state.epoch, 0
        if receiver_runs:
            self._ended_at = now
        longest = max(RETRY_SECONDS, _LEASES * state.settings.lease_ttl * len(state.sync_set))
        pause = doubled(RETRY_SECONDS, self._count - 1, most=longest) if self._count else 0.0
        return receiver_runs or now - self._ended_at >= pause


def source_for(state: ClusterState, own: MemberReport, reports: Mapping[str, MemberReport]) -> MemberReport | None:
    """Return the member from which `own` must get the last writes, None if there is none. `reports`: who answers."""
    if state.phase is not Phase.FAILOVER or state.accepts_loss or not _is_whole(state, own):
        return None
    fenced = [
        report
        for name, report in sorted(reports.items())
        if name != own.member and name in state.sync_set and report.fenced_epoch == state.epoch
        if report.mysql is not None and report.mysql.state in UP_STATES
    ]
    whole = [own.transactions, *(report.holds for report in fenced if _is_whole(state, report))]
    ahead = [one for one in fenced if _only_lacks_rows(state, one) and not any(writes(one) <= held for held in whole)]
    return max(ahead, key=lambda report: writes(report).count(), default=None)


def writes(source: MemberReport) -> GTIDSet:
    return source.holds - source.harmless


def can_send(source: MemberReport, held: GTIDSet) -> bool:
    """Whether the source's binary log has what a replica with `held` lacks: it is applied, and not purged."""
    seen = source.observation
    return seen is not None and writes(source) <= seen.gtid_executed and seen.gtid_purged <= held


def _is_whole(state: ClusterState, report: MemberReport) -> bool:
    is_candidate = report.member in state.sync_set and report.member != state.previous_primary
    return is_candidate and not report.forgot and distrust(report, Use.FAILOVER) is None


def _only_lacks_rows(state: ClusterState, report: MemberReport) -> bool:
    """What a passive replica alone has, nobody has acknowledged. One that forgives would send a GTID without rows."""
    if report.fitness.forgives:
        return False
    found = distrust(report, Use.FAILOVER)
    return found is not None and found.can_be_accepted and report.member not in (state.previous_primary, *state.passive)
