"""Client sessions that hold replication up."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Connection, connect
from tests.support.stage import Stage
from tests.support.waiting import wait_until


@contextlib.contextmanager
def appliers_held(stage: Stage, *members: str) -> Iterator[list[Connection]]:
    """Lock a table on each member.

    They receive and acknowledge transactions, but apply none."""
    with contextlib.ExitStack() as close:
        locks = []
        for member in members:
            conn = close.enter_context(connect(stage.endpoint(member), connect_timeout=10.0, timeout=60.0))
            wait_until(lambda conn=conn: _held(stage, conn), what=f"{member} to have the table", timeout=60)
            locks.append(conn)
        yield locks


@contextlib.contextmanager
def writes_held(stage: Stage, primary: str) -> Iterator[None]:
    """Let the writer wait."""
    with connect(stage.endpoint(primary), connect_timeout=10.0, timeout=60.0) as conn:
        conn.execute(f"LOCK TABLES `{stage.database}`.raftctl_written READ")
        yield


def _held(stage: Stage, conn: Connection) -> bool:
    try:
        conn.execute(f"LOCK TABLES `{stage.database}`.raftctl_written READ")
    except MySQLError:
        return False  # the applier has not made it yet
    return True


@contextlib.contextmanager
def account_statement(stage: Stage, member: str) -> Iterator[None]:
    """Create a user whose commit waits. Meanwhile, MySQL checks no privileges and accepts no sessions."""
    with (
        connect(stage.own_endpoint(member), connect_timeout=10.0, timeout=300.0) as conn,
        ThreadPoolExecutor(1) as pool,
    ):
        statement = pool.submit(conn.execute, "CREATE USER late IDENTIFIED BY 'of-a-test-0'")
        yield
        with pytest.raises(MySQLError):
            statement.result()
