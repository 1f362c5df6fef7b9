"""Group Replication: predict what would happen if a member were lost.

If the group keeps its majority, MySQL handles the loss by itself. Otherwise this module simulates the
loss and calls `decide` to see what the leader would do."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Final

import msgspec

from raftctl.advice import Advice
from raftctl.cluster.commands import BeginFailover
from raftctl.cluster.rules.group import members_needed
from raftctl.cluster.state import ClusterState
from raftctl.planner.evidence.rehearsal import failures_in
from raftctl.planner.group.leader import decide
from raftctl.planner.group.requests import unfit
from raftctl.planner.group.settings import member_weight
from raftctl.planner.group.views import group_views, name_of
from raftctl.planner.prediction.explanation import (
    Candidate,
    Explanation,
    candidate,
    cannot_explain,
    missing_voters,
    role_of,
    votes_without,
    why_not_ready,
)
from raftctl.planner.refusal import Refusal
from raftctl.planner.view import ClusterView
from raftctl.reports.facts import MemberReport
from raftctl.reports.group_view import GroupMember, GroupState, GroupView, needs_others

replace = msgspec.structs.replace

EXPEL_SECONDS: Final = 6.3  # MySQL suspects a member after a fixed 5 s, then expels it and elects (measured)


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
    working = _working(state, after)
    if working is None:
        found = _blocked(state, view, after, lost, failing)
        return found if found.serving else _in_doubt(state, view, lost, failing) or found
    if _is_too_small(state, working):
        return _in_doubt(state, view, lost, failing) or _held(state, view, lost, failing, left=len(_online(working)))
    reachable = [m for m in working.members if m.state is not GroupState.UNREACHABLE]
    rest = f"{len(reachable)} of {len(working.members)} members of the group are left"
    if state.primary not in gone:
        stays = f"{state.primary} stays primary: {rest}"
        return Explanation(lost[0], role_of(state, lost[0]), serving=True, outcome=(stays,))
    first = min(_online(working), key=lambda member: _rank(state, after, member), default=None)
    elected = name_of(state, after, first) if first else ""
    expel = f"{rest}: they expel {state.primary} after about 7 s"
    if first and not elected:
        cause = f"the group may elect {first.address}, for which no controller reports"
        return _stops(state, lost, cause, before=(expel,))
    outcome = (expel, f"they elect {elected or 'nobody'}")
    return _taking_over(state, view, lost, elected, outcome)


def successors(state: ClusterState, view: ClusterView) -> Collection[str]:
    """Return the members that could become the primary, in the order in which the group would elect them.

    They may need time to apply what they have received."""
    able = [
        candidate.name
        for candidate in _candidates(state, view)
        if candidate.eligible and not _failing(state, view, candidate.name)
    ]
    group = _working(state, view)
    ranks = {name_of(state, view, member): _rank(state, view, member) for member in (group.members if group else ())}
    return sorted(able, key=lambda name: ranks.get(name, ()))


def detection_seconds(state: ClusterState, _view: ClusterView) -> float:
    return EXPEL_SECONDS + state.settings.group_member_expel_timeout


def awaited_appliers(state: ClusterState, _view: ClusterView, loss: Explanation) -> Collection[str]:
    """The other members acknowledge what they receive. In multi-primary mode, all are writable already."""
    return (loss.promoted,) if state.settings.group_single_primary_mode else ()


def _working(state: ClusterState, view: ClusterView) -> GroupView | None:
    return next((group for group in group_views(state, view).values() if group.has_majority), None)


def _online(group: GroupView) -> list[GroupMember]:
    return [member for member in group.members if member.state is GroupState.ONLINE]


def _is_too_small(state: ClusterState, group: GroupView) -> bool:
    """Whether the policy `strict` holds writes once the group has expelled its unreachable members."""
    return needs_others(state, group) and len(_online(group)) < members_needed(state)


def _stops(state: ClusterState, lost: tuple[str, ...], cause: str, *, before: tuple[str, ...] = ()) -> Explanation:
    return Explanation(lost[0], role_of(state, lost[0]), serving=False, outcome=(*before, cause), cause=cause)


def _held(
    state: ClusterState, view: ClusterView, lost: tuple[str, ...], failing: Mapping[str, str], *, left: int
) -> Explanation:
    unfit_ones = {
        candidate.name: candidate.text
        for candidate in _candidates(state, view)
        if candidate.text and candidate.name not in lost
    }
    held = f"durability_policy is strict, so writes need {members_needed(state)} members online, not {left}"
    return _stops(state, lost, "; ".join([held, *(unfit_ones | dict(failing)).values()]))


def _in_doubt(
    state: ClusterState, view: ClusterView, lost: tuple[str, ...], failing: Collection[str]
) -> Explanation | None:
    """Explain a loss that the group survives only with members whose controllers are silent, else return None."""
    silent = [m for m in failing if view.report(state, m) is None]
    hoped = _working(state, _without(state, view, {*lost, *failing} - set(silent))) if silent else None
    if hoped is None or _is_too_small(state, hoped):
        return None
    names = ", ".join(silent)
    cause = f"the group would depend on {names}, whose controller does not report"
    return _stops(state, lost, f"{cause}. Writes go on only if mysqld still works there")


def _failing(state: ClusterState, view: ClusterView, member: str) -> str | None:
    """Return why the group cannot count on this member, although it may still list it. None if it can.

    A mysqld without its controller never counts: nobody knows its state, and load balancers would not find it."""
    report = view.up(state, member)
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
    candidates = tuple(candidate for candidate in _candidates(state, view) if candidate.name not in lost)
    found = Explanation(lost[0], role_of(state, lost[0]), True, outcome, promoted=primary, candidates=candidates)
    if not primary:
        cause = "; ".join(
            ["no member is online to take over", *(candidate.text for candidate in candidates if candidate.text)]
        )
    elif refusal := unfit(state, view, primary) or why_not_ready(view.members[primary].report):
        cause = Advice(f"{primary} becomes the primary, but ", refusal.text)
    elif failed := [text for m, text in failures_in(state, view, primary).items() if m not in lost]:
        cause = f"{primary} becomes the primary, but {'; '.join(failed)}"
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
        if needs_others(state, group_views(state, after)[target]):
            return _held(state, view, lost, failing, left=1)
        alone = (waits, f"{target} goes on alone after about 7 s")
        if target == state.primary:
            return Explanation(member, role_of(state, member), serving=True, outcome=alone)
        return _taking_over(state, view, lost, target, alone)
    unfit_ones = {
        candidate.name: candidate.text
        for candidate in _candidates(state, view)
        if candidate.text and candidate.name not in lost
    }
    causes = [f"the group has no majority without {names}", *(unfit_ones | dict(failing)).values()]
    if left < needed:
        causes.append(f"the controllers have no majority either{missing_voters(state, view, lost)}")
    they_are = f"{names} {'is' if len(lost) == 1 else 'are'}"
    again = f"writes resume when {they_are} back. If {they_are} permanently lost, run `raftctl force-members`"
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
        names = [name_of(state, view, m) for m in seen.group.members]
        # An adopted group may list a silent member under another address. It may be any server without a name.
        is_unlisted = any(m in state.sync_set and m not in names for m in lost)
        members = tuple(
            replace(m, state=GroupState.UNREACHABLE) if name in lost or (is_unlisted and not name) else m
            for m, name in zip(seen.group.members, names, strict=True)
        )
        seen = replace(seen, group=replace(seen.group, members=members))
        return replace(report, version=state.version, mysql=replace(report.mysql, observation=seen))

    later = float("inf")
    members = {
        m: replace(seen, age=later) if m in lost else replace(seen, report=cut(seen.report), heard_seconds=later)
        for m, seen in view.members.items()  # an old report still tells which server a lost member is
    }
    return replace(view, members=members, listening_seconds=later, version_seconds=later)


def _candidates(state: ClusterState, view: ClusterView) -> tuple[Candidate, ...]:
    return tuple(candidate(m, unfit(state, view, m)) for m in state.data_members if m != state.primary)


def _rank(state: ClusterState, view: ClusterView, member: GroupMember) -> tuple[object, ...]:
    """Sort key of MySQL's election: the oldest version, then the highest weight, then the lowest UUID.

    A server without a report has an unknown version, so it comes first.
    https://dev.mysql.com/doc/refman/8.4/en/group-replication-single-primary-mode.html"""
    name = name_of(state, view, member)
    seen = view.members[name].report.observation if name in view.members else None
    settings = seen.group.settings if seen and seen.group else {}
    weight = int(settings.get("member_weight", member_weight(state, name) if name in state.members else 0))
    return view.mysql_version(name), -weight, member.server_uuid
