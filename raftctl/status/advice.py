"""Turn the issues of a status into problems, and say what to do about each.

The terminal, the page and the messages all show what `problems` returns."""

from __future__ import annotations

import dataclasses
from typing import Final

from msgspec.structs import replace

from raftctl.cluster.facts import MySQLState
from raftctl.cluster.state import MemberRole
from raftctl.planner.estimates import backlog_text
from raftctl.planner.refusal import START_AFRESH
from raftctl.status.catalogue import Loss, Topic, Wait
from raftctl.status.model import ClusterStatus, Issue, IssueCode, MemberRow, RaftRow

STILL_SECONDS: Final = 15.0
_LOGS: Final = "see `raftctl logs {member}`"
_END_WITH_THE_BACKLOG: Final = (
    IssueCode.PRIMARY_NOT_WRITABLE,
    IssueCode.JOINING,
    IssueCode.FENCED,
    IssueCode.NOT_IN_SYNC_SET,
)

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

# What to expect of work that grows with the data.
APPLYING: Final = "wait: {member} has {left}"
LONG_STATEMENT: Final = ". If that number stays, SHOW PROCESSLIST there shows the long statement, or what blocks it"
STARTING: Final = "let mysqld go on: crash recovery can take long, and a restart begins it again"
START_WAITS: Final = "mysqld's start shows no progress: find out what it waits for before you restart it"


@dataclasses.dataclass(frozen=True)
class Problem:
    """One issue, or the members that are lost with all that follows from it. `advice` is "" if the text has it."""

    causes: tuple[Issue, ...]
    consequences: tuple[Issue, ...]
    advice: str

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
    """Put each issue into exactly one problem. The critical ones come first, then the lost members."""
    # A member that the leader still hears is not lost: only this machine does not reach it. But a connection outlasts a
    # silent host by some seconds, so it proves nothing for a member that has left the sync set.
    rows = [row for row in status.members if row.leader_contact and (row.in_sync_set or row.role != MemberRole.DATA)]
    heard = {(IssueCode.MEMBER_UNREACHABLE, row.name) for row in rows}
    causes = tuple(one for one in status.issues if one.code.entry.revive and (one.code, one.member) not in heard)
    # The absence of a drained member may be planned, and that of a host which is not a member explains nothing.
    drained = {row.name for row in status.members if row.drained_until and row.name != status.primary}
    strangers = {issue.member for issue in status.issues if issue.code is IssueCode.NOT_A_MEMBER}
    causes = tuple(one for one in causes if one.member not in drained | strangers) or causes
    found = [_lost_members(causes, status)] if causes and not status.unasked else []
    others = [issue for issue in status.issues if not (found and issue in found[0].issues)]
    if cut_off := _cut_off_zones(others, status):
        found.append(cut_off)
        others = [issue for issue in others if issue not in cut_off.issues]
    found += [Problem((issue,), (), advice(issue, status)) for issue in others]
    return sorted(found, key=lambda problem: not problem.is_critical)


# --- lost members -----------------------------------------------------------------------------------


def _lost_members(causes: tuple[Issue, ...], status: ClusterStatus) -> Problem:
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
        return Problem(causes, tuple(filter(follows, status.issues)), finish)
    steps: dict[str, list[str]] = {}
    for issue in causes:
        name = str(issue.member)
        steps.setdefault(_while_starting(lost[name]) or issue.code.entry.revive, []).append(name)
    revive = "; ".join(f"on {' and '.join(names)}, {step}" for step, names in steps.items())
    silent = [zone.name for zone in status.zones if all(m in lost and not lost[m].via for m in zone.members)]
    if silent and any(row.via for row in status.members):
        revive = f"nothing answers in zone {' and '.join(silent)}, so check the power and network there. Then, {revive}"
    return Problem(causes, tuple(filter(follows, status.issues)), f"{revive}. {_way_out(lost, losses, status)}")


def _cut_off_zones(issues: list[Issue], status: ClusterStatus) -> Problem | None:
    """Return the zones that this machine reaches and the leader does not, with what follows from that."""
    apart = {issue.member: issue for issue in issues if issue.code is IssueCode.NO_LEADER_CONTACT}
    zones = [zone for zone in status.zones if all(name in apart for name in zone.members)]
    rows = {row.name: row for zone in zones for row in status.members if row.name in zone.members}
    if not rows:
        return None
    causes = tuple(apart[name] for name in rows)
    losses = _losses({name: _as_silent(row) for name, row in rows.items()}, status)

    def follows(issue: Issue) -> bool:
        entry = issue.code.entry
        return (issue.member in rows and entry.on_the_way_back) or not losses.isdisjoint(entry.follows)

    names = " and ".join(zone.name for zone in zones)
    repair = f"check the network between zone {names} and the other zones. The members then return by themselves"
    return Problem(causes, tuple(issue for issue in issues if issue not in causes and follows(issue)), repair)


def _as_silent(row: MemberRow) -> MemberRow:
    return replace(row, raft=RaftRow(), mysql=row.mysql and replace(row.mysql, state=None))


def _lacks_mysqld(row: MemberRow) -> bool:
    return row.mysql is not None and row.mysql.state in (None, MySQLState.DOWN, MySQLState.UNRESPONSIVE)


def _losses(lost: dict[str, MemberRow], status: ClusterStatus) -> set[Loss]:
    """Return what the absence of these members explains, even if all others were well."""
    data = {row.name for row in status.members if row.role == MemberRole.DATA and row.vote != "none"}
    dead = {name for name in data & lost.keys() if _lacks_mysqld(lost[name])}
    silent = sum(row.raft.state is None and row.is_voter for row in lost.values())
    spare_votes = status.quorum.voters - status.quorum.required - silent
    passive = {row.name for row in status.members if row.passive}
    zones_left = {row.zone for row in status.members if row.name in data - dead}
    spare_replicas = len(data - dead - passive - {status.primary}) - (status.durability.required_acks or 0)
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
        return "If the majority is lost for good, see `raftctl force-members --help`"
    if Loss.PRIMARY in losses and (Loss.SPARE_REPLICAS in losses or IssueCode.DURABILITY_LOWERED in codes):
        return "If no failover follows and the primary is lost for good, see `raftctl force-members --help`"
    if Loss.PRIMARY in losses:
        return "If no failover follows, run `raftctl failover`" if status.primary else logs
    if Loss.REQUIRED_REPLICAS in losses and IssueCode.ACKS_SHORT in codes:
        return "To write with fewer copies until then, run `raftctl config set durability_policy=available`"
    if row := next((row for row in lost.values() if row.raft.state is None), None):
        remove = f"If {row.name} or its Raft log is lost for good, run `raftctl member remove {row.name}`"
        has_logs = any(one.via for one in lost.values())  # something on that host answers
        return f"{logs}. {remove}" if has_logs else remove
    if any(map(_while_starting, lost.values())):
        return f"For its progress, {_LOGS.format(member=' '.join(lost))}"
    are_down = all(row.mysql and row.mysql.state == MySQLState.DOWN for row in lost.values())
    if are_down and status.primary and not any(row.in_sync_set for row in lost.values()):
        return f"If it does not start, see its error log{START_AFRESH}"
    return logs


# --- one issue --------------------------------------------------------------------------------------


def advice(issue: Issue, status: ClusterStatus) -> str:
    """Return what to do about the issue, or "" if `issue.text` has the advice already."""
    quorum, entry = status.quorum, issue.code.entry
    if issue.code is IssueCode.NO_QUORUM and quorum.reachable >= quorum.required:
        return "wait some seconds: the controllers elect a leader. If they do not, check the network between them"
    instead = entry.waits_for and (_without_progress(issue, status) or _stands_still(issue, status))
    return (instead or _work_left(issue, status) or entry.advice).format(member=issue.member or "")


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
    return None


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
        is_replaceable = status.primary not in (None, row.name) and not row.in_sync_set
        start = f"start its mysqld. If it does not start, {_LOGS}{START_AFRESH if is_replaceable else ''}"
        return _while_starting(row) or start
    if row.mysql.error:
        return FAILING_PRIMARY if row.name == status.primary else FAILING
    is_fed = (
        row.mysql.replicating_from is not None or row.mysql.state == MySQLState.REBUILDING or row.mysql.is_catching_up
    )
    # A new primary applies what it has received.
    return IDLE if waits_for is Wait.REPLICATION and not is_fed and row.name != status.primary else None
