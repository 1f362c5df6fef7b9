"""Create a sandbox and bootstrap its cluster."""

from __future__ import annotations

import os
import secrets
from pathlib import Path
from typing import Final

from raftctl.bootstrap.run import TIMEOUT_SECONDS
from raftctl.errors import HostError
from raftctl.inventory.load import load_inventory
from raftctl.inventory.model import ClusterInventory
from raftctl.migrations.format1_cluster import retire_sandbox
from raftctl.migrations.run import bootstrap
from raftctl.sandbox.application import create_application
from raftctl.sandbox.apt import Progress, ignore_progress
from raftctl.sandbox.cluster import AnySandbox, exclusive, open_or_plan
from raftctl.sandbox.layout import CLUSTER, Shape, exists, load
from raftctl.secret import Secret

APPLICATION: Final = "app"  # name of the user and the database


def bring_up(
    directory: Path,
    shape: Shape | None = None,
    *,
    timeout: float | None = None,
    progress: Progress = ignore_progress,
) -> AnySandbox:
    """Start and bootstrap a sandbox in `directory`. An existing sandbox keeps its data, and needs no `shape`.

    If the shape says so, only the servers start, until somebody has bootstrapped them.
    `timeout` (seconds) applies each time the bootstrap waits, but not while the servers start. Raises RaftctlError."""
    with exclusive(directory):
        is_new = not exists(directory)
        sandbox = open_or_plan(directory, shape or (Shape() if is_new else load(directory).shape))
        sandbox.write_inventory()
        cluster = load_inventory(sandbox.inventory).cluster(CLUSTER)  # refuse a wrong --set before starting anything
        retire_sandbox(cluster, lambda: sandbox.down(purge=False))
        try:
            sandbox.start_all(progress)
        except HostError:
            if is_new and sandbox.layout.mysql_options:  # so that the same command works with a corrected file
                sandbox.down(purge=True)
            raise
        if not sandbox.has_cluster():
            return sandbox
        bootstrap(cluster, progress=lambda what: progress(what, None), timeout=timeout or TIMEOUT_SECONDS)
        if not sandbox.option_file.exists():
            _create_application(sandbox, cluster)
    return sandbox


def _create_application(sandbox: AnySandbox, cluster: ClusterInventory) -> None:
    password = secrets.token_urlsafe(18) + "-aA1"  # validate_password may want each kind of character
    create_application(cluster, database=APPLICATION, user=APPLICATION, password=Secret(password))
    text = f"[client]\nuser={APPLICATION}\npassword={password}\ndatabase={APPLICATION}\n"
    descriptor = os.open(sandbox.option_file, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    with os.fdopen(descriptor, "w") as file:
        file.write(text)
