"""Rule R16: nobody goes backwards unnoticed.

A controller remembers the most that its mysqld has held. If mysqld holds less later, it has forgotten, whatever the
cause. The leader remembers what the primary has committed, and promotes nobody who lacks any of it."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Final

import msgspec

from raftctl.advice import Advice
from raftctl.cluster.gtid import GTIDSet, Interval
from raftctl.cluster.rules.losses import FLAG, kept_after
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.local import actions as do
from raftctl.planner.local.replicated import at_promotion
from raftctl.planner.refusal import Reason, Refusal
from raftctl.planner.view import ClusterView
from raftctl.reports.facts import MemberReport
from raftctl.reports.group_view import GroupState
from raftctl.reports.observation import MySQLObservation, ReceiverState

replace = msgspec.structs.replace

FRESH_SECONDS: Final = 2.0  # a receiver that could not connect this recently has received nothing since
_SHOWN_MAX: Final = 200  # characters of a GTID set in a message
_CHANGE_THE_RELAY_LOG: Final = (do.PointTo, do.FetchLog, do.ForgetSource, do.ClearDelay, do.DiscardRelayLog, do.Rebuild)


def _primary_epoch(state: ClusterState) -> tuple[int, int]:
    """Return the latest incarnation and epoch that can have had a primary."""
    return state.incarnation, state.epoch if state.primary else state.epoch - 1


# --- a member -----------------------------------------------------------------------------------------


class Held(msgspec.Struct, frozen=True):
    """What a mysqld has held. The controller stores it, and an older copy is still true.

    `received`: not executed yet, and perhaps acknowledged. `lost`, `forgot`: as in the member's report.
    `promoted`: the promotions up to this incarnation and epoch are past, also if the log is replayed.
    `given_up`: what it had when a person let the cluster go on without that. New writes may get the same GTIDs.
    `replicated`: as the primary, what it knows another member to keep (`planner/local/replicated.py`)."""

    executed: GTIDSet = GTIDSet()
    received: GTIDSet = GTIDSet()
    lost: GTIDSet = GTIDSet()
    forgot: bool = False
    promoted: tuple[int, int] = (0, 0)
    given_up: GTIDSet = GTIDSet()
    replicated: GTIDSet | None = None

    def is_lost_in(self, later: MySQLObservation) -> bool:
        """Whether mysqld lacks transactions that it had, so that nobody may compare with it or copy it.

        Its GTIDs no longer say which rows it has, and it may have used some of them again."""
        return bool(self.lost) or not self.executed <= later.gtid_executed


class HighWater:
    """Compares each observation with `held`. Times are monotonic seconds."""

    def __init__(self, held: Held) -> None:
        self.held = held
        self._last: tuple[int, MySQLObservation, float] | None = None  # None after raftctl has changed the relay log
        self._has_started = False  # raftctl has started the receiver since then
        self._in_memory = GTIDSet()

    @property
    def to_store(self) -> Held:
        """`held` without what a power cut may take from a replica that has acknowledged none of it (rule R13)."""
        return replace(self.held, received=self.held.received - self._in_memory) if self._in_memory else self.held

    def note(self, state: ClusterState, me: str, session: int, seen: MySQLObservation, now: float) -> str:
        """Take an observation. Return how mysqld has gone backwards since the last one, "" if it has not."""
        if state.phase is Phase.UNINITIALIZED:
            return ""
        if state.primary == me and state.has_promoted_since(*self.held.promoted):
            # Now the required GTIDs say what it must have.
            self.held = Held(replicated=at_promotion(self.held.replicated, state))
        held, executed = self.held, seen.gtid_executed
        lost = held.executed - executed
        dropped = held.received - executed - seen.gtid_received
        is_broken = self._is_broken(session, seen, now)
        self._last, self._has_started, self._in_memory = (session, seen, now), False, seen.in_memory
        received = seen.gtid_received if seen.semi_sync.replica_enabled else held.received - dropped
        forgot = held.forgot or bool(lost or dropped) or is_broken
        given_up, all_lost = held.given_up, held.lost | lost
        if (kept := kept_after(state, *held.promoted)) is not None:
            more = (seen.holds if me in state.data_members else executed) - kept
            given_up |= more - more.restrict(seen.server_uuid)  # no other server uses this one's numbers
            if state.engine.traits.needs_all_reports:  # the next attempt to bootstrap must not ask again
                all_lost &= kept
        promoted = max(held.promoted, _primary_epoch(state))
        self.held = Held(executed, received - executed, all_lost, forgot, promoted, given_up, held.replicated)
        if seen.group is not None and seen.group.state is GroupState.ONLINE and seen.group.has_majority and forgot:
            self.caught_up()
        if lost or dropped:
            what = "executed" if lost else "received"
            return f"mysqld no longer has {(lost or dropped).count()} transactions that it had {what}"
        return "somebody has reset its relay log" if is_broken else ""

    def _is_broken(self, session: int, seen: MySQLObservation, now: float) -> bool:
        """Whether the relay log was reset, and may have had acknowledged writes that no observation has shown."""
        if self._last is None:
            return False
        last_session, last, at = self._last
        channel = last.channel
        if last_session != session or channel is None or not last.semi_sync.replica_enabled:
            return False
        was_idle = channel.receiver is ReceiverState.OFF or channel.cannot_connect
        if was_idle and not self._has_started and now - at < FRESH_SECONDS:
            return False
        return seen.channel is None or not last.gtid_received <= seen.gtid_received

    def begins(self, action: do.Action) -> None:
        """Record what raftctl does on purpose."""
        self._has_started |= isinstance(action, do.StartReceiver)
        if isinstance(action, _CHANGE_THE_RELAY_LOG):
            self._last = None
        if isinstance(action, do.DiscardRelayLog):
            self.held = replace(self.held, received=GTIDSet())

    def lost_files(self) -> None:
        self.held = replace(self.held, forgot=True)

    def caught_up(self) -> None:
        self.held = replace(self.held, lost=GTIDSet(), forgot=False)

    def replaced(self, state: ClusterState) -> None:
        """Record that a CLONE replaces the data."""
        self.held, self._last = Held(promoted=max(self.held.promoted, _primary_epoch(state))), None


def unreplicated(state: ClusterState, me: str, seen: MySQLObservation, reports: Mapping[str, MemberReport]) -> GTIDSet:
    """Return what the primary `seen` has outside its binary logs, and no replica of the sync set has."""
    others = [reports[m] for m in state.sync_set if m != me and m in reports]
    alone = seen.gtid_purged - state.copied_gtids if any(report.observation for report in others) else GTIDSet()
    for report in others:
        if alone and (theirs := report.observation):
            alone = alone - theirs.gtid_executed - theirs.gtid_received - report.harmless
    # The replicas' reports are a moment old. So the primary's newest writes may be purged, and still be on the way.
    newest = [gap for gap in alone.restrict(seen.server_uuid).intervals() if not _has_later(others, gap)]
    return alone - GTIDSet(newest)


def _has_later(reports: Iterable[MemberReport], gap: Interval) -> bool:
    return any(report.transactions.has(gap.uuid, gap.last + 1, gap.tag) for report in reports)


def needs_purged(state: ClusterState, me: str, seen: MySQLObservation, reports: Mapping[str, MemberReport]) -> bool:
    """Whether every other member of the MySQL group has purged binary logs that this one needs."""
    others = [found for m in state.sync_set if m != me and m in reports and (found := reports[m].observation)]
    donors = [other for other in others if other.group is not None and other.group.state is GroupState.ONLINE]
    return bool(donors) and not any(donor.gtid_purged <= seen.holds for donor in donors)


# --- the leader ---------------------------------------------------------------------------------------


def committed(state: ClusterState, view: ClusterView) -> GTIDSet:
    """Return what the primary is known to have committed. In a change of primary, the previous one counts."""
    seen = view.members.get(state.last_primary)
    if seen is None:
        return GTIDSet()
    its_epoch = _primary_epoch(state)
    # Epochs can pass without a new primary. Then the record counts if no later primary is known.
    is_last = seen.committed_in >= max((state.incarnation, 0), *(other.committed_in for other in view.members.values()))
    counts = seen.committed_in == its_epoch or (is_last and not state.has_promoted_since(*seen.committed_in))
    heard = seen.committed if counts else GTIDSet()
    # A promotion ends the member's own doubts, so only a report from after it counts.
    is_current = seen.report.version == state.version if state.primary else seen.report.epoch >= its_epoch[1]
    told = seen.report.lost | seen.report.unreplicated if is_current else GTIDSet()
    return (heard | told) - seen.report.harmless


def missing_text(state: ClusterState, view: ClusterView, reports: Collection[MemberReport]) -> str:
    """Name what the primary has committed, and these members together lack. "" if there is nothing."""
    missing = GTIDSet() if state.is_async else committed(state, view)
    writer = state.last_primary
    if state.engine.traits.elects_primary:  # any member may have been the primary, without an entry in the log
        writer, missing = "the group", missing | GTIDSet.union_of(map(_lost_of_the_group, reports))
    for report in reports:
        missing = missing - report.harmless - (GTIDSet() if report.incomplete else report.transactions)
    if not missing:
        return ""
    names = " or ".join(report.member for report in reports)
    return f"{writer} has committed {missing.count()} transactions that are not on {names}: {str(missing)[:_SHOWN_MAX]}"


def _lost_of_the_group(report: MemberReport) -> GTIDSet:
    """A group commits under its own name. What has the member's UUID was errant."""
    seen = report.observation
    return report.lost - report.lost.restrict(seen.server_uuid) if seen else report.lost


def would_lose(state: ClusterState, view: ClusterView, reports: Collection[MemberReport]) -> Refusal | None:
    """Refuse a failover to these members if together they lack what the primary has committed."""
    if not (what := missing_text(state, view, reports)):
        return None
    primary = state.last_primary
    start = "" if view.up(state, primary) else f" Start {primary} to lose nothing."
    return Refusal(Reason.WOULD_LOSE_WRITES, Advice(f"{what}.{start} To go on without them, run ", FLAG), primary)


def accepting_loss(view: ClusterView) -> ClusterView:
    """Return `view` without all doubts of rules R13 and R16: a person has accepted the loss."""

    def trusted(report: MemberReport) -> MemberReport:
        mysql = report.mysql and replace(report.mysql, unreplicated=GTIDSet())
        return replace(report, forgot=False, lost=GTIDSet(), mysql=mysql)

    members = {m: replace(seen, report=trusted(seen.report), committed=GTIDSet()) for m, seen in view.members.items()}
    return replace(view, members=members, accepts_loss=True)
