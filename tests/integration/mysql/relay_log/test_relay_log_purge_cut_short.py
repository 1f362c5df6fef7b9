"""A replica that was killed while it removed relay logs.

Its index names files that no longer exist, so MySQL does not start replication (errors 1871 and 1872)."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftctl.errors import MySQLError
from raftctl.mysql.replication.replica import point_to, start_applier, start_receiver, stop_receiver
from tests.support.mysql_members import DEADLINE_S, Writers, executed, start_members, values
from tests.support.mysqld import MySQLFactory
from tests.support.waiting import wait_until

pytestmark = pytest.mark.mysql


def test_replication_is_configured_again_after_an_interrupted_purge(
    mysqld_factory: MySQLFactory, writers: Writers
) -> None:
    db1, db2 = start_members(mysqld_factory, "db1", "db2")
    for value in range(5):
        writers.write(db1, value).result(timeout=DEADLINE_S)
    wait_until(lambda: executed(db2) == executed(db1), what="db2 to have everything", timeout=DEADLINE_S)
    with db2.admin() as replica:
        index = Path(replica.scalar("SELECT @@GLOBAL.relay_log_index"))
    db2.server.kill()
    for name in index.read_text().split():
        (db2.server.datadir / name).unlink()
    db2.server.start()
    with db2.admin() as replica:
        # rule R3: it cannot prove that it has what it acknowledged
        with pytest.raises(MySQLError, match="missing relay logs"):
            stop_receiver(replica, spare=(), timeout=20.0)
        point_to(replica, db1.as_source_of(db2), timeout=20.0)
        start_receiver(replica, timeout=DEADLINE_S)
        start_applier(replica, timeout=DEADLINE_S)
    writers.write(db1, 99).result(timeout=DEADLINE_S)
    wait_until(lambda: executed(db2) == executed(db1), what="db2 to have everything", timeout=DEADLINE_S)
    assert values(db2)[-1] == 99
