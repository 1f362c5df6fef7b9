"""What the cluster's comparisons cost, and how soon they find a difference. One cluster serves all steps."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Callable, Iterator
from typing import Final

from raftctl.checksum.limits import Limits
from raftctl.checksum.run import compare_cluster
from raftctl.hosts.services import Unit
from raftctl.status.model import IssueCode
from tests.bench import sysbench
from tests.bench.backups.on_one_server import MORE_ROWS, ROW_BYTES
from tests.bench.choices import Choices, in_turn
from tests.bench.clusters import System, managed
from tests.bench.footprint import resident_mb
from tests.bench.results import Samples
from tests.bench.unmanaged import DATABASE
from tests.support.backups import as_root, write
from tests.support.sandboxes import mysqld_socket
from tests.support.waiting import wait_until

PERCONA: Final = "pt-table-checksum"
RENUMBERED_ROWS: Final = 100_000
MANY_TABLES: Final = 10_000
WATCH_SECONDS: Final = 20.0
APPLY_SECONDS: Final = 3600.0


def measure(choices: Choices) -> Iterator[Samples]:
    with managed() as system:
        cluster = _Cluster(system)
        yield {"found": [cluster.seconds_to_find() for _ in range(choices.faults)]}
        for share, key in ((0.1, "memory tenth"), (1.0, "memory all")):
            cluster.fill(share * min(choices.gigabytes))
            yield {key: [cluster.peak_megabytes()]}
        for number in range(choices.rounds):
            for key in in_turn(("tps with", "tps without"), number):
                yield {key: [cluster.tps(choices.seconds, compares=key == "tps with")]}
        cluster.compare(None)
        tools = {"seconds raftctl": cluster.with_raftctl, "seconds percona": cluster.with_percona}
        for number in range(choices.faults):
            for key in in_turn(tuple(tools), number):
                yield {key: [_seconds(tools[key])]}
        cluster.add_tables()
        yield {"memory tables": [cluster.peak_megabytes("many")]}


def _seconds(work: Callable[[], None]) -> float:
    began = time.monotonic()
    work()
    return time.monotonic() - began


class _Cluster:
    def __init__(self, system: System) -> None:
        assert system.stage
        self._system, self._stage, self._primary = system, system.stage, system.primary
        self._rows = sysbench.ROWS
        sysbench.prepare(system.endpoint(self._primary))
        self._write(
            "CREATE DATABASE t",
            "CREATE DATABASE many",
            "CREATE TABLE t.numbers (id INT PRIMARY KEY)",
            f"INSERT INTO t.numbers SELECT id FROM {DATABASE}.sbtest1",
        )

    def _write(self, *statements: str) -> None:
        """Return once every member has applied them."""
        write(self._stage, *statements)
        wanted = self._stage.executed(self._primary)
        for name in self._system.names:
            wait_until(lambda m=name: wanted <= self._stage.executed(m), what="the catch-up", timeout=APPLY_SECONDS)

    def compare(self, database: str | None) -> None:
        """Let the cluster compare this database again and again. None: nothing."""
        others = ",".join({DATABASE, "t", "many", "percona"} - {database})
        schedule = "2s" if database else "never"
        self._system.run("config", "set", f"checksum.schedule={schedule}", f"checksum.ignore={others}", "--yes")

    def seconds_to_find(self) -> float:
        """Only the last two rows get other numbers on the replicas, so the whole table must be read."""
        stage = self._stage
        self._system.run("pause", "--yes")  # no rebuild follows
        fill = ["INSERT INTO t.people SELECT HEX(RANDOM_BYTES(50)) FROM t.numbers"] * (RENUMBERED_ROWS // sysbench.ROWS)
        self._write("CREATE TABLE t.people (name CHAR(100))", *fill)
        with as_root(stage, self._primary) as slow:
            slow.execute("BEGIN")
            slow.execute("INSERT INTO t.people VALUES ('ann')")
            self._write("INSERT INTO t.people VALUES ('bob')")
            slow.execute("COMMIT")
        self._write("ALTER TABLE t.people ADD id INT AUTO_INCREMENT PRIMARY KEY")
        began = time.monotonic()
        stage.wait(lambda now: IssueCode.DATA_DIFFERS in {one.code for one in now.issues}, "it is found", APPLY_SECONDS)
        seconds = time.monotonic() - began
        self._write("DROP TABLE t.people")
        stage.wait(lambda now: not now.comparison.differing, "the finding ends")
        self._system.run("resume", "--yes")
        return seconds

    def fill(self, gigabytes: float) -> None:
        self.compare(None)
        steps = range(self._rows, int(gigabytes * 1e9 / ROW_BYTES / sysbench.TABLES), sysbench.ROWS)
        for number in range(1, sysbench.TABLES + 1):
            self._write(*(MORE_ROWS.format(table=f"{DATABASE}.sbtest{number}", rows=at) for at in steps))
        self._rows += len(steps) * sysbench.ROWS

    def add_tables(self) -> None:
        self._write(*(f"CREATE TABLE many.t{number} (id INT PRIMARY KEY)" for number in range(MANY_TABLES)))

    def peak_megabytes(self, database: str = DATABASE) -> float:
        """Of the primary's controller, while it compares."""
        self.compare(database)
        pid = self._system.sandbox.host(self._primary).services.main_pid(Unit.CONTROLLER, timeout=5.0)
        ends, peak = time.monotonic() + WATCH_SECONDS, 0.0
        while time.monotonic() < ends:
            peak = max(peak, resident_mb(pid))
            time.sleep(0.1)
        return peak

    def tps(self, seconds: int, *, compares: bool) -> float:
        self._write()
        self.compare(DATABASE if compares else None)
        time.sleep(3.0)  # until a round has begun or ended
        login = self._system.endpoint(self._primary)
        tps = sysbench.run(login, "oltp_read_write", clients=16, seconds=seconds, rows=self._rows).tps
        assert not self._stage.status().comparison.differing, "equal rows were called different"
        return tps

    def with_raftctl(self) -> None:
        report = compare_cluster(self._stage.cluster, [DATABASE], [], Limits(rests=False), lambda *_: None)
        assert report.result == "equal", report

    def with_percona(self) -> None:
        """It does not look for the replicas here, and so never waits for them. They have ended when they caught up."""
        options = ["--no-version-check", "--no-check-binlog-format", "--recursion-method=none"]
        options.append("--set-vars=explain_format=TRADITIONAL")  # or it takes each table as one chunk
        login = f"u=root,S={mysqld_socket(self._system.sandbox, self._primary)}"
        subprocess.run([PERCONA, *options, f"--databases={DATABASE}", login], timeout=APPLY_SECONDS, check=True)
        self._write()
