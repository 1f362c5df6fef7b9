"""All fencing steps: a waiting client gets an error, never an OK (rule R8)."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import socket
import time
from collections.abc import Iterator
from functools import partial

import pytest

from raftctl.cluster.names import ADMIN_USER
from raftctl.controller.fencing import Fenced, FencingEscalation
from raftctl.errors import HostError, MySQLError
from raftctl.hosts.held_process import MysqldKiller
from raftctl.hosts.services import Unit
from raftctl.mysql.connection import admin_port
from raftctl.mysql.connection.client import Connection, Endpoint, connect
from raftctl.mysql.connection.errors import ConnectFailed, ConnectionLost, ConnectTimeout
from raftctl.mysql.fencing import is_read_only
from raftctl.mysql.replication.semisync import waiting_sessions
from tests.support.mysql_members import (
    DEADLINE_S,
    PASSWORD,
    MySQLMember,
    Writers,
    start_members,
    wait_for_stuck_account_statement,
)
from tests.support.mysqld import MySQLFactory
from tests.support.waiting import wait_until

pytestmark = pytest.mark.mysql


class ProcessServices:
    """The service manager of one mysqld that a test started.

    It signals the process, but starts nothing."""

    def __init__(self, member: MySQLMember) -> None:
        self._member = member
        self.signals: list[int] = []
        self.answers = True
        self.found_it_running = False

    def main_pid(self, unit: Unit, *, timeout: float) -> int | None:
        assert unit is Unit.MYSQLD
        if not self.answers:
            raise HostError("the service manager does not answer")
        return self._member.server.pid if self._member.server.is_running else None

    def kill(self, unit: Unit, signal_number: int = signal.SIGKILL, *, timeout: float) -> None:
        assert unit is Unit.MYSQLD
        if not self.answers:
            raise HostError("the service manager does not answer")
        self.found_it_running = self._member.server.is_running
        self.signals.append(signal_number)
        self._member.server.kill(signal_number)

    def is_active(self, unit: Unit, *, timeout: float) -> bool:
        return self.main_pid(unit, timeout=timeout) is not None

    def start(self, unit: Unit, *, timeout: float) -> None:
        raise HostError("starts nothing")

    stop = mask = unmask = start


class WrapperServices(ProcessServices):
    """A service whose main process is not mysqld itself, but a wrapper such as mysqld_safe."""

    def main_pid(self, unit: Unit, *, timeout: float) -> int | None:
        return os.getpid() if self._member.server.is_running else None


class StoppedServices(ProcessServices):
    """A service without a process: somebody started mysqld by hand. Like systemd, it then kills nothing."""

    def main_pid(self, unit: Unit, *, timeout: float) -> int | None:
        return None

    def kill(self, unit: Unit, signal_number: int = signal.SIGKILL, *, timeout: float) -> None:
        pass


class BusyServices(StoppedServices):
    """A service whose own mysqld waits for the data files, because a mysqld that was started by hand has them."""

    def main_pid(self, unit: Unit, *, timeout: float) -> int | None:
        return os.getpid()


class Defender:
    """The fencing of one member, prepared as in a controller."""

    def __init__(self, member: MySQLMember, services: type[ProcessServices] = ProcessServices) -> None:
        self.services = services(member)
        server = member.server
        (server.socket.parent / admin_port.FILES).write_text(json.dumps({"owner": server.socket.stat().st_uid}))
        listens = partial(admin_port.mysqld_listens, server.socket.parent, server.port)
        self.endpoint = Endpoint(user=ADMIN_USER, password=PASSWORD, unix_socket=str(server.socket), listens=listens)
        self.escalation = FencingEscalation(endpoint=self.endpoint, services=self.services)
        self.escalation.prepare()

    def run(self) -> Fenced:
        return self.escalation.run()


@pytest.fixture
def patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """For tests in which every step succeeds: on a busy machine, a late answer would end in a kill."""
    for step in ("CONNECT", "QUERY", "OFFLINE", "SESSIONS", "READ_ONLY"):
        monkeypatch.setattr(f"raftctl.controller.fencing.{step}_SECONDS", DEADLINE_S)


def outcomes(fenced: Fenced) -> dict[str, bool]:
    return {step.name: step.ok for step in fenced.steps}


@contextlib.contextmanager
def all_sessions_taken(member: MySQLMember) -> Iterator[list[Connection]]:
    """Use all connections, even the one that is reserved for administrators."""
    with contextlib.ExitStack() as stack:
        taken = [stack.enter_context(member.root())]
        taken[0].execute("SET GLOBAL max_connections = 12")
        for log_in in (member.app, member.root) * 2:
            time.sleep(0.2)  # a session that has ended leaves its place free a little later
            with contextlib.suppress(ConnectFailed):
                while True:
                    taken.append(stack.enter_context(log_in()))
        yield taken


@pytest.mark.usefixtures("patient")
def test_an_idle_primary_is_fenced_without_a_restart(mysqld_factory: MySQLFactory) -> None:
    (db1,) = start_members(mysqld_factory, "db1", required_acks=1)
    defender = Defender(db1)
    assert defender.escalation.is_writable(if_silent=False)
    with db1.app() as app:
        fenced = defender.run()
        assert (fenced.fenced, fenced.killed) == (True, False), fenced
        assert list(outcomes(fenced)) == ["connect", "offline-mode", "end-sessions", "super-read-only"]
        with pytest.raises(ConnectionLost):
            app.query("SELECT 1")
    assert not defender.escalation.is_writable(if_silent=True)
    assert defender.services.signals == []


def test_waiting_commits_end_with_an_error_and_mysqld_is_killed(mysqld_factory: MySQLFactory, writers: Writers) -> None:
    (db1,) = start_members(mysqld_factory, "db1", required_acks=1)
    defender = Defender(db1)
    with db1.admin() as admin:
        commits = [writers.write(db1, value) for value in range(3)]
        wait_until(lambda: waiting_sessions(admin) == 1, what="commits to wait")
        fenced = defender.run()
    assert (fenced.fenced, fenced.killed) == (True, True), fenced
    assert outcomes(fenced)["offline-mode"]
    assert not outcomes(fenced)["super-read-only"]
    for commit in commits:
        assert isinstance(commit.exception(timeout=DEADLINE_S), ConnectionLost)
    assert not db1.server.is_running
    assert defender.services.signals == []
    db1.server.start()
    with db1.admin() as admin:
        assert is_read_only(admin, timeout=DEADLINE_S), "the server is still read-only after a restart"


def test_a_waiting_account_statement_does_not_block_fencing(mysqld_factory: MySQLFactory, writers: Writers) -> None:
    """The waiting CREATE USER holds the lock that logins need, and offline_mode hangs."""
    (db1,) = start_members(mysqld_factory, "db1", required_acks=1)
    defender = Defender(db1)
    with db1.root() as root, db1.admin() as monitor:
        create = writers.execute(root, "CREATE USER somebody")
        wait_for_stuck_account_statement(monitor)
        fenced = defender.run()
    assert (fenced.fenced, fenced.killed) == (True, True), fenced
    assert isinstance(create.exception(timeout=DEADLINE_S), ConnectionLost)
    assert not db1.server.is_running


def test_a_waiting_flush_statement_does_not_outlast_fencing(mysqld_factory: MySQLFactory, writers: Writers) -> None:
    """super_read_only does not wait for it, and fencing spares the sessions of raftctl's account."""
    (db1,) = start_members(mysqld_factory, "db1", required_acks=1)
    defender = Defender(db1)
    with db1.admin() as own, db1.admin() as monitor:
        flush = writers.execute(own, "FLUSH OPTIMIZER_COSTS")
        wait_until(lambda: waiting_sessions(monitor), what="the statement to wait")
        fenced = defender.run()
        assert (fenced.fenced, fenced.killed) == (True, True), fenced
        assert isinstance(flush.exception(timeout=DEADLINE_S), ConnectionLost)


def test_a_frozen_server_is_killed_without_a_service_manager(mysqld_factory: MySQLFactory) -> None:
    (db1,) = start_members(mysqld_factory, "db1", required_acks=1)
    defender = Defender(db1)
    defender.services.answers = False
    db1.server.freeze()
    assert defender.escalation.is_writable(if_silent=True), "a server that does not answer may be writable"
    fenced = defender.run()
    assert (fenced.fenced, fenced.killed) == (True, True), fenced
    assert not db1.server.is_running


@pytest.mark.parametrize("services", [StoppedServices, BusyServices])
def test_a_server_outside_its_service_is_killed(mysqld_factory: MySQLFactory, services: type[ProcessServices]) -> None:
    (db1,) = start_members(mysqld_factory, "db1")
    defender = Defender(db1, services)
    db1.server.freeze()
    fenced = defender.run()
    assert (fenced.fenced, fenced.killed) == (True, True), fenced
    assert not db1.server.is_running


@pytest.mark.parametrize("services", [StoppedServices, WrapperServices])
def test_a_process_of_another_user_is_never_killed(
    mysqld_factory: MySQLFactory, services: type[ProcessServices], monkeypatch: pytest.MonkeyPatch
) -> None:
    """A socket names the process that opened it. That process may have ended, and another one may have its pid."""
    (db1,) = start_members(mysqld_factory, "db1")
    hold = MysqldKiller.hold
    monkeypatch.setattr(MysqldKiller, "hold", lambda self, pid, user: hold(self, pid, user + 1))
    defender = Defender(db1, services)
    defender.escalation.killer.timeout = 0.2
    monkeypatch.setattr(defender.services, "kill", lambda *_, **__: None)
    db1.server.freeze()
    assert not defender.run().fenced
    assert db1.server.is_running
    db1.server.kill()


@pytest.mark.parametrize("services", [StoppedServices, BusyServices])
def test_fencing_fails_if_it_cannot_find_the_process(
    mysqld_factory: MySQLFactory, services: type[ProcessServices]
) -> None:
    (db1,) = start_members(mysqld_factory, "db1")
    db1.server.socket.unlink()
    db1.server.socket.touch()
    defender = Defender(db1, services)
    defender.escalation.killer.timeout = 0.2
    fenced = defender.run()
    assert (fenced.fenced, fenced.killed) == (False, False), fenced
    db1.server.kill()
    assert defender.run().fenced


def test_a_server_below_a_wrapper_is_killed_with_its_wrapper(mysqld_factory: MySQLFactory) -> None:
    """The service manager ends all processes of the unit, for example mysqld_safe."""
    (db1,) = start_members(mysqld_factory, "db1")
    defender = Defender(db1, WrapperServices)
    db1.server.freeze()
    fenced = defender.run()
    assert (fenced.fenced, fenced.killed) == (True, True), fenced
    assert defender.services.signals == [signal.SIGKILL]
    assert defender.services.found_it_running, "the wrapper would have restarted a mysqld that died before it"


@pytest.mark.usefixtures("patient")
def test_fencing_works_when_all_connections_are_used(mysqld_factory: MySQLFactory, writers: Writers) -> None:
    (db1,) = start_members(mysqld_factory, "db1")
    defender = Defender(db1)
    with all_sessions_taken(db1) as sessions:
        with pytest.raises(MySQLError):
            db1.admin()
        fenced = defender.run()
        assert (fenced.fenced, fenced.killed) == (True, False), fenced
        for session in sessions:
            with pytest.raises(ConnectionLost):
                session.query("SELECT 1")


def test_fencing_without_any_session_kills_mysqld(mysqld_factory: MySQLFactory) -> None:
    (db1,) = start_members(mysqld_factory, "db1")
    services = ProcessServices(db1)
    endpoint = Endpoint(user=ADMIN_USER, password=PASSWORD, unix_socket=str(db1.server.socket))
    with all_sessions_taken(db1):
        fenced = FencingEscalation(endpoint=endpoint, services=services).run()
    assert (fenced.fenced, fenced.killed) == (True, True), fenced
    assert not outcomes(fenced)["connect"]


@pytest.mark.usefixtures("patient")
def test_a_server_that_restarted_meanwhile_is_not_killed(
    mysqld_factory: MySQLFactory, writers: Writers, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Two controllers fence one server.

    The slower one, unprepared, must not kill the server that restarted."""
    (db1,) = start_members(mysqld_factory, "db1", required_acks=1)

    def restart(*_: object, **__: object) -> bool:
        db1.server.restart()
        return False

    monkeypatch.setattr("raftctl.mysql.fencing.set_super_read_only", restart)
    services = ProcessServices(db1)
    endpoint = Endpoint(user=ADMIN_USER, password=PASSWORD, unix_socket=str(db1.server.socket))
    escalation = FencingEscalation(endpoint=endpoint, services=services)
    with db1.admin() as admin:
        commit, before = writers.write(db1, 1), db1.server.pid
        wait_until(lambda: waiting_sessions(admin) == 1, what="the commit to wait")
        fenced = escalation.run()
    assert fenced.fenced
    assert (db1.server.is_running, db1.server.pid != before, services.signals) == (True, True, [])
    assert isinstance(commit.exception(timeout=DEADLINE_S), ConnectionLost)
    assert not escalation.is_writable(if_silent=True)


@pytest.mark.parametrize(("services", "replaced"), [(ProcessServices, False), (WrapperServices, True)])
def test_a_server_whose_socket_is_gone_still_serves_others(
    mysqld_factory: MySQLFactory, services: type[ProcessServices], replaced: bool
) -> None:
    """`replaced`: a second mysqld with the same options has crashed, and has left its own socket file."""
    (db1,) = start_members(mysqld_factory, "db1")
    defender = Defender(db1, services)
    with db1.root() as root:
        db1.server.socket.unlink()
        if replaced:
            with socket.socket(socket.AF_UNIX) as other:
                other.bind(str(db1.server.socket))
        root.execute("KILL %s", (defender.escalation.session,))
        root.execute("SET GLOBAL super_read_only = OFF")
    with pytest.raises(ConnectTimeout):
        connect(defender.endpoint, connect_timeout=DEADLINE_S, timeout=DEADLINE_S)
    assert defender.escalation.is_writable(if_silent=True)
    assert not defender.escalation.is_writable(if_silent=False)
    fenced = defender.run()
    assert (fenced.fenced, fenced.killed) == (True, True), fenced
    assert not db1.server.is_running


@pytest.mark.parametrize("services", [ProcessServices, WrapperServices])
def test_a_server_that_does_not_run_needs_no_fencing(
    mysqld_factory: MySQLFactory, services: type[ProcessServices]
) -> None:
    (db1,) = start_members(mysqld_factory, "db1")
    defender = Defender(db1, services)
    db1.server.kill()
    assert not defender.escalation.is_writable(if_silent=True)
    db1.server.socket.unlink()  # as systemd does when the service has ended
    assert not defender.escalation.is_writable(if_silent=True)
    assert defender.run().fenced
