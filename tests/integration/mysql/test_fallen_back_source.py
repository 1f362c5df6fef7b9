"""Repairing a source that fell back to asynchronous must not release commits.

If somebody shortens the timeout and it expires, commits wait for no acknowledgement until a replica has caught up. A
replica may catch up during the repair. Then MySQL makes commits wait again, and the rest of the repair must not release
them.
"""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Future
from typing import Any, cast

import pytest

from raftctl.mysql.accounts import replication_user
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.sessions import end_sessions_of
from raftctl.mysql.observe.probe import observe
from raftctl.mysql.replication.replica import start_receiver, stop_receiver
from raftctl.mysql.replication.semisync import waiting_sessions
from raftctl.mysql.server_config import SEMI_SYNC_TIMEOUT_MS
from tests.support.mysql_members import DEADLINE_S, Writers, start_members, wait_for_acks
from tests.support.mysqld import MySQLFactory
from tests.support.waiting import wait_until

pytestmark = pytest.mark.mysql


class Interrupted:
    """A connection on which `event` happens just before statement number `moment`."""

    def __init__(self, conn: Connection, moment: int, event: Callable[[], None]) -> None:
        self._conn = conn
        self._moment = moment
        self._event = event
        self.statements = 0

    def __getattr__(self, name: str) -> Any:
        attribute = getattr(self._conn, name)
        return self._interrupted(attribute) if name in ("execute", "query", "scalar") else attribute

    def _interrupted(self, call: Callable[..., Any]) -> Callable[..., Any]:
        def statement(*args: Any, **options: Any) -> Any:
            if self.statements == self._moment:
                self._event()
            self.statements += 1
            return call(*args, **options)

        return statement


class Pair:
    """A source and its only replica."""

    def __init__(self, make: MySQLFactory, writers: Writers) -> None:
        self._source, self._replica = start_members(make, "db1", "db2", required_acks=1)
        self._writers = writers
        self._waiting: Future[int] | None = None
        self.conn = self._source.admin()

    def fall_back(self) -> None:
        with self._replica.admin() as there:
            stop_receiver(there, spare=[], timeout=DEADLINE_S)
        self._wait_for_replicas(0)
        self.conn.execute("SET GLOBAL rpl_semi_sync_source_timeout = 10")
        assert self._writers.write(self._source, 1).result(timeout=DEADLINE_S) == 1, "acknowledged by nobody"
        assert observe(self.conn).semi_sync.waits_for == 0
        self.conn.execute("SET GLOBAL rpl_semi_sync_source_timeout = %s", (SEMI_SYNC_TIMEOUT_MS,))

    def catch_up_and_leave(self) -> None:
        """Let the replica catch up, start a commit, and disconnect the replica."""
        with self._replica.admin() as there:
            start_receiver(there, timeout=DEADLINE_S)
            wait_until(lambda: observe(self.conn).gtid_executed <= observe(there).gtid_received, what="db2 to catch up")
        seen = observe(self.conn).semi_sync
        if seen.source_enabled and seen.required_acks == 1:
            wait_until(lambda: observe(self.conn).semi_sync.waits_for == 1, what="MySQL to wait again by itself")
        self._replica.server.freeze()
        commit = self._writers.write(self._source, 2)
        wait_until(lambda: commit.done() or waiting_sessions(self.conn) == 1, what="the commit to wait, or to end")
        self._waiting = None if commit.done() else commit
        self._unacknowledged = self._count_unacknowledged()
        end_sessions_of(self.conn, replication_user("db2"), timeout=DEADLINE_S)
        self._wait_for_replicas(0)

    def commit_waited_for_the_replica(self) -> bool | None:
        """Whether the commit waited for the replica. None if no commit had to wait."""
        self._replica.server.thaw()
        if self._waiting is None:
            return None
        # The replica may have received the commit and lost its connection. It acknowledges it after it reconnects.
        self._writers.write(self._source, 3).result(timeout=DEADLINE_S)
        self._waiting.result(timeout=DEADLINE_S)
        return self._count_unacknowledged() == self._unacknowledged

    def _count_unacknowledged(self) -> int:
        count = "SELECT VARIABLE_VALUE FROM performance_schema.global_status WHERE VARIABLE_NAME = %s"
        return int(self.conn.scalar(count, ("Rpl_semi_sync_source_no_tx",)))

    def _wait_for_replicas(self, count: int) -> None:
        wait_until(lambda: observe(self.conn).semi_sync.clients == count, what=f"{count} replicas")


def test_no_waiting_commit_is_released(mysqld_factory: MySQLFactory, writers: Writers) -> None:
    """The replica returns and disconnects before each statement of the repair in turn."""
    pair = Pair(mysqld_factory, writers)
    outcomes: list[bool | None] = []
    while True:
        pair.fall_back()
        moment = len(outcomes)
        repair = Interrupted(pair.conn, moment, pair.catch_up_and_leave)
        wait_for_acks(cast(Connection, repair), 1)
        assert observe(pair.conn).semi_sync.waits_for == 1
        if repair.statements <= moment:
            break
        outcomes.append(pair.commit_waited_for_the_replica())
    assert False not in outcomes, f"released without an acknowledgement: {outcomes}"
    assert True in outcomes
