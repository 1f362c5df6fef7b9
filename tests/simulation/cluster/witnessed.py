"""A simulated cluster whose witness stands in for a replica (rule R26).

Beside all faults of `ZoneWorld`, data hosts stay away for long or are rebuilt, and the witness restarts, loses power,
is cut off, fills up, or loses its log. mysqld starts through the pre-start check, which may cut its tail (rule R9)."""

from __future__ import annotations

import random
from collections.abc import Iterator, Mapping
from typing import Any

from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.names import replication_user
from raftctl.cluster.request_bodies import RebuildRequest
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.local import actions as do
from raftctl.planner.plans import Compare, Wait
from raftctl.planner.requests import RequestPlan, plan_request
from raftctl.reports.observation import MySQLObservation, Reader
from tests.simulation.cluster.faults import Faults
from tests.simulation.cluster.mysqld import Mysqld, Transaction, Violation, gtids_of
from tests.simulation.cluster.witness import DataController, Feed, Keeper
from tests.simulation.cluster.world import HEAL_TICKS_MAX, TICK, Rules
from tests.simulation.cluster.zones import ZoneFaults, ZoneWorld

LAYOUTS: dict[str, dict[str, Any]] = {
    "pair": {"members": 2, "zones": "abc", "durability": "majority"},
    "4+witness": {"members": 4, "zones": "aabbc", "durability": "majority"},
    "2+2+witness": {"members": 4, "zones": "aabbc", "durability": "zone"},
}
# A `focus` under which the promise holds: the default settings, and disks that keep what they sync.
PROMISED: dict[str, Any] = {
    "acknowledge_from": "disk",
    "setting_rate": 0.0,
    "change_rate": 0.0,
    "failed_syncs": False,
    "checks_starts": True,
}
FIRST = Transaction("eeeeeeee-0000-0000-0000-000000000000", 1, -1)  # a member without any would seem reinstalled
UNCONFIRMED_SECONDS = 10.0  # without a majority, the pre-start check then starts a mysqld that has no tail


class WitnessWorld(ZoneWorld):
    """`reached` names the cases that this run has met. `gone`: the host that never returns.

    `logs_given_up`: those under which a person has chosen `available`, which is the way to go on with one copy."""

    def __init__(self, seed: int, *, rules: Rules | None = None, focus: Mapping[str, Any] | None = None) -> None:
        rng = random.Random(f"witness {seed}")
        drawn = rng.choices(list(LAYOUTS.values()), (4, 1, 1))[0] | {
            "available": False,
            "statement_rate": 0.5,
            "fault_rate": rng.choice((0.0, 0.03, 0.1)),
            "zone_fault_rate": rng.choice((0.0, 0.0, 0.03)),
            "change_rate": rng.choice((0.0, 0.0, 0.03)),
            "witness_fault_rate": rng.choice((0.0, 0.03, 0.1)),
            "absence_rate": rng.choice((0.03, 0.06)),
            "damages_log": rng.random() < 0.4,
            "log_sync_rate": rng.choice((1.0, 0.3)),
            "checks_starts": rng.random() < 0.8,
        }
        self.reached: set[str] = set()
        self.gone = ""
        self._before_promotion = 0  # so many writes were acknowledged before the last promotion
        self.logs_given_up: set[int] = set()
        self._starting: dict[str, tuple[float, int, float]] = {}  # since when, an epoch, and the wait in that
        super().__init__(seed, rules=rules, focus={**drawn, **(focus or {})})

    def _initialize(self, names: list[str]) -> None:
        for mysqld in self.mysqlds.values():
            mysqld.log(FIRST, client=False)
        super()._initialize(names)
        self.hosts = {name: DataController(name, self, self.rng) for name in names}
        self.keeper = Keeper(f"db{len(names) + 1}", self)
        self.controllers = {**self.hosts, self.keeper.name: self.keeper}

    def faults(self) -> Faults:
        return WitnessFaults(self)

    def commit(self, command: c.AnyCommand) -> None:
        before = self.state
        super().commit(command)
        if self.state.stand_in != before.stand_in:
            self.trace(lambda: f"now {self.state.stand_in}")
        if self.state.stand_in and self.state.settings.durability_policy == "available":
            self.logs_given_up.add(self.state.stand_in.log)
        if self.state.promoted_epoch != before.promoted_epoch:
            self._before_promotion = len(self.acknowledged)
        if self.state is not before:
            self.reached.update(self._cases(before, command))

    def _cases(self, before: ClusterState, command: c.AnyCommand) -> Iterator[str]:
        match command:
            case c.EndStandIn() if self.keeper.records:
                yield "a log ends"
            case c.ShrinkSyncSet() if self.state.is_short_of_replicas() and before.acting_witness:
                yield "a replica leaves on the witness's word"
            case c.Promote(keeps_log=True):
                yield "a promotion keeps the log"
            case c.Promote(proof=c.Proof.WITNESS_FENCED):
                yield "a member takes over with the log"
            case c.Promote() if before.stand_in and before.phase is Phase.SWITCHOVER:
                yield "a switchover with a log"
            case c.ChangeSettings() if before.stand_in and command.settings.durability_policy == "available":
                yield "the policy changes under a log"

    # --- effects --------------------------------------------------------------------------------------

    def observe(self, mysqld: Mysqld) -> MySQLObservation:
        """The leader asks which replicas the primary sees connected.

        A slow applier owns its next transaction. One that owns none seems idle, and loses a torn relay log early."""
        seen = super().observe(mysqld)
        if mysqld.applier_running and mysqld.relay and mysqld.tear != 0:
            seen = replace(seen, gtid_owned=seen.gtid_owned | mysqld.relay[0].gtids)
        replicas = [
            Reader(-number, replication_user(one.name), one.name, one.uuid, acknowledges=dump.acknowledging)
            for number, one in enumerate(self.mysqlds.values(), 1)
            if (dump := one.dump or one.flusher.connection)
            if dump.source is mysqld and dump.source_starts == mysqld.starts
        ]
        return replace(seen, readers=(*seen.readers, *replicas))

    def carry_out(self, mysqld: Mysqld, action: do.Action, epoch: int) -> None:
        if not isinstance(action, do.FetchLog):
            super().carry_out(mysqld, action, epoch)
            if mysqld.name in self.cloning and self.state.acting_witness:
                self.reached.add("a rebuild with a log")
            return
        host = self.hosts[mysqld.name]
        host.feed, host.knows_login = Feed(self.keeper, host, action.log), False
        mysqld.point_to(host.feed)
        self.reached.add("a member fetches the log")

    def cut_power(self, name: str, *, keep: int = 0, tears: bool = False) -> None:
        if name == self.keeper.name:
            self.trace(lambda: f"FAULT the witness loses power, with {len(self.keeper.tail)} unsynced records")
            self.keeper.lose_power()
        self._starting.pop(name, None)
        super().cut_power(name, keep=keep, tears=tears)

    def _work_of_mysqld(self, mysqld: Mysqld) -> None:
        super()._work_of_mysqld(mysqld)
        if self.hosts[mysqld.name].running:
            self.hosts[mysqld.name].ship()
        if mysqld.name in self._starting and self._may_start(mysqld, self.hosts[mysqld.name]):
            del self._starting[mysqld.name]
            self.trace(lambda: f"{mysqld.name} starts with {mysqld.executed_set}")
            super().start_mysqld(mysqld.name)

    def start_mysqld(self, name: str) -> None:
        if name == self.gone or name not in self.mysqlds or self.mysqlds[name].alive:
            return
        if not self.config.checks_starts:
            super().start_mysqld(name)
        elif name not in self.cloning:
            self._starting.setdefault(name, (self.now, 0, 0.0))

    def _may_start(self, mysqld: Mysqld, host: DataController) -> bool:
        """Do what the pre-start check and its server do."""
        since, epoch, waited = self._starting[mysqld.name]
        has_tail = bool(mysqld.binlog) and mysqld.binlog[-1].uuid == mysqld.uuid
        if not host.running or self.read_index(host.name) is None:
            return not has_tail and self.now - since >= UNCONFIRMED_SECONDS
        host.advance(len(self.log))
        state = host.state
        waited = waited + TICK if epoch == state.epoch else 0.0
        self._starting[mysqld.name] = (self.now, state.epoch, waited)
        verdict = self.rules.decide_start(state, host.name, host.view(), waited=waited)
        if not isinstance(verdict, Compare):
            return not isinstance(verdict, Wait)
        held = self.ask_primary(host.name, verdict.primary) if verdict.held is None else verdict.held
        if held is not None and (has_tail or verdict.held is None) and mysqld.cut(held | state.required_gtids):
            self.trace(lambda: f"{mysqld.name} cuts its tail")
            self.reached.add("a tail is cut" + (" against the log" if verdict.held is not None else ""))
        return held is not None

    # --- checkers -------------------------------------------------------------------------------------

    def check_log_grows(self) -> None:
        """Check a witness that is about to have more in its log."""
        if self.state.phase is Phase.FAILOVER and self._promised.get(self.keeper.name) == self.state.epoch:
            raise Violation("promise", f"the witness reported fenced for {self.state.epoch} and adds to its log")

    def unhealed(self) -> str:
        has_log = self.state.stand_in or self.keeper.records or any(one.shipper for one in self.hosts.values())
        return super().unhealed() or (f"the witness still stands in: {self.state.stand_in}" if has_log else "")

    # --- the loss of a host ---------------------------------------------------------------------------

    def can_lose(self, name: str) -> bool:
        """Whether this would be the only loss: another data host has a whole copy, and nobody has forgotten."""
        forgetful = {m for m in self.state.acknowledgers if self.hosts[m].mark.forgot}
        if self.state.stand_in and self.keeper.has_forgotten:
            forgetful.add(self.keeper.name)
        if forgetful - {name}:
            return False
        return any(other != name and self._is_whole(other) for other in self.mysqlds)

    def _is_whole(self, name: str) -> bool:
        """A copy is not whole during a rebuild, while it has forgotten, or with commits that the primary lacks."""
        state, mysqld = self.state, self.mysqlds[name]
        if name == state.last_primary:
            return True
        host = self.hosts[name]
        is_planned = host.task is not None and any(isinstance(one, do.Rebuild) for one in host.task.actions)
        if name in self.cloning or name in state.rebuilds or is_planned or host.mark.forgot:
            return False
        if not mysqld.executed:  # a CLONE has failed
            return False
        return not mysqld.uncut(gtids_of(self.mysqlds[state.last_primary].transactions))

    def destroy(self, name: str) -> None:
        self.trace(lambda: f"FAULT {name} is destroyed for good")
        self.gone = name
        self.cut_power(name)

    def goes_on(self, faults: Faults) -> None:
        """Let all other hosts return. Raise Violation unless a new write is acknowledged, without a person."""
        faults.heal()
        self.healing = self.writes = True
        old, count = {t for mysqld in self.mysqlds.values() for t in mysqld.binlog}, len(self.acknowledged)
        for _ in range(HEAL_TICKS_MAX):
            self.controllers[self.gone].kill()
            for name in self.controllers.keys() - {self.gone}:
                self.controllers[name].start()
            faults.keep_alive()
            self.tick()
            if not old.issuperset(self.acknowledged[count:]):  # `_writable` has looked for every earlier write
                self.reached.add(
                    "writes go on without " + ("a data host" if self.gone in self.hosts else "the witness")
                )
                return
        if self._requires_lost_tail():
            self.reached.add("a promotion has required what only the lost host had")
            return
        why = self.decide(self.controllers[self.leader]).refusals if self.leader else "no leader"
        raise Violation("survival", f"without {self.gone}: {self.unhealed()}: {why}")

    def _requires_lost_tail(self) -> bool:
        """Whether the lost host was promoted with commits that nobody had acknowledged, and nobody has copied.

        No failover can tell them from acknowledged ones, so a person must choose. The first write ends this state."""
        left = {t for name, mysqld in self.mysqlds.items() if name != self.gone for t in mysqld.transactions}
        left |= set(self.keeper.records)
        is_new = self.gone == self.state.last_primary and len(self.acknowledged) == self._before_promotion
        return is_new and not self.state.required_gtids <= gtids_of(left) and left.issuperset(self.acknowledged)

    def survive(self) -> None:
        """Run random faults, and destroy any one host at any moment at which the promise holds."""
        rng, faults = self.rng, self.faults()
        for _ in range(rng.randint(20, self.config.ticks)):
            faults.tick()
            self.tick()
        for _ in range(HEAL_TICKS_MAX):
            name = rng.choice((self.state.last_primary, self.state.last_primary, rng.choice(list(self.controllers))))
            if self.can_lose(name):
                break
            faults.tick()
            self.tick()
        else:
            return
        self.destroy(name)
        if rng.random() < 0.5:
            faults.kill_everything()
            self.cut_power(self.keeper.name)
        self.goes_on(faults)


class WitnessFaults(ZoneFaults):
    _world: WitnessWorld

    def tick(self) -> None:
        super().tick()
        world, rng = self._world, self._rng
        if rng.random() < world.config.witness_fault_rate:
            damages = [self.damage_log] * world.config.damages_log
            rng.choice((self.stop_witness, self.stop_witness, self.cut_witness, self.fill_witness, *damages))()
        if rng.random() < world.config.absence_rate:
            rng.choice((self.stay_away, self.stay_away, self.stay_away, self.ask_for_rebuild))()

    def stop_witness(self) -> None:
        world, keeper = self._world, self._world.keeper
        match self._rng.choice(("power", "process", "pause")):
            case "power":
                world.cut_power(keeper.name)
            case "process":
                world.trace(lambda: "FAULT kill the witness")
                keeper.kill()
            case _:
                keeper.paused_until = world.now + self._rng.choice((0.5, 3.0))
        self._later(keeper.start)

    def cut_witness(self) -> None:
        world = self._world
        pairs = {frozenset((world.keeper.name, name)) for name in world.mysqlds if self._rng.random() < 0.6}
        world.trace(lambda: f"FAULT cut {sorted(sorted(pair) for pair in pairs)}")
        world.cut |= pairs
        self._later(lambda: world.cut.difference_update(pairs))

    def fill_witness(self) -> None:
        keeper = self._world.keeper
        self._world.trace(lambda: "FAULT the witness is full")
        keeper.is_full = True
        self._later(lambda: setattr(keeper, "is_full", False))
        if keeper.records:
            self._world.reached.add("a log is full")

    def damage_log(self) -> None:
        keeper = self._world.keeper
        if self._rng.random() < 0.5:
            keeper.damage(keep=self._rng.randint(0, len(keeper.records)))
            return
        if self._rng.random() < 0.5:
            keeper.kill()
            self._later(keeper.start)
        keeper.damage(with_mark=True)

    def stay_away(self) -> None:
        """Take a data host for longer than a replica's grace, or a whole zone. One absence lasts at a time."""
        world, rng = self._world, self._rng
        if not all(one.alive for one in world.hosts.values()):
            return
        first = world.state.members[self._name()]
        names = [m for m in world.zones[first.zone] if m in world.mysqlds] if rng.random() < 0.7 else [first.name]
        back_at = world.now + rng.choice((3.0, 8.0, 15.0, 30.0))
        for name in names:
            world.cut_power(name, tears=rng.random() < world.config.tear_probability)
            self._back.append((back_at, lambda name=name: world.boot(name)))

    def ask_for_rebuild(self) -> None:
        world = self._world
        if world.leader:
            leader = world.controllers[world.leader]
            plan = plan_request(leader.state, leader.view(), RebuildRequest(self._name(), by="somebody"))
            if isinstance(plan, RequestPlan):
                world.propose(plan.command)
