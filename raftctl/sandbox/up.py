"""Create a sandbox and bootstrap its cluster."""

from __future__ import annotations

import secrets
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from raftctl.bootstrap import flushers, publishing
from raftctl.bootstrap.backups import settings_for
from raftctl.bootstrap.checks.backup_checks import BACKUP_CHECKS
from raftctl.bootstrap.run import TIMEOUT_SECONDS, bootstrap
from raftctl.bootstrap.set_up import PreflightError
from raftctl.client.dial import api_of
from raftctl.client.mysql_login import admin_endpoint, admin_secret
from raftctl.errors import HostError, NoQuorumError, UsageError
from raftctl.inventory.load import load_inventory
from raftctl.inventory.model import ClusterInventory
from raftctl.migrations import run as migrations
from raftctl.migrations.sandboxes import retire_sandbox
from raftctl.mysql.application import create_database
from raftctl.mysql.connection.client import connect
from raftctl.sandbox.apt import Progress, ignore_progress
from raftctl.sandbox.cluster import AnySandbox, exclusive, open_or_plan, open_sandbox
from raftctl.sandbox.layout import CLUSTER, Shape, exists, load, save
from raftctl.sandbox.mysqld import write_private
from raftctl.secret import Secret, derive_password
from raftctl.status.model import ClusterStatus
from raftctl.waiting import ANSWER_SECONDS

APPLICATION: Final = "app"  # name of the user and the database

_STATEMENT_SECONDS = 30.0  # a commit may wait for its acknowledgement


def bring_up(
    directory: Path,
    shape: Shape | None = None,
    *,
    changes: Mapping[str, str] | None = None,
    timeout: float | None = None,
    progress: Progress = ignore_progress,
    warn: Callable[[str], None] = lambda _: None,
) -> AnySandbox:
    """Start and bootstrap a sandbox in `directory`. An existing sandbox keeps its data, and needs no `shape`.

    If the shape says so, only the servers start, until somebody has bootstrapped them.
    `changes`: settings of backups and `publish`, which an existing sandbox can take. `warn` is told about these,
    and about a replica that cannot use its flusher.
    `timeout` (seconds) applies each time the bootstrap waits, but not while the servers start. Raises RaftctlError."""
    with exclusive(directory):
        before = load(directory) if exists(directory) else None
        shape = shape or (before.shape if before else Shape())
        if any(key.startswith("backup.") for key in changes or ()):
            progress("looking for restic", None)
        sandbox = open_or_plan(directory, replace(shape, settings={**shape.settings, **(changes or {})}))
        sandbox.write_inventory()
        cluster = load_inventory(sandbox.inventory).cluster(CLUSTER)  # refuse a wrong --set before starting anything
        retire_sandbox(cluster, lambda: sandbox.down(purge=False))
        try:
            sandbox.start_all(progress)
        except HostError:
            if before is None and sandbox.layout.mysql_options:  # so that the same command works with a corrected file
                sandbox.down(purge=True)
            raise
        if not sandbox.has_cluster():
            return sandbox
        try:
            report = bootstrap(
                cluster,
                progress=lambda what: progress(what, None),
                timeout=timeout or TIMEOUT_SECONDS,
                migrations=migrations,
            )
        except PreflightError:
            if before is not None:  # no host has got the new settings
                save(sandbox.directory, before)
                open_sandbox(directory).write_inventory()
            raise
        for finding in report.warnings:
            if finding.check in (*BACKUP_CHECKS, publishing.CHECK, flushers.CHECK):
                warn(f"{finding.host}: {finding.what}; {finding.fix}")
        if not sandbox.option_file.exists():
            _create_application(sandbox, cluster)
    return sandbox


def _create_application(sandbox: AnySandbox, cluster: ClusterInventory) -> None:
    password = secrets.token_urlsafe(18) + "-aA1"  # validate_password may want each kind of character
    if backups := settings_for(cluster, None):  # so it still fits after a restore of another sandbox's accounts
        password = derive_password(backups.password, APPLICATION).reveal()
    create_application(cluster, database=APPLICATION, user=APPLICATION, password=Secret(password))
    text = f"[client]\nuser={APPLICATION}\npassword={password}\ndatabase={APPLICATION}\n"
    write_private(sandbox.option_file, text)


def create_application(cluster: ClusterInventory, *, database: str, user: str, password: Secret) -> None:
    """Create a database on the primary, and an account with all rights on it.

    If the account exists, set its password. Raises MySQLError, or NoQuorumError if there is no primary."""
    if "`" in database:
        raise UsageError(f"{database!r} cannot be the name of a database")
    api = api_of(cluster)
    primary = api.fetch(cluster.members(), "/v1/status", ANSWER_SECONDS, ClusterStatus).primary
    if not primary:
        raise NoQuorumError(f"{cluster.name} has no primary", hint="see `raftctl status`")
    endpoint = admin_endpoint(cluster.host(primary), cluster.admin, admin_secret(cluster.admin))
    with connect(endpoint, connect_timeout=ANSWER_SECONDS, timeout=_STATEMENT_SECONDS) as conn:
        create_database(conn, database, user=user, password=password)
