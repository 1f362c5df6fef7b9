"""Scans and backlogs may outlast their limit while they advance, but not while they wait for a lock."""

from __future__ import annotations

import os
import signal
from types import SimpleNamespace

import pytest

from raftctl.bootstrap import seed
from raftctl.errors import RefusedError
from raftctl.hosts import activity
from raftctl.hosts.local import LocalHost
from raftctl.mysql.connection import watching
from raftctl.mysql.connection.errors import StatementTimeout
from raftctl.mysql.connection.variables import gtid_executed
from raftctl.mysql.replication.replica import wait_applied
from raftctl.waiting import Deadline, Patience
from tests.support.mysql_members import DEADLINE_S, start_members
from tests.support.waiting import wait_until

pytestmark = pytest.mark.mysql

LIMIT = Patience(2.0)
SLOW = "SELECT SUM(SLEEP(0.1) + (SELECT COUNT(*) FROM t.t b WHERE b.v = a.v)) AS n FROM t.t a WHERE a.v < 50"


@pytest.fixture(scope="module")
def servers(module_mysqld_factory):
    source, replica = start_members(module_mysqld_factory, "db1", "db2")
    with source.root() as root, replica.root() as conn:
        root.execute("INSERT INTO t.t (v) VALUES " + ",".join(f"({v})" for v in range(50)))
        assert wait_applied(conn, gtid_executed(root), timeout=DEADLINE_S)
    return source, replica


@pytest.fixture(autouse=True)
def short_limits(monkeypatch):
    monkeypatch.setattr(watching, "SCAN_SECONDS", LIMIT)
    monkeypatch.setattr(watching, "LOOK_SECONDS", 0.2)
    monkeypatch.setattr(activity, "LOOK_SECONDS", 0.2)
    monkeypatch.setattr(seed, "APPLY_SECONDS", LIMIT)
    monkeypatch.setattr(seed, "_PROGRESS_SECONDS", 0.2)


def test_a_scan_that_reads_goes_on(servers):
    told = []
    with servers[0].root() as conn:
        conn.timeout = 2.0
        assert watching.scan(conn, SLOW, lambda: told.append(1)) == [{"n": 50}]
    assert told


def test_a_scan_behind_a_lock_fails_and_leaves_no_session(servers):
    with servers[0].root() as holder, servers[0].root() as conn:
        holder.execute("LOCK TABLES t.t WRITE")
        with pytest.raises(StatementTimeout, match="without progress"):
            watching.scan(conn, SLOW)
        wait_until(lambda: all(row["Id"] != conn.thread_id for row in holder.query("SHOW PROCESSLIST")), what="its end")


def test_a_scan_on_a_frozen_server_fails(servers):
    with servers[0].root() as conn:
        conn.timeout, pid = 0.5, conn.server_pid()
        os.kill(pid, signal.SIGSTOP)
        try:
            with pytest.raises(StatementTimeout, match="without progress"):
                watching.scan(conn, SLOW)
        finally:
            os.kill(pid, signal.SIGCONT)


def test_one_long_transaction_is_waited_for_unless_it_is_blocked(servers):
    source, replica = servers
    with source.root() as root, replica.root() as conn:
        with replica.root() as holder:
            holder.execute("LOCK TABLES t.t READ")
            root.execute("SET SESSION binlog_format = STATEMENT")
            root.execute("UPDATE t.t SET v = v - 1 + SLEEP(0.1 * @@read_only)")
            with pytest.raises(RefusedError) as raised:
                seed.apply_relay_log("db2", conn, gtid_executed(root), print)
        assert raised.value.reason == "lagging"
        seed.apply_relay_log("db2", conn, gtid_executed(root), print)
        assert gtid_executed(root) <= gtid_executed(conn)


def test_the_files_of_a_mysqld_show_whether_it_works(servers):
    with servers[0].root() as root:
        services = SimpleNamespace(main_pid=lambda *_, **__: root.server_pid())
        watch = activity.MysqldActivity(LocalHost("db1"), services)
        deadline = Deadline(LIMIT)
        wait_until(lambda: watch.look(deadline) and deadline.has_passed, what="the end of the patience")
        root.execute("CREATE TABLE t.large (id INT PRIMARY KEY, v LONGBLOB)")
        root.execute("INSERT INTO t.large VALUES (1, REPEAT('x', 8000000))")
        wait_until(lambda: watch.look(deadline) and not deadline.has_passed, what="a renewal")
