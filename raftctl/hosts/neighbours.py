"""Tell the subnet where an address is, and ask who has it: ARP (RFC 5227) and IPv6 neighbor discovery (RFC 4861).

Standard library only. Calls need CAP_NET_RAW, and raise OSError."""

from __future__ import annotations

import contextlib
import functools
import socket
import struct
import time
from typing import Final

from raftctl.cluster.settings.vip import IPAddress
from raftctl.hosts.addresses import Link

_ARP: Final = 0x0806
_ARP_PACKET: Final = struct.Struct("!HHBBH6s4s6s4s")  # ..., operation, sender (hardware, IP), target (hardware, IP)
_REQUEST, _REPLY = 1, 2
_EVERYBODY: Final = b"\xff" * 6
_ND_PACKET: Final = struct.Struct("!B3xB3x16sBB6s")  # type, flags, target, and one option: type, size, hardware
_SOLICITATION, _ADVERTISEMENT, _OVERRIDE = 135, 136, 0x20
_OF_THE_SOURCE, _OF_THE_TARGET = 1, 2
_ALL_NODES: Final = "ff02::1"
_ND_HOPS: Final = 255
_PACKET_BYTES: Final = 2048


def announce(link: Link, ip: IPAddress) -> None:
    """Send a gratuitous ARP, or an unsolicited neighbor advertisement."""
    if ip.version == 4:
        for operation in (_REQUEST, _REPLY):  # some devices take only one of the two
            packet = _arp(operation, link.hardware, ip.packed, link.hardware if operation == _REPLY else bytes(6), ip)
            arp_sender().sendto(packet, (link.name, _ARP, 0, 0, _EVERYBODY))
        return
    with _icmp(link) as sender:
        packet = _ND_PACKET.pack(_ADVERTISEMENT, _OVERRIDE, ip.packed, _OF_THE_TARGET, 1, link.hardware)
        sender.sendto(packet, (_ALL_NODES, 0, 0, link.ifindex))


def who_has(link: Link, ip: IPAddress, *, seconds: float) -> set[bytes]:
    """Ask once for `ip`. Return the hardware addresses that answer within `seconds`. No neighbour's cache changes."""
    found = set()
    with _icmp(link) if ip.version == 6 else socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM) as asker:
        if ip.version == 4:
            asker.bind((link.name, _ARP))
            asker.sendto(_arp(_REQUEST, link.hardware, bytes(4), bytes(6), ip), (link.name, _ARP, 0, 0, _EVERYBODY))
        else:
            group = f"ff02::1:ff{ip.packed[13]:02x}:{ip.packed[14:].hex()}"
            packet = _ND_PACKET.pack(_SOLICITATION, 0, ip.packed, _OF_THE_SOURCE, 1, link.hardware)
            asker.sendto(packet, (group, 0, 0, link.ifindex))
        deadline = time.monotonic() + seconds
        with contextlib.suppress(TimeoutError):
            while (left := deadline - time.monotonic()) > 0:
                asker.settimeout(left)
                found.add(_claimant(asker.recv(_PACKET_BYTES), ip))
    return found - {b"", link.hardware}


@functools.cache
def arp_sender() -> socket.socket:
    """Return a packet socket that receives nothing. It stays open: closing one takes many milliseconds."""
    sender = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM)
    sender.setblocking(False)
    return sender


def _arp(operation: int, sender: bytes, sender_ip: bytes, target: bytes, target_ip: IPAddress) -> bytes:
    return _ARP_PACKET.pack(1, 0x0800, 6, 4, operation, sender, sender_ip, target, target_ip.packed)


def _icmp(link: Link) -> socket.socket:
    """The kernel adds the IP header and the checksum."""
    raw = socket.socket(socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_ICMPV6)
    raw.setblocking(False)
    raw.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_HOPS, _ND_HOPS)
    raw.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_MULTICAST_LOOP, 0)
    raw.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, link.name.encode(errors="surrogateescape"))
    return raw


def _claimant(packet: bytes, ip: IPAddress) -> bytes:
    """Return the hardware address that `packet` gives for `ip`, b"" if it is about something else."""
    if ip.version == 4 and len(packet) >= _ARP_PACKET.size:
        hardware, claimed = _ARP_PACKET.unpack_from(packet)[5:7]
        return hardware if claimed == ip.packed else b""
    if ip.version == 6 and len(packet) >= _ND_PACKET.size:
        kind, _, claimed, option, _, hardware = _ND_PACKET.unpack_from(packet)
        return hardware if (kind, claimed, option) == (_ADVERTISEMENT, ip.packed, _OF_THE_TARGET) else b""
    return b""
