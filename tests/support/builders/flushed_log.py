"""A relay log and a receiver's bytes, as far as the flusher looks at them."""

from __future__ import annotations

import os
import socket
from pathlib import Path

from raftctl.controller.flusher.protocol import Place

SECONDS = 30.0
REQUEST_FOR_TLS = b"\x20\x00\x00\x01" + bytes(32)


def record(content: bytes) -> bytes:
    return b"\x17\x03\x03" + len(content).to_bytes(2, "big") + content


def read_exactly(connection: socket.socket, size: int) -> bytes:
    data = b""
    while len(data) < size and (more := connection.recv(size - len(data))):
        data += more
    return data


class RelayFiles:
    """Changes its files in the way and order of mysqld, and syncs nothing."""

    def __init__(self, parent: Path) -> None:
        self.directory = parent / "data"
        self.directory.mkdir()
        self._index = self.directory / "relay-bin.index"
        self.place = Place(str(self.directory), str(self._index), os.getuid())
        self._files: list[Path] = []
        self.rotate()

    @property
    def last(self) -> Path:
        return self._files[-1]

    def append(self, event: bytes) -> None:
        with self.last.open("ab") as file:
            file.write(event)

    def rotate(self) -> None:
        number = int(self.last.suffix[1:]) + 1 if self._files else 1
        self._files.append(self.directory / f"relay-bin.{number:06}")
        self.last.touch()
        self._replace_index()

    def purge(self) -> None:
        first = self._files.pop(0)
        self._replace_index()
        first.unlink()

    def contents(self) -> dict[str, bytes]:
        return {path.name: path.read_bytes() for path in self.directory.iterdir()}

    def _replace_index(self) -> None:
        draft = self.directory / "relay-bin.index_crash_safe"
        draft.write_text("".join(f"./{path.name}\n" for path in self._files))
        self._index.unlink(missing_ok=True)
        draft.rename(self._index)
