"""What the part `production` measures on a running cluster. Each case yields its samples as soon as it has them."""

from __future__ import annotations

import contextlib
import json
import os
import random
import signal
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Final, NamedTuple

from raftctl.mysql.connection.client import Connection
from raftctl.sandbox.cluster import Target
from raftctl.sandbox.slow_disk import SlowDisk
from tests.bench import sysbench
from tests.bench.choices import Choices
from tests.bench.clusters import GIVE_UP_SECONDS, System
from tests.bench.production import load
from tests.bench.results import Samples
from tests.bench.sandboxes import as_root, place
from tests.bench.unmanaged import DATABASE
from tests.support.sandboxes import mysqld_pid
from tests.support.stage import SideClient
from tests.support.waiting import wait_until

LOAD_SECONDS: Final = 1.5  # before a fault
WATCH_SECONDS: Final = 3.0  # the controllers see a slow applier for so long before a fault
ALL_SLOW_SECONDS: Final = 10.0
FREEZING_SECONDS: Final = 8
ARRIVAL_SECONDS: Final = 0.015
FULL_CLIENTS: Final = 16


class Bench(NamedTuple):
    """A cluster. `shape`: "empty" or "production"."""

    system: System
    shape: str
    disk: SlowDisk
    choices: Choices

    def root(self, name: str) -> Connection:
        return as_root(place(self.system.sandbox, name).socket)

    def others(self, name: str) -> list[str]:
        return [other for other in self.system.names if other != name]

    def steady(self) -> contextlib.AbstractContextManager[None]:
        return load.steady([self.system.endpoint(name) for name in self.system.names], self.choices.rate)

    @contextlib.contextmanager
    def slow_fsyncs(self) -> Iterator[None]:
        """Only measurements have them, which shortens the preparations."""
        self.disk.add(load.FSYNC_SECONDS)
        try:
            yield
        finally:
            self.disk.add(0)

    def run(self, names: Sequence[str], statement: str) -> None:
        for name in names:
            with self.root(name) as conn:
                conn.execute(statement)

    def wait_replicated(self, primary: str, *, behind: Sequence[str] = ()) -> None:
        """Wait until the replicas have applied everything. Those `behind` need only have received it."""
        with self.root(primary) as conn:
            wanted = load.executed(conn)

        def has_all(name: str) -> bool:
            with self.root(name) as conn:
                return wanted <= (load.executed(conn) | load.received(conn) if name in behind else load.executed(conn))

        wait_until(lambda: all(map(has_all, self.others(primary))), what="replication", timeout=GIVE_UP_SECONDS)

    def settled_primary(self) -> str:
        if self.system.stage:
            self.system.settle()
        primary = self.system.primary
        self.wait_replicated(primary)
        return primary

    def forecast(self) -> float | None:
        return json.loads(self.system.stage.raftctl("status", "-o", "json").stdout).get("failover_forecast_seconds")


def fill_log(bench: Bench) -> None:
    """Begin a new binary log first, so that MySQL does not rotate it on the way."""
    primary = bench.system.primary
    for _ in range(bench.choices.log_files):
        bench.run(bench.system.names, "FLUSH LOCAL BINARY LOGS")
    with bench.root(primary) as conn:
        load.write_log(conn, bench.choices.log_megabytes)
    bench.wait_replicated(primary)
    os.sync()  # otherwise the kernel writes the relay logs during the measurement


@contextlib.contextmanager
def _writing(bench: Bench, names: Sequence[str]) -> Iterator[dict[str, list[float]]]:
    """Like `System.writing`, but on a cluster that need not be healthy."""
    with contextlib.ExitStack() as stack:
        client = partial(SideClient, database=DATABASE, clock=time.monotonic, patience=_patience(bench))
        clients = {name: stack.enter_context(client(bench.system.endpoint(name))) for name in names}
        yield {name: one.acknowledged for name, one in clients.items()}


def _patience(bench: Bench) -> float:
    return GIVE_UP_SECONDS + bench.choices.behind_seconds


def _first_write(bench: Bench, acknowledged: dict[str, list[float]], old: str) -> tuple[float, str]:
    def first() -> tuple[float, str] | None:
        return min(((times[0], name) for name, times in acknowledged.items() if name != old and times), default=None)

    return wait_until(first, what="writes to another member", timeout=_patience(bench))


def _outage(key: str, seconds: float, forecast: float | None) -> Samples:
    return {key: [seconds]} | ({} if forecast is None else {f"{key} forecast_ratio": [forecast / seconds]})


def _under_load(bench: Bench, kind: str, fault: Callable[[str], object], end: Callable[[str], object]) -> Samples:
    old, key, before = bench.settled_primary(), f"{kind} {bench.shape}", {}
    with bench.slow_fsyncs(), bench.steady(), _writing(bench, bench.system.names) as acknowledged:
        with bench.root(old) as conn:
            first = load.executed(conn)
            time.sleep(LOAD_SECONDS)
            rate = (load.executed(conn) - first).count() / LOAD_SECONDS
        forecast = None if kind == "switchover" else bench.forecast()
        for name in bench.others(old):
            with bench.root(name) as conn:
                megabytes = conn.query("SHOW BINARY LOGS")[-1]["File_size"] / 1e6
                before[name] = {f"{key} log_mb": [megabytes], f"{key} backlog": [load.backlog(conn)]}
        fault(old)
        again, new = _first_write(bench, acknowledged, old)
        seconds = again - max(at for at in acknowledged[old] if at < again)
        end(old)
    return _outage(key, seconds, forecast) | before[new] | {f"{key} tps": [rate]}


def switchover(bench: Bench) -> Iterator[Samples]:
    yield _under_load(bench, "switchover", lambda old: bench.system.switch_over(bench.others(old)[0]), lambda _: None)


def killed(bench: Bench) -> Iterator[Samples]:
    yield _under_load(bench, "killed", bench.system.kill_mysqld, bench.system.start_mysqld)


def host_lost(bench: Bench) -> Iterator[Samples]:
    sandbox = bench.system.sandbox
    freeze, thaw = (partial(step, target=Target.HOST) for step in (sandbox.freeze, sandbox.thaw))
    yield _under_load(bench, "host_lost", freeze, thaw)


def _crash_at_rest(bench: Bench, key: str, old: str, last_step: Callable[[], object]) -> Samples:
    """Nobody writes to the old primary, so each replica has every write. Counts from the kill."""
    with bench.slow_fsyncs(), _writing(bench, bench.others(old)) as acknowledged:
        forecast = bench.forecast()
        last_step()
        began = time.monotonic()
        bench.system.kill_mysqld(old)
        return _outage(key, _first_write(bench, acknowledged, old)[0] - began, forecast)


def _with_slow_replicas(bench: Bench, key: str, count: int, seconds: float) -> Iterator[Samples]:
    old = bench.settled_primary()
    slow = bench.others(old)[:count]
    bench.run(slow, load.SLOW_APPLIER)
    with bench.root(old) as conn:
        load.write_slow_backlog(conn, seconds)
    bench.wait_replicated(old, behind=slow)
    time.sleep(WATCH_SECONDS if slow else 0)
    yield _crash_at_rest(bench, key, old, partial(_require_backlog, bench, slow, 1))
    bench.run(slow, load.QUICK_APPLIER)
    bench.system.start_mysqld(old)


def one_behind(bench: Bench) -> Iterator[Samples]:
    yield from _with_slow_replicas(bench, "none_behind", 0, 0)
    yield from _with_slow_replicas(bench, "one_behind", 1, bench.choices.behind_seconds + WATCH_SECONDS)


def all_slow(bench: Bench) -> Iterator[Samples]:
    """No setting shortens this backlog, and its rate is steady: the test of the forecast."""
    yield from _with_slow_replicas(bench, "all_slow", 2, ALL_SLOW_SECONDS)


def _held_backlog(bench: Bench, primary: str, held: contextlib.ExitStack) -> None:
    replicas = bench.others(primary)
    for name in replicas:
        held.enter_context(bench.root(name)).execute(load.HOLD_APPLIER)
    with bench.disk.skipping(), bench.root(primary) as conn:
        load.write_backlog(conn, bench.choices.backlog)
    bench.wait_replicated(primary, behind=replicas)
    _require_backlog(bench, replicas, bench.choices.backlog)


def _require_backlog(bench: Bench, names: Sequence[str], least: int) -> None:
    for name in names:
        with bench.root(name) as conn:
            assert load.backlog(conn) >= least, f"{name} is not far enough behind"


def all_behind(bench: Bench) -> Iterator[Samples]:
    old = bench.settled_primary()
    with contextlib.ExitStack() as held:
        _held_backlog(bench, old, held)
        yield _crash_at_rest(bench, "all_behind", old, held.close)
    bench.system.start_mysqld(old)


def by_hand(bench: Bench) -> Iterator[Samples]:
    """One replica applies without fsyncs, and the other beside it with them. Clients try both, as in a failover."""
    primary = bench.settled_primary()
    quick, durable = bench.others(primary)
    settings = "SET GLOBAL sync_binlog = %s, GLOBAL innodb_flush_log_at_trx_commit = %s"
    admin = bench.system.running.admin
    admin[quick].execute(settings, (0, 2))
    with contextlib.ExitStack() as held:
        _held_backlog(bench, primary, held)
        wanted = str(load.executed(admin[primary]))
        with bench.slow_fsyncs(), _writing(bench, (quick, durable)):
            held.close()
            began = time.monotonic()
            admin[quick].scalar("SELECT WAIT_FOR_EXECUTED_GTID_SET(%s)", (wanted,))
            yield {"by_hand": [time.monotonic() - began]}
    admin[durable].execute(settings, (0, 2))
    bench.wait_replicated(primary)
    for conn in admin.values():
        conn.execute(settings, (1, 1))


def last_write(bench: Bench) -> Iterator[Samples]:
    """Stop the source again and again. As after a crash, what it has sent still arrives."""
    primary = bench.settled_primary()
    endpoint = bench.system.endpoint(primary)
    if not bench.system.running.admin[primary].query(f"SHOW TABLES FROM {DATABASE} LIKE 'sbtest1'"):
        sysbench.prepare(endpoint)
        bench.wait_replicated(primary)
    with bench.slow_fsyncs(), ThreadPoolExecutor(1) as pool:
        with bench.steady():
            light = _leads(bench, primary)
        yield {"lead light": light}
        full = pool.submit(sysbench.run, endpoint, "oltp_write_only", clients=FULL_CLIENTS, seconds=FREEZING_SECONDS)
        leads = _leads(bench, primary)
        full.result()
        yield {"lead full": leads}


def _leads(bench: Bench, primary: str) -> list[float]:
    """Return, for each stop, how many transactions the first replica has received more than the second."""
    pid, until = mysqld_pid(bench.system.sandbox, primary), time.monotonic() + FREEZING_SECONDS
    replicas = [bench.system.running.admin[name] for name in bench.others(primary)]
    assert pid

    def counts() -> list[int]:
        return [load.received(conn).count() for conn in replicas]

    leads, last = [], counts()
    while time.monotonic() < until:
        time.sleep(random.uniform(0.02, 0.06))
        os.kill(pid, signal.SIGSTOP)
        try:
            earlier, now = None, counts()
            while now != earlier:  # a receiver that is behind gets more time: it may only wait for a processor
                time.sleep(ARRIVAL_SECONDS * (1 if now[0] == now[1] else 4))
                earlier, now = now, counts()
        finally:
            os.kill(pid, signal.SIGCONT)
        if now != last:  # the load runs
            leads.append(now[0] - now[1])
        last = now
    return leads
