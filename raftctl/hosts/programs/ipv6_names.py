"""Print those of the given host names that have only IPv6 addresses on this host."""

import concurrent.futures
import json
import socket
import sys


def has_only_ipv6(name: str) -> bool:
    try:
        return {way[0] for way in socket.getaddrinfo(name, None)} == {socket.AF_INET6}
    except (OSError, UnicodeError):
        return False


def main() -> None:
    names = sys.argv[1:]
    with concurrent.futures.ThreadPoolExecutor(32) as pool:
        answers = dict(zip(names, pool.map(has_only_ipv6, names)))
    print(json.dumps([name for name in names if answers[name]]))


if __name__ == "__main__":
    main()
