"""What a DBA or an application may do to a healthy primary. raftctl must not intervene in any of it."""

from __future__ import annotations

import contextlib
import itertools
import threading
import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final, NamedTuple

from raftctl.cluster.events import Event
from raftctl.cluster.state import HistoryEntry
from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Connection, Endpoint, connect
from raftctl.secret import Secret
from tests.support.sandboxes import mysqld_socket
from tests.support.stage import Stage
from tests.support.waiting import wait_until

GIGABYTE_ROWS: Final = 131_072  # of 4 kB; the binary log has each row before and after its update
GROUP_ROWS: Final = 16_384  # a group refuses a transaction above 150 MB
BATCH_ROWS: Final = 512
PATIENCE_SECONDS: Final = 400.0
PAUSE_SECONDS: Final = 0.2  # between two turns of a session
QUERY_TIMED_OUT: Final = 3024
INTERVENTIONS: Final = {
    "failovers": (Event.BEGIN_FAILOVER, Event.GROUP_ELECTED),
    "kills": (Event.MYSQLD_KILLED,),
    "fences": (Event.FENCED, Event.FENCE_FROM_OUTSIDE, Event.FENCING_FAILED),
    "switchovers": (Event.BEGIN_SWITCHOVER,),
}


def interventions(history: Iterable[HistoryEntry]) -> list[HistoryEntry]:
    return [entry for entry in history if any(entry.kind in kinds for kinds in INTERVENTIONS.values())]


class HeavyWork:
    """Creates the table `heavy.large` with so many `rows`. Call `settle` before each `run`.

    With GIGABYTE_ROWS, a member needs up to 6 GB."""

    def __init__(self, stage: Stage, rows: int) -> None:
        self._stage, self._rows = stage, rows
        self._primary = stage.healthy_primary()
        self._needed_log: dict[str, str] = {}  # by member: every replica has what its earlier files hold
        with self.root(self._primary) as conn:
            conn.execute("CREATE DATABASE IF NOT EXISTS heavy")
            conn.execute("CREATE USER IF NOT EXISTS heavy ACCOUNT LOCK")
            self._fill(conn, "heavy.large")

    def root(self, member: str) -> Connection:
        socket = str(mysqld_socket(self._stage.sandbox, member))
        return _connect(Endpoint(user="root", password=Secret(""), unix_socket=socket))

    def settle(self) -> None:
        """Wait until the cluster is healthy and has applied everything. Keep only the last run's binary logs."""
        stage = self._stage
        self._primary = stage.wait(lambda status: status.health == "ok", "health", PATIENCE_SECONDS).primary
        names = [member.name for member in stage.sandbox.layout.members if not member.witness]
        for name in names:
            with self.root(name) as conn:
                logs = [row["Log_name"] for row in conn.query("SHOW BINARY LOGS")]
                if self._needed_log.get(name) in logs:
                    conn.execute("PURGE BINARY LOGS TO %s", (self._needed_log[name],))
                self._needed_log[name] = logs[-1]
        wanted = stage.executed(self._primary)
        for name in names:
            with self.root(name) as conn:
                conn.scalar("SELECT WAIT_FOR_EXECUTED_GTID_SET(%s)", (str(wanted),))

    def run(self, kinds: Sequence[str], seconds: float = 0.0) -> list[str]:
        """Do these KINDS at once, for `seconds` and until each has had a whole turn. Returns the clients' errors."""
        sessions = [name for name in kinds for _ in range(KINDS[name].sessions)]
        had_a_turn, until = [threading.Event() for _ in sessions], time.monotonic() + seconds

        def work(name: str, own: threading.Event) -> str:
            try:
                with self.root(self._primary) as conn:
                    for _ in range(KINDS[name].turns_max):
                        KINDS[name].turn(self, conn)
                        own.set()
                        if time.monotonic() >= until and all(one.is_set() for one in had_a_turn):
                            break
                        time.sleep(PAUSE_SECONDS)
            except MySQLError as error:
                return f"{name}: {error}"
            finally:
                own.set()
            return ""

        with ThreadPoolExecutor(len(sessions)) as pool:
            return sorted(set(pool.map(work, sessions, had_a_turn)) - {""})

    def _fill(self, conn: Connection, table: str) -> None:
        conn.execute(f"DROP TABLE IF EXISTS {table}")
        conn.execute(f"CREATE TABLE {table} (id INT PRIMARY KEY, n INT NOT NULL, pad VARBINARY(4096))")
        for first in range(0, self._rows, BATCH_ROWS):
            conn.execute(
                f"INSERT INTO {table} WITH RECURSIVE s (id) AS (SELECT %s UNION ALL SELECT id + 1 FROM s WHERE id < %s)"
                " SELECT id, 0, REPEAT(RANDOM_BYTES(1024), 4) FROM s",
                (first + 1, min(first + BATCH_ROWS, self._rows)),
            )

    # --- one turn of each kind -------------------------------------------------------------------------

    def _commit(self, conn: Connection) -> None:
        for statement in ("BEGIN", "UPDATE heavy.large SET n = n + 1", "COMMIT"):
            conn.execute(statement)

    def _grant(self, conn: Connection) -> None:
        conn.execute("GRANT SELECT ON heavy.* TO heavy")

    def _accounts(self, conn: Connection) -> None:
        for statement in (
            "CREATE USER IF NOT EXISTS passing ACCOUNT LOCK",
            "GRANT SELECT ON heavy.* TO passing",
            "ALTER USER passing IDENTIFIED BY RANDOM PASSWORD",
            "FLUSH PRIVILEGES",
        ):
            conn.execute(statement)
            time.sleep(PAUSE_SECONDS)
        conn.execute("DROP USER passing")

    def _ddl(self, conn: Connection) -> None:
        conn.execute("ALTER TABLE heavy.large ADD INDEX (n)")
        conn.execute("ALTER TABLE heavy.large DROP INDEX n, ALGORITHM = COPY")

    def _drop(self, conn: Connection) -> None:
        self._fill(conn, "heavy.doomed")
        conn.execute("DROP TABLE heavy.doomed")

    def _resize(self, conn: Connection) -> None:
        def is_done() -> bool:
            (row,) = conn.query("SHOW GLOBAL STATUS LIKE 'Innodb_buffer_pool_resize_status'")
            return row["Value"].startswith("Completed")

        usual = conn.scalar("SELECT @@innodb_buffer_pool_size")
        for size in (usual + (512 << 20), usual):
            conn.execute("SET GLOBAL innodb_buffer_pool_size = %s", (size,))
            wait_until(is_done, what="the buffer pool has its new size", timeout=PATIENCE_SECONDS)
            conn.scalar("SELECT SUM(LENGTH(pad)) FROM heavy.large")  # so that a smaller pool must evict pages

    def _logs(self, conn: Connection) -> None:
        conn.execute("FLUSH LOGS")
        conn.execute("PURGE BINARY LOGS TO %s", (self._needed_log[self._primary],))

    def _logins(self, _: Connection) -> None:
        """All sessions together stay below the sandbox's max_connections."""
        with contextlib.ExitStack() as stack:
            for endpoint in [self._stage.endpoint(self._primary)] * 10:
                stack.enter_context(_connect(endpoint))

    def _query(self, conn: Connection) -> None:
        try:
            conn.scalar("SELECT /*+ MAX_EXECUTION_TIME(10000) */ COUNT(DISTINCT SHA2(pad, 512)) FROM heavy.large")
        except MySQLError as error:
            if error.code != QUERY_TIMED_OUT:
                raise


class Kind(NamedTuple):
    turn: Callable[[HeavyWork, Connection], None]
    turns_max: int  # of a session in one run
    sessions: int = 1


KINDS: Final = {
    "commit": Kind(HeavyWork._commit, 1),
    "grant": Kind(HeavyWork._grant, 2000),
    "accounts": Kind(HeavyWork._accounts, 400),
    "ddl": Kind(HeavyWork._ddl, 2),
    "drop": Kind(HeavyWork._drop, 1),
    "resize": Kind(HeavyWork._resize, 20),
    "logs": Kind(HeavyWork._logs, 500),
    "logins": Kind(HeavyWork._logins, 20, sessions=32),
    "queries": Kind(HeavyWork._query, 4, sessions=32),
}
_DISTINCT: Final = [name for name in KINDS if name != "grant"]  # `accounts` has a GRANT, too
# Pairs come first, because a run that is cut short has then still done each kind.
TOUR: Final = (("commit", "grant"), *itertools.combinations(_DISTINCT, 2), *zip(_DISTINCT))


def _connect(endpoint: Endpoint) -> Connection:
    return connect(endpoint, connect_timeout=PATIENCE_SECONDS, timeout=PATIENCE_SECONDS)
