"""Notice at once when this host's mysqld dies. Linux closes its connections only after it has freed its memory."""

from __future__ import annotations

import asyncio
import contextlib
import os
import threading
import time
from collections.abc import Callable
from concurrent.futures import Executor
from functools import partial
from typing import Final

from raftctl.controller.mysqld.observer import PROBE_SECONDS
from raftctl.errors import MySQLError
from raftctl.hosts.held_process import is_dying, watch_threads
from raftctl.mysql.connection.client import Connection, Endpoint, connect
from raftctl.planner.local.pacing import STEADY_SECONDS

SANDBOX_OLD_KERNEL: Final = "RAFTCTL_SANDBOX_OLD_KERNEL"  # if it is set, behave as on Linux before 6.9
POLL_SECONDS: Final = 0.02


class DeathWatch:
    """Calls `died` when mysqld may have died. It watches mysqld's threads and an idle connection.

    Before Linux 6.9, no event tells of a thread's end. Then it polls /proc, quickly while this member `is_primary`."""

    def __init__(
        self, endpoint: Endpoint, *, died: Callable[[], None], is_primary: Callable[[], bool] = lambda: True
    ) -> None:
        self._endpoint = endpoint
        self._died = died
        self._is_primary = is_primary
        self._conn: Connection | None = None
        self._threads: list[int] = []

    @property
    def is_ready(self) -> bool:
        return self._conn is not None

    @property
    def session(self) -> int | None:
        """The MySQL connection id of the idle connection, None if it is not open."""
        return self._conn.thread_id if self._conn is not None else None

    async def connect(self, thread: Executor) -> None:
        """Connect to mysqld and start to watch for a crash. Ignores MySQL errors."""
        loop = asyncio.get_running_loop()
        dial = partial(connect, self._endpoint, connect_timeout=PROBE_SECONDS, timeout=PROBE_SECONDS)
        with contextlib.suppress(MySQLError):
            self._conn = await loop.run_in_executor(thread, dial)
            loop.add_reader(self._conn.fileno(), self._connection_broke)
            if not (pid := self._conn.server_pid()):
                return
            self._threads = [] if os.environ.get(SANDBOX_OLD_KERNEL) else watch_threads(pid)
            for descriptor in self._threads:
                loop.add_reader(descriptor, self._notify)
            if not self._threads:
                threading.Thread(target=self._poll, args=(loop, self._conn, pid), daemon=True).start()

    def _poll(self, loop: asyncio.AbstractEventLoop, conn: Connection, pid: int) -> None:
        """Not on the event loop: whoever reads a process's state just as it dies may have to free its memory."""
        while self._conn is conn:
            if is_dying(pid):
                with contextlib.suppress(RuntimeError):  # the loop is closed
                    loop.call_soon_threadsafe(self._died)
                return
            time.sleep(POLL_SECONDS if self._is_primary() else STEADY_SECONDS)

    def _connection_broke(self) -> None:
        assert self._conn is not None
        asyncio.get_running_loop().remove_reader(self._conn.fileno())
        self._conn.close()
        self._conn = None
        self._notify()

    def _notify(self) -> None:
        while self._threads:
            asyncio.get_running_loop().remove_reader(self._threads[-1])
            os.close(self._threads.pop())
        self._died()
