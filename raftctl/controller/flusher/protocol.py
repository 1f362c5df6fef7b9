"""What a controller and its flusher tell each other. Standard library only.

The controller writes the flusher's orders into a file, so a flusher that restarts needs no controller (rule R14).
A question is one word on a unix socket, and the answer is one JSON object."""

from __future__ import annotations

import enum
import json
import socket
from pathlib import Path
from typing import Final, NamedTuple

import raftctl
from raftctl.durable_file import write_durably

# Taken at the start: an upgrade replaces the files under a running process.
PROGRAM: Final = f"{raftctl.__version__} {Path(raftctl.__file__).resolve().parent}"
_ANSWER_BYTES_MAX: Final = 1 << 16

Source = tuple[str, int]


class FlusherFiles:
    """The flusher's files, in the controller's directory."""

    def __init__(self, directory: str | Path) -> None:
        self.directory = Path(directory)
        self.socket = self.directory / "flusher.sock"
        self.orders = self.directory / "flusher.json"  # without it, the unit does not start
        self.failed = self.directory / "flusher-failed"  # a sync has failed, and the relay log is not replaced yet


class Place(NamedTuple):
    """Where the relay log is. `owner`: the user that mysqld runs as."""

    datadir: str
    index_path: str
    owner: int


class Orders(NamedTuple):
    place: Place
    sources: tuple[Source, ...]

    @classmethod
    def parse(cls, place: list[str], sources: list[list[str]]) -> Orders:
        datadir, index, owner = place
        return cls(Place(datadir, index, int(owner)), tuple((host, int(port)) for host, port in sources))


class Question(enum.StrEnum):
    STATUS = "status"  # it first reads its orders again
    HANG_UP = "hang-up"  # the answer comes when no connection to a source is left


class Answer(NamedTuple):
    """`serves`: the place that it syncs, and the sources for which it listens.

    `has_failed`: it passes nothing, because a sync has failed. `error`: the last thing that went wrong."""

    program: str
    serves: Orders
    has_failed: bool
    error: str

    def is_ready_for(self, place: Place, source: Source) -> bool:
        return not self.has_failed and self.serves.place == place and source in self.serves.sources


def write_orders(files: FlusherFiles, orders: Orders) -> None:
    """Raises OSError."""
    write_durably(files.orders, json.dumps(orders).encode(), mode=0o600)


def read_orders(files: FlusherFiles) -> Orders:
    """Raises OSError."""
    try:
        return Orders.parse(*json.loads(files.orders.read_bytes()))
    except (TypeError, ValueError) as error:
        raise OSError(f"{files.orders} is damaged: {error}") from None


def ask(files: FlusherFiles, question: Question, *, timeout: float) -> Answer | None:
    """Return None if no flusher runs. Raises OSError, and TimeoutError if it does not answer."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(timeout)
        try:
            connection.connect(str(files.socket))
            connection.sendall(question.encode())
            with connection.makefile("rb") as stream:
                line = stream.readline(_ANSWER_BYTES_MAX)
        except FileNotFoundError, ConnectionError:
            return None
        except BlockingIOError:  # its queue of connections is full
            raise TimeoutError from None
    if not line:
        return None
    try:
        program, serves, has_failed, error, *_later_fields = json.loads(line)
        return Answer(program, Orders.parse(*serves), has_failed, error)
    except TypeError, ValueError:
        raise OSError("the flusher's answer cannot be read") from None
