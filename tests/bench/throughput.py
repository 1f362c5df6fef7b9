"""sysbench on clusters that take turns: transactions per second, p99 latency and replica lag.

All clusters start once. Those whose turn it is not are frozen. Otherwise plain semi-sync would pay for the idle
controllers of the others, and each cluster for the dirty pages of the one before it."""

from __future__ import annotations

import contextlib
import itertools
import os
import signal
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from raftctl.errors import MySQLError
from raftctl.hosts.services import Unit
from raftctl.mysql.connection.client import Connection, connect
from raftctl.mysql.replication.replica import flusher_in_use
from raftctl.sandbox.base import Target
from raftctl.sandbox.slow_disk import SlowDisk
from tests.bench import sysbench
from tests.bench.choices import DISKS, Choices, in_turn
from tests.bench.clusters import GIVE_UP_SECONDS, START, System, managed
from tests.bench.results import Cell, Run, Samples
from tests.bench.sandboxes import as_root, place
from tests.bench.slow_disk import slow_disk
from tests.bench.unmanaged import DATABASE
from tests.support.flushers import THROUGH_FLUSHER, wait_for_way
from tests.support.waiting import wait_until

WARM_UP_TRANSACTIONS: Final = 50
SHOWN_VARIABLES: Final = (
    "sync_binlog",
    "innodb_flush_log_at_trx_commit",
    "sync_relay_log",
    "replica_parallel_workers",
    "rpl_semi_sync_source_wait_point",
    "rpl_semi_sync_source_wait_for_replica_count",
)
_LAG_MICROSECONDS: Final = """
SELECT MAX(TIMESTAMPDIFF(MICROSECOND, LAST_APPLIED_TRANSACTION_ORIGINAL_COMMIT_TIMESTAMP,
                         LAST_APPLIED_TRANSACTION_END_APPLY_TIMESTAMP))
  FROM performance_schema.replication_applier_status_by_worker
 WHERE LAST_APPLIED_TRANSACTION_ORIGINAL_COMMIT_TIMESTAMP >= %s"""


class Contender:
    """A cluster with sysbench's tables. `options`: further variables of mysqld to show among its settings."""

    def __init__(self, system: System, disk: SlowDisk, options: Sequence[str] = ()) -> None:
        self._system, self._disk, self._variables = system, disk, (*SHOWN_VARIABLES, *options)
        self._primary = system.primary
        self._replicas = [name for name in system.names if name != self._primary]
        self._endpoint = system.endpoint(self._primary)
        self._mysqlds = system.pids(Unit.MYSQLD)
        assert all(map(disk.controls, self._mysqlds)), "a mysqld has not loaded the library for the slow disk"
        sysbench.prepare(self._endpoint)
        self._catch_up()
        if system.stage and system.stage.status().durability.acknowledge_from == "disk":
            wait_for_way(system.stage, self._replicas, THROUGH_FLUSHER)
            assert all(map(disk.controls, system.pids(Unit.FLUSHER))), "a flusher has not loaded that library"
        self.settings = self._settings()
        if system.stage:  # a primary that was frozen must not be replaced
            done = system.stage.raftctl("pause", "--reason", "benchmark", "--yes")
            assert done.returncode == 0, done.stderr
        self._freeze()

    @contextlib.contextmanager
    def awake(self, workload: str) -> Iterator[None]:
        for pid in self._mysqlds:  # first, so that no controller finds its mysqld silent
            os.kill(pid, signal.SIGCONT)
        for name in self._system.names:
            self._system.sandbox.thaw(name, Target.HOST)
        try:
            self._warm_up(workload)
        except RuntimeError:  # the lease has run out meanwhile, and the watchdog's fence may come late
            self._warm_up(workload)
        yield
        assert self._system.pids(Unit.MYSQLD) == self._mysqlds, "a mysqld has restarted"
        assert self._settings() == self.settings, "a setting has changed"
        self._freeze()

    def measure(self, cell: Cell, seconds: int) -> Samples:
        """The lag is that of the last transactions on the slower replica, from their commit until they are applied."""
        with self._root(self._primary) as conn:
            began, unacknowledged = str(conn.scalar("SELECT NOW(6)")), _semi_sync(conn, "no_tx")
            calls = self._disk.delayed_calls
            self._disk.add(DISKS[cell.disk])
            report = sysbench.run(self._endpoint, cell.workload, clients=cell.clients, seconds=seconds)
            self._catch_up()
            self._disk.add(0)
            assert _semi_sync(conn, "no_tx") == unacknowledged, "commits did not wait for a replica"
        if DISKS[cell.disk]:  # at best, all clients share one fsync
            assert self._disk.delayed_calls - calls >= report.transactions / cell.clients, "fsync was not delayed"
        lags = []
        for name in self._replicas:
            with self._root(name) as conn:
                lags.append(conn.scalar(_LAG_MICROSECONDS, (began,)) / 1000)
        return {cell.key("tps"): [report.tps], cell.key("p99"): [report.p99_ms], cell.key("lag"): [max(lags)]}

    def _root(self, name: str) -> Connection:
        return as_root(place(self._system.sandbox, name).socket)

    def _freeze(self) -> None:
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda name: self._system.sandbox.freeze(name, Target.HOST), self._system.names))

    def _warm_up(self, workload: str) -> None:
        wait_until(self._is_ready, what="the cluster to work again", timeout=GIVE_UP_SECONDS, pause_max=0.1)
        sysbench.run(self._endpoint, workload, clients=8, seconds=1, transactions=WARM_UP_TRANSACTIONS)
        self._catch_up()

    def _is_ready(self) -> bool:
        if stage := self._system.stage:
            status = stage.status()
            if status.primary != self._primary or any(issue.code != "paused" for issue in status.issues):
                return False
        with contextlib.suppress(MySQLError), connect(self._endpoint) as client, self._root(self._primary) as root:
            client.execute(f"INSERT INTO {DATABASE}.side VALUES ()")
            return _semi_sync(root, "clients") >= len(self._replicas) and self._settings() == self.settings
        return False

    def _catch_up(self) -> None:
        with self._root(self._primary) as conn:
            executed = conn.scalar("SELECT @@GLOBAL.gtid_executed")
        for name in self._replicas:
            with self._root(name) as conn:
                is_late = conn.scalar("SELECT WAIT_FOR_EXECUTED_GTID_SET(%s, %s)", (executed, GIVE_UP_SECONDS))
                assert not is_late, f"{name} does not catch up"

    def _settings(self) -> dict[str, str]:
        """Return what is in force on the replicas. Where they differ, both values."""
        found: dict[str, set[str]] = {}
        for name in self._replicas:
            with self._root(name) as conn:
                for variable in self._variables:
                    for row in conn.query("SHOW GLOBAL VARIABLES WHERE Variable_name = %s", (variable,)):
                        found.setdefault(variable, set()).add(row["Value"])
                tls = conn.scalar("SELECT SSL_ALLOWED FROM performance_schema.replication_connection_configuration")
                found.setdefault("SOURCE_SSL", set()).add(tls)
                found.setdefault("flusher", set()).add("YES" if flusher_in_use(conn) else "NO")
        return {variable: " / ".join(sorted(values)) for variable, values in found.items()}


def _semi_sync(conn: Connection, counter: str) -> int:
    return int(conn.query("SHOW GLOBAL STATUS LIKE %s", (f"Rpl_semi_sync_source_{counter}",))[0]["Value"])


def _start(options: Mapping[str, str]) -> contextlib.AbstractContextManager[System]:
    """Start a candidate. One of its options may be raftctl's `acknowledge_from`."""
    of_mysqld = dict(options)
    mode = of_mysqld.pop("acknowledge_from", None)
    return managed(*([f"acknowledge_from={mode}"] if mode else []), options=of_mysqld)


def measure(systems: Sequence[str], choices: Choices, run: Run) -> Iterator[tuple[str, Samples]]:
    """Yield the samples with their system. Stores the settings of each system in `run`."""
    names = [*systems, *choices.candidates]
    shown = list(dict.fromkeys(option for options in choices.candidates.values() for option in options))
    with slow_disk() as disk, contextlib.ExitStack() as stack:

        def start(name: str) -> Contender:
            starting = _start(choices.candidates[name]) if name in choices.candidates else START[name]()
            return Contender(stack.enter_context(starting), disk, shown)

        contenders = {name: start(name) for name in names}
        run.settings.update({name: contender.settings for name, contender in contenders.items()})
        kinds = list(itertools.product(choices.workloads, choices.disks))
        turns = range(choices.rounds * choices.turns)
        for number, (offset, (workload, kind)) in itertools.product(turns, enumerate(kinds)):
            for name in in_turn(names, number + offset):
                with contenders[name].awake(workload):
                    for clients in choices.clients:
                        yield name, contenders[name].measure(Cell(workload, kind, clients), choices.seconds)
