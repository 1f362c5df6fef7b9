"""What is drawn: steps that plant rows, and commands, faults and errors. No step has an expected result."""

from __future__ import annotations

import contextlib
import datetime as dt
import itertools
import random
import threading
import time
from collections.abc import Callable, Iterator
from typing import Final

from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.errors import ReadOnly
from tests.chaos.planted.ledger import BY_REPLACING, Origin
from tests.chaos.planted.life import ENGINES, PATIENCE_SECONDS, Life
from tests.chaos.planted.site import TABLE, Stuck, soon
from tests.support.outside_source import OutsideSource, outside_source

Step = Callable[[Life], None]

ROUNDS: Final = 6
EVENT_SECONDS: Final = 40.0  # for what a step provokes; if it does not come, the step only has less effect
_COLUMNS: Final = "(marker VARCHAR(32) PRIMARY KEY, address VARCHAR(32) UNIQUE)"
CREATE_TABLE: Final = f"CREATE TABLE IF NOT EXISTS {TABLE} {_COLUMNS}"
_EXECUTED: Final = "SELECT @@GLOBAL.gtid_executed"
_UNLOGGED: Final = "SET sql_log_bin = 0"


def _markers(life: Life, count: int) -> tuple[list[str], str]:
    """Return new markers, and the end of an INSERT with them."""
    markers = [life.site.ledger.new_marker() for _ in range(count)]
    return markers, "(marker) VALUES " + ", ".join(f"('{marker}')" for marker in markers)


def _meanwhile(life: Life, *, replaced: str = "") -> contextlib.AbstractContextManager[None]:
    """Half of the time, the application writes to tables outside InnoDB during the block."""
    is_busy = life.draws.random() < 0.5 and not life.is_group
    return life.writing_other_engines(replaced=replaced) if is_busy else contextlib.nullcontext()


# --- a DBA writes to one member ---------------------------------------------------------------------


def _force(conn: Connection, *statements: str) -> None:
    """Run them with super_read_only off. The controller may turn it on again between any two."""
    was_on = conn.scalar("SELECT @@GLOBAL.super_read_only")
    for statement in statements:
        for tries_left in reversed(range(5)):
            conn.execute("SET GLOBAL super_read_only = OFF" if was_on else "DO 0")
            try:
                conn.execute(statement)
                break
            except ReadOnly:
                if not tries_left:
                    raise
    conn.execute("SET GLOBAL super_read_only = ON" if was_on else "DO 0")


@contextlib.contextmanager
def _by_hand(life: Life, member: str, *, is_logged: bool) -> Iterator[Connection]:
    """Yield root's session on a member, whose controller is stopped half of the time.

    A group would replicate a logged write, so the member leaves it first. Its controller would rejoin at once."""
    leaves = is_logged and life.is_group
    is_unwatched = (life.draws.random() < 0.5 and member != life.primary) or leaves
    life.focus = member
    life.tampered.add(member)
    life.say(f"root writes to {member}")
    if is_unwatched:
        life.host("stop", member, "controller")
    try:
        with life.site.root(member) as conn:
            if leaves:
                conn.execute("STOP GROUP_REPLICATION")
            yield conn
    finally:
        if is_unwatched:
            life.host("start", member, "controller")


def _plant_unlogged(life: Life, conn: Connection, member: str) -> None:
    table, engine = f"app.{life.new_name('unlogged')}", life.draws.choice(("InnoDB", "InnoDB", *ENGINES))
    markers, values = _markers(life, 5)
    conn.execute(_UNLOGGED)
    _force(conn, f"CREATE TABLE {table} (marker VARCHAR(32) NOT NULL) ENGINE={engine}", f"INSERT INTO {table} {values}")
    conn.execute(f"FLUSH LOCAL TABLES {table}")
    life.site.ledger.plant(markers, Origin.UNLOGGED, engine, member)


def _plant_errant(life: Life, conn: Connection, member: str, address: str) -> None:
    marker = life.site.ledger.new_marker()
    _force(conn, f"INSERT INTO {TABLE} VALUES ('{marker}', '{address}')")
    life.site.ledger.plant([marker], Origin.ERRANT, member=member)


def _purge(life: Life, member: str) -> None:
    ledger, life.has_purged = life.site.ledger, True
    ledger.change([marker for marker, row in ledger.of(Origin.ERRANT).items() if row.member == member], Origin.PURGED)
    with life.site.root(member) as conn:
        conn.execute("FLUSH LOCAL BINARY LOGS")
        newest = conn.query("SHOW BINARY LOGS")[-1]["Log_name"]
        # MySQL keeps a file until each reader has left it.
        soon(lambda: [conn.execute(f"PURGE BINARY LOGS TO '{newest}'"), conn.query("SHOW BINARY LOGS")][1][1:] == [], 5)


def other_engines(life: Life) -> None:
    """The application fills MyISAM, CSV and ARCHIVE tables. A group can only convert tables that have rows."""
    site = life.site
    if not life.is_group:
        with life.writing_other_engines():
            soon(lambda: sum(row.step == site.ledger.step for row in site.ledger.rows.copy().values()) > 40, 20)
        return
    for engine in ENGINES:
        table, (markers, values) = f"app.{life.new_name(engine.lower())}", _markers(life, 10)
        create = f"CREATE TABLE {table} (marker VARCHAR(32) PRIMARY KEY)"
        convert = f"ALTER TABLE {table} DROP PRIMARY KEY, ENGINE={engine}"
        site.sql(life.primary, create, f"INSERT INTO {table} {values}", convert, f"FLUSH TABLES {table}")
        site.ledger.plant(markers, Origin.ACKNOWLEDGED, engine)


def unlogged(life: Life) -> None:
    """A table that only one member has."""
    member = life.primary if life.draws.random() < 0.2 else life.a_replica()
    with _by_hand(life, member, is_logged=False) as conn:
        _plant_unlogged(life, conn, member)


def errant(life: Life) -> None:
    """A logged row on a replica, perhaps with an unlogged table. Its binary log may then be purged."""
    member, with_table, is_purged = life.a_replica(), life.draws.random() < 0.6, life.draws.random() < 0.3
    with _by_hand(life, member, is_logged=True) as conn:
        _plant_errant(life, conn, member, life.site.ledger.new_marker())
        if with_table:
            _plant_unlogged(life, conn, member)
        if is_purged:
            _purge(life, member)


# --- faults -----------------------------------------------------------------------------------------


def conflict(life: Life) -> None:
    """An errant row has a key that the application then uses, so the replica cannot go on."""
    member, address, marker = life.a_replica(), life.site.ledger.new_marker(), life.site.ledger.new_marker()
    with _meanwhile(life, replaced=member):
        with _by_hand(life, member, is_logged=True) as conn:
            _plant_errant(life, conn, member, address)
        life.site.sql(life.primary, f"INSERT INTO {TABLE} VALUES ('{marker}', '{address}')")
        life.site.ledger.plant([marker], Origin.ACKNOWLEDGED)
        soon(lambda: life.applier_fails(member), 5)
        life.site.look()


def purged_logs(life: Life) -> None:
    """A replica is off while the others purge their archived binary logs."""
    member = life.a_replica()
    with _meanwhile(life, replaced=member):
        life.host("stop", member)
        try:
            soon(life.site.write, EVENT_SECONDS)
            with life.application.resting:
                life.command("backup", "find", "--last=1", "--timeout=1m")  # it waits for the archive
                for other in life.site.members:
                    if other != member:
                        _purge(life, other)
        finally:
            life.host("start", member)


def _crash_primary(life: Life, after_kill: Callable[[], object] = lambda: None) -> None:
    old, part = life.primary, life.draws.choice(("host", "host", "mysqld"))
    life.host("kill", old, part)
    after_kill()
    life.effects["failover"] += soon(lambda: life.site.write()[0] != old or part == "mysqld", EVENT_SECONDS)
    life.host("start", old)
    life.focus = life.focus if life.draws.random() < 0.5 else old


def crash(life: Life) -> None:
    """The primary's host or mysqld is killed."""
    _crash_primary(life)


def replica_crash(life: Life) -> None:
    """A replica's host is killed."""
    life.host("kill", member := life.a_replica())
    life.host("start", member)


def relay_logs(life: Life) -> None:
    """The primary is killed while the replicas have its last rows only in their relay logs."""
    with contextlib.ExitStack() as locks:
        for member in life.replicas:
            locks.enter_context(life.site.root(member)).execute(f"LOCK TABLES {TABLE} READ")
        for _ in range(20):
            life.site.write()
        _crash_primary(life, locks.close)


# --- commands ---------------------------------------------------------------------------------------


def switchover(life: Life) -> None:
    """`switchover`."""
    with _meanwhile(life):
        life.command("switchover", "--to", life.a_replica(), "--yes", tries=2)


def rebuild(life: Life) -> None:
    """`member rebuild`."""
    member = life.a_replica()
    with _meanwhile(life, replaced=member):
        life.rebuild(member)


def remove_and_add(life: Life) -> None:
    """`member remove` and `member add`. If the host has rows of its own, the DBA gives up those in its tables."""
    member = life.a_replica()
    with _meanwhile(life, replaced=member):
        life.command("member", "remove", member, "--yes", tries=2)
        if life.command("member", "add", member, "--yes", tries=2):
            return
        life.accept(member, BY_REPLACING)
        if not life.command("member", "add", member, "--force-rebuild", member, "--yes", tries=3):
            life.command("member", "rejoin", member, "--yes")


def _back_up(life: Life, *flags: str) -> None:
    life.has_purged &= not life.command("backup", "create", *flags, tries=2)


def backup(life: Life) -> None:
    """`backup create`, perhaps with a verification."""
    with _meanwhile(life):
        _back_up(life, *life.draws.choice(((), ("--verify",))))


def restore(life: Life) -> None:
    """`restore` of the cluster: to the newest point, or to undo a DROP TABLE and the writes after it."""
    site, point = life.site, life.draws.choice(("--latest", "--before-gtid", "--to-time"))
    if life.draws.random() < 0.6 or life.has_purged:
        backup(life)
        life.settle()
    if life.has_purged:  # the confirmation would name the loss of all that follows the gap in the archive
        return
    with life.application.resting:
        site.sql(life.primary, f"CREATE TABLE {(table := 'app.' + life.new_name('dropped'))} (id INT PRIMARY KEY)")
        time.sleep(1)  # the cluster's time may differ a little from this machine's
        moment, before = dt.datetime.now(dt.UTC), GTIDSet.parse(site.sql(life.primary, _EXECUTED))
        time.sleep(1)
        drop = GTIDSet.parse(site.sql(life.primary, f"DROP TABLE {table}", _EXECUTED)) - before
        later = [site.write()[1] for _ in range(5)]
        flag = {"--before-gtid": f"{point}={drop}", "--to-time": f"{point}={moment.isoformat()}"}.get(point, point)
        site.ledger.change(later if point != "--latest" else (), Origin.UNDONE)
        for member in site.members:
            life.accept(member, BY_REPLACING)
        life.command("restore", flag, "--yes", tries=2)


def source(life: Life) -> None:
    """An outside source is destroyed while a lock or an error holds up its backlog. Then comes `source remove`."""
    site, database = life.site, life.new_name("outside")
    table, ending = f"{database}.t", life.draws.choice((None, None, switchover, crash))
    with outside_source(site.stage.sandbox) as outside, contextlib.ExitStack() as lock:
        markers, values = _markers(life, 5)
        outside.sql(f"CREATE DATABASE {database}", f"CREATE TABLE {table} {_COLUMNS}", f"INSERT INTO {table} {values}")
        wrong = outside.defaults_file.with_name("wrong.cnf")
        wrong.touch(0o600)
        wrong.write_text(f"{outside.defaults_file.read_text()}password={site.ledger.new_marker()}\n")
        for login in (wrong, outside.defaults_file):
            life.command("source", "add", database, f"--defaults-file={login}", f"--database={database}", "--yes")
        try:
            if soon(lambda: site.sql(life.primary, f"SELECT COUNT(*) FROM {table}"), EVENT_SECONDS):
                _plant_backlog(life, outside, table, lock)
                site.ledger.plant(markers, Origin.BACKLOG)
            outside.server.kill()
            # The lock ends while the next command runs, because raftctl may wait for the backlog.
            lock.callback((timer := threading.Timer(life.draws.uniform(2, 10), lock.pop_all().close)).join)
            timer.start()
            if ending:
                ending(life)
                life.settle()
        finally:
            _remove_source(life, database)


def _plant_backlog(life: Life, outside: OutsideSource, table: str, lock: contextlib.ExitStack) -> None:
    site, is_error = life.site, life.draws.random() < 0.5
    if is_error:
        address = site.ledger.new_marker()
        site.sql(life.primary, f"INSERT INTO {table} VALUES ('{site.ledger.new_marker()}', '{address}')")
        outside.sql(f"INSERT INTO {table} VALUES ('{site.ledger.new_marker()}', '{address}')")
    else:
        lock.enter_context(site.root(life.primary)).execute(f"LOCK TABLES {table} READ")
    rows = [_markers(life, 1) for _ in range(300)]
    outside.sql(*(f"INSERT INTO {table} {values}" for _, values in rows))
    is_received = (
        f"SELECT MAX(GTID_SUBSET('{outside.sql(_EXECUTED + ' AS gtids')[0]['gtids']}', CONCAT(received_transaction_set,"
        " ',', @@GLOBAL.gtid_executed))) FROM performance_schema.replication_connection_status"
    )
    if soon(lambda: site.sql(life.primary, is_received), EVENT_SECONDS):
        site.ledger.plant((markers[0] for markers, _ in rows), Origin.BACKLOG, member=life.primary)
        life.say(f"{life.primary} has a backlog behind {'an error' if is_error else 'a lock'}")
    if is_error:
        _show_error(life, life.primary)
        life.command("source", "cutover", table.partition(".")[0], "--dry-run")


def _remove_source(life: Life, name: str) -> None:
    def is_removed() -> bool:
        sources = life.site.status().get("sources", [{"name": name}])
        return all(one["name"] != name for one in sources) or life.command("source", "remove", name, "--yes", tries=2)

    if not soon(is_removed, PATIENCE_SECONDS):
        raise Stuck(f"the source {name} cannot be removed")


# --- errors whose texts quote a value ---------------------------------------------------------------


def _show_error(life: Life, member: str) -> None:
    """Let the error stand until a notification has had time to tell of it."""
    told = len(life.site.messages())
    if soon(lambda: life.applier_fails(member), EVENT_SECONDS):
        life.effects["applier error"] += 1
        life.site.look_closely()
        soon(lambda: len(life.site.messages()) > told, EVENT_SECONDS)


def _collide(life: Life, *, own: str, replicated: str, cure: str) -> None:
    """A statement of the primary fails on a replica, until the DBA undoes his own."""
    member = life.a_replica()
    with _by_hand(life, member, is_logged=False) as conn:
        _force(conn, _UNLOGGED, own)
    try:
        life.site.sql(life.primary, replicated)
        _show_error(life, member)
    finally:
        with contextlib.suppress(MySQLError), life.site.root(member) as conn:  # a group rebuilds the member
            _force(conn, _UNLOGGED, cure)
            conn.execute("DO 0" if life.is_group else "START REPLICA SQL_THREAD FOR CHANNEL ''")


def duplicate_key(life: Life) -> None:
    """An applier stops at a duplicate key."""
    own, other, address = (life.site.ledger.new_marker() for _ in range(3))
    _collide(
        life,
        own=f"INSERT INTO {TABLE} VALUES ('{own}', '{address}')",
        replicated=f"INSERT INTO {TABLE} VALUES ('{other}', '{address}')",
        cure=f"DELETE FROM {TABLE} WHERE marker = '{own}'",
    )
    life.site.ledger.plant([other], Origin.ACKNOWLEDGED)


def failing_statement(life: Life) -> None:
    """An applier stops at a statement with a password's hash."""
    user, marker = life.new_name("user"), life.site.ledger.new_marker()
    create = f"CREATE USER {user} IDENTIFIED WITH caching_sha2_password AS '$A$005${marker:s<20}{marker:h<43}'"
    _collide(life, own=f"CREATE USER {user}", replicated=create, cure=f"DROP USER {user}")


def failing_replay(life: Life) -> None:
    """A duplicate is deleted on all members, unlogged. The replay of the archive then fails at a new unique key."""
    site, table, address = life.site, f"app.{life.new_name('twice')}", life.site.ledger.new_marker()
    create = f"CREATE TABLE {table} (id INT PRIMARY KEY, address VARCHAR(32))"
    site.sql(life.primary, create, f"INSERT INTO {table} VALUES (1, '{address}'), (2, '{address}')")
    life.settle()
    life.tampered.update(site.members)
    for member in site.members:
        with site.root(member) as conn:
            _force(conn, _UNLOGGED, f"DELETE FROM {table} WHERE id = 2")
    site.sql(life.primary, f"ALTER TABLE {table} ADD UNIQUE (address)")
    life.command("backup", "find", "--table", table)  # it waits for the archive
    with life.application.resting:
        for member in site.members:
            life.accept(member, BY_REPLACING)
        commands = [("backup", "verify"), ("backup", "create", "--verify"), ("restore", "--latest", "--yes")]
        life.command(*life.draws.choice(commands[: 2 if life.has_purged else 3]))
    life.command("backup", "list")
    site.program.run("status", "--all", as_viewer=True)
    life.has_purged = True  # a restore needs a new base backup, as after a gap


PLANTINGS: Final = (other_engines, unlogged, errant, errant)
UPHEAVALS: Final = (
    *(conflict, conflict, purged_logs, purged_logs, crash, crash, replica_crash, relay_logs),
    *(switchover, rebuild, remove_and_add, remove_and_add, backup, restore, restore, source, source),
    *(duplicate_key, failing_statement, failing_replay),
)
STEPS: Final = {step.__name__: step for step in (*PLANTINGS, *UPHEAVALS)}


def drawn(seed: int) -> list[str]:
    """Return the steps of a life. Each round has a planting and two upheavals, both from shuffled decks."""
    draws = random.Random(f"{seed}/steps")

    def deck(steps: tuple[Step, ...]) -> Iterator[Step]:
        return itertools.chain.from_iterable(draws.sample(steps, len(steps)) for _ in itertools.count())

    plantings, upheavals = deck(PLANTINGS), deck(UPHEAVALS)
    return [next(one).__name__ for _ in range(ROUNDS) for one in (plantings, upheavals, upheavals)]
