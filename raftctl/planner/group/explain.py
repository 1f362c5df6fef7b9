"""Group Replication: predict what would happen if a member were lost.

If the group keeps its majority, MySQL handles the loss by itself. Otherwise this module simulates the
loss and calls `decide` to see what the leader would do."""

from __future__ import annotations

import re

import msgspec

from raftctl.cluster.commands import BeginFailover
from raftctl.cluster.facts import MemberReport
from raftctl.cluster.group_view import GroupMember, GroupState, GroupView
from raftctl.cluster.state import ClusterState
from raftctl.planner.explanation import Candidate, Explanation, candidate, cannot_explain, votes_without
from raftctl.planner.group.leader import decide
from raftctl.planner.group.requests import unfit
from raftctl.planner.group.settings import member_weight
from raftctl.planner.group.views import group_views, name_of
from raftctl.planner.refusal import Refusal
from raftctl.planner.view import ClusterView

replace = msgspec.structs.replace


def explain_loss(state: ClusterState, view: ClusterView, member: str, *, leader: str) -> Explanation | list[Refusal]:
    """Predict what happens if the host of `member` is lost. `leader` is the current Raft leader."""
    if refusal := cannot_explain(state, member):
        return [refusal]
    voters, left, needed = votes_without(state, view, member)
    before = []
    if left < needed:
        before.append(f"the controllers have no majority ({left} of {voters}), but MySQL's group works without them")
    elif member == leader:
        before.append(f"{member} leads the controllers: another one is elected, within about a second")
    role = "primary" if member == state.primary else state.members[member].role.value
    after = _without(state, view, member)
    groups = group_views(state, after)
    working = next((group for group in groups.values() if group.has_majority), None)
    if working is None:
        return _blocked(state, after, member, role, before, may_decide=left >= needed)
    reachable = [m for m in working.members if m.state is not GroupState.UNREACHABLE]
    rest = f"{len(reachable)} of {len(working.members)} members of the group are left"
    if member != state.primary:
        return Explanation(member, role, serving=True, outcome=(*before, f"{state.primary} stays primary: {rest}"))
    candidates = _candidates(state, after)
    elected = _elected(state, after, working)
    outcome = (*before, f"{rest}: they expel {member} after about 7 s", f"they elect {elected}")
    return Explanation(member, role, serving=True, outcome=outcome, promoted=elected, candidates=candidates)


def _blocked(
    state: ClusterState, after: ClusterView, member: str, role: str, before: list[str], *, may_decide: bool
) -> Explanation:
    """Explain what happens if `member` fails and the MySQL group then has no majority."""
    before = [*before, f"the group has no majority without {member}: writes wait"]
    decided = decide(state, after)
    if may_decide and isinstance(decided.command, BeginFailover) and decided.command.target:
        target = decided.command.target
        outcome = (*before, f"{target} goes on alone after about 7 s")
        promoted = target if member == state.primary else ""
        candidates = _candidates(state, after) if promoted else ()
        return Explanation(member, role, serving=True, outcome=outcome, promoted=promoted, candidates=candidates)
    again = f"writes resume when {member} is back. If {member} is permanently lost, run `raftctl force-members`"
    return Explanation(member, role, serving=False, outcome=(*before, again), refusals=decided.refusals)


def _without(state: ClusterState, view: ClusterView, lost: str) -> ClusterView:
    """Simulate what the leader would see a few seconds after member `lost` fails."""

    def cut(report: MemberReport) -> MemberReport:
        seen = report.observation
        if report.mysql is None or seen is None or seen.group is None:
            return replace(report, version=state.version)
        members = tuple(
            replace(m, state=GroupState.UNREACHABLE) if name_of(state, view, m) == lost else m
            for m in seen.group.members
        )
        seen = replace(seen, group=replace(seen.group, members=members))
        return replace(report, version=state.version, mysql=replace(report.mysql, observation=seen))

    members = {m: replace(seen, report=cut(seen.report)) for m, seen in view.members.items() if m != lost}
    return replace(view, members=members, listening_seconds=float("inf"), version_seconds=float("inf"))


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
