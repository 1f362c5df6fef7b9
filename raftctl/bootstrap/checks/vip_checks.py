"""Check that a virtual IP can work on the hosts. `doctor`, `bootstrap`, `member add` and `config set` share this."""

from __future__ import annotations

import contextlib
from collections.abc import Collection, Iterator, Mapping
from typing import Final

import msgspec

from raftctl.bootstrap import vip_on_host
from raftctl.bootstrap.checks.finding import Finding, failure, failures, passed, warning
from raftctl.bootstrap.checks.script import ask_hosts
from raftctl.bootstrap.server_plan import ServerPlan
from raftctl.bootstrap.vip_on_host import Survey
from raftctl.cluster.state import MemberRole, Settings
from raftctl.errors import HostError
from raftctl.hosts.vip_survey import INTERFACE, LISTENING, PRIVILEGES
from raftctl.inventory.model import ClusterInventory, InventoryHost
from raftctl.waiting import COMMAND_SECONDS

CHECK: Final = "vip"
_FIXES: Final = {
    INTERFACE: "choose an address in a subnet that all data hosts share, or name the interface with vip.interface or "
    "raftctl_vip_interface. docs/operate/applications.md says where a VIP cannot work",
    PRIVILEGES: "give this container both capabilities, or use HAProxy",
    LISTENING: "set bind_address = * in its option file, and restart mysqld. If bind_address is in zz-raftctl.cnf, "
    "write vip.address into the inventory and run `raftctl bootstrap`",
}


class Situation(msgspec.Struct, frozen=True, kw_only=True):
    """`primary`: the member that may have the address already, "" if none may.

    `is_in_use`: it is the cluster's VIP now. `rebound`: the servers whose `bind_address` bootstrap is going to correct.
    `newcomer`: look only at this host, which joins a cluster."""

    primary: str = ""
    is_in_use: bool = False
    rebound: Collection[str] = ()
    newcomer: str = ""


def rebound(plans: Mapping[str, ServerPlan]) -> list[str]:
    return [name for name, plan in plans.items() if ("bind_address", "*") in [(c.name, c.new) for c in plan.changes]]


def check_vip(cluster: ClusterInventory, settings: Settings, known: Situation) -> list[Finding]:
    """Look at the hosts, and return the findings about the VIP of `settings`. Changes nothing."""
    if not settings.vip_address:
        return []

    def look(host: InventoryHost) -> Survey:
        return vip_on_host.survey(host, settings, probes=not known.newcomer and host.role is MemberRole.DATA)

    hosts = [host for host in cluster.hosts if host.has_mysql and known.newcomer in ("", host.name)]
    return list(judge(cluster, settings.vip_address, ask_hosts(hosts, look, 2 * COMMAND_SECONDS), known))


def check_running(cluster: ClusterInventory, *, primary: str, plans: Mapping[str, ServerPlan]) -> list[Finding]:
    """Check the VIP of a running cluster. If that has none, check whether it could get the inventory's."""
    settings, noted = cluster.settings, None
    with contextlib.suppress(HostError, StopIteration):
        host = next(one for one in cluster.hosts if one.name == primary or (one.has_mysql and not primary))
        if noted := vip_on_host.noted_address(host):
            interface = settings.vip_interface if host.vip_interface else noted[1]
            settings = msgspec.structs.replace(settings, vip_address=noted[0], vip_interface=interface)
    known = Situation(primary=primary, is_in_use=bool(noted), rebound=() if noted else rebound(plans))
    return check_vip(cluster, settings, known)


def judge(
    cluster: ClusterInventory, address: str, surveys: Mapping[str, Survey | str], known: Situation
) -> Iterator[Finding]:
    """`surveys` has an error text for a host that could not be asked."""
    seen = {name: found for name, found in surveys.items() if isinstance(found, Survey)}
    for name, found in surveys.items():
        if isinstance(found, str):
            if name == known.primary and not known.is_in_use:  # it would take the address unchecked
                yield failure(name, CHECK, f"cannot check the VIP here: {found}", "repair SSH to this host")
            else:
                yield warning(name, CHECK, f"cannot check the VIP here: {found}", "see `raftctl status` afterwards")
            continue
        findings = list(_host(cluster.host(name), address, found, known))
        yield from findings
        if found.interface and not failures(findings):
            does = "has" if found.present else "can hold"
            yield passed(name, CHECK, f"{does} {address} on {found.interface}")
    ports = {host.name: host.mysql_port for host in cluster.hosts if _has_known_port(host)}
    if len(set(ports.values())) > 1:
        what = f"applications would find mysqld at different ports of {address}: {_listed(ports)}"
        yield failure(cluster.name, CHECK, what, "give all data members the same port, or use HAProxy")
    members = {hardware for found in seen.values() for hardware in found.hardware}
    if others := sorted({answer for found in seen.values() for answer in found.answers} - members):
        what = f"another machine answers for {address}, from the hardware address {', '.join(others)}"
        report = warning if known.is_in_use and len(seen) < len(surveys) else failure  # a member was not asked
        yield report(cluster.name, CHECK, what, "remove the address there, or choose a free one")


def _has_known_port(host: InventoryHost) -> bool:
    return host.role is MemberRole.DATA and "mysql_port" not in host.unnamed


def _listed(ports: Mapping[str, int]) -> str:
    return ", ".join(f"{name} has {port}" for name, port in ports.items())


def _host(host: InventoryHost, address: str, found: Survey, known: Situation) -> Iterator[Finding]:
    name = host.name
    if found.is_own:
        what = f"its own address, {host.address}, is the VIP {address}"
        yield failure(
            name, CHECK, what, "choose a free address, or set raftctl_address to one that stays with the host"
        )
    elif found.present and name != known.primary and not (known.is_in_use and found.expires):
        what = f"it has the address {address}, but is not the primary"
        fix = f"if another tool has left it there, run `ip address del {found.present[0]}`. Else choose a free address"
        yield failure(name, CHECK, what, fix)
    if found.keepalived_has_it:
        what = f"keepalived runs, and may add or remove {address}"
        yield failure(name, CHECK, what, "stop and disable it, but keep the address: see docs/operate/applications.md")
    elif found.keepalived_runs:
        yield warning(name, CHECK, "keepalived runs", f"make sure that it does not manage {address}")
    for kind, what in found.obstacles.items():
        if host.role is MemberRole.DATA and not (kind == LISTENING and name in known.rebound):
            yield failure(name, CHECK, f"{address} would not work: {what}", _FIXES[kind])
