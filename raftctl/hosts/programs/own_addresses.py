"""Print this host's source addresses for the first of the given destinations that has any.

Connecting a UDP socket sends nothing: the kernel only chooses the source address. If the destination is an address of
this host, the source is the same address."""

import ipaddress
import json
import socket
import sys
from typing import Iterator


def own(destination: str) -> Iterator[str]:
    try:
        ways = socket.getaddrinfo(destination, 9, type=socket.SOCK_DGRAM)
    except OSError:
        return
    for family, kind, _, _, where in ways:
        try:
            with socket.socket(family, kind) as probe:
                probe.connect(where)
                found = ipaddress.ip_address(probe.getsockname()[0].partition("%")[0])
        except OSError:
            continue
        if not found.is_loopback and not found.is_link_local:
            yield str(found)


def main() -> None:
    print(json.dumps(next(filter(None, (list(dict.fromkeys(own(way))) for way in sys.argv[1:])), [])))


if __name__ == "__main__":
    main()
