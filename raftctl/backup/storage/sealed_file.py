"""Temporary files for the archive's events, under a key that is only in this process's memory.

A member may encrypt its binary log and its tables. The events must not reach a disk in plain text through raftctl."""

from __future__ import annotations

import contextlib
import io
import os
import secrets
import shutil
import tempfile
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import IO, TYPE_CHECKING, Final

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

from raftctl.errors import HostError

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer, WriteableBuffer

_BLOCK_BYTES: Final = 16
_BUFFER_BYTES: Final = 64 << 10
_PART_BYTES: Final = 1 << 20
_END_SECONDS: Final = 60.0


class _Sealed(io.RawIOBase):
    """AES in counter mode, so that any part can be read alone. It only grows: no key is used twice for one place."""

    def __init__(self, directory: Path) -> None:
        self._file = tempfile.TemporaryFile(dir=directory, buffering=0)  # noqa: SIM115
        self._key = algorithms.AES(secrets.token_bytes(32))
        self._at = self._size = 0

    def _crypted(self, data: bytes) -> bytes:
        block, within = divmod(self._at, _BLOCK_BYTES)
        stream = Cipher(self._key, modes.CTR(block.to_bytes(_BLOCK_BYTES))).encryptor()
        stream.update(bytes(within))
        return stream.update(data)

    def readinto(self, buffer: WriteableBuffer, /) -> int:
        into = memoryview(buffer)
        data = self._crypted(os.pread(self._file.fileno(), len(into), self._at))
        into[: len(data)] = data
        self._at += len(data)
        return len(data)

    def write(self, data: ReadableBuffer, /) -> int:
        assert self._at == self._size
        written = os.pwrite(self._file.fileno(), self._crypted(bytes(data)), self._at)
        self._at = self._size = self._at + written
        return written

    def seek(self, offset: int, whence: int = os.SEEK_SET, /) -> int:
        self._at = offset + (0, self._at, self._size)[whence]
        return self._at

    def truncate(self, size: int | None = None, /) -> int:
        assert (self._at if size is None else size) == 0
        self._key, self._size = algorithms.AES(secrets.token_bytes(32)), 0
        return self._file.truncate(0)

    def readable(self) -> bool:
        return True

    writable = seekable = readable

    def close(self) -> None:
        self._file.close()
        super().close()


def sealed_file(directory: Path) -> IO[bytes]:
    """Return a file without a name. Write only at its end, or `empty` it. Raises OSError."""
    return io.BufferedRandom(_Sealed(directory), _BUFFER_BYTES)


def empty(file: IO[bytes]) -> None:
    file.truncate(0)
    file.seek(0, os.SEEK_END)  # unlike a position, this also drops what the buffer has


class Pump:
    """A thread between a file and the pipe of a program, which cannot use the file itself. Give that program `end`."""

    def __init__(self, end: int, work: Callable[[], object]) -> None:
        self.end, self._is_open = end, True
        self._error: OSError | None = None
        self._thread = threading.Thread(target=self._run, args=(work,), daemon=True)
        self._thread.start()

    def _run(self, work: Callable[[], object]) -> None:
        try:
            work()
        except OSError as error:
            self._error = error

    def check(self) -> None:
        """Raise the thread's OSError. Call it while the program runs: after such an error, that waits for ever."""
        if self._error is not None:
            raise self._error

    def finish(self) -> None:
        """Wait for the thread, after the program has ended."""
        if self._is_open:
            self._is_open = False
            os.close(self.end)
        self._thread.join(_END_SECONDS)
        if self._thread.is_alive():
            raise HostError("a temporary file does not answer", hint="check the disk")


@contextlib.contextmanager
def feeding(file: IO[bytes]) -> Iterator[Pump]:
    """Offer the whole of `file` to a program's input, and leave the file at its end.

    The input ends only after the last byte, so a program never takes a part for the whole."""
    reading, writing = os.pipe()

    def feed() -> None:
        file.seek(0)
        shutil.copyfileobj(file, pipe, _PART_BYTES)
        pipe.close()

    pipe = os.fdopen(writing, "wb")
    pump = Pump(reading, feed)
    try:
        yield pump
    finally:
        pump.finish()
        with contextlib.suppress(BrokenPipeError):
            pipe.close()


@contextlib.contextmanager
def filling(file: IO[bytes]) -> Iterator[Pump]:
    """Replace the content of `file` with a program's output. It is there after `finish` and `check`."""
    empty(file)
    reading, writing = os.pipe()

    def fill() -> None:
        shutil.copyfileobj(pipe, file, _PART_BYTES)
        file.flush()

    with os.fdopen(reading, "rb") as pipe:
        pump = Pump(writing, fill)
        try:
            yield pump
        finally:
            pump.finish()
