"""Add time to each fsync and fdatasync of running processes, with the library in slow_disk.c."""

from __future__ import annotations

import contextlib
import mmap
import os
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from unittest import mock


class SlowDisk:
    """Controls all processes that have the library."""

    def __init__(self, control: Path, fields: memoryview) -> None:
        self._control, self._fields = control, fields

    def add(self, seconds: float) -> None:
        self._fields[0] = round(seconds * 1e9)

    @contextlib.contextmanager
    def skipping(self) -> Iterator[None]:
        """Sync nothing until the end, which shortens a preparation."""
        before, self._fields[0] = self._fields[0], 2**64 - 1
        try:
            yield
        finally:
            self._fields[0] = before
            os.sync()

    @property
    def delayed_calls(self) -> int:
        return self._fields[1]

    def controls(self, pid: int) -> bool:
        return str(self._control) in Path(f"/proc/{pid}/maps").read_text()


@contextlib.contextmanager
def slow_disk() -> Iterator[SlowDisk]:
    """Preload the library into every process that starts meanwhile. At first it adds nothing.

    A fetched mysqld starts through its own dynamic loader, which honours LD_PRELOAD, too."""
    with tempfile.TemporaryDirectory() as directory:
        library, control = Path(directory, "slow_disk.so"), Path(directory, "control").resolve()
        source = Path(__file__).with_suffix(".c")
        subprocess.run(["cc", "-O2", "-shared", "-fPIC", "-o", library, source], check=True, timeout=120)
        control.write_bytes(bytes(16))
        with (
            control.open("r+b") as file,
            mmap.mmap(file.fileno(), 0) as mapped,
            memoryview(mapped).cast("Q") as fields,
            mock.patch.dict(os.environ, LD_PRELOAD=str(library), RAFTCTL_SLOW_DISK=str(control)),
        ):
            yield SlowDisk(control, fields)
