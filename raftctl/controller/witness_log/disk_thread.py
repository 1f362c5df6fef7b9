"""A thread for calls that wait for the disk. The event loop never waits for it, and neither does the process's end."""

from __future__ import annotations

import asyncio
import contextlib
import queue
import threading
from collections.abc import Callable
from typing import Any, Final

HANG_SECONDS: Final = 5.0

type _Call = tuple[Callable[[], Any], asyncio.Future[Any]]


class DiskThread:
    """Runs calls in their order. `changed` runs on the event loop after each call, and when one begins to hang."""

    def __init__(self, name: str, changed: Callable[[], None]) -> None:
        self.hangs = False
        self._changed = changed
        self._calls: queue.SimpleQueue[_Call | None] = queue.SimpleQueue()
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)
        self._unfinished = 0
        self._progress_at = 0.0
        self._timer: asyncio.TimerHandle | None = None

    def call[T](self, work: Callable[[], T]) -> asyncio.Future[T]:
        """The work is done even if the future is cancelled."""
        loop = asyncio.get_running_loop()
        if self._thread.ident is None:
            self._thread.start()
        future: asyncio.Future[T] = loop.create_future()
        self._calls.put((work, future))
        if not self._unfinished:
            self._progress_at = loop.time()
        self._unfinished += 1
        if self._timer is None:  # one timer serves thousands of commits
            self._timer = loop.call_later(HANG_SECONDS, self._check)
        return future

    def stop(self) -> None:
        """End the thread after the calls that it has."""
        self._calls.put(None)

    def _run(self) -> None:
        while (call := self._calls.get()) is not None:
            self._carry_out(*call)
            del call  # an idle thread would keep the last batch in memory

    def _carry_out(self, work: Callable[[], Any], future: asyncio.Future[Any]) -> None:
        result, failure = None, None
        try:
            result = work()
        except Exception as error:  # noqa: BLE001 (the caller gets it)
            failure = error
        with contextlib.suppress(RuntimeError):  # the event loop has ended
            future.get_loop().call_soon_threadsafe(self._finish, future, result, failure)

    def _finish(self, future: asyncio.Future[Any], result: object, failure: Exception | None) -> None:
        self._unfinished -= 1
        self._progress_at, self.hangs = future.get_loop().time(), False
        if future.cancelled():
            return
        if failure is None:
            future.set_result(result)
        else:
            future.set_exception(failure)
        self._changed()

    def _check(self) -> None:
        loop, self._timer = asyncio.get_running_loop(), None
        if not self._unfinished:
            return
        left = self._progress_at + HANG_SECONDS - loop.time()
        self._timer = loop.call_later(left if left > 0 else HANG_SECONDS, self._check)
        if left <= 0:
            self.hangs = True
            self._changed()
