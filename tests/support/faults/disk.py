"""A disk that can stall, be slow, be full or lose its power: ext4 on a loop device."""

from __future__ import annotations

import contextlib
import errno
import os
import subprocess
import tempfile
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from raftctl.errors import HostError
from tests.support.faults.power import PoweredDisk

_BLOCK_BYTES = 4096
_SECONDS = 60.0
_WORKS_SECONDS, _PAUSES_SECONDS = 0.02, 0.2  # of a slow disk, by turns


class Disk(PoweredDisk):
    @contextlib.contextmanager
    def stalled(self) -> Iterator[None]:
        """No write returns meanwhile. A process that writes cannot even be killed."""
        _run("fsfreeze", "--freeze", str(self._mountpoint))
        try:
            yield
        finally:
            _run("fsfreeze", "--unfreeze", str(self._mountpoint))

    @contextlib.contextmanager
    def slow(self) -> Iterator[None]:
        """A write may take a quarter of a second meanwhile."""
        enough = threading.Event()

        def alternate() -> None:
            while not enough.wait(_WORKS_SECONDS):
                with self.stalled():
                    enough.wait(_PAUSES_SECONDS)

        with ThreadPoolExecutor(1) as thread:
            alternating = thread.submit(alternate)
            try:
                yield
            finally:
                enough.set()
                alternating.result()

    @contextlib.contextmanager
    def full(self) -> Iterator[None]:
        """The disk has no free space meanwhile."""
        ballast = self._mountpoint / "ballast"
        try:
            with ballast.open("wb") as file:
                _allocate_all(file.fileno())
            yield
        finally:
            ballast.unlink()


@contextlib.contextmanager
def mounted(directory: Path, *, size: int) -> Iterator[Disk]:
    """Mount a new disk of `size` bytes on an empty directory. Raises HostError.

    It allocates most of the space only when it is used."""
    with tempfile.TemporaryDirectory(prefix="raftctl-disk-") as home:
        try:
            disk = Disk(image=Path(home) / "image", mountpoint=directory, size=size)
        except subprocess.CalledProcessError as error:
            why = error.stderr.decode(errors="replace").strip()
            raise HostError(f"no file system on a loop device can be mounted here: {why}") from None
        try:
            (directory / "lost+found").rmdir()  # not a database
            yield disk
        finally:
            disk.unplug()


def can_be_had() -> bool:
    """Whether this machine can mount such a disk."""
    with tempfile.TemporaryDirectory() as directory:
        try:
            with mounted(Path(directory), size=16 << 20):
                return True
        except HostError:
            return False


def _allocate_all(file: int) -> None:
    """Allocate the whole file without writing it."""
    size, step = 0, 64 << 20
    while step >= _BLOCK_BYTES:
        try:
            os.posix_fallocate(file, size, step)
            size += step
        except OSError as error:
            if error.errno != errno.ENOSPC:
                raise
            step //= 2


def _run(*command: str) -> None:
    subprocess.run(command, check=True, timeout=_SECONDS)
