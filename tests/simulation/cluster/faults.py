"""The faults of the simulated cluster.

Each seed draws its own mixture (`Config`), and `Faults` applies it."""

from __future__ import annotations

import dataclasses
import itertools
import random
from collections.abc import Callable
from typing import TYPE_CHECKING

from raftctl.cluster.state import Phase
from raftctl.controller.watchers.data.unsynced import SYNC_SECONDS
from raftctl.reports.observation import ReceiverState

if TYPE_CHECKING:
    from tests.simulation.cluster.world import World


@dataclasses.dataclass(frozen=True, slots=True)
class Config:
    """The faults of one run.

    Rates are probabilities per tick. `ticks`: duration of the faults. `acks`: k. Each seed draws its own values: many
    faults of a few kinds reach more corner cases than a few faults of every kind."""

    members: int = 3
    acks: int = 1
    ticks: int = 120
    fault_rate: float = 0.15
    request_rate: float = 0.02  # requests for switchovers and failovers
    statement_rate: float = 0.5  # how quickly statements end
    receive_rate: float = 0.8
    controller_steps: int = 4  # maximum per tick
    proposal_delay_max: float = 0.25
    ack_delay_rate: float = 0.2
    stray_probability: float = 0.01
    weights: tuple[int, ...] = ()
    available: bool = False  # durability_policy
    outsiders: int = 0  # replicas that are not members, but acknowledge
    acknowledge_from: str = "disk"  # at first
    setting_rate: float = 0.0  # changes of `acknowledge_from`
    apply_rate: float = 1.0  # a loss of power takes only what is not applied yet
    power_cut_rate: float = 0.0  # more power cuts, while the primary or S changes or a member has forgotten
    tear_probability: float = 0.0  # that a power cut tears the relay log
    flushers: bool = False  # without them, `disk` means a sync of each event, and no report mentions one
    flusher_fault_rate: float = 0.0
    failed_syncs: bool = False  # are among those faults
    sync_seconds: float = SYNC_SECONDS  # between two syncs of the controller; longer on a slow disk
    setback_rate: float = 0.0  # resets and restores that take transactions from a member (rule R16)
    has_operator: bool = False  # a person accepts a loss if the cluster asks for that after the faults have ended
    zones: str = ""  # for `ZoneWorld`: a letter for each data member, and one more if there is a witness
    durability: str = "zone"  # for `ZoneWorld`, at first
    zone_fault_rate: float = 0.0
    change_rate: float = 0.0  # of the durability, its policy, or a member's zone
    witness_fault_rate: float = 0.0  # for `WitnessWorld`, like the next ones
    absence_rate: float = 0.0  # a data host stays away for long, or is rebuilt
    damages_log: bool = False
    log_sync_rate: float = 1.0  # how quickly the witness's disk syncs
    checks_starts: bool = True  # mysqld starts only after the pre-start check (rule R9)

    @classmethod
    def drawn(cls, rng: random.Random, power_rng: random.Random, flusher_rng: random.Random) -> Config:
        members, acks = rng.choice(((3, 1), (3, 1), (3, 1), (5, 2), (5, 2), (4, 2), (2, 1), (3, 2), (5, 1), (3, 0)))
        return cls(
            members=members,
            acks=acks,
            ticks=rng.choice((80, 120, 200)),
            fault_rate=rng.choice((0.05, 0.15, 0.3)),
            request_rate=rng.choice((0.0, 0.02, 0.2)),
            statement_rate=rng.choice((0.05, 0.5)),
            receive_rate=rng.choice((0.1, 0.5, 0.9)),
            controller_steps=rng.choice((1, 4)),
            proposal_delay_max=rng.choice((0.0, 0.25, 5.0)),
            stray_probability=rng.choice((0.0, 0.0, 0.05)),
            weights=tuple(rng.choice((0, 0, 1, 4)) for _ in FAULTS),
            available=rng.random() < 0.4,
            acknowledge_from=power_rng.choice(("memory", "memory", "disk")),
            setting_rate=power_rng.choice((0.0, 0.0, 0.05)),
            apply_rate=power_rng.choice((1.0, 0.1)),
            power_cut_rate=power_rng.choice((0.0, 0.03, 0.1)),
            tear_probability=power_rng.choice((0.0, 0.5)),
            flushers=flusher_rng.random() < 0.85,
            flusher_fault_rate=flusher_rng.choice((0.0, 0.02, 0.1)),
            failed_syncs=flusher_rng.random() < 0.5,
            sync_seconds=flusher_rng.choice((SYNC_SECONDS, 5.0)),
        )


# A `focus` for runs that are about something else than power cuts and flushers.
STEADY_POWER = {
    "setting_rate": 0.0,
    "apply_rate": 1.0,
    "power_cut_rate": 0.0,
    "tear_probability": 0.0,
    "flushers": False,
}
# A `focus` for rule R16, with enough writes to lose. Nothing tears: the model's person cannot repair the last copy.
SETBACKS = {
    "setback_rate": 0.06,
    "has_operator": True,
    "statement_rate": 0.5,
    "fault_rate": 0.05,
    "tear_probability": 0.0,
}


class Faults:
    """Causes faults. `heal` undoes all of them."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._rng = world.rng
        self._back: list[tuple[float, Callable[[], None]]] = []

    def tick(self) -> None:
        world = self._world
        due = [undo for at, undo in self._back if at <= world.now]
        self._back = [(at, undo) for at, undo in self._back if at > world.now]
        for undo in due:
            undo()
        if any(world.config.weights) and self._rng.random() < world.config.fault_rate:
            (fault,) = self._rng.choices(FAULTS, world.config.weights)
            fault(self)
        if world.power_rng.random() < world.config.setting_rate:
            world.acknowledge_from("disk" if world.state.settings.acknowledge_from == "memory" else "memory")
        if world.power_rng.random() < world.config.power_cut_rate and self._is_delicate():
            world.power_rng.choice((self.kill_host, self.kill_host, self.reboot_host, self.kill_everything))()
        if world.config.flushers and world.flusher_rng.random() < world.config.flusher_fault_rate:
            self._trouble_a_flusher()
        if name := world.setbacks.draw():
            self._later(lambda: self._restart(name))

    def _trouble_a_flusher(self) -> None:
        world, rng = self._world, self._world.flusher_rng
        mysqld = rng.choice(list(world.mysqlds.values()))
        flusher = mysqld.flusher
        how = rng.choice(("dies", "cannot start", "freezes", "freezes", *["fails to sync"] * world.config.failed_syncs))
        match how:
            case "dies":
                flusher.kill()
            case "cannot start":
                flusher.kill()
                flusher.can_start = False
                self._later(lambda: setattr(flusher, "can_start", True))
            case "freezes" if flusher.alive:
                flusher.frozen = True
                self._later(lambda: setattr(flusher, "frozen", False))
            case "fails to sync" if flusher.passes and flusher.connection and mysqld.unsynced:
                mysqld.is_spoiled = True
                flusher.fail()
            case _:
                return
        world.trace(lambda: f"FAULT the flusher of {mysqld.name} {how}")

    def _is_delicate(self) -> bool:
        """Whether the primary or S is changing, or a member that has forgotten is receiving again."""
        state = self._world.state
        refills = any(c.mark.is_suspect and c.mysqld.dump and c.mysqld.alive for c in self._world.controllers.values())
        return state.phase is not Phase.STEADY or bool(set(state.locked) & set(state.sync_set)) or refills

    def _later(self, undo: Callable[[], None]) -> None:
        self._back.append((self._world.now + self._rng.choice((0.0, 0.5, 1.0, 3.0, 8.0, 20.0)), undo))

    def _name(self) -> str:
        return self._rng.choice(list(self._world.mysqlds))

    def kill_mysqld(self, name: str = "") -> None:
        name = name or self._name()
        if name in self._world.cloning:
            return
        self._world.trace(lambda: f"FAULT kill mysqld {name}")
        self._world.mysqlds[name].kill()
        self._later(lambda: self._restart(name))

    def _restart(self, name: str) -> None:
        self._world.start_mysqld(name)

    def kill_primary(self) -> None:
        if self._world.state.primary:
            self.kill_mysqld(self._world.state.primary)

    def kill_controller(self) -> None:
        controller = self._world.controllers[self._name()]
        self._world.trace(lambda: f"FAULT kill controller {controller.name}")
        controller.kill()
        self._later(controller.start)

    def kill_host(self, name: str = "") -> None:
        world, name = self._world, name or self._name()
        keep = self._rng.randint(0, len(world.mysqlds[name].unsynced))
        world.cut_power(name, keep=keep, tears=world.power_rng.random() < world.config.tear_probability)
        self._later(lambda: self._restart(name))
        self._later(world.controllers[name].start)

    def reboot_host(self) -> None:
        """Stop mysqld and then the controller, as systemd does. The power fails before Linux syncs the rest."""
        name = self._name()
        self._world.trace(lambda: f"FAULT reboot {name}")
        self._world.mysqlds[name].kill()
        self._world.controllers[name].stop()
        self.kill_host(name)

    def kill_everything(self) -> None:
        for name in self._world.mysqlds:
            self.kill_host(name)

    def pause_controller(self) -> None:
        controller = self._world.controllers[self._name()]
        controller.paused_until = self._world.now + self._rng.choice((0.5, 3.0, 10.0))
        self._world.trace(lambda: f"FAULT pause controller {controller.name} until {controller.paused_until:.2f}")

    def freeze_host(self) -> None:
        name = self._name()
        mysqld, controller = self._world.mysqlds[name], self._world.controllers[name]
        mysqld.frozen = True
        self._world.trace(lambda: f"FAULT freeze host {name}")
        if self._rng.random() < 0.5:
            controller.paused_until = 1e9

        def thaw() -> None:
            mysqld.frozen = False
            controller.paused_until = 0.0

        self._later(thaw)

    def partition(self) -> None:
        world = self._world
        names = list(world.mysqlds)
        if self._rng.random() < 0.5:
            one = self._name()
            pairs = {frozenset((one, n)) for n in names if n != one}
        else:
            pairs = {frozenset(p) for p in itertools.combinations(names, 2) if self._rng.random() < 0.4}
        world.cut |= pairs
        world.trace(lambda: f"FAULT cut {sorted(sorted(p) for p in pairs)}")
        self._later(lambda: world.cut.difference_update(pairs))

    def slow_applier(self) -> None:
        name = self._name()
        self._world.apply_rate[name] = self._rng.choice((0.0, 0.1))
        self._later(lambda: self._world.apply_rate.__setitem__(name, self._world.config.apply_rate))

    def slow_receiver(self) -> None:
        name = self._name()
        self._world.receive_rate[name] = self._rng.choice((0.0, 0.05))
        self._later(lambda: self._world.receive_rate.__setitem__(name, self._world.config.receive_rate))

    def bounce_mysqld(self) -> None:
        """Restart mysqld before anybody observes that it was down."""
        name = self._world.state.primary or self._name()
        self._world.mysqlds[name].kill()
        self._restart(name)
        self._world.trace(lambda: f"FAULT bounce mysqld {name}")

    def stop_receiver(self) -> None:
        mysqld = self._world.mysqlds[self._name()]
        mysqld.stop_receiver()

    def heal(self) -> None:
        world = self._world
        world.trace(lambda: "HEAL")
        for _, undo in self._back:
            undo()
        self._back = []
        world.cut.clear()
        world.apply_rate = dict.fromkeys(world.mysqlds, 1.0)
        world.receive_rate = dict.fromkeys(world.mysqlds, 0.9)
        for controller in world.controllers.values():
            controller.paused_until = 0.0
            controller.start()
        self.keep_alive()

    def break_connections(self) -> None:
        for mysqld in self._world.mysqlds.values():
            if mysqld.alive and mysqld.receiver is not ReceiverState.OFF:
                mysqld.stop_receiver()
                mysqld.start_receiver()

    def keep_alive(self) -> None:
        """Act like systemd: restart what ended. Also thaw what is frozen."""
        for name, mysqld in self._world.mysqlds.items():
            mysqld.frozen = False
            self._restart(name)


FAULTS: tuple[Callable[[Faults], None], ...] = (
    Faults.kill_mysqld,
    Faults.kill_primary,
    Faults.bounce_mysqld,
    Faults.kill_controller,
    Faults.pause_controller,
    Faults.kill_host,
    Faults.kill_everything,
    Faults.freeze_host,
    Faults.partition,
    Faults.slow_applier,
    Faults.slow_receiver,
    Faults.stop_receiver,
)


def only(**weights: int) -> tuple[int, ...]:
    """Return `Config.weights` for only these faults."""
    assert set(weights) <= {f.__name__ for f in FAULTS}, weights
    return tuple(weights.get(f.__name__, 0) for f in FAULTS)
