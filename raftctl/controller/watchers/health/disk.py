"""Detect a stalled or full disk. In both cases mysqld still answers queries from memory.

A disk is stalled if a test write hangs and the device completes no other write either. A hanging test write alone is
not enough: the disk may only be busy, for example with a backup. Linux counts the completed writes of each block device
(https://docs.kernel.org/block/stat.html).

While other processes write, the test write runs without fsync, so that it does not delay mysqld's commits.

A full disk is treated as stalled, because commits wait for free space without a time limit
(https://dev.mysql.com/doc/refman/8.4/en/full-disk.html).

ZFS, btrfs and NFS have no write counter. There, mysqld's completed transactions stand in for it. That says less about
a busy disk, so a single test write must hang for longer. These file systems may also report wrong free space, so only
a "disk full" error counts."""

from __future__ import annotations

import dataclasses
import errno
import logging
import os
import tempfile
import threading
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Final

import msgspec

from raftctl.controller.watchers.base import Watcher
from raftctl.mysql.observe.files import directories_of
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.reports.facts import STALLED_SECONDS

logger = logging.getLogger(__name__)

PROBE_INTERVAL_SECONDS: Final = 1.0  # between two test writes
GAP_SECONDS_MAX: Final = 1.0  # a longer gap between two checks means that this process was paused
UNCOUNTED_SECONDS: Final = 15.0  # without a write counter, a shorter wait is not reported
FULL_BYTES: Final = 1 << 20  # with less free space, the next transactions do not fit
_WRITES_COMPLETED: Final = 4
_FULL: Final = frozenset({errno.ENOSPC, errno.EDQUOT})


def write_block(directory: Path, *, sync: bool) -> None:
    """Write a block to a temporary file in `directory`. `sync`: wait until it is on disk. Raises OSError."""
    with tempfile.TemporaryFile(dir=directory, prefix=".raftctl-", buffering=0) as file:
        file.write(b"\0" * 512)
        if sync:
            os.fdatasync(file.fileno())


def bytes_free(directory: Path) -> int:
    """Return the free space for ordinary users. Raises OSError."""
    found = os.statvfs(directory)
    return found.f_bavail * found.f_frsize


def writes_completed(device: int) -> int | None:
    """Return how many writes a block device (`st_dev`) has completed, None if unknown."""
    try:
        stat = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text()
        return int(stat.split()[_WRITES_COMPLETED])
    except OSError, ValueError, IndexError:
        return None


@dataclasses.dataclass(kw_only=True)
class DiskTest:
    """Checks the disks of mysqld's directories. Use it in one thread only.

    `full` is the directory that had no space at the last test write. Only `check` changes it, so it always belongs to
    the seconds that `check` has returned."""

    write: Callable[..., None] = write_block
    completed: Callable[[int], int | None] = writes_completed
    free: Callable[[Path], int] = bytes_free
    clock: Callable[[], float] = time.monotonic

    def __post_init__(self) -> None:
        self._writing: threading.Thread | None = None
        self._device: int | None = None
        self._count: object = None
        self._finished = self._finished_before = 0  # test writes that have returned, now and at the last check
        self._completed_before: dict[int, int | None] = {}  # each device's write counter at the last test write
        self._checked = self._began = self.clock() - PROBE_INTERVAL_SECONDS
        self._waited = 0.0
        self._found_full: Path | None = None  # set by the thread of the test write
        self.full: Path | None = None

    def check(self, directories: Iterable[Path], *, executed: object = None) -> float:
        """Return for how many seconds a disk has been stalled or full. Never blocks.

        `executed` is mysqld's GTID set, None if mysqld does not answer."""
        now, since = self.clock(), self._checked
        self._checked = now
        finished_before, self._finished_before = self._finished_before, self._finished
        was_full, self.full = self.full, self._found_full
        if was_full and not self.full:
            self._waited = 0.0
        if self._writing is None or not self._writing.is_alive():
            self._count = None
            self._waited = self._waited + min(now - since, GAP_SECONDS_MAX) if self.full else 0.0
            if now - self._began >= PROBE_INTERVAL_SECONDS:
                self._began = now
                # Use a new thread for each test: a thread that hangs in a write cannot be stopped.
                self._writing = threading.Thread(target=self._probe, args=(tuple(directories),), daemon=True)
                self._writing.start()
            return self._waited
        count = None if self._device is None else self.completed(self._device)
        mark = count if count is not None else executed or self._count
        progress = (mark != self._count or self._finished_before != finished_before) and self.full is None
        self._waited = 0.0 if progress else self._waited + min(now - since, GAP_SECONDS_MAX)
        self._count = mark
        is_certain = count is not None or self.full is not None or self._waited >= UNCOUNTED_SECONDS
        return self._waited if is_certain else 0.0

    def _probe(self, directories: tuple[Path, ...]) -> None:
        full = None
        for directory in directories:
            try:
                self._device = device = directory.stat().st_dev
                completed, before = self.completed(device), self._completed_before.get(device)
                self._completed_before[device] = completed
                # This process is root and may write to reserved blocks, which mysqld may not.
                if completed is not None and self.free(directory) < FULL_BYTES:
                    full = directory
                self.write(directory, sync=before is None or completed == before)
            except OSError as error:  # an error is not a stall, and mysqld notices I/O errors itself
                full = directory if error.errno in _FULL else full
                logger.info("cannot write to %s: %s", directory, error)
            self._finished += 1
        self._found_full = full


class DiskWatch(Watcher):
    what = "watching the disks"

    def set_up(self) -> None:
        self._test = DiskTest(clock=self._context.clock)

    def is_stalled(self) -> bool:
        """Check the disks while no probe ends."""
        files = self._mysqld.files
        return files is not None and self._test.check(directories_of(files)) >= STALLED_SECONDS

    def add_facts(self, known: Circumstances, probe: ProbeResult) -> Circumstances:
        if (files := self._mysqld.files) is None:
            return known
        executed = probe.observation.gtid_executed if probe.observation else None
        seconds = self._test.check(directories_of(files), executed=executed)
        return msgspec.structs.replace(known, disk_waits_seconds=seconds, disk_full=str(self._test.full or ""))
