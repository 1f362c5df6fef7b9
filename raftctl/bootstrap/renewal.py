"""Replace expired certificates through SSH.

With an expired certificate, nobody can use a controller's API. Bootstrap needs the API to learn the cluster's state,
and a restarted mysqld waits for the controllers. So bootstrap replaces these certificates before anything else.
Controllers notice new files without a restart."""

from __future__ import annotations

import datetime as dt
from collections.abc import Mapping
from typing import Final

from raftctl.bootstrap.checks.host_facts import HostFacts
from raftctl.bootstrap.credentials import cluster_ca
from raftctl.bootstrap.credentials.cluster_ca import KeyPair
from raftctl.errors import RefusedError
from raftctl.hosts.reach import reach
from raftctl.inventory.model import ClusterInventory, InventoryHost
from raftctl.member_files.layout import HostLayout

_FILES_SECONDS: Final = 30.0


def hosts_to_renew(
    cluster: ClusterInventory, facts: Mapping[str, HostFacts], authority: bytes, cluster_id: str, *, now: dt.datetime
) -> list[InventoryHost]:
    """Return the hosts that need a new certificate from `authority`.

    Raises RefusedError if a host trusts another authority that is still valid: then somebody has replaced the authority
    from another machine."""
    found: list[InventoryHost] = []
    ours = cluster_ca.valid_now(authority, now=now)
    for host in cluster.hosts:
        seen = facts[host.name]
        if seen.config is None or (seen.config.cluster_id, seen.config.node) != (cluster_id, host.name):
            continue
        if (theirs := cluster_ca.valid_now(seen.authorities, now=now)) and not theirs & ours:
            raise RefusedError(
                f"{host.name} does not use the certificate authority in {cluster.credentials}",
                reason="other-authority",
                hint="your directory may be outdated: copy it from the machine where you last renewed the authority",
            )
        if not cluster_ca.is_accepted(seen.certificate, authority, now=now):
            found.append(host)
    return found


def renew(host: InventoryHost, seen: HostFacts, authority: KeyPair, *, now: dt.datetime) -> None:
    """Give the host a new certificate for the same member identity. Raises HostError."""
    assert seen.config is not None
    uid = cluster_ca.uid_in(seen.certificate)
    if uid is None:
        uid = seen.config.member.uid
    if seen.authorities != authority.certificate:
        path = HostLayout(host.directory).authority
        reach(host).write_file(path, authority.certificate, mode=0o644)
    write_pair(host, cluster_ca.issue_node(authority, host.name, host.address, now=now, uid=uid))


def write_pair(host: InventoryHost, pair: KeyPair) -> None:
    """Replace the controller's certificate and key. Raises HostError."""
    machine, layout = reach(host), HostLayout(host.directory)
    machine.write_file(f"{layout.key}.new", pair.key, mode=0o600)
    machine.write_file(f"{layout.certificate}.new", pair.certificate, mode=0o644)
    # Rename both together: a controller cannot start with a key and a certificate that do not match.
    move = 'mv -f "$1.new" "$1" && mv -f "$2.new" "$2"'
    machine.run(["sh", "-c", move, "sh", layout.key, layout.certificate], timeout=_FILES_SECONDS)
