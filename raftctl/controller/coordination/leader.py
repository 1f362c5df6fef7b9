"""The leader: collect reports, ask `planner/leader_step.py`, propose its decision, and carry out requests."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable, Iterable
from typing import Final

import msgspec

from raftctl.cluster.codec import pack
from raftctl.cluster.commands import AnyCommand, ChangeSettings, LearnCertificate, Record, Rejection
from raftctl.cluster.events import Event
from raftctl.cluster.request_bodies import FailoverRequest, PlannedRequest, RestartRequest
from raftctl.cluster.settings.timers import asked_for, with_times
from raftctl.cluster.state import ClusterState, Phase, Settings
from raftctl.consensus.types import ChangeRefused, NotLeader
from raftctl.controller.coordination import messages
from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.coordination.messages import (
    LeaseGrant,
    MemberRequest,
    OperationResult,
    PreStop,
    Propose,
    ShowCertificate,
    WriteHistory,
    no_quorum,
    outcome_unknown,
    refused,
    rejected,
)
from raftctl.controller.log_texts import of_decision, without_durations
from raftctl.controller.process.tasks import wait_for
from raftctl.migrations.log import edge
from raftctl.planner.advised import refused_commands
from raftctl.planner.engines import rules_for
from raftctl.planner.evidence.reports import ReportBook, news
from raftctl.planner.leader_step import LeaderStep
from raftctl.planner.members.absences import end_of_stop, refuse_absence
from raftctl.planner.plans import Reshape
from raftctl.planner.prediction.fault_tolerance import predict_tolerance
from raftctl.planner.primary.controller_stop import plan_stop_switchover
from raftctl.planner.primary.lease import may_be_granted
from raftctl.planner.primary.switch_back import renewal, switch_back
from raftctl.planner.refusal import Reason, Refusal
from raftctl.planner.requests import RequestPlan, plan_request, plan_stop, plan_turn, taken_away_by
from raftctl.planner.semi_sync.absence import should_delay_stop
from raftctl.planner.semi_sync.catch_up import needs_reports
from raftctl.planner.semi_sync.sync_set import able_without
from raftctl.planner.settings.timers import refuse_change
from raftctl.planner.settings.variables import refuse_variables
from raftctl.planner.settings.zone_settings import refuse_zones
from raftctl.planner.view import ANNOUNCED_SECONDS, ClusterView
from raftctl.raftnode.raft_node import ProposalLost, RaftNode
from raftctl.reports.facts import FaultTolerance, MemberReport, MySQLState

logger = logging.getLogger(__name__)

ROUND_SECONDS_MAX: Final = 0.1  # longest pause between decisions; news and log entries end the pause at once
CALM_SECONDS_MAX: Final = 0.5  # the longest pause in a healthy cluster
TOLERANCE_SECONDS: Final = 0.25  # anybody may ask for metrics, so an answer is used again for this long
TOLERANCE_RETRY_SECONDS: Final = 10.0  # after an error, so that it does not fill the log
READ_SECONDS: Final = 2.0
RESHAPE_SECONDS: Final = 5.0
STOPPING_SECONDS: Final = 3.0  # after its last MYSQLD_STOPS, a mysqld has begun to shut down within this time
RECORD_BYTES_MAX: Final = 4000
KIND_LENGTH_MAX: Final = 50
WHY_LENGTH_MAX: Final = 900  # in characters; at four bytes each, they still fit in RECORD_BYTES_MAX
# Why a failover that is due does not begin. Each reason is written to the history once per epoch.
_FOR_HISTORY: Final = frozenset(
    {
        Reason.PAUSED,
        Reason.AUTOMATIC_OFF,
        Reason.STILL_HEARD,
        Reason.RESTARTING,
        Reason.COOLDOWN,
        Reason.LAGGING,
        Reason.PRIMARY_ALONE,
        Reason.TOO_FEW_REPLICAS,
        Reason.LACKS_REQUIRED,
        Reason.WOULD_LOSE_WRITES,
        Reason.APPLIER_STOPPED,
    }
)


class Leader:
    """Decides for the cluster while this node is the Raft leader.

    `book` has every member's latest report. `refusals` say which changes the planner last refused, and why."""

    def __init__(self, *, log: ClusterLog, raft: RaftNode, clock: Callable[[], float] = time.monotonic) -> None:
        self.book = ReportBook(clock())
        self._log = log
        self._raft = raft
        self._clock = clock
        self._leads = False
        self._current = False
        self._wake = log.watch()
        self.refusals: tuple[Refusal, ...] = ()
        self._tolerance: tuple[ClusterState, float, FaultTolerance | None] | None = None
        self._refused: tuple[ClusterState, float, dict[str, str]] | None = None
        self._recorded: set[tuple[Reason, int]] = set()
        self._why_away = ""
        self._step = LeaderStep()
        self._stopping_until: dict[str, float] = {}
        self._primary_back_by = float("-inf")
        self._granting = asyncio.Lock()  # an absence is planned only when the log has the one before it
        log.listen(self._state_changed)

    def _state_changed(self, before: ClusterState, after: ClusterState) -> None:
        if after.epoch != before.epoch:
            self._primary_back_by = float("-inf")
        self._step.state_changed(before, after, self._clock())

    def lead(self, leads: bool) -> None:
        """Start or stop making decisions. `leads`: whether this node is now the Raft leader."""
        self._leads, self._current = leads, False
        self.refusals = ()
        self._wake.set()

    def poke(self) -> None:
        """Wake the leader's decision loop now."""
        self._wake.set()

    @property
    def is_current(self) -> bool:
        """Whether this node leads and has applied all that earlier leaders committed."""
        return self._leads and self._current

    @property
    def settings(self) -> Settings:
        return self._log.state.settings

    @property
    def pace(self) -> Settings:
        """The settings by which this controller sends. While the Raft timers change, these are the faster ones."""
        return with_times(self.settings, self._log.timers.pace, self.settings.heartbeat_interval)

    def misses_primary(self) -> bool:
        """Whether the primary has not reported for two report intervals. Also works on a follower."""
        primary = self._log.state.primary
        return bool(primary) and self.book.age(primary, self._clock()) >= 2 * self.settings.report_interval

    def unheard(self, members: Iterable[str]) -> tuple[str, ...]:
        """Return those of `members` whose reports do not arrive. Also works on a follower."""
        now, deadline = self._clock(), self.settings.silence_deadline
        return tuple(sorted(name for name in members if self.book.age(name, now) >= deadline))

    def concerns_all(self, report: MemberReport) -> bool:
        """Whether `report` comes from the primary. If there is no primary, the previous and the next count.

        All reports count while a member catches up, because it judges by them whether it may skip fsyncs (R21)."""
        state = self._log.state
        if needs_reports(state, self.book.all_latest()):
            return True
        return report.member in ((state.primary,) if state.primary else (state.previous_primary, state.target))

    def attend(self) -> float:
        """Record that this process is running, and return the time. Call this regularly.

        A long gap between calls means that this process was paused. Members that seemed silent may be healthy."""
        now = self._clock()
        self.book.attend(now, gap_max=self.settings.silence_deadline / 2)
        return now

    def heard(self, report: MemberReport) -> LeaseGrant | None:
        """Store a member's report. If allowed, return a lease: the primary's time-limited right to write (rule R7)."""
        state, now, before = self._log.state, self._clock(), self.book.latest(report.member)
        self.book.add(report, state, now)
        if report.member == state.primary and _is_open(report) and not _is_open(before):
            self._primary_back_by = float("-inf")
        # Nothing urgent depends on a member without a vote, and there may be many. The next round serves them.
        is_urgent = report.member not in state.members or state.members[report.member].vote
        if self._leads and is_urgent and (before is None or self._is_news(before, report)):
            self.poke()
        if not self.is_current or report.member not in (state.primary, state.previous_primary):
            return None
        try:
            contact_age = now - self._raft.quorum_contact()
        except NotLeader:
            return None
        if not may_be_granted(state, report, contact_age=contact_age):
            return None
        return LeaseGrant(epoch=report.epoch, seq=report.seq, ttl=state.settings.lease_ttl)

    def _is_news(self, before: MemberReport, report: MemberReport) -> bool:
        """Whether the leader should decide at once, and not only in its next round."""
        if self._log.state.phase is not Phase.STEADY or report.unanswered_seconds >= self.settings.report_interval:
            return True
        deaf_seconds = self.settings.deaf_seconds
        return before.timers != report.timers or news(before, deaf_seconds) != news(report, deaf_seconds)

    def view(self) -> ClusterView:
        status = self._raft.status()
        now = self.attend()  # if this process was paused, detect that before members are judged silent
        view = self.book.view(
            now=now,
            version_since=self._log.version_since,
            failover_since=self._log.failover_since,
            hung_up=status.hung_up,
            voters=status.voters,
            learners=status.learners,
        )
        stopping = tuple(member for member, until in self._stopping_until.items() if now < until)
        return msgspec.structs.replace(
            view,
            lease_timeout=self._log.timers.lease_timeout,
            stopping=stopping,
            restarting=tuple(name for name, seen in view.members.items() if seen.has_left_on_purpose),
            primary_restarts=now < self._primary_back_by,
        )

    def fault_tolerance(self) -> FaultTolerance | None:
        """Return what the planner expects of the next faults, None if this node does not lead or cannot tell."""
        if not self.is_current:
            return None
        state = self._log.state
        if self._tolerance is None or self._tolerance[0] is not state or self._clock() >= self._tolerance[1]:
            try:
                found = predict_tolerance(state, self.view())
            except Exception:  # the rest of /v1/member and /metrics must still be served
                logger.exception("cannot work out how many failures the cluster can take")
                found = None
            self._tolerance = state, self._clock() + (TOLERANCE_SECONDS if found else TOLERANCE_RETRY_SECONDS), found
        return self._tolerance[2]

    def refused_commands(self) -> dict[str, str]:
        """Return the commands that `status` must not advise now. Only the leader can tell."""
        if not self.is_current:
            return {}
        state = self._log.state
        if self._refused is None or self._refused[0] is not state or self._clock() >= self._refused[1]:
            try:
                self._refused = state, self._clock() + TOLERANCE_SECONDS, refused_commands(state, self.view())
            except Exception:  # the rest of /v1/member must still be served
                logger.exception("cannot work out which commands would be refused")
                self._refused = state, self._clock() + TOLERANCE_RETRY_SECONDS, {}
        return self._refused[2]

    async def run(self) -> None:
        while True:
            await wait_for(self._wake, self.pause if self._leads else None)
            self._wake.clear()
            if self._leads:
                await self._decide()

    @property
    def pause(self) -> float:
        """Return the seconds until the leader decides again, if no event wakes it earlier.

        The pause is long in a healthy cluster, and short otherwise. The long pause delays no failover: the leader
        switches to the short pause as soon as it notices that the primary's reports are late, or its commits wait."""
        state, timeout = self._log.state, self.settings.election_timeout
        is_whole = state.phase is Phase.STEADY and len(state.sync_set) == len(state.data_members)
        primary = self.book.latest(state.primary)
        waits = primary is not None and primary.mysql is not None and primary.mysql.commits_wait_seconds > 0
        if is_whole and not (self.refusals or waits or self.misses_primary()):
            return min(CALM_SECONDS_MAX, timeout / 2)
        return min(ROUND_SECONDS_MAX, timeout / 10)

    async def _decide(self) -> None:
        try:
            if not self._current:
                await self._raft.read_index(READ_SECONDS)
                self._current = self._leads
            state, view = self._log.state, self.view()
            verdict = self._step.decide(
                state,
                view,
                leader=self._raft.status().leader,
                now=self._clock(),
                now_ms=self._log.now_ms(),
                is_time_settled=self._log.wall.is_settled(),
            )
            await self._record_refusals(verdict.refusals)
            self._log_why_away(state, view)
            if verdict.reshape is not None:
                await self._reshape(verdict.reshape)
            if verdict.command is not None:
                await self._propose(verdict.command)
            if verdict.successors:
                self._raft.transfer_leadership(verdict.successors)
        except (NotLeader, ProposalLost, TimeoutError) as error:
            # The next round decides again, here or on another leader.
            logger.info("decision not committed: %s", str(error) or "no majority answered in time")

    def _log_why_away(self, state: ClusterState, view: ClusterView) -> None:
        why = switch_back(state, view, rules_for(state.engine).membership_rules)
        if isinstance(why, str) and why != self._why_away:
            self._why_away = why
            if why:
                logger.info("the primary stays outside the preferred zone: %s", why)

    async def _propose(self, command: AnyCommand) -> None:
        state, now = self._log.state, self._clock()
        logger.info("proposes to %s", of_decision(command))
        outcome = await self._log.propose(command)
        if not outcome.applied:
            logger.info("the cluster rejected the proposal (%s)", outcome.rejection)
        else:
            self._step.applied(command, state, now)
        self._wake.set()

    async def _reshape(self, wanted: Reshape) -> None:
        """Change Raft's voters and learners. If Raft refuses, add the reason to `refusals`."""
        try:
            await self._raft.change_membership(wanted.voters, wanted.learners, RESHAPE_SECONDS)
        except ChangeRefused as error:
            self.refusals += (Refusal(Reason.RAFT_REFUSED, str(error)),)
            return
        logger.info("Raft's voters: %s; learners: %s", ", ".join(wanted.voters), ", ".join(wanted.learners) or "none")
        self._wake.set()

    async def _record_refusals(self, refusals: tuple[Refusal, ...]) -> None:
        before = {without_durations(r.text) for r in self.refusals if r.reason is not Reason.RAFT_REFUSED}
        self.refusals = refusals
        for refusal in refusals:
            if without_durations(refusal.text) not in before:
                logger.warning("waiting: %s (%s)", refusal.text, refusal.reason.value)
        state = self._log.state
        for refusal in refusals:
            key = (refusal.reason, state.epoch)
            if refusal.reason in _FOR_HISTORY and state.primary and key not in self._recorded:
                self._recorded.add(key)
                record = Record(kind=Event.HELD_BACK, member=state.primary, epoch=state.epoch, why=refusal.text)
                await self._log.propose(record)

    # --- requests --------------------------------------------------------------------------------------

    async def serve(self, member: str, request: MemberRequest) -> OperationResult:
        """Carry out a request that `member` makes for itself. Raises the same errors as `carry_out`."""
        match request:
            case WriteHistory(record):
                return await self.commit(_signed(record, member))
            case Propose(command):
                return await self.commit(msgspec.structs.replace(command, member=member, by=member))
            case ShowCertificate(certificate):
                return await self.commit(LearnCertificate(member=member, certificate=certificate))
            case messages.TURN_TO_STOP:
                async with self._granting:
                    await self._end_stops()
                    return await self._follow(plan_turn(self._log.state, self.view(), member))
            case messages.CONTROLLER_STOPS:
                await self._end_stops()
                return await self._follow(plan_stop_switchover(self._log.state, self.view(), member))
            case PreStop():  # MYSQLD_STOPS
                await self._end_stops()
                if self._log.state.primary not in ("", member):
                    return refused([self._replica_stops(member)])
                return await self._follow(self._primary_stops(member))

    def _primary_stops(self, member: str) -> RequestPlan | list[Refusal]:
        state, view = self._log.state, self.view()
        plan = plan_stop(state, view, member)
        replicas_are_heard = all(view.report(state, replica) for replica in state.sync_set)
        replicas_are_down = replicas_are_heard and state.primary == member and not able_without(state, view, member)
        if isinstance(plan, list) and replicas_are_down:
            self._primary_back_by = self._clock() + ANNOUNCED_SECONDS
        return plan

    def _replica_stops(self, member: str) -> Refusal:
        """Let the next rounds do without this replica. It asks again while the answer is CHANGE_UNDER_WAY."""
        self._stopping_until[member] = self._clock() + STOPPING_SECONDS
        self.poke()
        if should_delay_stop(self._log.state, self.view(), member):
            return Refusal(Reason.CHANGE_UNDER_WAY, f"commits still wait for {member}", member)
        return Refusal(Reason.NOT_PRIMARY, f"{member} is not the primary", member)

    async def carry_out(self, request: PlannedRequest, *, dry_run: bool = False) -> OperationResult:
        """Carry out an operator's request. Raises NotLeader, ProposalLost, TimeoutError."""
        if not (name := taken_away_by(request)):
            return await self._plan_and_follow(request, dry_run=dry_run)
        async with self._granting:
            result = await self._plan_and_follow(request, dry_run=dry_run)
        # An entry whose proposal had timed out may have been committed after the plan, but before this announcement.
        is_announced = result.applied and isinstance(request, RestartRequest)
        refusal = refuse_absence(self._log.state, self.view(), name) if is_announced else None
        return refused([refusal]) if refusal else result

    async def _plan_and_follow(self, request: PlannedRequest, *, dry_run: bool) -> OperationResult:
        await (self._catch_up() if isinstance(request, FailoverRequest) else self._end_stops())
        return await self._follow(plan_request(self._log.state, self.view(), request), dry_run=dry_run)

    async def _end_stops(self) -> None:
        """Bring the log up to date, so that no request is refused for a member that has just come back."""
        await self._catch_up()
        for _ in self._log.state.members:
            if (end := end_of_stop(self._log.state, self.view(), self._log.now_ms())) is None:
                return
            await self._log.propose(end)

    async def _follow(self, plan: RequestPlan | list[Refusal], *, dry_run: bool = False) -> OperationResult:
        if isinstance(plan, list):
            return refused(plan)
        if plan.command is not None and edge.needs_upgrade(self._log.state, plan.command):
            return rejected(Rejection.NEEDS_UPGRADE)
        if dry_run or plan.command is None:
            return OperationResult(applied=False, plan=plan.steps, target=plan.target)
        return msgspec.structs.replace(await self.commit(plan.command), target=plan.target)

    async def commit(self, command: AnyCommand) -> OperationResult:
        """Commit `command` directly to the Raft log. Raises NotLeader, ProposalLost, TimeoutError."""
        await self._catch_up()
        result = await commit(self._log, command)
        self._wake.set()
        return result

    async def _catch_up(self) -> None:
        """On a new leader, wait until the committed entries of earlier leaders are applied."""
        if not self._current:
            await self._raft.read_index(READ_SECONDS)


def _is_open(report: MemberReport | None) -> bool:
    return report is not None and report.mysql is not None and report.mysql.state is MySQLState.PRIMARY


def _signed(record: Record, member: str) -> Record:
    """Return the record with `member` as its author, shortened if it is too long for an entry of the history."""
    if len(pack(record)) > RECORD_BYTES_MAX:
        kind, why = record.kind[:KIND_LENGTH_MAX], record.why[:WHY_LENGTH_MAX] + "..."
        record = msgspec.structs.replace(record, kind=kind, why=why, detail={})
    return msgspec.structs.replace(record, by=member)


async def commit(log: ClusterLog, command: AnyCommand) -> OperationResult:
    """Carry out the command. Raises NotLeader, ProposalLost and TimeoutError."""
    state = log.state
    if isinstance(command, ChangeSettings):
        if refusals := refuse_change(state, command.settings) or refuse_zones(state, command.settings):
            return refused(refusals)
        if refusals := refuse_variables(state, command.settings):
            return refused(refusals)
        if not command.chosen and (command.replaces, command.settings) == (state.settings_number, asked_for(state)):
            command = renewal(state, by=command.by) or command
    if rejection := (await log.propose(command)).rejection:
        return rejected(rejection)
    return OperationResult(applied=True, index=log.applied_index)


async def result_of(running: Awaitable[OperationResult]) -> OperationResult:
    """Turn the errors of a request to `Leader` into its result."""
    try:
        return await running
    except (NotLeader, ProposalLost) as error:
        return no_quorum(str(error))
    except TimeoutError:
        return outcome_unknown("no majority of the controllers confirmed it in time")
