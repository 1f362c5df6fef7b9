"""Ask this machine's kernel through netlink(7). Standard library only."""

from __future__ import annotations

import os
import socket
import struct
from collections.abc import Iterator
from typing import Final

ACK: Final = 0x4
DUMP: Final = 0x300
_REQUEST: Final = 0x1
_ERROR, _DONE = 2, 3
_HEADER: Final = struct.Struct("=IHHII")  # length, type, flags, sequence number, sender
_ATTRIBUTE: Final = struct.Struct("=HH")  # length, type
_ANSWER_BYTES: Final = 1 << 16
_KERNEL_SECONDS: Final = 1.0


def ask(protocol: int, kind: int, flags: int, body: bytes) -> list[bytes]:
    """Send one request, and return the bodies of its answers. `flags` must have ACK or DUMP. Raises OSError."""
    answers: list[bytes] = []
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, protocol) as kernel:
        kernel.settimeout(_KERNEL_SECONDS)
        kernel.connect((0, 0))  # then no other process can answer
        kernel.send(_HEADER.pack(_HEADER.size + len(body), kind, _REQUEST | flags, 1, 0) + body)
        while True:
            for answer_kind, answer in _parts(_HEADER, kernel.recv(_ANSWER_BYTES)):
                if answer_kind not in (_ERROR, _DONE):
                    answers.append(answer)
                elif (code := -struct.unpack_from("=i", answer)[0]) > 0:
                    raise OSError(code, os.strerror(code))
                else:
                    return answers


def attributes(data: bytes) -> dict[int, bytes]:
    """Decode the attributes that follow the fixed part of an answer."""
    return dict(_parts(_ATTRIBUTE, data))


def attribute(kind: int, value: bytes) -> bytes:
    """Encode one attribute of a request."""
    return _ATTRIBUTE.pack(_ATTRIBUTE.size + len(value), kind) + value + bytes(-len(value) % 4)


def _parts(header: struct.Struct, data: bytes) -> Iterator[tuple[int, bytes]]:
    at = 0
    while at + header.size <= len(data):
        length, kind, *_ = header.unpack_from(data, at)
        yield kind, data[at + header.size : at + length]
        at += (max(length, header.size) + 3) & ~3
