"""List and reset this machine's TCP sockets, by sock_diag(7). Standard library only. Calls raise OSError."""

from __future__ import annotations

import errno
import ipaddress
import socket
import struct
from collections.abc import Iterator
from typing import Final, NamedTuple

from raftctl.cluster.vip import IPAddress
from raftctl.hosts import netlink

_SOCK_DIAG, _BY_FAMILY, _DESTROY = 4, 20, 21
_REQUEST: Final = struct.Struct("=BBxxI48s")  # struct inet_diag_req_v2: family, protocol, states, the socket's id
_ID: Final = slice(4, 52)  # in struct inet_diag_msg
_ENDS: Final = struct.Struct("!HH16s16s")  # the id begins with both ports and both addresses
_OPEN: Final = 1 << 1 | 1 << 8  # ESTABLISHED, CLOSE_WAIT: this side has not closed it
_LISTENING: Final = 1 << 10


class TCPSocket(NamedTuple):
    address: IPAddress
    port: int
    peer: IPAddress
    peer_port: int
    family: int
    kernel_id: bytes


def connections_at(ip: IPAddress) -> list[TCPSocket]:
    """Return the open connections whose local address is `ip`, also those that no process has accepted yet."""
    return [one for one in _sockets(_OPEN) if one.address == ip]


def listeners(port: int) -> list[IPAddress]:
    """Return the addresses at which something listens on `port`."""
    return [one.address for one in _sockets(_LISTENING) if one.port == port]


def reset(one: TCPSocket) -> bool:
    """End the connection with an RST. Returns False if the kernel lacks CONFIG_INET_DIAG_DESTROY."""
    try:
        netlink.ask(_SOCK_DIAG, _DESTROY, netlink.ACK, _REQUEST.pack(one.family, socket.IPPROTO_TCP, 0, one.kernel_id))
    except OSError as error:
        if error.errno in (errno.EOPNOTSUPP, errno.EINVAL):
            return False
        if error.errno not in (errno.ENOENT, errno.ESTALE):  # it has ended meanwhile
            raise
    return True


def _sockets(states: int) -> Iterator[TCPSocket]:
    for family, size in ((socket.AF_INET, 4), (socket.AF_INET6, 16)):
        request = _REQUEST.pack(family, socket.IPPROTO_TCP, states, b"")
        for answer in netlink.ask(_SOCK_DIAG, _BY_FAMILY, netlink.DUMP, request):
            port, peer_port, address, peer = _ENDS.unpack_from(answer[_ID])
            yield TCPSocket(_plain(address[:size]), port, _plain(peer[:size]), peer_port, family, answer[_ID])


def _plain(packed: bytes) -> IPAddress:
    address = ipaddress.ip_address(packed)
    return getattr(address, "ipv4_mapped", None) or address
