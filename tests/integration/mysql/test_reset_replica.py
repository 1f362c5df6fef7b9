"""What tells a replica whose GTIDs were reset from one that waits for a lock (rule R16)."""

from __future__ import annotations

import pytest

from raftctl.mysql.erasing import NOTHING, clear
from raftctl.mysql.observe.probe import observe
from raftctl.mysql.replication.replica import reset_binary_logs
from raftctl.planner.local.stalls import IDLE_APPLIER_SECONDS, reset_applier
from tests.support.mysql_members import DEADLINE_S, executed, start_members, wait_receiving
from tests.support.waiting import wait_until

pytestmark = pytest.mark.mysql


def looks_reset(conn):
    detector = reset_applier()
    for now in (0.0, IDLE_APPLIER_SECONDS):
        detector.note(observe(conn), now)
    return detector.is_due(IDLE_APPLIER_SECONDS)


def test_an_applier_owns_a_first_transaction_that_waits_but_none_that_it_has_passed(mysqld_factory):
    db1, db2 = start_members(mysqld_factory, "db1", "db2")
    wait_until(lambda: executed(db1) == executed(db2), what="db2 to catch up", timeout=DEADLINE_S)
    with db2.root() as root, db2.admin() as conn:
        root.execute("STOP REPLICA")
        reset_binary_logs(root, clear(NOTHING), timeout=DEADLINE_S)
        root.execute("START REPLICA")
        wait_receiving(conn)
        assert looks_reset(conn)
        with db1.root() as writer:
            writer.execute("INSERT INTO t.t (v) VALUES (1)")
        assert wait_until(lambda: observe(conn).gtid_executed, what="the next write", timeout=DEADLINE_S).count() == 1

        root.execute("STOP REPLICA")
        reset_binary_logs(root, clear(NOTHING), timeout=DEADLINE_S)
        root.execute("RESET REPLICA")  # now the source sends everything again
        with db2.root() as locking:
            root.execute("START REPLICA IO_THREAD")
            wait_until(lambda: str(observe(conn).gtid_received) == executed(db1), what="a backlog", timeout=DEADLINE_S)
            locking.execute("LOCK INSTANCE FOR BACKUP")
            root.execute("START REPLICA SQL_THREAD")
            wait_until(lambda: observe(conn).gtid_owned, what="the applier to wait", timeout=DEADLINE_S)
            assert (looks_reset(conn), bool(executed(db2))) == (False, False)
