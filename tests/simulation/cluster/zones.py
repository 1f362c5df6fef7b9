"""A simulated cluster in three zones (rule R20).

Beside all other faults, whole zones lose power or are cut off, also in one direction. Controllers act on old states,
switchovers are given up, and a person changes the durability, its policy and the members' zones."""

from __future__ import annotations

import itertools
import random
from collections.abc import Mapping
from typing import Any

import msgspec

from raftctl.cluster import commands as c
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.settings.zones import by_zone, commits_leave_zone, why_no_second_copy
from raftctl.cluster.state import ClusterState, MemberRole, Phase
from raftctl.planner.plans import Verdict
from raftctl.reports.facts import MemberReport
from raftctl.reports.observation import MySQLObservation
from tests.simulation.cluster.controller import GAP_SECONDS, Controller
from tests.simulation.cluster.faults import Faults
from tests.simulation.cluster.mysqld import Mysqld, Violation
from tests.simulation.cluster.world import Rules, World
from tests.simulation.cluster.zone_checks import check_kept, check_two_zones, is_far
from tests.support.builders.planner_builders import a_member, an_init
from tests.support.builders.settings import some_settings

replace = msgspec.structs.replace

LAYOUTS = {
    "1+1+1": {"members": 3, "zones": "abc"},
    "1+1+witness": {"members": 2, "zones": "abc"},
    "2+2+witness": {"members": 4, "zones": "aabbc"},
    "2+2+1": {"members": 5, "zones": "aabbc"},
}


def setting(state: ClusterState, **changes: str) -> c.ChangeSettings:
    return c.ChangeSettings(replaces=state.settings_number, settings=replace(state.settings, **changes))


def move(state: ClusterState, member: str, zone: str) -> c.SetMember:
    return c.SetMember(based_on=state.version, member=member, zone=zone)


class Witness(Controller):
    """It votes, reports and may lead. Nobody uses its mysqld."""

    def step(self) -> None:
        self.book.attend(self._world.now, gap_max=GAP_SECONDS)
        self.seq += 1
        self._world.broadcast(MemberReport(self.name, self.seq, self.state.version, self.state.epoch))


class ZoneWorld(World):
    def __init__(self, seed: int, *, rules: Rules | None = None, focus: Mapping[str, Any] | None = None) -> None:
        rng = random.Random(f"zones {seed}")
        drawn = rng.choices(list(LAYOUTS.values()), (1, 1, 6, 2))[0] | {
            "acks": 1,
            "durability": rng.choice(("zone", "zone", "zone", "majority")),
            "fault_rate": rng.choice((0.0, 0.03, 0.15)),
            "zone_fault_rate": rng.choice((0.0, 0.02, 0.08)),
            "change_rate": rng.choice((0.0, 0.03, 0.1)),
        }
        self.dropped: set[tuple[str, str]] = set()  # sender and receiver
        self.stale: set[str] = set()  # controllers that get no new entries
        self.must_leave_zone = False  # a script knows that nothing excuses a commit in one zone
        super().__init__(seed, rules=rules, focus={**drawn, **(focus or {})})

    def _initialize(self, names: list[str]) -> None:
        config, members = self.config, [a_member(name) for name in names]
        if len(config.zones) > len(names):
            name = f"db{len(config.zones)}"
            members.append(a_member(name, role=MemberRole.WITNESS))
            self.controllers[name] = Witness(name, self, self.rng, Mysqld(name, "", self._acknowledged))
        init = an_init(
            data=len(names),
            acks=self._acks_for(config.durability),
            members=tuple(replace(member, zone=zone) for member, zone in zip(members, config.zones, strict=True)),
            settings=some_settings(
                durability=config.durability,
                durability_policy="available" if config.available else "strict",
                acknowledge_from=config.acknowledge_from,
            ),
            required_gtids=GTIDSet(),
        )
        self.commit(init)

    def _acks_for(self, durability: str) -> int:
        return {"zone": 1, "majority": len(self.mysqlds) // 2, "all": len(self.mysqlds) - 1}[durability]

    def wanted_acks(self) -> int:
        return self._acks_for(self.state.settings.durability)

    @property
    def has_proposals(self) -> bool:
        return bool(self._pending)

    def faults(self) -> Faults:
        return ZoneFaults(self)

    def observe(self, mysqld: Mysqld) -> MySQLObservation:
        """A server that has not crashed is old. The leader then takes all that it has as committed (rule R16)."""
        return replace(super().observe(mysqld), uptime_seconds=3600 if mysqld.starts == 1 else 0)

    # --- zones and the network ------------------------------------------------------------------------

    @property
    def zones(self) -> dict[str, tuple[str, ...]]:
        return by_zone(self.state.members.values())

    def cut_off(self, zone: str, *, sends: bool = False, hears: bool = False) -> set[tuple[str, str]]:
        """Return the links that no longer work."""
        self.trace(lambda: f"FAULT zone {zone} is cut off: {sends=} {hears=}")
        out = set(itertools.product(self.zones[zone], self.controllers.keys() - self.zones[zone]))
        links = (set() if sends else out) | (set() if hears else {(to, sender) for sender, to in out})
        self.dropped |= links
        return links

    def cut_power(self, name: str, *, keep: int = 0, tears: bool = False) -> None:
        if name in self.mysqlds:
            super().cut_power(name, keep=keep, tears=tears)
        self.controllers[name].kill()

    def passes(self, sender: str, to: str) -> bool:
        return (sender, to) not in self.dropped and super().reachable(sender, to)

    def reachable(self, a: str, b: str) -> bool:
        return (b, a) not in self.dropped and self.passes(a, b)

    def _work_of_controller(self, controller: Controller) -> None:
        if controller.running and controller.task and controller.task.actions:
            controller.send()  # a busy controller reports too. A short silence can cost a passive replica its place
        if controller.name not in self.stale and self.passes(self.leader, controller.name):
            super()._work_of_controller(controller)
        elif controller.running:
            controller.step()

    # --- checkers -------------------------------------------------------------------------------------

    def decide(self, leader: Controller) -> Verdict:
        # No failover is hasty while a zone is cut off, although the replicas in it still hear the primary.
        verdict = leader.decide(leader.view()) if self.dropped else super().decide(leader)
        if verdict.command is not None:
            check_kept(leader.state, self.rules.apply(leader.state, verdict.command, len(self.log) + 1), leader.view())
        return verdict

    def check_acknowledged_held(self) -> None:
        super().check_acknowledged_held()
        if self.must_leave_zone and not commits_leave_zone(self.state):
            raise Violation("gave-up", f"commits stay in one zone after {self.log[-1]}")
        for transaction in self._not_yet_required[-5:]:  # replicas receive in order
            check_two_zones(self.state, [m for m, one in self.controllers.items() if one.answers_for(transaction)])

    def is_arranged(self) -> bool:
        """Whether the log has all members in S, the wanted k, and exactly the near replicas passive."""
        state = self.state
        near = [m for m in state.data_members if m != state.primary and not is_far(state, m)]
        return (
            (state.phase, state.sync_set, state.locked) == (Phase.STEADY, state.data_members, ())
            and state.required_acks == state.source_acks == self.wanted_acks()
            and list(state.passive) == (near if state.settings.durability == "zone" else [])
        )

    def unhealed(self) -> str:
        return super().unhealed() or ("" if self.is_arranged() else f"passive: {self.state.passive} in {self.zones}")


class ZoneFaults(Faults):
    _world: ZoneWorld

    def tick(self) -> None:
        super().tick()
        world, rng = self._world, self._rng
        if rng.random() < world.config.zone_fault_rate:
            rng.choice((self.kill_zone, self.cut_zone, self.hold_entries))(rng.choice(list(world.zones)))
        if rng.random() < world.config.change_rate:
            self._change()
        if world.state.phase in (Phase.PREPARING, Phase.SWITCHOVER) and rng.random() < 0.05:
            world.propose(c.AbortSwitchover(based_on=world.state.version, why="given up"))

    def kill_zone(self, zone: str) -> None:
        for name in self._world.zones[zone]:
            if name in self._world.mysqlds:
                self.kill_host(name)
            else:
                self._world.cut_power(name)
                self._later(self._world.controllers[name].start)

    def cut_zone(self, zone: str) -> None:
        links = self._world.cut_off(zone, **self._rng.choice(({}, {"sends": True}, {"hears": True})))
        self._later(lambda: self._world.dropped.difference_update(links))

    def hold_entries(self, zone: str) -> None:
        name = self._rng.choice(self._world.zones[zone])
        self._world.trace(lambda: f"FAULT {name} gets no entries")
        self._world.stale.add(name)
        self._later(lambda: self._world.stale.discard(name))

    def _change(self) -> None:
        world, rng, state = self._world, self._rng, self._world.state
        if rng.random() < 0.6:
            other = rng.choice(("majority", "majority", "all")) if state.settings.durability == "zone" else "zone"
            change = rng.choice(({"durability": other}, {"durability_policy": rng.choice(("strict", "available"))}))
            world.trace(lambda: f"a person asks for {change}")
            world.propose(setting(state, **change))
            return
        moved = replace(state.members[self._name()], zone=rng.choice("abc"))
        if not why_no_second_copy((state.members | {moved.name: moved}).values()):
            world.propose(move(state, moved.name, moved.zone))

    def heal(self) -> None:
        self._world.dropped.clear()
        self._world.stale.clear()
        self._world.must_leave_zone = False
        super().heal()
