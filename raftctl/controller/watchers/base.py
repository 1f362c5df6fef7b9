"""The base of all that a controller watches on its mysqld.

To watch something new, derive a class from `Watcher`, and name it in `WATCHERS` (`controller/mysqld/reconciler.py`).
`corruption.py` is a short example, with a timer, a connection, a state file and a part in the report."""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from typing import Protocol

from raftctl.cluster.state import Phase
from raftctl.controller.mysqld.context import MysqldContext
from raftctl.controller.mysqld.observer import Observer
from raftctl.controller.process.tasks import Periodic
from raftctl.errors import MySQLError
from raftctl.member_files.state_file import StateFile
from raftctl.mysql.connection.client import Connection, connect
from raftctl.mysql.connection.sessions import WATCHER
from raftctl.mysql.group.plugin import never_wait
from raftctl.mysql.observe.files import ServerFiles
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.planner.local.memory import Memory
from raftctl.planner.local.step import LocalStep
from raftctl.planner.primary.lease import Lease
from raftctl.reports.facts import MemberReport


class Mysqld(Protocol):
    """What a watcher may use of `MysqldReconciler`."""

    step: LocalStep
    lease: Lease
    memory: Memory
    observer: Observer
    clone_mismatch: Callable[[], Coroutine[None, None, str]]

    @property
    def confirmed(self) -> bool: ...
    @property
    def last_probe(self) -> ProbeResult: ...
    @property
    def files(self) -> ServerFiles | None: ...
    @property
    def may_be_writable(self) -> bool: ...
    @property
    def takes_clients(self) -> bool: ...
    def poke(self) -> None: ...
    def watcher[W: Watcher](self, kind: type[W]) -> W: ...


class Watcher(Periodic):
    """Each has a task of its own, so neither a probe nor fencing waits for `check`.

    But `add_facts`, `decided` and `heard` run all the time, also during a failover. They must not wait for anything."""

    def __init__(self, context: MysqldContext, mysqld: Mysqld) -> None:
        super().__init__()
        self._context = context
        self._mysqld = mysqld
        self._thread = ThreadPoolExecutor(1, thread_name_prefix=type(self).__name__)  # it starts at its first use
        self.set_up()

    def set_up(self) -> None:
        """Create the attributes, and load the state file. The other watchers may not exist yet."""

    def add_facts(self, known: Circumstances, _probe: ProbeResult, /) -> Circumstances:
        """Add the findings for the planner and this member's report. `self._mysqld.poke()` has them fetched now."""
        return known

    def decided(self) -> None:
        """React to the last probe, which is now in `_report`."""

    def heard(self, _report: MemberReport, /) -> None:
        """React to another member's report."""

    @property
    def _report(self) -> MemberReport:
        return self._mysqld.memory.report

    @property
    def _is_calm(self) -> bool:
        """Statements on the binary log can hang while commits wait, and a change of primary needs its locks."""
        mysql = self._report.mysql
        waits = mysql is None or mysql.commits_wait_seconds or mysql.stall or mysql.disk_stalled
        return self._context.log.state.phase is Phase.STEADY and not waits

    async def _in_thread[T](self, work: Callable[..., T], *arguments: object) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._thread, work, *arguments)

    async def _save[T](self, file: StateFile[T], value: T) -> bool:
        return await asyncio.to_thread(file.try_save, self._context.directory, value)


@dataclasses.dataclass
class Session:
    """A watcher's way into its mysqld, for one thread at a time. The methods block, and raise MySQLError."""

    context: MysqldContext
    connect_timeout: float = 2.0
    timeout: float = 2.0
    dial: Callable[..., Connection] = connect
    on_connect: Callable[[Connection], None] = lambda _: None
    _conn: Connection | None = None

    def open(self) -> Connection:
        """Return the lasting connection. If it has ended, make another one and pass it to `on_connect`."""
        if (conn := self._conn) is None or conn.has_hung_up():
            conn = self.another()
            try:
                self.on_connect(conn)
            except MySQLError:
                conn.close()
                raise
            self._conn = conn
        return conn

    def take(self) -> Connection:
        """Like `open`, but the caller keeps the connection, and closes it. Another thread may call `open` meanwhile."""
        conn, self._conn = self._conn, None
        return self.another() if conn is None or conn.has_hung_up() else conn

    def another(self) -> Connection:
        """Return a further connection, which the caller closes."""
        endpoint = dataclasses.replace(self.context.endpoint, program=WATCHER)
        conn = self.dial(endpoint, connect_timeout=self.connect_timeout, timeout=self.timeout)
        never_wait(conn)
        return conn
