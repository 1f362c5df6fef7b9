"""How long reads stay slow after a switchover to a replica that served none: `python -m tests.bench.warm`.

Also, how much it helps to use `--warm`, or MySQL's dump by hand. Run it as root, with $TMPDIR on a real disk.
Times depend on that disk and on the size of the pool; scale them by the pages that clients had to read."""

from __future__ import annotations

import itertools
import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Final, NamedTuple

from raftctl.mysql.connection.client import Connection
from tests.bench import machine, sysbench
from tests.bench.clusters import GIVE_UP_SECONDS, System, managed
from tests.bench.sandboxes import as_root, place
from tests.bench.unmanaged import DATABASE
from tests.support.stage import CALM

POOL_BYTES, CHUNK_BYTES = 256 << 20, 16 << 20
OPTIONS: Final = {
    "innodb_buffer_pool_size": str(POOL_BYTES),
    "innodb_buffer_pool_chunk_size": str(CHUNK_BYTES),
    "innodb_flush_method": "O_DIRECT",
    "innodb_redo_log_capacity": "512M",
}
# Ten rows fill a page. Clients read the first rows of sysbench's tables: 60 % of the pool. `written` exceeds it.
HOT_ROWS, BATCH_ROWS = 25_000, 1000
ROWS: Final = {f"sbtest{number + 1}": 40_000 for number in range(sysbench.TABLES)} | {"written": 180_000}
CLIENTS, READ_SECONDS, SAMPLE_SECONDS = 16, 15, 0.25


class Case(NamedTuple):
    name: str
    is_clone: bool = True
    by_hand: bool = False  # load the primary's whole dump as it is
    is_full: bool = True  # the candidate's pool
    flags: tuple[str, ...] = ()


CASES: Final = (
    Case("cold"),
    Case("clone, --warm", flags=("--warm",)),
    Case("no clone, --warm", is_clone=False, flags=("--warm",)),
    Case("clone, dump by hand", by_hand=True),
    Case("clone with an empty pool, dump by hand", by_hand=True, is_full=False),
    Case("no clone, dump by hand", is_clone=False, by_hand=True),
)


class Sample(NamedTuple):
    at: float
    selects: int
    pages: int


def _root(system: System, name: str) -> Connection:
    return as_root(place(system.sandbox, name).socket)


def _status(conn: Connection, name: str) -> str:
    return str(conn.query("SHOW GLOBAL STATUS LIKE %s", (name,))[0]["Value"])


def _complete(conn: Connection, job: str, assignment: str) -> None:
    """Start a dump, load or resize of the pool, and wait until it has ended."""
    name = f"Innodb_buffer_pool_{job}_status"
    before = _status(conn, name)
    conn.execute(f"SET GLOBAL innodb_buffer_pool_{assignment}")
    conn.wait_until(name, lambda: (now := _status(conn, name)) != before and "ompleted" in now, GIVE_UP_SECONDS)


def create_rows(system: System, primary: str, clone: str) -> None:
    """The other replica gets them by replication, with other tablespace ids, as after a logical restore."""
    assert system.stage
    with _root(system, primary) as conn:
        conn.execute(f"USE {DATABASE}")
        conn.execute("SET sql_log_bin = 0")
        for _ in ROWS:
            conn.execute("CREATE TABLE takes_an_id (id INT PRIMARY KEY)")
            conn.execute("DROP TABLE takes_an_id")
        conn.execute("SET sql_log_bin = 1")
        numbers = f"WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {BATCH_ROWS})"
        for table, rows in ROWS.items():
            conn.execute(f"CREATE TABLE {table} (id INT PRIMARY KEY, c INT, pad VARBINARY(1450))")
            for first in range(0, rows, BATCH_ROWS):
                conn.execute(f"INSERT INTO {table} {numbers} SELECT {first} + i, i, REPEAT('x', 1450) FROM n")
    system.stage.wait_equal(primary)
    system.settle()
    done = system.stage.raftctl("member", "rebuild", clone, "--from-primary", "--yes")
    assert done.returncode == 0, done.stderr
    system.settle()


def make_cold(conn: Connection, *, is_full: bool) -> None:
    """Fill the pool with another table, as days of applying writes to it would. Or else leave it nearly empty."""
    conn.execute("SET GLOBAL innodb_old_blocks_time = 0")
    for _ in range(2):
        conn.scalar(f"SELECT SUM(c) FROM {DATABASE}.written")
    conn.execute("SET GLOBAL innodb_old_blocks_time = DEFAULT")
    for size in () if is_full else (CHUNK_BYTES, POOL_BYTES):
        _complete(conn, "resize", f"size = {size}")
        time.sleep(1)  # the status of the next resize must show another time


def load_by_hand(system: System, primary: str, candidate: str) -> None:
    with _root(system, primary) as source, _root(system, candidate) as target:
        source.execute("SET GLOBAL innodb_buffer_pool_dump_pct = 100")
        _complete(source, "dump", "dump_now = ON")
        shutil.copyfile(*(place(system.sandbox, name).datadir / "ib_buffer_pool" for name in (primary, candidate)))
        _complete(target, "load", "load_now = ON")


def read(system: System, name: str) -> str:
    """Run point selects, and return the cells of a row. Its rates are those of the first 0.5 s and the last quarter."""
    samples = []
    with _root(system, name) as conn, ThreadPoolExecutor() as pool:
        running = pool.submit(
            sysbench.run,
            system.endpoint(name),
            "oltp_point_select",
            clients=CLIENTS,
            seconds=READ_SECONDS,
            rows=HOT_ROWS,
        )
        while not running.done():
            counters = (int(_status(conn, counter)) for counter in ("Com_stmt_execute", "Innodb_pages_read"))
            samples.append(Sample(time.monotonic(), *counters))
            if has_not_begun := samples[-1].selects == samples[0].selects:
                del samples[:-1]
            time.sleep(0.01 if has_not_begun else SAMPLE_SECONDS)
        running.result()

    def rate(earlier: Sample, later: Sample) -> float:
        return (later.selects - earlier.selects) / (later.at - earlier.at)

    first, full = samples[0], rate(samples[len(samples) * 3 // 4], samples[-2])
    pairs = itertools.pairwise(samples)
    warm = (f"{a.at - first.at:.1f}" for a, b in pairs if b.pages - a.pages < (b.selects - a.selects) / 100)
    pages = samples[-1].pages - first.pages
    return f"{pages} | {rate(first, samples[2]):.0f} | {full:.0f} | {next(warm, f'> {READ_SECONDS}')}"


def main() -> None:
    print(machine.describe())
    with managed(*CALM, options=OPTIONS) as system:
        assert system.stage
        primary = system.primary
        clone, other = (name for name in system.names if name != primary)
        create_rows(system, primary, clone)
        read(system, primary)
        print("| new primary | switchover (s) | pages read | selects/s at first | at the end | misses < 1 % (s) |")
        print("| --- " * 6 + "|")
        for case in CASES:
            candidate = clone if case.is_clone else other
            with _root(system, candidate) as conn:
                make_cold(conn, is_full=case.is_full)
            began = time.monotonic()
            if case.by_hand:
                load_by_hand(system, primary, candidate)
            done = system.stage.raftctl("switchover", "--to", candidate, *case.flags, "--yes")
            assert done.returncode == 0, done.stderr
            print(f"| {case.name} | {time.monotonic() - began:.1f} | {read(system, candidate)} |", flush=True)
            system.switch_over(primary)
            if case is CASES[0]:
                print(f"| back to the warm member | | {read(system, primary)} |", flush=True)
            system.settle()


if __name__ == "__main__":
    main()
