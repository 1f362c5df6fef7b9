"""A sandbox whose hosts are containers: `sandbox up --driver docker`.

Each runs systemd, sshd and MySQL. `bootstrap` reaches it over SSH, like a real host.
Only this module talks to Docker. The image is built once from host.Dockerfile. A container shares only two
directories with this machine: /sys/fs/cgroup, which systemd needs, and the backups' repository. It gets extra Linux
capabilities for three purposes: to simulate network partitions, to raise process priority, and to lock memory."""

from __future__ import annotations

import contextlib
import hashlib
import io
import re
import shlex
import shutil
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from raftctl.bootstrap.install.units import flusher_orders
from raftctl.client.waiting import on_all
from raftctl.errors import HostError, UsageError
from raftctl.hosts.base import CommandResult
from raftctl.hosts.services import ServiceManager, SystemdServices, Unit
from raftctl.inventory.model import DIRECTORY
from raftctl.member_files.layout import HostLayout
from raftctl.sandbox.apt import Progress, ignore_progress
from raftctl.sandbox.base import KILL_SECONDS, AnySandbox, MemberHost
from raftctl.sandbox.layout import CONTAINER_USER, KEY_FILE, KNOWN_HOSTS_FILE, Layout, SandboxMember
from raftctl.sandbox.mysqld import write_private
from raftctl.sandbox.network import HEAL_ARGUMENTS, drop_arguments
from raftctl.waiting import Deadline

if TYPE_CHECKING:
    import docker
    from docker.models.containers import Container

_DOCKERFILE: Final = Path(__file__).with_name("host.Dockerfile")
_CALL_SECONDS: Final = 60.0
_BUILD_SECONDS: Final = 1800.0
_MEMORY: Final = "1500m"
_LABEL: Final = "raftctl.sandbox"
_PRIVILEGES: Final = ["NET_ADMIN", "SYS_NICE", "IPC_LOCK"]

_START_SECONDS: Final = 180.0
_POLL_SECONDS: Final = 0.2


class ContainerSandbox(AnySandbox):
    """A sandbox of containers.

    `directory` holds the inventory, the layout and the SSH keys. Everything else is in the containers."""

    def __init__(self, directory: Path, layout: Layout) -> None:
        super().__init__(directory, layout)
        self._engine = DockerEngine(layout.tag)

    def host(self, name: str) -> ContainerHost:
        member = self.layout.member(name)
        return self._engine.host(member.name, witness=member.witness)

    def start_all(self, progress: Progress = ignore_progress) -> None:
        progress(f"building the hosts' image from {self.layout.image}", None)
        image = self._engine.image(self.layout.image)
        self._engine.make_network(self.layout.subnet)
        progress(f"starting {len(self.layout.members)} hosts", None)
        for member in self.layout.members:
            host = self.host(member.name)
            if not host.exists():
                self._engine.create(member.name, image=image, address=member.address, shared=self._shared())
            if not host.is_on():
                host.power_on()
        self._make_key()
        on_all(self._make_ready, self.layout.members)
        self._write_known_hosts()

    def _shared(self) -> list[str]:
        """Return the repository, if it is a directory. Docker creates it."""
        repository = self.layout.settings.get("backup.repository", "")
        return [repository] if repository.startswith("/") else []

    def _make_ready(self, member: SandboxMember) -> None:
        host = self.host(member.name)
        self._wait_until_up(host)  # until then, systemd may not answer systemctl
        if member.witness:
            host.run(["systemctl", "mask", "--now", "mysql.service"])
        keys, own = f"/home/{CONTAINER_USER}/.ssh/authorized_keys", self._key(".pub").read_text().strip()
        host.run(["sh", "-c", 'printf "%s\\n" "$1" > "$2"', "sh", own, keys])

    def _wait_until_up(self, host: ContainerHost) -> None:
        units = ["ssh.service", *(["mysql.service"] if "mysqld" in host.units() else [])]
        for _ in Deadline(_START_SECONDS).tries(_POLL_SECONDS):
            # One at a time: `is-active` succeeds if any of the given units runs.
            if not any(host.attempt(["systemctl", "is-active", unit]).status for unit in units):
                return
        what = f"{host.name} does not start: {' or '.join(units)} is not running after {_START_SECONDS:.0f} s"
        raise HostError(what, hint=f"see `docker exec {host.container} journalctl -b`")

    def _key(self, suffix: str = "") -> Path:
        return self.directory / f"{KEY_FILE}{suffix}"

    def _make_key(self) -> None:
        """Create raftctl's SSH key in the first container, and move it to this machine."""
        if self._key(".pub").exists():
            return
        host = self.host(self.layout.names[0])
        host.run(["sh", "-c", "rm -f /root/key*; ssh-keygen -q -t ed25519 -N '' -C raftctl-sandbox -f /root/key"])
        write_private(self._key(), host.run(["cat", "/root/key"]).decode())
        public = host.run(["cat", "/root/key.pub"])
        host.run(["rm", "/root/key", "/root/key.pub"])
        self._key(".pub").write_bytes(public)  # write this file last: if it exists, the private key exists too

    def _write_known_hosts(self) -> None:
        lines = []
        for member in self.layout.members:
            public = self.host(member.name).run(["cat", "/etc/ssh/ssh_host_ed25519_key.pub"])
            lines.append(f"{member.address} {public.decode().strip()}\n")
        (self.directory / KNOWN_HOSTS_FILE).write_text("".join(lines))

    def down(self, *, purge: bool) -> None:
        """Kill all hosts. With `purge`, remove containers, disks, network and directory.

        The image stays for the next sandbox."""
        if not purge:
            on_all(lambda name: self.host(name).power_off(timeout=KILL_SECONDS), self.layout.names)
            return
        self._engine.remove()
        shutil.rmtree(self.directory)

    def _turn_on(self, host: MemberHost) -> None:
        self.host(host.name).power_on()

    def _drop(self, directions: Iterable[tuple[str, str]]) -> None:
        commands: dict[str, list[str]] = {}
        for sender, receiver in sorted(directions):
            command = shlex.join(["ip", *drop_arguments(self.layout.member(receiver).address)])
            commands.setdefault(sender, []).append(command)

        def cut(sender: str) -> None:
            self.host(sender).run(["sh", "-c", " && ".join(commands[sender])])

        on_all(cut, list(commands))

    def slow_disk(self, name: str, seconds: float) -> None:  # noqa: ARG002
        raise UsageError("a slow disk works only with --driver local", hint="create a new sandbox without --driver")

    def lose_packets(self, name: str, share: float, peer: str | None = None) -> None:  # noqa: ARG002
        raise UsageError("packet loss works only with --driver local", hint="create a new sandbox with --network netns")

    def heal(self) -> None:
        for host in map(self.host, self.layout.names):
            if host.is_on():
                host.run(["ip", *HEAL_ARGUMENTS])


class DockerEngine:
    """Manages the containers and network of one sandbox. `tag` is the sandbox's unique id."""

    def __init__(self, tag: str) -> None:
        """Connect. Raises HostError if the engine or the Python library for it is missing."""
        self._tag = tag
        self._client = _connect()

    def image(self, base: str) -> str:
        """Return the hosts' image name; build it from `base` if needed. Raises HostError."""
        text = _DOCKERFILE.read_bytes()
        name = f"raftctl-host:{hashlib.sha256(base.encode() + text).hexdigest()[:12]}"
        with _translated(f"cannot build the hosts' image from {base}"):
            if not self._client.images.list(name=name):
                client = _connect(timeout=_BUILD_SECONDS)
                client.images.build(
                    fileobj=io.BytesIO(text), buildargs={"BASE": base}, tag=name, network_mode="host", rm=True
                )
        return name

    def make_network(self, subnet: str) -> None:
        """Create the members' network if it does not exist. Raises HostError."""
        from docker.types import IPAMConfig, IPAMPool

        with _translated(f"cannot create the network {subnet}"):
            if not self._client.networks.list(names=[self._network]):
                pools = IPAMConfig(pool_configs=[IPAMPool(subnet=subnet)])
                self._client.networks.create(self._network, driver="bridge", ipam=pools, labels={_LABEL: self._tag})

    def host(self, name: str, *, witness: bool) -> ContainerHost:
        return ContainerHost(name, self._container_name(name), self._client, witness=witness)

    def create(self, name: str, *, image: str, address: str, shared: Sequence[str] = ()) -> None:
        """Create a host without starting it. `shared`: directories of this machine. Raises HostError."""
        with _translated(f"cannot create a container for {name}"):
            self._client.containers.create(
                image,
                name=self._container_name(name),
                hostname=name,
                labels={_LABEL: self._tag},
                environment={"SYSTEMD_CGROUP_ENABLE_LEGACY_FORCE": "1"},
                tmpfs={"/run": "", "/run/lock": ""},
                # CLONE renames directories. overlayfs refuses that for directories of the image, so use a volume.
                volumes=[
                    "/var/lib/mysql",
                    "/sys/fs/cgroup:/sys/fs/cgroup:rw",
                    *(f"{path}:{path}:rw" for path in shared),
                ],
                cgroupns="host",
                cap_add=_PRIVILEGES,
                mem_limit=_MEMORY,
                network=self._network,
                networking_config={self._network: self._client.api.create_endpoint_config(ipv4_address=address)},
            )

    def remove(self) -> None:
        """Remove all containers of the sandbox with their disks, and the network.

        Raises HostError."""
        label = f"{_LABEL}={self._tag}"
        with _translated("cannot remove the containers"):
            for container in self._client.containers.list(all=True, filters={"label": label}):
                container.remove(force=True, v=True)
            for network in self._client.networks.list(filters={"label": label}):
                network.remove()

    @property
    def _network(self) -> str:
        return f"raftctl-{self._tag}"

    def _container_name(self, name: str) -> str:
        return f"raftctl-{self._tag}-{name}"


class ContainerHost:
    """A sandbox host that is a container. Every call may raise HostError."""

    def __init__(self, name: str, container: str, client: docker.DockerClient, *, witness: bool) -> None:
        self.name = name
        self.container = container
        self._client = client
        self._units = [Unit.CONTROLLER] if witness else list(Unit)
        self.services: ServiceManager = SystemdServices(self.attempt)

    def exists(self) -> bool:
        return self._state() != ""

    def is_on(self) -> bool:
        return self._state() in ("running", "paused")

    def is_frozen(self) -> bool:
        return self._state() == "paused"

    def _state(self) -> str:
        """Return Docker's name of the state, "" if the container does not exist."""
        import docker.errors

        with _translated(f"cannot get the state of {self.name}"):
            try:
                return str(self._client.containers.get(self.container).status)
            except docker.errors.NotFound:
                return ""

    def power_on(self) -> None:
        self._do("start", lambda container: container.start())

    def power_off(self, *, timeout: float) -> None:  # noqa: ARG002 (the client has a deadline for every call)
        """Kill all processes at once, like a power cut. Does nothing if the host is off."""
        if self.is_on():
            self._do("kill", lambda container: container.kill())

    def freeze(self, *, timeout: float) -> None:  # noqa: ARG002
        if not self.is_frozen():
            self._do("freeze", lambda container: container.pause())

    def thaw(self) -> None:
        if self.is_frozen():
            self._do("thaw", lambda container: container.unpause())

    def units(self) -> list[str]:
        return [unit.value for unit in self._units]

    def configured_units(self, *, timeout: float) -> list[Unit]:
        """Return the units that can be started now.

        raftctl's own units exist only after bootstrap, and the flusher only once a controller has needed it."""
        layout = HostLayout(DIRECTORY)

        def is_configured(unit: Unit) -> bool:
            needed = flusher_orders(layout) if unit is Unit.FLUSHER else layout.config
            return unit is Unit.MYSQLD or self.attempt(["test", "-e", needed], timeout).status == 0

        return list(filter(is_configured, self._units))

    def wait_stopped(self, pid: int, *, timeout: float) -> None:
        waiting = f"until grep -q '^State:.[Tt]' /proc/{pid}/status; do sleep 0.05; done"
        self.run(["sh", "-c", waiting], timeout)

    def attempt(self, argv: Sequence[str], timeout: float = _CALL_SECONDS) -> CommandResult:
        """Run a program in the container as root, for at most `timeout` seconds.

        Unlike `run`, this method raises no error if the program fails."""
        bounded = ["timeout", "--kill-after=5", f"{timeout:g}", *argv]
        with _translated(f"{self.name}: cannot run {argv[0]}"):
            container = self._client.containers.get(self.container)
            result: Any = container.exec_run(bounded, demux=True)
        stdout, stderr = result.output
        return CommandResult(result.exit_code, stdout or b"", stderr or b"")

    def run(self, argv: Sequence[str], timeout: float = _CALL_SECONDS) -> bytes:
        """Run a program as root and return its standard output.

        Raises HostError if it fails."""
        outcome = self.attempt(argv, timeout)
        if outcome.status != 0:
            raise HostError(f"{self.name}: {argv[0]} failed", causes=[outcome.last_error or f"status {outcome.status}"])
        return outcome.stdout

    def _do(self, what: str, action: Callable[[Container], Any]) -> None:
        with _translated(f"cannot {what} {self.name}"):
            container: Container = self._client.containers.get(self.container)
            action(container)


def _connect(timeout: float = _CALL_SECONDS) -> docker.DockerClient:
    try:
        import docker
    except ImportError:
        hint = f"`{sys.executable} -m pip install docker`"
        if not find_spec("pip"):
            hint = "install raftctl from its source directory with `pipx install '.[docker]'`"
        raise HostError("the Python library for Docker is not installed", hint=hint) from None
    with _translated("there is no Docker engine that this user can use"):
        client = docker.from_env(timeout=int(timeout))
        client.ping()
    return client


@contextlib.contextmanager
def _translated(what: str) -> Iterator[None]:
    import docker.errors
    import requests.exceptions

    try:
        yield
    except (docker.errors.DockerException, requests.exceptions.RequestException) as error:
        lines = str(getattr(error, "explanation", "") or error).strip().splitlines()
        why = lines[-1] if lines else type(error).__name__
        why = re.sub(r".*Error\(\d+, '([^']+)'\).*", r"cannot talk to Docker (\1)", why)  # the repr of an OSError
        raise HostError(what, causes=[why], hint="see `docker info`, or create a sandbox with --driver local") from None
