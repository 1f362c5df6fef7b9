"""What `raftctl bootstrap` needs to open a cluster of an earlier release. This module is its `Migrations`."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Mapping

from raftctl.bootstrap.checks.finding import failures
from raftctl.bootstrap.checks.host_facts import HostFacts
from raftctl.bootstrap.set_up import PreflightError
from raftctl.cluster.state import Member
from raftctl.errors import EarlierFormatError, RaftctlError, RefusedError, UsageError
from raftctl.hosts.local import LocalHost
from raftctl.hosts.reach import reach
from raftctl.inventory.model import ClusterInventory, InventoryHost
from raftctl.member_files.config import parse_config, parse_secrets
from raftctl.member_files.layout import HostLayout
from raftctl.migrations.format1_cluster import Migration
from raftctl.migrations.full_restart import FullRestart
from raftctl.runner.steps import Runner


def replacement(
    cluster: ClusterInventory, facts: Mapping[str, HostFacts], members: Mapping[str, Member]
) -> FullRestart | None:
    """Return the replacement of the controllers of 1.0.0 to 1.4.0, None if there are none. Changes nothing."""
    found = FullRestart(cluster, facts, members)
    return found if found.versions else None


def must_convert(cluster: ClusterInventory, refusal: RefusedError | None = None) -> bool:
    """Whether 0.1.0 wrote the operator's secrets, or the files of a host that `refusal` is about. Raises HostError."""
    if refusal is None:
        data = LocalHost("this machine").read_file(str(cluster.credentials / "secrets.json"))
        return data is not None and _is_old(parse_secrets, data)
    if isinstance(refusal, PreflightError):
        names = {finding.host for finding in failures(refusal.findings) if finding.check != "host"}
    else:
        names = set(cluster.members()) if refusal.reason == "not-set-up" else set()
    for host in cluster.hosts:
        with contextlib.suppress(RaftctlError):
            if host.name in names and _awaits_conversion(host):
                return True
    return False


def _awaits_conversion(host: InventoryHost) -> bool:
    machine, layout = reach(host), HostLayout(host.directory)
    data = machine.read_file(layout.config)
    return machine.read_file(layout.parked_config) is not None if data is None else _is_old(parse_config, data)


def _is_old(parse: Callable[..., object], data: bytes) -> bool:
    try:
        parse(data, name="")
    except UsageError as error:  # bootstrap reports a damaged file
        return isinstance(error, EarlierFormatError)
    return False


def convert(
    cluster: ClusterInventory, runner: Runner, *, progress: Callable[[str], None], dry_run: bool, timeout: float
) -> list[str]:
    """Convert the stored data of 0.1.0, and return the changes. Raises RaftctlError."""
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
