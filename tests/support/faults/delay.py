"""Real delay between the network namespaces of a sandbox, on a kernel without `tc netem`.

In each namespace, the routes to distant members lead into a TUN device. A relay process holds each packet back, and
then sends it through the namespace's own interface, so partitions still work. Clients on this machine have no delay.
The devices and their routes vanish with the relay."""

from __future__ import annotations

import contextlib
import fcntl
import heapq
import itertools
import json
import os
import select
import socket
import statistics
import struct
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from raftctl.sandbox.network import NamespaceNetwork
from tests.support.namespaces import inside, ip

TUN: Final = Path("/dev/net/tun")
_TUNSETIFF, _IFF_TUN, _IFF_NO_PI = 0x400454CA, 0x1, 0x1000  # linux/if_tun.h
_DESTINATION: Final = slice(16, 20)  # in an IPv4 header
_ROOT: Final = Path(__file__).resolve().parents[3]
_DEADLINE_SECONDS: Final = 30.0


class _Lane(NamedTuple):
    """The packets from one namespace that take `seconds`, one way. `source` and `destinations` are addresses."""

    space: str
    source: str
    destinations: list[str]
    seconds: float


@contextlib.contextmanager
def delayed(network: NamespaceNetwork, names: Sequence[str], seconds: Callable[[str, str], float]) -> Iterator[None]:
    """Add `seconds(one, other)` to the round trip between each two members, also on open connections."""
    lanes = []
    for name in names:
        trips = {network.address(other): seconds(name, other) for other in names if other != name}
        for trip in set(trips.values()) - {0}:
            destinations = [address for address in trips if trips[address] == trip]
            lanes.append(_Lane(network.namespace(name), network.address(name), destinations, trip / 2))
    command = [sys.executable, "-m", __name__, json.dumps(lanes)]
    with subprocess.Popen(command, cwd=_ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as relay:
        try:
            has_spoken = select.select([relay.stdout], [], [], _DEADLINE_SECONDS)[0]
            assert (relay.stdout.readline() if has_spoken else b"") == b"ready\n", "the relay does not start"
            yield
            assert relay.poll() is None, "the relay has ended, and the delay with it"
        finally:
            relay.kill()


def round_trip_seconds(network: NamespaceNetwork, one: str, other: str, *, timeout: float = _DEADLINE_SECONDS) -> float:
    """Return the median time that a datagram takes from one member to the other and back."""
    with contextlib.ExitStack() as stack:
        ends = []
        for name in (one, other):
            with inside(network.namespace(name)):
                end = stack.enter_context(socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
            end.bind((network.address(name), 0))
            end.settimeout(timeout)
            ends.append(end)
        times = []
        for _ in range(15):
            began = time.monotonic()
            for sender, receiver in (ends, ends[::-1]):
                sender.sendto(b"?", receiver.getsockname())
                receiver.recv(1)
            times.append(time.monotonic() - began)
    return statistics.median(times)


# --- the relay's process ------------------------------------------------------------------------------


def _open(lane: _Lane, device: str) -> tuple[int, socket.socket]:
    """Return the descriptor of a new TUN device, and the socket that sends its packets on."""
    with inside(lane.space):
        for interface in ("all", "eth0"):  # packets arrive on another interface than their answers are routed to
            Path("/proc/sys/net/ipv4/conf", interface, "rp_filter").write_text("0")
        tun = os.open(TUN, os.O_RDWR)
        fcntl.ioctl(tun, _TUNSETIFF, struct.pack("16sH22x", device.encode(), _IFF_TUN | _IFF_NO_PI))
        out = socket.socket(socket.AF_INET, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.IPPROTO_RAW)
    out.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"eth0")
    ip(lane.space, f"link set {device} txqueuelen 10000 up")
    return tun, out


def _relay(lanes: Sequence[_Lane]) -> None:
    """Run until standard input ends, so that the relay never outlives its test."""
    ways = {}
    for number, lane in enumerate(lanes):
        tun, out = _open(lane, f"delay{number}")
        ways[tun] = (out, lane.seconds)
    for number, lane in enumerate(lanes):  # last, because packets wait from now on
        for address in lane.destinations:
            ip(lane.space, f"route add {address} dev delay{number} src {lane.source}")
    with contextlib.suppress(PermissionError):  # a cable does not wait for a processor
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
    os.write(sys.stdout.fileno(), b"ready\n")
    held: list[tuple[float, int, socket.socket, bytes]] = []
    order = itertools.count()
    while True:
        # Unlike poll and epoll, select does not round its timeout up to milliseconds.
        ready, _, _ = select.select([sys.stdin, *ways], [], [], max(held[0][0] - time.monotonic(), 0) if held else None)
        if sys.stdin in ready:
            return
        now = time.monotonic()
        for tun in ready:
            (out, seconds), packet = ways[tun], os.read(tun, 1 << 16)
            if packet[0] >> 4 == 4:  # the kernel also looks for IPv6 routers
                heapq.heappush(held, (now + seconds, next(order), out, packet))
        while held and held[0][0] <= now:
            _, _, out, packet = heapq.heappop(held)
            with contextlib.suppress(OSError):  # a link that is full or down loses the packet
                out.sendto(packet, (socket.inet_ntoa(packet[_DESTINATION]), 0))


if __name__ == "__main__":
    _relay([_Lane(*lane) for lane in json.loads(sys.argv[1])])
