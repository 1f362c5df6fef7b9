"""Check that the hosts of a cluster reach each other's ports, and measure how long that takes."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Final

from raftctl.bootstrap.checks.finding import Finding, failure, passed
from raftctl.bootstrap.checks.host_facts import HostFacts
from raftctl.bootstrap.checks.script import ask_hosts, run_python
from raftctl.bootstrap.vip_on_host import in_its_network
from raftctl.host_port import join_address
from raftctl.hosts.programs import program_source
from raftctl.hosts.reach import reach
from raftctl.inventory.model import ClusterInventory, InventoryHost
from raftctl.member_files.addresses import FILE, stored_addresses
from raftctl.member_files.layout import HostLayout
from raftctl.waiting import COMMAND_SECONDS

_CONNECT: Final = program_source("probe_ports")
RoundTrips = Mapping[tuple[str, str], float]  # seconds from one host to another and back
_FIX: Final = "open this port in the firewall, or correct raftctl_address or mysqld's bind_address"
_FIX_STORED: Final = (
    "open this port in the firewall, or let that mysqld listen at the address of its host name (bind_address). "
    "If the name has moved, see `raftctl status`"
)


def check_reachability(cluster: ClusterInventory, facts: Mapping[str, HostFacts]) -> list[Finding]:
    """Connect from each host to all others. A port on which nothing listens yet must refuse the connection."""

    def check(host: InventoryHost) -> list[Finding]:
        places = [place for other in cluster.hosts if other is not host for place in _places(other, facts[other.name])]
        problems = run_python(reach(host), _CONNECT, [json.dumps([place[1:] for place in places])], list[str])
        found = [
            failure(host.name, "network", f"cannot reach {name} at {join_address(address, port)}: {problem}", _FIX)
            for (name, address, port, _), problem in zip(places, problems, strict=True)
            if problem
        ]
        return found or [passed(host.name, "network", "reaches the other members")]

    return _findings_of(cluster.hosts, check)


def check_replication_addresses(cluster: ClusterInventory, facts: Mapping[str, HostFacts]) -> list[Finding]:
    """Connect from each running server to the others, at the IP addresses that its controller has for their names."""
    servers = [host for host in cluster.hosts if facts[host.name].state is not None and facts[host.name].config]

    def check(host: InventoryHost) -> list[Finding]:
        machine = reach(host)
        book = stored_addresses(machine.read_file(f"{HostLayout(host.directory).state}/{FILE.name}"))
        found = [(other, book.of(other.address).of_mysqld) for other in servers if other is not host]
        if not (known := [(other, ip) for other, ip in found if ip != other.address]):
            return []
        places = json.dumps([(ip, other.mysql_port, True) for other, ip in known])
        problems = run_python(machine, _CONNECT, [places], list[str], prefix=in_its_network(host, may_share=True))
        failed = [
            f"replication calls {other.name} at {join_address(ip, other.mysql_port)}: {problem}"
            for (other, ip), problem in zip(known, problems, strict=True)
            if problem
        ]
        findings = [failure(host.name, "network", what, _FIX_STORED) for what in failed]
        return findings or [passed(host.name, "network", "reaches the addresses that replication uses")]

    return _findings_of(servers, check)


def check_family_of_newcomer(cluster: ClusterInventory, found: HostFacts) -> Iterator[Finding]:
    """Controllers that were set up with IPv4 alone do not listen on IPv6."""
    own = cluster.host(found.name).address
    others = [host.address for host in cluster.hosts if host.name != found.name]
    has_ipv6_member = any(":" in address or address in found.ipv6_names for address in others)
    if own in found.ipv6_names and not has_ipv6_member:
        what = f"{own} has only an IPv6 address, but the members' controllers listen only on IPv4"
        yield failure(found.name, "network", what, "give the host an IPv4 address, and its name an A record")


def _findings_of(hosts: Sequence[InventoryHost], check: Callable[[InventoryHost], list[Finding]]) -> list[Finding]:
    answers = ask_hosts(hosts, check, 2 * COMMAND_SECONDS)
    return [
        finding
        for name, answer in answers.items()
        for finding in ([failure(name, "network", answer, "check the host")] if isinstance(answer, str) else answer)
    ]


def measure_round_trips(hosts: Sequence[InventoryHost]) -> RoundTrips:
    """Time a TCP handshake from each host to all others. A refusal takes as long. Leaves out what gives no answer."""

    def measure(host: InventoryHost) -> dict[tuple[str, str], float]:
        others = [other for other in hosts if other is not host]
        places = json.dumps([(other.address, other.api_port) for other in others])
        prefix = in_its_network(host, may_share=True)
        times = run_python(reach(host), _CONNECT, [places, "time"], list[float | None], prefix=prefix)
        return {(host.name, other.name): took for other, took in zip(others, times, strict=True) if took is not None}

    answers = ask_hosts(hosts, measure, 2 * COMMAND_SECONDS).values()
    return {pair: took for answer in answers if not isinstance(answer, str) for pair, took in answer.items()}


def _places(host: InventoryHost, found: HostFacts) -> Iterator[tuple[str, str, int, bool]]:
    yield host.name, host.address, host.raft_port, False
    yield host.name, host.address, host.api_port, False
    if found.state is not None:
        is_closed = bool(found.addresses) or found.state.is_on("skip_networking")  # until bootstrap restarts it
        yield host.name, host.address, host.mysql_port, not is_closed
