"""Give the members of a sandbox MySQL 8.0, and later 8.4. Each starts mysqld through a link, as with a tarball."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

from raftctl.sandbox.cluster import AnySandbox, Sandbox

OLD, NEW = (Path(__file__).resolve().parents[2] / "build" / f"mysql-{series}" for series in ("8.0", "8.4"))


def install(sandbox: AnySandbox, member: str, prefix: Path = NEW) -> Path:
    """Let the member's next mysqld be that of `prefix`. Returns the link."""
    link = sandbox.directory.parent / f"mysql-of-{member}"
    link.unlink(missing_ok=True)
    link.symlink_to(prefix)
    return link


@contextlib.contextmanager
def old_series() -> Iterator[None]:
    """Let the sandboxes that start meanwhile begin with the old series."""

    def prepare(sandbox, member, distribution, usual=Sandbox._prepare):
        return (str(install(sandbox, member.name, OLD) / "bin/mysqld"), *usual(sandbox, member, distribution)[1:])

    path = f"{OLD}/bin:{os.environ['PATH']}"
    with mock.patch.dict(os.environ, PATH=path), mock.patch.object(Sandbox, "_prepare", prepare):
        yield
