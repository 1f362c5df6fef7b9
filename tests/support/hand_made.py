"""Replication as a DBA sets it up without raftctl, with accounts, data and an application that knows one address."""

from __future__ import annotations

import contextlib
import itertools
import threading
import time
from collections.abc import Callable, Iterator, Sequence

from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Endpoint, connect, unverified_tls
from raftctl.secret import Secret
from tests.support.sandboxes import mysqld_socket
from tests.support.waiting import wait_until

Sql = Callable[[str, str], str]  # runs statements, separated by ";", as root on a server
PASSWORD = "shop-Pass.1"
SEMI_SYNC = """\
[mysqld]
gtid_mode = ON
enforce_gtid_consistency = ON
log-bin = mysql-bin
binlog_expire_logs_seconds = 5184000
sync_binlog = 0
relay_log_recovery = ON
replica_parallel_workers = 3
plugin-load = "rpl_semi_sync_source=semisync_source.so;rpl_semi_sync_replica=semisync_replica.so"
rpl_semi_sync_replica_enabled = 1
rpl_semi_sync_source_timeout = 30000
"""
OLD_SEMI_SYNC = SEMI_SYNC.replace("sync_source", "sync_master").replace("sync_replica", "sync_slave")


def sandbox_sql(sandbox) -> Sql:
    def sql(name, statements):
        root = Endpoint(user="root", password=Secret(""), unix_socket=str(mysqld_socket(sandbox, name)))
        with connect(root, connect_timeout=10.0, timeout=60) as conn:
            rows = [row for one in statements.split(";") if one.strip() for row in conn.query(one)]
        return "\n".join("\t".join(map(str, row.values())) for row in rows)

    return sql


def replicate(sql: Sql, primary: str, replicas: Sequence[str], *, host: str, port: int, semi_sync: str = "source"):
    """`semi_sync`: how the plugin calls the primary; "" for asynchronous replication."""
    sql(
        primary,
        f"""CREATE USER repl IDENTIFIED BY '{PASSWORD}'; GRANT REPLICATION SLAVE ON *.* TO repl;
        CREATE USER shop IDENTIFIED BY '{PASSWORD}'; GRANT ALL ON shop.* TO shop;
        CREATE DATABASE shop; CREATE TABLE shop.orders (id BIGINT PRIMARY KEY); INSERT INTO shop.orders VALUES (-1);
        FLUSH BINARY LOGS""",
    )
    for name in replicas:
        sql(
            name,
            f"""SET GLOBAL read_only = ON;
            CHANGE REPLICATION SOURCE TO SOURCE_HOST = '{host}', SOURCE_PORT = {port}, SOURCE_USER = 'repl',
              SOURCE_PASSWORD = '{PASSWORD}', GET_SOURCE_PUBLIC_KEY = 1, SOURCE_AUTO_POSITION = 1;
            START REPLICA""",
        )
    if semi_sync:
        sql(primary, f"SET GLOBAL rpl_semi_sync_{semi_sync}_enabled = ON")
        wait_until(lambda: acknowledging(sql, primary) == len(replicas), what="the replicas acknowledge", timeout=60)
    executed = sql(primary, "SELECT @@gtid_executed")
    for name in replicas:
        assert sql(name, f"SELECT WAIT_FOR_EXECUTED_GTID_SET('{executed}', 50)") == "0"


def acknowledging(sql: Sql, primary: str) -> int:
    return int(sql(primary, "SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync_%_clients'").rpartition("\t")[2] or 0)


def replicates(sql: Sql, name: str) -> bool:
    tables = ("replication_connection_status", "replication_applier_status")
    return all(sql(name, f"SELECT SERVICE_STATE FROM performance_schema.{table}") == "ON" for table in tables)


def was_cloned(sql: Sql, name: str) -> bool:
    return sql(name, "SELECT COUNT(*) FROM performance_schema.clone_status") != "0"


class Shop:
    """Inserts a row every 10 ms. `acknowledged`: when each id was acknowledged."""

    def __init__(self, host: str, port: int) -> None:
        self._login = Endpoint(user="shop", password=Secret(PASSWORD), host=host, port=port, tls=unverified_tls())
        self._done = threading.Event()
        self.acknowledged: dict[int, float] = {}
        self.connections = 0

    @contextlib.contextmanager
    def writing(self) -> Iterator[Shop]:
        thread = threading.Thread(target=self._write)
        thread.start()
        try:
            self.wait_for_writes()
            yield self
        finally:
            self._done.set()
            thread.join()

    def wait_for_writes(self) -> None:
        before = len(self.acknowledged)
        wait_until(lambda: len(self.acknowledged) > before + 20, what="acknowledged writes", timeout=60)

    @property
    def longest_pause(self) -> float:
        return max(after - before for before, after in itertools.pairwise(list(self.acknowledged.values())))

    def verify(self, sql: Sql, names: Sequence[str]) -> None:
        wanted = set(map(str, list(self.acknowledged)))
        for name in names:
            wait_until(
                lambda name=name: wanted <= set(sql(name, "SELECT id FROM shop.orders").split()),
                what=f"{name} has every acknowledged row",
                timeout=60,
            )

    def _write(self) -> None:
        numbers = itertools.count()
        while not self._done.wait(0.01):
            with contextlib.suppress(MySQLError), connect(self._login, connect_timeout=30, timeout=60) as conn:
                self.connections += 1
                while conn.is_open and not self._done.wait(0.01):
                    with contextlib.suppress(MySQLError):
                        conn.execute(f"INSERT INTO shop.orders VALUES ({(number := next(numbers))})")
                        self.acknowledged[number] = time.monotonic()
