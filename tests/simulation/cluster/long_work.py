"""A simulated cluster whose replicas apply a statement that does not end, and the claim that writes do not wait for it.

The claim: while some member could take writes within the safety rules, a write is acknowledged within BOUND_SECONDS.
The checker judges that from the servers' real contents, and knows nothing of the planner."""

from __future__ import annotations

import random
from collections.abc import Iterator

from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.request_bodies import SwitchoverRequest
from raftctl.cluster.state import Phase
from raftctl.planner.local import actions as do
from raftctl.planner.requests import RequestPlan, plan_request, plan_stop
from tests.simulation.cluster.faults import STEADY_POWER
from tests.simulation.cluster.mysqld import Transaction, Violation
from tests.simulation.cluster.waiting import ticks, until
from tests.simulation.cluster.witnessed import LAYOUTS, PROMISED, WitnessWorld
from tests.simulation.cluster.world import TICK
from tests.simulation.cluster.zones import ZoneWorld

BOUND_SECONDS = 30.0
DUPLICATE_KEY = 1062
QUIET = STEADY_POWER | PROMISED | {"flushers": True, "available": False, "durability": "majority"}
QUIET |= {"request_rate": 0.0, "stray_probability": 0.0, "flusher_fault_rate": 0.0, "proposal_delay_max": 0.25}
QUIET |= {"statement_rate": 0.5, "receive_rate": 0.9}


class LongWork:
    """`statements`: those that no applier finishes, each with the time of its commit.

    `conflicts`: the members whose appliers stop at an errant row. `crowded`: those without room to keep their data."""

    def __init__(self, seed, **how):
        self.statements, self.conflicts, self.crowded = {}, {}, set()
        self._restarted = set()  # with such a statement in the relay log
        self._could_since, self._old, self._counted = None, set(), 0
        self.longest_wait = 0.0
        super().__init__(seed, **how)
        for controller in self.controllers.values():
            controller.circumstances = self._with_findings(controller, controller.circumstances)

    def _with_findings(self, controller, circumstances):
        """Add what the watchers find."""

        def found():
            known = circumstances()
            if errant := self.conflicts.get(controller.name):
                known = replace(known, errant=errant.gtids)
            return replace(known, rebuild_obstacle="no room") if controller.name in self.crowded else known

        return found

    # --- what takes long --------------------------------------------------------------------------------

    def run_long_statement(self) -> Iterator[None]:
        """The primary commits one, and its replicas begin to apply it."""
        primary = self.mysqlds[self.state.primary]
        statement = Transaction(primary.uuid, primary._next_number(), next(self._content))
        self.statements[statement] = self.now
        primary.log(statement, client=True)
        yield from until(self, lambda: statement in self.acknowledged)

    def stop_at_a_conflict(self, name: str) -> None:
        mysqld = self.mysqlds[name]
        self.conflicts[name] = Transaction(mysqld.uuid, 1000, next(self._content))
        mysqld.log(self.conflicts[name], client=False)

    def _is_at_work(self, mysqld) -> bool:
        return bool(mysqld.relay) and mysqld.relay[0] in self.statements and mysqld.applier_running

    def _work_of_mysqld(self, mysqld) -> None:
        self.apply_rate[mysqld.name] = 0.0 if mysqld.name in self.conflicts else 1.0
        if mysqld.name in self.conflicts and mysqld.relay:
            mysqld.applier_running, mysqld.applier_error = False, DUPLICATE_KEY
        if not mysqld.alive and self.statements.keys() & set(mysqld.relay):
            self._restarted.add(mysqld.name)
        mysqld.endless = self.statements.keys()
        super()._work_of_mysqld(mysqld)

    def observe(self, mysqld):
        seen = super().observe(mysqld)
        if not self._is_at_work(mysqld):
            return seen
        channel = replace(seen.channel, apply_lag_seconds=self.now - self.statements[mysqld.relay[0]])
        return replace(seen, channel=channel, gtid_owned=seen.gtid_owned | mysqld.relay[0].gtids)

    def carry_out(self, mysqld, action, epoch) -> None:
        if isinstance(action, do.Rebuild) and mysqld.name in self.crowded:
            return
        super().carry_out(mysqld, action, epoch)
        if mysqld.name in self.cloning:
            self.conflicts.pop(mysqld.name, None)

    # --- the claim --------------------------------------------------------------------------------------

    def _could_take_writes(self, mysqld) -> bool:
        """It has applied every write that the cluster must keep, and enough others could acknowledge to it."""
        state, has = self.state, mysqld.transactions
        if not self._is_there(mysqld.name) or mysqld.name in self.conflicts or self.statements.keys() & {*mysqld.relay}:
            return False
        if not (has.issuperset(self.acknowledged) and state.required_gtids <= mysqld.executed_set):
            return False
        last = self.mysqlds[state.last_primary]
        if not last.transactions.issuperset(has):
            return False  # what could not be cut is in doubt (rules R9, R25)
        others = [one for one in self.mysqlds.values() if one is not mysqld and self._is_there(one.name)]
        # Outside the sync set, a relay log from before mysqld's start is applied first (rule R5).
        able = [one for one in others if one.name not in self._restarted]
        able = [one for one in able if has.issuperset(one.transactions - {self.conflicts.get(one.name)})]
        witnesses = sum(self._is_there(name) for name in self.controllers.keys() - self.mysqlds.keys())
        is_fenceable = self._is_there(state.last_primary) or len(others) == len(self.mysqlds) - 1
        return is_fenceable and len(able) + witnesses >= (0 if self.config.available else self.wanted_acks())

    def _is_there(self, name: str) -> bool:
        mysqld = self.mysqlds.get(name)
        return self.controllers[name].running and (mysqld is None or mysqld.answers)

    def tick(self) -> None:
        super().tick()
        has_written = not self._old.issuperset(self.acknowledged[self._counted :])
        could = self.writes and not self.cut and any(map(self._could_take_writes, self.mysqlds.values()))
        if has_written or not could or self._could_since is None:
            self._could_since, self._counted = self.now, len(self.acknowledged)
            self._old = {t for mysqld in self.mysqlds.values() for t in mysqld.binlog}
        self.longest_wait = max(self.longest_wait, self.now - self._could_since)
        if self.longest_wait > BOUND_SECONDS:
            raise Violation("needless-wait", f"a member could take writes: {self.unhealed()}")

    def end_work(self) -> None:
        self.statements.clear()
        self.crowded.clear()

    # --- what a person does -----------------------------------------------------------------------------

    def ask(self, plan) -> Iterator[None]:
        """Let the leader plan a change of primary, and wait until that has promoted somebody, or is refused."""
        yield from until(self, lambda: bool(self.leader))
        leader, epoch = self.controllers[self.leader], self.state.epoch
        if isinstance(planned := plan(leader.state, leader.view()), RequestPlan):
            self.commit(planned.command)
            yield from until(self, lambda: self.state.phase is not Phase.PREPARING)
            yield from until(self, lambda: bool(self.state.primary) or self.state.epoch > epoch + 1)

    def stop_in_order(self, name: str) -> Iterator[None]:
        """Do what `pre_stop` does."""
        yield from self.ask(lambda state, view: plan_stop(state, view, name))
        self.mysqlds[name].fence()
        self.mysqlds[name].kill()


class BusyPair(LongWork, WitnessWorld):
    """Its members start through the pre-start check, which cuts what nobody has acknowledged."""


class BusyWithoutWitness(LongWork, ZoneWorld):
    """Nothing is cut here, as with an encrypted binary log."""


WORLDS = {
    "pair": (BusyPair, LAYOUTS["pair"]),
    "available pair": (BusyPair, LAYOUTS["pair"] | {"available": True}),
    "4+witness": (BusyPair, LAYOUTS["4+witness"]),
    "three": (BusyWithoutWitness, {"members": 3, "zones": "abc"}),
    "five": (BusyWithoutWitness, {"members": 5, "zones": "abcde"}),
}


def a_world(layout: str, seed: int, rules=None):
    kind, focus = WORLDS[layout]
    return kind(seed, rules=rules, focus=QUIET | focus)


def _seconds(seconds: float) -> Iterator[None]:
    return ticks(int(seconds / TICK))


def _begin(world) -> Iterator[None]:
    yield from until(world, lambda: world.is_arranged() and len(world.acknowledged) > 3)
    yield from _seconds(3)


def _outlast(world) -> Iterator[None]:
    yield from _seconds(BOUND_SECONDS + 15)
    world.end_work()


def primary_goes_during_long_work(world, how: str, *, after: float, away: float, loses_another=False) -> Iterator[None]:
    """`after`: the seconds since the statement's commit. `away`: until the primary is started again."""
    yield from _begin(world)
    name = world.state.primary
    yield from world.run_long_statement()
    yield from _seconds(after)
    world.trace(lambda: f"FAULT {how} of {name}")
    match how:
        case "switchover":
            yield from world.ask(lambda state, view: plan_request(state, view, SwitchoverRequest()))
        case "restart":
            yield from world.stop_in_order(name)
        case "reboot":
            yield from world.stop_in_order(name)
            world.controllers[name].stop()
            world.cut_power(name)
        case "crash":
            world.mysqlds[name].kill()
        case "power cut":
            world.cut_power(name)
    yield from _seconds(away)
    world.boot(name)
    others = sorted(world.mysqlds.keys() - {name, world.state.last_primary})
    if loses_another and len(world.mysqlds) > 2 and world.state.primary:
        yield from until(world, lambda: world.controllers[name].confirmed)
        world.cut_power(others[0])
    yield from _outlast(world)
    for other in others:
        world.boot(other)


def other_replica_dies_beside_a_conflict(world) -> Iterator[None]:
    """db2 still acknowledges, and has no room for the copy that its rebuild must keep."""
    yield from _begin(world)
    world.crowded.add("db2")
    world.stop_at_a_conflict("db2")
    yield from _seconds(20)
    world.cut_power("db3")
    yield from _outlast(world)
    world.boot("db3")


WAYS = ("switchover", "restart", "reboot", "crash", "power cut")


def drawn_life(world, seed: int) -> Iterator[None]:
    rng = random.Random(f"long work {seed}")
    how, after, away = rng.choice(WAYS), rng.choice((0.0, 2.0, 8.0, 35.0)), rng.choice((0.5, 4.0, 20.0, 45.0))
    loses_another, ends_at = rng.random() < 0.3, rng.choice((None, None, c.GrowSyncSet, c.BeginFailover))
    for _ in primary_goes_during_long_work(world, how, after=after, away=away, loses_another=loses_another):
        if type(world.log[-1]) is ends_at and world.state.promoted_epoch > 1:
            world.end_work()  # at the moment at which the leader gives up waiting for it
        if rng.random() < 0.004:  # a controller restarts at any step
            controller = rng.choice([one for one in world.controllers.values() if one.alive])
            world.trace(lambda name=controller.name: f"FAULT restart controller {name}")
            controller.kill()
            controller.start()
        yield
