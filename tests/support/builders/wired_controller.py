"""A real controller with its real loops, in virtual time. Stand-ins replace Raft, mysqld and the other members.

The watchers and the other periodic parts exist and are fed, but their own tasks do not run."""

from __future__ import annotations

import asyncio
import itertools
import socket
from functools import cache, partial
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from raftctl.bootstrap.credentials.cluster_ca import issue_node
from raftctl.consensus.types import Entry, EntryKind, NotLeader, Role
from raftctl.controller import node as node_module
from raftctl.controller.coordination import cluster_clock, messages
from raftctl.controller.fencing import Fenced, FencingEscalation, FencingStep
from raftctl.controller.mysqld.death_watch import DeathWatch
from raftctl.controller.mysqld.executor import ActionExecutor
from raftctl.controller.mysqld.observer import Observer
from raftctl.controller.node import Node
from raftctl.controller.process import clock, tasks
from raftctl.controller.watchdog.protocol import DATAGRAM_BYTES_MAX, Renewal, WatchdogFiles, decode
from raftctl.hosts.held_process import MysqldKiller
from raftctl.member_files.config import Secrets
from raftctl.migrations.log import edge
from raftctl.planner.local import actions as do
from raftctl.planner.local.circumstances import ProbeResult
from raftctl.planner.plans import LocalPlan
from raftctl.raftnode.raft_node import RaftStatus
from raftctl.reports.clocks import ClockStamp
from raftctl.reports.facts import MySQLState
from raftctl.secret import Secret
from tests.support.builders.api_server import AUTHORITY, NOW, write_pair
from tests.support.builders.bootstrap_builders import configuration
from tests.support.builders.planner_builders import HEALTHY, UUIDS, a_replica, a_report, a_source, a_state, gtids

BOOTED = NOW.timestamp()  # on the wall clock, for all hosts
MOMENT = 0.015  # shorter than any pause of a loop: what happens within it was woken
LOOPS = (
    "reporting",
    "writing history",
    "leading",
    "confirming the state",
    "watching mysqld",
    "watching the lease",
)


def now():
    return asyncio.get_running_loop().time()


class InstantRaft:
    """Commits each proposal in a millisecond. `owner` has the callbacks that the controller gives to a `RaftNode`.

    `unapplied`: a committed state that this node gets only when it asks for the read index."""

    copies, is_copy = {}, False

    def __init__(self, controller, state, **owner):
        self._controller, self._first, self.owner = controller, state, SimpleNamespace(**owner)
        self.entries = []
        self.is_running, self.has_quorum, self.leader, self.unapplied = False, True, "", None
        self.voters, self.connected = tuple(state.voting_members), set(state.members) - {controller.me}
        self.sent, self.successors, self.peers = [], (), set(self.owner.peers)
        self.times, self.wants_snapshot = None, False
        self.starting = lambda: None

    async def start(self):
        self.starting()
        self.is_running = True
        self.load(self._first)

    async def stop(self):
        self.is_running = False

    def load(self, state):
        self.owner.load_snapshot(edge.write_snapshot(state))

    def elect(self, leader):
        self.leader = leader
        self.owner.on_role_change(self.status().role, 1, leader)

    def status(self):
        me = self._controller.me
        role = Role.LEADER if self.leader == me else Role.FOLLOWER
        return RaftStatus(me, 1, role, self.leader, 0, 0, 0, self.voters, (), tuple(self.connected), {}, 0.0)

    def quorum_contact(self):
        if self.leader != self._controller.me:
            raise NotLeader(self.leader)
        return now()

    async def read_index(self, timeout):
        await asyncio.sleep(0.001)
        async with asyncio.timeout(timeout):
            while not self.has_quorum:  # noqa: ASYNC110
                await asyncio.sleep(0.005)
        if state := self.unapplied:
            self.unapplied = None
            self.load(state)
        return 0

    async def propose(self, data, timeout):
        self.quorum_contact()
        await asyncio.sleep(0.001)
        self.entries.append(data)
        return self.owner.apply(Entry(len(self.entries), 1, EntryKind.COMMAND, data))

    async def change_membership(self, voters, learners, timeout):
        await asyncio.sleep(0.001)
        self.voters = tuple(voters)

    def send_app(self, peer, body):
        self.sent.append((peer, message := messages.decode(body)))
        asyncio.get_running_loop().call_soon(self._controller.peer_answers, peer, message)
        return True

    def transfer_leadership(self, successors):
        self.successors = successors

    def retime(self, *times):
        self.times = times

    def snapshot_soon(self):
        self.wants_snapshot = True

    def set_peers(self, peers, uids):
        self.peers = set(peers)

    def heartbeat(self):
        self.sent.append(("", "heartbeat"))

    def side_route(self, peer):
        return None


class ScriptedMysqld:
    """`seen` is what a probe finds, or the state of a mysqld that does not answer. `done` has the actions."""

    def __init__(self, seen):
        self.seen, self.session = seen, 1
        self.probes, self.fencings, self.kills, self.done = 0, 0, 0, []
        self.errors, self.fencing_error = {}, ""
        self.is_ready_for_fencing, self._died = False, None
        self.after_next_look = lambda: None

    def change(self, **changes):
        self.seen = replace(self.seen, **changes)

    def did(self, kind):
        return [action for action in self.done if isinstance(action, kind)]

    def die(self):
        self.seen = MySQLState.DOWN
        if self._died:
            self._died()

    def probe(self, **_):
        self.probes += 1
        seen, after, self.after_next_look = self.seen, self.after_next_look, lambda: None
        after()
        return (
            ProbeResult(self.session, state=seen) if isinstance(seen, MySQLState) else ProbeResult(self.session, seen)
        )

    def carry_out(self, action, _epoch=0):
        if error := self.errors.get(type(action)):
            raise error
        self.done.append(action)
        if isinstance(action, do.EnableWrites | do.StopWriting):
            is_closed = isinstance(action, do.StopWriting)
            self.change(read_only=is_closed, super_read_only=is_closed)

    def fence(self):
        self.fencings += 1
        if not (self.fencing_error or isinstance(self.seen, MySQLState)):
            self.change(read_only=True, super_read_only=True, offline_mode=True)
        return Fenced(
            not self.fencing_error, False, (FencingStep("all", not self.fencing_error, 0, self.fencing_error),)
        )

    def kill(self):
        self.kills += 1
        self.die()

    def stand_in(self, monkeypatch):
        async def watch(death, _thread):
            self._died = death._died

        monkeypatch.setattr(Observer, "probe", self.probe)
        monkeypatch.setattr(ActionExecutor, "carry_out", self.carry_out)
        monkeypatch.setattr(ActionExecutor, "login_in_use", lambda *_: True)
        monkeypatch.setattr(FencingEscalation, "run", self.fence)
        monkeypatch.setattr(FencingEscalation, "prepare", lambda _: setattr(self, "is_ready_for_fencing", True))
        monkeypatch.setattr(MysqldKiller, "kill", self.kill)
        monkeypatch.setattr(DeathWatch, "connect", watch)
        monkeypatch.setattr(DeathWatch, "is_ready", property(lambda _: self._died is not None))


@cache
def _certificate(name):
    return issue_node(AUTHORITY, name, "127.0.0.1", now=NOW)


class WiredController:
    """The member `me`. The members in `peers` report four times a second, each with these arguments of `a_report`.

    Another member that leads grants leases while `gets_leases` is set, and keeps the entries for the history."""

    def __init__(self, directory, monkeypatch, me, state=None, *, seen=None, hooks=None):
        state = state or a_state()
        self.me, self.directory, self._monkeypatch = me, directory / "state", monkeypatch
        self.directory.mkdir(exist_ok=True)
        usual = a_source if me == state.primary else a_replica
        self.mysqld = ScriptedMysqld(replace(seen or usual(), server_uuid=UUIDS["D"], server_id=9))
        self.mysqld.stand_in(monkeypatch)
        self.peers = {name: {} for name in state.data_members if name != me}
        self.gets_leases, self.has_clocks, self.answers_questions, self._written = True, True, True, []
        monkeypatch.setattr(clock, "now", asyncio.get_running_loop().time)
        monkeypatch.setattr(cluster_clock, "time", SimpleNamespace(time=lambda: BOOTED + now()))
        monkeypatch.setattr(tasks, "_together", lambda seconds: seconds)
        monkeypatch.setattr(node_module, "RaftNode", partial(InstantRaft, self, state))
        self.node = Node(self._config(state, hooks or {}), Secrets(cluster_id="abc", mysql_key=Secret("k" * 64)))
        self.raft, self.leader, self.reconciler = self.node.raft, self.node.leader, self.node.reconciler
        self.tasks = self.node._tasks()
        self.node._tasks = lambda: {what: run for what, run in self.tasks.items() if what in LOOPS}
        self.watchdog = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        self.running, self._seq = None, itertools.count(1)

    def _config(self, state, hooks):
        config, nowhere = configuration(), str(self.directory / "nothing-listens")
        ca, _ = write_pair(self.directory, "ca", AUTHORITY)
        cert, key = write_pair(self.directory, "node", _certificate(self.me))
        return replace(
            config,
            node=self.me,
            engine=state.engine,
            directory=str(self.directory),
            peers=state.members,
            api=replace(config.api, ca=ca, cert=cert, key=key),
            mysql=replace(config.mysql, socket=nowhere) if state.members[self.me].mysql else None,
            services=replace(config.services, socket=nowhere),
            hooks=hooks,
        )

    async def start(self, *, leader, seconds=1.0):
        self.raft.leader = leader
        self.running = asyncio.create_task(self.node.run())
        await self.moment()
        if self.node.started:
            self.raft.elect(leader)
            self._talking = asyncio.create_task(self._talk())
            await self.passes(seconds)

    async def stop(self):
        self.running.cancel()
        await asyncio.wait([self.running])
        assert self.running.cancelled()

    # --- time ------------------------------------------------------------------------------------------

    async def passes(self, seconds):
        """Raises the error that has ended the controller."""
        await asyncio.sleep(seconds)
        if self.running.done():
            self.running.result()

    async def moment(self):
        await self.passes(MOMENT)

    async def until(self, condition, *, seconds=30.0, every=0.25):
        deadline = now() + seconds
        while not condition():
            assert now() < deadline, "it has not happened"
            await self.passes(every)

    async def after_next(self, count):
        """Wait until a loop has just had its round, so that its next regular one is far away."""
        before = count()
        await self.until(lambda: count() > before, seconds=2.0, every=0.005)
        await self.moment()

    async def after_a_probe(self):
        await self.after_next(lambda: self.mysqld.probes)

    async def after_a_report(self):
        await self.after_next(lambda: self.raft.sent.count(("", "heartbeat")))

    async def probes_at_once(self, cause):
        await self.after_a_probe()
        before = self.mysqld.probes
        cause()
        await self.moment()
        return self.mysqld.probes > before

    async def reports_at_once(self, cause):
        await self.after_a_report()
        before = self.reported.seq
        cause()
        await self.moment()
        return self.reported.seq > before

    # --- what it says ----------------------------------------------------------------------------------

    @property
    def state(self):
        return self.node.state

    @property
    def reported(self):
        """The last report that has left this host."""
        return next(one.report for _, one in reversed(self.raft.sent) if isinstance(one, messages.ReportMessage))

    @property
    def history(self):
        return [entry.kind for entry in (*self.state.history, *self._written)]

    def listen_as_watchdog(self):
        self.watchdog.bind(str(WatchdogFiles(self.directory).watchdog_socket))

    def renewal(self):
        """Return the next message to the watchdog. Raises BlockingIOError if there is none."""
        return decode(self.watchdog.recv(DATAGRAM_BYTES_MAX), Renewal)

    # --- what happens to it ----------------------------------------------------------------------------

    def plans(self, *actions, times=1):
        """Replace the next plans for its mysqld."""
        step, left = self.reconciler.step, iter(range(times))
        observed = step.observed

        def replaced(*arguments):
            plan = observed(*arguments)
            return plan if next(left, None) is None else LocalPlan(actions)

        self._monkeypatch.setattr(step, "observed", replaced)
        self.reconciler.poke()

    def receives(self, peer, message):
        self.raft.owner.on_app_message(peer, messages.encode(message))

    def hears(self, peer):
        stamp = ClockStamp(now(), BOOTED, {self.me: 0.0}) if self.has_clocks else None
        told = {"seq": next(self._seq), "timers": self.node.log.timers.serial, "clock": stamp} | self.peers[peer]
        report = a_report(peer, state=self.state, **told)
        self.receives(peer, messages.ReportMessage(report, self.node.known.newest.number))

    async def _talk(self):
        while not self.running.done():
            for peer in self.peers:
                self.hears(peer)
            await asyncio.sleep(0.25)

    def peer_answers(self, peer, message):
        match message:
            case messages.ReportMessage(report) if peer == self.raft.leader and self.gets_leases:
                if self.state.serving == self.me:
                    self.receives(peer, messages.LeaseGrant(report.epoch, report.seq, self.state.settings.lease_ttl))
            case messages.Ask(number, messages.WriteHistory(record)):
                self._written.append(record)
                self.receives(peer, messages.LeaderAnswer(number, messages.OperationResult(applied=True)))
            case messages.AskMember(number, messages.Holdings()) if self.answers_questions:
                self.receives(peer, messages.MemberAnswer(number, done=True, held=gtids(HEALTHY)))


@pytest.fixture
def build(tmp_path, monkeypatch):
    """`build(me, state)` returns a `WiredController` that has not started. Call it in virtual time."""
    made = []

    def one(*arguments, **options):
        made.append(WiredController(tmp_path, monkeypatch, *arguments, **options))
        return made[-1]

    yield one
    for controller in made:
        controller.watchdog.close()


@pytest.fixture
def start(build):
    """`await start(me, state)` returns a `WiredController` that has run for a second, by default as a follower."""

    async def one(me, state=None, *, leader=None, **options):
        controller = build(me, state, **options)
        await controller.start(leader=leader or next(iter(controller.peers)))
        return controller

    return one
