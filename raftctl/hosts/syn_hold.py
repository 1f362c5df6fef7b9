"""Let new TCP connections to one address and port wait, then pass them to whichever host has the address.

A listener on the address itself takes precedence over mysqld's, which is on all addresses. It answers nothing, while a
raw socket keeps a copy of each SYN. Sending these again saves the clients the second after which they would repeat
them. Open connections are not touched, and nothing outlasts this process. Needs CAP_NET_ADMIN and CAP_NET_RAW."""

from __future__ import annotations

import array
import contextlib
import ipaddress
import socket
import struct
from collections.abc import Sequence
from typing import Final

from raftctl.cluster.settings.vip import IPAddress

_TCP_REPAIR: Final = 19  # such a socket may bind to a port that is in use
_ATTACH_FILTER, _FORCE_RECEIVE_BUFFER = 26, 33
_BUFFER_BYTES: Final = 2 << 20  # some thousand SYNs; further clients repeat theirs
_PACKET_BYTES: Final = 2048
_HOPS: Final = 64
_SYN, _RST, _ACK = 0x02, 0x04, 0x10
# Classic BPF. An instruction is (operation, skip if true, skip if false, argument).
_X_IS, _X_IS_IP_HEADER, _BYTE_AT_X, _SHORT_AT_X, _AND, _EQUALS, _KEEP = 0x01, 0xB1, 0x50, 0x48, 0x54, 0x15, 0x06
_DROP: Final = (_KEEP, 0, 0, 0)


class SynHold:
    """The hold begins at once. Raises OSError; nothing blocks."""

    def __init__(self, ip: IPAddress, port: int) -> None:
        self._ip = ip
        self._family = socket.AF_INET if ip.version == 4 else socket.AF_INET6
        with contextlib.ExitStack() as undo:
            # It gets only what the firewall has let in, so nothing else is ever passed on.
            self._copies = undo.enter_context(self._socket(socket.SOCK_RAW, socket.IPPROTO_TCP))
            _attach(self._copies, [_DROP])
            self._take_copies()  # what came before the filter
            self._copies.bind((str(ip), 0))
            with contextlib.suppress(PermissionError):  # in a user namespace
                self._copies.setsockopt(socket.SOL_SOCKET, _FORCE_RECEIVE_BUFFER, _BUFFER_BYTES)
            self._listener = undo.enter_context(self._socket(socket.SOCK_STREAM))
            _attach(self._listener, [_DROP])
            self._listener.setsockopt(socket.IPPROTO_TCP, _TCP_REPAIR, 1)
            self._listener.bind((str(ip), port))
            _attach(self._copies, _syns_to(port, ip.version))
            self._listener.listen()
            undo.pop_all()

    def release(self) -> int:
        """End the hold, and return the number of SYNs that have waited. Raises OSError, but only after its end."""
        self._listener.close()
        with self._copies, self._socket(socket.SOCK_RAW, socket.IPPROTO_RAW) as sender:
            _attach(self._copies, [_DROP])
            waiting = self._take_copies()
            for source, segment in waiting:
                with contextlib.suppress(OSError):
                    sender.sendto(_packet(source, self._ip, segment), (str(self._ip), 0))
        return len(waiting)

    def _socket(self, kind: int, protocol: int = 0) -> socket.socket:
        return socket.socket(self._family, kind | socket.SOCK_NONBLOCK, protocol)

    def _take_copies(self) -> list[tuple[IPAddress, bytes]]:
        found = {}
        with contextlib.suppress(BlockingIOError):
            while True:
                data, (source, *_) = self._copies.recvfrom(_PACKET_BYTES)
                segment = data[4 * (data[0] & 0xF) :] if self._ip.version == 4 else data
                found[source, segment[:2]] = ipaddress.ip_address(source), segment
        return list(found.values())


def _syns_to(port: int, version: int) -> list[tuple[int, int, int, int]]:
    return [
        (_X_IS_IP_HEADER if version == 4 else _X_IS, 0, 0, 0),  # with IPv6, a raw socket gets no IP header
        (_SHORT_AT_X, 0, 0, 2),
        (_EQUALS, 0, 4, port),
        (_BYTE_AT_X, 0, 0, 13),
        (_AND, 0, 0, _SYN | _RST | _ACK),
        (_EQUALS, 0, 1, _SYN),
        (_KEEP, 0, 0, _PACKET_BYTES),
        _DROP,
    ]


def _attach(sock: socket.socket, program: Sequence[tuple[int, int, int, int]]) -> None:
    code = array.array("B", b"".join(struct.pack("HBBI", *one) for one in program))
    sock.setsockopt(socket.SOL_SOCKET, _ATTACH_FILTER, struct.pack("HP", len(program), code.buffer_info()[0]))


def _packet(source: IPAddress, target: IPAddress, segment: bytes) -> bytes:
    """The checksum is computed anew: a virtual interface delivers segments without one."""
    ends, size = source.packed + target.packed, len(segment)
    summed = ends + struct.pack("!HH", socket.IPPROTO_TCP, size) + segment[:16] + segment[18:] + bytes(size % 2)
    checksum = struct.pack("!H", -int.from_bytes(summed) % 0xFFFF)
    if target.version == 4:  # Linux fills in the rest
        header = struct.pack("!B7xBB2x", 0x45, _HOPS, socket.IPPROTO_TCP)
    else:
        header = struct.pack("!B3xHBB", 0x60, size, socket.IPPROTO_TCP, _HOPS)
    return header + ends + segment[:16] + checksum + segment[18:]
