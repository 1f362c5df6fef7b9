"""The sandbox's slow disk, for all hosts and programs at once."""

from __future__ import annotations

import contextlib
import os
import tempfile
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

from raftctl.sandbox.slow_disk import SlowDisk


@contextlib.contextmanager
def slow_disk() -> Iterator[SlowDisk]:
    """Preload the library into every process that starts meanwhile. At first it adds nothing."""
    with tempfile.TemporaryDirectory() as directory:
        disk = SlowDisk(Path(directory, "control"))
        with mock.patch.dict(os.environ, disk.environment()):
            yield disk
