"""How a controller interprets its mysqld's answers."""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
import os
import signal
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from raftctl.cluster.names import ADMIN_USER
from raftctl.controller.mysqld.death_watch import SANDBOX_OLD_KERNEL, DeathWatch
from raftctl.controller.mysqld.observer import Observer
from raftctl.hosts.held_process import is_dying
from raftctl.mysql.connection.client import Endpoint
from raftctl.reports.facts import MySQLState
from raftctl.secret import Secret
from tests.support.mysql_members import PASSWORD, MySQLMember
from tests.support.mysqld import MySQLFactory
from tests.support.waiting import wait_until

pytestmark = pytest.mark.mysql
PIDFD_GETFD = 438  # the number of this system call


def endpoint(socket: object, password: Secret = PASSWORD, user: str = ADMIN_USER) -> Endpoint:
    return Endpoint(user=user, password=password, unix_socket=str(socket))


def test_a_refused_login_is_reported_with_a_hint(standing: MySQLMember) -> None:
    observer = Observer(endpoint=endpoint(standing.server.socket, Secret("another")), patience=lambda: 2.0)
    probe = observer.probe()
    assert (probe.state, probe.observation) == (MySQLState.UNKNOWN, None)
    assert "Access denied" in probe.error
    assert "`raftctl bootstrap` repairs" in probe.error


@pytest.mark.parametrize(("patience", "counts"), [(4.0, 4.0), (0.5, 2.0)])
def test_a_server_that_hangs_for_long_is_unresponsive(
    mysqld_factory: MySQLFactory, patience: float, counts: float
) -> None:
    now = 100.0
    server = mysqld_factory("db1")
    observer = Observer(
        endpoint=endpoint(server.socket, Secret(""), "root"), patience=lambda: patience, clock=lambda: now
    )
    assert observer.probe().observation
    assert observer.unanswered_seconds == 0.0
    server.freeze()
    assert observer.probe().state is None, "a slow server is not dead"
    assert observer.unanswered_seconds == 1.0
    now += counts - 1.1  # the probe that timed out took a second
    assert observer.probe().state is None
    now += 0.2
    assert observer.probe().state is MySQLState.UNRESPONSIVE
    now += 60.0
    assert observer.probe().state is None, "nobody asked meanwhile: the host was suspended"


@contextlib.contextmanager
def sockets_kept_open(pid: int) -> Iterator[None]:
    """Keep the sockets of a process open after its death, as Linux does while it frees the memory."""
    with contextlib.ExitStack() as copies:
        process = os.pidfd_open(pid)
        copies.callback(os.close, process)
        for link in Path(f"/proc/{pid}/fd").iterdir():
            with contextlib.suppress(FileNotFoundError):
                if link.is_socket():
                    copy = ctypes.CDLL(None).syscall(PIDFD_GETFD, process, int(link.name), 0)
                    if copy >= 0:
                        copies.callback(os.close, copy)
                    elif link.exists():
                        pytest.skip("this system does not permit pidfd_getfd")
        yield


@pytest.mark.parametrize("old_kernel", ["", "1"], ids=["this kernel", "before 6.9"])
async def test_a_death_is_noticed_before_the_connections_break(mysqld_factory, monkeypatch, old_kernel):
    monkeypatch.setenv(SANDBOX_OLD_KERNEL, old_kernel)
    server = mysqld_factory("db1")
    root, died = endpoint(server.socket, Secret(""), "root"), asyncio.Event()
    observer, watch = Observer(endpoint=root, patience=lambda: 60.0), DeathWatch(root, died=died.set)
    with ThreadPoolExecutor(1) as thread:
        while not watch.is_ready:
            await watch.connect(thread)
    wait_until(lambda: observer.probe().observation, what="an answer")
    with sockets_kept_open(server.pid):
        server.freeze()
        assert not is_dying(server.pid)
        os.kill(server.pid, signal.SIGKILL)
        await asyncio.wait_for(died.wait(), 30)
        assert watch.is_ready, "its connection is still open"
        wait_until(lambda: is_dying(server.pid), what="the main thread to end")
        assert observer.probe().state is MySQLState.DOWN
    died.clear()
    await asyncio.wait_for(died.wait(), 30)
    assert not watch.is_ready
