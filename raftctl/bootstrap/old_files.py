"""Recognise a cluster of raftctl 0.1.0, whose files must be migrated before bootstrap can read them."""

from __future__ import annotations

import contextlib
from collections.abc import Callable

from raftctl.bootstrap.checks.finding import failures
from raftctl.bootstrap.set_up import PreflightError
from raftctl.errors import EarlierFormatError, RaftctlError, RefusedError, UsageError
from raftctl.hosts.local import LocalHost
from raftctl.hosts.reach import reach
from raftctl.inventory.model import ClusterInventory, InventoryHost
from raftctl.member_files.config import parse_config, parse_secrets
from raftctl.member_files.layout import HostLayout


def has_old_credentials(cluster: ClusterInventory) -> bool:
    """Whether 0.1.0 wrote the operator's secrets. Raises HostError."""
    data = LocalHost("this machine").read_file(str(cluster.credentials / "secrets.json"))
    return data is not None and _is_old(parse_secrets, data)


def is_about_old_files(error: RefusedError, cluster: ClusterInventory) -> bool:
    """Whether bootstrap refused because of hosts that are not migrated, although the credentials are."""
    if isinstance(error, PreflightError):
        names = {finding.host for finding in failures(error.findings) if finding.check != "host"}
    else:
        names = set(cluster.members()) if error.reason == "not-set-up" else set()
    for host in cluster.hosts:
        with contextlib.suppress(RaftctlError):
            if host.name in names and _awaits_migration(host):
                return True
    return False


def _awaits_migration(host: InventoryHost) -> bool:
    machine, layout = reach(host), HostLayout(host.directory)
    data = machine.read_file(layout.config)
    return machine.read_file(layout.parked_config) is not None if data is None else _is_old(parse_config, data)


def _is_old(parse: Callable[..., object], data: bytes) -> bool:
    try:
        parse(data, name="")
    except UsageError as error:  # bootstrap reports a damaged file
        return isinstance(error, EarlierFormatError)
    return False
