"""The gate for plugins, with simulated sessions: its retries, and what mysqld does if raftctl hangs."""

from __future__ import annotations

import contextlib
import re
from unittest.mock import MagicMock

import pytest

from raftctl.mysql import write_gate as gates
from raftctl.mysql.accounts import changing_plugins
from raftctl.mysql.connection.client import Endpoint
from raftctl.mysql.connection.errors import LockWaitTimeout
from raftctl.mysql.connection.session_settings import WAIT_SECONDS
from raftctl.secret import Secret


class Session(contextlib.AbstractContextManager):
    endpoint, timeout, thread_id = Endpoint(user="dba", password=Secret("")), 5.0, 1

    def __init__(self):
        self.is_open, self.locks, self.wait_timeout = True, False, WAIT_SECONDS

    def execute(self, sql, args=(), *, timeout=None):
        if found := re.search(r"\bwait_timeout = (\d+)", sql % args):
            self.wait_timeout = int(found[1])
        if "LOCK TABLES" in sql:
            self.locks = sql.startswith("LOCK")

    def scalar(self, sql, args=()):
        return int("file_summary" not in sql)  # it has written no table outside InnoDB

    def wait_until(self, what, condition, timeout):
        pass

    def has_hung_up(self):
        return not self.is_open

    def __exit__(self, *_):
        self.is_open = False


@pytest.fixture
def opened(monkeypatch):
    sessions = []
    monkeypatch.setattr(gates, "connect", lambda *_, **__: sessions.append(Session()) or sessions[-1])
    monkeypatch.setattr(gates, "kill", MagicMock())
    monkeypatch.setattr(gates.WriteGate, "_await", lambda _self, _session, _state, running, **_: running.result())
    return sessions


def test_mysqld_ends_the_sessions_of_a_raftctl_that_hangs(opened):
    with changing_plugins(conn := Session()):
        assert [one.wait_timeout for one in (conn, *opened)] == [gates.IDLE_SECONDS] * 5
    assert conn.wait_timeout == WAIT_SECONDS


def test_a_brief_obstacle_is_waited_out(opened, monkeypatch):
    monkeypatch.setattr(gates.WriteGate, "_open", MagicMock(side_effect=[LockWaitTimeout("busy"), MagicMock()]))
    with changing_plugins(conn := Session()):
        assert (conn.locks, len(opened)) == (True, 4)


def test_a_lasting_obstacle_leaves_no_lock_in_a_gate_that_stays_open(opened, monkeypatch):
    monkeypatch.setattr(gates, "_RETRY_SECONDS", 0.0)
    monkeypatch.setattr(gates.WriteGate, "_open", MagicMock(side_effect=LockWaitTimeout("busy")))
    with gates.write_gate(conn := Session()) as gate:
        with pytest.raises(LockWaitTimeout), changing_plugins(conn, gate):
            pass
        assert not any(one.locks for one in (conn, *opened))


@pytest.mark.parametrize(("has_expired", "logins"), [(False, 4), (True, 8)])
def test_an_earlier_gate_is_used_unless_mysqld_has_ended_it(opened, has_expired, logins):
    with gates.write_gate(conn := Session()) as gate:
        gate.closer.is_open = not has_expired
        with changing_plugins(conn, gate):
            assert len(opened) == logins
