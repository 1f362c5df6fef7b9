"""This machine's interfaces and IP addresses, by rtnetlink(7). Standard library only. Calls raise OSError."""

from __future__ import annotations

import contextlib
import errno
import ipaddress
import socket
import struct
from collections.abc import Sequence
from typing import Final, NamedTuple

from raftctl.cluster.settings.vip import Assigned, IPAddress, Prefixed, Vip, neighbours_of
from raftctl.hosts import netlink

_ROUTE: Final = 0  # NETLINK_ROUTE
_GET_LINK, _SET_LINK, _NEW_ADDRESS, _DELETE_ADDRESS, _GET_ADDRESS = 18, 19, 20, 21, 22
_CREATE_OR_REPLACE: Final = 0x400 | 0x100
_LINK: Final = struct.Struct("=BxHiII")  # struct ifinfomsg: family, type, index, flags, changed flags
_ADDRESS: Final = struct.Struct("=BBBBI")  # struct ifaddrmsg: family, prefix length, flags, scope, index
_NEIGHBOUR: Final = struct.Struct("=B3xi4x")  # struct ndmsg: family, index
_DELETE_NEIGHBOUR, _DESTINATION = 29, 1
_LIFETIMES: Final = struct.Struct("=II8x")  # struct ifa_cacheinfo: preferred, valid
_HARDWARE, _NAME, _PER_FAMILY = 1, 3, 26  # IFLA_...
_PEER, _LOCAL, _LABEL, _CACHE_INFO, _FLAGS = 1, 2, 3, 6, 8  # IFA_...
_SECONDARY, _NO_DAD, _TENTATIVE, _NO_PREFIX_ROUTE = 0x1, 0x2, 0x40, 0x200  # IFA_F_...
_UP, _NO_ARP, _CARRIER = 0x1, 0x80, 0x10000  # IFF_...
_ETHERNET: Final = 1  # ARPHRD_ETHER
_INET_CONF, _PROMOTE_SECONDARIES, _NESTED = 1, 20, 0x8000
_FOREVER: Final = 0xFFFFFFFF


class Link(NamedTuple):
    ifindex: int
    name: str
    hardware: bytes
    is_up: bool
    has_arp: bool


def links() -> list[Link]:
    return [_link(answer) for answer in netlink.ask(_ROUTE, _GET_LINK, netlink.DUMP, _LINK.pack(0, 0, 0, 0, 0))]


def link_for(vip: Vip, present: Sequence[Assigned]) -> Link:
    """Return the interface on which the VIP belongs. `present`: this machine's addresses."""
    if vip.interface:
        request = _LINK.pack(0, 0, 0, 0, 0) + netlink.attribute(_NAME, vip.interface.encode() + b"\0")
    elif near := neighbours_of(vip, present):
        request = _LINK.pack(0, 0, near[0].ifindex, 0, 0)
    else:
        raise OSError(errno.ENODEV, f"no interface has an address in the subnet {vip.address.network}")
    try:
        return _link(netlink.ask(_ROUTE, _GET_LINK, netlink.ACK, request)[0])
    except OSError as error:
        if error.errno == errno.ENODEV and vip.interface:
            raise OSError(errno.ENODEV, f"there is no interface {vip.interface}") from None
        raise


def _link(answer: bytes) -> Link:
    _, kind, index, flags, _ = _LINK.unpack_from(answer)
    found = netlink.attributes(answer[_LINK.size :])
    name = found[_NAME].rstrip(b"\0").decode(errors="surrogateescape")
    is_up = flags & (_UP | _CARRIER) == _UP | _CARRIER
    return Link(index, name, found.get(_HARDWARE, b""), is_up, kind == _ETHERNET and not flags & _NO_ARP)


def assigned(like: IPAddress) -> list[Assigned]:
    """Return all addresses of the same IP version as `like`."""
    found = []
    for answer in netlink.ask(_ROUTE, _GET_ADDRESS, netlink.DUMP, _ADDRESS.pack(_family(like), 0, 0, 0, 0)):
        family, length, flags, _, index = _ADDRESS.unpack_from(answer)
        if family != _family(like):  # a kernel without IPv6 answers with all that it has
            continue
        given = netlink.attributes(answer[_ADDRESS.size :])
        address = ipaddress.ip_interface((given.get(_LOCAL) or given[_PEER], length))
        valid = _LIFETIMES.unpack(given[_CACHE_INFO])[1] if _CACHE_INFO in given else _FOREVER
        seconds = None if valid == _FOREVER else valid
        is_secondary, is_tentative = bool(flags & _SECONDARY), bool(flags & _TENTATIVE)
        found.append(
            Assigned(index, address, seconds, is_secondary, is_tentative, given[_PEER], given.get(_LABEL, b""))
        )
    return found


def put(one: Assigned, *, with_route: bool) -> None:
    """Add the address, or give it a new lifetime. Its label stays. `with_route` counts only for IPv6.

    An IPv6 address skips duplicate address detection, which takes a second. It is deprecated from the start, so the
    host does not choose it as a source."""
    valid = _FOREVER if one.seconds is None else one.seconds
    if one.address.version == 4:
        more = netlink.attribute(_CACHE_INFO, _LIFETIMES.pack(valid, valid))
        more += netlink.attribute(_LABEL, one.label) if one.label else b""
    else:  # the subnet's route would get the address's lifetime
        more = netlink.attribute(_FLAGS, struct.pack("=I", _NO_DAD | (0 if with_route else _NO_PREFIX_ROUTE)))
        more += netlink.attribute(_CACHE_INFO, _LIFETIMES.pack(0, valid))
    netlink.ask(_ROUTE, _NEW_ADDRESS, netlink.ACK | _CREATE_OR_REPLACE, _request(one) + more)


def remove(one: Assigned) -> None:
    """Remove the address, and no other one. It may be gone already."""
    spare_secondaries(one)
    try:
        netlink.ask(_ROUTE, _DELETE_ADDRESS, netlink.ACK, _request(one))
    except OSError as error:
        if error.errno not in (errno.EADDRNOTAVAIL, errno.ENODEV):
            raise


def forget_neighbour(one: Assigned) -> None:
    """Forget which machine had the address before this one. Linux ignores announcements of an address of its own."""
    request = _NEIGHBOUR.pack(_family(one.address.ip), one.ifindex) + netlink.attribute(
        _DESTINATION, one.address.packed
    )
    with contextlib.suppress(OSError):  # it knows none
        netlink.ask(_ROUTE, _DELETE_NEIGHBOUR, netlink.ACK, request)


def make_secondary(one: Assigned) -> None:
    """Put the primary IPv4 address of a subnet behind the others. Linux can do that only by adding it anew.

    Meanwhile the interface has it as a /32, so its connections and the routes that name it as their source stay."""
    alone = Assigned(one.ifindex, ipaddress.ip_interface(one.address.ip), one.seconds)
    put(alone, with_route=False)
    remove(one)
    put(one, with_route=False)
    remove(alone)


def spare_secondaries(one: Assigned) -> None:
    """If `one` is the primary IPv4 address of its subnet, keep Linux from removing the others together with it.

    This sets the interface's `promote_secondaries`."""
    if one.address.version == 4 and not one.is_secondary and one.address.network.num_addresses > 1:
        nested = netlink.attribute(_PROMOTE_SECONDARIES, struct.pack("=I", 1))
        for kind in (_INET_CONF, socket.AF_INET, _PER_FAMILY):
            nested = netlink.attribute(kind | _NESTED, nested)
        netlink.ask(_ROUTE, _SET_LINK, netlink.ACK, _LINK.pack(0, 0, one.ifindex, 0, 0) + nested)


def _request(one: Assigned) -> bytes:
    address: Prefixed = one.address
    fixed = _ADDRESS.pack(_family(address.ip), address.network.prefixlen, 0, 0, one.ifindex)
    return fixed + netlink.attribute(_LOCAL, address.packed) + netlink.attribute(_PEER, one.peer or address.packed)


def _family(ip: IPAddress) -> int:
    return socket.AF_INET if ip.version == 4 else socket.AF_INET6
