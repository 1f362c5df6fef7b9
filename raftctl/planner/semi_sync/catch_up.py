"""Rule R21: when may a member apply its backlog without fsyncs?

After a power cut in that mode, its binary log can name GTIDs whose rows InnoDB has lost, so only a rebuild repairs it.
Therefore a member relaxes only while the cluster could lose it in a blackout, and still keep its promises."""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from itertools import takewhile
from typing import Final, NamedTuple

import msgspec

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.names import RELAXED
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.local import actions as do
from raftctl.planner.local.stalls import Stopwatch
from raftctl.planner.plans import CatchUp, LocalPlan
from raftctl.planner.view import LAG_SECONDS_MAX, UP_STATES, receives, version_of
from raftctl.reports.facts import MemberReport
from raftctl.reports.observation import MySQLObservation

replace = msgspec.structs.replace

TURN_SECONDS: Final = 2.0  # by then, another replica has probed its mysqld, has begun, and has reported it
QUICK_SECONDS: Final = 2.0  # for the rest of a new primary's backlog
RECEIVED_SECONDS: Final = 1.8  # a report of a replica that keeps up names what this one had received so long ago


class Limits(NamedTuple):
    """Backlogs, in transactions. Only many small ones are slow because of their fsyncs."""

    promotion: int = 100  # a new primary relaxes from here, because clients wait for it
    replica: int = 1000  # a replica relaxes from here, if it is also `lag_seconds` behind
    lag_seconds: float = LAG_SECONDS_MAX
    caught_up: int = 100  # a replica ends below this


class Relaxation:
    """Decides one member's part. Times are monotonic seconds."""

    def __init__(self, limits: Limits) -> None:
        self._limits = limits
        self._waiting = Stopwatch()
        self._received: deque[tuple[float, GTIDSet]] = deque()  # the first is RECEIVED_SECONDS old, or younger

    def decide(
        self,
        state: ClusterState,
        own: MemberReport,
        seen: MySQLObservation | None,
        others: Mapping[str, MemberReport],
        now: float,
    ) -> CatchUp:
        """`own`: this member's last report. `others`: those of the members that it hears.

        Pass no `seen` while the log is not confirmed, or the applier stands still."""
        wanted = seen is not None and self._is_wanted(state, own, seen, others, now)
        waited = self._waiting.note(wanted and not own.relaxed, now)
        if own.relaxed:
            # Other values mean that mysqld has restarted, or that the watchdog or a DBA has set them.
            return CatchUp.RELAXED if seen and wanted and set(RELAXED) <= set(seen.changed_settings) else CatchUp.END
        if wanted and (own.member == state.primary or waited >= self._turn_seconds(state, own.member, others)):
            return CatchUp.BEGIN
        primary = others.get(state.primary)
        left = _backlog(primary) if state.phase is Phase.PROMOTING else 0
        lacks_nothing = own.member in state.sync_set and state.required_gtids <= own.transactions and not own.forgot
        is_too_early = left >= (self._limits.promotion if _applies_quickly(primary) else self._limits.replica)
        if is_too_early and lacks_nothing:
            return CatchUp.STAND_BY
        return CatchUp.GUARD if left >= self._limits.promotion or (primary and primary.relaxed) else CatchUp.DURABLE

    def _is_wanted(
        self,
        state: ClusterState,
        own: MemberReport,
        seen: MySQLObservation,
        others: Mapping[str, MemberReport],
        now: float,
    ) -> bool:
        left, limits = seen.backlog.count(), self._limits
        self._received.append((now, seen.gtid_received))
        while now - self._received[0][0] > RECEIVED_SECONDS:
            self._received.popleft()
        if own.member == state.primary:
            is_due = left >= (1 if own.relaxed else limits.promotion) and _can_be_replaced(state, others)
        else:
            is_far = left >= limits.replica and (seen.apply_lag_seconds or 0.0) >= limits.lag_seconds
            is_behind = left >= limits.caught_up if own.relaxed else is_far
            is_due = is_behind and _can_be_spared(state, own.member, others, self._received[0][1])
        return is_due and not any(r.relaxed for r in others.values()) and _may_be_rebuilt(state, own, seen, others)

    def _turn_seconds(self, state: ClusterState, me: str, others: Mapping[str, MemberReport]) -> float:
        """Replicas often fall behind together, so they queue by name. If two still begin at once, both end again."""
        behind = [m for m in state.data_members if m < me and _backlog(others.get(m)) >= self._limits.caught_up]
        return TURN_SECONDS * len(behind)


def needs_reports(state: ClusterState, reports: Mapping[str, MemberReport]) -> bool:
    """Whether a member is so far behind that it may skip fsyncs."""
    return any(_backlog(reports.get(name)) >= Limits().caught_up for name in state.data_members)


def _backlog(report: MemberReport | None) -> int:
    return report.observation.backlog.count() if report and report.observation else 0


def _applies_quickly(primary: MemberReport | None) -> bool:
    """Whether a new primary commits faster than a replica could sync the heartbeats for its last transactions.

    With slow ones, a replica connects early, because until then it takes no readers."""
    if primary is None or primary.mysql is None or not primary.relaxed:
        return False
    return (primary.mysql.backlog_seconds or 0.0) < QUICK_SECONDS


def _may_be_rebuilt(
    state: ClusterState, own: MemberReport, seen: MySQLObservation, others: Mapping[str, MemberReport]
) -> bool:
    """Whether a CLONE could repair this member, and would take nothing from it."""
    me, shared = own.member, own.fitness.shared
    is_ordinary = me in state.data_members and me not in state.drains and not state.is_to_go(me)
    is_applying = seen.is_read_only and seen.channel is not None and seen.channel.applier_running
    if not (state.settings.fast_catch_up and is_ordinary and is_applying and _is_sound(own)):
        return False
    series = {version_of(others[m].observation)[:2] for m in state.sync_set if m in others}
    return series - {()} == {version_of(seen)[:2]} and not (shared and shared.uncopied_tables)


def _is_sound(report: MemberReport) -> bool:
    mysql, seen = report.mysql, report.observation
    if mysql is None or seen is None or mysql.state not in UP_STATES or mysql.disk_stalled or mysql.incomplete:
        return False
    is_flawed = report.unfit or report.errant or report.damage or report.lost or report.needs_rebuild
    return not (is_flawed or (seen.channel and seen.channel.applier_error_code))


def _reserves(state: ClusterState, others: Mapping[str, MemberReport]) -> list[MemberReport]:
    """Return the other replicas on whose word and data a failover could rely."""
    reports = [others[m] for m in state.unlocked_acknowledgers if m in others and not state.is_to_go(m)]
    return [r for r in reports if r.epoch == state.epoch and not r.forgot and _is_sound(r)]


def _can_be_replaced(state: ClusterState, others: Mapping[str, MemberReport]) -> bool:
    """Whether a failover could replace this new primary after a blackout.

    These reports stay true: until a promotion is complete, no replica relaxes or begins to acknowledge from memory."""
    if state.phase is not Phase.PROMOTING or not state.required_acks:
        return False
    synced = [
        r for r in _reserves(state, others) if not r.unsynced and r.observation and r.observation.syncs_before_ack
    ]
    return len(synced) >= state.fence_quorum() and any(state.required_gtids <= r.kept_transactions for r in synced)


def _can_be_spared(state: ClusterState, me: str, others: Mapping[str, MemberReport], received: GTIDSet) -> bool:
    """Whether writes go on while this replica is rebuilt, and others have what it had `received` a moment ago."""
    if state.phase is not Phase.STEADY or state.paused is not None:
        return False
    if me in state.sync_set and (state.settings.acknowledge_from == "disk" or state.is_async):
        return False  # its word must count after a blackout
    if state.primary not in others or not _is_sound(others[state.primary]):
        return False
    current = [r for r in _reserves(state, others) if receives(state, r) and received <= r.transactions]
    return len(current) >= max(state.source_acks, 1)


def without_own_settings(seen: MySQLObservation, part: CatchUp) -> MySQLObservation:
    """Hide the relaxed settings from the rule that restores what a DBA has changed (rule R2)."""
    if not part.is_marked:
        return seen
    return replace(seen, changed_settings=tuple(setting for setting in seen.changed_settings if setting not in RELAXED))


def with_catch_up(plan: LocalPlan, part: CatchUp) -> LocalPlan:
    """Add the change of the mode to a role's plan. No server opens before its fsyncs are back."""
    if part is CatchUp.STAND_BY:
        return _standing_by(plan)
    if part in (CatchUp.DURABLE, CatchUp.GUARD) or any(isinstance(action, do.Fence) for action in plan.actions):
        return plan
    before_the_wait = tuple(takewhile(lambda action: not isinstance(action, do.WaitApplied), plan.actions))
    needs_fsyncs = any(isinstance(action, do.EnableWrites | do.Rebuild) for action in before_the_wait)
    if part is CatchUp.END or needs_fsyncs:
        return _resuming_fsyncs(plan) if part.is_marked else plan
    if part is CatchUp.BEGIN:
        return replace(plan, actions=(*before_the_wait, do.SkipFsyncs()))
    if before_the_wait != plan.actions:  # what follows the wait would open the server, so it waits for the next plan
        return replace(plan, actions=plan.actions[: len(before_the_wait) + 1])
    return plan


def _standing_by(plan: LocalPlan) -> LocalPlan:
    if do.StartReceiver() not in plan.actions:
        return plan
    others = tuple(action for action in plan.actions if action != do.StartReceiver())
    return replace(plan, actions=others, note="connects when the primary has nearly applied its backlog")


def _resuming_fsyncs(plan: LocalPlan) -> LocalPlan:
    """The fsyncs come back before all else. Only the end of the acknowledgements cannot wait for a disk (rule R3)."""
    match plan.actions:
        case (do.StopReceiver() as stop, *later):
            return replace(plan, actions=(stop, do.ResumeFsyncs(), *later))
        case _:
            return replace(plan, actions=(do.ResumeFsyncs(), *plan.actions))
