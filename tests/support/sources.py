"""A load on an outside source in which a lost or repeated transaction shows."""

from __future__ import annotations

import contextlib
import shutil
import signal
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from raftctl.mysql.connection.client import Connection, Endpoint, connect
from raftctl.secret import Secret
from raftctl.status.model import ClusterStatus
from tests.support.outside_source import USER, OutsideSource
from tests.support.sandboxes import mysqld_socket
from tests.support.stage import Stage
from tests.support.waiting import wait_until


def root_session(stage: Stage, member: str) -> Connection:
    endpoint = Endpoint(user="root", password=Secret(""), unix_socket=str(mysqld_socket(stage.sandbox, member)))
    return connect(endpoint, connect_timeout=30.0, timeout=60.0)


def sql(stage: Stage, member: str, *statements: str) -> str:
    """Run them as root with autocommit. Return all values of the last one, with blanks between them."""
    with root_session(stage, member) as conn:
        rows = [conn.query(statement) for statement in statements][-1]
    return " ".join(str(value) for row in rows for value in row.values())


def create_ledger(source: OutsideSource, database: str) -> None:
    source.sql(f"CREATE DATABASE {database}", f"CREATE TABLE {database}.t (n INT AUTO_INCREMENT PRIMARY KEY, v INT)")


@contextlib.contextmanager
def writing_to(source: OutsideSource, database: str, *, pause: float = 0.02) -> Iterator[None]:
    """A second INSERT of the same key would stop the applier."""
    stop = threading.Event()

    def write() -> None:
        with source.root() as conn:
            while not stop.wait(pause):
                conn.execute(f"INSERT INTO {database}.t (v) VALUES (RAND() * 1000)")

    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write)
        try:
            yield
        finally:
            stop.set()
        writer.result()


@contextlib.contextmanager
def lost_afterwards(source: OutsideSource) -> Iterator[None]:
    """The source forgets what it commits in the block. It comes back with its account locked."""
    server, earlier = source.server, source.server.datadir.with_name("earlier")
    set_account(source, "LOCK")
    server.kill(signal.SIGTERM)
    shutil.copytree(server.datadir, earlier)
    server.start()
    set_account(source, "UNLOCK")
    yield
    server.kill()
    shutil.rmtree(server.datadir)
    earlier.rename(server.datadir)
    server.start()


def set_account(source: OutsideSource, status: str) -> None:
    source.sql("SET sql_log_bin = 0", f"ALTER USER {USER} ACCOUNT {status}")


def wait_for_state(stage: Stage, state: str) -> ClusterStatus:
    return stage.wait(lambda now: [row.state for row in now.sources] == [state], f"the source is {state}")


def wait_followed(stage: Stage, source: OutsideSource) -> str:
    """Wait until the primary has what the source has now, and return the primary."""
    gtids, primary = source.executed(), wait_for_state(stage, "following").primary
    wait_until(lambda: gtids <= stage.executed(primary), what=f"{primary} has {gtids}", timeout=120)
    return primary


def assert_same_rows(stage: Stage, source: OutsideSource, *tables: str) -> None:
    # A replica records the source's GTIDs of a copy before it has applied the primary's transactions with those rows.
    gtids = source.executed() | stage.executed(stage.wait(lambda now: now.primary, "a primary").primary)
    checksum = f"CHECKSUM TABLE {', '.join(tables)}"
    expected = [str(value) for row in source.sql(checksum) for value in row.values()]
    assert not {"0", "None"} & set(expected)
    for member in (one.name for one in stage.sandbox.layout.members if not one.witness):
        wait_until(lambda m=member: gtids <= stage.executed(m), what=f"{member} has {gtids}", timeout=120)
        assert sql(stage, member, checksum).split() == expected, member
