"""An event loop whose clock jumps to the next timer. A test never waits, and load cannot change its result."""

from __future__ import annotations

import asyncio
import collections
import contextlib
import functools
import selectors

WORK_SECONDS = 0.001  # of each call in a thread


class _Impatient(selectors.DefaultSelector):
    now = 1000.0

    def select(self, timeout=None):
        if not (ready := super().select(0)):
            assert timeout is not None, "every task waits for ever"
            self.now += timeout
        return ready


class VirtualLoop(asyncio.SelectorEventLoop):
    """It runs the work of threads itself, because no clock could wait for them."""

    def __init__(self):
        self._sockets, self._turns = _Impatient(), collections.defaultdict(asyncio.Lock)
        super().__init__(self._sockets)

    def time(self):
        return self._sockets.now

    def run_in_executor(self, executor, func, *args):
        async def work():
            async with self._turns[executor]:
                await asyncio.sleep(WORK_SECONDS)
                return func(*args)

        return self.create_task(work())

    @contextlib.asynccontextmanager
    async def blocking(self, executor):
        """Let all work of this executor hang."""
        async with self._turns[executor]:
            yield


def in_virtual_time(test):
    """Run this async test on a `VirtualLoop`. An error in a callback fails it too."""

    @functools.wraps(test)
    def run(*args, **kwargs):
        errors = []
        with asyncio.Runner(loop_factory=VirtualLoop) as runner:
            runner.get_loop().set_exception_handler(lambda _, context: errors.append(context))
            runner.run(test(*args, **kwargs))
            assert errors == []

    return run
