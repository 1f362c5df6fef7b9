"""How much the other end of a TCP connection has confirmed, by sock_diag(7). Standard library only."""

from __future__ import annotations

import contextlib
import ipaddress
import socket
import struct
from typing import Final

from raftctl.hosts import netlink

_SOCK_DIAG, _BY_FAMILY, _INFO = 4, 20, 2  # NETLINK_SOCK_DIAG, SOCK_DIAG_BY_FAMILY, INET_DIAG_INFO
_ESTABLISHED: Final = 1 << 1
_PORTS, _PEER, _COOKIE, _FIXED_BYTES = slice(4, 8), 24, slice(44, 52), 72  # in struct inet_diag_msg
_BYTES_ACKED: Final = slice(120, 128)  # in struct tcp_info


def confirmed(*, port: int, peer: str, peer_port: int) -> tuple[bytes, int] | None:
    """Return the id of an established connection to this machine's `port`, and the bytes that `peer` has confirmed.

    If `peer` is a name, only the ports count. Returns None unless exactly one connection fits. Raises OSError."""
    wanted, ports, found = _address(peer), struct.pack("!HH", port, peer_port), []
    for family, size in ((socket.AF_INET, 4), (socket.AF_INET6, 16)):
        request = struct.pack("=BBBxI", family, socket.IPPROTO_TCP, 1 << (_INFO - 1), _ESTABLISHED) + ports + bytes(44)
        for answer in netlink.ask(_SOCK_DIAG, _BY_FAMILY, netlink.DUMP, request):
            acked = netlink.attributes(answer[_FIXED_BYTES:]).get(_INFO, b"")[_BYTES_ACKED]
            if answer[_PORTS] == ports and acked and wanted in (None, _address(answer[_PEER : _PEER + size])):
                found.append((answer[_COOKIE], struct.unpack("=Q", acked)[0]))
    return found[0] if len(found) == 1 else None


def _address(written: str | bytes) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    with contextlib.suppress(ValueError):
        address = ipaddress.ip_address(written)
        return getattr(address, "ipv4_mapped", None) or address
    return None
