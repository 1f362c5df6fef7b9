"""Clusters of old, busy servers: many server UUIDs in the GTID set, many tables, many connections.

`python -m tests.bench.aged DIR --age large` starts such a sandbox, and keeps its connections open until Ctrl-C.
Without connections it returns at once. `raftctl sandbox down DIR --purge` removes the sandbox.

The tables are created once for each version of MySQL, and kept in raftctl's cache."""

from __future__ import annotations

import argparse
import contextlib
import dataclasses
import fcntl
import random
import resource
import shutil
import signal
import socket
import subprocess
import tempfile
import time
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

from raftctl.cli.confirmation import parse_settings
from raftctl.errors import MySQLError
from raftctl.hosts.local import cache_directory
from raftctl.mysql.connection.client import Connection
from raftctl.sandbox.cluster import AnySandbox
from raftctl.sandbox.distribution import MySQLDistribution, find_or_fetch
from raftctl.sandbox.layout import Shape
from raftctl.sandbox.mysqld import MySQLPlace, prepare
from raftctl.sandbox.network import LOOPBACK, free_ports
from tests.bench.idle_sessions import open_batch, still_open
from tests.bench.sandboxes import as_root, place, plan, planned, set_options
from tests.support.mysqld import RunningMySQL
from tests.support.stage import Stage, stage_of

TABLES_PER_SCHEMA: Final = 200
SPARE_CONNECTIONS: Final = 500
BULK: Final = "bulk"  # the schema of the wide rows
ROW_BYTES: Final = 2000
BATCH_ROWS: Final = 500


class Age(NamedTuple):
    """What each server has. The connections are an application's, and idle. `rows`: of ROW_BYTES, in one table."""

    uuids: int = 0
    tables: int = 0
    connections: int = 0
    rows: int = 0

    @property
    def options(self) -> dict[str, str]:
        return {"max_connections": str(self.connections + SPARE_CONNECTIONS)} if self.connections else {}


PRODUCTION: Final = Age(1, 10_000, 2000, 100_000)  # the rows are three times a sandbox's buffer pool
AGES: Final = {"new": Age(), "medium": Age(500, 2000), "large": Age(5000, 20_000, 2000), "production": PRODUCTION}


class Crowd:
    """Keeps `count` idle sessions on each server. They use its socket, which saves the TLS handshakes."""

    def __init__(self, stage: Stage, count: int) -> None:
        self._stage, self._count = stage, count
        self._open: dict[str, list[socket.socket]] = {name: [] for name in _servers(stage.sandbox)}
        _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))

    def fill(self) -> None:
        """Open the sessions that are missing, for example after a failover."""
        for name, sessions in self._open.items():
            sessions[:] = still_open(sessions)
            path = str(place(self._stage.sandbox, name).socket)
            endpoint = dataclasses.replace(self._stage.login, unix_socket=path, tls=None)
            while len(sessions) < self._count:
                sessions.extend(open_batch(endpoint, self._count - len(sessions)))

    def close(self) -> None:
        for sessions in self._open.values():
            for session in sessions:
                session.close()


@contextlib.contextmanager
def start_aged(age: Age, *, settings: tuple[str, ...] = (), namespaces: bool = True) -> Iterator[tuple[Stage, Crowd]]:
    """Start a healthy cluster of three such servers, and remove it at the end."""
    with planned(Shape(3, 0, namespaces, parse_settings(settings))) as sandbox:
        stage = _bring_up(sandbox, age)
        with contextlib.closing(Crowd(stage, age.connections)) as crowd:
            crowd.fill()
            yield stage, crowd


def history(uuids: int) -> str:
    """Return a GTID set with this many former primaries. It is the same at each call."""
    draw = random.Random(0)
    return ",".join(f"{uuid.UUID(int=draw.getrandbits(128))}:1-{draw.randrange(2, 10**9)}" for _ in range(uuids))


def create_rows(conn: Connection, table: str, rows: int) -> None:
    """Create a table in BULK whose ids count from 0."""
    conn.execute(f"CREATE DATABASE IF NOT EXISTS {BULK}")
    conn.execute(f"CREATE TABLE {BULK}.{table} (id INT PRIMARY KEY, n INT, body VARBINARY({ROW_BYTES}))")
    half = f"RANDOM_BYTES({ROW_BYTES // 2})"  # it returns 1024 at most
    for first in range(0, rows, BATCH_ROWS):
        values = (f"({key}, 0, CONCAT({half}, {half}))" for key in range(first, min(rows, first + BATCH_ROWS)))
        conn.execute(f"INSERT INTO {BULK}.{table} VALUES {','.join(values)}")


def _servers(sandbox: AnySandbox) -> list[str]:
    return [member.name for member in sandbox.layout.members if not member.witness]


def furnish(sandbox: AnySandbox, age: Age) -> None:
    """Give options and data to the servers of a sandbox that has never run."""
    set_options(sandbox, age.options)
    places = [place(sandbox, name) for name in _servers(sandbox)]
    if age.tables or age.rows:
        template = _template(age)
        for own in places:
            shutil.copytree(template, own.datadir)
        # Otherwise the kernel writes the copies during the measurement.
        subprocess.run(["sync", "--file-system", str(sandbox.directory)], check=True, timeout=600)
    if age.uuids or age.tables or age.rows:  # bootstrap refuses tables without any GTID
        sandbox.start_all()
        for own in places:
            with as_root(own.socket) as conn:
                conn.execute("SET GLOBAL gtid_purged = %s", (history(max(age.uuids, 1)),))
                conn.execute("FLUSH LOCAL BINARY LOGS")


def _bring_up(sandbox: AnySandbox, age: Age) -> Stage:
    furnish(sandbox, age)
    stage = stage_of(sandbox)
    stage.wait_healthy()
    return stage


def _template(age: Age) -> Path:
    """Return a data directory with these tables and rows, and no GTIDs."""
    distribution = find_or_fetch()
    version = ".".join(map(str, distribution.version))
    entry = cache_directory() / "bench" / f"{version}-{age.tables}-tables-{age.rows}-rows"
    entry.parent.mkdir(exist_ok=True)
    with (entry.parent / f"{entry.name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not entry.exists():
            print(f"creating {age.tables} tables in {entry}, only this once", flush=True)
            draft = entry.with_name(f"{entry.name}.draft")
            shutil.rmtree(draft, ignore_errors=True)
            with tempfile.TemporaryDirectory(prefix="rc-") as work:
                shutil.move(_create_tables(Path(work), distribution, age), draft)
            draft.rename(entry)
    return entry


def _create_tables(directory: Path, distribution: MySQLDistribution, age: Age) -> Path:
    own = MySQLPlace(directory, 1, LOOPBACK, *free_ports(2))
    # A file for each table would take seven times the space, and time to copy.
    quick = {"innodb_file_per_table": "OFF", "innodb_flush_log_at_trx_commit": "0"}
    quick |= {"innodb_buffer_pool_size": "1G", "innodb_doublewrite": "OFF", "innodb_stats_persistent": "OFF"}
    server = RunningMySQL(own, prepare(own, distribution, overrides=quick, dba_files=()))
    try:
        server.start()
        with as_root(own.socket) as conn:
            conn.execute("SET SESSION sql_log_bin = 0")
            if age.rows:
                create_rows(conn, "documents", age.rows)
            for number in range(age.tables):
                schema = f"tenant{number // TABLES_PER_SCHEMA}"
                if number % TABLES_PER_SCHEMA == 0:
                    conn.execute(f"CREATE DATABASE {schema}")
                conn.execute(f"CREATE TABLE {schema}.t{number} (id INT PRIMARY KEY, note INT)")
        server.kill(signal.SIGTERM)
    finally:
        server.kill()
    (own.datadir / "auto.cnf").unlink()  # each copy needs a server_uuid of its own
    for log in own.datadir.glob("binlog.*"):
        log.unlink()
    return own.datadir


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m tests.bench.aged", description=__doc__)
    parser.add_argument("directory", type=Path, help="a new directory for the sandbox")
    parser.add_argument("--age", choices=AGES, default="medium", help=str(AGES))
    for field in Age._fields:
        parser.add_argument(f"--{field}", type=int, help="instead of the number that --age gives")
    parser.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="as for `raftctl sandbox up`")
    options = parser.parse_args()
    if options.directory.exists():
        parser.error(f"{options.directory} exists: name a new directory")
    age = AGES[options.age]._replace(**{key: n for key in Age._fields if (n := getattr(options, key)) is not None})
    sandbox = plan(options.directory, Shape(settings=parse_settings(options.set)))
    crowd = Crowd(_bring_up(sandbox, age), age.connections)
    crowd.fill()
    print(f"ready: raftctl -i {sandbox.inventory} status", flush=True)
    with contextlib.suppress(KeyboardInterrupt):
        while age.connections:
            time.sleep(5)
            with contextlib.suppress(MySQLError, OSError):  # a server is down
                crowd.fill()


if __name__ == "__main__":
    main()
