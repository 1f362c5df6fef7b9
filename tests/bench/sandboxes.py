"""Sandboxes whose files the benchmark can change before their servers start."""

from __future__ import annotations

import contextlib
import shutil
import tempfile
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

from raftctl.mysql.connection.client import Connection, Endpoint, connect
from raftctl.mysql.server_config import render
from raftctl.sandbox.cluster import AnySandbox, exclusive, open_or_plan
from raftctl.sandbox.layout import Shape
from raftctl.sandbox.mysqld import MySQLPlace
from raftctl.secret import Secret

OPTION_FILE: Final = "zzz-bench.cnf"  # mysqld reads it after raftctl's file
STATEMENT_SECONDS: Final = 100.0


def plan(directory: Path, shape: Shape, options: Mapping[str, str] | None = None) -> AnySandbox:
    """Create the files of a sandbox and start nothing. `options` go to every mysqld, and override all others."""
    with exclusive(directory):
        sandbox = open_or_plan(directory, shape)
    if options:
        set_options(sandbox, options)
    return sandbox


def set_options(sandbox: AnySandbox, options: Mapping[str, str]) -> None:
    for name in sandbox.layout.names:
        own = place(sandbox, name)
        for path in (own.directory, own.option_directory):
            path.mkdir(mode=0o700, exist_ok=True)
        (own.option_directory / OPTION_FILE).write_text(render((), options))


@contextlib.contextmanager
def planned(shape: Shape, options: Mapping[str, str] | None = None) -> Iterator[AnySandbox]:
    """Plan a sandbox in $TMPDIR. At the end, stop whatever runs in it, and remove it."""
    parent = Path(tempfile.mkdtemp(prefix="rc-"))
    try:
        sandbox = plan(parent / "s", shape, options)
        try:
            yield sandbox
        finally:
            sandbox.down(purge=True)
    finally:
        shutil.rmtree(parent, ignore_errors=True)


def data_members(sandbox: AnySandbox) -> list[str]:
    return [member.name for member in sandbox.layout.members if member.vote and not member.witness]


def place(sandbox: AnySandbox, name: str) -> MySQLPlace:
    return sandbox.layout.place(sandbox.directory, sandbox.layout.member(name))


def as_root(socket: Path) -> Connection:
    root = Endpoint(user="root", password=Secret(""), unix_socket=str(socket))
    return connect(root, connect_timeout=30.0, timeout=STATEMENT_SECONDS)
