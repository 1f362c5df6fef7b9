"""The verified kill, sent to a host as `force-members` does. A process that only listens stands for mysqld."""

from __future__ import annotations

import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import msgspec
import pytest

from raftctl.bootstrap.on_host import kill_mysqld
from raftctl.cluster.state import MemberRole
from raftctl.errors import HostError
from raftctl.hosts.held_process import MysqldKiller
from raftctl.hosts.services import Unit
from raftctl.inventory.model import ConnectionType, InventoryHost, SSHAccess
from raftctl.sandbox.host import SandboxHost
from tests.support.mysqld import free_port

LISTEN = """import signal, socket, sys
unix, tcp = socket.socket(socket.AF_UNIX), socket.create_server(("127.0.0.1", int(sys.argv[2])))
unix.bind(sys.argv[1])
unix.listen()
print(flush=True)
signal.pause()
"""


@pytest.fixture
def host(tmp_path_factory: pytest.TempPathFactory) -> Iterator[InventoryHost]:
    """A host without raftctl, on which mysqld's service does not run."""
    machine = SandboxHost(tmp_path_factory.mktemp("h"))
    machine.configure({Unit.MYSQLD: {"argv": ["false"], "condition": str(machine.directory / "never")}})
    machine.power_on(timeout=60)
    yield InventoryHost(
        name="db1",
        role=MemberRole.DATA,
        connection=ConnectionType.LOCAL,
        ssh=SSHAccess(host=""),
        address="127.0.0.1",
        mysql_port=free_port(),
        mysql_socket=str(machine.directory / "sock"),
        mysql_service="",
        raft_port=0,
        api_port=0,
        directory=str(machine.directory),
        services=str(machine.socket),
        zone="",
        priority=0,
    )
    machine.power_off(timeout=60)


@pytest.fixture
def listener(host: InventoryHost) -> Iterator[subprocess.Popen[bytes]]:
    argv = [sys.executable, "-I", "-S", "-c", LISTEN, host.mysql_socket, str(host.mysql_port)]
    with subprocess.Popen(argv, stdout=subprocess.PIPE) as process:
        assert process.stdout.readline()
        yield process
        process.kill()


def test_a_frozen_process_outside_its_service_is_killed(host: InventoryHost, listener: subprocess.Popen) -> None:
    listener.send_signal(signal.SIGSTOP)
    kill_mysqld(host, timeout=30)
    assert listener.poll() == -signal.SIGKILL
    kill_mysqld(host, timeout=30)  # a mysqld that is down is no error


@pytest.mark.parametrize("linked", [False, True], ids=["no socket", "a link to the socket"])
def test_the_kill_fails_if_the_process_is_unknown(
    host: InventoryHost, listener: subprocess.Popen, linked: bool
) -> None:
    other = Path(host.directory, "other")
    if linked:
        other.symlink_to(host.mysql_socket)
    with pytest.raises(HostError, match="still listens"):
        kill_mysqld(msgspec.structs.replace(host, mysql_socket=str(other)), timeout=2)
    assert listener.poll() is None


def test_a_mysqld_that_its_service_has_started_again_is_spared(tmp_path: Path) -> None:
    pids = iter([10, 11])
    services = SimpleNamespace(main_pid=lambda unit, timeout: next(pids), kill=Mock())
    MysqldKiller(services, str(tmp_path / "sock"), listens=lambda: True, timeout=0).kill()
    assert services.kill.call_count == 0
