"""The next step for one issue: its entry's advice, unless the state of the cluster shows that this would not help."""

from __future__ import annotations

from typing import Final

from raftctl.advice import Advice, Command, Steps, Verbatim, commands_of, filled
from raftctl.escaping import without_backticks
from raftctl.planner.prediction.estimates import backlog_text
from raftctl.planner.refusal import REJOIN, REMOVE
from raftctl.reports.facts import MySQLState
from raftctl.status.entry import Case, WaitsFor
from raftctl.status.model import MULTI_PRIMARY, ClusterStatus, Issue, IssueCode, MemberRow

RECONNECT_SECONDS: Final = 4.0
LOGS: Final = Advice("see ", Command("logs {member}"))
_ONLY_SHOW: Final = ("logs", "explain", "history")  # advice with no other command is general

# What to do instead of waiting.
AWAY: Final = Steps("start its host and its controller", Advice("If it is lost for good, run ", REMOVE))
WITHOUT_QUORUM: Final = "restore the quorum first: nothing changes without it"
FAILING: Final = Advice("raftctl keeps trying. If the error stays, remove the cause; ", LOGS)
NOT_POSSIBLE: Final = "would help, but is not possible now"
IN_THE_CAUSE: Final = "do what the cause says"
RESTS: Final = Advice("raftctl admits it after a pause. To admit it now, run ", REJOIN)
HELD: Final = Advice("raftctl cannot go on by itself: see the other lines, and ", Command("explain"))

# What to expect of work that grows with the data.
APPLYING: Final = "wait: {member} has {left}"
LONG_STATEMENT: Final = Advice(
    ". If that number stays, ", Verbatim("SHOW PROCESSLIST"), " there shows the long statement, or what blocks it"
)
CONNECTING: Final = "wait some seconds: raftctl is connecting {names} to the primary"
JUST_BEGUN: Final = "look again in 5 s: this has only just begun, and replicas need a moment after a change of primary"
STARTING: Final = "let mysqld go on: crash recovery can take long, and a restart begins it again"
START_WAITS: Final = "mysqld's start shows no progress: find out what it waits for before you restart it"


def advice(issue: Issue, status: ClusterStatus) -> str:
    """Return what to do about the issue, or "" if its entry leaves that to `issue.text`.

    A controller that names a command knows more than general advice does, and one cause must not have two steps."""
    step = _step(issue, status)
    commands = commands_of(step)
    is_general = step and all(command.words.split()[0] in _ONLY_SHOW for command in commands)
    if is_general and not commands_of(issue.text) <= commands:
        return IN_THE_CAUSE
    if (allowed := accepted(step, status)) or not step:
        return allowed
    words = min(_refused(step, status))
    return f"{words} {NOT_POSSIBLE}: {without_backticks(status.refused[words])}"  # its hint is not the next step


def is_refused(issue: Issue, status: ClusterStatus) -> bool:
    """Whether the leader would refuse all that the advice for this issue offers."""
    step = _step(issue, status)
    return bool(step) and not accepted(step, status)


def accepted(offered: str, status: ClusterStatus) -> Steps:
    """Return the steps without those that have a command which the leader would refuse."""
    steps = offered.steps if isinstance(offered, Steps) else (offered,)
    return Steps(*(step for step in steps if not _refused(step, status)))


def _refused(step: str, status: ClusterStatus) -> set[str]:
    return {command.words for command in commands_of(step)} & status.refused.keys()


def _step(issue: Issue, status: ClusterStatus) -> str:
    def for_issue(template: str) -> str:
        return filled(template, member=issue.member or "", detail=issue.detail)

    quorum, entry = status.quorum, issue.code.entry
    if issue.form:
        return for_issue(issue.form.advice)
    clocks = [one for one in status.issues if one.case is Case.CUT_OFF]
    if issue.code is IssueCode.NO_QUORUM and clocks:
        return advice(clocks[0], status)
    if issue.code is IssueCode.NO_QUORUM and not quorum.lacks_voters:
        return "wait some seconds: the controllers elect a leader. If they do not, check the network between them"
    if issue.code is IssueCode.TWO_WRITABLE and (step := _fence_by_hand(status)):
        return step
    if entry.waits_for and (instead := _other_cause(issue, status) or _own_error(issue, status)):
        return for_issue(instead)
    return _work_left(issue, status) or for_issue(entry.advice)


def _row_of(issue: Issue, status: ClusterStatus) -> MemberRow | None:
    return next((row for row in status.members if row.name == issue.member), None)


def _fence_by_hand(status: ClusterStatus) -> str | None:
    """Name the server that must become read-only, if a quorum says which one is the primary."""
    writable = [row.name for row in status.members if row.mysql and row.mysql.writable]
    if not status.quorum.ok or status.primary not in writable or status.group_mode == MULTI_PRIMARY:
        return None
    others = " and ".join(name for name in writable if name != status.primary)
    return Advice(
        f"leave the primary {status.primary} alone. If raftctl has not made {others} read-only within 15 s, run ",
        Verbatim("SET GLOBAL super_read_only = ON"),
        f" on {others}, or stop mysqld there",
    )


# --- whether waiting can help -------------------------------------------------------------------------


def is_unexplained_wait(issue: Issue, status: ClusterStatus) -> bool:
    """Whether this is a state of waiting, and no other issue says why it does not end."""
    if issue.code is IssueCode.MYSQLD_DOWN:
        row = _row_of(issue, status)
        return row is not None and while_starting(row) is not None
    return issue.code.entry.waits_for is not None and not issue.case and _other_cause(issue, status) is None


def _other_cause(issue: Issue, status: ClusterStatus) -> str | None:
    """Return what to do if another issue keeps this wait from ending."""
    row, waits_for = _row_of(issue, status), issue.code.entry.waits_for
    if row is not None and row.raft.state is None and not status.unasked and issue.code is not IssueCode.LEAVING:
        return AWAY
    if status.quorum.lacks_voters and not status.unasked:
        return WITHOUT_QUORUM
    if _waits_for_leader(issue, status):
        is_held = any(other.code is IssueCode.HELD_BACK for other in status.issues)
        return HELD if is_held and not status.is_recovering else None
    if row is None or row.mysql is None or waits_for is WaitsFor.RAFT_LOG:
        return None
    held = (commands_of(one.text) for one in status.issues if one.code is IssueCode.HELD_BACK)
    if any(REJOIN.about(row.name) in commands for commands in held):
        return RESTS
    if hindrances := [one.code for one in status.issues if one.member == row.name and one.code.entry.blocks_return]:
        return f"it cannot return before you have solved: {', '.join(hindrances)}"
    if row.mysql.state == MySQLState.DOWN:
        return while_starting(row) or Advice("start its mysqld. If it does not start, ", LOGS)
    return None


def _waits_for_leader(issue: Issue, status: ClusterStatus) -> bool:
    return issue.code.entry.waits_for is WaitsFor.LEADER or (issue.code is IssueCode.FENCED and not status.primary)


def _own_error(issue: Issue, status: ClusterStatus) -> str | None:
    row, is_raft = _row_of(issue, status), issue.code.entry.waits_for is WaitsFor.RAFT_LOG
    fails = row is not None and row.mysql is not None and bool(row.mysql.error)
    return FAILING if fails and not is_raft and not _waits_for_leader(issue, status) else None


# --- what is left -------------------------------------------------------------------------------------


def while_starting(row: MemberRow) -> str | None:
    if row.mysql is None or not row.mysql.starting:
        return None
    return START_WAITS if row.mysql.is_stuck else STARTING


def _work_left(issue: Issue, status: ClusterStatus) -> str | None:
    """Say what is left, if the issue ends when a member has applied its backlog or has recovered."""
    rows = [row for row in status.members if row.name == issue.member]
    if issue.code is IssueCode.MYSQLD_DOWN:
        return while_starting(rows[0]) if rows else None
    if issue.code in (IssueCode.ACKS_SHORT, IssueCode.NO_PRIMARY, IssueCode.CHANGE_UNDER_WAY):
        on_the_way = (MySQLState.JOINING, MySQLState.FENCED)
        rows += [row for row in status.members if row.in_sync_set and row.mysql and row.mysql.state in on_the_way]
    elif not issue.code.entry.ends_with_backlog:
        return None
    for row in rows:
        mysql = row.mysql
        if mysql and mysql.is_catching_up and not (mysql.error or mysql.is_stuck):
            left = backlog_text(mysql.backlog or 0, mysql.backlog_seconds, mysql.long_statement)
            is_unexplained = mysql.backlog_seconds is None and mysql.long_statement is None
            return Advice(APPLYING.format(member=row.name, left=left), LONG_STATEMENT if is_unexplained else "")
    if issue.code is IssueCode.ACKS_SHORT and (names := [row.name for row in rows if _is_connecting(row)]):
        return CONNECTING.format(names=" and ".join(names))
    return JUST_BEGUN if issue.code is IssueCode.ACKS_SHORT and _has_just_moved(status) else None


def _has_just_moved(status: ClusterStatus) -> bool:
    """Whether the primary was promoted, or has committed, within the last seconds."""
    mysql = next((row.mysql for row in status.members if row.name == status.primary), None)
    return mysql is not None and mysql.still_seconds is not None and mysql.still_seconds < RECONNECT_SECONDS


def _is_connecting(row: MemberRow) -> bool:
    mysql = row.mysql
    if mysql is None or mysql.state != MySQLState.JOINING or mysql.wait is None:
        return False
    return not (mysql.error or mysql.is_stuck)
