"""Switch over when the primary's controller is stopped and stays stopped, with both engines (rule R23).

A load balancer that asks `GET /primary` finds no primary without that controller. mysqld still works, so whatever is
in doubt is a reason to leave it alone: the cluster then treats the controller like one that was killed."""

from __future__ import annotations

from collections.abc import Collection

import msgspec

from raftctl.cluster.commands import BeginSwitchover
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.evidence.standing import Standing, standing
from raftctl.planner.refusal import SWITCHOVER, Reason, Refusal, not_automatic
from raftctl.planner.requests import RequestPlan, plan_stop
from raftctl.planner.view import ClusterView, Seen
from raftctl.reports.facts import MemberReport, MySQLState


def refuse_stop_switchover(
    state: ClusterState, member: str, *, voters: Collection[str], running: Collection[str]
) -> Refusal | None:
    """Return why the controller of `member` must stop without a switchover. `running`: the controllers that run.

    That controller asks this itself first, so that it does not wait for a leader in vain."""
    if member != state.primary:
        return Refusal(Reason.NOT_PRIMARY, f"{member} is not the primary", member)
    if refusal := not_automatic(state, _why(member), SWITCHOVER, member):
        return refusal
    staying = [m for m in voters if m != member and m in running]
    if 2 * len(staying) <= len(voters):
        return Refusal(Reason.NOT_REPORTING, f"without {member}, too few controllers run to finish a switchover")
    return None


def plan_stop_switchover(state: ClusterState, view: ClusterView, member: str) -> RequestPlan | list[Refusal]:
    """Plan the switchover to a member whose controller still runs."""
    present = {name: seen for name, seen in view.members.items() if not _has_gone(seen)}
    running = [name for name in present if view.report(state, name)]
    if refusal := refuse_stop_switchover(state, member, voters=view.voters, running=running):
        return [refusal]
    plan = plan_stop(state, msgspec.structs.replace(view, members=present), member)
    if isinstance(plan, list) or not isinstance(plan.command, BeginSwitchover):
        return plan
    return msgspec.structs.replace(plan, command=msgspec.structs.replace(plan.command, why=_why(member)))


def is_switching(state: ClusterState) -> bool:
    """Whether a switchover may be under way. It needs the controllers, and can leave the cluster without writes."""
    return state.phase in (Phase.PREPARING, Phase.SWITCHOVER, Phase.PROMOTING)


def may_leave(state: ClusterState, report: MemberReport) -> bool:
    """Whether the member's mysqld can do without its controller after a switchover.

    The new primary's commits may wait for this member, and only its controller can make it acknowledge."""
    if report.mysql is None or report.mysql.state is MySQLState.DOWN:
        return True
    return report.epoch == state.epoch and standing(state, report) is Standing.WORKING


def _has_gone(seen: Seen) -> bool:
    """Whether its controller has ended. Its last report stays fresh for some seconds."""
    return seen.hung_up_seconds is not None or seen.has_left_on_purpose


def _why(member: str) -> str:
    return f"{member}'s controller is being stopped"
