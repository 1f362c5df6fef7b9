"""List, watch and reset this machine's TCP sockets, by sock_diag(7). Standard library only. Calls raise OSError."""

from __future__ import annotations

import contextlib
import errno
import ipaddress
import socket
import struct
from collections.abc import Iterator
from typing import Final, NamedTuple

from raftctl.cluster.vip import IPAddress
from raftctl.hosts import netlink

_SOCK_DIAG, _BY_FAMILY, _DESTROY, _INFO = 4, 20, 21, 2
_REQUEST: Final = struct.Struct("=BBBxI48s")  # struct inet_diag_req_v2: family, protocol, extras, states, id
_ID, _ATTRIBUTES = slice(4, 52), slice(72, None)  # in struct inet_diag_msg
_BYTES_ACKED: Final = slice(120, 128)  # in struct tcp_info
_ENDS: Final = struct.Struct("!HH16s16s")  # the id begins with both ports and both addresses
_ESTABLISHED: Final = 1 << 1
_OPEN: Final = _ESTABLISHED | 1 << 8  # with CLOSE_WAIT: this side has not closed it
_OPENING: Final = 1 << 3
_LISTENING: Final = 1 << 10


class TCPSocket(NamedTuple):
    address: IPAddress
    port: int
    peer: IPAddress
    peer_port: int
    family: int
    kernel_id: bytes
    confirmed_bytes: int | None = None


def connections_at(ip: IPAddress) -> list[TCPSocket]:
    """Return the open connections whose local address is `ip`, also those that no process has accepted yet."""
    return [one for one in _sockets(_OPEN) if one.address == ip]


def connections_to(port: int) -> list[TCPSocket]:
    """Return the connections to this machine's `port`, from their SYN on."""
    return [one for one in _sockets(_ESTABLISHED | _OPENING, ports=(port, 0)) if one.port == port]


def listeners(port: int) -> list[IPAddress]:
    """Return the addresses at which something listens on `port`."""
    return [one.address for one in _sockets(_LISTENING) if one.port == port]


def listens_at(ip: IPAddress) -> bool:
    """Whether a socket listens at just this address."""
    return any(one.address == ip for one in _sockets(_LISTENING))


def confirmed(*, port: int, peer: str, peer_port: int) -> tuple[bytes, int] | None:
    """Return the id of an established connection to this machine's `port`, and the bytes that `peer` has confirmed.

    If `peer` is a name, only the ports count. Returns None unless exactly one connection fits."""
    wanted = None
    with contextlib.suppress(ValueError):
        wanted = plain(peer)
    found = [
        (one.kernel_id, one.confirmed_bytes)
        for one in _sockets(_ESTABLISHED, ports=(port, peer_port), extras=1 << (_INFO - 1))
        if (one.port, one.peer_port) == (port, peer_port) and wanted in (None, one.peer)
        if one.confirmed_bytes is not None
    ]
    return found[0] if len(found) == 1 else None


def reset(one: TCPSocket) -> bool:
    """End the connection with an RST. Returns False if the kernel lacks CONFIG_INET_DIAG_DESTROY."""
    request = _REQUEST.pack(one.family, socket.IPPROTO_TCP, 0, 0, one.kernel_id)
    try:
        netlink.ask(_SOCK_DIAG, _DESTROY, netlink.ACK, request)
    except OSError as error:
        if error.errno in (errno.EOPNOTSUPP, errno.EINVAL):
            return False
        if error.errno not in (errno.ENOENT, errno.ESTALE):  # it has ended meanwhile
            raise
    return True


def _sockets(states: int, *, ports: tuple[int, int] = (0, 0), extras: int = 0) -> Iterator[TCPSocket]:
    """The kernel leaves out sockets with other `ports`; 0 stands for any."""
    for family, size in ((socket.AF_INET, 4), (socket.AF_INET6, 16)):
        request = _REQUEST.pack(family, socket.IPPROTO_TCP, extras, states, _ENDS.pack(*ports, b"", b""))
        for answer in netlink.ask(_SOCK_DIAG, _BY_FAMILY, netlink.DUMP, request):
            port, peer_port, address, peer = _ENDS.unpack_from(answer[_ID])
            acked = netlink.attributes(answer[_ATTRIBUTES]).get(_INFO, b"")[_BYTES_ACKED]
            count = struct.unpack("=Q", acked)[0] if acked else None
            yield TCPSocket(plain(address[:size]), port, plain(peer[:size]), peer_port, family, answer[_ID], count)


def plain(written: bytes | str) -> IPAddress:
    address = ipaddress.ip_address(written)
    return getattr(address, "ipv4_mapped", None) or address
