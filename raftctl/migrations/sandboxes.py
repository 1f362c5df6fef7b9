"""Prepare the local sandbox of an earlier release for `raftctl sandbox up`."""

from __future__ import annotations

import contextlib
from collections.abc import Callable

from raftctl import __version__
from raftctl.client.waiting import CALL_SECONDS
from raftctl.errors import UsageError
from raftctl.hosts.reach import reach
from raftctl.inventory.model import ClusterInventory
from raftctl.migrations import format1_files as files
from raftctl.migrations.format1_cluster import has_old_supervisor
from raftctl.migrations.full_restart import running_versions


def retire_sandbox(cluster: ClusterInventory, power_off: Callable[[], None]) -> None:
    """Power a local sandbox off if another release runs it, or if it is of 0.1.0. Raises RaftctlError.

    Its supervisors would go on starting the old program. The hosts of 0.1.0 then run only mysqld, until `Migration`."""
    hosts = [host for host in cluster.hosts if host.services]
    members = []
    for host in hosts:
        with contextlib.suppress(UsageError):  # bootstrap reports a damaged configuration
            members.append(files.MemberFiles(reach(host), host.directory))
    if any(member.is_old for member in members) or any(map(has_old_supervisor, hosts)):
        pending = files.check(members)
        power_off()
        for member in pending:
            member.park()
    elif any(member.config for member in members) and _runs_another_release(cluster):
        power_off()


def _runs_another_release(cluster: ClusterInventory) -> bool:
    with contextlib.suppress(UsageError):  # bootstrap creates missing certificates
        return bool({*running_versions(cluster, cluster.members(), CALL_SECONDS).values()} - {__version__})
    return False
