"""What `raftctl bootstrap` does first when it finds a cluster of 0.1.0."""

from __future__ import annotations

from collections.abc import Callable

from raftctl.errors import RaftctlError
from raftctl.inventory.model import ClusterInventory
from raftctl.migrations.format1_cluster import Migration
from raftctl.runner.steps import Runner


def migrate(
    cluster: ClusterInventory, runner: Runner, *, progress: Callable[[str], None], dry_run: bool, timeout: float
) -> list[str]:
    """Convert the cluster's stored data, and return the changes. Raises RaftctlError."""
    progress("checking the hosts for the migration from raftctl 0.1.0")
    migration = Migration(cluster)
    if dry_run:
        return [*migration.changes, f"{cluster.name}: after the migration, bootstrap checks what else must be set up"]
    try:
        runner.run(migration.steps(timeout), progress)
    except RaftctlError as error:
        again = "the migration is unfinished, and writes may be paused: run the same command again"
        error.hint = f"{error.hint}; {again}" if error.hint else again
        raise
    return migration.changes
