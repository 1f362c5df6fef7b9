"""After a power failure, a replica applies what is whole in its relay log, and receives the rest again."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from raftctl.mysql.observe.probe import observe
from raftctl.mysql.replication.replica import start_applier, start_receiver, wait_applied
from tests.support.faults.torn_relay_log import RelayLog, Tear
from tests.support.mysql_members import DEADLINE_S, Writers, executed, lose_the_end, start_members, values
from tests.support.mysqld import MySQLFactory
from tests.support.waiting import wait_until

pytestmark = pytest.mark.mysql

ROWS = list(range(20))
_BLOCKED_WORKERS = "SELECT COUNT(*) FROM performance_schema.processlist WHERE STATE = 'Waiting for table metadata lock'"
_COORDINATOR_WAITS = """
SELECT PROCESSLIST_STATE LIKE 'Waiting for workers to exit%' OR PROCESSLIST_STATE LIKE '%has read all relay log%'
FROM performance_schema.threads WHERE NAME = 'thread/sql/replica_sql'"""


@pytest.mark.parametrize("zeros", [False, True], ids=["shorter", "zeros"])
def test_lost_relay_log_data_are_received_again(mysqld_factory: MySQLFactory, writers: Writers, zeros: bool) -> None:
    db1, db2 = start_members(mysqld_factory, "db1", "db2")
    with db1.admin() as primary, db2.admin() as replica:
        replica.execute("STOP REPLICA SQL_THREAD")
        for value in ROWS:
            writers.write(db1, value).result(timeout=DEADLINE_S)
        wait_until(lambda: observe(primary).gtid_executed <= observe(replica).holds, what="db2 to receive everything")
        index = Path(replica.scalar("SELECT @@GLOBAL.relay_log_index"))
    newest = index.read_text().splitlines()[-1]
    lose_the_end(db2, db2.server.datadir / newest, zeros=zeros)
    with db2.admin() as replica:
        left = observe(replica).gtid_received
        assert left, "transactions that reached the disk are still known"
        start_receiver(replica, timeout=DEADLINE_S)
        start_applier(replica, timeout=DEADLINE_S)
    wait_until(lambda: executed(db2) == executed(db1), what="db2 to have everything", timeout=DEADLINE_S)
    assert values(db2) == ROWS


@pytest.mark.parametrize("tear", [tear for tear in Tear if tear is not Tear.LYING_DISK])
def test_the_workers_finish_all_that_lies_before_a_tear(mysqld_factory: MySQLFactory, tear: Tear) -> None:
    """They wait for a lock when their coordinator reads the tear, and stops."""
    db1, db2 = start_members(mysqld_factory, "db1", "db2")
    wait_until(lambda: executed(db2) == executed(db1), what="db2 to have everything", timeout=DEADLINE_S)
    with db1.root() as primary, db2.root() as replica:
        replica.execute("STOP REPLICA SQL_THREAD")
        file = db2.server.datadir / Path(replica.scalar("SELECT @@GLOBAL.relay_log_index")).read_text().split()[-1]
        primary.execute("CREATE DATABASE first")  # an applier begins to work in parallel after one transaction
        sizes = []
        for value in range(3):
            primary.execute("INSERT INTO t.t (v) VALUES (%s)", (value,))
            wait_until(lambda: observe(primary).gtid_executed <= observe(replica).holds, what="db2 to receive it")
            sizes.append(file.stat().st_size)
    db2.server.kill()
    log = RelayLog(db2.server.datadir)
    os.truncate(file, sizes[1])
    assert log.tear(tear) is tear
    db2.server.start()
    with db2.root() as replica:
        backlog = observe(replica).backlog
        assert backlog.count() == 3
        with db2.root() as lock:
            lock.execute("LOCK TABLES t.t READ")
            start_applier(replica, timeout=DEADLINE_S)
            wait_until(lambda: replica.scalar(_BLOCKED_WORKERS) >= 2, what="both rows to wait", timeout=DEADLINE_S)
            wait_until(lambda: replica.scalar(_COORDINATOR_WAITS), what="the coordinator to be at the tear")
        assert wait_applied(replica, backlog, timeout=DEADLINE_S)
    assert values(db2) == [0, 1]
