"""Whether a requested rebuild can succeed, and how it is cancelled (rule R23). For both engines.

A person or the member itself cancels. The leader then ends the request, once it knows that no copy has begun. A
cancellation clears no mark: a member that needs a copy for a reason of its own still gets one."""

from __future__ import annotations

from collections.abc import Mapping

from raftctl.cluster.commands import CancelRebuild, CompleteRebuild
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.refusal import Reason, Refusal
from raftctl.planner.view import ClusterView
from raftctl.reports.facts import MemberReport, MySQLState
from raftctl.reports.observation import DIVERGED, OtherChannel


def refuse_series(state: ClusterState, view: ClusterView, name: str) -> Refusal | None:
    """The leader knows this much without asking. The member lets MySQL check the rest (`clone.check_clone`)."""
    own, donors = view.series(name), view.series(state.primary)
    if not own or not donors or own == donors:
        return None
    text = (
        f"{name} runs MySQL {own[0]}.{own[1]} and {state.primary} runs {donors[0]}.{donors[1]}, "
        "but CLONE copies only within a series"
    )
    return Refusal(Reason.CANNOT_CLONE, text, name, "finish the upgrade of MySQL first")


def is_candidate(state: ClusterState, report: MemberReport) -> bool:
    """Whether the leader would ask for this member's rebuild, once it knows that nothing is in the way."""
    name, differs = report.member, report.differs
    has_conflict = name in state.data_members and is_stopped_by_conflict(report)
    has_reason = has_conflict or bool(differs and differs.is_certain and not report.fitness.unfit_as_data)
    is_settled = name in state.rebuilds or is_left_to_a_person(state, name)
    return has_reason and state.primary not in ("", name) and not is_settled


def is_stopped_by_conflict(report: MemberReport) -> bool:
    """Harmless transactions do not count. They explain no conflict, so the primary's rows may be the wrong ones."""
    channel = report.observation.channel if report.observation else None
    return bool(report.errant) and channel is not None and channel.applier_error_code in DIVERGED


def refuse_obstacle(report: MemberReport) -> Refusal | None:
    """A request takes the member out of the sync set. So the leader makes none that would then wait for a person.

    A damaged member must leave anyway: it could otherwise be alone with the last writes."""
    name, obstacle = report.member, report.mysql.rebuild_obstacle if report.mysql and not report.damage else ""
    if obstacle is None:
        return Refusal(Reason.NOT_REPORTING, f"{name} has yet to check whether it can be rebuilt", name)
    return Refusal(Reason.CANNOT_CLONE, f"raftctl cannot rebuild {name}: {obstacle}", name) if obstacle else None


def channels_in_the_way(reports: Mapping[str, MemberReport], name: str, donor: str) -> list[OtherChannel]:
    """Return the DBA's channels that a CLONE would take away. A stopped one that `donor` has too is only a copy."""

    def channels_of(member: str) -> tuple[OtherChannel, ...]:
        report = reports.get(member)
        return report.observation.by_hand.channels if report and report.observation else ()

    theirs = {(one.name, one.source) for one in channels_of(donor)}
    return [one for one in channels_of(name) if one.runs or (one.name, one.source) not in theirs]


def _surplus_bytes(report: MemberReport) -> int:
    sizes = report.fitness.shared.table_sizes if report.fitness.shared else None
    return sum(sizes.get(table, 0) for table in report.fitness.surplus) if sizes else 0


def fullest(reports: Mapping[str, MemberReport]) -> str:
    """Return the member that has the most rows outside InnoDB, if the primary lacks some of them. Else ""."""
    holders = sorted(name for name, report in reports.items() if report.fitness.surplus)
    return max(holders, key=lambda name: _surplus_bytes(reports[name]), default="")


def refuse_last_holder(state: ClusterState, view: ClusterView, name: str) -> Refusal | None:
    """Refuse to erase the last copy of rows that an earlier CLONE has left out on the primary (rule R15)."""
    if (report := view.report(state, name)) is None or not report.fitness.surplus:
        return None
    others = (view.up(state, one) for one in state.members if one not in (name, state.leaving, *state.rebuilds))
    alike = (one for one in others if one and not one.incomplete and one.fitness.surplus == report.fitness.surplus)
    if any(_surplus_bytes(other) >= _surplus_bytes(report) > 0 for other in alike):
        return None
    text = (
        f"only {name} has all rows of {', '.join(report.fitness.surplus)}: a CLONE has left them out on {state.primary}"
    )
    hint = (
        f"make {name} the primary, or copy the rows from there. "
        f"To give them up, run `raftctl member rebuild {name} --accept-data-loss`"
    )
    return Refusal(Reason.WOULD_LOSE_WRITES, text, name, hint)


def request_cancellation(
    state: ClusterState, view: ClusterView, name: str, *, by: str
) -> CancelRebuild | list[Refusal]:
    """Return [] if there is nothing to cancel."""
    if (report := view.report(state, name)) is None:
        text = f"{name}'s controller does not report, and MySQL goes on with a CLONE without it"
        return [Refusal(Reason.NOT_REPORTING, text, name, "start it, or read its log on the host")]
    if (mysql := report.mysql) is None:
        return []
    if mysql.incomplete and not mysql.prepares_rebuild:
        text = f"the data of {name} are incomplete already, so only a finished copy makes it usable"
        return [Refusal(Reason.ALREADY_UNDER_WAY, text, name, "see `raftctl status` for its progress")]
    if mysql.damage:
        text = f"InnoDB reports damaged data on {name}, so its rebuild would begin again"
        return [Refusal(Reason.DAMAGED_DATA, text, name, _to_keep_it(name))]
    if name in state.rebuilds:
        return CancelRebuild(member=name, why=f"requested by {by}", by=by)
    if mysql.prepares_rebuild or mysql.needs_rebuild:
        text = f"nobody has requested this rebuild: {name} cannot replicate without it ({report.note})"
        return [Refusal(Reason.NOT_REPLICATING, text, name, _to_keep_it(name))]
    return []


def _to_keep_it(name: str) -> str:
    return f"to keep its data as they are, run `raftctl member remove {name}`"


def may_cancel_itself(state: ClusterState, me: str) -> bool:
    """Only a person's request, because raftctl would repeat one of its own."""
    return me in state.rebuilds and me in state.accepted_rebuilds


def end_cancelled(state: ClusterState, view: ClusterView, member: str) -> CompleteRebuild | None:
    """Wait for an attempt that is under way: the cancellation may have reached it too late."""
    report = view.report(state, member)
    if member not in state.cancelled_rebuilds or report is None or report.incomplete:
        return None
    return CompleteRebuild(based_on=state.version, member=member, is_cancelled=True)


def may_request(state: ClusterState, view: ClusterView) -> bool:
    """Whether the leader may ask for a rebuild that can wait: none is under way, and the primary is a sound donor."""
    primary = view.up(state, state.primary)
    if state.phase is not Phase.STEADY or state.rebuilds or primary is None:
        return False
    is_writable = view.mysql_state(state, state.primary) is MySQLState.PRIMARY
    return is_writable and not (primary.damage or primary.unfit or primary.stall)


def is_left_to_a_person(state: ClusterState, name: str) -> bool:
    return state.paused is not None or name in state.drains or name in state.cancelled_rebuilds
