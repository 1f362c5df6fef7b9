"""A real server for restic's REST protocol, on loopback."""

from __future__ import annotations

import contextlib
import shutil
import socket
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftctl.sandbox.network import free_ports
from tests.support.waiting import wait_until

FETCHED = Path(__file__).resolve().parents[3] / "build/rclone/bin/rclone"


@contextlib.contextmanager
def append_only(directory: Path) -> Iterator[str]:
    """Yield an address of the repository in `directory` through which only locks can be deleted."""
    program = shutil.which("rclone") or shutil.which(FETCHED) or pytest.skip("rclone is not here: run `make older`")
    (port,) = free_ports(1)
    options = ["--append-only", "--cache-objects=false", "--config=/dev/null", f"--addr=127.0.0.1:{port}"]

    def listens() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with subprocess.Popen([program, "serve", "restic", *options, directory]) as process:
        try:
            wait_until(listens, what="rclone listens")
            yield f"rest:http://127.0.0.1:{port}/"
        finally:
            process.kill()
