"""The protocol between a controller and its watchdog. Standard library only.

Both send JSON datagrams on unix sockets. The controller says how long mysqld may stay writable.
The watchdog answers about once a second, with a hash of its secrets file. When the watchdog fences
mysqld, it records that in a file. The controller copies these records to the history.

A reader drops a message with a field that it does not know. So a new field needs a new message."""

from __future__ import annotations

import contextlib
import dataclasses
import json
import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from raftctl.cluster.events import Event
from raftctl.controller.fencing import Fenced

DATAGRAM_BYTES_MAX: Final = 4096


@dataclasses.dataclass(frozen=True, kw_only=True)
class Renewal:
    """The controller's message to the watchdog: do not fence mysqld for the next `seconds`.

    `sent`: the time from which `seconds` count, from `controller.process.clock`.
    `seconds`: the rest of the primary's lease or failsafe. A whole lease for a read-only replica.
    `ttl`: the configured length of a lease. 0.0 if no lease is needed: in a MySQL group, or before bootstrap.
    `writable`: True if mysqld might accept writes now, or be opened before the next message.
    `leaving`: True if the controller is shutting down on purpose. The watchdog must not restart it."""

    pid: int
    sent: float
    seconds: float
    ttl: float
    writable: bool
    leaving: bool = False


@dataclasses.dataclass(frozen=True, kw_only=True)
class WatchdogAnswer:
    """The watchdog's answer to the controller. `secrets`: a hash of its secrets file."""

    pid: int
    secrets: str


@dataclasses.dataclass(frozen=True, kw_only=True)
class FailsafeProof:
    """The watchdog's own permit has changed (rule R14). `until` is on the clock that both share."""

    until: float


class WatchdogFiles:
    """The files that controller and watchdog share, in the controller's directory."""

    def __init__(self, directory: str | Path) -> None:
        directory = Path(directory)
        self.watchdog_socket = directory / "watchdog.sock"
        self.controller_socket = directory / "watchdog-acks.sock"  # for the watchdog's answers
        self.memory = directory / "watchdog.json"  # the length of a lease, for the next watchdog process
        self.failsafe = directory / "failsafe.json"  # the primary's terms (`controller/failsafe.py`)
        self.relaxed = directory / "relaxed"  # exists while mysqld may skip fsyncs (`member_files/relaxed_mark.py`)
        self.fencings = directory / "fencings.jsonl"  # fencings not yet in the history; one JSON object per line


def encode(message: Renewal | WatchdogAnswer | FailsafeProof) -> bytes:
    return json.dumps(vars(message)).encode()


def decode[T](datagram: bytes, kind: type[T]) -> T:
    """Decode a message of type `kind`. Raises ValueError."""
    try:
        return kind(**json.loads(datagram))
    except (TypeError, ValueError) as error:
        raise ValueError(f"not a {kind.__name__}: {error}") from None


def note_fencing(files: WatchdogFiles, *, by: str, why: str, fenced: Fenced) -> None:
    """Save a fencing result, which the controller adds to the history. Raises OSError."""
    note(files, fenced.kind, f"{why} (by the {by})", fenced.detail(by=by))


def note(files: WatchdogFiles, kind: Event, why: str, detail: Mapping[str, object]) -> None:
    """Save an entry that the controller adds to the history. Raises OSError."""
    line = json.dumps({"kind": kind, "why": why, "detail": detail}) + "\n"
    descriptor = os.open(files.fencings, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600)
    with os.fdopen(descriptor, "a") as file:
        file.write(line)


def take_fencings(files: WatchdogFiles) -> list[dict[str, Any]]:
    """Return and delete the saved fencing results. Raises OSError and ValueError."""
    taken = files.fencings.with_suffix(".taken")
    with contextlib.suppress(FileNotFoundError):
        files.fencings.rename(taken)
        lines = taken.read_text().splitlines()
        taken.unlink()
        return [entry for line in lines if (entry := _last_entry(line))]
    return []


def _last_entry(line: str) -> dict[str, Any] | None:
    """A full disk can cut an entry short. The next one then stands behind it, in the same line."""
    try:
        entry: dict[str, Any] = json.loads(line[max(0, line.rfind('{"kind": ')) :])
    except ValueError:
        return None
    return entry
