"""Hosts in containers, with systemd, sshd and the distribution's MySQL."""

from __future__ import annotations

import contextlib
import functools
import json
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import cast

import pytest
import yaml

from raftctl.cli.options import Options
from raftctl.client.cluster import open_cluster
from raftctl.mysql.connection.client import Endpoint, unverified_tls
from raftctl.mysql.replication import flusher_address
from raftctl.sandbox.cluster import AnySandbox
from raftctl.sandbox.up import create_application
from raftctl.secret import Secret
from tests.support.cluster_logs import Readers, commands, watched
from tests.support.container_image import BASE, CALL_SECONDS, IMAGE, docker, is_there, make_images
from tests.support.hosts.layouts import DEBIAN, ROOT_PASSWORD, Layout, image_of, mysql_8_0
from tests.support.program import run_program
from tests.support.programs.sshd import make_key
from tests.support.sandboxes import CALM_ELECTION_TIMEOUT
from tests.support.stage import Stage
from tests.support.waiting import wait_until

START_SECONDS = 180.0
COMMAND_SECONDS = 600.0
# A host is a group of processes that counts as one where the kernel shares out processors: as much as four others.
CPU_SHARES = "4096"
PACKAGES = ["mysql-server", "mysql-server-core"]
PLAYBOOKS = Path(__file__).resolve().parents[3] / "playbooks"
APPLICATION, PASSWORD = "app", "app-Pass.1"


def require_engine() -> None:
    """Skip the test without a usable Docker engine, or without root for debootstrap."""
    if shutil.which("docker") and os.geteuid() == 0:
        with contextlib.suppress(subprocess.TimeoutExpired):
            if subprocess.run(["docker", "info"], capture_output=True, timeout=30, check=False).returncode == 0:
                return
    _skip("no Docker engine that root can use here")


def _skip(why: str) -> None:
    if os.environ.get("RAFTCTL_REQUIRE_DOCKER"):
        pytest.fail(f"{why}, and RAFTCTL_REQUIRE_DOCKER asks for it")
    pytest.skip(why)


def require_images(*, also: str = IMAGE) -> None:
    if shutil.which("debootstrap") is None and not is_there(BASE):
        _skip("debootstrap, which makes the hosts' image, is not here")
    make_images(also=also)


def _remove_leftovers(subnet: str) -> None:
    """Remove the network with these addresses, and its hosts, if the run that made them has ended."""
    names = docker("network", "ls", "--format", "{{.Name}}")
    for network, pid in re.findall(rf"(?m)^(raftctl-test-(\d+)-{re.escape(subnet)})$", names):
        if not Path("/proc", pid).exists():
            for container in docker("ps", "--all", "--quiet", "--filter", f"name={network}-").split():
                docker("rm", "--force", "--volumes", container)
            docker("network", "rm", network)


class ContainerHosts:
    """Hosts db1, db2, ... in one network.

    `inventory` has some of them as the cluster orders. A user with sudo reaches them over SSH.
    `layouts` says how MySQL is installed on a host, if not from Debian's package."""

    network_options: tuple[str, ...] = ()
    command_seconds = COMMAND_SECONDS

    def __init__(self, directory: Path, *, subnet: str, layouts: Mapping[str, Layout] | None = None) -> None:
        self.layouts = dict(layouts or {})
        self.directory = directory
        self.inventory = directory / "inventory.yaml"
        self._subnet = subnet
        self._network = f"raftctl-test-{os.getpid()}-{subnet}"
        self._bridge = f"t{subnet}"
        self._running: list[str] = []

    def up(self, names: Sequence[str], *, image: str = IMAGE) -> None:
        make_key(self.directory / "key")
        # Only db1 to db4: the rest of these addresses may be in use in this machine's own network.
        # An interrupted run leaves its bridge behind, and a second one would not get these addresses.
        # With a fixed name, the next run uses the old one.
        _remove_leftovers(self._subnet)
        bridge = f"com.docker.network.bridge.name={self._bridge}"
        docker(
            "network",
            "create",
            "--subnet",
            f"{self._subnet}.8/29",
            "--opt",
            bridge,
            *self.network_options,
            self._network,
        )
        self.add(*names, image=image)
        self.write_inventory(names)

    def add(self, *names: str, image: str = IMAGE) -> None:
        """Start new hosts. They are not in the inventory yet."""
        for name in names:
            layout = self.layout(name)
            own_image = image_of(layout) if layout.install else image
            self._running.append(name)
            docker(
                *("run", "--detach", "--name", self._container(name), "--hostname", name),
                *("--network", self._network, "--ip", self.address(name)),
                *("--env", "SYSTEMD_CGROUP_ENABLE_LEGACY_FORCE=1", "--tmpfs", "/run", "--tmpfs", "/run/lock"),
                *("--volume", "/sys/fs/cgroup:/sys/fs/cgroup:rw", "--cgroupns", "host"),
                # CLONE renames directories, which overlayfs refuses for those of the image
                *("--volume", layout.datadir, *layout.mounts, "--cpu-shares", CPU_SHARES),
                *("--memory", "5g"),  # with its data and a CLONE's copy of them, which `.ci/run` keeps in memory
                # as on a host of its own: for the priority of the units, for memory that is locked, and for a VIP
                *("--cap-add", "SYS_NICE", "--cap-add", "IPC_LOCK", "--cap-add", "NET_ADMIN", own_image),
            )
        public = (self.directory / "key.pub").read_bytes()
        for name in names:
            self.wait_for_units(name, "ssh")
            self.sh(name, "cat > /home/dba/.ssh/authorized_keys", data=public)
        self._write_known_hosts()

    def remove(self, name: str) -> None:
        """Remove the host for good, with its disks."""
        docker("rm", "--force", "--volumes", self._container(name))
        self._running.remove(name)

    def down(self) -> None:
        containers = map(self._container, self._running)
        subprocess.run(["docker", "rm", "--force", "--volumes", *containers], capture_output=True, check=False)
        subprocess.run(["docker", "network", "rm", self._network], capture_output=True, check=False)

    def write_inventory(self, names: Sequence[str], *, engine: str = "semi-sync", **settings: object) -> None:
        variables = {
            "ansible_user": "dba",
            "ansible_ssh_private_key_file": str(self.directory / "key"),
            "ansible_ssh_common_args": f"-o UserKnownHostsFile={self.directory / 'known_hosts'}",
            "raftctl": {
                "engine": engine,
                "failover": {"cooldown": "0s"},
                "raft": {"election_timeout": CALM_ELECTION_TIMEOUT},
                **settings,
            },
        }
        if self._has_password:
            password = self.directory / "root-password"
            password.touch(0o600)
            password.write_text(ROOT_PASSWORD)
            variables["raftctl"]["mysql"] = {"admin_password_file": str(password)}
        hosts = {name: {"ansible_host": self.address(name)} for name in names}
        self.inventory.write_text(yaml.safe_dump({"orders": {"vars": variables, "hosts": hosts}}))

    def _write_known_hosts(self) -> None:
        keys = [
            f"{self.address(name)} {self.sh(name, 'cat /etc/ssh/ssh_host_ed25519_key.pub')}" for name in self._running
        ]
        (self.directory / "known_hosts").write_text("\n".join(keys) + "\n")

    def logs(self) -> Readers:
        journal = "journalctl --no-pager --no-hostname --output short-precise --lines 5000"
        scripts = {
            "journal": journal,
            "controller.log": f"{journal} --unit raftctl-controller",
            "watchdog.log": f"{journal} --unit raftctl-watchdog",
            "flusher.log": f"{journal} --unit raftctl-flusher",
        }
        readers = {
            f"{name}/{log}": functools.partial(self.sh, name, script, timeout=20.0)
            for name in self._running
            for log, script in {**scripts, "mysqld.err": f"tail -n 5000 {self.layout(name).error_log}"}.items()
        }
        return {**readers, **commands(self.inventory)}

    # --- what is done to a host ---

    def address(self, name: str) -> str:
        return f"{self._subnet}.{10 + int(name.removeprefix('db'))}"

    @property
    def gateway(self) -> str:
        """This machine's address in the hosts' network."""
        return f"{self._subnet}.9"

    def layout(self, name: str) -> Layout:
        return self.layouts.get(name, DEBIAN)

    @property
    def _has_password(self) -> bool:
        """Whether root may need its password on any host: a CLONE copies the accounts."""
        return any(layout.install for layout in self.layouts.values())

    def sh(self, name: str, script: str, *, data: bytes = b"", timeout: float = CALL_SECONDS) -> str:
        return docker("exec", "-i", self._container(name), "sh", "-c", script, data=data, timeout=timeout)

    def sql(self, name: str, statements: str, *, timeout: float = CALL_SECONDS) -> str:
        """Run a statement as MySQL's root, through the unix socket."""
        layout, password = self.layout(name), f"MYSQL_PWD={ROOT_PASSWORD} " if self._has_password else ""
        client = f"{password}{layout.programs}/mysql --socket={layout.socket} --batch --skip-column-names"
        return self.sh(name, client, data=statements.encode(), timeout=timeout)

    def add_options(self, name: str, options: str) -> None:
        """Add lines for [mysqld] to the DBA's option file, and restart mysqld."""
        layout = self.layout(name)
        script = f"cat >> {layout.option_file} && systemctl restart {layout.unit}"
        self.sh(name, script, data=f"\n[mysqld]\n{options}\n".encode())

    def wait_for_mysqld(self, *names: str) -> None:
        for name in names:
            self.wait_for_units(name, self.layout(name).unit)

    def wait_for_units(self, name: str, *units: str) -> None:
        def ready() -> bool:
            command = ["docker", "exec", self._container(name), "systemctl", "is-active", *units]
            return subprocess.run(command, capture_output=True, timeout=CALL_SECONDS, check=False).returncode == 0

        wait_until(ready, what=f"{' and '.join(units)} of {name} run", timeout=START_SECONDS)

    def main_pid(self, name: str, unit: str) -> str:
        return self.sh(name, f"systemctl show --property=MainPID --value {unit}")

    def goes_through_flusher(self, name: str) -> bool:
        """Whether mysqld receives at the flusher's port, and leaves the syncs to it."""
        query = (
            "SELECT PORT, SERVICE_STATE, @@sync_relay_log > 1"
            " FROM performance_schema.replication_connection_configuration"
            " JOIN performance_schema.replication_connection_status USING (CHANNEL_NAME) WHERE CHANNEL_NAME = ''"
        )
        return self.sql(name, query).split() == [str(flusher_address.PORT), "ON", "1"]

    def reboot(self, name: str) -> None:
        """Reboot: systemd stops every unit, then starts again."""
        docker("restart", "--time", "120", self._container(name), timeout=180)

    def start_after_shutdown(self, name: str) -> None:
        """Let the host reboot itself: in a container, that only ends systemd."""
        docker("update", "--restart", "always", self._container(name))

    def starts_after_shutdown(self, name: str) -> int:
        return int(docker("inspect", "--format", "{{.RestartCount}}", self._container(name)))

    def cut_power(self, name: str) -> None:
        docker("kill", self._container(name))

    def power_on(self, name: str) -> None:
        docker("start", self._container(name))

    def disconnect(self, name: str) -> None:
        docker("network", "disconnect", self._network, self._container(name))

    def give_address(self, name: str, address: str) -> None:
        """Add the address 192.0.2.1/24 until the host stops."""
        pid = docker("inspect", "--format", "{{.State.Pid}}", self._container(name))
        command = ["nsenter", "--target", pid, "--net", "ip", "address", "add", address, "dev", "eth0"]
        subprocess.run(command, check=True, timeout=CALL_SECONDS)

    def connect(self, name: str) -> None:
        docker("network", "connect", "--ip", self.address(name), self._network, self._container(name))

    def _container(self, name: str) -> str:
        return f"{self._network}-{name}"

    # --- what is done to the cluster ---

    def command(self, *arguments: str) -> list[str]:
        return [sys.executable, "-m", "raftctl", "-i", str(self.inventory), *arguments]

    def attempt(self, *arguments: str, timeout: float = COMMAND_SECONDS) -> subprocess.CompletedProcess[str]:
        """Run raftctl with this inventory. It may fail."""
        return run_program("-i", str(self.inventory), *arguments, env={**os.environ, "COLUMNS": "200"}, timeout=timeout)

    def raftctl(self, *arguments: str, timeout: float = COMMAND_SECONDS) -> str:
        done = self.attempt(*arguments, timeout=timeout)
        assert done.returncode == 0, f"raftctl {' '.join(arguments)}: {done.stderr}"
        return done.stdout

    def play(self, playbook: str, **variables: object) -> int:
        """Run a playbook and return how many tasks changed something."""
        programs = Path(sys.executable).parent
        environment = os.environ | {
            "ANSIBLE_LOCALHOST_WARNING": "false",
            "PATH": f"{programs}:{os.environ['PATH']}",
        }
        command = ["ansible-playbook", "-i", str(self.inventory), str(PLAYBOOKS / playbook)]
        command += ["-e", json.dumps({"cluster": "orders", "mysql_packages": PACKAGES, **variables})]
        done = subprocess.run(
            command, capture_output=True, text=True, timeout=self.command_seconds, env=environment, check=False
        )
        assert done.returncode == 0, done.stdout[-6000:] + done.stderr[-2000:]
        recap = done.stdout[done.stdout.index("PLAY RECAP") :]
        return sum(int(number) for number in re.findall(r"changed=(\d+)", recap))

    def stage(self) -> Stage:
        """Return the cluster of the current inventory, with an application's account."""
        cluster = open_cluster(Options(inventory=self.inventory))
        login = Endpoint(user=APPLICATION, password=Secret(PASSWORD), tls=unverified_tls())
        return Stage(cast(AnySandbox, None), cluster, APPLICATION, login)  # the hosts are no sandbox's

    def create_application(self) -> None:
        cluster = open_cluster(Options(inventory=self.inventory)).inventory
        create_application(cluster, database=APPLICATION, user=APPLICATION, password=Secret(PASSWORD))


@contextlib.contextmanager
def container_hosts(
    directory: Path,
    *,
    subnet: str,
    names: Sequence[str] = ("db1", "db2", "db3"),
    image: str = IMAGE,
    layouts: Mapping[str, Layout] | None = None,
) -> Iterator[ContainerHosts]:
    require_engine()
    require_images(also=image)
    if any(layout.is_8_0 for layout in (layouts or {}).values()) and mysql_8_0() is None:
        pytest.skip("MySQL 8.0 is not here: run `make server MYSQL=8.0`, or set RAFTCTL_TEST_MYSQL_8_0")
    with running(ContainerHosts(directory, subnet=subnet, layouts=layouts), names, image) as hosts:
        yield hosts


@contextlib.contextmanager
def running(hosts: ContainerHosts, names: Sequence[str], image: str) -> Iterator[ContainerHosts]:
    try:
        with watched(hosts.logs):
            hosts.up(names, image=image)
            yield hosts
    finally:
        hosts.down()
