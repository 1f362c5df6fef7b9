"""The daemon's tasks: start them, pace them, repeat them after an error, and tell systemd that they run."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import logging
import math
import os
import socket
import threading
import time
import zlib
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from typing import Any, Final, NoReturn

logger = logging.getLogger(__name__)


RETRY_SECONDS: Final = 0.5
WORKS_SECONDS: Final = 5.0  # a task that has run this long counts as working again
GIVE_UP_SECONDS: Final = 30.0
ROUND_SECONDS: Final = 0.25
_TOLERANCE: Final = 0.05  # a fraction of ROUND_SECONDS: a timer may fire a little early

_first_round = 0.0
_background: set[asyncio.Task[None]] = set()  # keeps tasks alive: the event loop holds only weak references


def start_task(coroutine: Coroutine[Any, Any, None]) -> None:
    """Run `coroutine` as a task that nobody waits for."""
    task = asyncio.get_running_loop().create_task(coroutine)
    _background.add(task)
    task.add_done_callback(_background.discard)


async def in_own_thread[T](work: Callable[[], T]) -> T:
    """Like `asyncio.to_thread`, for work that may take long: the process does not wait for it when it ends."""
    result: Future[T] = Future()

    def run() -> None:
        if result.set_running_or_notify_cancel():
            try:
                result.set_result(work())
            except Exception as error:  # noqa: BLE001 (the caller gets it)
                result.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return await asyncio.wrap_future(result)


async def wait_for(event: asyncio.Event, seconds: float | None) -> None:
    """Wait until `event` is set. After about `seconds`, set it anyway (None: no time limit).

    This function runs very often, so it uses a plain timer. `asyncio.timeout` costs several times as much CPU time."""
    loop = asyncio.get_running_loop()
    timer = None if seconds is None else loop.call_later(_together(seconds), event.set)
    try:
        await event.wait()
    finally:
        if timer is not None:
            timer.cancel()


async def rest(seconds: float) -> None:
    """Sleep for about `seconds`. The time is rounded so that timers fire together, which saves CPU time."""
    await asyncio.sleep(_together(seconds))


async def until(condition: Callable[[], object], *, timeout: float, every: float) -> bool:
    """Return whether `condition()` becomes true within `timeout` seconds."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(timeout):
            while not condition():  # noqa: ASYNC110 (no event to wait for)
                await asyncio.sleep(every)
            return True
    return False


def set_rounds(cluster_id: str) -> None:
    """Shift this cluster's timers, so that clusters on one host wake up at different times."""
    global _first_round  # noqa: PLW0603 (a process serves one cluster)
    _first_round = zlib.crc32(cluster_id.encode()) % 1000 / 1000 * ROUND_SECONDS


def _together(seconds: float) -> float:
    return together(seconds, time.time() - _first_round)


def together(seconds: float, now: float) -> float:
    """Shorten a pause of `seconds` from `now`, so that it ends at a multiple of ROUND_SECONDS.

    All timers of a cluster then fire together, which saves CPU time. A pause below ROUND_SECONDS is not changed."""
    if seconds < ROUND_SECONDS:
        return seconds
    return math.floor((now + seconds) / ROUND_SECONDS + _TOLERANCE) * ROUND_SECONDS - now


async def retried(what: str, run: Callable[[], Coroutine[Any, Any, None]]) -> None:
    """Await `run()`, and call it again after an OSError. `what` names it in the log.

    An OSError that persists is raised, which ends the process: a controller that cannot watch its mysqld must not keep
    a lease. Any other exception is a bug and is raised at once."""
    clock = asyncio.get_running_loop().time
    failing_since = None
    while True:
        began = clock()
        try:
            return await run()
        except OSError as error:
            if failing_since is None or clock() - began >= WORKS_SECONDS:
                failing_since = clock()
                logger.error("%s failed and will be retried: %s", what, error)
            elif clock() - failing_since >= GIVE_UP_SECONDS:
                raise
        await asyncio.sleep(RETRY_SECONDS)


class Periodic:
    """Runs `check` after each pause, and at once when it is poked."""

    what: str  # names it in the log: "watching ..."
    pause_seconds: float | None = None  # None: until it is poked. `check` may change it
    gap_seconds = 0.0  # before each further pause; a poke does not shorten it
    checks_at_start = False
    expected: tuple[type[Exception], ...] = ()  # these errors of `check` are only logged. For others, see `retried`
    log_level = logging.WARNING

    def __init__(self) -> None:
        self._due = asyncio.Event()

    async def check(self) -> None:
        """Look once. This runs on the event loop."""

    def poke(self) -> None:
        self._due.set()

    async def run(self) -> None:
        failure = ""
        if self.checks_at_start:
            self.poke()
        while True:
            await wait_for(self._due, self.pause_seconds)
            self._due.clear()
            try:
                await self.check()
                failure = ""
            except self.expected as error:
                failure = self._log_if_new(error, failure)
            if self.gap_seconds:
                await asyncio.sleep(self.gap_seconds)

    def _log_if_new(self, error: Exception, last: str) -> str:
        if str(error) != last:
            logger.log(self.log_level, "%s failed and will be retried: %s", self.what, error)
        return str(error)


def notify(state: str) -> None:
    """Send `state`, such as READY=1, to systemd (sd_notify(3)). Ignore errors: systemd has its own deadline."""
    address = os.environ.get("NOTIFY_SOCKET", "")
    if not address:
        return
    if address.startswith("@"):
        address = "\0" + address[1:]
    with contextlib.suppress(OSError):
        _socket().sendto(state.encode(), address)


@functools.cache
def _socket() -> socket.socket:
    """Create the socket only once. Sending then still works if file descriptors run out."""
    return socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)


async def keep_alive() -> NoReturn:
    """Tell systemd regularly that the event loop runs, if the unit has WatchdogSec."""
    seconds = int(os.environ.get("WATCHDOG_USEC", "0")) / 1e6
    if not seconds:
        await asyncio.Event().wait()
    while True:
        notify("WATCHDOG=1")
        await asyncio.sleep(seconds / 2)
