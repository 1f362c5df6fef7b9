"""The writes of a busy cluster: a steady load, a large binary log, and backlogs. The chaos runs use them too."""

from __future__ import annotations

import contextlib
import itertools
import random
import threading
import time
from collections.abc import Iterator, Sequence
from typing import Final

from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Connection, Endpoint, connect
from tests.bench.aged import BATCH_ROWS, BULK, ROW_BYTES, create_rows
from tests.bench.unmanaged import USER

FSYNC_SECONDS: Final = 0.001
CLIENTS: Final = 4
RETRY_SECONDS: Final = 0.1
SLOW_SECONDS: Final = 0.3
TABLES: Final = tuple(f"{BULK}.{name}" for name in ("documents", "churn", "counter"))
HOLD_APPLIER: Final = f"LOCK TABLES {BULK}.counter READ"  # on a replica, for `write_backlog`
# A harmless variable marks the replicas for `write_slow_backlog`. Unlike a session's lock, it outlasts a fence.
SLOW_APPLIER: Final = "SET GLOBAL slow_launch_time = 99"
QUICK_APPLIER: Final = "SET GLOBAL slow_launch_time = DEFAULT"


def prepare(root: Connection) -> None:
    """Create TABLES on the primary. An empty cluster gets a few documents, so that it can have the same load."""
    create_rows(root, "churn", BATCH_ROWS)
    if not root.query(f"SHOW TABLES FROM {BULK} LIKE 'documents'"):
        create_rows(root, "documents", BATCH_ROWS)
    root.execute(f"CREATE TABLE {BULK}.counter (id INT AUTO_INCREMENT PRIMARY KEY, n INT)")
    root.execute(f"INSERT INTO {BULK}.counter VALUES (1, 0)")
    root.execute(f"GRANT ALL ON {BULK}.* TO '{USER}'@'%'")


def write_log(conn: Connection, megabytes: int) -> None:
    """Write so much binary log. An update logs its row twice, and leaves the data as large as they were."""
    for _ in range(megabytes * 10**6 // (2 * ROW_BYTES * BATCH_ROWS)):
        conn.execute(f"UPDATE {BULK}.churn SET n = n + 1")


def write_backlog(conn: Connection, transactions: int) -> None:
    """Update one row, so that a replica can use only one thread."""
    for _ in range(transactions):
        conn.execute(f"UPDATE {BULK}.counter SET n = n + 1 WHERE id = 1")


def write_slow_backlog(root: Connection, seconds: float) -> None:
    """Write updates that take `seconds` in all, but only on a replica that has got SLOW_APPLIER.

    They sleep: a replica that computed would take the processors from the other members, unlike on its own host."""
    root.execute("SET SESSION binlog_format = STATEMENT")
    pause = f"SLEEP(IF(@@GLOBAL.slow_launch_time = 99, {SLOW_SECONDS}, 0))"
    for _ in range(round(seconds / SLOW_SECONDS)):
        root.execute(f"UPDATE {BULK}.counter SET n = n + 1 + {pause} WHERE id = 1")


def executed(root: Connection) -> GTIDSet:
    return GTIDSet.parse(root.scalar("SELECT @@GLOBAL.gtid_executed"))


def received(root: Connection) -> GTIDSet:
    rows = root.query("SELECT RECEIVED_TRANSACTION_SET AS gtids FROM performance_schema.replication_connection_status")
    return GTIDSet.union_of(GTIDSet.parse(row["gtids"]) for row in rows)


def backlog(root: Connection) -> int:
    return (received(root) - executed(root)).count()


@contextlib.contextmanager
def steady(members: Sequence[Endpoint], rate: int) -> Iterator[None]:
    """Update up to `rate` random documents a second, on whichever member takes writes."""
    enough = threading.Event()

    def session(conn: Connection) -> None:
        last, due = conn.scalar(f"SELECT MAX(id) FROM {BULK}.documents"), 0.0
        while not enough.wait(max(0.0, due - time.monotonic())):
            due = time.monotonic() + random.uniform(0, 2 * CLIENTS / rate)
            conn.execute(f"UPDATE {BULK}.documents SET n = n + 1 WHERE id = {random.randint(0, last)}")

    def client() -> None:
        for member in itertools.cycle(members):
            with contextlib.suppress(MySQLError), connect(member, timeout=2.0) as conn:
                session(conn)
            if enough.wait(RETRY_SECONDS):
                return

    threads = [threading.Thread(target=client, daemon=True) for _ in range(CLIENTS)]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        enough.set()
        for thread in threads:
            thread.join()
