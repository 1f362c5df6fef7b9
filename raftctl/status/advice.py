"""Turn the issues of a status into problems, and say what to do about each.

The terminal, the page and the messages all show what `problems` returns."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from functools import partial
from typing import Final

from msgspec.structs import replace

from raftctl.cluster.facts import MySQLState
from raftctl.cluster.state import MemberRole, Phase
from raftctl.planner.estimates import backlog_text
from raftctl.status.catalogue import Loss, Topic, Wait
from raftctl.status.model import MULTI_PRIMARY, ClusterStatus, Issue, IssueCode, MemberRow, RaftRow

STILL_SECONDS: Final = 15.0
RECONNECT_SECONDS: Final = 4.0
_LOGS: Final = "see `raftctl logs {member}`"
_END_WITH_THE_BACKLOG: Final = (
    IssueCode.PRIMARY_NOT_WRITABLE,
    IssueCode.JOINING,
    IssueCode.FENCED,
    IssueCode.NOT_IN_SYNC_SET,
)
# A member's first issue in these two lists explains its later ones. Those of the first also explain a lost mysqld.
_CAUSES_OF_A_LOSS: Final = (
    IssueCode.DISK_FULL,
    IssueCode.DISK_STALLED,
    IssueCode.NO_LEADER_CONTACT,
    IssueCode.DATA_DAMAGED,
    IssueCode.REBUILDING,
    IssueCode.WRITES_STALLED,
    IssueCode.PRIMARY_BUSY,
)
_CAUSES_IN_MYSQLD: Final = (
    IssueCode.UNFIT,
    IssueCode.ERRANT_TRANSACTIONS,
    IssueCode.REPLICA_NOT_REPLICATING,
    IssueCode.JOINING,
    IssueCode.MEMBER_SLOW,
    IssueCode.REPLICA_LAGGING,
)
_OF_A_LOST_MYSQLD: Final = (
    IssueCode.MYSQLD_DOWN,
    IssueCode.MYSQLD_UNRESPONSIVE,
    IssueCode.MEMBER_BUSY,
    IssueCode.PRIMARY_BUSY,
    IssueCode.WRITES_STALLED,
    IssueCode.PATH_FAILS,
    IssueCode.ACTION_FAILING,
    IssueCode.REBUILDING,
)
_OUTLOOK: Final = (IssueCode.SINGLE_POINT_OF_FAILURE, IssueCode.ZONE_CANNOT_BE_LOST, IssueCode.FAILOVER_TOO_SLOW)
_HOUSEKEEPING: Final = (
    IssueCode.DATA_KEPT,
    IssueCode.CERTIFICATE_EXPIRES,
    IssueCode.MYSQLD_CERTIFICATE,
    IssueCode.SETTING_DIFFERS,
    IssueCode.NOT_A_MEMBER,
)

# What to do instead of waiting, if nothing makes progress.
AWAY: Final = "start its host and its controller. If it is lost for good, run `raftctl member remove {member}`"
WITHOUT_QUORUM: Final = "restore the quorum first: nothing changes without it"
FAILING: Final = (
    "this does not end by waiting: remove the cause of the error. `raftctl member rejoin {member}` tries again, and "
    "says what else to do. If a plugin is missing, restart its mysqld"
)
FAILING_PRIMARY: Final = f"this does not end by waiting: remove the cause of the error; {_LOGS}"
IDLE: Final = "it receives nothing now. If this lasts, `raftctl member rejoin {member}` retries, and says why"
STILL: Final = "nothing has moved for {seconds:.0f} s, so do not wait: see `raftctl logs {member}`"
HELD: Final = "raftctl cannot go on by itself: see the other lines, and `raftctl explain`"

# What to expect of work that grows with the data.
APPLYING: Final = "wait: {member} has {left}"
LONG_STATEMENT: Final = ". If that number stays, SHOW PROCESSLIST there shows the long statement, or what blocks it"
CONNECTING: Final = "wait some seconds: raftctl is connecting {names} to the primary"
JUST_BEGUN: Final = "look again in 5 s: this has only just begun, and replicas need a moment after a change of primary"
FAILING_OVER: Final = "let the failover finish; `raftctl explain` says what it waits for"
STARTING: Final = "let mysqld go on: crash recovery can take long, and a restart begins it again"
START_WAITS: Final = "mysqld's start shows no progress: find out what it waits for before you restart it"


@dataclasses.dataclass(frozen=True)
class Problem:
    """One cause, on one or more members, with all that follows from it.

    `step`: what to do now, "" if the cause's text says so. `way_out`: what is left if that step is impossible."""

    causes: tuple[Issue, ...]
    consequences: tuple[Issue, ...]
    step: str
    way_out: str = ""

    @property
    def advice(self) -> str:
        return ". ".join(filter(None, (self.step, self.way_out)))

    @property
    def is_housekeeping(self) -> bool:
        """Whether it can wait until an incident is over."""
        return all(issue.code in _HOUSEKEEPING or Topic.BACKUP in issue.code.entry.topics for issue in self.causes)

    @property
    def issues(self) -> tuple[Issue, ...]:
        return self.causes + self.consequences

    @property
    def is_critical(self) -> bool:
        return any(issue.code.critical for issue in self.issues)

    @property
    def members(self) -> str:
        return ", ".join(issue.member for issue in self.causes if issue.member)


def problems(status: ClusterStatus) -> list[Problem]:
    """Put each issue into exactly one problem. The most urgent one comes first."""
    finders: list[Callable[[list[Issue], ClusterStatus], Problem | None]] = [
        *(partial(_with_symptoms, code) for code in _CAUSES_OF_A_LOSS),
        _lost_members,
        *(partial(_with_symptoms, code) for code in _CAUSES_IN_MYSQLD),
    ]
    found, left = [], list(status.issues)
    for find in finders:
        while problem := find(left, status):
            found.append(problem)
            left = [issue for issue in left if issue not in problem.issues]
    found += [Problem((issue,), (), advice(issue, status)) for issue in left]
    return sorted(found, key=_urgency)


def _urgency(problem: Problem) -> tuple[bool, ...]:
    is_outage = any(issue.code.is_outage for issue in problem.issues)
    return not is_outage, not problem.is_critical, problem.is_housekeeping, problem.causes[0].code in _OUTLOOK


# --- a member that answers, and cannot do its part ----------------------------------------------------


def _with_symptoms(code: IssueCode, issues: list[Issue], status: ClusterStatus) -> Problem | None:
    """Return the first issue with this code, together with those that need the same step, and what they explain."""
    if not (alike := [issue for issue in issues if issue.code is code]):
        return None
    step = advice(alike[0], status)
    causes = tuple(issue for issue in alike if advice(issue, status) == step)
    if code is IssueCode.NO_LEADER_CONTACT:
        causes, step = tuple(alike), _repair_network([str(issue.member) for issue in alike], status)
    losses = _losses_by(code, status)

    def follows(issue: Issue) -> bool:
        if issue.code is code:
            return False
        if issue.member in (cause.member for cause in causes):
            return _is_symptom(issue.code, of=code) or issue.code in _OUTLOOK
        if issue.code is IssueCode.FAILOVER_TOO_SLOW:
            return True
        has_own_fault = any(row.name == issue.member and _has_own_fault(row, losses) for row in status.members)
        return not has_own_fault and not losses.isdisjoint(issue.code.entry.follows)

    return Problem(causes, tuple(filter(follows, issues)), step)


def _is_symptom(code: IssueCode, *, of: IssueCode) -> bool:
    if of in (IssueCode.MEMBER_SLOW, IssueCode.REPLICA_LAGGING):
        return code is IssueCode.REPLICA_LAGGING
    if of in _CAUSES_OF_A_LOSS and code in _OF_A_LOST_MYSQLD:
        return True
    return code not in _CAUSES_OF_A_LOSS and (code.entry.on_the_way_back or Loss.ITSELF in code.entry.follows)


def _losses_by(code: IssueCode, status: ClusterStatus) -> set[Loss]:
    """Return what the cluster lacks while the members with this issue are out of service."""
    names = {issue.member for issue in status.issues if issue.code is code}
    rows = {row.name: _without_mysqld(row) for row in status.members if row.name in names}
    if code is IssueCode.NO_LEADER_CONTACT:
        rows = {name: replace(row, raft=RaftRow()) for name, row in rows.items()}
    losses = _losses(rows, status)
    still_acknowledges = code in (IssueCode.MEMBER_SLOW, IssueCode.REPLICA_LAGGING, IssueCode.ERRANT_TRANSACTIONS)
    # If no replica can replicate, the cause is at the primary, and the advice for waiting writes names it.
    may_be_shut_out = code in (IssueCode.REPLICA_NOT_REPLICATING, IssueCode.JOINING) and status.primary not in names
    return losses & {Loss.REDUNDANCY} if still_acknowledges or may_be_shut_out else losses


def _without_mysqld(row: MemberRow) -> MemberRow:
    return replace(row, mysql=row.mysql and replace(row.mysql, state=None))


def _repair_network(cut_off: list[str], status: ClusterStatus) -> str:
    zones = [zone for zone in status.zones if set(zone.members) <= set(cut_off)]
    if sum(len(zone.members) for zone in zones) == len(cut_off):
        names = " and ".join(zone.name for zone in zones)
        return f"check the network between zone {names} and the other zones. The members then return by themselves"
    return IssueCode.NO_LEADER_CONTACT.entry.advice.format(member=", ".join(cut_off))


# --- lost members -----------------------------------------------------------------------------------


def _lost_members(issues: list[Issue], status: ClusterStatus) -> Problem | None:
    if status.unasked or not (causes := _signs_of_loss(issues, status)):
        return None
    lost = {row.name: row for row in status.members if any(issue.member == row.name for issue in causes)}
    losses = _losses(lost, status)
    broken = {row.name for row in status.members if _has_own_fault(row, losses)}

    def follows(issue: Issue) -> bool:
        known = losses
        if row := lost.get(issue.member or ""):
            known = losses | {Loss.ITSELF} | (set() if row.raft.state else {Loss.ITS_CONTROLLER})
        return issue.member not in broken and not known.isdisjoint(issue.code.entry.follows)

    if any(row.awaits_restore for row in lost.values()):
        finish = "wait for the restore. If it was interrupted, run the same command again"
        return Problem(causes, tuple(filter(follows, issues)), finish)
    steps: dict[str, list[str]] = {}
    for issue in causes:
        name = str(issue.member)
        steps.setdefault(_while_starting(lost[name]) or issue.code.entry.revive, []).append(name)
    revive = "; ".join(f"on {' and '.join(names)}, {step}" for step, names in steps.items())
    if _fails_over_unaided(losses, status):
        return Problem(causes, tuple(filter(follows, issues)), f"{FAILING_OVER}. Then, {revive}")
    silent = [zone.name for zone in status.zones if all(m in lost and not lost[m].via for m in zone.members)]
    if silent and any(row.via for row in status.members):
        revive = f"nothing answers in zone {' and '.join(silent)}, so check the power and network there. Then, {revive}"
    return Problem(causes, tuple(filter(follows, issues)), revive, _way_out(lost, losses, status))


def _fails_over_unaided(losses: set[Loss], status: ClusterStatus) -> bool:
    needs_help = losses & {Loss.QUORUM, Loss.SPARE_REPLICAS} or any(
        issue.code in (IssueCode.HELD_BACK, IssueCode.DURABILITY_LOWERED) for issue in status.issues
    )
    return status.phase == Phase.FAILOVER and status.quorum.ok and not needs_help


def _signs_of_loss(issues: list[Issue], status: ClusterStatus) -> tuple[Issue, ...]:
    # A member that the leader still hears is not lost: only this machine does not reach it. But a connection outlasts a
    # silent host by some seconds, so it proves nothing for a member that has left the sync set.
    rows = [row for row in status.members if row.leader_contact and (row.in_sync_set or row.role != MemberRole.DATA)]
    heard = {(IssueCode.MEMBER_UNREACHABLE, row.name) for row in rows}
    signs = tuple(issue for issue in issues if issue.code.entry.revive and (issue.code, issue.member) not in heard)
    # The absence of a drained member may be planned, and that of a host which is not a member explains nothing.
    drained = {row.name for row in status.members if row.drained_until and row.name != status.primary}
    strangers = {issue.member for issue in status.issues if issue.code is IssueCode.NOT_A_MEMBER}
    return tuple(issue for issue in signs if issue.member not in drained | strangers) or signs


def _lacks_mysqld(row: MemberRow) -> bool:
    return row.mysql is not None and row.mysql.state in (None, MySQLState.DOWN, MySQLState.UNRESPONSIVE)


def _losses(lost: dict[str, MemberRow], status: ClusterStatus) -> set[Loss]:
    """Return what the absence of these members explains, even if all others were well."""
    data = {row.name for row in status.members if row.role == MemberRole.DATA and row.vote != "none"}
    dead = {name for name in data & lost.keys() if _lacks_mysqld(lost[name])}
    silent = sum(row.raft.state is None and row.is_voter for row in lost.values())
    spare_votes = status.quorum.voters - status.quorum.required - silent
    unable = {row.name for row in status.members if row.passive}
    unable |= {str(issue.member) for issue in status.issues if issue.code is IssueCode.UNFIT}
    zones_left = {row.zone for row in status.members if row.name in data - dead}
    spare_replicas = len(data - dead - unable - {status.primary}) - (status.durability.required_acks or 0)
    lacks_replica = bool(dead - {status.primary})
    are_others_well = not any(
        Topic.REPLICATION in issue.code.entry.topics and Loss.REDUNDANCY not in issue.code.entry.follows
        for issue in status.issues
        if issue.member not in lost
    )
    applies = {
        Loss.QUORUM: spare_votes < 0,
        Loss.PRIMARY: status.primary in dead if status.primary else any(lost[name].in_sync_set for name in dead),
        Loss.REQUIRED_REPLICAS: lacks_replica and spare_replicas < 0,
        Loss.SPARE_REPLICAS: lacks_replica and spare_replicas <= 0,
        Loss.REDUNDANCY: (silent and not spare_votes) or (data & lost.keys() and are_others_well),
        Loss.VOTER: any(row.is_voter for row in lost.values()),
        Loss.OTHER_ZONES: dead and len(zones_left) < 2,
    }
    return {loss for loss, is_lost in applies.items() if is_lost}


def _has_own_fault(row: MemberRow, losses: set[Loss]) -> bool:
    """Whether a running mysqld has an error that would stay. Without a primary, every receiver has one."""
    if row.mysql is None or _lacks_mysqld(row) or not row.mysql.error:
        return False
    return not (row.mysql.applier_running and Loss.PRIMARY in losses)


def _way_out(lost: dict[str, MemberRow], losses: set[Loss], status: ClusterStatus) -> str:
    """Name the one command that helps if the members do not come back."""
    logs = f"If that does not help, {_LOGS.format(member=' '.join(lost))}"
    codes = {issue.code for issue in status.issues}
    if not any(row.raft.state for row in status.members):
        return "The fault may also be on this machine: run `raftctl doctor`"
    answering = [row for row in status.members if row.raft.state]
    if Loss.QUORUM in losses and not any(row.should_vote for row in answering):
        return (
            "Only members without a vote answer, and the others may work on without them. If the others are lost for "
            f"good, see `raftctl force-members {' '.join(row.name for row in answering)} --dry-run`"
        )
    if Loss.QUORUM in losses:
        return (
            "If they are only cut off, they may have a primary. If the majority is lost for good, see "
            "`raftctl force-members --help`; it can lose writes"
        )
    if Loss.PRIMARY in losses and (Loss.SPARE_REPLICAS in losses or IssueCode.DURABILITY_LOWERED in codes):
        return (
            "If no failover follows and the primary is lost for good, see `raftctl force-members --help`; it can lose "
            "writes"
        )
    if Loss.PRIMARY in losses and status.primary and (status.pause or status.failover_automatic is False):
        return "No failover follows by itself: to promote a replica now, run `raftctl failover`"
    if Loss.PRIMARY in losses:
        return "If no failover follows within a minute, run `raftctl failover`" if status.primary else logs
    if Loss.REQUIRED_REPLICAS in losses and IssueCode.ACKS_SHORT in codes:
        return (
            "To write with fewer copies until then, and lose those writes if the primary is lost, run "
            "`raftctl config set durability_policy=available`"
        )
    if row := next((row for row in lost.values() if row.raft.state is None), None):
        remove = f"If {row.name} or its Raft log is lost for good, run `raftctl member remove {row.name}`"
        has_logs = any(one.via for one in lost.values())  # something on that host answers
        return f"{logs}. {remove}" if has_logs else remove
    if any(map(_while_starting, lost.values())):
        return f"For its progress, {_LOGS.format(member=' '.join(lost))}"
    return logs


# --- one issue --------------------------------------------------------------------------------------


def advice(issue: Issue, status: ClusterStatus) -> str:
    """Return what to do about the issue, or "" if `issue.text` has the advice already."""
    quorum, entry = status.quorum, issue.code.entry
    if issue.code is IssueCode.NO_QUORUM and quorum.reachable >= quorum.required:
        return "wait some seconds: the controllers elect a leader. If they do not, check the network between them"
    if issue.code is IssueCode.TWO_WRITABLE and (step := _fence_by_hand(status)):
        return step
    instead = entry.waits_for and (_without_progress(issue, status) or _stands_still(issue, status))
    return (instead or _work_left(issue, status) or entry.advice).format(member=issue.member or "")


def _fence_by_hand(status: ClusterStatus) -> str | None:
    """Name the server that must become read-only, if a quorum says which one is the primary."""
    writable = [row.name for row in status.members if row.mysql and row.mysql.writable]
    if not status.quorum.ok or status.primary not in writable or status.group_mode == MULTI_PRIMARY:
        return None
    others = " and ".join(name for name in writable if name != status.primary)
    return (
        f"leave the primary {status.primary} alone. If raftctl has not made {others} read-only within 15 s, run "
        f"SET GLOBAL super_read_only = ON on {others}, or stop mysqld there"
    )


def _while_starting(row: MemberRow) -> str | None:
    if row.mysql is None or not row.mysql.starting:
        return None
    return STARTING if (row.mysql.still_seconds or 0.0) < STILL_SECONDS else START_WAITS


def _work_left(issue: Issue, status: ClusterStatus) -> str | None:
    """Say what is left, if the issue ends when a member has applied its backlog or has recovered."""
    rows = [row for row in status.members if row.name == issue.member]
    if issue.code is IssueCode.MYSQLD_DOWN:
        return _while_starting(rows[0]) if rows else None
    if issue.code in (IssueCode.ACKS_SHORT, IssueCode.NO_PRIMARY, IssueCode.CHANGE_UNDER_WAY):
        on_the_way = (MySQLState.JOINING, MySQLState.FENCED)
        rows += [row for row in status.members if row.in_sync_set and row.mysql and row.mysql.state in on_the_way]
    elif issue.code not in _END_WITH_THE_BACKLOG:
        return None
    for row in rows:
        mysql = row.mysql
        if mysql and mysql.is_catching_up and not mysql.error and (mysql.still_seconds or 0.0) < STILL_SECONDS:
            text = APPLYING.format(member=row.name, left=backlog_text(mysql.backlog or 0, mysql.backlog_seconds))
            return text + (LONG_STATEMENT if mysql.backlog_seconds is None else "")
    if issue.code is IssueCode.ACKS_SHORT and (names := [row.name for row in rows if _is_connecting(row)]):
        return CONNECTING.format(names=" and ".join(names))
    return JUST_BEGUN if issue.code is IssueCode.ACKS_SHORT and _has_just_moved(status) else None


def _has_just_moved(status: ClusterStatus) -> bool:
    """Whether the primary was promoted, or has committed, within the last seconds."""
    mysql = next((row.mysql for row in status.members if row.name == status.primary), None)
    return mysql is not None and mysql.still_seconds is not None and mysql.still_seconds < RECONNECT_SECONDS


def _is_connecting(row: MemberRow) -> bool:
    mysql = row.mysql
    if mysql is None or mysql.state != MySQLState.JOINING or mysql.error or mysql.still_seconds is None:
        return False
    return mysql.still_seconds < STILL_SECONDS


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
    waits_for = issue.code.entry.waits_for
    awaits_primary = issue.code is IssueCode.FENCED and status.primary is None
    if waits_for is Wait.LEADER or awaits_primary:
        return HELD if any(other.code is IssueCode.HELD_BACK for other in status.issues) else None
    if row is None or row.mysql is None or waits_for is Wait.RAFT_LOG:
        return None
    if hindrances := [one.code for one in status.issues if one.member == row.name and one.code.entry.blocks_return]:
        return f"it cannot return before you have solved: {', '.join(hindrances)}"
    if row.mysql.state == MySQLState.DOWN:
        return _while_starting(row) or f"start its mysqld. If it does not start, {_LOGS}"
    if row.mysql.error:
        return FAILING_PRIMARY if row.name == status.primary else FAILING
    is_fed = (
        row.mysql.replicating_from is not None or row.mysql.state == MySQLState.REBUILDING or row.mysql.is_catching_up
    )
    # A new primary applies what it has received.
    return IDLE if waits_for is Wait.REPLICATION and not is_fed and row.name != status.primary else None
