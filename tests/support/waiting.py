"""Wait for conditions with a deadline, and for actions."""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Callable

FIRST_PAUSE_SECONDS = 0.01
PAUSE_SECONDS_MAX = 0.2  # who asks a cluster without pause keeps it from doing what is waited for


def wait_until[T](
    probe: Callable[[], T | None], *, what: str, timeout: float = 30.0, pause_max: float = PAUSE_SECONDS_MAX
) -> T:
    """Return the first value of `probe()` that is true: not None, False, 0 or empty.

    Fails the test after `timeout` seconds. The pauses between two calls grow up to `pause_max` seconds."""
    deadline = time.monotonic() + timeout
    pause = min(FIRST_PAUSE_SECONDS, pause_max)
    while True:
        if value := probe():
            return value
        if time.monotonic() > deadline:
            raise AssertionError(f"not in {timeout:g} s: {what}")
        time.sleep(pause)
        pause = min(pause * 1.5, pause_max)


def at_once(*actions: Callable[[], object]) -> None:
    """Start all actions at the same time, and wait for them."""
    threads = [threading.Thread(target=action) for action in actions]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


async def until(condition: Callable[[], object], *, timeout: float = 30.0) -> None:
    """Wait on the event loop until `condition()` is true. Raises TimeoutError."""
    async with asyncio.timeout(timeout):
        while not condition():  # noqa: ASYNC110 (any condition, not one that can be awaited)
            await asyncio.sleep(0.005)
