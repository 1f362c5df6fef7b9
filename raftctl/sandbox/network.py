"""The sandbox's network: loopback, or one network namespace per member.

On loopback, the members have different ports. With namespaces (root only), each member has its own address.

To simulate a network partition, this module gives the sender a wrong ARP entry for the receiver. The sender's packets
are then lost, even on open connections. Packets in the other direction still arrive. This needs no iptables."""

from __future__ import annotations

import contextlib
import ipaddress
import itertools
import json
import os
import random
import shutil
import socket
import subprocess
from collections.abc import Collection, Iterable, Sequence
from pathlib import Path

from raftctl.advice import Verbatim
from raftctl.client.waiting import on_all
from raftctl.errors import HostError, UsageError

LOOPBACK = "127.0.0.1"
NOBODY = "02:00:00:00:00:00"  # a locally administered hardware address that no interface uses
HEAL_ARGUMENTS = ("neigh", "flush", "dev", "eth0", "nud", "permanent")  # of `ip`; they undo `drop_arguments`
_OUTSIDE_HOST_NUMBER = 254  # this machine's address in the members' network
_FIRST_HOST_NUMBER = 11
_LOSS_TABLE = "ip raftctl_loss"  # of nftables
_LOSS_STEPS = 1_000_000
_DEADLINE_SECONDS = 20.0
# Below the range of ephemeral ports (32768 and up by default). Otherwise a client's outgoing connection could take a
# member's port while that member is down.
_PORTS = range(20000, 32000)


def free_ports(count: int, *, taken: Collection[int] = ()) -> list[int]:
    """Return different TCP ports that are free now and not in `taken`."""
    free = (port for port in random.sample(_PORTS, len(_PORTS)) if port not in taken and is_free(port))
    found = list(itertools.islice(free, count))
    if len(found) == count:
        return found
    raise HostError(f"cannot find {count} free TCP ports from {_PORTS.start} to {_PORTS.stop - 1}")


def is_free(port: int) -> bool:
    """Whether no process listens on this TCP port of the loopback address."""
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # ignore old connections in TIME_WAIT
        try:
            probe.bind((LOOPBACK, port))
        except OSError:
            return False
        return True


def cuts(members: Sequence[str], sides: Sequence[Sequence[str]], *, one_way: bool) -> set[tuple[str, str]]:
    """Return the (sender, receiver) pairs whose packets a network partition drops.

    Members on different `sides` cannot reach each other. All members that are not listed form an additional, last side.
    With `one_way`, only packets from the first side to the second side are dropped. Raises UsageError for an unknown
    member, for a member on two sides, or if all members are on one side."""
    named = [name for side in sides for name in side]
    for name in named:
        if name not in members:
            known = ", ".join(members)
            raise UsageError(f"{name} is not a member of this sandbox", hint=f"its members are {known}")
        if named.count(name) > 1:
            raise UsageError(f"{name} is named twice", hint="name each member once")
    rest = [name for name in members if name not in named]
    if one_way:
        if len(sides) > 2:
            raise UsageError("--one-way allows at most two lists of members", hint="`A B` drops packets from A to B")
        senders, receivers = sides[0], sides[1] if len(sides) == 2 else rest
        dropped = {(a, b) for a in senders for b in receivers}
    else:
        groups = [*sides, rest]
        dropped = {(a, b) for side in groups for a in side for b in members if b not in side}
    if not dropped:
        raise UsageError("a network partition cannot have all members on the same side", hint="name fewer members")
    return dropped


def drop_arguments(receiver: str) -> tuple[str, ...]:
    """Return the arguments of `ip` with which a host loses its packets to the address `receiver`."""
    return "neigh", "replace", receiver, "lladdr", NOBODY, "dev", "eth0", "nud", "permanent"


class NamespaceNetwork:
    """One namespace per member, and one more for the switch.

    The switch has its own namespace because a firewall in the machine's namespace could drop bridged packets (Docker
    configures such a firewall). `tag` is short and unique on this machine. `subnet` is a /24.
    """

    def __init__(self, tag: str, subnet: str, members: Sequence[str]) -> None:
        self._tag = tag
        self._subnet = ipaddress.IPv4Network(subnet)
        self._members = list(members)
        self._switch = f"rc{tag}-switch"
        self._outside = f"rc{tag}"  # this machine's interface; names may have 15 characters

    def namespace(self, member: str) -> str:
        return f"rc{self._tag}-{member}"

    def address(self, member: str) -> str:
        return str(self._subnet[_FIRST_HOST_NUMBER + self._members.index(member)])

    @property
    def outside_address(self) -> str:
        """This machine's address in the members' network."""
        return str(self._subnet[_OUTSIDE_HOST_NUMBER])

    def ensure(self) -> None:
        """Create the switch and each member's namespace, where missing. Raises HostError.

        If an earlier call did not finish building the network, this call builds it again from scratch."""
        require_namespaces()
        is_built = Path("/sys/class/net", self._outside).exists() and _exists(self._switch)
        if not is_built:
            self.remove()
            _ip("netns", "add", self._switch)
            _ip("-n", self._switch, "link", "add", "br0", "type", "bridge")
            _ip("-n", self._switch, "link", "set", "br0", "up")
        for number, member in enumerate(self._members):
            if not _exists(space := self.namespace(member)):
                _ip("netns", "add", space)
                _ip("-n", space, "link", "set", "lo", "up")
                self._plug("eth0", space, f"port{number}", self.address(member))
        if not is_built:  # do this last: `is_built` takes this interface as proof that the network is complete
            self._plug(self._outside, "", "outside", self.outside_address)

    def _plug(self, interface: str, space: str, port: str, address: str) -> None:
        """Connect an interface of a namespace to a port of the switch.

        The namespace "" is the machine's own."""
        inside = ("-n", space) if space else ()
        # The port may still exist: the kernel needs some time to remove the interfaces of a deleted namespace.
        with contextlib.suppress(HostError):
            _ip("-n", self._switch, "link", "del", port)
        _ip(*inside, "link", "add", interface, "type", "veth", "peer", "name", port, "netns", self._switch)
        _ip("-n", self._switch, "link", "set", port, "master", "br0", "up")
        _ip(*inside, "addr", "add", f"{address}/{self._subnet.prefixlen}", "dev", interface)
        _ip(*inside, "link", "set", interface, "up")

    def remove(self) -> None:
        """Remove the network.

        End the members' processes first: a namespace continues to exist while a process runs in it."""
        if Path("/sys/class/net", self._outside).exists():
            _ip("link", "del", self._outside)
        for space in [*map(self.namespace, self._members), self._switch]:
            if _exists(space):
                _ip("netns", "del", space)

    def drop(self, directions: Iterable[tuple[str, str]]) -> None:
        """Drop all packets for each (sender, receiver) pair, all at once. Earlier pairs stay blocked."""

        def cut(direction: tuple[str, str]) -> None:
            sender, receiver = direction
            _ip("-n", self.namespace(sender), *drop_arguments(self.address(receiver)))

        on_all(cut, sorted(directions))

    def lose(self, directions: Iterable[tuple[str, str]], share: float) -> None:
        """Drop a random `share` of the packets for each (sender, receiver) pair, instead of its earlier share.

        The receiver drops them. The sender's own firewall would tell TCP, which then counts no retransmission."""
        if shutil.which("nft") is None:
            raise HostError("packet loss needs the program `nft`", hint=Verbatim("apt-get install nftables"))
        for sender, receiver in sorted(directions):
            chain = f"{_LOSS_TABLE} from_{sender}"
            script = [f"add table {_LOSS_TABLE}", f"add chain {chain} {{ type filter hook input priority 0; }}"]
            script.append(f"flush chain {chain}")
            if steps := round(share * _LOSS_STEPS):
                chance = f"numgen random mod {_LOSS_STEPS} <= {steps - 1}"
                script.append(f"add rule {chain} ip saddr {self.address(sender)} {chance} drop")
            _ip("netns", "exec", self.namespace(receiver), "nft", "; ".join(script))

    def heal(self) -> None:
        """Stop dropping packets. TCP connections continue with their next retransmission."""
        for member in self._members:
            _ip("-n", self.namespace(member), *HEAL_ARGUMENTS)
        for member in self._members:
            with contextlib.suppress(HostError):  # there is no such table, or no nftables
                _ip("netns", "exec", self.namespace(member), "nft", f"delete table {_LOSS_TABLE}")


def free_subnet(seed: int) -> str:
    """Return a private /24 without a route on this machine.

    The same `seed` gives the same subnet, as long as that subnet is free."""
    routes = json.loads(_ip("-json", "-4", "route", "show", "table", "all") or "[]")
    used = []
    for route in routes:
        destination = "0.0.0.0/32" if route["dst"] == "default" else route["dst"]
        used.append(ipaddress.IPv4Network(destination, strict=False))
    for step in range(1 << 14):
        number = (seed + step) % (1 << 14)  # the number of /24 networks in 10.64.0.0/10
        subnet = ipaddress.IPv4Network((ipaddress.IPv4Address("10.64.0.0") + 256 * number, 24))
        if not any(subnet.overlaps(other) for other in used):
            return str(subnet)
    raise HostError("no private /24 network in 10.64.0.0/10 is free")


def require_namespaces() -> None:
    """Raise HostError unless this process can create network namespaces.

    That needs root, `ip` (iproute2) and `nsenter` (util-linux).
    """
    if os.geteuid() != 0:
        raise HostError("network namespaces need root", hint="run this as root, or use --network loopback")
    for program, package in (("ip", "iproute2"), ("nsenter", "util-linux")):
        if shutil.which(program) is None:
            raise HostError(
                f"network namespaces need the program `{program}`", hint=Verbatim(f"apt-get install {package}")
            )


def _exists(space: str) -> bool:
    return Path("/run/netns", space).exists()


def _ip(*arguments: str) -> str:
    command = ["ip", *arguments]
    try:
        result = subprocess.run(command, capture_output=True, text=True, timeout=_DEADLINE_SECONDS, check=False)
    except FileNotFoundError:
        raise HostError("the program `ip` is missing", hint="install iproute2") from None
    except subprocess.TimeoutExpired:
        raise HostError(f"`{' '.join(command)}` took more than {_DEADLINE_SECONDS:.0f} s") from None
    if result.returncode != 0:
        raise HostError(
            f"`{' '.join(command)}` failed",
            causes=[result.stderr.strip()],
            hint="if network namespaces do not work here, use --network loopback",
        )
    return result.stdout
