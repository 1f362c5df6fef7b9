"""Start and stop a test cluster of local processes.

The code that injects faults is in raftctl.sandbox.base."""

from __future__ import annotations

import contextlib
import fcntl
import os
import shlex
import shutil
import sys
import threading
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any

import msgspec

from raftctl.bootstrap.backups import settings_for
from raftctl.bootstrap.install.units import NICE, flusher_orders
from raftctl.client.waiting import on_all
from raftctl.errors import HostError, UsageError
from raftctl.hosts.activity import MysqldActivity
from raftctl.hosts.local import LocalHost
from raftctl.hosts.services import Unit
from raftctl.inventory.load import parse_inventory
from raftctl.inventory.model import ClusterInventory
from raftctl.inventory.publish_settings import read_publishing
from raftctl.inventory.relations import even_number, lacks_policy, require_layout
from raftctl.member_files.layout import HostLayout
from raftctl.mysql.profile import profile_for
from raftctl.sandbox import layout as layouts
from raftctl.sandbox.apt import Progress, ignore_progress
from raftctl.sandbox.base import KILL_SECONDS, AnySandbox, MemberHost, Target
from raftctl.sandbox.containers import ContainerSandbox
from raftctl.sandbox.distribution import MySQLDistribution, complaints, find_or_fetch
from raftctl.sandbox.host import SandboxHost, stop_together
from raftctl.sandbox.layout import Layout, SandboxMember, Shape
from raftctl.sandbox.mysqld import greets, prepare
from raftctl.sandbox.network import NamespaceNetwork, cuts, is_free, require_namespaces
from raftctl.sandbox.slow_disk import SlowDisk, library
from raftctl.waiting import Deadline, Patience

__all__ = ["AnySandbox", "Sandbox", "Target", "exclusive", "open_or_plan", "open_sandbox"]

_POWER_SECONDS = 30.0
_PORTS_SECONDS = 1.0
_MYSQLD_START_SECONDS = 120.0
_POLL_SECONDS = 0.02
_STARTS_OF_A_MEMBER = 4  # a controller may restart its mysqld, for example after CLONE
_BUILDING_NETWORK = threading.Lock()  # the hosts of a zone start together


class Sandbox(AnySandbox):
    """A sandbox whose hosts are local processes, each with its own supervisor."""

    @property
    def _network(self) -> NamespaceNetwork | None:
        return self.layout.network()

    def host(self, name: str) -> SandboxHost:
        member = self.layout.member(name)
        namespace = self._network.namespace(member.name) if self._network else ""
        return SandboxHost(self.directory / member.name, namespace=namespace)

    # --- up and down ------------------------------------------------------------------------------

    def start_all(self, progress: Progress = ignore_progress) -> None:
        distribution = find_or_fetch(progress)
        if self._network:
            self._network.ensure()

        def start(member: SandboxMember) -> None:
            host = self.host(member.name)
            logs = (host.log_of(Unit.MYSQLD), self.layout.place(self.directory, member).error_log)
            log_sizes = {log: log.stat().st_size if log.exists() else 0 for log in logs}
            if not host.is_on():
                self._clear_the_way(host)
                host.configure(self._units(member, () if member.witness else self._prepare(member, distribution)))
                self._power_on(host)
            elif not member.witness:
                self.start(member.name, Target.MYSQLD)
            if not member.witness and not self._wait_for_mysqld(member):
                text = "".join(_read_from(log, size) for log, size in log_sizes.items())
                hint = distribution.advice if self.layout.mysql_options else f"see {logs[1]}"
                raise HostError(f"mysqld of {member.name} does not start:{complaints(text)}", hint=hint)

        progress(f"starting {len(self.layout.members)} hosts", None)
        on_all(start, self.layout.members)

    def has_cluster(self) -> bool:
        return self.layout.bootstrap or any(self._config(name).exists() for name in self.layout.names)

    def _config(self, name: str) -> Path:
        return self.directory / name / "controller.yaml"

    def _prepare(self, member: SandboxMember, distribution: MySQLDistribution) -> tuple[str, ...]:
        server_id = self.layout.server_id(member.name, distribution.version)
        place = msgspec.structs.replace(self.layout.place(self.directory, member), server_id=server_id)
        options = profile_for(self.layout.engine).options
        return prepare(place, distribution, engine_options=options, dba_files=self.layout.dba_files(member.name))

    def _units(self, member: SandboxMember, mysqld: Sequence[str]) -> dict[str, dict[str, Any]]:
        config = str(self._config(member.name))

        def program(command: str, *flags: str) -> list[str]:
            return [sys.executable, "-P", "-m", "raftctl", "controller", command, "--config", config, *flags]

        # glibc's separate memory arenas for threads would cost each controller a few MB
        lean = {"MALLOC_ARENA_MAX": "2"}
        ours: dict[str, Any] = {"restart": "always", "condition": config, "env": lean, "nice": NICE}
        units: dict[str, dict[str, Any]] = {Unit.CONTROLLER: {"argv": program("run"), **ours}}
        if not member.witness:
            units[Unit.WATCHDOG] = {"argv": program("watchdog"), **ours}
            orders = flusher_orders(HostLayout(str(self.directory / member.name)))
            units[Unit.FLUSHER] = {"argv": program("flusher"), **ours, "condition": orders}
            # mysqld refuses to start if the pid in its socket's lock file exists, even if another process has it now
            lock = f"{self.layout.place(self.directory, member).socket}.lock"
            units[Unit.MYSQLD] = {
                "argv": list(mysqld),
                "restart": "on-failure",
                "stale": [lock],
                "pre_start": program("pre-start"),
                "pre_start_condition": config,
                "stop": program("pre-stop", "--stop"),
                "stop_condition": config,
            }
        return units

    def _wait_for_mysqld(self, member: SandboxMember) -> bool:
        """Return True once mysqld accepts connections, False if it ends instead. Raises HostError if it idles."""
        place, services = self.layout.place(self.directory, member), self.host(member.name).services
        starts_max = _STARTS_OF_A_MEMBER if self._config(member.name).exists() else 1
        seen: set[int | None] = set()
        activity = MysqldActivity(LocalHost(member.name), services)
        for deadline in Deadline(Patience(_MYSQLD_START_SECONDS)).tries(_POLL_SECONDS):
            if greets(place.socket):
                return True
            activity.look(deadline)
            seen.add(pid := services.main_pid(Unit.MYSQLD, timeout=_POWER_SECONDS))
            if len(seen - {None, pid}) >= starts_max:
                return False
        log = place.error_log if any(seen) else self.host(member.name).log_of(Unit.MYSQLD)  # of the pre-start check
        raise HostError(f"mysqld of {member.name} does not start", hint=f"see {log}")

    def shut_down(self) -> None:
        self._heal_disks()  # a controller that stops too slowly would count as having lost its power
        super().shut_down()

    def down(self, *, purge: bool) -> None:
        on_all(lambda name: self.host(name).power_off(timeout=KILL_SECONDS), self.layout.names)
        if self._network:
            self._network.remove()
        self._heal_disks()
        if purge:
            shutil.rmtree(self.directory)

    # --- faults -----------------------------------------------------------------------------------

    def slow_disk(self, name: str, seconds: float) -> None:
        host, disk = self.host(name), self._disk(name)
        if seconds:
            library()
            if host.is_on() and not disk.controls(host.pids()[0]):
                hint = f"{self._advice('stop', name)}, then {self._advice('start', name)}"
                raise HostError(f"{name} was started without the library for a slow disk", hint=hint)
        disk.add(seconds)

    def lose_packets(self, name: str, share: float, peer: str | None = None) -> None:
        directions = cuts(self.layout.names, [[name]] if peer is None else [[name], [peer]], one_way=True)
        self._require_network().lose(directions, share)

    def heal(self) -> None:
        self._heal_disks()
        if self._network:
            self._network.heal()

    def freeze_hosts(self, names: Sequence[str]) -> None:
        stop_together(map(self.host, names))
        super().freeze_hosts(names)

    # --- helpers ----------------------------------------------------------------------------------

    def _turn_on(self, host: MemberHost) -> None:
        own = self.host(host.name)
        self._clear_the_way(own)
        if self._network:
            with _BUILDING_NETWORK:
                self._network.ensure()
        self._power_on(own)

    def _power_on(self, host: SandboxHost) -> None:
        try:
            environment = self._disk(host.name).environment()
        except HostError:  # only `slow_disk` needs the library, and it says what is missing
            environment = {}
        host.power_on(timeout=_POWER_SECONDS, environment=environment)

    def _disk(self, name: str) -> SlowDisk:
        """Its file is outside the member's directory, which may be a disk that stalls or loses power."""
        return SlowDisk(self.directory / f".{name}.slow-disk")

    def _heal_disks(self) -> None:
        for name in self.layout.names:
            self._disk(name).add(0)

    def _clear_the_way(self, host: SandboxHost) -> None:
        """Kill processes that survived the supervisor, and check the host's ports."""
        host.power_off(timeout=KILL_SECONDS)
        if self._network:
            return  # the host has its own network namespace, so no other process can hold its ports
        member = self.layout.member(host.name)
        for _ in Deadline(_PORTS_SECONDS).tries(_POLL_SECONDS):  # a killed process may still be closing its sockets
            if not (taken := [port for port in member.ports if not is_free(port)]):
                return
        what = f"port {taken[0]} of {member.name} is in use by a process that does not belong to this sandbox"
        raise HostError(what, hint="end that process, or create a new sandbox, which chooses other ports")

    def _drop(self, directions: Iterable[tuple[str, str]]) -> None:
        self._require_network().drop(directions)

    def _require_network(self) -> NamespaceNetwork:
        if self._network is None:
            hint = "create a new sandbox with --network netns"
            raise UsageError("packet loss and partitions need network namespaces", hint=hint)
        return self._network


def _read_from(log: Path, offset: int) -> str:
    try:
        with log.open("rb") as file:
            file.seek(offset)
            return file.read().decode(errors="replace")
    except FileNotFoundError:
        return ""


def open_sandbox(directory: Path) -> AnySandbox:
    """Return the sandbox in `directory`.

    Raises UsageError if this user has no such sandbox, and HostError if Docker is needed but does not answer."""
    directory = directory.resolve()
    layout = layouts.load(directory)
    if os.geteuid() not in (0, directory.stat().st_uid):  # that user's processes would be invisible and look dead
        raise UsageError(f"{directory} is another user's sandbox", hint="run this as that user, or as root")
    return _sandbox(directory, layout)


def _sandbox(directory: Path, layout: Layout) -> AnySandbox:
    return (ContainerSandbox if layout.image else Sandbox)(directory, layout)


def open_or_plan(directory: Path, shape: Shape) -> AnySandbox:
    """Return the sandbox in `directory`, or create the files for a new one. Starts no host.

    `directory` must exist. `shape` describes the hosts and settings. Raises UsageError if `shape` is
    invalid, or if `directory` holds unrelated files or a sandbox that does not match `shape`. Only backups and
    `publish` can change. Raises HostError if this machine lacks something that the sandbox needs."""
    directory = directory.resolve()
    if shape.namespaces:
        require_namespaces()
    if any(directory.iterdir()):
        if not layouts.exists(directory):
            raise UsageError(f"{directory} is not empty and not a sandbox", hint="choose a new directory")
        existing = layouts.load(directory)
        if existing.shape.lasting() != shape.lasting():
            raise UsageError(
                f"{directory} already contains a sandbox with other hosts or settings, or other option files",
                hint="omit the flags to start it as it was, "
                f"or run `raftctl sandbox down {shlex.quote(str(directory))} --purge`",
            )
        changed = msgspec.structs.replace(existing, settings=existing.settings | layouts.changeable(shape.settings))
        if changed != existing:
            _check_settings(directory, changed)
            layouts.save(directory, changed)
        return _sandbox(directory, changed)
    layout = layouts.plan(directory, shape)
    cluster = _check_settings(directory, layout)
    if complaint := even_number(shape.nodes + shape.witnesses):
        raise UsageError(f"a new cluster cannot have {complaint}", hint=f"use --witnesses {shape.witnesses + 1}")
    require_layout(cluster)
    if lacks_policy(cluster):  # a group of two is to survive a fault, and a durability such as `all` is to hold
        layout = msgspec.structs.replace(layout, policy="strict" if cluster.engine.traits.counts_acks else "available")
    sandbox = _sandbox(directory, layout)
    layouts.save(directory, layout)
    return sandbox


def _check_settings(directory: Path, layout: Layout) -> ClusterInventory:
    """Refuse a wrong setting, or a wrong file that one names, before anything is written."""
    cluster = parse_inventory(layouts.inventory(directory, layout).encode(), directory / "inventory.yaml").cluster()
    settings_for(cluster, None)
    read_publishing(cluster.publish)
    return cluster


@contextlib.contextmanager
def exclusive(directory: Path) -> Iterator[None]:
    """Create `directory` if needed; lock it against `sandbox up`, `add` and `down`.

    Raises HostError if another command holds the lock, UsageError if the directory cannot be used."""
    try:
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    except OSError as error:
        raise UsageError(f"cannot use {directory}: {error.strerror}", hint="choose another directory") from None
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise HostError(f"another sandbox command is using {directory}", hint="wait until it ends") from None
        yield
    finally:
        os.close(descriptor)
        with contextlib.suppress(OSError):  # removes the directory only if it is empty
            directory.rmdir()
