"""The thread that writes the log.

With its own thread, an fsync never blocks the event loop and its heartbeats. While one write syncs, later writes queue
up. They are then written together with one fsync (group commit).
"""

from __future__ import annotations

import asyncio
import os
import queue
import sys
import threading
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, NamedTuple, NoReturn

from raftctl.consensus.types import Entry, HardState, Snapshot
from raftctl.raftnode.wal import Wal

EXIT_BROKEN: Final = 70  # EX_SOFTWARE of sysexits.h
_JOIN_TIMEOUT: Final = 5.0


class Write(NamedTuple):
    """What must be on disk before `Raft.persisted(ticket)` is called."""

    ticket: int
    hard_state: HardState | None
    entries: Sequence[Entry]
    snapshot: Snapshot | None = None


def end_process(error: BaseException) -> NoReturn:
    """End this process at once, with one line on stderr.

    Use it when no further step is safe, such as after a failed fsync or a broken invariant."""
    print(f"raftctl: fatal: {type(error).__name__}: {error}", file=sys.stderr, flush=True)  # noqa: T201
    # Not `sys.exit`: it ends only this thread, and `finally` blocks could send messages about state not yet on disk.
    os._exit(EXIT_BROKEN)


class WalWriter:
    """Writes to the log in its own thread, in the order of the calls.

    `on_written(ticket)` runs on the event loop once that write and all before it are durable. `on_compacted(snapshot)`
    runs on the event loop after a compaction. `on_fatal` runs on the writing thread and must end the process."""

    def __init__(
        self,
        wal: Wal,
        *,
        on_written: Callable[[int], None],
        on_compacted: Callable[[Snapshot], None],
        on_fatal: Callable[[BaseException], NoReturn] = end_process,
    ) -> None:
        self._wal = wal
        self._on_written = on_written
        self._on_compacted = on_compacted
        self._on_fatal = on_fatal
        self._loop = asyncio.get_running_loop()
        self._queue: queue.SimpleQueue[Write | Snapshot | None] = queue.SimpleQueue()
        self._put_back: list[Snapshot | None] = []  # taken off the queue too early: the next item to handle
        self._reports: deque[Callable[[], None]] = deque()
        self._wake = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        self._loop.add_reader(self._wake, self._run_reports)
        self._thread = threading.Thread(target=self._run, name="raft-wal", daemon=True)
        self._thread.start()

    def submit(self, write: Write) -> None:
        """Queue a write. Never blocks."""
        self._queue.put(write)

    def compact(self, snapshot: Snapshot) -> None:
        """Ask the writer to replace old log entries with `snapshot`. Never blocks."""
        self._queue.put(snapshot)

    @property
    def log_bytes(self) -> int:
        """Approximate size of the log file."""
        return self._wal.size_bytes

    async def stop(self) -> None:
        """Write what is queued, end the thread and close the log.

        Gives up after 5 s if the disk hangs."""
        self._queue.put(None)
        await asyncio.to_thread(self._thread.join, _JOIN_TIMEOUT)
        self._loop.remove_reader(self._wake)
        if not self._thread.is_alive():
            os.close(self._wake)
            self._wal.close()

    def _run(self) -> None:
        try:
            while (item := self._take()) is not None:
                if isinstance(item, Write):
                    merged = merge([item, *self._waiting_writes()])
                    self._wal.append(merged.hard_state, merged.entries, snapshot=merged.snapshot)
                    self._tell(partial(self._on_written, merged.ticket))
                else:
                    self._wal.compact(item)
                    self._tell(partial(self._on_compacted, item))
        except BaseException as error:  # noqa: BLE001 (any error is fatal: the node must not continue without a log)
            self._on_fatal(error)

    def _tell(self, report: Callable[[], None]) -> None:
        """Run `report` on the event loop. The writing thread calls this."""
        self._reports.append(report)
        # Every commit waits for a report, and `call_soon_threadsafe` takes twice as long as an eventfd.
        os.eventfd_write(self._wake, 1)

    def _run_reports(self) -> None:
        os.eventfd_read(self._wake)
        while self._reports:
            try:
                self._reports.popleft()()
            except BaseException:
                if self._reports:
                    os.eventfd_write(self._wake, 1)  # so that the remaining reports still run
                raise

    def _take(self) -> Write | Snapshot | None:
        return self._put_back.pop() if self._put_back else self._queue.get()

    def _waiting_writes(self) -> list[Write]:
        """Take the writes at the head of the queue."""
        writes = []
        while not self._queue.empty():
            item = self._queue.get()
            if not isinstance(item, Write):
                self._put_back.append(item)
                break
            writes.append(item)
        return writes


def merge(writes: Sequence[Write]) -> Write:
    """Combine writes into one with the same effect."""
    hard_state: HardState | None = None
    snapshot: Snapshot | None = None
    entries: list[Entry] = []
    for write in writes:
        hard_state = write.hard_state or hard_state
        if write.snapshot is not None:
            snapshot, entries = write.snapshot, []
        if write.entries:
            keep = write.entries[0].index - entries[0].index if entries else 0
            entries = entries[: max(keep, 0)] + list(write.entries)
    return Write(writes[-1].ticket, hard_state, entries, snapshot)
