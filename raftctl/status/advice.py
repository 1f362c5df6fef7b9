"""Turn the issues of a status into problems: each cause with its effects and its next step.

The terminal, the page and the messages all show what `problems` returns."""

from __future__ import annotations

import dataclasses
from collections.abc import Collection, Mapping
from typing import Final

from msgspec.structs import replace

from raftctl.advice import Advice, Command, Steps, Verbatim, commands_of, filled, joined, restored
from raftctl.cluster.state import MemberRole, Phase
from raftctl.planner.refusal import FAILOVER, REMOVE
from raftctl.reports.facts import MySQLState
from raftctl.status.entry import Attention, Depth, Loss, Topic
from raftctl.status.model import ClusterStatus, Issue, IssueCode, MemberRow, RaftRow
from raftctl.status.steps import (
    IN_THE_CAUSE,
    LOGS,
    accepted,
    advice,
    is_refused,
    is_unexplained_wait,
    while_starting,
)
from raftctl.status.waiting import no_progress, waiter

FAILING_OVER: Final = Advice("let the failover finish; ", Command("explain"), " says what it waits for")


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
        return joined(". ", (self.step, self.way_out))

    @property
    def is_told_by_cause(self) -> bool:
        """Whether the cause's text has the next step, so that it must be shown whole."""
        return self.step in ("", IN_THE_CAUSE)

    @property
    def is_housekeeping(self) -> bool:
        """Whether it can wait until an incident is over."""
        return all(issue.code.entry.can_wait for issue in self.causes)

    @property
    def issues(self) -> tuple[Issue, ...]:
        return self.causes + self.consequences

    @property
    def is_critical(self) -> bool:
        return any(issue.code.critical for issue in self.issues)

    @property
    def members(self) -> str:
        return ", ".join(issue.member for issue in self.causes if issue.member)


def with_next_steps(
    status: ClusterStatus, advised: Collection[Command | Verbatim], refused: Mapping[str, str]
) -> ClusterStatus:
    """Add what only the problems show: the waits that do not advance, and the commands that must not be advised.

    `advised`: the commands in the controllers' own texts, which issues quote.
    `refused`: the leader's reason for each command that it would refuse now."""

    def with_commands(issues: tuple[Issue, ...]) -> tuple[Issue, ...]:
        return tuple(replace(issue, text=restored(issue.text, advised)) for issue in issues)

    status = replace(status, issues=with_commands(status.issues))
    found = _by_cause(list(status.issues), status)
    waits = (issue for problem in found for issue in problem.causes if is_unexplained_wait(issue, status))
    named = {command.words for problem in found for command in commands_of(problem.advice)}
    return replace(
        status,
        issues=status.issues + with_commands(no_progress(waits, status)),
        refused={words: why for words, why in refused.items() if words in named},
    )


def problems(status: ClusterStatus) -> list[Problem]:
    """Put each issue into exactly one problem. The most urgent one comes first."""
    found = _by_cause([issue for issue in status.issues if issue.code is not IssueCode.NO_PROGRESS], status)
    for issue in status.issues:
        if issue.code is IssueCode.NO_PROGRESS:
            found = _with_standstill(issue, found, status)
    return sorted(found, key=lambda problem: _urgency(problem, status))


def _by_cause(left: list[Issue], status: ClusterStatus) -> list[Problem]:
    """Let the deepest cause take what it explains, then the next one."""
    found = [_stranger(issue, left, status) for issue in left if issue.code is IssueCode.NOT_A_MEMBER]
    left = [issue for issue in left if not any(issue in problem.issues for problem in found)]
    for depth in Depth:
        while problem := _lost_members(left, status) if depth is Depth.LOSS else _with_symptoms(depth, left, status):
            found.append(problem)
            left = [issue for issue in left if issue not in problem.issues]
    return found + [Problem((issue,), (), advice(issue, status)) for issue in left]


def _stranger(cause: Issue, issues: list[Issue], status: ClusterStatus) -> Problem:
    """A host outside the cluster is no loss if it is silent: it was removed already, or has no controller yet."""
    silence = (issue for issue in issues if issue.member == cause.member and issue.code.entry.revive)
    return Problem((cause,), tuple(silence), advice(cause, status))


def _with_standstill(stuck: Issue, found: list[Problem], status: ClusterStatus) -> list[Problem]:
    """Make `stuck` the cause of the problems that wait for it. A start keeps its own step."""
    waiting = [
        problem
        for problem in found
        if any(is_unexplained_wait(one, status) and waiter(one, status) == stuck.member for one in problem.causes)
    ]
    others = [problem for problem in found if problem not in waiting]
    if lost := next((problem for problem in waiting if problem.causes[0].code.entry.revive), None):
        extended = dataclasses.replace(lost, consequences=(*lost.consequences, stuck))
        return [extended if problem is lost else problem for problem in found]
    effects = tuple(issue for problem in waiting for issue in problem.issues)
    return [*others, Problem((stuck,), effects, advice(stuck, status))]


def _urgency(problem: Problem, status: ClusterStatus) -> tuple[bool, ...]:
    """Among equals, one whose step is refused comes last: solving the others may make that step possible."""
    is_outage = any(issue.code.is_outage for issue in problem.issues)
    is_outlook = problem.causes[0].code.entry.attention is Attention.NEXT_FAULT
    must_wait = is_refused(problem.causes[0], status)
    return not is_outage, not problem.is_critical, problem.is_housekeeping, is_outlook, must_wait


# --- a member that answers, and cannot do its part ----------------------------------------------------


def _with_symptoms(depth: Depth, issues: list[Issue], status: ClusterStatus) -> Problem | None:
    """Return the first issue of this depth, together with those that need the same step, and what they explain."""
    if (first := next((issue for issue in issues if issue.depth is depth), None)) is None:
        return None
    alike, step = [issue for issue in issues if issue.code is first.code], advice(first, status)
    causes = tuple(issue for issue in alike if advice(issue, status) == step)
    if first.code is IssueCode.NO_LEADER_CONTACT:
        causes, step = tuple(alike), _repair_network([str(issue.member) for issue in alike], status)
    losses, costs = _losses_by(first, status), first.form.costs if first.form else ()
    # In the view of the host with the wrong clock, it is all the others that seem lost.
    sees_nobody = depth is Depth.CLOCK and [row.name for row in status.members if row.raft.state] == [first.member]

    def follows(issue: Issue) -> bool:
        entry = issue.code.entry
        if issue.code is first.code:
            return False
        if issue.code is IssueCode.FAILOVER_TOO_SLOW or not set(costs).isdisjoint(entry.follows):
            return True
        if sees_nobody and not entry.can_wait:
            return True
        if issue.member in (cause.member for cause in causes):
            return _is_symptom(issue, of=depth) or entry.attention is Attention.NEXT_FAULT
        has_own_fault = any(row.name == issue.member and _has_own_fault(row, losses) for row in status.members)
        return not has_own_fault and not losses.isdisjoint(entry.follows)

    return Problem(causes, tuple(filter(follows, issues)), step)


def _is_symptom(issue: Issue, *, of: Depth) -> bool:
    """Whether a cause of this depth explains another issue of the same member."""
    entry = issue.code.entry
    if of >= Depth.SPEED:
        return issue.depth is Depth.LAG
    if of is Depth.CLOCK and (entry.revive or Loss.ITS_CONTROLLER in entry.follows or issue.depth is Depth.NETWORK):
        return True
    if of < Depth.LOSS and Loss.ITS_MYSQLD in entry.follows:
        return True
    is_deep_itself = issue.depth is not None and issue.depth < Depth.LOSS
    return not is_deep_itself and (entry.on_the_way_back or Loss.ITSELF in entry.follows)


def _losses_by(cause: Issue, status: ClusterStatus) -> set[Loss]:
    """Return what the cluster lacks while the members with this kind of issue are out of service."""
    if cause.depth is Depth.READINESS:
        return {Loss.REDUNDANCY}
    names = {issue.member for issue in status.issues if (issue.code, issue.depth) == (cause.code, cause.depth)}
    rows = {row.name: _without_mysqld(row) for row in status.members if row.name in names}
    if cause.depth in (Depth.CLOCK, Depth.NETWORK):
        rows = {name: replace(row, raft=RaftRow()) for name, row in rows.items()}
    losses = _losses(rows, status)
    # If no replica can replicate, the cause is at the primary, and the advice for waiting writes names it.
    # But a member of a group leaves it when its applier fails.
    has_left_group = cause.case is not None and status.group_mode is not None
    may_be_shut_out = cause.depth in (Depth.REPLICATION, Depth.JOINING) and status.primary not in names
    is_lighter = cause.code.entry.still_acknowledges or (may_be_shut_out and not has_left_group)
    return losses & {Loss.REDUNDANCY} if is_lighter else losses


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
        own = issue.form and advice(issue, status)
        steps.setdefault(own or while_starting(lost[name]) or issue.code.entry.revive, []).append(name)
    revive = joined("; ", (Advice(f"on {' and '.join(names)}, ", step) for step, names in steps.items()))
    if _fails_over_unaided(losses, status):
        return Problem(causes, tuple(filter(follows, issues)), Advice(FAILING_OVER, ". Then, ", revive))
    silent = [zone.name for zone in status.zones if all(m in lost and not lost[m].via for m in zone.members)]
    if silent and any(row.via for row in status.members):
        revive = Advice(
            f"nothing answers in zone {' and '.join(silent)}, so check the power and network there. Then, ", revive
        )
    return Problem(causes, tuple(filter(follows, issues)), revive, accepted(_way_out(lost, losses, status), status))


def _fails_over_unaided(losses: set[Loss], status: ClusterStatus) -> bool:
    if status.is_recovering:
        return status.quorum.ok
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
    # The absence of a drained member may be planned.
    drained = {row.name for row in status.members if row.drained_until and row.name != status.primary}
    return tuple(issue for issue in signs if issue.member not in drained) or signs


def _lacks_mysqld(row: MemberRow) -> bool:
    return row.mysql is not None and row.mysql.state in (None, MySQLState.DOWN, MySQLState.UNRESPONSIVE)


def _losses(lost: dict[str, MemberRow], status: ClusterStatus) -> set[Loss]:
    """Return what the absence of these members explains, even if all others were well."""
    data = {row.name for row in status.members if row.role == MemberRole.DATA and row.vote != "none"}
    dead = {name for name in data & lost.keys() if _lacks_mysqld(lost[name])}
    silent = sum(row.raft.state is None and row.is_voter for row in lost.values())
    spare_votes = status.quorum.voters - status.quorum.required - silent
    zones_left = {row.zone for row in status.members if row.name in data - dead}
    spare_replicas = _spare_replicas(data - dead, status)
    lacks_replica = bool(dead - {status.primary})
    applies = {
        Loss.QUORUM: spare_votes < 0,
        Loss.PRIMARY: status.primary in dead if status.primary else any(lost[name].in_sync_set for name in dead),
        Loss.REQUIRED_REPLICAS: lacks_replica and spare_replicas < 0,
        Loss.SPARE_REPLICAS: lacks_replica and spare_replicas <= 0,
        Loss.REDUNDANCY: (silent and not spare_votes) or (data & lost.keys() and _are_others_well(lost, status)),
        Loss.VOTER: any(row.is_voter for row in lost.values()),
        Loss.OTHER_ZONES: dead and len(zones_left) < 2,
    }
    return {loss for loss, is_lost in applies.items() if is_lost}


def _spare_replicas(living: set[str], status: ClusterStatus) -> int:
    """Return how many more of these data members can acknowledge than a commit needs. Below 0, commits wait."""
    unable = {row.name for row in status.members if row.passive}
    unable |= {str(issue.member) for issue in status.issues if issue.code is IssueCode.UNFIT}
    return len(living - unable - {status.primary}) - (status.durability.required_acks or 0)


def _are_others_well(lost: dict[str, MemberRow], status: ClusterStatus) -> bool:
    """Whether replication has no problem that the lost members do not explain."""
    witnesses = {row.name for row in status.members if row.role == MemberRole.WITNESS}
    return not any(
        Topic.REPLICATION in issue.code.entry.topics and Loss.REDUNDANCY not in issue.code.entry.follows
        for issue in status.issues
        if issue.member not in lost and issue.member not in witnesses
    )


def _has_own_fault(row: MemberRow, losses: set[Loss]) -> bool:
    """Whether a running mysqld has an error that would stay. Without a primary, every receiver has one."""
    if row.mysql is None or _lacks_mysqld(row) or not row.mysql.error:
        return False
    return not (row.mysql.applier_running and Loss.PRIMARY in losses)


def _way_out(lost: dict[str, MemberRow], losses: set[Loss], status: ClusterStatus) -> str:
    """Name the one command that helps if the members do not come back."""
    see_logs = filled(LOGS, member=" ".join(lost))
    logs = Advice("If that does not help, ", see_logs)
    codes = {issue.code for issue in status.issues}
    if not (answering := [row for row in status.members if row.raft.state]):
        return Advice("The fault may also be on this machine: run ", Command("doctor"))
    if Loss.QUORUM in losses:
        return _way_out_without_quorum(answering)
    if Loss.PRIMARY in losses:
        return _way_out_without_primary(losses, codes, status) or logs
    if Loss.REQUIRED_REPLICAS in losses and IssueCode.ACKS_SHORT in codes:
        return Advice(
            "To write with fewer copies until then, and lose those writes if the primary is lost, run ",
            Command("config set durability_policy=available"),
        )
    if row := next((row for row in lost.values() if row.raft.state is None), None):
        remove = Advice(f"If {row.name} or its Raft log is lost for good, run ", REMOVE.about(row.name))
        has_logs = any(one.via for one in lost.values())  # something on that host answers
        return Steps(logs, remove) if has_logs else remove
    if any(map(while_starting, lost.values())):
        return Advice("For its progress, ", see_logs)
    return logs


def _way_out_without_quorum(answering: list[MemberRow]) -> str:
    if not any(row.should_vote for row in answering):
        return Advice(
            "Only members without a vote answer, and the others may work on without them. If the others are lost "
            "for good, see ",
            Command(f"force-members {' '.join(row.name for row in answering)} --dry-run"),
        )
    return Advice(
        "If they are only cut off, they may have a primary. If the majority is lost for good, see ",
        Command("force-members --help"),
        "; it can lose writes",
    )


def _way_out_without_primary(losses: set[Loss], codes: set[IssueCode], status: ClusterStatus) -> str:
    """Return "" if a change of primary has begun, and no command would speed it up."""
    if Loss.SPARE_REPLICAS in losses or IssueCode.DURABILITY_LOWERED in codes:
        return Advice(
            "If no failover follows and the primary is lost for good, see ",
            Command("force-members --help"),
            "; it can lose writes",
        )
    if not status.primary:
        return ""
    if status.pause or status.failover_automatic is False:
        return Advice("No failover follows by itself: to promote a replica now, run ", FAILOVER)
    return Advice("If no failover follows within a minute, run ", FAILOVER)
