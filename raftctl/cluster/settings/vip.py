"""The virtual IP (VIP): which addresses can be one, where it goes on a host, and when a host has it.

No safety rule rests on it. For applications, a moment in which no host has the address is worse than one in which two
have it: a SYN that reaches nobody is repeated only after a second, and a host without the address cannot reset its old
connections. So the old host keeps it until the new one has announced it, or for a bounded time.

Standard library only: the watchdog decides this alone."""

from __future__ import annotations

import enum
import ipaddress
import math
import re
from collections.abc import Sequence
from typing import Final, NamedTuple

IPAddress = ipaddress.IPv4Address | ipaddress.IPv6Address
Prefixed = ipaddress.IPv4Interface | ipaddress.IPv6Interface

INTERFACE_NAME: Final = r"[A-Za-z0-9_][A-Za-z0-9_.@+-]{0,14}"
LINGER_SECONDS: Final = 2.0
GROUP_SECONDS: Final = 4.0  # a group has no lease: each look at its writable primary permits this long
LIFETIME_SECONDS_MIN: Final = 3  # the kernel counts whole seconds, and a renewal may come late
_ANNOUNCE_SECONDS_MIN, _ANNOUNCE_SECONDS_MAX = 0.02, 2.0


class Vip(NamedTuple):
    """The address with its prefix length. `interface`: "" means the one in that subnet."""

    address: Prefixed
    interface: str = ""

    @property
    def ip(self) -> IPAddress:
        return self.address.ip


def parse_address(text: str) -> Prefixed:
    """Read `192.0.2.50/24`. Raises ValueError, whose text completes "the address ..."."""
    try:
        address = ipaddress.ip_interface(text if "%" not in text else "")
    except ValueError:
        raise ValueError("must be an IP address with its prefix length, such as 192.0.2.50/24") from None
    ip, network = address.ip, address.network
    is_mapped = getattr(ip, "ipv4_mapped", None) is not None
    if ip.is_loopback or ip.is_multicast or ip.is_unspecified or ip.is_link_local or ip.is_reserved or is_mapped:
        raise ValueError("must be a unicast address that other machines can reach")
    if not network.prefixlen:
        raise ValueError("must have the prefix length of its subnet")
    ends = (network.network_address, network.broadcast_address) if ip.version == 4 else (network.network_address,)
    if network.num_addresses > 2 and ip in ends:
        raise ValueError("must not be the first or last address of its subnet")
    return address


def is_valid(address: str, interface: str) -> bool:
    """Whether these are values for the settings `vip_address` and `vip_interface`."""
    try:
        is_address = not address or str(parse_address(address)) == address
    except ValueError:
        return False
    return is_address and (not interface or bool(address and re.fullmatch(INTERFACE_NAME, interface)))


# --- where --------------------------------------------------------------------------------------------


class Assigned(NamedTuple):
    """An address that an interface has. `seconds`: the rest of its lifetime, None if it has no end.

    `is_secondary` (IPv4): the interface had another address of the same subnet first.
    `peer`, `label`: as the kernel has them."""

    ifindex: int
    address: Prefixed
    seconds: int | None = None
    is_secondary: bool = False
    is_tentative: bool = False
    peer: bytes = b""
    label: bytes = b""


def neighbours_of(vip: Vip, assigned: Sequence[Assigned]) -> list[Assigned]:
    """Return the host's own addresses in the subnet of the VIP, the closest first."""
    own = [one for one in assigned if one.address.ip != vip.ip and not one.address.is_loopback]
    near = [one for one in own if vip.ip in one.address.network or one.address.ip in vip.address.network]
    has_it = {one.ifindex for one in assigned if one.address.ip == vip.ip}
    return sorted(near, key=lambda one: (one.ifindex not in has_it, one.address.network != vip.address.network))


def as_assigned(vip: Vip, index: int, assigned: Sequence[Assigned]) -> tuple[Prefixed, bool]:
    """Return the VIP as the interface `index` gets it, and whether it needs a route to its subnet.

    Linux would make an address with a subnet of its own the source of the host's connections into that subnet."""
    near = [one.address.network for one in neighbours_of(vip, assigned) if one.ifindex == index]
    if not near or vip.address.network in near:
        return vip.address, not near
    return ipaddress.ip_interface(vip.ip), False


def is_ahead_of_host(one: Assigned, assigned: Sequence[Assigned], seconds: int) -> bool:
    """Whether the VIP `one` is the source of the host's connections only because it was on the interface first.

    An address that lasts no longer than its `seconds` may be another cluster's VIP: the two would swap for ever."""
    return not one.is_secondary and any(
        other.is_secondary and (other.seconds is None or other.seconds > seconds)
        for other in assigned
        if (other.ifindex, other.address.network) == (one.ifindex, one.address.network)
    )


# --- when ---------------------------------------------------------------------------------------------


class Claim(NamedTuple):
    """What the state of this host's mysqld means for the address.

    `seconds`: how long mysqld may go on accepting writes; 0 if it accepts none.
    `is_open`: mysqld is known to serve as the primary. If not, the host keeps the address, but does not take it.
    `is_sure`: no other member can be the primary. If not, the host takes the address only if nobody answers for it.
    `announces`: the knowledge is fresh. A primary that is cut off must not draw clients away from its successor.
    `linger_seconds`: how long the address stays without a permission.
    `has_successor`: another member has announced the address.
    `is_dead`: mysqld has died. Its connections stay open until Linux has freed its memory.
    `may_open`: mysqld may be about to open, so an address that another tool has left here stays as it is."""

    seconds: float = 0.0
    is_open: bool = False
    is_sure: bool = False
    announces: bool = False
    linger_seconds: float = LINGER_SECONDS
    has_successor: bool = False
    is_dead: bool = False
    may_open: bool = False


class Step(enum.Enum):
    NOTHING = enum.auto()
    TAKE = enum.auto()
    TAKE_IF_FREE = enum.auto()
    RENEW = enum.auto()
    LINGER = enum.auto()
    RELEASE = enum.auto()


def decide(claim: Claim, present: Assigned | None, *, closed_seconds: float, is_left_for_good: bool = False) -> Step:
    """Return what to do with the address. `closed_seconds`: how long the host has had it without a permission.

    `is_left_for_good`: raftctl is being removed, and has left the address here for good."""
    if present is None:
        if not (claim.seconds and claim.is_open):
            return Step.NOTHING
        return Step.TAKE if claim.is_sure else Step.TAKE_IF_FREE
    is_foreign = present.seconds is None
    if claim.has_successor:
        return Step.RELEASE
    if is_foreign and (is_left_for_good or (claim.may_open and not claim.is_open)):
        return Step.NOTHING
    if claim.seconds:
        return Step.RENEW
    return Step.LINGER if closed_seconds < claim.linger_seconds else Step.RELEASE


def lifetime(claim: Claim) -> int:
    """Return the seconds after which the kernel removes the address, unless somebody renews it."""
    return max(math.ceil(claim.seconds), LIFETIME_SECONDS_MIN)


def announcement_pause(held_seconds: float) -> float:
    """Return the time until the next announcement.

    They come quickly at first, while the old host may still answer for the address. They never end: a neighbour may
    have been cut off when the address moved."""
    return min(max(held_seconds / 2, _ANNOUNCE_SECONDS_MIN), _ANNOUNCE_SECONDS_MAX)
