"""Make a sandbox, and query its servers."""

from __future__ import annotations

import contextlib
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pymysql

from raftctl.hosts.services import Unit
from raftctl.sandbox.cluster import AnySandbox, Sandbox, open_or_plan
from raftctl.sandbox.layout import Shape
from raftctl.sandbox.mysqld import greets
from tests.support.cluster_logs import watched_sandbox
from tests.support.waiting import wait_until

CALM_ELECTION_TIMEOUT = "3s"  # a pause of a busy machine causes no election, no failover and no fencing
CALM_SETTINGS = {"raft.election_timeout": CALM_ELECTION_TIMEOUT}


@contextlib.contextmanager
def planned_sandbox(shape: Shape) -> Iterator[Sandbox]:
    """Yield a sandbox whose hosts are still off. Remove it at the end."""
    # a short path: unix sockets go below it
    with tempfile.TemporaryDirectory(prefix="sb-", ignore_cleanup_errors=True) as name:
        sandbox = open_or_plan(Path(name), shape)
        try:
            with watched_sandbox(sandbox.directory):
                yield sandbox
        finally:
            sandbox.down(purge=False)


def mysqld_socket(sandbox: Sandbox, name: str) -> Path:
    return sandbox.layout.place(sandbox.directory, sandbox.layout.member(name)).socket


def query(sandbox: Sandbox, name: str, *statements: str) -> str:
    """Return the first value of the last result. Connects as root through the unix socket."""
    path = str(mysqld_socket(sandbox, name))
    connection = pymysql.connect(unix_socket=path, user="root", connect_timeout=10, read_timeout=30)
    with connection, connection.cursor() as cursor:
        for statement in statements:
            cursor.execute(statement)
        row = cursor.fetchone()
    return str(row[0]) if row else ""


def mysqld_pid(sandbox: AnySandbox, name: str) -> int | None:
    return sandbox.host(name).services.main_pid(Unit.MYSQLD, timeout=10)


def wait_for_mysqld(sandbox: Sandbox, name: str, *, other_than: int | None = None) -> int:
    """Wait until a mysqld accepts connections, and return its pid.

    The pid must differ from `other_than`."""

    def probe() -> int | None:
        pid = mysqld_pid(sandbox, name)
        return pid if pid != other_than and greets(mysqld_socket(sandbox, name)) else None

    return wait_until(probe, what=f"mysqld of {name} accepts connections", timeout=90)
