"""Change an account or a plugin on a replica without a moment in which a client can write.

MySQL refuses account changes under super_read_only, and without it every account with SUPER or CONNECTION_ADMIN can
write. So the change runs while all other writers queue for the global read lock. MySQL checks super_read_only again
when a statement gets its locks, and by then it is ON:

    1  `holder` takes the backup lock.
    2  The change starts. It becomes a writer in the global lock, and waits for `holder`.
    3  `blocker` asks for the global read lock. It waits for the change, and every later writer waits behind it.
    4  `closer` turns super_read_only off and on in one statement. Turning it on waits for the change, too.
    5  `blocker` is cancelled, before it has flushed any table. `holder` unlocks, so the change runs.

A GRANT on a table checks super_read_only before it takes any lock. So for it, a placeholder first goes through steps
2 to 4. The GRANT starts while the other writers queue, and the placeholder is cancelled.

INSTALL PLUGIN checks super_read_only as soon as it is a writer, so it cannot wait in step 2. LOCK TABLES takes its
place there. The session then stays a writer until it unlocks, and `closer` and all other writers wait that long.

If raftctl dies at any step, mysqld still finishes the statement of `closer`. If raftctl or its network hangs, mysqld
ends the idle sessions, and their locks with them."""

from __future__ import annotations

import contextlib
import dataclasses
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor, wait
from typing import Final

from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Argument, Connection, connect, temporarily
from raftctl.mysql.connection.errors import LockWaitTimeout, NotVerified, ReadOnly
from raftctl.mysql.connection.session_settings import WAIT_SECONDS
from raftctl.mysql.connection.sessions import WATCHER, kill
from raftctl.mysql.other_engines.applier_pause import applier_paused
from raftctl.waiting import retry

_QUEUE_SECONDS: Final = 1.0  # the applier waits during each step, so none may take long
_TURN: Final = "raftctl write gate"
_STATE: Final = "SELECT STATE FROM information_schema.PROCESSLIST WHERE ID = %s"
_OTHERS: Final = """SELECT COUNT(*) FROM performance_schema.metadata_locks
WHERE OBJECT_TYPE = %s AND LOCK_TYPE = %s AND LOCK_STATUS = %s
AND OWNER_THREAD_ID NOT IN (SELECT THREAD_ID FROM performance_schema.threads WHERE PROCESSLIST_ID IN (%s, %s, %s))"""
_BACKUP: Final = ("BACKUP LOCK", "SHARED", "GRANTED")
_WRITER: Final = ("GLOBAL", "INTENTION_EXCLUSIVE", "GRANTED")
_WOKEN_WRITER: Final = ("GLOBAL", "INTENTION_EXCLUSIVE", "PENDING")
_FOR_BACKUP_LOCK: Final = "Waiting for backup lock"
_FOR_GLOBAL_LOCK: Final = "Waiting for global read lock"
_FOR_TABLE_LOCK: Final = "Waiting for table metadata lock"
_PLUGINS_SECONDS: Final = 60.0  # `closer` waits for all changes of plugins
_RETRY_SECONDS: Final = 3.0  # the primary may be read-only meanwhile
_PAUSE_SECONDS: Final = 0.1  # between two attempts, for the applier
IDLE_SECONDS: Final = 30  # mysqld then ends a session that may hold a lock
# Not simply ON: Group Replication may turn read_only off at any moment.
CLOSE: Final = "GLOBAL super_read_only = @@GLOBAL.read_only"


@dataclasses.dataclass(frozen=True)
class WriteGate:
    """Runs account statements in the session `conn`, on a server with super_read_only."""

    conn: Connection
    holder: Connection
    blocker: Connection
    closer: Connection
    spare: Connection

    def has_hung_up(self) -> bool:
        return any(session.has_hung_up() for session in (self.holder, self.blocker, self.closer, self.spare))

    def execute(self, sql: str, args: Sequence[Argument] = (), *, timeout: float | None = None) -> int:
        """Like `Connection.execute`. Raises LockWaitTimeout if a backup or a long statement is in the way."""
        with self._turn(), applier_paused(self.holder), ThreadPoolExecutor(4, thread_name_prefix="gate") as threads:
            self.holder.execute("LOCK INSTANCE FOR BACKUP")
            started: list[Future[int]] = []

            def start() -> Future[int]:
                started.append(threads.submit(self.conn.execute, sql, args, timeout=timeout))
                return started[-1]

            try:
                try:
                    self._park(self.conn, start())
                except ReadOnly:
                    self._park(self.conn, self._start_behind_placeholder(threads, start))
                closing = self._open(threads)
            except BaseException:
                self._cancel(self.conn, started[-1])
                raise
            finally:
                if self.holder.is_open:
                    self.holder.execute("UNLOCK INSTANCE")
            closing.result()
            return started[-1].result()

    @contextlib.contextmanager
    def for_plugins(self) -> Iterator[None]:
        """Let `conn` alone write in the `with` block, and only to mysql.plugin. Raises LockWaitTimeout as `execute`."""
        self._await_no_other(_BACKUP, "a backup")
        ended_if_idle = temporarily(self.conn, "SET SESSION wait_timeout = %s", (IDLE_SECONDS,), (WAIT_SECONDS,))
        with applier_paused(self.holder), ended_if_idle, ThreadPoolExecutor(3, thread_name_prefix="gate") as threads:
            self.spare.execute("LOCK TABLES mysql.plugin READ")
            locking = threads.submit(self.conn.execute, "LOCK TABLES mysql.plugin WRITE")
            try:
                self._await(self.conn, _FOR_TABLE_LOCK, locking)
                closing = self._open(threads, timeout=_PLUGINS_SECONDS)
                self.spare.execute("UNLOCK TABLES")
                locking.result()
                yield
            finally:
                self._cancel(self.conn, locking)
                if self.conn.is_open:
                    self.conn.execute("UNLOCK TABLES")
            closing.result()

    @contextlib.contextmanager
    def _turn(self) -> Iterator[None]:
        """Let another gate finish first: each would take the other's backup lock for a backup, and both would fail.

        Any account can hold a named lock, so the change also goes ahead without it."""
        self.holder.execute("DO GET_LOCK(%s, %s)", (_TURN, int(_QUEUE_SECONDS)))
        try:
            yield
        finally:
            if self.holder.is_open:
                self.holder.execute("DO RELEASE_LOCK(%s)", (_TURN,))

    def _park(self, session: Connection, running: Future[int]) -> None:
        self._await(session, _FOR_BACKUP_LOCK, running)
        self._await_no_other(_BACKUP, "a backup")

    def _start_behind_placeholder(self, threads: ThreadPoolExecutor, start: Callable[[], Future[int]]) -> Future[int]:
        placeholder = threads.submit(self.spare.execute, "DROP USER IF EXISTS raftctl_placeholder@nowhere")
        try:
            self._park(self.spare, placeholder)
            closing = self._open(threads)
            change = start()
            self._await(self.conn, _FOR_GLOBAL_LOCK, change)
        finally:
            self._cancel(self.spare, placeholder)
        closing.result()
        return change

    def _open(self, threads: ThreadPoolExecutor, *, timeout: float | None = None) -> Future[int]:
        """Turn super_read_only off behind the global read lock. Return the statement that turns it on again."""
        # A writer that queued during the last change has the lock now, but shows as pending until its thread runs.
        # Behind `blocker`, it could not be told from one that really waits.
        self._await_no_other(_WOKEN_WRITER, "a global read lock")
        blocking = threads.submit(self.blocker.execute, "FLUSH TABLES WITH READ LOCK")
        try:
            self._await(self.blocker, _FOR_GLOBAL_LOCK, blocking)
            self._await_no_other(_WRITER, "a long statement of the applier")
            self._await(self.blocker, _FOR_GLOBAL_LOCK, blocking)  # it may have timed out meanwhile
            closing = threads.submit(self.closer.execute, f"SET GLOBAL super_read_only = OFF, {CLOSE}", timeout=timeout)
            # Without `blocker`, a late `closer` would open the server for a moment.
            self._await(self.closer, _FOR_GLOBAL_LOCK, closing, seconds=self.closer.timeout)
            return closing
        finally:
            self._cancel(self.blocker, blocking)
            if self.blocker.is_open:
                self.blocker.execute("UNLOCK TABLES")

    def _await(self, session: Connection, state: str, running: Future[int], *, seconds: float = _QUEUE_SECONDS) -> None:
        """Wait until the statement `running` of `session` waits in `state`, or has ended. Raises its error."""

        def has_arrived() -> bool:
            return running.done() or self.holder.scalar(_STATE, (session.thread_id,)) == state

        try:
            self.holder.wait_until(state, has_arrived, seconds)
        except NotVerified:
            raise self._blocked("a lock, such as that of a backup,") from None
        if running.done():
            running.result()

    def _await_no_other(self, lock: tuple[str, str, str], other: str) -> None:
        """Wait until no session outside the gate has this metadata lock. `other` says who may be in the way."""
        own = (self.conn.thread_id, self.holder.thread_id, self.spare.thread_id)
        try:
            self.holder.wait_until(other, lambda: not self.holder.scalar(_OTHERS, (*lock, *own)), _QUEUE_SECONDS)
        except NotVerified:
            raise self._blocked(other) from None

    def _cancel(self, session: Connection, running: Future[int]) -> None:
        while not running.done():  # a KILL that overtakes the statement has no effect
            kill(self.holder, session.thread_id, only_query=True)
            wait([running], timeout=0.05)

    def _blocked(self, what: str) -> LockWaitTimeout:
        text = f"{self.conn.endpoint}: {what} blocks the change of an account or a plugin"
        return LockWaitTimeout(text, hint="try again when it has ended")


@contextlib.contextmanager
def plugin_gate(conn: Connection, gate: WriteGate | None = None) -> Iterator[None]:
    """Like `WriteGate.for_plugins`, but try for some seconds. Uses `gate` if its sessions are still there."""

    def enter() -> None:
        nonlocal gate
        if gate is None or gate.has_hung_up():
            gate = stack.enter_context(write_gate(conn))
        try:
            stack.enter_context(gate.for_plugins())
        except MySQLError:
            if gate.spare.is_open:  # the gate's sessions outlive this attempt
                gate.spare.execute("UNLOCK TABLES")
            raise

    with contextlib.ExitStack() as stack:
        retry(enter, LockWaitTimeout, timeout=_RETRY_SECONDS, every=_PAUSE_SECONDS)
        yield


@contextlib.contextmanager
def write_gate(conn: Connection) -> Iterator[WriteGate]:
    """Open the further sessions that a WriteGate needs, with the account of `conn`. Raises MySQLError."""
    endpoint = dataclasses.replace(conn.endpoint, program=WATCHER)
    with contextlib.ExitStack() as stack:
        holder, blocker, closer, spare = (
            stack.enter_context(connect(endpoint, connect_timeout=conn.timeout, timeout=conn.timeout)) for _ in range(4)
        )
        bounded = f"SET SESSION wait_timeout = {IDLE_SECONDS}"
        holder.execute(f"{bounded}, lock_wait_timeout = 1")
        blocker.execute(f"{bounded}, lock_wait_timeout = %s", (max(int(conn.timeout), 1),))
        closer.execute(bounded)
        spare.execute(f"{bounded}, sql_log_bin = 0")
        yield WriteGate(conn, holder, blocker, closer, spare)
