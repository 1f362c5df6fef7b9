"""Check that the hosts of a new cluster reach each other's ports, and measure how long that takes."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from raftctl.bootstrap.checks.finding import Finding, failure, passed
from raftctl.bootstrap.checks.host_facts import HostFacts
from raftctl.bootstrap.checks.script import ask_hosts, run_python
from raftctl.bootstrap.vip_on_host import in_its_network
from raftctl.hosts.programs import program_source
from raftctl.hosts.reach import reach
from raftctl.inventory.model import ClusterInventory, InventoryHost, join_address
from raftctl.waiting import COMMAND_SECONDS

_CONNECT: Final = program_source("probe_ports")
RoundTrips = Mapping[tuple[str, str], float]  # seconds from one host to another and back
_FIX: Final = "open this port in the firewall, or correct raftctl_address or mysqld's bind_address"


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

    answers = ask_hosts(cluster.hosts, check, 2 * COMMAND_SECONDS)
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
