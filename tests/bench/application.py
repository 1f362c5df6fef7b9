"""Clients that know addresses, and nothing about the cluster behind them."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import itertools
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Final, NamedTuple

from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Endpoint, connect
from tests.bench.unmanaged import DATABASE
from tests.support.paced_writer import BUSY_PAUSE_SECONDS

HANG_SECONDS: Final = 5.0  # below the time after which HAProxy gives up on a greeting
OPEN_PAUSE_SECONDS: Final = 0.002


class Write(NamedTuple):
    at: float
    member: str


class Application:
    """Writes on one connection, and opens a new one after any error, to the next of `endpoints`.

    `members`: their names by their own addresses. `timeout`: seconds for a login or a statement.
    `errors`: the times of the failed logins and statements."""

    def __init__(self, endpoints: Sequence[Endpoint], members: Mapping[str, str], timeout: float) -> None:
        self._endpoints, self._members, self._timeout = itertools.cycle(endpoints), members, timeout
        self.writes: list[Write] = []
        self.errors: list[float] = []
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def __enter__(self) -> Application:
        self._thread.start()
        return self

    def __exit__(self, *exc: object) -> None:
        self._stop.set()
        self._thread.join(5 * self._timeout)

    def _run(self) -> None:
        while not self._stop.is_set():
            try:
                self._session()
            except MySQLError:
                self.errors.append(time.monotonic())
                self._stop.wait(BUSY_PAUSE_SECONDS)

    def _session(self) -> None:
        with connect(next(self._endpoints), connect_timeout=self._timeout, timeout=self._timeout) as conn:
            member = self._members[conn.scalar("SELECT @@GLOBAL.report_host")]
            while not self._stop.is_set():
                conn.execute(f"INSERT INTO {DATABASE}.side VALUES ()")
                self.writes.append(Write(time.monotonic(), member))
                self._stop.wait(BUSY_PAUSE_SECONDS)


async def hanging(
    places: Mapping[str, tuple[str, int]], count: int, fault: Callable[[], object], seconds: float = HANG_SECONDS
) -> dict[str, int]:
    """Open `count` connections to each place, and begin the fault after a tenth of them.

    Returns how many got neither a greeting nor an error in `seconds`."""
    opened: dict[str, list[asyncio.Task[bool]]] = {way: [] for way in places}
    async with asyncio.TaskGroup() as tasks:
        for number in range(count):
            if number == count // 10:
                tasks.create_task(asyncio.to_thread(fault))
            for way, place in places.items():
                opened[way].append(tasks.create_task(_hangs(*place, seconds)))
            await asyncio.sleep(OPEN_PAUSE_SECONDS)
    return {way: sum(task.result() for task in found) for way, found in opened.items()}


async def _hangs(host: str, port: int, seconds: float) -> bool:
    try:
        async with asyncio.timeout(seconds):
            reader, writer = await asyncio.open_connection(host, port)
            with contextlib.closing(writer):
                await reader.read(1)
    except TimeoutError:
        return True
    except OSError as error:
        if not isinstance(error, ConnectionError) and error.errno != errno.EHOSTUNREACH:
            raise  # this machine's own trouble, such as too many open files
    return False
