"""How far a member fills its role, for both engines. Whoever asks whether a member works compares `standing`.

`verdict.judge` says whether a member is lost or slow, and `trust.distrust` whether its rows can be used."""

from __future__ import annotations

import enum

from raftctl.cluster.state import ClusterState, MemberRole
from raftctl.planner.view import UP_STATES, receives
from raftctl.reports.facts import MemberReport, MySQLState
from raftctl.reports.observation import MySQLObservation


class Standing(enum.IntEnum):
    """Each value includes what the lower ones, from UP on, have reached."""

    AWAY = enum.auto()  # it does not report, mysqld does not answer, or its disk has stalled
    UNFIT = enum.auto()  # mysqld answers, but may neither acknowledge nor be promoted
    UP = enum.auto()
    ATTACHED = enum.auto()  # it is the primary, or receives from it
    WORKING = enum.auto()  # the primary takes writes; a replica applies, and acknowledges if the log says so


def standing(state: ClusterState, report: MemberReport | None) -> Standing:
    """A witness works whenever it reports. Another member's first report has no facts of its mysqld either."""
    if report is None:
        return Standing.AWAY
    mysql, seen = report.mysql, report.observation
    if mysql is None:
        is_witness = report.member in state.members and state.members[report.member].role is MemberRole.WITNESS
        return Standing.WORKING if is_witness else Standing.AWAY
    if mysql.state not in UP_STATES or mysql.disk_stalled:
        return Standing.AWAY
    if report.unfit:
        return Standing.UNFIT
    if seen is None or not (report.member == state.primary or receives(state, report)):
        return Standing.UP
    is_settled = mysql.state in (MySQLState.PRIMARY, MySQLState.REPLICA)
    return Standing.WORKING if is_settled and _is_set_up(state, report.member, seen) else Standing.ATTACHED


def _is_set_up(state: ClusterState, member: str, seen: MySQLObservation) -> bool:
    """Whether semi-sync and read_only are as its role needs them. A group sees to that itself."""
    if seen.group is not None and seen.group.members:
        return True
    if member == state.primary:
        return bool(seen.semi_sync.waits_for) or not state.source_acks
    must_acknowledge = member in state.acknowledgers and state.required_acks > 0
    applies = member in state.drains or (seen.channel is not None and seen.channel.applier_running)
    return applies and not seen.writable and (seen.semi_sync.replica_status or not must_acknowledge)
