"""Group Replication: accept or refuse requests for a switchover or a failover."""

from __future__ import annotations

from collections.abc import Mapping

from raftctl.cluster.commands import BeginFailover, BeginSwitchover, Cause
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.evidence.trust import lacking_rows, refuse_switchover
from raftctl.planner.group.forced import explain_missing
from raftctl.planner.group.views import group_views, last_of_two, name_of, silent_members, unattended_seconds
from raftctl.planner.members.member_changes import switchover_target
from raftctl.planner.plans import Start
from raftctl.planner.refusal import OVERRULE, Reason, Refusal, not_now, unknown_target
from raftctl.planner.view import LAG_SECONDS_MAX, ClusterView, disk_stall
from raftctl.reports.facts import MySQLState
from raftctl.reports.group_view import GroupState, GroupView


def decide_start(state: ClusterState, me: str, view: ClusterView, *, waited: float) -> Start:
    """Always let mysqld start. No check is needed: its group has accepted all that it logged."""
    del state, me, view, waited
    return Start("joins its group afterwards")


def request_switchover(
    state: ClusterState, view: ClusterView, *, target: str = "", by: str
) -> BeginSwitchover | list[Refusal]:
    """Switch over to `target`, or to the best other member of the group."""
    if refusal := not_now(state):
        return [refusal]
    if target and (refusal := unknown_target(state, target)):
        return [refusal]
    if state.phase is not Phase.STEADY:
        return [Refusal(Reason.CHANGE_UNDER_WAY, f"{state.primary} is still starting the group")]
    groups = group_views(state, view)
    primary = groups.get(state.primary)
    works = primary is not None and primary.has_majority and primary.is_primary
    stalled = disk_stall(view.report(state, state.primary)) and any(group.has_majority for group in groups.values())
    if not (works or stalled or _is_unattended(state, view, groups)):
        text = f"cannot switch over: {state.primary} is not the primary of the group, or the group cannot commit"
        return [Refusal(Reason.PRIMARY_UNHEALTHY, text, state.primary)]
    if not stalled and (refusal := _held_up(state, view, groups)):
        return [refusal]

    def refuse(member: str) -> Refusal | None:
        # A stalled primary is killed, and the group then elects its successor.
        return unfit(state, view, member) or (
            None if stalled else _lagging(view, member) or _newer(state, view, member)
        )

    chosen = switchover_target(state, view, target, refuse)
    if isinstance(chosen, list):
        return chosen
    return BeginSwitchover(based_on=state.version, target=chosen, why=f"requested by {by}", by=by)


def _is_unattended(state: ClusterState, view: ClusterView, groups: Mapping[str, GroupView]) -> bool:
    """Whether the primary works without its controller. The target's controller is enough for a switchover."""
    return any(unattended_seconds(state, view, state.primary, g) for g in groups.values() if g.has_majority)


def _held_up(state: ClusterState, view: ClusterView, groups: Mapping[str, GroupView]) -> Refusal | None:
    """Refuse a switchover that MySQL would refuse, or for which it would stop all writes. It cannot be cancelled."""
    group = groups.get(state.primary) or next(group for group in groups.values() if group.has_majority)
    if group.has_several_primaries:
        return None  # only the log changes
    if group.is_primary and group.schema_change:
        text = f"a statement is changing the table {group.schema_change} on {state.primary}: writes would wait for it"
        return Refusal(Reason.CHANGE_UNDER_WAY, text, state.primary, "wait until it has ended, or end it with KILL")
    for member in group.members:
        if member.state is GroupState.RECOVERING:
            name = name_of(state, view, member) or member.address
            text = f"MySQL does not change the primary while {name} catches up with the group"
            return Refusal(Reason.CHANGE_UNDER_WAY, text, name, "wait until it is ONLINE")
    return None


def _lagging(view: ClusterView, member: str) -> Refusal | None:
    """Refuse a switchover to a lagging member, because writes would wait until it catches up."""
    seen = view.members[member].report.observation
    if seen and seen.group and seen.group.schema_change and not seen.group.has_several_primaries:
        return Refusal(Reason.LAGGING, f"{member} still applies a change of {seen.group.schema_change}", member)
    lag = seen.apply_lag_seconds if seen else None
    if lag is None or lag <= LAG_SECONDS_MAX:
        return None
    return Refusal(Reason.LAGGING, f"{member} is {lag:.0f} s behind", member)


def _newer(state: ClusterState, view: ClusterView, member: str) -> Refusal | None:
    """Refuse a target that does not have the group's lowest version, patch level included, as MySQL does."""
    seen = view.members[member].report.observation
    if seen is None or seen.group is None or (seen.group.has_several_primaries and not seen.read_only):
        return None
    inside = sorted(name_of(state, view, member) for member in seen.group.members)
    older = [m for m in inside if () < view.mysql_version(m) < view.mysql_version(member)]
    if not older:
        return None
    versions = ", ".join(f"{m} has {'.'.join(map(str, view.mysql_version(m)))}" for m in older)
    text = f"{member} has MySQL {seen.version}, but {versions}: a group's primary must have its lowest version"
    if others := [m for m in older if m != state.primary]:
        return Refusal(Reason.NEWER_MYSQL, text, member, f"switch over to {others[0]}, or upgrade MySQL there first")
    hint = (
        f"upgrade MySQL on {state.primary} without a switchover: when its service stops, it leaves the group, and the"
        " others elect a primary. playbooks/upgrade.yml does that"
    )
    return Refusal(Reason.LAST_OLD_MEMBER, text, member, hint)


def unfit(state: ClusterState, view: ClusterView, member: str) -> Refusal | None:
    """Return why `member` cannot become the primary now, None if it can."""
    if member not in state.sync_set:
        return Refusal(Reason.NOT_IN_SYNC_SET, f"{member} is not in the group", member)
    report = view.up(state, member)
    if report is None:
        return view.why_not_up(state, member)
    if refusal := refuse_switchover(report):
        return refusal
    if report.mysql is None or report.mysql.state is not MySQLState.REPLICA:
        return Refusal(Reason.NOT_REPLICATING, f"{member} is not online in the group", member)
    return None


def request_failover(
    state: ClusterState,
    view: ClusterView,
    *,
    target: str = "",
    by: str,
    accepts_loss: bool = False,
    even_if_healthy: bool = False,
) -> BeginFailover | BeginSwitchover | list[Refusal]:
    """Handle `raftctl failover`: begin to bootstrap a failed group again.

    This works even if automatic failover is off. It is refused while the group can commit and elect its own primary.
    Exception: with `even_if_healthy`, or if the primary works without its controller, the group elects another one."""
    if refusal := not_now(state):
        return [refusal]
    groups = group_views(state, view)
    works = any(group.has_majority for group in groups.values())
    if _is_unattended(state, view, groups) or (works and even_if_healthy):
        return request_switchover(state, view, target=target, by=by)
    if target:
        text = "raftctl itself chooses a member with all transactions to restart the group: omit --to"
        return [Refusal(Reason.NO_TARGET, text, target)]
    if works:
        text = "the group works, and replaces a lost primary by itself: use `raftctl switchover`"
        return [Refusal(Reason.PRIMARY_HEALTHY, text, state.primary, OVERRULE)]
    survivor, lost = last_of_two(state, view, groups)
    if lost and accepts_loss and lacking_rows(state, view.members[survivor].report):
        why = f"requested by {by}: {lost} is lost, and {survivor} goes on alone"
        return BeginFailover(based_on=state.version, cause=Cause.LAST_OF_TWO, target=survivor, why=why, by=by)
    if missing := silent_members(state, view, groups):
        return [Refusal(Reason.NOT_REPORTING, explain_missing(state, view, missing))]
    return BeginFailover(based_on=state.version, cause=Cause.REQUESTED, why=f"requested by {by}", by=by)


def steps_of_change(state: ClusterState, change: BeginSwitchover | BeginFailover) -> tuple[str, ...]:
    """Describe the steps of a switchover or failover for the operator."""
    if isinstance(change, BeginSwitchover):
        return (
            f"the group waits for {state.primary}'s running transactions and makes {change.target} its primary",
            f"{change.target} becomes writable, {state.primary} becomes read-only",
        )
    return (
        "all members leave the group and report which transactions they have",
        "a member that has all transactions bootstraps the group again",
        "the others join it",
    )
