"""What `raftctl config` does when the virtual IP changes."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import msgspec

from raftctl.bootstrap import vip_on_host
from raftctl.bootstrap.checks.finding import Severity, failures
from raftctl.bootstrap.checks.vip_checks import Situation, check_vip
from raftctl.cli.confirmation import warn
from raftctl.client.cluster import Cluster
from raftctl.client.waiting import on_all
from raftctl.cluster.settings.vip import parse_address
from raftctl.cluster.state import ClusterState, Settings
from raftctl.errors import HostError, RaftctlError, RefusedError
from raftctl.hosts.reach import own_place, reach
from raftctl.inventory.model import ClusterInventory, InventoryHost, mysql_ports
from raftctl.operations.certificate_rotation import CertificateRotation
from raftctl.status.model import IssueCode
from raftctl.waiting import poll

TAKE_SECONDS: Final = 10.0


def consequences(
    inventory: ClusterInventory, state: ClusterState, wanted: Settings, caution: Callable[[str], None]
) -> list[str]:
    """Check the hosts, and return the lines for the plan. Raises RefusedError."""
    old, new = _ip(state.settings.vip_address), _ip(wanted.vip_address)
    known = Situation(primary=state.primary, is_in_use=old == new)
    findings = check_vip(_members(inventory, state), wanted, known)
    for one in (finding for finding in findings if finding.severity is Severity.WARN):
        caution(f"{one.host}: {one.what} ({one.fix})")
    if failed := failures(findings):
        causes, fixes = [f"{one.host}: {one.what}" for one in failed], dict.fromkeys(one.fix for one in failed)
        raise RefusedError("cannot change the VIP", reason="preflight", causes=causes, hint="; ".join(fixes))
    lines = [f"{state.primary} releases {old}, and ends the connections to that address"] if old and old != new else []
    return lines + ([f"{state.primary} holds {new}, which then moves with the primary"] if new and old != new else [])


def tell_interfaces(inventory: ClusterInventory, state: ClusterState) -> None:
    """Give each host its `raftctl_vip_interface`. Raises HostError if one that has this variable does not answer."""

    def tell(host: InventoryHost) -> None:
        try:
            for file in vip_on_host.interface_files(host):
                own_place(host)
                reach(host).write_file(file.path, file.data, mode=file.mode)
        except HostError:
            if host.vip_interface:
                raise

    on_all(tell, _members(inventory, state).hosts)


def renew_certificates(inventory: ClusterInventory, state: ClusterState, address: str) -> None:
    """Put the new VIP into the certificates, for clients of the API there. Only warns of a host that fails."""
    if _ip(address) == _ip(state.settings.vip_address):
        return
    members = _members(inventory, state)
    for host in (host for host in members.hosts if host.has_mysql):
        alone, uids = msgspec.structs.replace(members, hosts=(host,)), {host.name: state.members[host.name].uid}
        try:
            CertificateRotation(alone, TAKE_SECONDS, uids, address).renew_host(host)
        except RaftctlError as error:
            warn(f"the certificate of {host.name} may not fit the new VIP ({error}): run `raftctl bootstrap` later")


def _ip(address: str) -> str:
    return address and str(parse_address(address).ip)


def wait_until_held(cluster: Cluster, address: str, timeout: float | None) -> None:
    """Raises RaftctlError if the primary does not get the address."""

    def problem() -> str | None:
        now = cluster.status()
        missing = next((issue.text for issue in now.issues if issue.code is IssueCode.VIP_MISSING), None)
        is_held = now.vip is not None and now.vip.address == address and now.vip.holder is not None
        return missing or (None if is_held else f"no member holds {address} yet")

    if why := poll(problem, timeout=timeout or TAKE_SECONDS):
        raise RaftctlError(
            f"the setting is changed, but the primary does not hold {address}",
            causes=[why],
            hint="see `raftctl status`, or run `raftctl config undo`",
        )


def _members(inventory: ClusterInventory, state: ClusterState) -> ClusterInventory:
    hosts = inventory.with_ports(mysql_ports(state.members)).hosts
    return msgspec.structs.replace(inventory, hosts=tuple(host for host in hosts if host.name in state.members))
