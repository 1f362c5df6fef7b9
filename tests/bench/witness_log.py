"""What a witness that stands in costs a pair: throughput, the time of a recovery, and the witness's memory.

Each round has new clusters, one after the other. What is compared within a cluster changes its order each round."""

from __future__ import annotations

import contextlib
import itertools
import time
from collections.abc import Callable, Collection, Iterator
from typing import Final

from raftctl.cluster.events import Event
from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import MySQLError
from raftctl.hosts.services import Unit
from raftctl.mysql.connection.client import connect
from raftctl.sandbox.base import Target
from tests.bench import names, sysbench
from tests.bench.choices import DISKS, Choices, in_turn
from tests.bench.clusters import GIVE_UP_SECONDS, PATIENCE_SECONDS, START, System
from tests.bench.footprint import resident_mb
from tests.bench.results import Cell, Samples
from tests.bench.unmanaged import DATABASE
from tests.support.flushers import THROUGH_FLUSHER, wait_for_way
from tests.support.waiting import wait_until

WORKLOAD: Final = "oltp_write_only"
WITNESS: Final = "w1"
APPLY_SECONDS: Final = 3600.0
LOOK_SECONDS: Final = 0.25
# Random bytes do not shrink, so the witness's log is as large as the rows: 100 kB for each transaction.
_FILL: Final = f"INSERT INTO {DATABASE}.large (filler) VALUES {', '.join(['(RANDOM_BYTES(1000))'] * 100)}"
_FILLS_PER_MEGABYTE: Final = 10


def measure(systems: Collection[str], choices: Choices) -> Iterator[tuple[str, Samples]]:
    for number in range(choices.rounds):
        for name in in_turn(list(systems), number):
            with START[name]() as system:
                yield name, {"witness_mb": [_idle_megabytes(system, choices)]}
                if system.release is None:
                    found = _Pair(system, choices).measure(number, stands_in=name == names.TWO)
                    yield from ((name, samples) for samples in found)


def _idle_megabytes(system: System, choices: Choices) -> float:
    time.sleep(choices.idle_seconds)
    return resident_mb(system.sandbox.host(WITNESS).services.main_pid(Unit.CONTROLLER, timeout=5.0))


class _Pair:
    """Each of its steps begins and ends with a healthy cluster."""

    def __init__(self, system: System, choices: Choices) -> None:
        assert system.stage
        self._system, self._stage, self._choices = system, system.stage, choices

    def measure(self, number: int, *, stands_in: bool) -> Iterator[Samples]:
        sysbench.prepare(self._system.endpoint(self._system.primary))
        ways: list[Callable[[], Samples]] = [self._whole, self._standing_in] if stands_in else [self._whole]
        for turn in range(self._choices.turns):
            yield from (way() for way in in_turn(ways, number + turn))
        if stands_in:
            yield from (self._return(loses_primary=loses) for loses in in_turn((False, True), number))
            yield {"witness_mb afterwards": [_idle_megabytes(self._system, self._choices)]}

    def _roles(self) -> tuple[str, str]:
        """Return the primary and the replica, once they are equal."""
        primary = self._stage.wait(lambda now: now.health == "ok", "the cluster is healthy", APPLY_SECONDS).primary
        assert primary
        (replica,) = set(self._system.names) - {primary}
        wanted = self._stage.executed(primary)
        wait_until(lambda: wanted <= self._stage.executed(replica), what="the catch-up", timeout=APPLY_SECONDS)
        return primary, replica

    def _count(self, kind: Event) -> int:
        return sum(entry.kind == kind for entry in self._stage.history())

    def _lose(self, replica: str) -> None:
        self._system.kill_mysqld(replica)
        self._stage.wait(lambda now: now.acknowledging_witness, "the witness acknowledges")

    def _whole(self) -> Samples:
        primary, replica = self._roles()
        wait_for_way(self._stage, [replica], THROUGH_FLUSHER)
        before = self._count(Event.BEGIN_STAND_IN)
        found = self._load(primary, "whole")
        return found | {"needless stand-ins": [self._count(Event.BEGIN_STAND_IN) - before]}

    def _standing_in(self) -> Samples:
        primary, replica = self._roles()
        self._lose(replica)
        found = self._load(primary, "witness")
        assert self._stage.status().acknowledging_witness, "commits did not wait for the witness"
        self._system.start_mysqld(replica)
        return found

    def _load(self, primary: str, way: str) -> Samples:
        endpoint, found = self._system.endpoint(primary), {}
        sysbench.run(endpoint, WORKLOAD, clients=8, seconds=1)
        for disk, clients in itertools.product(self._choices.disks, self._choices.clients):
            self._add_to_syncs(DISKS[disk])
            report = sysbench.run(endpoint, WORKLOAD, clients=clients, seconds=self._choices.seconds)
            found[Cell(WORKLOAD, disk, clients).key(way)] = [report.tps]
        self._add_to_syncs(0.0)
        return found

    def _add_to_syncs(self, seconds: float) -> None:
        for name in self._system.sandbox.layout.names:
            self._stage.slow_disk(name, seconds)

    def _return(self, *, loses_primary: bool) -> Samples:
        """The replica has missed the whole log. Counts from its mysqld's first answer until it has applied that.

        Without the primary, it must also take a write."""
        system, stage = self._system, self._stage
        primary, replica = self._roles()
        self._lose(replica)
        with connect(system.endpoint(primary), timeout=GIVE_UP_SECONDS) as conn:
            conn.execute(f"DROP TABLE IF EXISTS {DATABASE}.large")
            conn.execute(f"CREATE TABLE {DATABASE}.large (id INT AUTO_INCREMENT PRIMARY KEY, filler BLOB)")
            for _ in range(self._choices.witness_megabytes * _FILLS_PER_MEGABYTE):
                conn.execute(_FILL)
        wanted, least = stage.executed(primary), self._choices.witness_megabytes * 1e6
        stage.wait(lambda now: now.witness_log and (now.witness_log.size_bytes or 0) >= least, "the log is that large")
        if loses_primary:
            system.sandbox.kill(primary, Target.HOST)
        system.start_mysqld(replica)
        wait_until(lambda: self._executed(replica), what="mysqld to answer", timeout=GIVE_UP_SECONDS, pause_max=0.02)
        began, progress = time.monotonic(), set()

        def is_done() -> bool:
            log = stage.status().witness_log  # in both cases, because it takes processor time
            progress.add(log.transactions_left if log else None)
            return wanted <= self._executed(replica) and (not loses_primary or self._takes_a_write(replica))

        wait_until(is_done, what="the whole log to be applied", timeout=APPLY_SECONDS, pause_max=LOOK_SECONDS)
        seconds = time.monotonic() - began
        if not loses_primary:
            return {"catch-up": [seconds]}
        system.sandbox.start(primary, Target.HOST)
        self._roles()
        return {"recovery": [seconds], "progress": [len(progress - {None})]}

    def _executed(self, member: str) -> GTIDSet:
        with contextlib.suppress(MySQLError):
            return self._stage.executed(member)
        return GTIDSet()

    def _takes_a_write(self, member: str) -> bool:
        with contextlib.suppress(MySQLError), connect(self._system.endpoint(member), timeout=PATIENCE_SECONDS) as conn:
            conn.execute(f"INSERT INTO {DATABASE}.side VALUES ()")
            return True
        return False
