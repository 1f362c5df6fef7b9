"""A simulated cluster with faults that last until a person ends them, and with the real `status`.

The world knows the truth: which writes work, how stale each member is, and whether a copy advances."""

from __future__ import annotations

import dataclasses
import random
from collections import Counter
from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from raftctl.cluster.request_bodies import PlannedRequest, RebuildRequest
from raftctl.planner.advised import refused_commands
from raftctl.planner.evidence.member_facts import member_facts
from raftctl.planner.local import actions as do
from raftctl.planner.local.circumstances import Circumstances
from raftctl.planner.local.waiting import Job
from raftctl.planner.prediction.fault_tolerance import predict_tolerance
from raftctl.planner.refusal import Refusal
from raftctl.planner.requests import RequestPlan, plan_request
from raftctl.reports.facts import MemberFacts, RaftFacts
from raftctl.reports.observation import MySQLObservation, ReceiverState
from raftctl.status.build import build_status
from raftctl.status.model import ClusterStatus
from tests.simulation.cluster.controller import Controller
from tests.simulation.cluster.faults import STEADY_POWER
from tests.simulation.cluster.mysqld import LOCKED, UNREACHABLE, Mysqld, Transaction
from tests.simulation.cluster.world import TICK, World

ROW_MISSING: Final = 1032
ACCESS_DENIED: Final = 1045
COPY_FAILS: Final = "CLONE: the connection was reset"
NARROW_RATE: Final = 0.06  # such a link carries about a third of the writes
_RECEIVER_ERRORS: Final = {UNREACHABLE: "cannot connect", LOCKED: "account is locked", ACCESS_DENIED: "access denied"}
_CALM: Final = {
    **STEADY_POWER,
    "receive_rate": 0.9,
    "controller_steps": 2,
    "proposal_delay_max": 0.25,
    "ack_delay_rate": 0.0,
    "stray_probability": 0.0,
    "acknowledge_from": "disk",
}


class WatchedController(Controller):
    """It also knows of its CLONE, as the real rebuilder does."""

    _world: LastingWorld

    def circumstances(self) -> Circumstances:
        world = self._world
        job = Job(world.copied.get(self.name, 0), failures=world.failed_copies[self.name], error=COPY_FAILS)
        is_copying, is_incomplete = self.name in world.cloning, self.name in world.incomplete
        return replace(super().circumstances(), rebuilding=is_copying, incomplete=is_incomplete, job=job)


class LastingWorld(World):
    """`damaged`: members that lack a row, until they are copied. `refused`: members whose login fails.

    `copy_ticks`: how long a CLONE into each member takes. `failing_copies`: members on which it fails at its end."""

    def __init__(self, seed: int) -> None:
        draws = random.Random(f"layout {seed}")
        members, acks = draws.choice(((3, 1), (3, 1), (3, 1), (5, 2)))
        self.damaged: set[str] = set()
        self.refused: set[str] = set()
        self.failing_copies: set[str] = set()
        self.incomplete: set[str] = set()  # from the start of a copy until one succeeds
        self.copy_ticks: dict[str, int] = {}
        self.copied: dict[str, int] = {}
        self.failed_copies = Counter[str]()
        self.down: set[str] = set()  # mysqlds that nothing restarts
        self.written_at: dict[tuple[str, int], float] = {}
        self.last_write = 0.0
        super().__init__(seed, focus={**_CALM, "members": members, "acks": acks, "available": draws.random() < 0.3})
        self.controllers = {name: WatchedController(name, self, self.rng) for name in self.mysqlds}
        self.healing = True  # nobody requests anything, and no report is lost

    # --- the truth ------------------------------------------------------------------------------------

    def _acknowledged(self, mysqld: Mysqld, transaction: Transaction) -> None:
        super()._acknowledged(mysqld, transaction)
        self.written_at[transaction.gtid] = self.last_write = self.now

    def check_acknowledged_held(self) -> None:
        """The other worlds check this at each tick. With the backlogs of lasting faults, it would take minutes."""

    def staleness(self, name: str) -> float:
        """Return the age of the oldest acknowledged write that this member has not applied."""
        executed = self.mysqlds[name].executed
        return next((self.now - at for gtid, at in self.written_at.items() if gtid not in executed), 0.0)

    def copies_steadily(self) -> bool:
        return any(name not in self.failing_copies for name in self.cloning)

    # --- what lasts -----------------------------------------------------------------------------------

    def pass_time(self, seconds: float) -> None:
        for _ in range(round(seconds / TICK)):
            self.tick()
            for name, mysqld in self.mysqlds.items():
                if name not in self.down and name not in self.cloning:
                    mysqld.start()

    def _work_of_mysqld(self, mysqld: Mysqld) -> None:
        name = mysqld.name
        if mysqld.answers and name in self.refused and mysqld.receiver is not ReceiverState.OFF:
            mysqld.dump, mysqld.receiver, mysqld.receiver_error = None, ReceiverState.CONNECTING, ACCESS_DENIED
            mysqld.apply()
            mysqld.settle()
            return
        rate = self.apply_rate[name]
        self.apply_rate[name] = 0.0 if name in self.damaged else rate
        super()._work_of_mysqld(mysqld)
        self.apply_rate[name] = rate
        if name in self.damaged and mysqld.answers and mysqld.relay and mysqld.applier_running:
            mysqld.applier_running, mysqld.applier_error = False, ROW_MISSING

    def observe(self, mysqld: Mysqld) -> MySQLObservation:
        """Add MySQL's texts, and its own lag: the age of the transaction that the applier works on."""
        seen = super().observe(mysqld)
        if (channel := seen.channel) is None:
            return seen
        if mysqld.relay and mysqld.applier_running:
            channel = replace(channel, apply_lag_seconds=self.now - self.written_at.get(mysqld.relay[0].gtid, self.now))
        last = next(reversed(mysqld.relay or mysqld.binlog), None) if mysqld.heard_at is not None else None
        channel = replace(
            channel,
            received_age_seconds=last and self.now - self.written_at.get(last.gtid, self.now),
            applier_error="cannot find the record" if channel.applier_error_code else "",
            receiver_error=_RECEIVER_ERRORS.get(channel.receiver_error_code, channel.receiver_error),
        )
        return replace(seen, channel=channel)

    def carry_out(self, mysqld: Mysqld, action: do.Action, epoch: int) -> None:
        super().carry_out(mysqld, action, epoch)
        if isinstance(action, do.Rebuild) and mysqld.name in self.cloning:
            ticks = self.copy_ticks.get(mysqld.name, 12)
            self.cloning[mysqld.name], self.copied[mysqld.name] = (self.now + ticks * TICK, action.donor), 0
            self.damaged.discard(mysqld.name)
            self.incomplete.add(mysqld.name)

    def _finish_clones(self) -> None:
        running = list(self.cloning)
        super()._finish_clones()
        for name in running:
            self.copied[name] += 1
            if name not in self.cloning:
                has_data = bool(self.mysqlds[name].executed)
                self.failed_copies[name] += not has_data
                self.controllers[name].memory.rebuilt("" if has_data else COPY_FAILS)

    def cloned(self, name: str, donor: Mysqld) -> None:
        if name not in self.failing_copies:
            super().cloned(name, donor)
            self.incomplete.discard(name)

    def plan(self, request: PlannedRequest) -> RequestPlan | list[Refusal] | None:
        """Return the leader's answer to a person's request, None without a leader."""
        leader = self.controllers.get(self.leader)
        return leader and plan_request(leader.state, leader.view(), request)

    def request(self, request: PlannedRequest) -> bool:
        """Return whether the leader has begun a change."""
        plan = self.plan(request)
        if not isinstance(plan, RequestPlan) or plan.command is None:
            return False
        self.commit(plan.command)
        return True

    # --- what raftctl says ----------------------------------------------------------------------------

    def status(self) -> ClusterStatus:
        answers = {name: self._facts(one) if one.running else "no answer" for name, one in self.controllers.items()}
        return build_status(members=self.state.members, answers=answers)

    def _facts(self, controller: Controller) -> MemberFacts:
        name, state = controller.name, controller.state
        leader = self.leader if self.leader and self.reachable(name, self.leader) else ""
        role = "leader" if leader == name else "follower" if leader else "pre-candidate"
        raft = RaftFacts(role, 1, leader, len(self.log), controller.applied, len(self.log), tuple(self.controllers))
        facts = member_facts(state, raft, controller.memory.report, controller.book, controller.memory, self.now)
        facts = replace(facts, connected=tuple(m for m in self.controllers if m != name and self.connected(name, m)))
        if leader != name:
            return facts.with_advised()
        view = controller.view()
        return replace(
            facts,
            quorum_contact_seconds=0.0,
            held_back=tuple(refusal.text for refusal in controller.decide(view).refusals),
            refused=refused_commands(state, view),
            outlook=predict_tolerance(state, view),
        ).with_advised()


# --- the faults ---------------------------------------------------------------------------------------

Undo = Callable[[], None]


@dataclasses.dataclass(frozen=True)
class Fault:
    """`cause` returns what a person does to remove the cause, None if only raftctl can repair the member."""

    name: str
    cause: Callable[[LastingWorld, str], Undo | None]
    hits_primary: bool = False
    is_hardware: bool = False  # the person ends it only when told to start something
    may_heal: bool = True


def _lose_a_row(world: LastingWorld, name: str) -> None:
    world.damaged.add(name)


def _rate(rates: str, rate: float) -> Callable[[LastingWorld, str], Undo]:
    def cause(world: LastingWorld, name: str) -> Undo:
        before, getattr(world, rates)[name] = getattr(world.config, rates), rate
        return lambda: getattr(world, rates).update({name: before})

    return cause


def _refuse_login(world: LastingWorld, name: str) -> Undo:
    world.refused.add(name)
    return lambda: world.refused.discard(name)


def _fail_copies(world: LastingWorld, name: str) -> Undo:
    world.failing_copies.add(name)
    world.copy_ticks[name] = world.rng.choice((8, 40, 140))
    world.request(RebuildRequest(name=name))
    return lambda: world.failing_copies.discard(name)


def _copy_slowly(world: LastingWorld, name: str) -> None:
    world.copy_ticks[name] = 320
    world.request(RebuildRequest(name=name))


def _stop_mysqld(world: LastingWorld, name: str) -> Undo:
    world.down.add(name)
    world.mysqlds[name].kill()
    return lambda: world.down.discard(name)


def _stop_controller(world: LastingWorld, name: str) -> Undo:
    world.controllers[name].kill()
    return world.controllers[name].start


def lose_host(world: LastingWorld, name: str) -> Undo:
    world.down.add(name)
    world.cut_power(name)

    def start() -> None:
        world.down.discard(name)
        world.boot(name)

    return start


def _cut_off(world: LastingWorld, name: str) -> Undo:
    pairs = {frozenset((name, other)) for other in world.mysqlds if other != name}
    world.cut |= pairs
    return lambda: world.cut.difference_update(pairs)


FAULTS: Final = (
    Fault("broken applier", _lose_a_row, may_heal=False),
    Fault("narrow link", _rate("receive_rate", NARROW_RATE)),
    Fault("blocked applier", _rate("apply_rate", 0.0)),
    Fault("refused login", _refuse_login),
    Fault("failing copy", _fail_copies),
    Fault("long copy", _copy_slowly, may_heal=False),
    Fault("stopped mysqld", _stop_mysqld, hits_primary=True, is_hardware=True),
    Fault("stopped controller", _stop_controller, hits_primary=True, is_hardware=True),
    Fault("lost host", lose_host, hits_primary=True, is_hardware=True),
    Fault("partition", _cut_off, hits_primary=True),
)
