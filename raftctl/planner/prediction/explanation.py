"""The answer of `raftctl explain`: what would happen if a member were lost."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable

import msgspec
from msgspec.structs import replace

from raftctl.cluster.state import ClusterState
from raftctl.planner.prediction.estimates import backlog_text
from raftctl.planner.refusal import Reason, Refusal, not_now
from raftctl.planner.view import BEHIND_SECONDS, CAUGHT_UP_SECONDS, ClusterView, receives
from raftctl.reports.facts import MemberReport, MySQLState
from raftctl.reports.group_view import GroupState
from raftctl.reports.observation import MySQLObservation


class Candidate(msgspec.Struct, frozen=True):
    """A data member that could replace the lost primary.

    If the member is not eligible, `reason` is a value of Reason and `text` explains it."""

    name: str
    eligible: bool
    reason: str = ""
    text: str = ""


class Explanation(msgspec.Struct, frozen=True):
    """What would happen if `member` were lost.

    `outcome`: the events in order, one line each. `serving`: whether the cluster would accept writes afterwards.
    `promoted`: the new primary, "" if there is none. `refusals`: why no failover is possible.
    `cause`: why writes would stop, "" if they would not."""

    member: str
    role: str
    serving: bool
    outcome: tuple[str, ...]
    promoted: str = ""
    refusals: tuple[Refusal, ...] = ()
    candidates: tuple[Candidate, ...] = ()
    cause: str = ""
    failover_forecast_seconds: float | None = None  # None if unknown, or if nobody takes over


class ZoneExplanation(Explanation, frozen=True):
    """What would happen if all `members` of a zone were lost at once. `cause`: why it cannot be lost."""

    zone: str = ""
    members: tuple[str, ...] = ()
    can_be_lost: bool = False


def candidate(name: str, refusal: Refusal | None) -> Candidate:
    """Return the member as a candidate. With a `refusal`, it is not eligible."""
    return Candidate(name, refusal is None, refusal.reason.value if refusal else "", refusal.text if refusal else "")


def cannot_explain(state: ClusterState, member: str) -> Refusal | None:
    """Return why raftctl cannot predict now what happens if `member` fails, else None."""
    if refusal := not_now(state):
        return refusal
    if member not in state.members:
        return Refusal(Reason.UNKNOWN_MEMBER, f"{member} is not a member", member)
    return None


def with_observations(
    view: ClusterView, names: Iterable[str], change: Callable[[MySQLObservation], MySQLObservation]
) -> ClusterView:
    """Return `view` with other observations of these members."""
    members = dict(view.members)
    for name in names:
        report = members[name].report
        if report.mysql is not None and report.observation is not None:
            mysql = replace(report.mysql, observation=change(report.observation))
            members[name] = replace(members[name], report=replace(report, mysql=mysql))
    return replace(view, members=members)


def role_of(state: ClusterState, member: str) -> str:
    return "primary" if member == state.primary else state.members[member].role.value


def votes_without(state: ClusterState, view: ClusterView, lost: Collection[str]) -> tuple[int, int, int]:
    """Return three counts: all voters, reachable voters that are not `lost`, and votes needed."""
    voters = view.voters or state.voting_members
    left = [m for m in voters if m not in lost and view.report(state, m) is not None]
    return len(voters), len(left), len(voters) // 2 + 1


def missing_voters(state: ClusterState, view: ClusterView, lost: Collection[str]) -> str:
    """Name the voters that are silent already, as the end of a sentence. "" if there are none."""
    silent = [m for m in view.voters or state.voting_members if m not in lost and view.report(state, m) is None]
    return f" (no report from {', '.join(silent)})" if silent else ""


def acknowledges(state: ClusterState, report: MemberReport | None) -> bool:
    """Whether a commit of the primary can count on this member now, or could if it were not passive."""
    seen = report.observation if report else None
    if report is None or report.mysql is None or seen is None or not receives(state, report):
        return False
    if report.member in state.locked or report.mysql.disk_full or report.needs_rebuild:
        return False
    if seen.group is not None and seen.group.members:
        return report.mysql.state is MySQLState.REPLICA
    return not report.unfit and (
        seen.semi_sync.replica_status or not state.source_acks or report.member in state.passive
    )


def is_applying(report: MemberReport) -> bool:
    """Whether the member's applier runs, however slowly."""
    seen = report.observation
    if seen is not None and seen.group is not None and seen.group.members:
        return seen.group.state is GroupState.ONLINE or not seen.group.applier_errors
    return bool(seen and seen.channel and seen.channel.applier_running and not seen.channel.applier_error_code)


def work_seconds(report: MemberReport) -> float | None:
    """Return how long the member needs to apply what it has received, None if unknown."""
    if report.mysql is not None and report.mysql.backlog_seconds is not None:
        return report.mysql.backlog_seconds
    lag = report.observation.apply_lag_seconds if report.observation else None
    return 0.0 if lag is not None and lag < CAUGHT_UP_SECONDS else None


def work_text(report: MemberReport) -> str:
    count = report.observation.backlog.count() if report.observation else 0
    return backlog_text(count, work_seconds(report), str(report.long_statement or ""))


def why_not_ready(report: MemberReport) -> Refusal | None:
    """Return why writes would wait long for this member as the new primary, None if they would not.

    A new primary first applies all that it has received (rule R4)."""
    name, seen = report.member, report.observation
    if report.mysql is None or seen is None:
        return Refusal(Reason.MYSQLD_DOWN, f"mysqld of {name} is not observed", name)
    if report.mysql.disk_full:
        return Refusal(Reason.MYSQLD_DOWN, f"{name} has no space left in {report.mysql.disk_full}", name)
    if report.needs_rebuild:
        return Refusal(Reason.NOT_REPLICATING, f"{name} must be rebuilt: {report.needs_rebuild}", name)
    if not is_applying(report) and (backlog := (seen.holds - seen.gtid_executed).count()):
        error = f": {seen.channel.applier_error}" if seen.channel and seen.channel.applier_error else ""
        text = f"the applier of {name} is stopped with {backlog} transactions left{error}"
        return Refusal(Reason.APPLIER_STOPPED, text, name)
    if (lag := seen.apply_lag_seconds or 0.0) > BEHIND_SECONDS:
        why = f"first finish {report.long_statement}" if report.long_statement else "catch up first"
        return Refusal(Reason.LAGGING, f"{name} is {lag:.0f} s behind, and must {why}", name)
    return None
