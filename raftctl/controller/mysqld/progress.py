"""Notice when the writes that have begun on the primary do not finish (rule R18).

While transactions finish, this sends nothing to mysqld. An idle primary gets one query every two seconds."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
from collections.abc import Callable
from typing import Final

from raftctl.cluster.facts import Stall
from raftctl.cluster.observation import MySQLObservation
from raftctl.controller.mysqld.context import MysqldContext
from raftctl.controller.process.tasks import in_own_thread, rest
from raftctl.errors import MySQLError
from raftctl.mysql import progress
from raftctl.mysql.binlog import BinlogError
from raftctl.mysql.client import Connection, connect_aside
from raftctl.mysql.files import ServerFiles
from raftctl.mysql.group import never_wait
from raftctl.mysql.sessions import WATCHER
from raftctl.mysql.unacknowledged import last_file

LOOK_SECONDS: Final = 1.0
IDLE_LOOK_SECONDS: Final = 2.0
_CALL_SECONDS: Final = 2.0
_TEST_SECONDS: Final = 3600.0  # a test that hangs is the finding, and a second one would only add a session


class ProgressWatch:
    """`stall`: the finding. `commit_is_slow`: an empty transaction should test the commit; the planner sends it."""

    def __init__(
        self,
        context: MysqldContext,
        *,
        seen: Callable[[], MySQLObservation | None],
        files: Callable[[], ServerFiles | None],
        on_change: Callable[[], None],
    ) -> None:
        self.stall: Stall | None = None
        self.commit_is_slow = False
        self._context = context
        self._endpoint = dataclasses.replace(context.endpoint, program=WATCHER)
        self._seen = seen
        self._files = files
        self._on_change = on_change
        self._conn: Connection | None = None
        self._test: asyncio.Future[None] | None = None
        self._since: float | None = None  # when writes were first found waiting
        self._logged_bytes = 0

    async def run(self) -> None:
        executed = None
        while True:
            await rest(LOOK_SECONDS if self._since is not None or executed is None else IDLE_LOOK_SECONDS)
            before, seen = (self.stall, self.commit_is_slow), self._seen()
            if seen is None or not self._should_move(seen) or seen.gtid_executed != executed:
                self.stall, self.commit_is_slow, self._since = None, False, None
                executed = seen.gtid_executed if seen else None
            else:
                with contextlib.suppress(MySQLError):  # the probe reports a mysqld that does not answer
                    await self._look(seen)
            if (self.stall, self.commit_is_slow) != before:
                self._on_change()

    def _should_move(self, seen: MySQLObservation) -> bool:
        """A group that misses a member waits for its expulsion. A new primary should move while it applies."""
        if self._context.log.state.primary != self._context.me:
            return False
        if seen.group is not None:
            return seen.group.is_primary and seen.group.reachable == len(seen.group.members)
        return seen.writable or bool(seen.gtid_owned)

    async def _look(self, seen: MySQLObservation) -> None:
        sessions, holders, logged = await asyncio.to_thread(self._read)
        now = self._context.clock()
        # Commits that wait for replicas have their own rules. A large one moves while the binary log grows.
        is_own_wait = not seen.semi_sync.wait_sessions and self._logged_bytes in (0, logged)
        self._logged_bytes = logged
        self.commit_is_slow = bool(sessions.committing and not sessions.tests) and is_own_wait
        where, text = "", f"{sessions.slow} statements wait, for example in the state {sessions.state!r}"
        if sessions.locked:
            where, text = "lock", f"they wait for the global read lock of session {holders or 'unknown'}"
        elif self._test is not None and not self._test.done():
            where, text = "innodb", f"InnoDB takes no write. {text}"
        elif sessions.hanging_tests and is_own_wait:
            where, text = "commit", f"even an empty transaction does not commit. {text}"
        elif sessions.slow or not seen.writable:
            self._test = asyncio.ensure_future(in_own_thread(self._test_innodb))
            if not self.commit_is_slow and (await asyncio.wait([self._test], timeout=LOOK_SECONDS / 2))[0]:
                self._since = None
            else:  # the last test has finished, however slowly, so the time counts anew
                self._since = now - LOOK_SECONDS
            self.stall = None
            return
        if not where or (self.stall is not None and self.stall.is_on_purpose != (where == "lock")):
            self._since = None
        if where and self._since is None:
            self._since = now - LOOK_SECONDS
        self.stall = Stall(where, round(now - self._since), text) if self._since is not None else None

    def _read(self) -> tuple[progress.Sessions, str, int]:
        if self._conn is None or self._conn.has_hung_up():
            self._conn = self._connect(_CALL_SECONDS)
        sessions, logged = progress.read_sessions(self._conn), 0
        if sessions.committing and (files := self._files()):
            with contextlib.suppress(OSError, BinlogError):
                logged = last_file(files).lstat().st_size
        return sessions, progress.lock_holders(self._conn) if sessions.locked else "", logged

    def _test_innodb(self) -> None:
        with contextlib.suppress(MySQLError), self._connect(_TEST_SECONDS) as conn:  # an error is no stall
            progress.write_to_innodb(conn)

    def _connect(self, timeout: float) -> Connection:
        conn = connect_aside(self._endpoint, connect_timeout=_CALL_SECONDS, timeout=timeout)
        never_wait(conn)
        return conn
