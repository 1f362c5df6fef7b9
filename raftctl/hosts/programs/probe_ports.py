"""Connect to each place in a JSON list. Print the problems or, with a second argument, the round-trip times.

mysqld blocks a host after max_connect_errors broken handshakes. So finish each with a login that it refuses."""

import concurrent.futures
import errno
import json
import socket
import struct
import sys
import time
from typing import BinaryIO, Optional, Tuple


def packet(stream: BinaryIO) -> Tuple[int, bytes]:
    head = stream.read(4)
    return (head[3], stream.read(int.from_bytes(head[:3], "little"))) if len(head) == 4 else (0, b"\xff")


def be_refused(connection: socket.socket) -> None:
    answer = struct.pack("<IIB23x", 0x88200, 1 << 24, 45) + b"raftctl_doctor\0\0caching_sha2_password\0"
    stream = connection.makefile("rb")
    for _ in range(3):
        number, data = packet(stream)
        if data[:1] in (b"\xff", b"\0", b""):
            return
        connection.sendall(len(answer).to_bytes(3, "little") + bytes([number + 1]) + answer)
        answer = b""


def problem(place: Tuple[str, int, bool]) -> str:
    address, port, is_mysql = place
    try:
        connection = socket.create_connection((address, port), 3)
    except ConnectionRefusedError:
        return "nothing listens there" if is_mysql else ""
    except OSError as error:
        return error.strerror or "no answer"
    with connection:
        try:
            if is_mysql:
                be_refused(connection)
        except OSError:
            pass
    return ""


def round_trip(place: Tuple[str, int, bool]) -> Optional[float]:
    times = []
    try:
        family, kind, _, _, address = socket.getaddrinfo(place[0], place[1], type=socket.SOCK_STREAM)[0]
        for _ in range(3):
            with socket.socket(family, kind) as connection:
                connection.settimeout(1)
                began = time.monotonic()
                if connection.connect_ex(address) in (0, errno.ECONNREFUSED):
                    times.append(time.monotonic() - began)
    except OSError:
        pass
    return min(times, default=None)


def main() -> None:
    with concurrent.futures.ThreadPoolExecutor(32) as pool:
        print(json.dumps(list(pool.map(round_trip if sys.argv[2:] else problem, json.loads(sys.argv[1])))))


if __name__ == "__main__":
    main()
