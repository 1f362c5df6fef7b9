"""A replica receives what a power failure removed from its relay log again."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftctl.mysql.observe.probe import observe
from raftctl.mysql.replication.replica import start_applier, start_receiver
from tests.support.mysql_members import DEADLINE_S, Writers, executed, lose_the_end, start_members, values
from tests.support.mysqld import MySQLFactory
from tests.support.waiting import wait_until

pytestmark = pytest.mark.mysql

ROWS = list(range(20))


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
