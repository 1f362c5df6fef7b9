"""Find a host's own addresses, for a mysqld that listens only on loopback.

Bootstrap adds these addresses to bind_address, so that other members can reach mysqld. The inventory's address usually
works. But a host behind NAT does not own that address, and a host may resolve its own name to loopback (127.0.1.1 on
Debian). In these cases, use the address from which the host connects to the other members."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from raftctl.bootstrap.checks.script import run_python
from raftctl.hosts.base import Host
from raftctl.mysql.requirements.access import LOOPBACK, is_loopback_only

__all__ = ["LOOPBACK", "is_loopback_only", "own_addresses"]

# Connecting a UDP socket sends nothing: the kernel only chooses the source address. If the destination is an address of
# this host, the source is the same address.
_FIND: Final = """import ipaddress, json, socket, sys
def own(destination):
    try:
        ways = socket.getaddrinfo(destination, 9, type=socket.SOCK_DGRAM)
    except OSError:
        return
    for family, kind, _, _, where in ways:
        try:
            with socket.socket(family, kind) as probe:
                probe.connect(where)
                found = ipaddress.ip_address(probe.getsockname()[0].partition("%")[0])
        except OSError:
            continue
        if not found.is_loopback and not found.is_link_local:
            yield str(found)
print(json.dumps(next(filter(None, (list(dict.fromkeys(own(way))) for way in sys.argv[1:])), [])))
"""


def own_addresses(machine: Host, member: str, others: Sequence[str]) -> tuple[str, ...]:
    """Return the addresses of this host that other members can connect to.

    `member` is the host's address in the inventory, `others` are those of the other members. Returns nothing if the
    host has no network. Raises HostError."""
    return run_python(machine, _FIND, [member, *others], tuple[str, ...])
