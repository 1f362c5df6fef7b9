"""What a DBA and their tools do to running servers, as MySQL's root.

Each habit is a generator. It begins, and yields whether that really took effect. When it is resumed, it tidies up as
that DBA would, and yields what it still waits for until it is done. It raises RaftctlError if it cannot begin."""

from __future__ import annotations

import contextlib
import dataclasses
import itertools
import time
from collections.abc import Callable, Generator, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from raftctl.errors import MySQLError, RaftctlError
from raftctl.mysql.connection.client import Connection, Row, connect
from raftctl.mysql.connection.errors import ServerGone
from raftctl.status.model import ClusterStatus
from tests.chaos.journal import Journal, Operation, Outcome, Work
from tests.chaos.outcome import data_members, root_of
from tests.chaos.schedule import Habit
from tests.support.programs.outside_replica import OutsideReplica
from tests.support.stage import Stage

CALL_SECONDS: Final = 3.0
DDL_SECONDS: Final = 30.0
READ_LOCK_SECONDS: Final = 2  # on the primary, where it stops all writes
SELF_REPAIR_SECONDS: Final = 5.0  # for raftctl to rebuild a member unasked
TABLES: Final = (
    "CREATE TABLE prepared (number BIGINT PRIMARY KEY) ENGINE=InnoDB",
    "CREATE TABLE logins (id BIGINT AUTO_INCREMENT PRIMARY KEY) ENGINE=InnoDB",
    # few rows that take long to copy
    "CREATE TABLE bulk (id INT PRIMARY KEY, digest CHAR(64) AS (SHA2(REPEAT(id, 300000), 256)) STORED) ENGINE=InnoDB",
    f"INSERT INTO bulk (id) VALUES {', '.join(f'({n})' for n in range(100, 160))}",
)
FLUSHES: Final = ("FLUSH SLOW LOGS", "FLUSH LOGS", "FLUSH ERROR LOGS, ENGINE LOGS, GENERAL LOGS, SLOW LOGS")
GLOBALS: Final[tuple[dict[str, str | int], ...]] = (
    {"autocommit": 0},
    {"init_connect": "INSERT INTO `{database}`.logins VALUES ()"},
    {"sql_mode": "ANSI,NO_BACKSLASH_ESCAPES", "time_zone": "+08:00"},
    {"sql_select_limit": 1, "sql_safe_updates": 1, "max_execution_time": 1},
    {"wait_timeout": 2, "lock_wait_timeout": 1},
    {"transaction_isolation": "READ-COMMITTED", "completion_type": "CHAIN", "autocommit": 0},
    {"sync_binlog": 0, "sync_relay_log": 10000, "innodb_flush_log_at_trx_commit": 2},
    {"binlog_transaction_compression": 1, "max_binlog_size": 65536},
)
_XA_NUMBERS: Final = itertools.count(1)


@dataclasses.dataclass(frozen=True)
class Began:
    """`took_effect` may be a function, if only the end can tell."""

    whom: str
    detail: str
    took_effect: bool | Callable[[], bool] = True


Steps = Generator[Began | str]


@dataclasses.dataclass(frozen=True)
class Desk:
    """What the DBA works with. `writes`: the journal of their own transactions.

    With `power_cuts`, the DBA leaves the syncing of logs alone: to change it is a known gap."""

    stage: Stage
    writes: Journal
    outsider: OutsideReplica | None
    rebuild: Callable[[str], object]
    power_cuts: bool = False

    def root(self, member: str) -> Connection:
        conn = connect(root_of(self.stage, member), connect_timeout=1.0, timeout=CALL_SECONDS)
        conn.execute("SET SESSION lock_wait_timeout = 2")
        conn.execute(f"USE `{self.stage.database}`")
        return conn

    def run(self, member: str, *statements: str) -> None:
        with self.root(member) as conn:
            for statement in statements:
                conn.execute(statement)

    def everywhere(self, action: Callable[[str], object]) -> list[str]:
        """Do it on all hosts at once, like cron. Returns where it worked."""
        names = data_members(self.stage)
        with ThreadPoolExecutor(len(names)) as pool:
            failures = list(pool.map(lambda name: _failure(lambda: action(name)), names))
        return [name for name, failure in zip(names, failures, strict=True) if not failure]


# --- other people's replicas ---------------------------------------------------------------------------


def outsider(desk: Desk, status: ClusterStatus, draw: float, *, semi_sync: bool = False) -> Steps:
    assert desk.outsider
    source = _primary(status) if draw < 0.8 else _replica(status, draw)
    if source not in _watched(status):
        raise RaftctlError(f"no controller watches {source}")
    try:
        desk.outsider.point_to(source, semi_sync=semi_sync, timeout=CALL_SECONDS)
    except (AssertionError, MySQLError) as error:
        desk.outsider.stop()
        raise RaftctlError(str(error)) from None
    yield Began(source, "connected")
    desk.outsider.stop()


def acking_outsider(desk: Desk, status: ClusterStatus, draw: float) -> Steps:
    return outsider(desk, status, draw, semi_sync=True)


# --- backups and other jobs ----------------------------------------------------------------------------


def backup_lock(desk: Desk, status: ClusterStatus, draw: float) -> Steps:
    member = _anybody(status, draw)
    with desk.root(member) as conn:
        conn.execute("LOCK INSTANCE FOR BACKUP")
        yield Began(member, "LOCK INSTANCE FOR BACKUP")


def read_lock(desk: Desk, status: ClusterStatus, draw: float) -> Steps:
    member = _anybody(status, draw)
    with desk.root(member) as conn:
        if not conn.scalar("SELECT @@GLOBAL.read_only"):
            conn.execute("SET SESSION wait_timeout = %s", (READ_LOCK_SECONDS,))
        conn.execute("FLUSH TABLES WITH READ LOCK")
        yield Began(member, "FLUSH TABLES WITH READ LOCK")


def log_rotation(desk: Desk, _: ClusterStatus, draw: float) -> Steps:
    statement = _pick(FLUSHES, draw)
    done = desk.everywhere(lambda member: desk.run(member, statement))
    yield Began(",".join(done), statement, took_effect=len(done) > 1)


def prepared_xa(desk: Desk, status: ClusterStatus, _: float) -> Steps:
    """An acknowledged XA PREPARE is a promise: whoever is the primary later must be able to commit it."""
    member, number = _primary(status), next(_XA_NUMBERS)
    with desk.root(member) as conn:
        conn.execute(f"XA START '{number}'")
        conn.execute("INSERT INTO prepared VALUES (%s)", (number,))
        conn.execute(f"XA END '{number}'")
        began, error = time.monotonic(), _failure(lambda: conn.execute(f"XA PREPARE '{number}'"))
    desk.writes.write(
        Operation(
            client="dba",
            work=Work.PREPARE,
            member=member,
            began=began,
            ended=time.monotonic(),
            outcome=Outcome.UNKNOWN if error else Outcome.OK,
            number=number,
            error=error,
        )
    )
    yield Began(member, f"XA PREPARE '{number}' {error}", took_effect=not error)
    yield from _until_done(lambda: _commit_prepared(desk))


def _commit_prepared(desk: Desk) -> None:
    """Commit all prepared transactions, like a transaction manager that recovers."""
    with desk.root(_primary(desk.stage.status())) as conn:
        if conn.scalar("SELECT @@GLOBAL.read_only"):  # it may not have applied them yet
            raise RaftctlError("the primary is read-only")
        for row in conn.query("XA RECOVER"):
            conn.execute("XA COMMIT %s", (row["data"],))


def long_ddl(desk: Desk, status: ClusterStatus, draw: float) -> Steps:
    """Copy a table that a report reads for some seconds. So it takes long on the primary, or in a replica's applier."""
    primary, reader, seconds = _primary(status), _anybody(status, draw), _pick(range(3, 13), draw * 100 % 1)
    with desk.root(reader) as report, desk.root(primary) as conn, ThreadPoolExecutor(1) as thread:
        report.execute("SET SESSION wait_timeout = %s", (seconds,))
        report.execute("START TRANSACTION READ ONLY")
        report.query("SELECT id FROM bulk LIMIT 1")
        conn.execute("SET SESSION lock_wait_timeout = %s", (int(DDL_SECONDS),))
        altering = thread.submit(conn.execute, "ALTER TABLE bulk FORCE, ALGORITHM=COPY", timeout=DDL_SECONDS)
        detail = f"ALTER TABLE, while {reader} reads the table for up to {seconds} s"
        yield Began(primary, detail, took_effect=lambda: not altering.exception())
        report.close()
        while not altering.done():
            yield "ALTER TABLE still runs"


def changed_globals(desk: Desk, _: ClusterStatus, draw: float) -> Steps:
    choices = [values for values in GLOBALS if not (desk.power_cuts and "sync_binlog" in values)]
    wanted = {
        name: value.format(database=desk.stage.database) if isinstance(value, str) else value
        for name, value in _pick(choices, draw * 100 % 1).items()
    }
    statement = "SET " + ", ".join(f"GLOBAL {name} = %s" for name in wanted)
    earlier: dict[str, Row] = {}

    def change(member: str) -> None:
        with desk.root(member) as conn:
            (earlier[member],) = conn.query("SELECT " + ", ".join(f"@@GLOBAL.{name}" for name in wanted))
            conn.execute(statement, list(wanted.values()))

    def restore(member: str) -> None:
        with contextlib.suppress(ServerGone), desk.root(member) as conn:
            conn.execute(statement, list(earlier[member].values()))

    done = desk.everywhere(change)
    yield Began(",".join(done), str(wanted), took_effect=bool(done))
    for member in earlier:
        yield from _until_done(lambda member=member: restore(member))


# --- replication changed by hand -----------------------------------------------------------------------


def stopped_applier(desk: Desk, status: ClusterStatus, draw: float) -> Steps:
    member = _replica(status, draw)
    if status.engine == "group":  # MySQL 9 refuses STOP REPLICA on a group's channels
        with desk.root(member) as conn:
            conn.execute("LOCK TABLES appended READ")
            yield Began(member, "LOCK TABLES appended READ")
        return
    applier = "SQL_THREAD FOR CHANNEL ''"
    desk.run(member, f"STOP REPLICA {applier}")
    yield Began(member, f"STOP REPLICA {applier}")
    _failure(lambda: desk.run(member, f"START REPLICA {applier}"))  # it may have been restarted or promoted


def delay(desk: Desk, status: ClusterStatus, draw: float) -> Steps:
    member = _replica(status, draw)

    def set_delay(seconds: int) -> None:
        with desk.root(member) as conn:
            if _channel(conn).get("SQL_Delay", seconds) == seconds:
                return
            if _channel(conn).get("Replica_IO_Running", "No") == "No":
                raise RaftctlError("with both threads stopped, MySQL would discard the relay log")
            _with_applier_stopped(conn, f"CHANGE REPLICATION SOURCE TO SOURCE_DELAY = {seconds} FOR CHANNEL ''")

    error = _failure(lambda: set_delay(3600))
    yield Began(member, f"SOURCE_DELAY = 3600 {error}", took_effect=not error)
    yield from _until_done(lambda: set_delay(0))


def replication_filter(desk: Desk, status: ClusterStatus, draw: float) -> Steps:
    """The member misses rows from now on, until a CLONE replaces its data. That also restarts mysqld."""
    member = _replica(status, draw)
    change = "CHANGE REPLICATION FILTER REPLICATE_WILD_IGNORE_TABLE = ({})"

    def last_clone() -> object:
        with desk.root(member) as conn:
            return conn.scalar("SELECT BEGIN_TIME FROM performance_schema.clone_status WHERE STATE = 'Completed'")

    def is_filtered() -> bool:
        with desk.root(member) as conn:
            rules = "SELECT COUNT(*) FROM performance_schema.replication_applier_global_filters WHERE FILTER_RULE <> ''"
            return bool(conn.scalar(rules))

    def set_filter(rule: str) -> None:
        if is_filtered() != bool(rule):
            with desk.root(member) as conn:
                _with_applier_stopped(conn, change.format(rule))

    def rebuild() -> None:
        if last_clone() in (cloned, None):
            if time.monotonic() > patient_until:
                desk.rebuild(member)
            raise RaftctlError(f"{member} is not rebuilt yet")

    cloned = last_clone()
    error = _failure(lambda: set_filter(f"'{desk.stage.database}.appended'"))
    if error and not _failure(is_filtered) and not is_filtered():
        raise RaftctlError(error)
    yield Began(member, f"ignores the table appended {error}", took_effect=not error)
    yield from _until_done(lambda: set_filter(""))
    patient_until = time.monotonic() + SELF_REPAIR_SECONDS
    while error := _failure(rebuild):
        if desk.stage.status().primary == member:  # the checks of the data tell whether that did harm
            return
        yield error


def _channel(conn: Connection) -> Row:
    return next((row for row in conn.query("SHOW REPLICA STATUS") if not row["Channel_Name"]), {})


def _with_applier_stopped(conn: Connection, statement: str) -> None:
    if _channel(conn).get("Replica_SQL_Running") != "Yes":
        conn.execute(statement)
        return
    conn.execute("STOP REPLICA SQL_THREAD FOR CHANNEL ''")
    try:
        conn.execute(statement)
    finally:
        conn.execute("START REPLICA SQL_THREAD FOR CHANNEL ''")


# --- helpers -------------------------------------------------------------------------------------------


def _failure(action: Callable[[], object]) -> str:
    try:
        action()
    except RaftctlError as error:
        return str(error)
    return ""


def _until_done(action: Callable[[], object]) -> Iterator[str]:
    while error := _failure(action):
        yield error


def _pick[T](choices: Sequence[T], draw: float) -> T:
    if not choices:
        raise RaftctlError("no such member is there")
    return choices[int(draw * len(choices))]


def _watched(status: ClusterStatus) -> list[str]:
    """Return the members whose controller sees its mysqld."""
    return [row.name for row in status.members if row.via == "api" and row.mysql and row.mysql.connections is not None]


def _primary(status: ClusterStatus) -> str:
    return _pick([status.primary] if status.primary else [], 0)


def _replica(status: ClusterStatus, draw: float) -> str:
    return _pick([row.name for row in status.members if row.mysql and row.mysql.replicating_from], draw * 10 % 1)


def _anybody(status: ClusterStatus, draw: float) -> str:
    return _primary(status) if draw < 0.35 else _replica(status, draw)


STEPS: Final[dict[Habit, Callable[[Desk, ClusterStatus, float], Steps]]] = {
    Habit.OUTSIDER: outsider,
    Habit.ACKING_OUTSIDER: acking_outsider,
    Habit.BACKUP_LOCK: backup_lock,
    Habit.READ_LOCK: read_lock,
    Habit.LOG_ROTATION: log_rotation,
    Habit.XA: prepared_xa,
    Habit.LONG_DDL: long_ddl,
    Habit.GLOBALS: changed_globals,
    Habit.STOPPED_APPLIER: stopped_applier,
    Habit.DELAY: delay,
    Habit.FILTER: replication_filter,
}
