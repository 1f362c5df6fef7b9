"""Read a compressed transaction with the system's libzstd. apt and rpm need that library, so every host has it.

https://facebook.github.io/zstd/zstd_manual.html, "Streaming decompression"."""

from __future__ import annotations

import ctypes
import functools
from collections.abc import Iterable, Iterator
from typing import Final

from raftctl.errors import RefusedError
from raftctl.mysql.binlog.events import MalformedEvent

LIBRARY: Final = "libzstd.so.1"
_PART_BYTES: Final = 64 << 10


class _Buffer(ctypes.Structure):
    _fields_ = (("data", ctypes.c_char_p), ("size", ctypes.c_size_t), ("position", ctypes.c_size_t))


@functools.cache
def _load(name: str) -> ctypes.CDLL:
    try:
        library = ctypes.CDLL(name)
    except OSError as error:
        text, hint = "cannot read compressed transactions", "install the package libzstd1 or libzstd"
        raise RefusedError(text, reason="no-zstd", causes=[error], hint=hint) from None
    library.ZSTD_createDStream.restype = ctypes.c_void_p
    library.ZSTD_decompressStream.restype = ctypes.c_ssize_t  # an error is negative
    return library


def decompressed(parts: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the content in small parts. Raises MalformedEvent, and RefusedError without the library."""
    zstd, room = _load(LIBRARY), ctypes.create_string_buffer(_PART_BYTES)
    if not (stream := ctypes.c_void_p(zstd.ZSTD_createDStream())):
        raise MemoryError
    try:
        zstd.ZSTD_initDStream(stream)
        for part in parts:
            source, is_full = _Buffer(part, len(part), 0), False
            while is_full or source.position < source.size:
                out = _Buffer(ctypes.addressof(room), _PART_BYTES, 0)
                if zstd.ZSTD_decompressStream(stream, ctypes.byref(out), ctypes.byref(source)) < 0:
                    raise MalformedEvent("a compressed transaction is damaged")
                is_full = out.position == _PART_BYTES
                yield ctypes.string_at(room, out.position)
    finally:
        zstd.ZSTD_freeDStream(stream)
