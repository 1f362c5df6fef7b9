"""Group Replication: predict what would happen if a member were lost.

If the group keeps its majority, MySQL handles the loss by itself. Otherwise this module simulates the
loss and calls `decide` to see what the leader would do."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from typing import Final

import msgspec

from raftctl.cluster.commands import BeginFailover
from raftctl.cluster.facts import MemberReport
from raftctl.cluster.group_view import GroupMember, GroupState, GroupView
from raftctl.cluster.state import ClusterState
from raftctl.planner.explanation import (
    Candidate,
    Explanation,
    candidate,
    cannot_explain,
    missing_voters,
    role_of,
    votes_without,
    why_not_ready,
)
from raftctl.planner.group.leader import decide
from raftctl.planner.group.requests import unfit
from raftctl.planner.group.settings import member_weight
from raftctl.planner.group.views import group_views, name_of
from raftctl.planner.refusal import Refusal
from raftctl.planner.view import ClusterView

replace = msgspec.structs.replace

NOTICE_SECONDS: Final = 10.0  # within this time, the group marks a member that it cannot reach


def explain_loss(state: ClusterState, view: ClusterView, member: str, *, leader: str) -> Explanation | list[Refusal]:
    """Predict what happens if the host of `member` is lost. `leader` is the current Raft leader."""
    if refusal := cannot_explain(state, member):
        return [refusal]
    voters, left, needed = votes_without(state, view, (member,))
    before = []
    if left < needed:
        before.append(f"the controllers have no majority ({left} of {voters}), but MySQL's group works without them")
    elif member == leader:
        before.append(f"{member} leads the controllers: another one is elected, within about a second")
    found = explain_losses(state, view, (member,))
    return replace(found, outcome=(*before, *found.outcome))


def explain_losses(state: ClusterState, view: ClusterView, lost: tuple[str, ...]) -> Explanation:
    """Predict what happens if all these hosts are lost at once. The answer is about the first of them."""
    failing = {m: why for m in state.data_members if m not in lost and (why := _failing(state, view, m))}
    gone = {*lost, *failing}
    after = _without(state, view, gone)
    working = next((group for group in group_views(state, after).values() if group.has_majority), None)
    if working is None:
        return _blocked(state, view, after, lost, failing)
    reachable = [m for m in working.members if m.state is not GroupState.UNREACHABLE]
    rest = f"{len(reachable)} of {len(working.members)} members of the group are left"
    if state.primary not in gone:
        stays = f"{state.primary} stays primary: {rest}"
        return Explanation(lost[0], role_of(state, lost[0]), serving=True, outcome=(stays,))
    elected = _elected(state, after, working)
    outcome = (f"{rest}: they expel {state.primary} after about 7 s", f"they elect {elected or 'nobody'}")
    return _taking_over(state, view, lost, elected, outcome)


def successors(state: ClusterState, view: ClusterView) -> Collection[str]:
    """Return the members that could become the primary. They may need time to apply what they have received."""
    return [one.name for one in _candidates(state, view) if one.eligible and not _failing(state, view, one.name)]


def _failing(state: ClusterState, view: ClusterView, member: str) -> str | None:
    """Return why the group cannot count on this member, although it may still list it. None if it can."""
    seen, report = view.members.get(member), view.up(state, member)
    if seen is not None and seen.age >= NOTICE_SECONDS:
        return None  # if the group still reaches it, only its controller is lost
    if report is None:
        return view.why_not_up(state, member).text
    group = report.observation.group if report.observation else None
    if group is not None and group.applier_errors and group.state is not GroupState.ONLINE:
        return f"the applier of {member} has stopped with error {', '.join(map(str, group.applier_errors))}"
    return None


def _taking_over(
    state: ClusterState, view: ClusterView, lost: tuple[str, ...], primary: str, outcome: tuple[str, ...]
) -> Explanation:
    """Explain whether the new `primary` would accept writes. MySQL elects it without regard to its lag or disk."""
    candidates = tuple(one for one in _candidates(state, view) if one.name not in lost)
    found = Explanation(lost[0], role_of(state, lost[0]), True, outcome, promoted=primary, candidates=candidates)
    if not primary:
        cause = "; ".join(["no member is online to take over", *(one.text for one in candidates if one.text)])
    elif refusal := unfit(state, view, primary) or why_not_ready(view.members[primary].report):
        cause = f"{primary} becomes the primary, but {refusal.text}"
    else:
        return found
    return replace(found, serving=False, outcome=(*outcome, cause), cause=cause)


def _blocked(
    state: ClusterState, view: ClusterView, after: ClusterView, lost: tuple[str, ...], failing: Mapping[str, str]
) -> Explanation:
    """Explain what happens if the members in `lost` fail and the MySQL group then has no majority."""
    member, names = lost[0], ", ".join(lost)
    waits = f"the group has no majority without {names}: writes wait"
    _, left, needed = votes_without(state, view, lost)
    decided = decide(state, after)
    if left >= needed and isinstance(decided.command, BeginFailover) and decided.command.target:
        target = decided.command.target
        alone = (waits, f"{target} goes on alone after about 7 s")
        if target == state.primary:
            return Explanation(member, role_of(state, member), serving=True, outcome=alone)
        return _taking_over(state, view, lost, target, alone)
    unfit_ones = {one.name: one.text for one in _candidates(state, view) if one.text and one.name not in lost}
    causes = [f"the group has no majority without {names}", *(unfit_ones | dict(failing)).values()]
    if left < needed:
        causes.append(f"the controllers have no majority either{missing_voters(state, view, lost)}")
    again = f"writes resume when {names} is back. If {names} is permanently lost, run `raftctl force-members`"
    outcome = (waits, *causes[1:], again)
    return Explanation(
        member, role_of(state, member), False, outcome, refusals=decided.refusals, cause="; ".join(causes)
    )


def _without(state: ClusterState, view: ClusterView, lost: Collection[str]) -> ClusterView:
    """Simulate what the leader would see a few seconds after the members in `lost` fail."""

    def cut(report: MemberReport) -> MemberReport:
        seen = report.observation
        if report.mysql is None or seen is None or seen.group is None:
            return replace(report, version=state.version)
        members = tuple(
            replace(m, state=GroupState.UNREACHABLE) if name_of(state, view, m) in lost else m
            for m in seen.group.members
        )
        seen = replace(seen, group=replace(seen.group, members=members))
        return replace(report, version=state.version, mysql=replace(report.mysql, observation=seen))

    later = float("inf")
    members = {
        m: replace(seen, report=cut(seen.report), heard_seconds=later)
        for m, seen in view.members.items()
        if m not in lost
    }
    return replace(view, members=members, listening_seconds=later, version_seconds=later)


def _candidates(state: ClusterState, view: ClusterView) -> tuple[Candidate, ...]:
    return tuple(candidate(m, unfit(state, view, m)) for m in state.data_members if m != state.primary)


def _elected(state: ClusterState, view: ClusterView, group: GroupView) -> str:
    """Return the member that MySQL elects: the oldest version, then the highest weight, then the lowest UUID.

    https://dev.mysql.com/doc/refman/8.4/en/group-replication-single-primary-mode.html"""

    def rank(member: GroupMember) -> tuple[object, ...]:
        name = name_of(state, view, member)
        seen = view.members[name].report.observation if name in view.members else None
        version = [int(number) for number in re.findall(r"\d+", seen.version)[:3]] if seen else []
        settings = seen.group.settings if seen and seen.group else {}
        weight = int(settings.get("member_weight", member_weight(state.members[name])))
        return version, -weight, member.server_uuid

    online = [m for m in group.members if m.state is GroupState.ONLINE]
    return name_of(state, view, min(online, key=rank)) if online else ""
