"""What to do about each issue that `raftctl status` shows."""

from __future__ import annotations

from typing import Final

from raftctl.cluster.facts import MySQLState
from raftctl.planner.refusal import START_AFRESH
from raftctl.status.model import ClusterStatus, Issue, IssueCode, MemberRow

STILL_SECONDS: Final = 15.0
_LOGS: Final = "see `raftctl logs {member}`"

# "{member}" stands for the member's name. The advice is "" if the issue's own text says what to do.
ADVICE: Final = {
    IssueCode.MEMBER_UNREACHABLE: "if the controller does not answer at all, check that its host is up and "
    f"raftctl-controller.service runs there; {_LOGS}. If the host or its Raft log is lost for good, run "
    "`raftctl member remove {member}`",
    IssueCode.NO_QUORUM: "start the missing hosts or their controllers. If they are permanently lost, see "
    "`raftctl force-members --help`",
    IssueCode.QUORUM_UNKNOWN: "",
    IssueCode.NO_LEADER_CONTACT: "check the network between {member} and the other members",
    IssueCode.NOT_A_MEMBER: "run `raftctl member add {member}`, or remove it from the inventory",
    IssueCode.NOT_A_VOTER: "wait: it will vote as soon as it has caught up",
    IssueCode.LEAVING: "wait, or run `raftctl member rejoin {member}` to keep it",
    IssueCode.NOT_INITIALIZED: "",
    IssueCode.CHANGE_UNDER_WAY: "wait some seconds; `raftctl history` shows the steps",
    IssueCode.NO_PRIMARY: "wait some seconds. If there is still no primary, start the members that are down: "
    "without them, raftctl cannot choose a primary",
    IssueCode.PRIMARY_NOT_WRITABLE: "wait: raftctl repairs or replaces it. If it does not, see `raftctl explain`",
    IssueCode.PRIMARY_UNREACHABLE: "check its host. If automatic failover is off, run `raftctl failover`. If "
    "the host is permanently lost, see `raftctl force-members --help`",
    IssueCode.TWO_WRITABLE: "wait some seconds: only one can commit, and the other becomes read-only. If it does not, "
    "run SET GLOBAL super_read_only = ON there",
    IssueCode.TWO_BRANCHES: "",
    IssueCode.ACKS_SHORT: "start the missing replicas, and check the disks of the others. If they run but cannot "
    "connect to {member}, run `raftctl failover`. To write without them, run `raftctl config set "
    "durability_policy=available`",
    IssueCode.SEMI_SYNC_OFF: f"wait: its controller turns it on again. If it does not, {_LOGS}",
    IssueCode.MYSQLD_DOWN: f"if it does not start again by itself, {_LOGS}",
    IssueCode.MYSQLD_UNRESPONSIVE: "check the load, the memory and the disk of its host",
    IssueCode.DISK_STALLED: "check the disk, the RAID controller or the storage network of its host",
    IssueCode.DISK_FULL: "free some space there: mysqld then continues by itself",
    IssueCode.CONNECTIONS_USED_UP: "end idle sessions, or raise max_connections",
    IssueCode.DATA_DAMAGED: "wait: raftctl rebuilds it once another member is the primary. Check the disk and memory "
    "of its host",
    IssueCode.MYSQLD_UNKNOWN: f"wait some seconds. If the problem remains, {_LOGS}",
    IssueCode.FENCED: "wait: it returns by itself. If it does not, `raftctl member rejoin {member}` says why",
    IssueCode.JOINING: "wait: it is catching up",
    IssueCode.REBUILDING: "wait until all data is copied",
    IssueCode.REPLICA_NOT_REPLICATING: f"if it does not connect again by itself, {_LOGS}, or rebuild it: "
    "`raftctl member rebuild {member}`",
    IssueCode.REPLICA_LAGGING: "look for long transactions, tables without a primary key, or a slow disk",
    IssueCode.NOT_IN_SYNC_SET: "it returns when it has caught up. If it does not, `raftctl member rejoin {member}` "
    "says why",
    IssueCode.NOT_ACKNOWLEDGING: f"wait: its controller corrects this. If it does not, {_LOGS}",
    IssueCode.ERRANT_TRANSACTIONS: "save any data that you need, then run `raftctl member rebuild {member}`",
    IssueCode.UNFIT: "",
    IssueCode.ACKNOWLEDGEMENTS_FORGOTTEN: "",
    IssueCode.ROWS_MISSING: "",
    IssueCode.DATA_NOT_REPLICATED: "",
    IssueCode.DATA_KEPT: "",
    IssueCode.PATH_FAILS: "",
    IssueCode.WRITES_STALLED: "look at SHOW PROCESSLIST on {member}, and end what holds the writes up. Unless that is "
    "a lock or a setting, raftctl replaces the primary after 20 s, if automatic failover is on",
    IssueCode.WRITES_UNPROTECTED: "remove the option and restart mysqld on {member}. Then rebuild the replicas",
    IssueCode.ACTION_FAILING: f"remove the cause of the error; {_LOGS}",
    IssueCode.HELD_BACK: "if this lasts, remove the cause: the leader then continues by itself",
    IssueCode.CERTIFICATE_EXPIRES: "",
    IssueCode.MYSQLD_CERTIFICATE: "",
    IssueCode.DURABILITY_LOWERED: "start the missing replicas: raftctl then restores the configured durability",
    IssueCode.OUTSIDER_ACKNOWLEDGES: "on that server, turn rpl_semi_sync_replica_enabled off, also in its option "
    "file, and restart its I/O thread",
    IssueCode.PAUSED: "run `raftctl resume` when the work is done",
    IssueCode.SINGLE_POINT_OF_FAILURE: "repair the members that this line names. `raftctl explain {member}` shows "
    "the steps",
    IssueCode.VIP_MISSING: "`raftctl doctor` names the fix. If the VIP would work on another member, run "
    "`raftctl switchover`",
    IssueCode.VIP_NOT_READY: "repair this before {member} becomes the primary: `raftctl doctor` names the fix",
}

# What to do instead of waiting, if nothing makes progress.
AWAY: Final = "start its host and its controller. If it is lost for good, run `raftctl member remove {member}`"
WITHOUT_QUORUM: Final = "restore the quorum first: nothing changes without it"
FAILING: Final = (
    "this does not end by waiting: remove the cause of the error. `raftctl member rejoin {member}` tries again, "
    "`raftctl member rebuild {member}` replaces its data. If a plugin is missing, restart its mysqld"
)
FAILING_PRIMARY: Final = f"this does not end by waiting: remove the cause of the error; {_LOGS}"
IDLE: Final = "it receives nothing now. If this lasts, `raftctl member rejoin {member}` says why"
STILL: Final = "nothing has moved for {seconds:.0f} s, so do not wait: see `raftctl logs {member}`"
HELD: Final = "raftctl cannot go on by itself: see the other lines, and `raftctl explain`"

_OF_THE_PRIMARY: Final = frozenset({IssueCode.NO_PRIMARY, IssueCode.PRIMARY_NOT_WRITABLE, IssueCode.CHANGE_UNDER_WAY})
_CATCHING_UP: Final = frozenset({IssueCode.JOINING, IssueCode.NOT_IN_SYNC_SET})
# A member does not return by itself while it has one of these issues.
_HINDERING: Final = frozenset(
    {IssueCode.ERRANT_TRANSACTIONS, IssueCode.DISK_FULL, IssueCode.DISK_STALLED, IssueCode.NO_LEADER_CONTACT}
)


def advice(issue: Issue, status: ClusterStatus) -> str:
    """Return what to do about the issue, or "" if `issue.text` has the advice already."""
    quorum, usual = status.quorum, ADVICE.get(issue.code, "")
    if issue.code is IssueCode.NO_QUORUM and quorum.reachable >= quorum.required:
        return "wait some seconds: the controllers elect a leader. If they do not, check the network between them"
    is_patient = usual.startswith("wait") or issue.code in _CATCHING_UP
    instead = is_patient and (_without_progress(issue, status) or _stands_still(issue, status))
    return (instead or usual).format(member=issue.member or "")


def _stands_still(issue: Issue, status: ClusterStatus) -> str | None:
    """Whatever the cause, waiting is advised only while something moves (rule R18)."""
    rows = [row for row in status.members if issue.member in (None, status.primary, row.name)]  # it waits for others
    still = {row.name: row.mysql.still_seconds for row in rows if row.mysql and row.mysql.still_seconds is not None}
    name = min(still, key=lambda name: still[name], default="")
    return STILL.format(seconds=still[name], member=name) if name and still[name] >= STILL_SECONDS else None


def _without_progress(issue: Issue, status: ClusterStatus) -> str | None:
    """Return what to do if waiting would not help, None if it may."""
    row = next((row for row in status.members if row.name == issue.member), None)
    if row is not None and row.raft.state is None and not status.unasked and issue.code is not IssueCode.LEAVING:
        return AWAY
    if status.quorum.reachable < status.quorum.required and not status.unasked:
        return WITHOUT_QUORUM
    awaits_primary = issue.code is IssueCode.FENCED and status.primary is None
    if issue.code in _OF_THE_PRIMARY or issue.code is IssueCode.LEAVING or awaits_primary:
        return HELD if any(other.code is IssueCode.HELD_BACK for other in status.issues) else None
    if row is None or row.mysql is None or issue.code is IssueCode.NOT_A_VOTER:
        return None
    if hindrances := [other.code for other in status.issues if other.member == row.name and other.code in _HINDERING]:
        return f"it cannot return before you have solved: {', '.join(hindrances)}"
    if row.mysql.state == MySQLState.DOWN:
        is_replaceable = status.primary not in (None, row.name) and not row.in_sync_set
        return f"start its mysqld. If it does not start, {_LOGS}{START_AFRESH if is_replaceable else ''}"
    if row.mysql.error:
        return FAILING_PRIMARY if row.name == status.primary else FAILING
    return IDLE if issue.code in _CATCHING_UP and not _receives(row, status) else None


def _receives(row: MemberRow, status: ClusterStatus) -> bool:
    """Whether the member gets data now. A new primary applies what it has received."""
    mysql = row.mysql
    is_fed = mysql is not None and (mysql.replicating_from is not None or mysql.state == MySQLState.REBUILDING)
    return is_fed or row.name == status.primary
