"""Large transactions and a replica's catch-up, through the flusher and directly, in turns on one replica.

Nothing else runs meanwhile: no controller, no watchdog and no second replica. In the catch-up the replica only
receives, because an applier is slower than the flusher and would hide it."""

from __future__ import annotations

import re
import time
from pathlib import Path
from typing import Final

from raftctl.hosts.services import Unit
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.replication.flusher_address import PORT
from raftctl.mysql.replication.replica import flusher_in_use, unapplied
from raftctl.sandbox.base import Target
from tests.bench.choices import Choices, in_turn
from tests.bench.clusters import GIVE_UP_SECONDS, System
from tests.bench.results import Samples
from tests.bench.sandboxes import as_root, place
from tests.bench.unmanaged import DATABASE
from tests.support.waiting import wait_until

WAYS: Final = ("flusher", "direct")
TRANSACTION_MEGABYTES: Final = 50
CATCH_UP_MEGABYTES: Final = 1000
_ROWS: Final = TRANSACTION_MEGABYTES * 50  # an update logs a row of 10 kB twice


def bulk(system: System, choices: Choices) -> Samples:
    if system.release:
        return {}
    primary = system.primary
    measured, other = (name for name in system.names if name != primary)
    with (
        as_root(place(system.sandbox, primary).socket) as source,
        as_root(place(system.sandbox, measured).socket) as replica,
    ):
        flusher, direct = wait_until(lambda: flusher_in_use(replica), what="the flusher", timeout=GIVE_UP_SECONDS)
        wait_until(lambda: replica.scalar("SELECT @@GLOBAL.sync_relay_log") != 1, what="group commit")
        ways = dict(zip(WAYS, ((flusher, PORT), direct), strict=True))
        for target in (Target.WATCHDOG, Target.CONTROLLER):
            for name in system.names:
                system.sandbox.kill(name, target, restart=False)
        system.kill_mysqld(other)
        found: Samples = {f"{what} {way}": [] for what in ("large", "catch-up") for way in WAYS}
        turns = [way for number in range(choices.rounds * choices.faults) for way in in_turn(WAYS, number)]
        _prepare(source)
        for way in turns:
            replica.scalar("SELECT WAIT_FOR_EXECUTED_GTID_SET(%s)", (source.scalar("SELECT @@GLOBAL.gtid_executed"),))
            _connect(replica, ways[way])
            source.execute(f"INSERT INTO {DATABASE}.side VALUES ()")  # it returns when the replica acknowledges again
            found[f"large {way}"].append(_large_commit(source))
        replica.scalar("SELECT WAIT_FOR_EXECUTED_GTID_SET(%s)", (source.scalar("SELECT @@GLOBAL.gtid_executed"),))
        replica.execute("STOP REPLICA SQL_THREAD")
        missing = CATCH_UP_MEGABYTES // TRANSACTION_MEGABYTES
        for _ in range(missing):
            _large_commit(source)
        for way in turns:
            _connect(replica, ways[way])  # without an applier, MySQL discards the relay log
            began = time.monotonic()
            wait_until(lambda: unapplied(replica).count() == missing, what="the catch-up", timeout=300, pause_max=0.02)
            found[f"catch-up {way}"].append(time.monotonic() - began)
    pid = system.sandbox.host(measured).services.main_pid(Unit.FLUSHER, timeout=5.0)
    peak = re.search(r"VmHWM:\s+(\d+) kB", Path(f"/proc/{pid}/status").read_text())
    return found | {"flusher_mb": [int(peak[1]) * 1024 / 1e6]}


def _prepare(source: Connection) -> None:
    source.execute(f"CREATE TABLE {DATABASE}.large (id INT AUTO_INCREMENT PRIMARY KEY, n INT, filler BLOB)")
    source.execute("SET SESSION cte_max_recursion_depth = %s", (_ROWS,))
    source.execute(
        f"INSERT INTO {DATABASE}.large (n, filler) WITH RECURSIVE numbers (n) AS"
        f" (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < {_ROWS})"
        " SELECT 0, REPEAT(RANDOM_BYTES(1000), 10) FROM numbers"
    )


def _connect(replica: Connection, address: tuple[str, int]) -> None:
    replica.execute("STOP REPLICA IO_THREAD")
    replica.execute("CHANGE REPLICATION SOURCE TO SOURCE_HOST = %s, SOURCE_PORT = %s", address)
    replica.execute("START REPLICA IO_THREAD")


def _large_commit(source: Connection) -> float:
    source.execute("BEGIN")
    source.execute(f"UPDATE {DATABASE}.large SET n = n + 1")
    began = time.monotonic()
    source.execute("COMMIT")
    return time.monotonic() - began
