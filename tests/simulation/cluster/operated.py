"""Lives of both engines in which a person is busy, and in which something happens to the history.

A life's result is all that was decided in it: commands, local actions, and the answers that only shells ask for."""

from __future__ import annotations

import dataclasses
import random
from collections.abc import Callable, Iterator
from functools import partial

from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster import request_bodies as ask
from raftctl.cluster.apply import apply
from raftctl.cluster.rules import losses
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner import backup_duties
from raftctl.planner.evidence.member_facts import recent_failover
from raftctl.planner.local.actions import Action
from raftctl.planner.members.absences import end_of_stop
from raftctl.planner.members.donors import neighbours
from raftctl.planner.members.rebuilds import may_cancel_itself
from raftctl.planner.plans import Verdict
from raftctl.planner.primary.switch_back import renewal
from raftctl.planner.requests import RequestPlan, plan_request, plan_turn
from raftctl.planner.view import ClusterView
from raftctl.reports.vitals import Gauge, Part
from tests.simulation import group_model as g
from tests.simulation.cluster import witness_schedules
from tests.simulation.cluster.controller import Controller
from tests.simulation.cluster.faults import STEADY_POWER, only
from tests.simulation.cluster.members import MemberWorld
from tests.simulation.cluster.mysqld import Mysqld, Transaction
from tests.simulation.cluster.schedules import MEMORY
from tests.simulation.cluster.setback_schedules import lone_primary_is_restored
from tests.simulation.cluster.witnessed import WitnessWorld
from tests.simulation.cluster.world import Rules, World

Change = Callable[[ClusterState], ClusterState]
ZONES = {"db1": "a", "db2": "b", "db3": "b"}
WISHES = ("switchover", "failover", "rebuild", "restart", "stop", "prefer", "slow", "drain")
FAST, SLOW = Gauge(Part.DISK, 0.001), Gauge(Part.DISK, 0.1, 0.001, raised_seconds=25.0)


def unchanged(state: ClusterState) -> ClusterState:
    return state


def _arrangement() -> Iterator[Callable[[ClusterState], c.AnyCommand]]:
    for name, zone in ZONES.items():
        yield lambda state, name=name, zone=zone: c.SetMember(based_on=state.version, member=name, zone=zone)
    wanted = {"failover_prefer_zone": "a", "failover_cooldown": 0.0, "when_slow": "switchover"}
    yield lambda state: c.ChangeSettings(replaces=state.settings_number, settings=replace(state.settings, **wanted))


class Person:
    """Asks for a few kinds of things, whenever the mood comes. `overloads`: each primary's disk is slow from now on."""

    def __init__(self, seed: int) -> None:
        self._rng = random.Random(f"person {seed}")
        self._wishes = [WISHES[(seed + n) % len(WISHES)] for n in (0, 0, 3)]
        self._gave_up = -1  # the version at which this person last aborted a switchover
        self.overloads = False

    def with_gauges(self, state: ClusterState, view: ClusterView) -> ClusterView:
        slow = state.primary if self.overloads else ""
        members = {
            name: replace(seen, report=replace(seen.report, gauges=(SLOW if name == slow else FAST,)))
            for name, seen in view.members.items()
        }
        return replace(view, members=members)

    def wish(self, state: ClusterState, view: ClusterView) -> c.AnyCommand | None:
        rng, name = self._rng, self._rng.choice(sorted(state.members))
        request: ask.PlannedRequest
        match rng.choice(self._wishes):
            case "prefer":
                return renewal(state, by="ann")
            case "slow":
                self.overloads = True
                return None
            case "stop":
                return _command(plan_turn(state, view, name))
            case "rebuild":
                request = ask.RebuildRequest(name, from_primary=rng.random() < 0.5)
            case "restart":
                request = ask.RestartRequest(name)
            case "drain":
                request = ask.UndrainRequest(min(state.drains)) if state.drains else ask.DrainRequest(name)
            case "failover":
                request = ask.FailoverRequest(accept_data_loss=True, even_if_healthy=True)
            case _:
                request = ask.SwitchoverRequest(name)
        return _command(plan_request(state, view, request))

    def second_thought(self, state: ClusterState, view: ClusterView) -> c.AnyCommand | None:
        """Perhaps take back what is under way, or ask for it again."""
        rng = self._rng
        if not self.overloads and rng.random() < {Phase.PREPARING: 0.2, Phase.SWITCHOVER: 0.02}.get(state.phase, 0.0):
            self._gave_up = state.version
            return c.AbortSwitchover(based_on=state.version, why="given up")
        if state.version == self._gave_up + 1:
            return _command(plan_request(state, view, ask.SwitchoverRequest()))
        if state.rebuilds and rng.random() < 0.1:
            request = ask.RebuildRequest(min(state.rebuilds), cancel=rng.random() < 0.7)
            return _command(plan_request(state, view, request))
        return None


def _command(plan: RequestPlan | list[object]) -> c.AnyCommand | None:
    return plan.command if isinstance(plan, RequestPlan) else None


class Answers(tuple):
    __slots__ = ()


def _answers(state: ClusterState) -> Answers:
    """Ask what the controller's backups, its rebuilder and `status` ask. The simulation has none of these."""
    backups = backup_duties.lineage_of(state, "model"), backup_duties.last_rebuild(state), losses.survivors(state)
    rebuilds = [(neighbours(state, name), may_cancel_itself(state, name)) for name in state.members]
    return Answers((backups, rebuilds, recent_failover(state, 0)))


# --- semi-sync ----------------------------------------------------------------------------------------

_BUSY_SECONDS = 35.0  # then the person rests, and raftctl may switch back
_FOCUS = STEADY_POWER | {
    "members": 3,
    "acks": 1,
    "ticks": 240,
    "fault_rate": 0.015,
    "weights": only(kill_primary=3, kill_mysqld=1, kill_controller=1, partition=1),
    "request_rate": 0.0,
    "statement_rate": 0.5,
    "receive_rate": 0.9,
    "controller_steps": 2,
    "proposal_delay_max": 0.25,
    "stray_probability": 0.0,
}


class OperatedWorld(MemberWorld):
    def __init__(self, seed: int, history: Change, known: Change) -> None:
        self.decided: list[object] = []
        self._history, self._known, self._person = history, known, Person(seed)
        self._changed_at = 0.0
        super().__init__(seed, change_rate=0.0, focus=_FOCUS | ({} if seed % 4 else {"fault_rate": 0.0}))
        self._mishap = {1: self._restore_all, 3: self._write_to_a_replica}.get(seed % 4)
        for command in _arrangement():
            self.commit(command(self.state))

    def state_at(self, index: int) -> ClusterState:
        return self._known(super().state_at(index))

    def commit(self, command: c.AnyCommand) -> None:
        version = self.state.version
        super().commit(replace(command, at_ms=self.now_ms()))
        self._states[-1] = self._history(self.state)
        self._changed_at = self._changed_at if self.state.version == version else self.now
        self.decided += [self.log[-1], _answers(self.state_at(-1))]

    def now_ms(self) -> int:
        return 1 + int(1000 * self.now)

    def carry_out(self, mysqld: Mysqld, action: Action, epoch: int) -> None:
        self.decided.append((self.now, mysqld.name, action))
        super().carry_out(mysqld, action, epoch)

    def decide(self, leader: Controller) -> Verdict:
        state, view = leader.state, self._person.with_gauges(leader.state, leader.view())
        verdict = leader.decide(view)
        can_wait = isinstance(verdict.command, c.EndStop)  # so that the person also meets a stop that is over
        command = self._person.second_thought(state, view) or (None if can_wait else verdict.command)
        if command is None and self.now < _BUSY_SECONDS and self.rng.random() < 0.06:
            command = self._person.wish(state, view)
        if command is None and self.rng.random() < 0.05:
            command = verdict.command
        return replace(verdict, command=command)

    def _restore_all(self) -> None:
        """Take the last writes from all members. Only a person can let the cluster go on."""
        for name, mysqld in self.mysqlds.items():
            self.setbacks.restore(name, 6)
            mysqld.start()

    def _write_to_a_replica(self) -> None:
        """The member finds the write when it compares itself with the next primary."""
        mysqld = self.mysqlds[max(self.mysqlds.keys() - {self.state.last_primary})]
        mysqld.log(Transaction(mysqld.uuid, 1000, -1), client=False)

    def live(self) -> None:
        faults = self.faults()
        for tick in range(self.config.ticks):
            if self._mishap and tick == 40:
                self._mishap()
            faults.tick()
            self.tick()
            if self.leader and self.state.phase is Phase.FAILOVER and self.now - self._changed_at > 3.0:
                self.operator.accept_loss()


def semi_sync_life(seed: int, history: Change = unchanged, known: Change = unchanged) -> list[object]:
    """`history` changes the state after each command. `known` is what the planner makes of a state."""
    world = OperatedWorld(seed, history, known)
    world.live()
    return world.decided


class _Changing(Rules):
    def __init__(self, history: Change, known: Change) -> None:
        self._history, self._known = history, known

    def apply(self, state: ClusterState, command: c.AnyCommand, index: int) -> ClusterState:
        after = super().apply(state, command, index)
        return state if after is state else self._known(self._history(after))


def _traced(world: World, life: Callable[[], None], *, may_fail: bool) -> list[object]:
    world.lines = []
    try:
        life()
    except AssertionError as error:
        if not may_fail:
            raise
        world.lines.append(type(error).__name__)
    return [*world.lines]


def lone_primary_life(seed: int, history: Change = unchanged, known: Change = unchanged) -> list[object]:
    """The only copy of some writes is lost, and the primary that has lost them is promoted again (rule R16)."""
    focus = STEADY_POWER | MEMORY | {"available": True, "has_operator": True}
    world = World(seed, rules=_Changing(history, known), focus=focus)
    return _traced(world, partial(world.run, lone_primary_is_restored), may_fail=known is not unchanged)


def stand_in_life(seed: int, history: Change = unchanged, known: Change = unchanged) -> list[object]:
    """A witness acknowledges for a pair's replica, which then takes over with the log (rule R26)."""
    world = WitnessWorld(seed, rules=_Changing(history, known), focus=witness_schedules.CALM)
    life = partial(witness_schedules.play, world, witness_schedules.replica_is_away_briefly)
    return _traced(world, life, may_fail=known is not unchanged)


# --- Group Replication --------------------------------------------------------------------------------

_GROUP_STEPS = 250
_WAITS = (
    0.0,
    0.0,
    6.0,
    6.0,
    12.0,
    12.0,
    45.0,
    70.0,
)  # how long the state has been unchanged; some waits double beyond these


@dataclasses.dataclass
class OperatedLog(g.Log):
    """Keeps each state whole. `states` has them as the planner knows them, and `whole` as they are."""

    history: Change = unchanged
    known: Change = unchanged
    whole: list[ClusterState] = dataclasses.field(default_factory=list)
    decided: list[object] = dataclasses.field(default_factory=list)

    def number_of(self, state: ClusterState) -> int:
        self.whole.append(self.history(state))
        self.states.append(self.known(self.whole[-1]))
        self.decided.append(_answers(self.states[-1]))
        return len(self.states) - 1

    def plan(self, model: g.Model, me: int) -> tuple[int, tuple[Action, ...]]:
        report, actions = super().plan(model, me)
        self.decided.append((me, actions))
        return report, actions

    def commit(self, model: g.Model, command: c.AnyCommand | None) -> g.Model:
        if command is None:
            return model
        index = len(self.states)
        self.decided.append(command)
        after, outcome = apply(self.whole[model.state], replace(command, at_ms=1000 * index), index)
        return model._replace(state=self.number_of(after)) if outcome.applied else model


def group_life(seed: int, history: Change = unchanged, known: Change = unchanged) -> list[object]:
    rng, person = random.Random(seed), Person(seed)
    log = OperatedLog(g.GroupRules(), history=history, known=known)
    model = g.start(log, crashes=3 * (seed % 2), cuts=0, writes=4, restores=2)
    for command in _arrangement():
        model = log.commit(model, command(log.states[model.state]))
    for _ in range(_GROUP_STEPS):
        state = log.states[model.state]
        founder_hangs = state.phase is Phase.PROMOTING and log.whole[model.state].founding_attempts < 4
        for me, name in enumerate(ZONES):
            if rng.random() < 0.7 and not (founder_hangs and name == state.primary):
                model = g.controlled(model, log, me)
        model = _by_mysql_or_fate(model, log, rng)
        view = person.with_gauges(state, _timed(log.view(model), rng.choice(_WAITS)))
        command = person.second_thought(state, view) or log.rules.decide(state, view).command
        if command is None and rng.random() < 0.1:
            command = person.wish(state, view) or end_of_stop(state, view, 10**9)
        model = log.commit(model, command)
        if state.phase is Phase.FAILOVER and command is None and rng.random() < 0.2:
            model = _with_loss_accepted(model, log, view)
    return log.decided


def _with_loss_accepted(model: g.Model, log: OperatedLog, view: ClusterView) -> g.Model:
    command = _command(plan_request(log.states[model.state], view, ask.FailoverRequest(accept_data_loss=True)))
    return log.commit(g.written_off(model, log), command) if command else model


def _timed(view: ClusterView, seconds: float) -> ClusterView:
    members = {name: replace(seen, earlier=seen.report, steady_seconds=g.LONG) for name, seen in view.members.items()}
    return replace(view, members=members, version_seconds=seconds)


def _by_mysql_or_fate(model: g.Model, log: g.Log, rng: random.Random) -> g.Model:
    if (
        model.crashes and rng.random() < 0.02 and model.acknowledged > 1
    ):  # a blackout, after which all return with older data
        for me in range(len(model.servers)):
            model = g.restored(g.killed(model, me), me)
        return model._replace(crashes=model.crashes - 1)
    steps = (step for me, own in enumerate(model.servers) if own.view for step in g.steps_in_group(model, me))
    return rng.choice([model, *(after for label, after in steps if "crashes" not in label or rng.random() < 0.02)])
