"""A primary whose clients hold all of its connections."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Connection, connect
from raftctl.mysql.connection.errors import TooManyConnections
from raftctl.status.model import ClusterStatus, IssueCode
from tests.support.stage import Stage
from tests.support.waiting import wait_until

LOGINS_AT_ONCE = 8
LOGIN_SECONDS = 120  # for client and server: on a busy machine, this process can stand still for mysqld's usual 10 s


@contextlib.contextmanager
def used_up(stage: Stage, member: str, limit: int) -> Iterator[list[Connection]]:
    """Return the clients that hold all of the member's `limit` connections."""
    with connect(stage.own_endpoint(member), connect_timeout=10.0, timeout=10.0) as admin:
        usual = admin.scalar("SELECT @@GLOBAL.max_connections")
        admin.execute(f"SET GLOBAL max_connections = {limit:d}, GLOBAL connect_timeout = {LOGIN_SECONDS:d}")
    clients: list[Connection] = []
    try:
        yield _fill(stage, member, limit, clients)
    finally:
        for client in clients:
            client.close()
        wait_until(lambda: _allow(stage, member, usual), what="mysqld, restarted perhaps, is there")


def _allow(stage: Stage, member: str, limit: int) -> bool:
    try:
        with connect(stage.own_endpoint(member), connect_timeout=10.0, timeout=10.0) as admin:
            admin.execute(f"SET GLOBAL max_connections = {limit:d}, GLOBAL connect_timeout = DEFAULT")
    except MySQLError:
        return False
    return True


def _fill(stage: Stage, member: str, limit: int, clients: list[Connection]) -> list[Connection]:
    """Several threads log in at once: on a busy machine, one login after the other takes a tenth of a second each."""
    endpoint = stage.endpoint(member)

    def connect_until_refused() -> None:
        while len(clients) <= limit:
            try:
                clients.append(connect(endpoint, connect_timeout=LOGIN_SECONDS, timeout=30.0))
            except TooManyConnections:
                return
        raise AssertionError("max_connections does not hold")

    with ThreadPoolExecutor(LOGINS_AT_ONCE) as pool:
        for logins in [pool.submit(connect_until_refused) for _ in range(LOGINS_AT_ONCE)]:
            logins.result()
    return clients


def said_of(status: ClusterStatus, member: str) -> bool:
    return any(i.code is IssueCode.CONNECTIONS_USED_UP and i.member == member for i in status.issues)


def are_ended(clients: list[Connection]) -> bool:
    return all(not client.is_open or client.has_hung_up() for client in clients)


def check_survives_and_is_fenced(stage: Stage, limit: int) -> None:
    """Use up all `limit` connections: no failover starts, and writes continue.

    `status` says why clients are refused. If the host is cut off, its mysqld is still fenced."""
    before = stage.wait_healthy()
    old = before.primary
    assert old
    with stage.writing(patience=30.0) as writer:
        with used_up(stage, old, limit) as clients:
            assert len(clients) > 0.9 * limit
            during = stage.wait(lambda s: said_of(s, old), "status says that connections are used up")
            assert writer.wait_for(500, 120), stage.story()
            assert (during.primary, during.epoch) == (old, before.epoch)
            assert stage.status().epoch == before.epoch
            assert writer.errors == []
            stage.sandbox.partition([[old]], one_way=False)
            try:
                stage.wait_new_primary(old)
                assert writer.wait_for(20, 60), stage.story()
                wait_until(lambda: are_ended(clients), what="the isolated primary is fenced")
            finally:
                stage.sandbox.heal()
        stage.wait_healthy()
        # on a slow machine, or to end 10,000 sessions, it may take SIGKILL
        fenced = [e for e in stage.history() if e.kind == "fenced" and e.member == old]
        assert fenced, stage.story()
        assert "onnections" not in str([e.detail["connect"] for e in fenced]), (
            "fencing needs a connection of the clients"
        )
    stage.verify(writer)
