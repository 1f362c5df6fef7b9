"""A compressed transaction is one event, and can be larger than any that SHOW BINLOG EVENTS reads."""

from __future__ import annotations

import pytest

from raftctl.cluster.events import Event
from raftctl.errors import MySQLError
from raftctl.mysql.binlog.search import end_of_log
from tests.support.backups import as_root, write
from tests.support.stage import CALM, start_stage

pytestmark = pytest.mark.mysql


def test_a_flush_on_a_replica_after_a_large_compressed_transaction_is_repaired(distribution):
    settings = (*CALM, "mysqld.max_allowed_packet=2M")
    with start_stage(namespaces=False, nodes=2, witnesses=1, settings=settings) as stage:
        primary = stage.healthy_primary()
        (replica,) = {"db1", "db2"} - {primary}
        with as_root(stage, replica) as conn:  # its applier takes the value when it starts
            conn.execute("SET GLOBAL binlog_transaction_compression = ON")
            conn.execute("STOP REPLICA SQL_THREAD")
            conn.execute("START REPLICA SQL_THREAD")
        write(
            stage,
            "SET SESSION binlog_transaction_compression = ON",
            "CREATE TABLE app.large (id SERIAL PRIMARY KEY, b BLOB)",
            "INSERT INTO app.large (b) WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 60)"
            " SELECT RANDOM_BYTES(1024) FROM n, n AS m",
        )
        stage.wait_equal(primary)
        with as_root(stage, replica) as conn:
            conn.execute("FLUSH SLOW LOGS")
            with pytest.raises(MySQLError):
                conn.query("SHOW BINLOG EVENTS IN %s", (end_of_log(conn).file,))
        assert stage.wait_for_entries(Event.ERRANT_REPAIRED, replica)
        stage.wait_equal(stage.healthy_primary())
