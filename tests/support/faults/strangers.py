"""Connect to a cluster's ports without a certificate, from another address.

    python tests/support/faults/strangers.py WHAT SOURCE SECONDS HOST:PORT...

It ends after SECONDS and uses only the standard library."""

from __future__ import annotations

import itertools
import socket
import ssl
import struct
import sys
import time
from collections import deque
from collections.abc import Callable, Sequence

IDLE = 2000  # connections to each port
FLOOD = 10_000  # connections a second
OPEN_AT_ONCE = 200
SLOW = 300  # connections to each port
BYTE_SECONDS = 0.5
BIND_ADDRESS_NO_PORT = 24  # of ip(7): ports may be in use to other addresses
RESET_ON_CLOSE = struct.pack("ii", 1, 0)  # nothing stays behind in the kernel

Address = tuple[str, int]


def connection(source: str, address: Address) -> socket.socket:
    """Start a connection without waiting for it."""
    sock = socket.socket()
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)
    sock.setsockopt(socket.IPPROTO_IP, BIND_ADDRESS_NO_PORT, 1)
    sock.setblocking(False)
    sock.bind((source, 0))
    sock.connect_ex(address)
    return sock


def idle(source: str, end: float, addresses: Sequence[Address]) -> str:
    """Connect and send nothing."""
    made: list[socket.socket] = []
    while len(made) < IDLE * len(addresses) and time.monotonic() < end:
        made += [connection(source, address) for address in addresses]
    time.sleep(max(0.0, end - time.monotonic()))
    return f"{len(made)} idle connections"


def flood(source: str, end: float, addresses: Sequence[Address]) -> str:
    """Connect and disconnect FLOOD times a second."""
    began, made = time.monotonic(), 0
    held: deque[socket.socket] = deque()
    while (now := time.monotonic()) < end:
        while made < (now - began) * FLOOD:
            held.append(connection(source, addresses[made % len(addresses)]))
            made += 1
            if len(held) > OPEN_AT_ONCE:
                held.popleft().close()
        time.sleep(0.001)
    return f"{made / (time.monotonic() - began):.0f} connections a second"


def trickle(end: float, addresses: Sequence[Address], begin: Callable[[Address], socket.socket]) -> str:
    """Send single bytes on connections that `begin` made. Replace closed ones."""
    places = [address for address in addresses for _ in range(SLOW)]
    talking: dict[int, socket.socket] = {}
    made = 0
    while time.monotonic() < end:
        for number, address in enumerate(places):
            try:
                if number in talking:
                    talking[number].send(b"a")
                else:
                    talking[number] = begin(address)
                    made += 1
            except OSError:
                if number in talking:
                    talking.pop(number).close()
            if time.monotonic() > end:
                break
        time.sleep(BYTE_SECONDS)
    return f"{made} slow connections"


def hello() -> bytes:
    """Return the first message of a TLS client."""
    out = ssl.MemoryBIO()
    client = ssl.create_default_context().wrap_bio(ssl.MemoryBIO(), out, server_hostname="db1")
    try:
        client.do_handshake()
    except ssl.SSLWantReadError:
        return out.read()
    raise AssertionError("a handshake with nobody")


def handshakes(source: str, end: float, addresses: Sequence[Address]) -> str:
    """Start TLS handshakes and stop.

    Half of them stop within the first message, half after it, when the server has done its work."""
    whole = hello()
    says = itertools.cycle([whole, whole[:100]])

    def begin(address: Address) -> socket.socket:
        sock = socket.create_connection(address, timeout=1.0, source_address=(source, 0))
        sock.sendall(next(says))
        sock.setblocking(False)
        return sock

    return trickle(end, addresses, begin)


def requests(source: str, end: float, addresses: Sequence[Address]) -> str:
    """Send HTTP requests whose headers never end."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE

    def begin(address: Address) -> socket.socket:
        plain = socket.create_connection(address, timeout=1.0, source_address=(source, 0))
        sock = context.wrap_socket(plain)
        sock.sendall(b"GET /primary HTTP/1.1\r\nHost: db1\r\nX-Slow: ")
        sock.setblocking(False)
        return sock

    return trickle(end, addresses, begin)


def main(what: str, source: str, seconds: str, *addresses: str) -> None:
    visit = {"idle": idle, "flood": flood, "handshakes": handshakes, "requests": requests}[what]
    places = [(host, int(port)) for host, port in (address.rsplit(":", 1) for address in addresses)]
    print(visit(source, time.monotonic() + float(seconds), places))


if __name__ == "__main__":
    main(*sys.argv[1:])
