"""A base backup and a replay, by raftctl and by hand, on one mysqld whose tables grow from one size to the next."""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from raftctl.backup.restoring.search import ListBackups
from raftctl.backup.scratch_server import ScratchServer
from raftctl.backup.storage.catalog import Route
from raftctl.backup.storage.restic import Restic
from raftctl.mysql import copies
from raftctl.mysql.connection import variables
from raftctl.mysql.connection.client import Endpoint
from raftctl.sandbox.distribution import find_or_fetch
from raftctl.secret import Secret
from tests.bench import sysbench
from tests.bench.backups.job import LONG_SECONDS, measured
from tests.bench.choices import Choices
from tests.bench.results import Samples
from tests.bench.unmanaged import DATABASE
from tests.support.backups import BackedUp, settings_in, silent
from tests.support.mysql_members import MySQLMember, start_members
from tests.support.mysqld import mysqld_maker

ROW_BYTES: Final = 240  # of sysbench's, with the index
DOUBLINGS: Final = 10  # of two snapshots. 14 days have so many segments with 10 GB of binary logs a day
_DURABLE: Final = ("--innodb-flush-log-at-trx-commit=1", "--innodb-doublewrite=ON")
MORE_ROWS: Final = """
INSERT INTO {table} SELECT id + {rows}, id + {rows}, HEX(RANDOM_BYTES(59)), HEX(RANDOM_BYTES(29)) FROM t.numbers"""


def data(choices: Choices) -> Iterator[Samples]:
    """Each size is measured once, with new repositories."""
    with mysqld_maker(find_or_fetch()) as make:
        (member,) = start_members(lambda name: make(name, innodb_buffer_pool_size="1G"), "db1")
        login, rows = _prepare(member), sysbench.ROWS
        for gigabytes in sorted(choices.gigabytes):
            rows = _fill(member, rows, gigabytes)
            with tempfile.TemporaryDirectory() as directory, _backed_up(member, Path(directory)) as one:
                for figures in _at_one_size(one, login, rows, choices.transactions):
                    yield {f"{name} {gigabytes:g}": [value] for name, value in figures.items()}
                if gigabytes == min(choices.gigabytes):
                    yield _long_catalog(one)


def _backed_up(member: MySQLMember, directory: Path) -> BackedUp:
    Restic(settings_in(directory), directory).create()  # with a key of the usual cost
    return BackedUp(member, directory)


def _prepare(member: MySQLMember) -> Endpoint:
    login = Endpoint(user="sysbench", password=Secret("sysbench"), host=member.server.address, port=member.server.port)
    with member.root() as conn:
        conn.execute(f"CREATE DATABASE {DATABASE}")
        conn.execute("CREATE USER sysbench IDENTIFIED BY %s", (login.password,))
        conn.execute(f"GRANT ALL ON {DATABASE}.* TO sysbench")
        sysbench.prepare(login)
        conn.execute(f"CREATE TABLE t.numbers (PRIMARY KEY (id)) SELECT id FROM {DATABASE}.sbtest1")
    return login


def _fill(member: MySQLMember, rows: int, gigabytes: float) -> int:
    """Let each table grow from `rows` rows, without any log, and return its new number. No dirty page is left."""
    steps = range(rows, int(gigabytes * 1e9 / ROW_BYTES / sysbench.TABLES), sysbench.ROWS)

    def fill(number: int) -> None:
        with member.root() as conn:
            conn.execute("SET sql_log_bin = 0, transaction_isolation = 'READ-COMMITTED'")
            for at in steps:
                conn.execute(MORE_ROWS.format(table=f"{DATABASE}.sbtest{number + 1}", rows=at))

    with member.root() as root, ThreadPoolExecutor() as pool:
        root.execute("ALTER INSTANCE DISABLE INNODB REDO_LOG")
        list(pool.map(fill, range(sysbench.TABLES)))
        root.execute("ALTER INSTANCE ENABLE INNODB REDO_LOG", timeout=LONG_SECONDS)
    return rows + len(steps) * sysbench.ROWS


def _timed(work: Callable[[], object]) -> float:
    os.sync()  # nobody pays for the writes of the one before
    began = time.monotonic()
    work()
    return time.monotonic() - began


def _at_one_size(one: BackedUp, login: Endpoint, rows: int, transactions: int) -> Iterator[dict[str, float]]:
    server, clone, second = one.member.server, one.site.aside("clone"), one.site.aside("second")
    one.archive()
    order, never = one.ask(), time.time() + LONG_SECONDS  # no archiver runs, so the job must not wait for one
    os.sync()
    job = measured(
        one.site, server.socket, replace(order, summary=replace(order.summary, last_backup=never, complete_to=never))
    )
    yield {"base": job["copying the data"] + job["storing the copy"], **_of_job("base", job)}
    yield {"base_by_hand": _back_up_by_hand(one, clone), "size": clone.size() / 1e9}

    logs = _write(one, login, rows, transactions)
    one.archive()
    route = one.plan().route
    os.sync()
    job = measured(one.site, server.socket, route)
    yield {"replay": job["replaying the archive"], **_of_job("restore", job)}
    shutil.copytree(clone.directory, second.directory)
    yield {"replay_durable": _replay_by_hand(clone, route, logs, _DURABLE)}
    yield {"replay_relaxed": _replay_by_hand(second, route, logs, ())}


def _of_job(name: str, job: dict[str, float]) -> dict[str, float]:
    print(f"{name}:", ", ".join(f"{phase} {value:.1f}" for phase, value in job.items()), flush=True)
    return {f"{name}_{figure}": job[figure] for figure in ("total", "raftctl_mb", "restic_mb")}


def _back_up_by_hand(one: BackedUp, clone: ScratchServer) -> float:
    with tempfile.TemporaryDirectory() as directory, one.member.root() as conn:
        restic = Restic(settings_in(Path(directory)), Path(directory))
        restic.create()
        clone.create()
        return _timed(lambda: (copies.clone_into(conn, clone.data), restic.run("write to", "backup", str(clone.data))))


def _write(one: BackedUp, login: Endpoint, rows: int, transactions: int) -> list[str]:
    """Return the binary logs with sysbench's transactions. The server is quiet afterwards."""
    with one.member.root() as conn:
        earlier = len(conn.query("SHOW BINARY LOGS"))
        conn.execute("FLUSH BINARY LOGS")
        sysbench.run(login, "oltp_write_only", clients=16, seconds=3600, transactions=transactions, rows=rows)
        conn.execute("FLUSH BINARY LOGS")
        names = [row["Log_name"] for row in conn.query("SHOW BINARY LOGS")[earlier:-1]]
    _fill(one.member, rows, 0)
    return [str(one.member.server.datadir / name) for name in names]


def _replay_by_hand(copy: ScratchServer, route: Route, logs: Sequence[str], options: Sequence[str]) -> float:
    """The server has the options of raftctl's, so also its buffer pool and no binary log, and then `options`."""
    *loader, mysql = find_or_fetch().client_argv
    reading = [*loader, str(Path(mysql).with_name("mysqlbinlog")), "--no-defaults", *logs]
    applying = [*loader, mysql, "--no-defaults", "--user=root", f"--socket={copy.socket}", "--binary-mode"]

    def replay() -> None:
        with subprocess.Popen(reading, stdout=subprocess.PIPE) as reader:
            subprocess.run(applying, stdin=reader.stdout, timeout=LONG_SECONDS, check=True)

    with copy.running(
        [
            *route.base.options,
            *replay.options_for(route.base.bytes, sum(piece.segment.bytes for piece in route.pieces)),
            *options,
        ]
    ) as conn:
        assert variables.gtid_executed(conn) == route.base.gtids
        seconds = _timed(replay)
        assert variables.gtid_executed(conn) == route.gtids
    copy.remove()
    return seconds


def _long_catalog(one: BackedUp) -> Samples:
    """Multiply the segments' snapshots: `restic tag` replaces each, and a further tag `name` makes another segment."""
    snapshots, saved = one.directory / "repository" / "snapshots", one.directory / "saved"
    for number in range(DOUBLINGS):
        shutil.copytree(snapshots, saved, dirs_exist_ok=True)
        one.repository.restic.run("write to", "tag", "--no-cache", "--tag=kind=binlog", f"--add=name={number}")
        shutil.copytree(saved, snapshots, dirs_exist_ok=True)
    shutil.rmtree(one.site.scratch / "cache")
    found = {key: [_timed(lambda: ListBackups().run(one.site, silent))] for key in ("list_first", "list")}
    catalog = one.repository.catalog()
    moment = catalog.segments(catalog.current().history)[0].last - 0.1
    return found | {"plan": [_timed(lambda: one.plan(time=moment))], "snapshots": [len(catalog.stored)]}
