"""`raftctl explain`: what the loss of a member would cause, and who can take over.

This module pretends that the member is lost. It then calls the leader's real decision functions."""

from __future__ import annotations

import msgspec

from raftctl.cluster.apply import apply
from raftctl.cluster.commands import BeginFailover, Cause, Promote
from raftctl.cluster.durability import wanted_acks
from raftctl.cluster.facts import MemberReport
from raftctl.cluster.observation import MySQLObservation, ReceiverState
from raftctl.cluster.state import ClusterState, MemberRole
from raftctl.planner.explanation import Candidate, Explanation, candidate, cannot_explain, votes_without
from raftctl.planner.refusal import Reason, Refusal
from raftctl.planner.semi_sync.failover import choose, consider_failover, eligibility
from raftctl.planner.view import ClusterView, receives

replace = msgspec.structs.replace


def explain_loss(state: ClusterState, view: ClusterView, member: str, *, leader: str) -> Explanation | list[Refusal]:
    """Predict what happens if the host of `member` is lost. `leader`: the Raft leader."""
    if refusal := cannot_explain(state, member):
        return [refusal]
    lost = _without(state, view, member)
    voters, left, needed = votes_without(state, view, member)
    if left < needed and member in (view.voters or state.members):
        return _no_quorum(state, member, f"{left} of {voters} voters would be left, {needed} are needed")
    election = (f"{member} leads the controllers: another one is elected, within about a second",)
    before = election if member == leader else ()
    role = state.members[member].role
    if member == state.primary:
        return _primary_lost(state, lost, before)
    if role is MemberRole.DATA and member in state.sync_set:
        return _replica_lost(state, lost, member, before)
    line = f"{state.primary} stays primary: writes do not wait for {member}. {left} voters remain, {needed} are needed"
    return Explanation(member, role.value, serving=True, outcome=(*before, line))


def _without(state: ClusterState, view: ClusterView, member: str) -> ClusterView:
    """Return what the leader would see some seconds after `member` fails."""
    members = {
        name: replace(seen, report=_cut(state, seen.report, member))
        for name, seen in view.members.items()
        if name != member
    }
    return replace(view, members=members, listening_seconds=float("inf"), version_seconds=float("inf"))


def _cut(state: ClusterState, report: MemberReport, lost: str) -> MemberReport:
    seen = _observation(report)
    if report.mysql is None or seen is None or seen.channel is None:
        return report
    if seen.channel.source != state.members[lost].mysql:
        return report
    channel = replace(seen.channel, receiver=ReceiverState.CONNECTING, heard_seconds=None)
    return replace(report, mysql=replace(report.mysql, observation=replace(seen, channel=channel)))


def _observation(report: MemberReport | None) -> MySQLObservation | None:
    return report.mysql.observation if report and report.mysql else None


def _no_quorum(state: ClusterState, member: str, why: str) -> Explanation:
    fenced = f"{state.primary} is fenced within {state.settings.lease_ttl:g} s"
    stop = f"the controllers have no majority: {why}. So {fenced}"
    again = "writes resume when a majority is back. If the majority is permanently lost, run `raftctl force-members`"
    role = "primary" if member == state.primary else state.members[member].role.value
    return Explanation(member, role, serving=False, outcome=(stop, again))


# --- the primary --------------------------------------------------------------------------------------


def _primary_lost(state: ClusterState, view: ClusterView, before: tuple[str, ...]) -> Explanation:
    member = state.primary
    began = consider_failover(state, view)
    if not isinstance(began, BeginFailover):
        refusal = began or Refusal(Reason.NO_TARGET, f"a bug in `explain` makes {member} count as healthy", member)
        hypothetical = BeginFailover(based_on=state.version, cause=Cause.REQUESTED)
        _, candidates = _promotion(state, view, hypothetical)
        line = f"no automatic failover: {refusal.text}"
        return Explanation(member, "primary", False, (*before, line), refusals=(refusal,), candidates=tuple(candidates))
    chosen, candidates = _promotion(state, view, began)
    seconds = state.settings.silence_deadline if state.is_async else state.settings.election_timeout
    silence = f"after {seconds:g} s of silence, or at once if its processes ended,"
    silent = f"{silence} epoch {state.epoch + 1} begins"
    if isinstance(chosen, list):
        line = f"nobody could be promoted: {'; '.join(r.text for r in chosen)}"
        return Explanation(
            member, "primary", False, (*before, silent, line), refusals=tuple(chosen), candidates=tuple(candidates)
        )
    return Explanation(
        member,
        "primary",
        serving=len(chosen.sync_set) > chosen.required_acks,
        outcome=(*before, silent, *_after(state, chosen)),
        promoted=chosen.target,
        candidates=tuple(candidates),
    )


def _promotion(
    state: ClusterState, view: ClusterView, began: BeginFailover
) -> tuple[Promote | list[Refusal], list[Candidate]]:
    """Predict which member the failover would promote, and list the candidates."""
    after, _ = apply(state, began, 0)
    then = as_fenced(after, view)
    return choose(after, then), _candidates(after, then)


def as_fenced(state: ClusterState, view: ClusterView) -> ClusterView:
    """Return `view` as if every observed mysqld had already stopped receiving and writing."""
    fenced = {
        name: replace(
            seen,
            report=replace(
                seen.report, version=state.version, epoch=state.epoch, fenced_epoch=state.epoch, holds=observation.holds
            ),
        )
        for name, seen in view.members.items()
        if (observation := _observation(seen.report))
    }
    return replace(view, members=fenced)


def _candidates(state: ClusterState, view: ClusterView) -> list[Candidate]:
    pool = {m: seen.report for m, seen in view.members.items() if m in state.sync_set and view.up(state, m)}
    judged = eligibility(state, view, pool)
    found = []
    for member in state.data_members:
        if member != state.previous_primary:
            refusal = judged[member] if member in judged else _outside(state, view, member)
            found.append(candidate(member, refusal))
    return found


def _outside(state: ClusterState, view: ClusterView, member: str) -> Refusal:
    if member not in state.sync_set:
        text = f"{member} is not in the sync set: commits do not wait for it, so it may lack acknowledged writes"
        return Refusal(Reason.NOT_IN_SYNC_SET, text, member)
    return view.why_not_up(state, member)


def _after(state: ClusterState, chosen: Promote) -> tuple[str, ...]:
    replicas = [m for m in chosen.sync_set if m != chosen.target]
    lines = [f"{chosen.target} is promoted: {chosen.why}"]
    if len(replicas) < chosen.required_acks:
        have = f"only {', '.join(replicas)}" if replicas else "none"
        lines.append(f"writes wait: each needs {chosen.required_acks} of the replicas, and {have} can acknowledge")
    elif chosen.required_acks < state.required_acks:
        lines.append(f"durability is lowered: {chosen.required_acks} of {state.required_acks} replicas acknowledge")
    else:
        lines.append(
            f"its writes are acknowledged by {', '.join(replicas) or 'nobody'}; needed: {chosen.required_acks}"
        )
    return tuple(lines)


# --- a replica ----------------------------------------------------------------------------------------


def _replica_lost(state: ClusterState, view: ClusterView, member: str, before: tuple[str, ...]) -> Explanation:
    rest = tuple(m for m in state.sync_set if m != member)
    able = [
        m
        for m in rest
        if m not in (state.primary, *state.locked) and view.up(state, m) and receives(state, view.report(state, m))
    ]
    wanted = min(state.required_acks, wanted_acks(state, rest))
    if len(able) >= state.required_acks:
        acks = f"acknowledgements from {', '.join(able) or 'nobody'}, needed: {state.required_acks}"
        line = f"{state.primary} stays primary: {acks}"
        return Explanation(member, "data", serving=True, outcome=(*before, line))
    if wanted < state.required_acks:
        line = f"writes wait some seconds, then continue with acknowledgements from {wanted or 'none'} of the replicas"
        return Explanation(member, "data", serving=True, outcome=(*before, line))
    have = f"only {', '.join(able)}" if able else "none"
    line = f"writes wait: each needs {state.required_acks} of the replicas, and {have} can acknowledge"
    return Explanation(member, "data", serving=False, outcome=(*before, line))
