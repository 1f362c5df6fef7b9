"""Record what is synced to disk, and when."""

from __future__ import annotations

import contextlib
import functools
import os
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

import pytest


class Synced(NamedTuple):
    """One fsync or fdatasync, with what it made durable: a file's bytes, or the names in a directory."""

    path: Path
    content: bytes | set[str]


@contextlib.contextmanager
def recorded_syncs() -> Iterator[list[Synced]]:
    """Yield the list of this process's syncs during the `with` block, in order. The syncs still happen."""
    found: list[Synced] = []

    def record(sync: Callable[[int], None], descriptor: int) -> None:
        opened = Path(f"/proc/self/fd/{descriptor}")
        content = {entry.name for entry in opened.iterdir()} if opened.is_dir() else opened.read_bytes()
        found.append(Synced(opened.readlink(), content))
        sync(descriptor)

    with pytest.MonkeyPatch.context() as patch:
        for name in ("fsync", "fdatasync"):
            patch.setattr(os, name, functools.partial(record, getattr(os, name)))
        yield found
