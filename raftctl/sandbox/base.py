"""Operations on a sandbox: a test cluster whose hosts are processes or containers.

A sandbox outlives the command that started it: its directory holds its whole state. Each function returns once its
effect is complete, or raises an error at its deadline.
"""

from __future__ import annotations

import abc
import contextlib
import enum
import shlex
import signal
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Final, Protocol

from raftctl.client.waiting import on_all
from raftctl.errors import HostError, UsageError
from raftctl.hosts.services import SANDBOX_POLL_SECONDS, ServiceManager, Unit
from raftctl.inventory.load import parse_inventory
from raftctl.sandbox import layout as layouts
from raftctl.sandbox.apt import Progress, ignore_progress
from raftctl.sandbox.layout import Layout
from raftctl.sandbox.mysqld import write_private
from raftctl.sandbox.network import cuts
from raftctl.waiting import Deadline

CALL_SECONDS: Final = 5.0  # one request to a host's service manager
KILL_SECONDS: Final = 30.0  # the kernel frees a killed mysqld's memory before the process disappears
STOP_SECONDS: Final = 165.0  # time for its turn, for a switchover, and for mysqld to write its memory to disk
_CONTROLLER_STOP_SECONDS: Final = 15.0  # as in its systemd unit


class Target(enum.StrEnum):
    """What a fault affects."""

    MYSQLD = "mysqld"
    CONTROLLER = "controller"
    WATCHDOG = "watchdog"
    FLUSHER = "flusher"
    HOST = "host"


class MemberHost(Protocol):
    """A host of a sandbox. Every call may raise HostError."""

    name: str

    @property
    def services(self) -> ServiceManager: ...
    def is_on(self) -> bool: ...
    def is_frozen(self) -> bool: ...
    def power_off(self, *, timeout: float) -> None:
        """Kill all processes at once, like a power cut."""

    def freeze(self, *, timeout: float) -> None: ...
    def thaw(self) -> None: ...
    def units(self) -> list[str]:
        """Return the names of all the host's services, even if not set up yet."""

    def configured_units(self, *, timeout: float) -> list[Unit]:
        """Return the units that can be started now."""

    def wait_stopped(self, pid: int, *, timeout: float) -> None:
        """Wait until a process that received SIGSTOP has stopped."""


class AnySandbox(abc.ABC):
    """The base class of all sandboxes. `directory` holds the sandbox's state."""

    def __init__(self, directory: Path, layout: Layout) -> None:
        self.directory = directory
        self.layout = layout

    @property
    def inventory(self) -> Path:
        return self.directory / "inventory.yaml"

    @property
    def option_file(self) -> Path:
        return self.directory / "app.cnf"

    @abc.abstractmethod
    def host(self, name: str) -> MemberHost:
        """Return the host. Raises UsageError if there is no such member."""

    @abc.abstractmethod
    def start_all(self, progress: Progress = ignore_progress) -> None:
        """Start every host that is down, with its mysqld.

        Returns when all servers accept connections."""

    @abc.abstractmethod
    def down(self, *, purge: bool) -> None:
        """Kill all processes of all hosts.

        With `purge`, also remove everything that belongs to the sandbox."""

    @abc.abstractmethod
    def _turn_on(self, host: MemberHost) -> None:
        """Start a host that is off."""

    @abc.abstractmethod
    def _drop(self, directions: Iterable[tuple[str, str]]) -> None:
        """Drop the packets of each (sender, receiver). Raises UsageError if all members share one address."""

    @abc.abstractmethod
    def heal(self) -> None:
        """Undo every partition, packet loss and slow disk."""

    @abc.abstractmethod
    def slow_disk(self, name: str, seconds: float) -> None:
        """Add `seconds` to each fsync of the host's processes, also after a restart of the host. 0 ends that."""

    @abc.abstractmethod
    def lose_packets(self, name: str, share: float, peer: str | None = None) -> None:
        """Drop a random `share` (0 to 1) of what a member sends to `peer`, or to all other members. 0 ends that."""

    def has_cluster(self) -> bool:
        """False after `--no-bootstrap`, until somebody runs `bootstrap`."""
        return self.layout.bootstrap

    def shut_down(self) -> None:
        """Stop all hosts and keep their data. Unlike after `down`, no member counts as having lost its power.

        Each controller stops after its mysqld. All controllers are frozen first, so that none begins a failover.
        mysqld is killed: on SIGTERM, a primary would confirm commits that no replica has (rule R8)."""
        hosts = [host for host in map(self.host, self.layout.names) if host.is_on() and not host.is_frozen()]
        try:
            for step in (_freeze_controller, _kill_mysqld, _stop_controller):
                _try_on_all(step, hosts)
        finally:
            self.down(purge=False)

    def write_inventory(self) -> None:
        """Write DIR/inventory.yaml. It may have notification URLs, which are secrets."""
        write_private(self.inventory, layouts.inventory(self.directory, self.layout))

    def add(self, *, witness: bool, vote: bool = True, zone: str = "", progress: Progress = ignore_progress) -> str:
        """Add a host to the sandbox and its inventory, start it, and return its name.

        The host runs a mysqld unless it is a witness. The host is not a member of the cluster yet."""
        extended = layouts.extend(self.layout, witness=witness, vote=vote, zone=zone.strip())
        parse_inventory(layouts.inventory(self.directory, extended).encode(), self.inventory)  # refuses a wrong zone
        self.layout = extended
        layouts.save(self.directory, self.layout)
        self.write_inventory()
        self.start_all(progress)
        return self.layout.names[-1]

    # --- faults -----------------------------------------------------------------------------------

    def kill(self, name: str, target: Target, *, restart: bool = True) -> None:
        """Send SIGKILL to one service or to a whole host.

        For a host this is a loss of power. A killed host or controller stays down until `start`. The other services
        restart automatically, unless `restart` is false."""
        host = self.host(name)
        if target is Target.HOST:
            host.power_off(timeout=KILL_SECONDS)
            return
        unit = self._unit(host, target)
        if not restart or unit is Unit.CONTROLLER:
            host.services.mask(unit, timeout=CALL_SECONDS)
        host.services.kill(unit, timeout=KILL_SECONDS)

    def power_off(self, names: Sequence[str]) -> None:
        """Let these hosts lose their power together: none of them sees another one die."""
        try:
            self.freeze_hosts(names)
        finally:
            on_all(lambda name: self.kill(name, Target.HOST), names)

    def freeze_hosts(self, names: Sequence[str]) -> None:
        """Freeze those of these hosts that are on, at the same instant."""
        on_all(lambda host: host.freeze(timeout=KILL_SECONDS), [host for host in map(self.host, names) if host.is_on()])

    def stop(self, name: str, target: Target) -> None:
        """Stop one service or a whole host cleanly, like `systemctl stop` or a shutdown.

        The target stays down until `start`. If this stops the primary's mysqld, another member takes over first.
        A host's controller stops after its mysqld."""
        host = self.host(name)
        unit = Unit.MYSQLD if target is Target.HOST else self._unit(host, target)
        self._require_running(host)
        if unit.value in host.units():
            host.services.stop(unit, timeout=STOP_SECONDS)
        if target is Target.HOST:
            _try_on_all(_stop_controller, [host])
            host.power_off(timeout=KILL_SECONDS)

    def freeze(self, name: str, target: Target) -> None:
        """Send SIGSTOP and wait until all processes have stopped."""
        host = self.host(name)
        if target is Target.HOST:
            self._require_on(host)
            host.freeze(timeout=CALL_SECONDS)
            return
        unit = self._unit(host, target)
        pid = host.services.main_pid(unit, timeout=CALL_SECONDS)
        if pid is None:
            raise HostError(f"{unit} of {name} is not running", hint=self._advice("start", name))
        host.services.kill(unit, signal.SIGSTOP, timeout=CALL_SECONDS)
        host.wait_stopped(pid, timeout=CALL_SECONDS)

    def thaw(self, name: str, target: Target) -> None:
        """Undo `freeze` with SIGCONT."""
        host = self.host(name)
        if target is Target.HOST:
            self._require_on(host)
            host.thaw()
            return
        unit = self._unit(host, target)
        host.services.kill(unit, signal.SIGCONT, timeout=CALL_SECONDS)

    def start(self, name: str, target: Target) -> None:
        """Undo `kill` and `stop` for a unit or host. Running units are not touched."""
        host = self.host(name)
        if target is not Target.HOST:
            unit = self._unit(host, target)
            host.services.unmask(unit, timeout=CALL_SECONDS)
            host.services.start(unit, timeout=CALL_SECONDS)
        elif host.is_on():
            self._require_running(host)
            configured = host.configured_units(timeout=CALL_SECONDS)
            for unit in map(Unit, host.units()):  # also unmask units that are not configured yet
                host.services.unmask(unit, timeout=CALL_SECONDS)
                if unit in configured:
                    host.services.start(unit, timeout=CALL_SECONDS)
        else:
            self._turn_on(host)

    def partition(self, sides: Sequence[Sequence[str]], *, one_way: bool) -> None:
        """Drop all packets between `sides` (lists of members). Earlier partitions stay.

        `network.cuts` explains `one_way`, and what happens to members that are not listed."""
        self._drop(cuts(self.layout.names, sides, one_way=one_way))

    # --- helpers ----------------------------------------------------------------------------------

    def _unit(self, host: MemberHost, target: Target) -> Unit:
        """Return the service that runs the process `target` on `host`.

        Raises UsageError for the mysqld or flusher of a witness, and HostError if the host is down or frozen."""
        if target in (Target.MYSQLD, Target.FLUSHER) and self.layout.member(host.name).witness:
            raise UsageError(
                f"{host.name} is a witness: it has no {target}", hint="name a member with data, or another process"
            )
        self._require_running(host)
        return Unit(target.value)

    def _advice(self, verb: str, name: str) -> str:
        return f"run `raftctl sandbox {verb} {shlex.quote(str(self.directory))} {name}`"

    def _require_on(self, host: MemberHost) -> None:
        if not host.is_on():
            raise HostError(f"{host.name} is down", hint=self._advice("start", host.name))

    def _require_running(self, host: MemberHost) -> None:
        self._require_on(host)
        if host.is_frozen():
            raise HostError(f"{host.name} is frozen", hint=self._advice("thaw", host.name))


def _try_on_all(step: Callable[[MemberHost], None], hosts: Sequence[MemberHost]) -> None:
    """Take one step of a shutdown. A host on which it fails only loses its power afterwards."""

    def attempt(host: MemberHost) -> None:
        with contextlib.suppress(HostError):
            step(host)

    on_all(attempt, hosts)


def _kill_for_good(host: MemberHost, unit: Unit) -> None:
    if unit.value in host.units():
        host.services.mask(unit, timeout=CALL_SECONDS)
        host.services.kill(unit, timeout=KILL_SECONDS)


def _freeze_controller(host: MemberHost) -> None:
    host.services.kill(Unit.CONTROLLER, signal.SIGSTOP, timeout=CALL_SECONDS)
    _kill_for_good(host, Unit.WATCHDOG)  # it would restart the controller


def _kill_mysqld(host: MemberHost) -> None:
    _kill_for_good(host, Unit.MYSQLD)


def _stop_controller(host: MemberHost) -> None:
    """Send SIGTERM and SIGCONT, as systemd does, and wait until the controller has ended."""
    _kill_for_good(host, Unit.WATCHDOG)
    host.services.mask(Unit.CONTROLLER, timeout=CALL_SECONDS)
    for number in (signal.SIGTERM, signal.SIGCONT):
        host.services.kill(Unit.CONTROLLER, number, timeout=CALL_SECONDS)
    tries = Deadline(_CONTROLLER_STOP_SECONDS).tries(SANDBOX_POLL_SECONDS)
    if all(host.services.is_active(Unit.CONTROLLER, timeout=CALL_SECONDS) for _ in tries):
        raise HostError(f"the controller of {host.name} does not stop")
