"""Probes this host's mysqld."""

from __future__ import annotations

import contextlib
import dataclasses
import time
from collections.abc import Callable
from typing import Final

import msgspec

from raftctl.advice import Advice, Command
from raftctl.errors import MySQLError
from raftctl.hosts.held_process import is_dying
from raftctl.mysql.connection.client import Connection, Endpoint, connect, connect_aside, listener_of
from raftctl.mysql.connection.errors import AccessDenied, ConnectionLost, ConnectTimeout, ServerGone, StatementTimeout
from raftctl.mysql.group.plugin import avoid_privilege_lock, read_view
from raftctl.mysql.observe import file_waits
from raftctl.mysql.observe.files import ServerFiles, server_files
from raftctl.mysql.observe.probe import PurgedCache
from raftctl.mysql.observe.readers import identify
from raftctl.mysql.observe.running_facts import with_replication_options
from raftctl.mysql.replication.clone import CloneProgress, clone_progress
from raftctl.planner.evidence.verdict import FROZEN_SECONDS_MIN
from raftctl.planner.local.circumstances import ProbeResult
from raftctl.planner.local.silence import SilenceMeter
from raftctl.reports.facts import MySQLState
from raftctl.reports.observation import Channel, MySQLObservation, Reader, ReceiverState

PROBE_SECONDS: Final = 1.0
# Longer in a MySQL group: a timeout forces a new login, which fails while a CREATE USER waits for a lost majority.
GROUP_PROBE_SECONDS: Final = 3.0
BUSY_PROBE_SECONDS: Final = 60.0  # then even a busy mysqld is asked on a new connection
LARGE_TRANSACTION_SECONDS: Final = 0.1  # an ordinary one is received within this time
GAP_SECONDS_MAX: Final = 5.0  # a longer gap between probes is not counted as silence: the host may have been paused


@dataclasses.dataclass(kw_only=True)
class Observer:
    """Probes mysqld. Its methods block, so call them from a single worker thread.

    mysqld counts as unresponsive after `patience()` seconds without an answer (at least FROZEN_SECONDS_MIN),
    unless it `is_busy()`. A probe then waits on, unless the caller `is_in_a_hurry()`: a new login would wait too, and
    would cost all proofs.

    If `with_group()` is true, a probe also reads the state of Group Replication. The observer can log in even if
    `max_connections` is used up, because its account has CONNECTION_ADMIN.

    It uses the administrative port. After a timeout it tries the unix socket, and so on in turns."""

    endpoint: Endpoint
    patience: Callable[[], float]
    with_group: Callable[[], bool] = lambda: False
    is_busy: Callable[[], bool] = lambda: False
    is_in_a_hurry: Callable[[], bool] = lambda: False
    prepare: Callable[[Connection], None] = lambda _: None  # runs before each look at mysqld
    excuse: Callable[[MySQLObservation], MySQLObservation] = lambda seen: seen  # hides what `prepare` has set
    clock: Callable[[], float] = time.monotonic

    def __post_init__(self) -> None:
        self._conn: Connection | None = None
        self._session = 0
        self._is_aside = True  # the next connection prefers the administrative port
        self._may_move = False  # the open one began before that port was known
        self._purged = PurgedCache(self.clock)
        self._readers: tuple[Reader, ...] = ()
        self._silence = SilenceMeter()
        self.files: ServerFiles | None = None  # the files of the mysqld that this observer last connected to
        self.clone: CloneProgress | None = None  # the progress of the last CLONE, if the last probe asked for it
        self.pid: int | None = None  # of the mysqld that answered last, until it is gone
        self.answers = 0  # counts the probes that have not timed out
        self._relay_log_writes: int | None = None
        self._silent_since: float | None = None
        self._asked_at: float | None = None  # when the running probe began; None between probes
        self._ended_at = self.clock()

    @property
    def unanswered_seconds(self) -> float:
        """How long mysqld has not answered. Thread-safe."""
        since = self._silent_since or self._asked_at
        return self.clock() - since if since is not None else 0.0

    @property
    def session(self) -> int | None:
        """The MySQL connection id of this observer, None if it has not connected."""
        return self._conn.thread_id if self._conn is not None else None

    @property
    def statements(self) -> int:
        """How far the probes have got on the present connection. Thread-safe."""
        return conn.statements if (conn := self._conn) is not None else 0

    def probe(self, *, with_clone: bool = False) -> ProbeResult:
        """Read mysqld's state. `with_clone`: also the progress of a CLONE."""
        self._asked_at = self.clock()
        if self._asked_at - self._ended_at > GAP_SECONDS_MAX:
            self._silent_since = None
        try:
            return self._probe(with_clone=with_clone)
        finally:
            self._asked_at, self._ended_at = None, self.clock()
            self.answers += self._silent_since is None

    def _probe(self, *, with_clone: bool) -> ProbeResult:
        self.clone = None
        try:
            seen = self._observe()
            self.clone = clone_progress(self._conn) if with_clone and self._conn is not None else None
        except (StatementTimeout, ConnectTimeout) as error:
            self._is_aside = not self._is_aside
            return self._no_answer(str(error))
        except (ServerGone, ConnectionLost) as error:
            self._silent_since = self.pid = None
            return ProbeResult(self._session, state=MySQLState.DOWN, error=str(error))
        except MySQLError as error:
            # mysqld runs, but it refused the login or a query. A person must repair that.
            self._silent_since = None
            fix = Advice("; ", Command("bootstrap"), " repairs raftctl's account")
            text = Advice(str(error), fix) if isinstance(error, AccessDenied) else str(error)
            return ProbeResult(self._session, state=MySQLState.UNKNOWN, error=text)
        self._silent_since, self._is_aside = None, True
        return ProbeResult(self._session, observation=seen)

    def _observe(self) -> MySQLObservation:
        if self._conn is None or self._conn.has_hung_up():
            self._conn = self._connect()
        elif (pid := self._conn.server_pid()) and is_dying(pid):  # the connection is open, so the pid is still mysqld's
            raise ServerGone(f"{self.endpoint}: mysqld has died")
        elif self._may_move:
            self._move(self._conn)
        try:
            return self._look(self._conn)
        except ConnectionLost:
            self._conn.close()
            self._conn = self._connect()
            return self._look(self._conn)

    def _look(self, conn: Connection) -> MySQLObservation:
        self.prepare(conn)
        # Read the group's view before read_only: a server first leaves its group, and then becomes read-only.
        group = read_view(conn) if self.with_group() else None
        asked = self.clock()
        seen = self._purged.observe(conn)
        channel = seen.channel and self._silence.corrected(seen.channel, asked=asked, answered=self.clock())
        self._readers = identify(conn, seen.readers, known=self._readers)
        channel = channel and self._with_large_transaction(conn, channel)
        seen = msgspec.structs.replace(seen, group=group, readers=self._readers, channel=channel)
        return seen if self.with_group() else self.excuse(with_replication_options(conn, seen))

    def _with_large_transaction(self, conn: Connection, channel: Channel) -> Channel:
        """A source sends no heartbeat inside a transaction. It is heard for as long as the relay log grows."""
        before, self._relay_log_writes = self._relay_log_writes, None
        if not channel.is_in_transaction or (channel.heard_seconds or 0.0) < LARGE_TRANSACTION_SECONDS:
            return channel
        self._relay_log_writes = file_waits.read(conn, (file_waits.RELAY_LOG,))[file_waits.RELAY_LOG].writes
        is_heard = self._relay_log_writes != before and channel.receiver is ReceiverState.ON
        return msgspec.structs.replace(channel, heard_seconds=0.0) if is_heard else channel

    def _waits_on(self) -> bool:
        is_late = self._asked_at is None or self.clock() - self._asked_at >= BUSY_PROBE_SECONDS
        if is_late or self.is_in_a_hurry() or not self.is_busy():
            return False
        self._silent_since = self._silent_since or self._asked_at
        return True

    def _open(self) -> Connection:
        timeout = GROUP_PROBE_SECONDS if self.with_group() else PROBE_SECONDS
        if not self.answers and (listener := listener_of(self.endpoint)):  # the controller may start beside a busy one
            self.pid = listener[0]
        dial = connect_aside if self._is_aside else connect
        # Among thousands of running threads, a login takes seconds.
        is_crowded = self._silent_since is not None and self.is_busy() and not self.is_in_a_hurry()
        conn = dial(self.endpoint, connect_timeout=PROBE_SECONDS * (2 if is_crowded else 1), timeout=timeout)
        conn.wait_while(self._waits_on)
        self.pid = conn.server_pid()
        if self.with_group():
            avoid_privilege_lock(conn)
        return conn

    def _move(self, old: Connection) -> None:
        """Change to the administrative port of the same process. That is no new session."""
        self._may_move = False
        with contextlib.suppress(MySQLError):
            new = self._open()
            is_same = new.server_pid() == old.server_pid() and not old.has_hung_up()
            self._conn, unused = (new, old) if is_same else (old, new)
            unused.close()

    def _connect(self) -> Connection:
        conn = self._open()
        self._may_move = self._is_aside and bool(conn.endpoint.unix_socket) and self.files is None
        self._session, self._readers = self._session + 1, ()
        self._purged = PurgedCache(self.clock)
        self.files = server_files(conn, timeout=PROBE_SECONDS) or self.files
        return conn

    def _no_answer(self, error: str) -> ProbeResult:
        now = self.clock()
        if self._silent_since is None:
            self._silent_since = now - PROBE_SECONDS
        given_up = now - self._silent_since >= max(self.patience(), FROZEN_SECONDS_MIN) and not self.is_busy()
        return ProbeResult(self._session, state=MySQLState.UNRESPONSIVE if given_up else None, error=error)
