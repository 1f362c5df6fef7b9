"""While mysqld is down, another user listens at its socket in a directory like /tmp."""

from __future__ import annotations

import os
import socket
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftctl.errors import HostError
from raftctl.hosts.held_process import MysqldKiller
from raftctl.hosts.local import LocalHost
from raftctl.hosts.services import SupervisorServices
from raftctl.mysql.connection.client import Endpoint, connect
from raftctl.mysql.connection.errors import ServerGone
from raftctl.secret import Secret

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="only root can listen as another user")
OTHER = 54321


@pytest.fixture
def shared() -> Iterator[Path]:
    with tempfile.TemporaryDirectory() as directory:
        Path(directory).chmod(0o1777)
        yield Path(directory)


def listen_as_other(path: Path) -> socket.socket:
    listener = socket.socket(socket.AF_UNIX)
    os.seteuid(OTHER)
    try:
        path.parent.mkdir(exist_ok=True)
        listener.bind(str(path))
        listener.listen()
    finally:
        os.seteuid(0)
    return listener


@pytest.mark.parametrize("name", ["mysql.sock", "made-by-the-other/mysql.sock"])
def test_it_gets_nothing_and_is_not_taken_for_mysqld(shared: Path, name: str) -> None:
    path = str(shared / name)
    with listen_as_other(Path(path)) as listener:
        with pytest.raises(ServerGone):
            connect(Endpoint(user="raftctl", password=Secret("x"), unix_socket=path, unit="mysqld.service"))
        with listener.accept()[0] as accepted:
            assert accepted.recv(100) == b""
        with pytest.raises(HostError):
            LocalHost("db1").dial_unix(path, timeout=5)
        assert not MysqldKiller(SupervisorServices(shared / "none"), path, listens=lambda: False).runs()


def test_the_owner_of_a_directory_that_root_gave_away_is_trusted(shared: Path) -> None:
    (shared / "run" / "mysqld").mkdir(parents=True, mode=0o755)
    (shared / "run").chmod(0o755)
    os.chown(shared / "run" / "mysqld", OTHER, OTHER)
    path = shared / "run" / "mysqld" / "mysql.sock"
    with listen_as_other(path), LocalHost("db1").dial_unix(str(path), timeout=5) as connection:
        assert connection.getpeername() == str(path)
