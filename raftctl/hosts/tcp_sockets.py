"""List, watch and reset this machine's TCP sockets, by sock_diag(7). Standard library only. Calls raise OSError."""

from __future__ import annotations

import contextlib
import errno
import ipaddress
import socket
import struct
import sys
from collections.abc import Collection, Iterator
from typing import Final, NamedTuple

from raftctl.cluster.settings.vip import IPAddress
from raftctl.hosts import netlink

_SOCK_DIAG, _BY_FAMILY, _DESTROY, _INFO = 4, 20, 21, 2
_REQUEST: Final = struct.Struct("=BBBxI48s")  # struct inet_diag_req_v2: family, protocol, extras, states, id
_ID, _ATTRIBUTES = slice(4, 52), slice(72, None)  # in struct inet_diag_msg
_USER: Final = slice(64, 68)  # there too
_ANY_COOKIE: Final = bytes(4) + b"\xff" * 8  # the end of an id: no interface, and INET_DIAG_NOCOOKIE
_BYTES_ACKED: Final = slice(120, 128)  # in struct tcp_info
_TRAFFIC: Final = struct.Struct("=68xI28xI16xQ20xI4xI")  # rtt, total_retrans, bytes_acked, min_rtt, data_segs_out
_FILTER, _JUMP, _IF_PEER = 1, 1, 8  # INET_DIAG_REQ_BYTECODE, and two of its operations
_OPERATION: Final = struct.Struct("=BBH")  # its code, and how many bytes to go on if it is true, and if not
_HOST: Final = struct.Struct("=BBxxi")  # family, prefix length, port
_ENDS: Final = struct.Struct("!HH16s16s")  # the id begins with both ports and both addresses
_ESTABLISHED: Final = 1 << 1
_OPEN: Final = _ESTABLISHED | 1 << 8  # with CLOSE_WAIT: this side has not closed it
_OPENING: Final = 1 << 3
_LISTENING: Final = 1 << 10


class Traffic(NamedTuple):
    """What this end has sent on a connection. `segments` have data, and include those that were `resent`."""

    confirmed_bytes: int
    segments: int
    resent: int
    round_trip_seconds: float
    least_round_trip_seconds: float

    def since(self, before: Traffic) -> Traffic:
        return self._replace(
            confirmed_bytes=self.confirmed_bytes - before.confirmed_bytes,
            segments=(self.segments - before.segments) % 2**32,
            resent=(self.resent - before.resent) % 2**32,
        )


class TCPSocket(NamedTuple):
    address: IPAddress
    port: int
    peer: IPAddress
    peer_port: int
    family: int
    kernel_id: bytes
    confirmed_bytes: int | None = None
    traffic: Traffic | None = None  # from Linux 4.6 on


def connections_at(ip: IPAddress) -> list[TCPSocket]:
    """Return the open connections whose local address is `ip`, also those that no process has accepted yet."""
    return [one for one in _sockets(_OPEN) if one.address == ip]


def connections_to(port: int) -> list[TCPSocket]:
    """Return the connections to this machine's `port`, from their SYN on."""
    return [one for one in _sockets(_ESTABLISHED | _OPENING, ports=(port, 0)) if one.port == port]


def connections_with(peers: Collection[IPAddress]) -> list[TCPSocket]:
    """Return the established connections with these hosts. The kernel selects them among those of all clients."""
    program = b""  # to end exactly at its end accepts a socket, and four bytes later rejects it
    for peer in peers:
        host = (
            _HOST.pack(socket.AF_INET if peer.version == 4 else socket.AF_INET6, peer.max_prefixlen, -1) + peer.packed
        )
        accept = _OPERATION.pack(_JUMP, 4, len(program) + 4) if program else b""
        program = _OPERATION.pack(_IF_PEER, len(host) + 4, len(host) + 8) + host + accept + program
    found = _sockets(_ESTABLISHED, extras=1 << (_INFO - 1), only=netlink.attribute(_FILTER, program)) if peers else ()
    return [one for one in found if one.peer in peers]


def listeners(port: int) -> list[IPAddress]:
    """Return the addresses at which something listens on `port`."""
    return [one.address for one in _sockets(_LISTENING) if one.port == port]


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


def local_peer_user(connection: socket.socket) -> int | None:
    """Return the user who owns the other end of an IPv4 connection within this machine, None if it has ended."""
    try:
        (peer, peer_port), (own, own_port) = connection.getpeername(), connection.getsockname()
        ends = _ENDS.pack(peer_port, own_port, socket.inet_aton(peer), socket.inet_aton(own))
        request = _REQUEST.pack(socket.AF_INET, socket.IPPROTO_TCP, 0, _OPEN, ends + _ANY_COOKIE)
        answers = netlink.ask(_SOCK_DIAG, _BY_FAMILY, netlink.ACK, request)
    except OSError as error:
        if error.errno != errno.ENOTCONN:
            raise
        return None
    return int.from_bytes(answers[0][_USER], sys.byteorder)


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


def _sockets(
    states: int, *, ports: tuple[int, int] = (0, 0), extras: int = 0, only: bytes = b""
) -> Iterator[TCPSocket]:
    """The kernel leaves out sockets with other `ports`; 0 stands for any."""
    for family, size in ((socket.AF_INET, 4), (socket.AF_INET6, 16)):
        request = _REQUEST.pack(family, socket.IPPROTO_TCP, extras, states, _ENDS.pack(*ports, b"", b"")) + only
        for answer in netlink.ask(_SOCK_DIAG, _BY_FAMILY, netlink.DUMP, request):
            port, peer_port, address, peer = _ENDS.unpack_from(answer[_ID])
            info = netlink.attributes(answer[_ATTRIBUTES]).get(_INFO, b"")
            count = struct.unpack("=Q", info[_BYTES_ACKED])[0] if info[_BYTES_ACKED] else None
            ends = plain(address[:size]), port, plain(peer[:size]), peer_port
            yield TCPSocket(*ends, family, answer[_ID], count, _traffic(info))


def _traffic(info: bytes) -> Traffic | None:
    if len(info) < _TRAFFIC.size:
        return None
    round_trip_us, resent, confirmed_bytes, least_us, segments = _TRAFFIC.unpack_from(info)
    return Traffic(confirmed_bytes, segments, resent, round_trip_us / 1e6, least_us / 1e6)


def plain(written: bytes | str) -> IPAddress:
    address = ipaddress.ip_address(written)
    return getattr(address, "ipv4_mapped", None) or address
