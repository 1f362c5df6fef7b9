"""`raftctl bootstrap` for a cluster of any release: migrate its stored data if necessary, then set it up."""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from functools import partial

from raftctl.bootstrap import run as today
from raftctl.bootstrap.checks.finding import failures
from raftctl.bootstrap.set_up import PreflightError
from raftctl.errors import RaftctlError, RefusedError
from raftctl.hosts.reach import reach
from raftctl.inventory.model import ClusterInventory
from raftctl.migrations.format1_cluster import Migration
from raftctl.migrations.format1_files import MemberFiles, old_credentials
from raftctl.runner.steps import Runner


def bootstrap(
    cluster: ClusterInventory,
    *,
    progress: Callable[[str], None] = lambda _: None,
    dry_run: bool = False,
    by: str = "raftctl",
    timeout: float = today.TIMEOUT_SECONDS,
    runner: Runner | None = None,
) -> today.BootstrapReport:
    """Like `raftctl.bootstrap.run.bootstrap`, which knows only today's formats."""
    with contextlib.nullcontext(runner) if runner else today.begin(cluster, dry_run=dry_run) as locked:
        set_up = partial(today.bootstrap, progress=progress, dry_run=dry_run, by=by, timeout=timeout, runner=locked)
        if old_credentials(cluster.credentials) is None:
            try:
                return set_up(cluster)
            except RefusedError as error:
                if not _is_about_old_files(error, cluster):
                    raise
        progress("checking the hosts for the migration from raftctl 0.1.0")
        migration = Migration(cluster)
        if dry_run:
            rest = f"{cluster.name}: after the migration, bootstrap checks what else must be set up"
            return today.BootstrapReport(cluster=cluster.name, dry_run=True, changed=[*migration.changes, rest])
        try:
            locked.run(migration.steps(timeout), progress)
        except RaftctlError as error:
            again = "the migration is unfinished, and writes may be paused: run the same command again"
            error.hint = f"{error.hint}; {again}" if error.hint else again
            raise
        report = set_up(cluster)
    report.changed[:0] = migration.changes
    return report


def _is_about_old_files(error: RefusedError, cluster: ClusterInventory) -> bool:
    """Whether bootstrap refused because of hosts that are not migrated, although the credentials are."""
    if isinstance(error, PreflightError):
        names = {finding.host for finding in failures(error.findings) if finding.check != "host"}
    else:
        names = set(cluster.members()) if error.reason == "not-set-up" else set()
    for host in cluster.hosts:
        with contextlib.suppress(RaftctlError):
            if host.name in names and MemberFiles(reach(host), host.directory).is_pending:
                return True
    return False
