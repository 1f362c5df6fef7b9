"""The simulated cluster.

It has members, the log, the network, clients, faults, and checkers of the safety rules.

One seed is one run: first faults, then a time in which the cluster must recover by itself. The log stands for Raft: its
entries are ordered and never lost once committed, and each member applies them at a random time.
"""

from __future__ import annotations

import dataclasses
import itertools
import math
import random
from collections.abc import Callable, Iterator, Mapping
from typing import Any

import msgspec

from raftctl.cluster import commands as c
from raftctl.cluster.apply import apply
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState, Engine, Member, MemberRole, Phase
from raftctl.migrations.log.edge import has_risen
from raftctl.planner import semi_sync
from raftctl.planner.evidence.high_water import Held, HighWater
from raftctl.planner.local import actions as do
from raftctl.planner.local import witness_log
from raftctl.planner.local.actions import Action
from raftctl.planner.local.memory import Memory
from raftctl.planner.plans import LocalContext, LocalPlan, Verdict
from raftctl.planner.primary.failsafe import Look, Receiver
from raftctl.planner.primary.lease import may_be_granted
from raftctl.planner.semi_sync.leader import decide
from raftctl.planner.semi_sync.local import decide_local, decide_start, promised_epoch
from raftctl.planner.semi_sync.replica import holdings
from raftctl.planner.semi_sync.switchover import request_failover, request_switchover
from raftctl.planner.view import ClusterView
from raftctl.reports.facts import MemberReport
from raftctl.reports.observation import MySQLObservation
from tests.simulation.cluster.controller import Controller
from tests.simulation.cluster.faults import Config, Faults
from tests.simulation.cluster.haste import Haste
from tests.simulation.cluster.mysqld import Dump, Mysqld, Transaction, Violation
from tests.simulation.cluster.outsiders import Outsiders
from tests.simulation.cluster.promise import TwoDisks
from tests.simulation.cluster.setbacks import Operator, Setbacks
from tests.simulation.cluster.zone_checks import acknowledgers, check_not_passive
from tests.support.builders.settings import some_settings

TICK = 0.25  # seconds of virtual time
HEAL_TICKS_MAX = 600


Script = Callable[["World"], Iterator[None]]  # causes faults; one tick passes at each yield


class Rules:
    """The production decisions, as the model calls them.

    A mutation overrides one of them."""

    ends_stray_statements = True
    open_is_verified = True
    rebuild_renews_uuid = True
    locks_accounts = True
    writes_mark = True
    fences_between_probes = True
    syncs_before_unmarking = True
    syncs_when_fenced = True
    syncs_before_replying = True
    verifies_flusher = True
    hangs_up = True

    def apply(self, state: ClusterState, command: c.AnyCommand, index: int) -> ClusterState:
        return apply(state, command, index)[0]

    def decide(self, state: ClusterState, view: ClusterView) -> Verdict:
        return decide(state, view)

    def decide_local(self, state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> LocalPlan:
        return decide_local(state, me, seen, context)

    def promised_epoch(self, state: ClusterState, me: str, seen: MySQLObservation, context: LocalContext) -> int:
        return promised_epoch(state, me, seen, context)

    def answer(self, seen: MySQLObservation) -> GTIDSet:
        """Return what a primary answers to AskPrimary."""
        return holdings(seen)

    def has_gone_back(self, held: Held, seen: MySQLObservation) -> bool:
        return held.is_lost_in(seen)

    def to_store(self, high_water: HighWater) -> Held:
        return high_water.to_store

    needs_lease = True
    describe = staticmethod(semi_sync.describe)
    proven_acks = staticmethod(semi_sync.proven_acks)

    # Rule R26.
    syncs_log_first = True
    confirms_before_accepting = True
    accepts = staticmethod(witness_log.accepts)
    current_mark = staticmethod(witness_log.current)
    damaged_mark = staticmethod(witness_log.damaged)
    opened_mark = staticmethod(witness_log.opened)
    decide_start = staticmethod(decide_start)

    def start_of_log(self, replicated: GTIDSet | None, kept: GTIDSet) -> GTIDSet:
        """Return what `Shipper._open` offers."""
        return kept if replicated is None else replicated & kept

    def memory(self, me: str, now: float, held: Held) -> Memory:
        return Memory(me, now, held=held, rules=lambda _: self)


class World:
    """The cluster.

    `rules` may break a rule on purpose. `focus` replaces values that the seed drew for `Config`."""

    def __init__(self, seed: int, *, rules: Rules | None = None, focus: Mapping[str, Any] | None = None) -> None:
        self.rng = random.Random(seed)
        self.power_rng = random.Random(f"power {seed}")  # its own, so that a seed's other faults do not depend on it
        self.flusher_rng = random.Random(f"flusher {seed}")
        self.config = dataclasses.replace(Config.drawn(self.rng, self.power_rng, self.flusher_rng), **(focus or {}))
        self.rules = rules or Rules()
        shell = random.Random(f"shell {seed}")
        self.drain_seconds = shell.choice((0.0, 0.0, 0.5, 3.0))  # until the last session of a switchover has gone
        self.fencing_rate = shell.choice((1.0, 0.1))  # no acknowledged write may depend on prompt fencing
        self.now = 0.0
        self.lines: list[str] | None = None
        self.log: list[c.AnyCommand] = []
        self._states = [ClusterState()]
        names = [f"db{i + 1}" for i in range(self.config.members)]
        self.mysqlds = {n: Mysqld(n, f"{n}:3306", self._acknowledged) for n in names}
        self.controllers: dict[str, Controller] = {}
        self.controllers = {n: Controller(n, self, self.rng) for n in names}
        self.cut: set[frozenset[str]] = set()
        self.apply_rate = dict.fromkeys(names, self.config.apply_rate)
        self.receive_rate = dict.fromkeys(names, self.config.receive_rate)
        self.leader = ""
        self._leaderless_until = 0.0
        self._messages: list[tuple[float, str, str, MemberReport]] = []
        self._acks: list[tuple[float, Dump, str, int]] = []
        self._pending: list[tuple[float, c.AnyCommand]] = []
        self.cloning: dict[str, tuple[float, str]] = {}
        self.stray: list[tuple[str, int, Action, int]] = []
        self._content = itertools.count(1)
        self.acknowledged: list[Transaction] = []
        self._not_yet_required: list[Transaction] = []
        self._newest_open = 0
        self._opened: dict[str, int] = {}
        self._promised: dict[str, int] = {}
        self._haste = Haste(self)
        self.two_disks = TwoDisks(self)
        self.outsiders = Outsiders(self, seed)
        self.setbacks = Setbacks(self, seed)
        self.operator = Operator(self)
        self.emptied: set[str] = set()  # the server UUIDs of the copies that lack a table's rows. A rebuild cures that
        self.actions_seen: set[str] = set()
        self.writes = True
        self.healing = False
        self._initialize(names)

    def _initialize(self, names: list[str]) -> None:
        members = tuple(
            Member(name=n, role=MemberRole.DATA, raft=f"{n}:1", api=f"{n}:2", mysql=f"{n}:3306") for n in names
        )
        self.commit(
            c.InitCluster(
                cluster="model",
                engine=Engine.SEMI_SYNC,
                members=members,
                settings=some_settings(
                    durability="async" if self.config.acks == 0 else str(self.config.acks),
                    durability_policy="available" if self.config.available else "strict",
                    acknowledge_from=self.config.acknowledge_from,
                ),
                primary=names[0],
                required_gtids=GTIDSet(),
                sync_set=tuple(names),
                required_acks=self.config.acks,
            )
        )

    # --- the log --------------------------------------------------------------------------------------

    @property
    def state(self) -> ClusterState:
        """The committed state. Perhaps no member has applied it yet."""
        return self._states[-1]

    def state_at(self, index: int) -> ClusterState:
        return self._states[index]

    def now_ms(self) -> int:
        """Return the cluster's time. It stands still unless a world dates its commands, so nothing expires."""
        return 0

    def commit(self, command: c.AnyCommand) -> None:
        before = self.state
        self.log.append(command)
        state = self.rules.apply(before, command, len(self.log))
        self._states.append(state)
        self.trace(
            lambda: (
                f"log {len(self.log)}: {_brief(command)}"
                + (" REJECTED" if state is before else f" -> {state.phase} e{state.epoch} {state.primary or '-'}")
                + f" S={','.join(state.sync_set)} locked={','.join(state.locked)}"
                + f" passive={','.join(state.passive)} k={state.required_acks}/{state.source_acks}"
            )
        )
        if isinstance(command, c.Promote) and state is not before:
            self._check_whole(before, command.target)
        self.operator.note(before, state)
        self.check_acknowledged_held()

    def _check_whole(self, before: ClusterState, target: str) -> None:
        if self.mysqlds[target].uuid in self.emptied and target != before.last_primary and not before.accepts_loss:
            raise Violation("lost-rows", f"{target} is promoted, although it lacks the rows of a table")

    def read_index(self, member: str) -> int | None:
        """Return the commit index that a leader with a majority tells this member."""
        if self.leader and self.reachable(member, self.leader) and self._has_quorum(self.leader):
            return len(self.log)
        return None

    def _has_quorum(self, name: str) -> bool:
        there = sum(
            1 for n, other in self.controllers.items() if n == name or (other.running and self.reachable(name, n))
        )
        return self.controllers[name].running and there > len(self.controllers) // 2

    def _elect(self) -> None:
        if self.leader and self._has_quorum(self.leader) and self.rng.random() > 0.01:
            return
        if self.leader:
            self.leader, self._leaderless_until = "", self.now + self.rng.choice((0.0, 0.5, 1.0))
        if self.now < self._leaderless_until:
            return
        able = [n for n in self.controllers if self._has_quorum(n)]
        if able:
            self.leader = self.rng.choice(able)
            controller = self.controllers[self.leader]
            controller.advance(len(self.log))  # the first entry of its term commits all earlier ones
            self.trace(lambda: f"{self.leader} leads")

    def _lead(self) -> None:
        if not self.leader:
            return
        controller = self.controllers[self.leader]
        if not controller.running:
            return
        controller.advance(len(self.log))
        self._grant_lease(controller.state)
        if len(self._pending) > 2:
            return
        command = self.decide(controller).command
        if command is None and not self.healing and self.rng.random() < self.config.request_rate:
            command = self._request(controller)
        if command is not None:
            delay = self.rng.choice((0.0, 0.0, self.config.proposal_delay_max))
            self._pending.append((self.now + delay, command))

    def _grant_lease(self, state: ClusterState) -> None:
        age = 0.0 if self._has_quorum(self.leader) else math.inf
        for one in self.controllers.values():
            is_heard = one.running and self.reachable(self.leader, one.name)
            if is_heard and may_be_granted(state, one.memory.report, contact_age=age):
                one.gets_lease(state.epoch, state.settings.lease_ttl)

    def decide(self, leader: Controller) -> Verdict:
        verdict = leader.decide(leader.view())
        self._haste.check(leader, verdict.command)
        return verdict

    def propose(self, command: c.AnyCommand) -> None:
        self._pending.append((self.now, command))

    def acknowledge_from(self, where: str) -> None:
        """Propose to change the setting."""
        state = self.state
        settings = msgspec.structs.replace(state.settings, acknowledge_from=where)
        self.propose(c.ChangeSettings(replaces=state.settings_number, settings=settings))

    def _request(self, controller: Controller) -> c.AnyCommand | None:
        target = self.rng.choice(("", *self.mysqlds))
        ask = request_switchover if self.rng.random() < 0.8 else request_failover
        answer = ask(controller.state, controller.view(), target=target, by="somebody")
        return None if isinstance(answer, list) else answer

    # --- the network ----------------------------------------------------------------------------------

    def reachable(self, a: str, b: str) -> bool:
        return a == b or frozenset((a, b)) not in self.cut

    def passes(self, sender: str, to: str) -> bool:
        """Whether data arrive on a connection that is open already."""
        return self.reachable(sender, to)

    def broadcast(self, report: MemberReport) -> None:
        if report.fenced_epoch:
            self._promised[report.member] = report.fenced_epoch
        for name in self.controllers:
            if self.rng.random() < 0.05 and not self.healing:
                continue
            delay = 0.0 if self.rng.random() < 0.9 else self.rng.choice((0.25, 1.0, 4.0))
            for _ in range(2 if self.rng.random() < 0.02 else 1):
                self._messages.append((self.now + delay, report.member, name, report))

    def _deliver(self) -> None:
        messages, self._messages = self._messages, []
        for at, sender, to, report in messages:
            if at > self.now:
                self._messages.append((at, sender, to, report))
            elif self.passes(sender, to) and self.controllers[to].running:
                self.controllers[to].hear(report)
        self._deliver_acks()
        pending, self._pending = self._pending, []
        for when, command in pending:
            if when > self.now:
                self._pending.append((when, command))
            elif self.leader and self.rng.random() < 0.95:
                before, leading = self.state, self.controllers[self.leader].leading
                self.commit(command)
                if self.state.version != before.version:
                    leading.applied(command, before, self.now)

    def connected(self, a: str, b: str) -> bool:
        """Whether the controllers' connection is open, even if one of them is paused."""
        return self.controllers[b].alive and self.reachable(a, b)

    def _deliver_acks(self) -> None:
        """Deliver acknowledgements.

        If the connection is gone, each was either read before or is lost."""
        acks, self._acks = self._acks, []
        for at, dump, member, position in acks:
            source = dump.source
            gone = self.mysqlds[member].dump is not dump
            if source.starts != dump.source_starts or not source.alive or (gone and self.rng.random() < 0.5):
                continue
            if at > self.now or source.frozen or not self.passes(member, source.name):
                self._acks.append((at, dump, member, position))
            else:
                source.acknowledge(member, position)

    # --- effects --------------------------------------------------------------------------------------

    def ask_primary(self, me: str, primary: str) -> GTIDSet | None:
        mysqld = self.mysqlds[primary]
        if not mysqld.answers or not self.reachable(me, primary) or self._has_gone_back(mysqld):
            return None
        return self.rules.answer(self.observe(mysqld))

    def observe(self, mysqld: Mysqld) -> MySQLObservation:
        dumps = [dump for m in self.mysqlds.values() if (dump := m.dump or m.flusher.connection)]
        mine = [d for d in dumps if d.source is mysqld and d.source_starts == mysqld.starts and d.acknowledging]
        donates = any(donor == mysqld.name for _, donor in self.cloning.values())
        return mysqld.observe(now=self.now, clients=len(mine), donates=donates)

    def look_at(self, mysqld: Mysqld) -> Look:
        """Return what the failsafe sees. A replica's host confirms bytes whenever a heartbeat has reached it."""
        receivers = [
            Receiver(one.uuid, dump.acknowledging, one.name.encode(), int(100 * (at or 0)))
            for one in self.mysqlds.values()
            for dump, at in (
                (one.flusher.connection, one.flusher.confirmed_at),
                (None if one.uses_flusher else one.dump, one.heard_at),
            )
            if dump and (dump.source, dump.source_starts) == (mysqld, mysqld.starts)
        ]
        return Look(self.now, mysqld.wait_for, [*receivers, *(Receiver(name, True) for name in mysqld.readers)])

    def carry_out(self, mysqld: Mysqld, action: Action, epoch: int) -> None:
        """Apply the action's effect to mysqld."""
        self.actions_seen.add(type(action).__name__)
        match action:
            case do.StopReceiver():
                mysqld.stop_receiver()
            case do.StartReceiver():
                mysqld.start_receiver()
            case do.StartApplier():
                mysqld.start_applier()
            case do.ForgetSource():
                mysqld.forget_source()
            case do.PointTo(primary, keeps_relay_log, flusher):
                mysqld.point_to(self.mysqlds[primary], keeps_relay_log=keeps_relay_log, flusher=flusher)
            case do.DiscardRelayLog():
                mysqld.discard_relay_log()
            case do.SyncRelayLog(each_event):
                mysqld.from_memory = not each_event
            case do.SetAcknowledging(on):
                mysqld.set_acknowledging(on)
            case do.BecomeSource(acks):
                mysqld.become_source(acks)
            case do.RaiseAcks(acks):
                mysqld.wait_for = max(mysqld.wait_for, acks)
            case do.DisconnectReaders(sessions):
                mysqld.readers = {name: one for name, one in mysqld.readers.items() if one.session not in sessions}
            case do.SourceOff():
                mysqld.become_source(0)
            case do.LockAccounts(members):
                self.lock_accounts(mysqld, members)
            case do.EnableWrites(acks):
                if mysqld.wait_for == acks or not self.rules.open_is_verified:
                    mysqld.open()
                    self._writable(mysqld, epoch)
            case do.FlushPendingAcks():
                mysqld.flush_pending_acks(next(self._content))
            case do.DisableOfflineMode():
                mysqld.offline = False
            case do.StopWriting():
                if mysqld.closing and self.rng.random() < 0.3:
                    mysqld.stop_writing_timed_out()
                else:
                    mysqld.stop_writing()
            case do.Fence():
                mysqld.fence()
            case do.Rebuild(donor) if self.mysqlds[donor].relay:
                pass  # a CLONE copies no relay log, so the donor must apply it first
            case do.Rebuild(donor) if self._has_lost_required(self.mysqlds[donor]):
                pass  # the rebuilder refuses such a donor
            case do.Rebuild(donor) if self._has_gone_back(self.mysqlds[donor]):
                pass  # its controller refuses
            case do.Rebuild(donor):
                self.two_disks.destroyed(mysqld)
                mysqld.wipe(renew_uuid=self.rules.rebuild_renews_uuid)
                self.cloning[mysqld.name] = (self.now + self.rng.choice((0.5, 3.0)), donor)
            case do.CaughtUp() | do.MarkForgotten():
                pass  # they change only the controller's mark
            case do.WaitApplied() | do.AskPrimary() | do.KeepAccounts() | do.CheckAccounts():
                pass
            case do.FreeApplier() | do.FreeAccounts() | do.FreeWriters() | do.EndQueries() | do.KeepSettings():
                pass  # the model has no such locks and settings
            case _:
                raise AssertionError(action)

    def _has_gone_back(self, mysqld: Mysqld) -> bool:
        held = self.controllers[mysqld.name].memory.high_water.held
        return mysqld.answers and self.rules.has_gone_back(held, self.observe(mysqld))

    def _has_lost_required(self, mysqld: Mysqld) -> bool:
        lacking = self.state.required_gtids - mysqld.executed_set
        return any(lacking.has(*t.gtid) for t in self.setbacks.taken)

    def cut_power(self, name: str, *, keep: int = 0, tears: bool = False) -> None:
        """End the host's mysqld and controller, as in `Mysqld.lose_power`."""
        self.trace(lambda: f"FAULT {name} loses power and {len(self.mysqlds[name].unsynced[keep:])} transactions")
        self.two_disks.loses_power(name)
        self.mysqlds[name].lose_power(keep, tears=tears)
        self.controllers[name].kill()
        self.setbacks.write_off_extinct()

    def boot(self, name: str) -> None:
        self.controllers[name].start()
        self.start_mysqld(name)

    def start_mysqld(self, name: str) -> None:
        if name not in self.cloning:
            self.mysqlds[name].start()

    def lock_accounts(self, mysqld: Mysqld, members: tuple[str, ...]) -> None:
        if self.rules.locks_accounts:
            mysqld.lock_accounts(members)

    def _finish_clones(self) -> None:
        for name, (at, donor) in list(self.cloning.items()):
            if at > self.now:
                continue
            source = self.mysqlds[donor]
            works = source.answers and self.reachable(name, donor)
            if works and source.waiting:
                continue  # InnoDB waits for prepared transactions
            del self.cloning[name]
            if works:
                self.cloned(name, source)
            self.mysqlds[name].start()

    def cloned(self, name: str, donor: Mysqld) -> None:
        self.mysqlds[name].cloned_from(donor)

    def _work_of_mysqld(self, mysqld: Mysqld) -> None:
        if mysqld.flusher.connection is not None:
            self._work_of_flusher(mysqld, mysqld.flusher.connection)
        if not mysqld.answers:
            return
        hears = (lambda me, source: self.passes(source, me)) if mysqld.dump else self.reachable
        mysqld.hear(hears, self.now)
        if self.rng.random() < self.receive_rate[mysqld.name]:
            before = len(mysqld.relay)
            source = mysqld.channel
            dump = mysqld.receive(hears, self.rng.randint(1, 4))
            if source is not None and len(mysqld.relay) > before:
                self._check_promise(mysqld, source)
            if dump is not None:
                if dump.source.waiting:
                    check_not_passive(self.state, mysqld.name, dump.source.name)
                if not mysqld.uses_flusher:
                    self._send_reply(mysqld, dump, dump.position)
                elif any(commit.position <= dump.position for commit in dump.source.waiting):
                    mysqld.flusher.reply = dump.position  # a source asks for no reply to what it has committed
                    self._work_of_flusher(mysqld, dump)
        for _ in range(3):
            if self.rng.random() < self.apply_rate[mysqld.name]:
                mysqld.apply()
        mysqld.settle()

    def _work_of_flusher(self, mysqld: Mysqld, dump: Dump) -> None:
        flusher, source = mysqld.flusher, dump.source
        if not source.alive or source.starts != dump.source_starts or mysqld.name in source.gone:
            flusher.hang_up()
            return
        if flusher.passes and flusher.reply is not None and self.flusher_rng.random() < 0.7:
            if self.rules.syncs_before_replying:
                mysqld.sync_relay_log()
            self._send_reply(mysqld, dump, flusher.reply)
            flusher.reply = None
        if flusher.passes and (mysqld.dump is not dump or not mysqld.alive):
            flusher.hang_up()
        elif source.answers and self.passes(source.name, mysqld.name):
            flusher.confirmed_at = self.now
            self._check_promise(mysqld, source)

    def _send_reply(self, mysqld: Mysqld, dump: Dump, position: int) -> None:
        delay = self.rng.choice((0.25, 2.0)) if self.rng.random() < self.config.ack_delay_rate else 0.0
        self._acks.append((self.now + delay, dump, mysqld.name, position))

    def _work_of_clients(self, mysqld: Mysqld) -> None:
        if self.writes and mysqld.writable and mysqld.running < 3 and self.rng.random() < 0.5:
            mysqld.begin()
        if mysqld.running and (self.healing or self.rng.random() < self.config.statement_rate):
            transaction = mysqld.progress(next(self._content))
            if transaction:
                self.trace(lambda: f"{mysqld.name} logs {transaction.uuid[:8]}:{transaction.number}")
                self._check_quiet(mysqld, transaction)

    # --- time -----------------------------------------------------------------------------------------

    def tick(self) -> None:
        self.now += TICK
        work: list[Callable[[], None]] = [self._deliver, self._lead, self._finish_clones, self._do_stray]
        work += [self.outsiders.work] if self.config.outsiders else []
        for mysqld in self.mysqlds.values():
            work.append(lambda m=mysqld: self._work_of_mysqld(m))
            work.append(lambda m=mysqld: self._work_of_clients(m))
        for controller in self.controllers.values():
            if controller.running:
                work += [lambda x=controller: self._work_of_controller(x)] * self.rng.randint(
                    1, self.config.controller_steps
                )
            else:
                work.append(lambda x=controller: self._watchdog(x))
        self.rng.shuffle(work)
        self._haste.tick()
        self._elect()
        for task in work:
            task()
        self.check_acknowledged_held()

    def _work_of_controller(self, controller: Controller) -> None:
        if controller.running:
            if self.rng.random() < 0.5:
                controller.advance(self.rng.choice((1, 1, 2, 10)))
            controller.step()

    def _watchdog(self, controller: Controller) -> None:
        """Let the watchdog fence at some time if the controller does not renew the lease."""
        controller.look(controller.watchdog)
        until = max(controller.lease_until, controller.watchdog.until)
        if controller.mysqld.writable and self.now > until and self.rng.random() < 0.1:
            controller.mysqld.fence()

    def _do_stray(self) -> None:
        """Execute a statement whose session was abandoned."""
        if not self.stray or self.rng.random() > 0.1:
            return
        name, starts, action, epoch = self.stray.pop(self.rng.randrange(len(self.stray)))
        mysqld = self.mysqlds[name]
        if mysqld.answers and mysqld.starts == starts and not isinstance(action, do.Rebuild):
            self.trace(lambda: f"{name} did {action} late")
            self.carry_out(mysqld, action, epoch)

    def trace(self, text: Callable[[], str]) -> None:
        if self.lines is not None:
            self.lines.append(f"{self.now:7.2f} {text()}")

    # --- checkers -------------------------------------------------------------------------------------

    def _acknowledged(self, mysqld: Mysqld, transaction: Transaction) -> None:
        self.trace(lambda: f"{mysqld.name} acknowledges {transaction.uuid[:8]}:{transaction.number}")
        self.acknowledged.append(transaction)
        self._not_yet_required.append(transaction)
        self.two_disks.acknowledged(mysqld, transaction)
        outdated = self._opened.get(mysqld.name, 0) < self._newest_open
        # Some last acknowledgements may have been on their way. Transactions that the newer primary had are not lost.
        if self.config.acks and outdated and not self.state.required_gtids.has(*transaction.gtid):
            raise Violation("old-primary", f"{mysqld.name} acknowledged {transaction} after a newer primary opened")

    def write_off(self, is_lost: Callable[[Transaction], bool]) -> None:
        """Stop expecting these acknowledged writes."""
        self.acknowledged = [t for t in self.acknowledged if not is_lost(t)]
        self._not_yet_required = [t for t in self._not_yet_required if not is_lost(t)]

    def _writable(self, mysqld: Mysqld, epoch: int) -> None:
        """Check a server that becomes writable as primary of `epoch`."""
        self._opened[mysqld.name] = epoch
        if epoch < self._newest_open:
            return  # an old primary, which is harmless as long as it acknowledges nothing
        self._newest_open = epoch
        if not self.config.acks:
            return
        for transaction in self.acknowledged:
            if mysqld.executed.get(transaction.gtid) != transaction.content:
                raise Violation("lost-write", f"{mysqld.name} opens in epoch {epoch} without {transaction}")

    def check_gate(self, controller: Controller, action: Action) -> None:
        """Nothing opens against what its own controller knows by now."""
        state = controller.state
        may_write = state.primary == controller.name and self.now < controller.lease_until
        if isinstance(action, do.EnableWrites) and not may_write:
            raise Violation("gate", f"{controller.name} opens without being the primary with a lease")
        if isinstance(action, do.PointTo) and action.flusher and not has_risen(controller.task.state):
            raise Violation(
                "gate", f"{controller.name} uses its flusher, although a leader may take received for synced"
            )
        if isinstance(action, do.StartReceiver) and state.phase is Phase.FAILOVER:
            channel = self.observe(controller.mysqld).channel
            source = channel.source_host if channel else ""
            if source == state.previous_primary or self._promised.get(source, 0) < state.epoch:  # rule R25
                raise Violation("gate", f"{controller.name} starts receiving in a failover, from no fenced replica")

    def _check_promise(self, mysqld: Mysqld, source: Mysqld) -> None:
        state = self.state
        promised = state.phase is Phase.FAILOVER and self._promised.get(mysqld.name) == state.epoch
        if promised and source.name == state.previous_primary:
            raise Violation("promise", f"{mysqld.name} reported fenced for {state.epoch} and receives")

    def _check_quiet(self, mysqld: Mysqld, transaction: Transaction) -> None:
        state = self.state
        was_primary = state.previous_primary == mysqld.name and not state.primary
        if was_primary and self._promised.get(mysqld.name) == state.epoch:
            raise Violation("promise", f"{mysqld.name} reported quiet for {state.epoch} and logs {transaction}")

    def check_acknowledged_held(self) -> None:
        """Check rules R6 and R13.

        Acknowledged writes must be in the required GTIDs, or on at least k of the acknowledgers. A member
        that has forgotten counts, because no failover relies on it. Memory counts only where a mark is on disk.
        No number of copies is promised for a write that somebody has taken from a member (rule R16)."""
        state = self.state
        if not self.config.acks:
            return
        self.two_disks.check()
        self._not_yet_required = [t for t in self._not_yet_required if not state.required_gtids.has(*t.gtid)]
        replicas = acknowledgers(state)
        for transaction in self._not_yet_required:
            holders = sum(self.controllers[m].answers_for(transaction) for m in replicas)
            if holders < state.required_acks and transaction not in self.setbacks.taken:
                raise Violation("ack-set", f"{transaction} is on {holders} of {replicas}")

    # --- a run ----------------------------------------------------------------------------------------

    def faults(self) -> Faults:
        return Faults(self)

    def wanted_acks(self) -> int:
        return self.config.acks

    def run(self, script: Script | None = None) -> None:
        """Run random or scripted faults, then let the cluster recover. Raises Violation."""
        faults = self.faults()
        steps = script(self) if script else itertools.repeat(None, self.config.ticks)
        for _ in steps:
            if script is None:
                faults.tick()
            self.tick()
            if self.now > 1000:
                raise AssertionError("the script never ends")
        faults.heal()
        self.healing = True
        writing_until = self.now + 5
        for _ in range(HEAL_TICKS_MAX):
            self.tick()
            faults.keep_alive()
            if self.config.has_operator:
                self.operator.work()
            if self.writes and self.now > writing_until:
                self.writes = False
                faults.break_connections()  # no later write replaces the acknowledgements that are lost here
            if not self.writes and self.unhealed() == "":
                break
        else:
            if self._is_stuck_at_a_tear():
                return
            raise Violation("liveness", self.unhealed())
        self._check_same_data()

    def _is_stuck_at_a_tear(self) -> bool:
        """Whether the primary can never apply its relay log, and no member can take over without a CLONE from it.

        A real old primary cuts its unacknowledged transactions off (rule R9) and takes over. The model's cannot."""
        state, primary = self.state, self.mysqlds.get(self.state.primary)
        if primary is None or primary.tear != 0 or not primary.relay:
            return False
        complete = [self.mysqlds[m] for m in state.data_members if state.required_gtids <= self.mysqlds[m].executed_set]
        return bool(complete) and not any(m.executed_set <= state.required_gtids for m in complete)

    def unhealed(self) -> str:
        """Return what is still wrong, "" if the cluster is healthy."""
        state = self.state
        acks = (state.required_acks, state.source_acks)
        whole = len(state.sync_set) == len(self.mysqlds) and acks == (self.wanted_acks(),) * 2
        if state.phase is not Phase.STEADY or state.locked or not whole:
            return f"{state.phase} e{state.epoch} S={state.sync_set} k={acks} locked={state.locked}"
        primary = self.mysqlds[state.primary]
        if [m for m in self.mysqlds.values() if m.writable] != [primary]:
            return f"writable: {[m.name for m in self.mysqlds.values() if m.writable]}, primary: {primary.name}"
        for m in self.mysqlds.values():
            acknowledges = bool(self.config.acks) and m.name not in state.passive
            replicates = m.dump is not None and m.channel is primary and m.acknowledging == acknowledges
            if m is not primary and not replicates:
                return f"{m.name} does not replicate from {primary.name}"
            if m.executed_set != primary.executed_set or m.waiting or m.running:
                return f"{m.name} differs from {primary.name}"
        return self._wrongly_marked()

    def _wrongly_marked(self) -> str:
        """Name a member that has still forgotten, has a torn relay log, or does not follow `acknowledge_from`."""
        state = self.state
        for name in (name for name, member in state.members.items() if member.mysql):
            mysqld, mark = self.mysqlds[name], self.controllers[name].mark
            if mark.is_suspect or mysqld.tear is not None or mysqld.flusher.has_failed:
                return f"{name} has not recovered from its loss of power"
            if self.controllers[name].memory.high_water.held.forgot:
                return f"{name} has not recovered from going backwards"
            unsynced = name in state.passive or (mysqld.acknowledging and state.settings.acknowledge_from == "memory")
            wanted = unsynced or (mysqld.acknowledging and mysqld.uses_flusher)
            if mysqld.uses_flusher and state.settings.acknowledge_from == "memory":
                return f"{name} still uses its flusher"
            is_marked_well = (mark.exists, mark.unsynced) == (wanted, unsynced)
            if not is_marked_well or (mysqld.from_memory != wanted and name not in state.passive):
                return f"{name}: marked={mark.exists}, from_memory={mysqld.from_memory}, wanted={wanted}"
        return ""

    def _check_same_data(self) -> None:
        primary = self.mysqlds[self.state.primary]
        for mysqld in self.mysqlds.values():
            if mysqld.executed != primary.executed:
                raise Violation("divergence", f"{mysqld.name} and {primary.name} have different data for equal GTIDs")
        for transaction in self.acknowledged if self.config.acks else ():
            if primary.executed.get(transaction.gtid) != transaction.content:
                raise Violation("lost-write", f"{transaction} is missing in the end")


def _brief(command: c.AnyCommand) -> str:
    fields = ("member", "zone", "target", "cause", "proof", "reporters", "target_gtids")
    values = {field: getattr(command, field, "") for field in fields}
    return " ".join([str(type(command).__struct_config__.tag), *(f"{f}={v}" for f, v in values.items() if v)])
