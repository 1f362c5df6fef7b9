"""`raftctl explain`: what the loss of a member would cause, and who can take over.

This module pretends that the member is lost. It then calls the leader's real decision functions."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Final

import msgspec

from raftctl.advice import Advice, joined
from raftctl.cluster.apply import apply
from raftctl.cluster.commands import BeginFailover, Cause, Promote
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.settings.zones import is_zoned, zones_of
from raftctl.cluster.state import ClusterState
from raftctl.durations import about
from raftctl.planner.evidence import witness
from raftctl.planner.evidence.rehearsal import failures_in
from raftctl.planner.evidence.trust import Use, refuse_promotion
from raftctl.planner.members.absences import stands_by
from raftctl.planner.prediction.explanation import (
    Candidate,
    Explanation,
    acknowledges,
    candidate,
    cannot_explain,
    is_applying,
    missing_voters,
    role_of,
    votes_without,
    why_not_ready,
    with_observations,
    work_seconds,
)
from raftctl.planner.refusal import Reason, Refusal
from raftctl.planner.semi_sync.failover import LEASE_MARGIN, choose, consider_failover, eligibility
from raftctl.planner.semi_sync.forgetting import why_forgotten
from raftctl.planner.semi_sync.last_writes import source_for, writes
from raftctl.planner.semi_sync.recovery import log_to_fetch
from raftctl.planner.view import BEHIND_SECONDS, LAG_SECONDS_MAX, ClusterView, receives
from raftctl.reports.facts import MemberReport
from raftctl.reports.observation import MySQLObservation, ReceiverState

replace = msgspec.structs.replace

_BACKLOG: Final = (Reason.APPLIER_STOPPED, Reason.LAGGING)
_LAST_WRITE: Final = GTIDSet.parse("00000000-0000-0000-0000-000000000001:1")  # stands for a write that is yet to come


def explain_loss(state: ClusterState, view: ClusterView, member: str, *, leader: str) -> Explanation | list[Refusal]:
    """Predict what happens if the host of `member` is lost. `leader`: the Raft leader."""
    if refusal := cannot_explain(state, member):
        return [refusal]
    found = explain_losses(state, view, (member,))
    if found.promoted and found.serving:
        # Name the member that the present reports favour, unless writes would wait for it.
        present = _failover(state, view, (member,), _without(state, view, (member,)))
        found = present if present.serving and present.promoted else found
        found = replace(found, outcome=(*found.outcome, *_unlucky(state, view, found.promoted)))
    _, left, needed = votes_without(state, view, (member,))
    if member == leader and left >= needed:
        election = f"{member} leads the controllers: another one is elected, within about a second"
        return replace(found, outcome=(election, *found.outcome))
    return found


def explain_losses(state: ClusterState, view: ClusterView, lost: tuple[str, ...]) -> Explanation:
    """Predict what happens if all these hosts are lost at once. The answer is about the first of them."""
    voters, left, needed = votes_without(state, view, lost)
    if left < needed:
        why = f"{left} of {voters} voters would be left, {needed} are needed{missing_voters(state, view, lost)}"
        return _no_quorum(state, view, lost, why)
    if state.primary in lost or view.up(state, state.primary) is None:
        return _primary_lost(state, view, lost)
    return _others_lost(state, view, lost, votes=f"{left} voters remain, {needed} are needed")


def successors(state: ClusterState, view: ClusterView) -> Collection[str]:
    """Return the members that could be promoted if they had the last write. They may need time to apply it."""
    after = _without(state, _levelled(state, view), (state.primary,))
    began = BeginFailover(based_on=state.version, cause=Cause.REQUESTED)
    return [replica.name for replica in _promotion(state, after, began)[1] if replica.eligible]


def detection_seconds(state: ClusterState, view: ClusterView) -> float:
    """Return the time from the primary's silence until a promotion is safe (see `failover.lease_is_over`)."""
    settings, primary = state.settings, view.members.get(state.primary)
    silence = settings.silence_deadline if state.is_async else settings.election_timeout
    if state.is_async or (primary is not None and primary.report.has_outside_acks):
        return silence + LEASE_MARGIN * (2 * settings.lease_ttl + settings.election_timeout)
    return silence


def awaited_appliers(state: ClusterState, view: ClusterView, loss: Explanation) -> Collection[str]:
    """Return the new primary, and the replicas that it needs and that apply their backlog before they follow it."""
    others = [
        view.members[replica.name].report
        for replica in loss.candidates
        if replica.eligible and replica.name != loss.promoted
    ]
    late = {report.member: work_seconds(report) for report in others if not _follows_at_once(report)}
    needed = max(state.required_acks - (len(others) - len(late)), 0)
    return [loss.promoted, *sorted(late, key=lambda m: (late[m] is None, late[m] or 0.0))[:needed]]


def _follows_at_once(report: MemberReport) -> bool:
    """Whether this replica would acknowledge to a new primary before it has applied its backlog (rule R5)."""
    channel = report.observation.channel if report.observation else None
    return channel is not None and not channel.applier_error_code


def _only_lags(report: MemberReport) -> bool:
    slow = why_not_ready(report)
    return slow is not None and slow.reason is Reason.LAGGING


def _unlucky(state: ClusterState, view: ClusterView, promoted: str) -> list[str]:
    """Say what it costs if only replicas with a backlog have the last write: rule R4 then chooses one of them."""
    work = {m: work_seconds(report) for m, report in _receiving(state, view).items() if m != promoted}
    return [
        f"if only {name} has received the last write, it is promoted instead, and applies for {about(seconds)} first"
        for name, seconds in work.items()
        if name not in state.passive and (seconds is None or seconds > LAG_SECONDS_MAX)
    ]


def _no_quorum(state: ClusterState, view: ClusterView, lost: tuple[str, ...], why: str) -> Explanation:
    member, cause = lost[0], f"the controllers have no majority: {why}"
    stop = f"{cause}. So {state.primary} is fenced within {state.settings.lease_ttl:g} s"
    if state.primary in lost or view.up(state, state.primary) is None:
        stop = f"{cause}. So no other member can take over from {state.primary}"
    elif state.required_acks:
        stop += ", unless it and the replicas that still receive from it are a majority"
    again = "writes resume when a majority is back. If the majority is permanently lost, run `raftctl force-members`"
    return Explanation(member, role_of(state, member), serving=False, outcome=(stop, again), cause=cause)


# --- views of what may be -----------------------------------------------------------------------------


def _without(state: ClusterState, view: ClusterView, lost: Collection[str]) -> ClusterView:
    """Return what the leader would see some seconds after the members in `lost` fail."""
    sources = {state.members[name].mysql for name in lost}

    def cut(seen: MySQLObservation) -> MySQLObservation:
        if seen.channel is None or seen.channel.source not in sources:
            return seen
        return replace(seen, channel=replace(seen.channel, receiver=ReceiverState.CONNECTING, heard_seconds=None))

    members = {name: seen for name, seen in view.members.items() if name not in lost}
    later = replace(view, members=members, listening_seconds=float("inf"), version_seconds=float("inf"))
    return with_observations(later, members, cut)


def _receiving(state: ClusterState, view: ClusterView) -> dict[str, MemberReport]:
    """Return the replicas of the sync set that receive the primary's transactions, and keep up with that."""
    reports = {m: view.up(state, m) for m in state.sync_set if m != state.primary and not _trails(state, view, m)}
    return {m: report for m, report in reports.items() if report and receives(state, report)}


def _trails(state: ClusterState, view: ClusterView, member: str) -> bool:
    """Whether a replica of the sync set receives, but still lacks what the primary had BEHIND_SECONDS ago."""
    primary, report = view.members.get(state.primary), view.up(state, member)
    if primary is None or report is None or member not in state.sync_set or not receives(state, report):
        return False
    return not (primary.executed_long_ago & primary.report.transactions) <= report.transactions


def _levelled(state: ClusterState, view: ClusterView, lost: Collection[str] = ()) -> ClusterView:
    """Return `view` as if all receiving replicas had been observed at the same moment.

    Under load, the one that was observed last has the most. That says nothing about the moment of a fault."""
    reports = _receiving(state, view)
    everything = GTIDSet.union_of(r.transactions - r.errant - r.harmless for m, r in reports.items() if m not in lost)
    return _receive(view, reports, everything)


def _receive(view: ClusterView, names: Iterable[str], gtids: GTIDSet) -> ClusterView:
    return with_observations(
        view, names, lambda seen: replace(seen, gtid_received=seen.gtid_received | (gtids - seen.holds))
    )


def as_fenced(state: ClusterState, view: ClusterView) -> ClusterView:
    """Return `view` as if every observed mysqld had long stopped receiving and writing, and had the last writes."""
    view = _stopped(state, view)
    reports = {m: report for m in state.sync_set if (report := view.up(state, m))}
    for name, own in reports.items():
        source = source_for(state, own, reports)
        if source and is_applying(source) and source.member not in own.failed_paths:
            view = _stopped(state, _receive(view, (name,), writes(source)))
    return _with_log_fetched(state, view) if state.stand_in else view


def _with_log_fetched(state: ClusterState, view: ClusterView) -> ClusterView:
    assert state.stand_in is not None
    name = state.stand_in.witness
    if (told := witness.report_of(state, view, name)) is None:
        return view
    fenced = replace(view.members[name], fenced_seconds=float("inf"), report=replace(told, fenced_epoch=state.epoch))
    view = replace(view, members=view.members | {name: fenced})
    for own in filter(None, [view.up(state, m) for m in state.data_members]):
        if (log := log_to_fetch(state, own, {name: fenced.report})) and log.before <= own.transactions:
            view = _receive(view, (own.member,), log.logged)
    return _stopped(state, view)


def _stopped(state: ClusterState, view: ClusterView) -> ClusterView:
    fenced = {name: seen for name, seen in view.members.items() if seen.report.witness_log} | {
        name: replace(
            seen,
            fenced_seconds=float("inf"),
            report=replace(
                seen.report, version=state.version, epoch=state.epoch, fenced_epoch=state.epoch, holds=observation.holds
            ),
        )
        for name, seen in view.members.items()
        if (observation := seen.report.observation)
    }
    return replace(view, members=fenced)


# --- the primary --------------------------------------------------------------------------------------


def _primary_lost(state: ClusterState, view: ClusterView, lost: tuple[str, ...]) -> Explanation:
    """Explain the worst case: each replica that receives may be the only one with the last write.

    That does not count against a replica that only lags: writes resume by themselves, and `_unlucky` says when."""
    if (primary := view.members.get(state.primary)) and primary.report.unreplicated and not state.is_async:
        cause = f"no automatic failover: only {state.primary} has {primary.report.unreplicated.count()} transactions"
        return Explanation(lost[0], role_of(state, lost[0]), serving=False, outcome=(cause,), cause=cause)
    gone, level = (*lost, state.primary), _levelled(state, view, lost)
    found = _failover(state, level, lost, _without(state, level, gone))
    if not found.serving:
        return found
    for replica in _risky_last_holders(state, view, lost, found.candidates):
        ahead = _receive(level, (replica.name,), _LAST_WRITE)
        worst = _failover(state, ahead, lost, _without(state, ahead, gone))
        if not worst.serving and replica.eligible:
            return worst
        if not worst.serving:
            cause = f"{replica.name} may be the only replica with the last write, and {replica.text}"
            outcome = (*worst.outcome[:1], f"nobody might be promoted: {cause}")
            return replace(worst, outcome=outcome, candidates=found.candidates, cause=cause)
    return found


def _risky_last_holders(
    state: ClusterState, view: ClusterView, lost: tuple[str, ...], candidates: tuple[Candidate, ...]
) -> Iterator[Candidate]:
    """Yield the replicas with which a failover may fail, if they alone have the last write."""
    receiving = _receiving(state, view)
    others = [replica for replica in candidates if replica.name not in lost]
    slow = {m for m, report in receiving.items() if why_not_ready(report)}
    well = [replica for replica in others if replica.eligible and replica.name not in slow]
    well = [
        replica
        for replica in well
        if not (_cannot_acknowledge(state, view, replica.name) or failures_in(state, view, replica.name))
    ]
    if len(well) == len(others):
        return  # it does not matter which one has the last write
    # A slow member is passed over if each acknowledged write is also on a member that is neither slow nor lost.
    has_substitute = state.required_acks > len((slow | (receiving.keys() & lost)) - set(state.passive))
    for replica in others:
        is_like_another = replica in well[1:]
        is_passed_over = replica.eligible and replica.name in slow and has_substitute
        if replica.name not in receiving or is_like_another or is_passed_over:
            continue
        if replica.eligible and _only_lags(receiving[replica.name]) and not failures_in(state, view, replica.name):
            continue
        yield replica


def _failover(state: ClusterState, view: ClusterView, lost: tuple[str, ...], after: ClusterView) -> Explanation:
    """Run a failover on `after`, the view without the lost members. `view` is from before the loss."""
    began = consider_failover(state, after)
    requested = BeginFailover(based_on=state.version, cause=Cause.REQUESTED)
    chosen, candidates = _promotion(state, after, began if isinstance(began, BeginFailover) else requested)
    stops = Explanation(lost[0], role_of(state, lost[0]), serving=False, outcome=(), candidates=tuple(candidates))
    if not isinstance(began, BeginFailover):
        refusal = began or Refusal(Reason.NO_TARGET, "a bug in `explain` makes the primary count as healthy")
        unfit = [replica.text for replica in candidates if not replica.eligible and replica.name not in lost]
        cause: str = joined("; ", [Advice("no automatic failover: ", refusal.text), *unfit])
        return replace(stops, outcome=(cause,), refusals=(refusal,), cause=cause)
    seconds = state.settings.silence_deadline if state.is_async else state.settings.election_timeout
    silent = f"after {seconds:g} s of silence, or at once if its processes ended, epoch {state.epoch + 1} begins"
    if isinstance(chosen, list):
        cause = Advice("nobody could be promoted: ", joined("; ", (r.text for r in chosen)))
        return replace(stops, outcome=(silent, cause), refusals=tuple(chosen), cause=cause)
    if why_not_ready(view.members[chosen.target].report):
        # `reconsider_target` replaces a new primary that is slow, if another member has applied everything.
        ready = [
            replica.name
            for replica in candidates
            if replica.eligible and not why_not_ready(view.members[replica.name].report)
        ]
        second = _promotion(state, after, replace(began, target=ready[0]))[0] if ready else chosen
        chosen = second if isinstance(second, Promote) else chosen
    serving, line = _first_write(state, view, lost, chosen, candidates)
    promoted = f"{chosen.target} is promoted: {chosen.why}"
    cause = "" if serving else f"{chosen.target} is promoted, but {line}"
    return replace(stops, serving=serving, outcome=(silent, promoted, line), promoted=chosen.target, cause=cause)


def _promotion(
    state: ClusterState, view: ClusterView, began: BeginFailover
) -> tuple[Promote | list[Refusal], list[Candidate]]:
    """Predict which member the failover would promote, and list the candidates."""
    after, _ = apply(state, began, 0)
    then = as_fenced(after, view)
    return choose(after, then), _candidates(after, then)


def _candidates(state: ClusterState, view: ClusterView) -> list[Candidate]:
    log = witness.present_log(state, view)
    asked = state.data_members if log else state.sync_set
    state = replace(state, required_gtids=state.required_gtids | log.holds) if log else state
    pool = {m: seen.report for m, seen in view.members.items() if m in asked and view.up(state, m)}
    forgotten = {refusal.member: refusal for refusal in why_forgotten(state, pool.values())}
    judged = eligibility(state, view, {m: report for m, report in pool.items() if m not in forgotten}) | forgotten
    found = []
    for member in state.data_members:
        if member != state.previous_primary:
            refusal = judged[member] if member in judged else _outside(state, view, member)
            found.append(candidate(member, refusal))
    return found


def _outside(state: ClusterState, view: ClusterView, member: str) -> Refusal:
    report = view.report(state, member)
    if report and (refusal := refuse_promotion(state, report, Use.FAILOVER, accepts_loss=False)):
        return refusal
    if member not in state.sync_set:
        text = f"{member} is not in the sync set: commits do not wait for it, so it may lack acknowledged writes"
        return Refusal(Reason.NOT_IN_SYNC_SET, text, member)
    return view.why_not_up(state, member)


def _first_write(
    state: ClusterState, view: ClusterView, lost: tuple[str, ...], chosen: Promote, candidates: list[Candidate]
) -> tuple[bool, str]:
    """Return whether the new primary could commit soon, and a line that says so."""
    if slow := why_not_ready(view.members[chosen.target].report):
        return False, f"writes wait: {slow.text}"
    if own := failures_in(state, view, chosen.target).get(chosen.target):
        return False, f"it may not become writable: {own}"
    others = [replica for replica in candidates if replica.name not in (chosen.target, *lost, *chosen.passive)]
    hindered = {replica.name: why for replica in others if (why := _cannot_follow(state, view, chosen, replica))}
    able = [replica.name for replica in others if replica.name not in hindered]
    if len(able) < chosen.required_acks <= len(able) + 1 and (helper := _helper(state, view, chosen.target, lost)):
        return (
            True,
            f"its writes are acknowledged by {', '.join([*able, helper])}, which keeps the binary log meanwhile",
        )
    if len(able) < chosen.required_acks:
        return _too_few(state, view, chosen.required_acks, able, hindered, passive=chosen.passive)
    if chosen.required_acks < state.required_acks:
        return True, f"durability is lowered: {chosen.required_acks} of {state.required_acks} replicas acknowledge"
    line = f"its writes are acknowledged by {', '.join(able) or 'nobody'}; needed: {chosen.required_acks}"
    is_alone = is_zoned(state) and len(zones_of(state, chosen.sync_set)) == 1
    return True, f"{line}. They are in one zone until another one has caught up" if is_alone else line


def _cannot_follow(state: ClusterState, view: ClusterView, chosen: Promote, replica: Candidate) -> str | None:
    """Return why this member would not acknowledge the new primary's writes soon, None if it would."""
    if stands_by(state, view, replica.name):
        return None
    # It gets missing transactions from the new primary, and one that lacks rows still acknowledges.
    if not replica.eligible and replica.reason not in (Reason.MISSING_TRANSACTIONS, Reason.WOULD_LOSE_WRITES):
        return replica.text
    if replica.name not in chosen.sync_set:
        if not replica.eligible and view.members[replica.name].report.forgot:
            return replica.text
        return f"{replica.name} has transactions that {chosen.target} lacks"
    if failed := failures_in(state, view, chosen.target).get(replica.name):
        return failed
    report = view.members[replica.name].report
    if (slow := why_not_ready(report)) and not (_follows_at_once(report) and slow.reason in _BACKLOG):
        return slow.text
    # While the primary is down, no replica receives. That says nothing against them.
    return _cannot_acknowledge(state, view, replica.name) if view.up(state, state.primary) else None


# --- other members ------------------------------------------------------------------------------------


def _others_lost(state: ClusterState, view: ClusterView, lost: tuple[str, ...], *, votes: str) -> Explanation:
    member, needed = lost[0], state.source_acks
    others = [m for m in state.data_members if m not in (state.primary, *lost, *state.passive)]
    hindered = {m: why for m in others if (why := _cannot_acknowledge(state, view, m))}
    able = [m for m in others if m not in hindered]
    serving, line = True, f"{state.primary} stays primary: writes do not wait for {', '.join(lost)}. {votes}"
    if len(able) < needed <= len(able) + 1 and (helper := _helper(state, view, state.primary, lost)):
        how = "keeps" if helper == state.acting_witness else "stands in after a moment, and keeps"
        line = f"{state.primary} stays primary: {helper} {how} the binary log until a replica has it"
    elif len(able) < needed:
        serving, line = _too_few(state, view, needed, able, hindered, passive=set(state.passive) - set(lost))
    elif set(lost) & set(state.acknowledgers):
        line = f"{state.primary} stays primary: acknowledgements from {', '.join(able) or 'nobody'}, needed: {needed}"
    return Explanation(member, role_of(state, member), serving, outcome=(line,), cause="" if serving else line)


def _helper(state: ClusterState, view: ClusterView, primary: str, lost: Collection[str]) -> str:
    """Return the witness that would stand in for a replica of `primary`, "" for none."""
    left = replace(view, members={name: seen for name, seen in view.members.items() if name not in lost})
    return witness.candidate(state, left, primary)


def _cannot_acknowledge(state: ClusterState, view: ClusterView, member: str) -> str | None:
    """Return why the present primary cannot count on this member, None if it can."""
    report = view.up(state, member)
    if report is None:
        return view.why_not_up(state, member).text
    if report.unfit:
        return f"{member} is unfit: {report.unfit}"
    if member in state.locked:
        return f"{member} is locked out"
    if member not in state.sync_set:
        return None if stands_by(state, view, member) else f"{member} is not in the sync set"
    if not receives(state, report):
        channel = report.observation.channel if report.observation else None
        error = f": {channel.receiver_error}" if channel and channel.receiver_error else ""
        return f"{member} does not receive from {state.primary}{error}"
    if not acknowledges(state, report):
        hindrance = why_not_ready(report)
        return hindrance.text if hindrance else f"{member} does not acknowledge"
    if _trails(state, view, member):
        return f"{member} is more than {BEHIND_SECONDS:.0f} s behind in receiving from {state.primary}"
    return None


def _too_few(
    state: ClusterState,
    view: ClusterView,
    needed: int,
    able: list[str],
    hindered: Mapping[str, str],
    *,
    passive: Collection[str],
) -> tuple[bool, str]:
    if state.settings.durability_policy == "available":  # then the passive replicas begin to acknowledge
        slow = [m for m in sorted(passive) if _trails(state, view, m)]
        hindered = {**hindered, **{m: f"{m} is far behind in receiving from {state.primary}" for m in slow}}
    # A replica that receives stays in the sync set, however far behind it is. So commits wait for it.
    if state.settings.durability_policy == "available" and not any(_trails(state, view, m) for m in hindered):
        rest = f"acknowledgements from {len(able) or 'none'} of the replicas"
        how = "in one zone" if is_zoned(state) else f"with {rest}"
        return True, f"writes wait for a moment, then continue {how}"
    have = f"only {', '.join(able)}" if able else "none"
    where = " in other zones" if is_zoned(state) else ""
    waits = f"writes wait: each needs {needed} of the replicas{where}, and {have} can acknowledge"
    return False, "; ".join([waits, *hindered.values()])
