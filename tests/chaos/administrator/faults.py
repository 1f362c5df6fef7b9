"""The faults under which the observer watches `status`. None of them says what raftctl should report."""

from __future__ import annotations

import contextlib
import functools
import os
import subprocess
import threading
import time
from collections.abc import Callable
from typing import Final

from raftctl.errors import MySQLError
from raftctl.hosts.services import Unit
from raftctl.mysql.connection.client import Connection
from raftctl.sandbox.base import Target
from tests.chaos.administrator.access import ACCOUNTS
from tests.chaos.administrator.planned_work import planned_work
from tests.chaos.administrator.rows import TABLE
from tests.chaos.administrator.scene import STOP_SECONDS, Fault, Scene
from tests.chaos.administrator.statements import UNLOGGED
from tests.support.as_root import INSTALL_SECOND_FACTOR, WITH_SECOND_FACTOR
from tests.support.mysql_series import install
from tests.support.stage import WAIT_SECONDS
from tests.support.waiting import wait_until

READER: Final = "reader"  # the read replica, which has no vote
ANY_MEMBER: Final = ("primary", "primary", "replica", READER)
ANY_REPLICA: Final = ("replica", READER)
SLOW_COPY_SECONDS: Final = 50.0  # well above the time after which raftctl may report a standstill
FAILING_COPY_SECONDS: Final = 20.0  # what the copy would take if nobody ended it
_JOB_PAUSE_SECONDS: Final = 0.1
_BULK_BYTES: Final = 16_000
_QUEUE_SECONDS: Final = 0.2
_MEASURE_SECONDS: Final = 3.0

# What happens on one replica alone, what the primary does then, and what puts the replica right.
DIVERGENCES: Final = {
    "row-missing": ("DELETE FROM {0}", "UPDATE {0} SET n = 1", "INSERT IGNORE INTO {0} VALUES (1, 0)"),
    "duplicate": ("INSERT INTO {0} VALUES (2, 9)", "INSERT INTO {0} VALUES (2, 0)", "DELETE FROM {0} WHERE n = 9"),
    "table-missing": (
        "DROP TABLE {0}",
        "INSERT INTO {0} VALUES (2, 0)",
        "CREATE TABLE IF NOT EXISTS {0} (id INT PRIMARY KEY, n INT) SELECT 1 id, 0 n",
    ),
}


def faults_of(engine: str) -> list[Fault]:
    partial = functools.partial
    faults = [
        Fault("short:mysqld-killed", partial(_kill, Target.MYSQLD), ANY_MEMBER, is_short=True),
        Fault("short:host-killed", partial(_kill, Target.HOST), ANY_MEMBER, is_short=True),
        Fault("short:host-frozen", _freeze, ANY_MEMBER, is_short=True),
        Fault("short:partition", _cut_off, ANY_MEMBER, is_short=True),
        Fault("short:controller-stopped", _stop_controller, ANY_MEMBER, is_short=True),
        Fault("idle:controller-restarted", _restart_controller, ANY_MEMBER, is_short=True, is_idle=True),
        *(Fault(f"applier:{name}", partial(_break_applier, name), ANY_REPLICA) for name in DIVERGENCES),
        Fault("link:narrow", _narrow_link, ANY_REPLICA),
        Fault("login:refused", _refuse_login, ANY_REPLICA),
        Fault("copy:failing", _failing_copy, ANY_REPLICA),
        Fault("copy:slow", partial(_rebuild, SLOW_COPY_SECONDS), ANY_REPLICA),
        Fault("lock:table", _lock_table, ANY_REPLICA),
        Fault("lock:consistency-after", _lock_with_consistency_after, ("replica",), engine="group", bars_writes=True),
        Fault(
            "upgrade:flush-hosts",
            _half_upgrade,
            ("replicas",),
            lasting=True,
            engine="group",
            needs_old_series=True,
            bars_writes=True,
        ),
        *planned_work(),
    ]
    return [fault for fault in faults if fault.engine in ("", engine)]


# --- faults that end by themselves --------------------------------------------------------------------


def _kill(target: Target, scene: Scene) -> None:
    for member in scene.targets:
        scene.stage.sandbox.kill(member, target, restart=False)
        scene.to_undo(functools.partial(scene.start, member))


def _freeze(scene: Scene) -> None:
    for member in scene.targets:
        scene.stage.sandbox.freeze(member, Target.HOST)
        scene.to_undo(functools.partial(scene.stage.sandbox.thaw, member, Target.HOST))


def _cut_off(scene: Scene) -> None:
    scene.stage.sandbox.partition([scene.targets], one_way=False)
    scene.to_undo(scene.stage.sandbox.heal)


def _stop_controller(scene: Scene) -> None:
    for member in scene.targets:
        scene.stop(member, Unit.CONTROLLER)
        scene.to_undo(functools.partial(scene.start, member))


def _restart_controller(scene: Scene) -> None:
    """The new controller has not seen the last write, and must still know that nothing is missing."""
    for member in scene.targets:
        scene.stage.sandbox.host(member).services.restart(Unit.CONTROLLER, timeout=STOP_SECONDS)


# --- replication that stops or falls behind -----------------------------------------------------------


def _break_applier(divergence: str, scene: Scene) -> None:
    """Half of the time, the person does not know how the rows differ, and only raftctl's commands can help."""
    table = _new_table(scene, "n INT", "0")
    diverge, conflict, repair = (statement.format(table) for statement in DIVERGENCES[divergence])
    is_known = scene.draws("known").random() < 0.5
    for member in scene.targets:
        _write_unlogged(scene, member, diverge)
        if is_known:
            scene.to_undo(functools.partial(_write_unlogged, scene, member, repair))
    with scene.root(scene.primary) as conn:
        conn.execute(conflict)
    scene.say(f"{diverge}; on the primary: {conflict}. The person {'can' if is_known else 'cannot'} undo it")


def _narrow_link(scene: Scene) -> None:
    table = _new_table(scene, "filling BLOB", "''")

    def write(conn: Connection) -> None:
        conn.execute(f"UPDATE {table} SET filling = x'{os.urandom(_BULK_BYTES).hex()}'")

    def logged_bytes(conn: Connection) -> int:
        return sum(row["File_size"] for row in conn.query("SHOW BINARY LOGS"))

    scene.sessions.callback(_start_job(scene, scene.primary, write))
    with scene.root(scene.primary) as conn:
        before, began = logged_bytes(conn), time.monotonic()
        enough = before + 2 * _BULK_BYTES * _MEASURE_SECONDS / _JOB_PAUSE_SECONDS  # a row is logged twice
        after = wait_until(lambda: (now := logged_bytes(conn)) > enough and now, what="bulk", timeout=WAIT_SECONDS)
    _limit_links(scene, (after - before) / (time.monotonic() - began) / 3)


def _refuse_login(scene: Scene) -> None:
    """An account for the replica's own address needs a second factor, and MySQL prefers it to raftctl's."""
    with scene.root(scene.primary) as conn:
        rows = conn.query(f"SELECT DISTINCT user u FROM mysql.user WHERE user REGEXP '{ACCOUNTS['replication']}'")
    addresses = {member: scene.stage.sandbox.layout.member(member).address for member in scene.targets}
    accounts = [f"'{row['u']}'@'{address}'" for row in rows for address in addresses.values()]
    create = "CREATE USER " + ", ".join(f"{account} {WITH_SECOND_FACTOR}" for account in accounts)
    for member in scene.members:
        _write_unlogged(scene, member, INSTALL_SECOND_FACTOR)
        scene.to_undo(functools.partial(_write_unlogged, scene, member, "UNINSTALL PLUGIN auth_socket"))
        _write_unlogged(scene, member, create)
        scene.to_undo(functools.partial(_write_unlogged, scene, member, f"DROP USER IF EXISTS {', '.join(accounts)}"))
    for member in scene.targets:
        scene.restart(member, Unit.MYSQLD)


def _lock_table(scene: Scene) -> None:
    """A dump holds the application's table, until the person ends its session."""
    for member in scene.targets:
        conn = scene.sessions.enter_context(scene.root(member))
        conn.execute(f"LOCK TABLES `{scene.stage.database}`.{TABLE} READ")
        scene.say(f"{member}: session {conn.scalar('SELECT CONNECTION_ID()')} holds the lock")
        scene.to_undo(conn.close)


def _lock_with_consistency_after(scene: Scene) -> None:
    """The writer's session is ended, because it keeps the level with which it began."""
    scene.succeed("config", "set", "group.consistency=AFTER", "--yes")
    scene.sessions.callback(_end_writers_sessions, scene)  # this runs last, when the setting is undone
    scene.sessions.callback(scene.stage.raftctl, "config", "undo", "--yes")
    with scene.root(scene.primary) as conn:
        level = "SELECT @@GLOBAL.group_replication_consistency"
        wait_until(lambda: conn.scalar(level) == "AFTER", what="the new consistency", timeout=WAIT_SECONDS)
    _end_writers_sessions(scene)
    _lock_table(scene)


def _end_writers_sessions(scene: Scene) -> None:
    with contextlib.suppress(MySQLError), scene.root(scene.primary) as conn:
        for row in conn.query(
            "SELECT id FROM information_schema.processlist WHERE user = %s", (scene.stage.login.user,)
        ):
            conn.execute(f"KILL {next(iter(row.values()))}")


def _half_upgrade(scene: Scene) -> None:
    """MySQL 8.0 logs FLUSH HOSTS, and 8.4 no longer knows that statement."""
    for member in scene.targets:
        install(scene.stage.sandbox, member)
        scene.succeed("restart", member, "--yes")
    scene.stage.wait_healthy()
    with scene.root(scene.primary) as conn:
        conn.execute("FLUSH HOSTS")
    scene.say(f"{scene.primary}: FLUSH HOSTS")


# --- copies -------------------------------------------------------------------------------------------


def _rebuild(seconds: float, scene: Scene) -> None:
    """Begin a rebuild over a link on which the copy takes about `seconds`. The person does not wait for its end."""
    files = scene.stage.data_directory(scene.primary)
    size = sum(file.stat().st_size for pattern in ("**/*.ibd", "ibdata*", "undo_*") for file in files.glob(pattern))
    _limit_links(scene, size / seconds)
    for member in scene.targets:
        done = scene.stage.raftctl("member", "rebuild", member, "--yes", "--timeout", "10s")
        scene.say(f"member rebuild {member}: {(done.stdout + done.stderr).strip()}")


def _failing_copy(scene: Scene) -> None:
    """A job that ends long statements, as pt-kill does, also ends each CLONE."""

    def end_copies(conn: Connection) -> None:
        copying = "SELECT pid FROM performance_schema.clone_status WHERE state = 'In Progress'"
        if _is_under_way(conn) and (session := conn.scalar(copying)):
            conn.execute(f"KILL QUERY {session}")

    for member in scene.targets:
        scene.to_undo(stop := _start_job(scene, member, end_copies))
        scene.sessions.callback(stop)
    _rebuild(FAILING_COPY_SECONDS, scene)


def _is_under_way(conn: Connection) -> bool:
    return (conn.scalar("SELECT SUM(data) FROM performance_schema.clone_progress") or 0) > 10 << 20


# --- tools --------------------------------------------------------------------------------------------


def _new_table(scene: Scene, column: str, value: str) -> str:
    """Create a table with one row, wait until the targets have it, and return its name."""
    table = f"`{scene.stage.database}`.t{time.monotonic_ns()}"
    with scene.root(scene.primary) as conn:
        conn.execute(f"CREATE TABLE {table} (id INT PRIMARY KEY, {column})")
        conn.execute(f"INSERT INTO {table} VALUES (1, {value})")
    written = scene.stage.executed(scene.primary)
    wait_until(
        lambda: all(written <= scene.stage.executed(member) for member in scene.targets),
        what="the new table on the replicas",
        timeout=WAIT_SECONDS,
    )
    return table


def _write_unlogged(scene: Scene, member: str, statement: str) -> None:
    with scene.root(member) as conn:
        conn.execute(UNLOGGED)
        scene.write(conn, statement)


def _start_job(scene: Scene, member: str, step: Callable[[Connection], None]) -> Callable[[], None]:
    """Repeat `step` in a session of root, also across restarts of mysqld. Returns the function that ends the job."""
    ended = threading.Event()

    def repeat() -> None:
        while not ended.wait(_JOB_PAUSE_SECONDS):
            with contextlib.suppress(MySQLError), scene.root(member) as conn:
                while not ended.wait(_JOB_PAUSE_SECONDS):
                    step(conn)

    def end() -> None:
        ended.set()
        thread.join(WAIT_SECONDS)

    thread = threading.Thread(target=repeat, name=f"job on {member}", daemon=True)
    thread.start()
    return end


def _limit_links(scene: Scene, bytes_per_second: float) -> None:
    """Limit what each other member can send to a target.

    htb only sorts the packets, and tbf limits them. Its queue is short: a long one would delay every packet by
    seconds, and that is another fault."""
    queue_bytes = max(bytes_per_second * _QUEUE_SECONDS, 70_000)  # the kernel sends up to 64 kB at once
    limit = f"tbf rate {bytes_per_second:.0f}bps burst {max(bytes_per_second / 50, 3000):.0f} limit {queue_bytes:.0f}"
    network = scene.stage.sandbox.layout.network()
    assert network, "limits go only into the sandbox's own namespaces"

    def tc(sender: str, command: str) -> None:
        subprocess.run(("tc", "-n", network.namespace(sender), *command.split()), check=True, timeout=10)

    for sender in (name for name in scene.members if name not in scene.targets):
        tc(sender, "qdisc add dev eth0 root handle 1: htb")
        scene.to_undo(functools.partial(tc, sender, "qdisc del dev eth0 root"))
        for number, target in enumerate(scene.targets, 1):
            tc(sender, f"class add dev eth0 parent 1: classid 1:{number} htb rate 10gbit quantum 1500")
            tc(sender, f"qdisc add dev eth0 parent 1:{number} {limit}")
            match = f"match ip dst {network.address(target)}"
            tc(sender, f"filter add dev eth0 parent 1: protocol ip u32 {match} flowid 1:{number}")
    scene.say(f"the links to {', '.join(scene.targets)} carry {bytes_per_second / 1000:.0f} kB a second")
