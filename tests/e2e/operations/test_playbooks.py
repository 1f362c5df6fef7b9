"""The playbooks on a sandbox, with a real HAProxy and a restored backup."""

from __future__ import annotations

import contextlib
import dataclasses
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Endpoint, connect
from raftctl.sandbox.distribution import MySQLDistribution
from raftctl.sandbox.network import free_ports
from raftctl.secret import Secret
from tests.support.programs.haproxy import HAProxy, haproxy_command, missing, running
from tests.support.stage import CALM, Stage, reopened, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql]

PLAYBOOKS = Path(__file__).resolve().parents[3] / "playbooks"
CLUSTER = "sandbox"


@pytest.fixture(scope="module")
def started(distribution: MySQLDistribution) -> Iterator[Stage]:
    with start_stage(namespaces=False, settings=CALM) as made:
        yield made


@pytest.fixture
def stage(started: Stage) -> Stage:
    return reopened(started)  # another test may have replaced the certificates


def play(stage: Stage, playbook: str, inventory: Path | None = None, **variables: object) -> int:
    """Run a playbook and return how many tasks changed something."""
    environment = os.environ | {
        "ANSIBLE_LOCALHOST_WARNING": "false",
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}:/usr/sbin",
    }
    command = ["ansible-playbook", "-i", str(inventory or stage.sandbox.inventory), str(PLAYBOOKS / playbook)]
    command += ["-e", json.dumps({"cluster": CLUSTER, "ansible_python_interpreter": sys.executable, **variables})]
    done = subprocess.run(command, capture_output=True, text=True, timeout=300, env=environment, check=False)
    assert done.returncode == 0, done.stdout[-6000:] + done.stderr[-2000:]
    recap = done.stdout[done.stdout.index("PLAY RECAP") :]
    return sum(int(number) for number in re.findall(r"changed=(\d+)", recap))


# --- HAProxy ----------------------------------------------------------------------------------------


@dataclasses.dataclass(frozen=True)
class Proxy:
    stage: Stage
    primary_port: int
    replicas_port: int

    def endpoint(self, port: int) -> Endpoint:
        return dataclasses.replace(self.stage.login, host="127.0.0.1", port=port)

    def server_port(self, port: int) -> int | None:
        """Return the port of the mysqld that a client of the proxy reaches, or None."""
        try:
            with connect(self.endpoint(port), connect_timeout=5.0, timeout=5.0) as conn:
                return int(conn.scalar("SELECT @@port"))
        except MySQLError:
            return None

    def port_of(self, member: str) -> int:
        return self.stage.endpoint(member).port

    def wait_for_route(self, port: int, *members: str) -> None:
        """Wait until new connections to this port reach these members, and no others."""
        expected = {self.port_of(member) for member in members}
        wait_until(
            lambda: {self.server_port(port) for _ in range(6)} == expected,
            what=f"the proxy to lead to {' and '.join(members)}",
            timeout=60,
        )


@pytest.fixture(scope="module")
def proxy(started: Stage, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Proxy]:
    """Run an HAProxy that the playbook has configured once, before any certificate is replaced."""
    stage, tmp_path = started, tmp_path_factory.mktemp("haproxy")
    command = haproxy_command()
    if len(command) > 1:  # the playbook lets the installed one check the configuration
        missing("haproxy is not installed")
    primary_port, replicas_port = free_ports(2)
    directory = tmp_path / "inventory"
    directory.mkdir()
    shutil.copy(stage.sandbox.inventory, directory / "cluster.yaml")
    hosts = {"proxy": {"ansible_connection": "local"}}
    (directory / "proxy.yaml").write_text(json.dumps({"all": {"children": {"haproxy": {"hosts": hosts}}}}))
    variables = {
        "haproxy_package": "",
        "haproxy_service": "",
        "haproxy_become": False,
        "haproxy_directory": str(tmp_path),
        "haproxy_bind": "127.0.0.1",
        "haproxy_interval": "2s",  # on a busy machine, controllers answer late
        "haproxy_primary_port": primary_port,
        "haproxy_replicas_port": replicas_port,
        "haproxy_authority": str(stage.cluster.inventory.credentials / "ca.crt"),
    }
    assert play(stage, "haproxy.yml", directory, **variables) == 2
    assert play(stage, "haproxy.yml", directory, **variables) == 0
    with running(HAProxy(command, tmp_path / "haproxy.cfg", primary_port, replicas_port)):
        yield Proxy(stage, primary_port, replicas_port)


def test_haproxy_knows_only_the_old_authority(proxy: Proxy) -> None:
    """Nobody has copied the new ca.crt to it, not even after the second rotation."""
    old = proxy.stage.healthy_primary()
    proxy.wait_for_route(proxy.primary_port, old)
    with connect(proxy.endpoint(proxy.primary_port), connect_timeout=5.0, timeout=30.0) as client:
        for _ in range(2):
            done = proxy.stage.raftctl("rotate", "certificates", "--authority", "--yes")
            assert done.returncode == 0, done
            assert client.scalar("SELECT @@port") == proxy.port_of(old), "HAProxy has closed no connection"
    stage = reopened(proxy.stage)
    assert stage.raftctl("switchover", "--yes").returncode == 0
    new = stage.healthy_primary()
    proxy.wait_for_route(proxy.primary_port, new)
    proxy.wait_for_route(proxy.replicas_port, *(name for name in stage.sandbox.layout.names if name != new))


# --- backup -----------------------------------------------------------------------------------------


@contextlib.contextmanager
def restored(archive: Path, directory: Path, mysqld: str) -> Iterator[Endpoint]:
    """Start a mysqld on the archive's data."""
    shutil.unpack_archive(archive, directory / "data")
    place = directory / "r.sock"
    command = [mysqld, "--no-defaults", "--user=root", f"--datadir={directory}/data", f"--socket={place}"]
    command += ["--skip-networking", "--mysqlx=OFF", "--skip-replica-start", f"--log-error={directory}/r.log"]
    process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        endpoint = Endpoint(user="root", password=Secret(""), unix_socket=str(place))
        wait_until(lambda: _answers(endpoint), what="the restored mysqld to answer", timeout=90)
        yield endpoint
    finally:
        process.kill()
        process.wait()


def _answers(endpoint: Endpoint) -> bool:
    try:
        with connect(endpoint, connect_timeout=5.0, timeout=5.0):
            return True
    except MySQLError:
        return False


def programs(distribution: MySQLDistribution, directory: Path) -> dict[str, str]:
    """Install MySQL's programs like packages do: one file each."""
    commands = {"mysqld": distribution.mysqld} | {
        name: (*distribution.client_argv[:-1], str(Path(distribution.client_argv[-1]).with_name(name)))
        for name in ("mysql", "mysqladmin", "mysqlcheck")
    }
    for name, command in commands.items():
        options = shlex.join(distribution.options) if name == "mysqld" else ""
        (directory / name).write_text(f'#!/bin/sh\nexec {shlex.join(command)} "$@" {options}\n')
        (directory / name).chmod(0o755)
    return {name: str(directory / name) for name in commands}


def test_a_backup_is_restored(stage: Stage, distribution: MySQLDistribution, tmp_path: Path) -> None:
    stage.wait_healthy()
    with stage.writing() as writer:
        assert writer.wait_for(100, 60)
    status = stage.wait_healthy()
    assert status.primary
    stage.wait_equal(status.primary)
    installed = programs(distribution, tmp_path)
    with tempfile.TemporaryDirectory(prefix="rc-backup-") as name:
        directory = Path(name)
        variables = {
            "backup_become": False,
            "backup_owner": "root",
            "backup_parent": name,
            "backup_archives": f"{name}/archives",
            "backup_keep": 1,
            "backup_programs": installed,
        }
        play(stage, "backup.yml", **variables)
        (archive,) = (directory / "archives").iterdir()
        assert archive.name.split("-")[0] != status.primary
        assert [p.name for p in directory.iterdir()] == ["archives"], "nothing else is left"
        with (
            restored(archive, directory, installed["mysqld"]) as endpoint,
            connect(endpoint, connect_timeout=5.0, timeout=60.0) as conn,
        ):
            rows = {int(row["n"]) for row in conn.query(f"SELECT n FROM `{stage.database}`.raftctl_written")}
            assert rows >= set(writer.acknowledged)
            told = json.loads((directory / "data" / "raftctl-backup.json").read_text())
            assert GTIDSet.parse(told["gtid_executed"]) <= GTIDSet.parse(conn.scalar("SELECT @@GLOBAL.gtid_executed"))
