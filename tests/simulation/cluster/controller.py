"""The shell of a simulated controller. Every decision is that of the production `LocalStep` or `LeaderStep`.

It applies the log at its own pace, observes and acts. Anything may happen between two of its steps: other members act,
entries are applied, it is paused or killed. Like the real observer, it ends the statements of abandoned sessions before
a new observation.
"""

from __future__ import annotations

import dataclasses
import random
from typing import TYPE_CHECKING

import msgspec

from raftctl.cluster.state import ClusterState, Phase
from raftctl.controller.watchers.replication.flusher import ANSWER_TIMEOUTS
from raftctl.migrations.log.edge import has_risen
from raftctl.planner.evidence.reports import ReportBook
from raftctl.planner.leader_step import LeaderStep
from raftctl.planner.local import actions as do
from raftctl.planner.local.actions import Action
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.planner.local.flusher import FlusherFacts
from raftctl.planner.local.step import LocalStep, Turn
from raftctl.planner.local.synced import Sync
from raftctl.planner.plans import Verdict
from raftctl.planner.primary.failsafe import Permit, Terms
from raftctl.planner.primary.lease import Lease
from raftctl.planner.view import ClusterView, Seen
from raftctl.reports.facts import Fitness, MemberReport, MySQLState
from tests.simulation.cluster.flusher import FlusherWatch
from tests.simulation.cluster.mark import HeldFile, Mark

if TYPE_CHECKING:
    from tests.simulation.cluster.mysqld import Mysqld, Transaction
    from tests.simulation.cluster.world import World


GAP_SECONDS = 1.0  # after a longer gap, this process itself was away


@dataclasses.dataclass(slots=True)
class Task:
    """A running plan.

    It is bound to the state and the start of mysqld for which it was decided."""

    actions: list[Action]
    state: ClusterState
    starts: int


class Controller:
    def __init__(self, name: str, world: World, rng: random.Random, mysqld: Mysqld | None = None) -> None:
        self.name = name
        self._world = world
        self._rng = rng
        self.mysqld: Mysqld = mysqld or world.mysqlds[name]
        self.mark = Mark(self.mysqld, world.rules)
        self.mysqld.flusher.alive = self.mysqld.flusher.can_start = world.config.flushers
        self.held_file = HeldFile()
        self.knows_login = True  # on disk: that replication has the current password
        self.terms: Terms | None = None  # on disk
        self.watchdog = Permit()
        self.looks_time_out = False  # as on an overloaded host: only the watchdog has a proof
        self.lease_until = 0.0  # as the leader has granted it; the checks use this
        self.seq = 0
        self.alive = False
        self.start()

    def start(self) -> None:
        """Start a new process, which has promised and confirmed nothing.

        It replays the log from the beginning."""
        if self.alive:
            return
        self.alive = True
        self.paused_until = 0.0
        self.applied = 0
        self.state = ClusterState()
        self.confirm_index: int | None = None
        rules = self._world.rules
        self.memory = rules.memory(self.name, self._world.now, self.held_file.load(self._world.now))
        now = self._world.now
        self.local = LocalStep(self.memory, Lease(now), now, was_primary=self.terms is not None)
        self.leading = LeaderStep(rules.decide)
        self.urgent: do.Action | None = None
        self.task: Task | None = None
        self.book = ReportBook(self._world.now)
        self.heard: dict[str, int] = {}  # the newest report's number, because the simulated network reorders reports
        self.version_since = self._world.now
        self.flusher_watch = FlusherWatch(self.mysqld.flusher, self.mark)
        self.mark.forgot_again = False
        self._sync: Sync | None = None
        self._synced_at = now

    def kill(self) -> None:
        if self.alive:
            self.alive = False
            if self.task and self.task.actions and self._rng.random() < 0.3 and self._may_run(self.task):
                self._leave_behind(self.task)

    def stop(self) -> None:
        """Stop in an orderly way."""
        if self.running and not self.mysqld.alive:
            self.mark.sync_and_remove()
        self.kill()

    @property
    def running(self) -> bool:
        return self.alive and self._world.now >= self.paused_until

    @property
    def confirmed(self) -> bool:
        return self.local.confirmed

    def answers_for(self, transaction: Transaction) -> bool:
        """Whether no failover can rely on this member and miss the transaction."""
        return self.mark.answers_for(transaction)

    def has_logged(self, transaction: Transaction) -> bool:
        """Whether its disk has the transaction outside of MySQL, as only a witness's can."""
        return False

    def _leave_behind(self, task: Task) -> None:
        """Abandon a statement that was sent.

        The server may execute it at any time, unless its session is ended."""
        if self._is_refused(task.actions[0]):
            return
        self._before_statement(task.actions[0])
        self._world.stray.append((self.name, task.starts, task.actions[0], task.state.epoch))

    def _is_refused(self, action: Action) -> bool:
        """Whether the executor finds that it must not lower `sync_relay_log` for the flusher."""
        needs_flusher = isinstance(action, do.SyncRelayLog) and action.flushed and self._world.rules.verifies_flusher
        return needs_flusher and not (self.mysqld.uses_flusher and self.mysqld.flusher.passes)

    def _before_statement(self, action: Action) -> None:
        """Write what the executor writes to its own files before it sends the statement."""
        match action:
            case do.SyncRelayLog(each_event=False, flushed=flushed):
                self.mark.write(flushed=flushed)
            case do.DiscardRelayLog():
                self.knows_login = False

    def _after_statement(self, action: Action) -> None:
        """Do what the executor does itself when mysqld has answered. An abandoned statement lacks this part."""
        match action:
            case do.StopReceiver():
                if self._world.rules.syncs_when_fenced:
                    self.mysqld.sync_relay_log()
                if self._world.rules.hangs_up:
                    flusher = self.mysqld.flusher
                    (flusher.kill if flusher.frozen else flusher.hang_up)()
            case do.MarkForgotten():
                self.mark.forget(by_failed_sync=False)
            case do.SyncRelayLog(each_event=True):
                self.mark.sync_and_remove()
                self.mark.note_role()
            case do.SetAcknowledging():
                self.mark.note_role()
            case do.CaughtUp():
                self.mark.caught_up()
            case do.PointTo():
                self.knows_login = True
            case do.Rebuild() if self.name in self._world.cloning:  # a real CLONE outlasts a look and a save
                self.memory.high_water.replaced(self.state)
                self.held_file = HeldFile(self.memory.high_water.held)

    # --- the log --------------------------------------------------------------------------------------

    def advance(self, limit: int) -> None:
        """Apply up to `limit` more committed entries."""
        for _ in range(min(limit, len(self._world.log) - self.applied)):
            before = self.state
            self.applied += 1
            self.state = self._world.state_at(self.applied)
            if self.state.version != before.version:
                self.version_since = self._world.now
            self.leading.state_changed(before, self.state, self._world.now)
            self.urgent = next(iter(self.local.state_changed(before, self.state, self._world.now).actions), self.urgent)
        if self.confirm_index is None and (index := self._world.read_index(self.name)) is not None:
            self.confirm_index = index
        self.local.confirmed = self.confirm_index is not None and self.applied >= self.confirm_index

    # --- one step -------------------------------------------------------------------------------------

    def step(self) -> None:
        """Take the next action of the running plan; without one, observe, report and plan."""
        now = self._world.now
        self.book.attend(now, gap_max=GAP_SECONDS)
        self.held_file.keep_saved(self._world.rules.to_store(self.memory.high_water), now)
        if self._world.config.flushers:
            self.flusher_watch.check(now, ANSWER_TIMEOUTS * self.state.settings.election_timeout)
        self._keep_synced(now)
        self._watch(now)
        if self.task is not None and self.task.actions:
            self._act(self.task)
            return
        if not self.mysqld.answers:
            self._mysqld_silent()
            return
        if self._world.rules.ends_stray_statements:
            self._world.stray = [s for s in self._world.stray if s[0] != self.name]
        probe = ProbeResult(self.mysqld.starts, self._world.observe(self.mysqld))
        plan = self.local.observed(self.state, probe, self.circumstances(), self.state, now)
        if self.state.phase is not Phase.UNINITIALIZED:
            self.held_file.looked_at(self.mysqld, flushed=self.mark.flushed)
        actions = list(plan.actions)
        self._world.outsiders.looked(self, actions)
        self.send()
        self.task = Task(actions, self.state, self.mysqld.starts)

    def _keep_synced(self, now: float) -> None:
        """Do what `RelayLogWatch` does, but only behind the flusher: with `memory`, safety must not depend on it.

        A sync covers only what had arrived when it began, and the controller may learn much later that it is done."""
        if self._sync is not None:
            if self._world.flusher_rng.random() < 0.3:
                self.memory.synced.sync_done(self._sync)
                self._sync, self._synced_at = None, now
        elif self.mark.flushed and now - self._synced_at >= self._world.config.sync_seconds:
            self._sync = self.memory.synced.sync_begins()
            self.mysqld.sync_relay_log()

    def _watch(self, now: float) -> None:
        """Do what has tasks of its own in a controller: the failsafe, the drain, and fencing."""
        local = self.local
        if agreement := local.terms_to_store(self.state, self.book.all_latest()):
            self.terms = agreement.terms
            local.terms.stored(agreement)
        if local.needs_look(self.state, now):
            if not self.looks_time_out:
                self.look(local.permit)
            self.look(self.watchdog)
            local.watchdog_until = self.watchdog.until
        if local.drain.since is not None and now >= local.drain.since + self._world.drain_seconds:
            local.drain.ended()
        self.urgent = self.urgent or local.overdue(self.state, now)
        if self.urgent and self._world.rules.fences_between_probes and self._rng.random() < self._world.fencing_rate:
            fence, self.urgent = self.urgent, None
            if self.mysqld.answers:
                self._world.trace(lambda: f"{self.name} does {fence} at once")
                self._carry_out(fence, Task([], self.state, self.mysqld.starts))

    def look(self, permit: Permit) -> None:
        if self.terms and self.mysqld.answers:
            permit.saw(self.terms, self._world.look_at(self.mysqld))

    def circumstances(self) -> Circumstances:
        return Circumstances(
            confirmed=self.confirmed,
            reports=self.book.all_latest(),
            password_in_use=self.knows_login,
            unsynced=self.mark.unsynced,
            forgot=self.mark.forgot,
            flushed=self.mark.flushed,
            torn=self.mark.is_suspect,
            flusher=FlusherFacts(self.flusher_watch.trouble, is_allowed=has_risen(self.state)),
            fitness=Fitness(emptied=("shop.legacy",) if self.mysqld.uuid in self._world.emptied else ()),
        )

    def _mysqld_silent(self) -> None:
        self.task = None
        state = MySQLState.DOWN
        if self.mysqld.alive:
            state = MySQLState.UNRESPONSIVE
            if self._rng.random() < 0.2 and self.state.primary != self.name:
                self.mysqld.kill()
        probe = ProbeResult(self.mysqld.starts, state=state)
        self.local.observed(self.state, probe, self.circumstances(), self.state, self._world.now)
        self.send()

    def _may_run(self, task: Task) -> bool:
        heard = self.book.all_latest()
        return self.local.turn(task.actions[0], task.state, self.state, heard, self._world.now) is Turn.RUN

    def _act(self, task: Task) -> None:
        if not self._may_run(task):
            self.task = None
            return
        action = task.actions.pop(0)
        self._world.check_gate(self, action)
        self.local.begins(action, self._world.now)
        if not self.mysqld.answers:
            if self.mysqld.alive and self._rng.random() < 0.3:
                self._leave_behind(Task([action], task.state, task.starts))
            self.task = None
            return
        if self._rng.random() < self._world.config.stray_probability:
            self._leave_behind(Task([action], task.state, task.starts))
            self.task = None
            return
        self._world.trace(lambda: f"{self.name} does {action}")
        self._carry_out(action, task)

    def _carry_out(self, action: Action, task: Task) -> None:
        now, answer = self._world.now, None
        match action:
            case do.WaitApplied(required) if self.mysqld.relay or not required <= self.mysqld.executed_set:
                self.local.done(action, task.state.epoch, now, self._world.observe(self.mysqld).backlog)
                self.task = None
                return
            case do.AskPrimary(primary):
                answer = self._world.ask_primary(self.name, primary)
                if answer is None:
                    self.local.failed(action, "no answer")
                    self.task = None
                    return
            case do.PointTo(keeps_relay_log=True) if not self.mysqld.applier_running:
                self.local.failed(action, "the applier has stopped")
                self.task = None
                return
            case do.SyncRelayLog() if self._is_refused(action):
                self.local.failed(action, "the flusher is not in use")
                self.task = None
                return
            case do.Fence() if self._rng.random() < 0.3:
                self.mysqld.go_offline()  # there was no time for the next fencing step
            case _:
                self._before_statement(action)
                self._world.carry_out(self.mysqld, action, task.state.epoch)
                self._after_statement(action)
        if isinstance(action, do.StopWriting) and (self.mysqld.running or self.mysqld.waiting):
            self.local.failed(action, "a commit is in progress")
            self.task = None
            return
        self.local.done(action, task.state.epoch, now, answer)

    # --- reports --------------------------------------------------------------------------------------

    def send(self) -> None:
        self.seq += 1
        drained = self.local.drain.drained_version(self.state)
        self._world.broadcast(msgspec.structs.replace(self.memory.report, seq=self.seq, drained_version=drained))

    def gets_lease(self, epoch: int, ttl: float) -> None:
        self.lease_until = self._world.now + ttl
        self.local.lease.asked(self.seq, self._world.now)
        self.local.lease.granted(seq=self.seq, epoch=epoch, ttl=ttl)

    def hear(self, report: MemberReport) -> None:
        if report.seq > self.heard.get(report.member, 0):
            self.heard[report.member] = report.seq
            self.book.add(report, self.state, self._world.now)
            self.local.heard(report, self.state, self._world.now)

    def decide(self, view: ClusterView) -> Verdict:
        """Run a round as the leader."""
        now, now_ms = self._world.now, self._world.now_ms()
        return self.leading.decide(self.state, view, leader=self.name, now=now, now_ms=now_ms, is_time_settled=True)

    def view(self) -> ClusterView:
        self.book.attend(self._world.now, gap_max=GAP_SECONDS)
        view = self.book.view(now=self._world.now, version_since=self.version_since, failover_since=-1e9, hung_up={})
        return msgspec.structs.replace(view, members={m: self._noticed(m, seen) for m, seen in view.members.items()})

    def _noticed(self, member: str, seen: Seen) -> Seen:
        """Report an unreachable member as one that hung up.

        Decisions must be safe even if that is wrong."""
        away = None if self._world.connected(self.name, member) else seen.age
        return msgspec.structs.replace(seen, hung_up_seconds=away)
