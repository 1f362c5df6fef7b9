"""Records of a run: append-only files with one JSON object per line.

All times are seconds of this machine's monotonic clock, because everything runs on one machine."""

from __future__ import annotations

import enum
import threading
import time
from pathlib import Path
from typing import Final

import msgspec

NOTICED_SECONDS: Final = 2.5  # until the controllers have seen a change on a server
DETECTED_SECONDS: Final = 8.0  # until they, or a MySQL group, have seen a silent failure
HEALED: Final = "healed"


class Outcome(enum.StrEnum):
    OK = "ok"  # acknowledged
    UNPROMISED = "unpromised"  # acknowledged while somebody had switched off what an acknowledgement rests on
    FAILED = "failed"  # certainly not done: refused before it could commit
    UNKNOWN = "unknown"  # an error while it was being committed: it may be done


class Work(enum.StrEnum):
    APPEND = "append"  # a row with a number of its own
    TRANSFER = "transfer"  # from one account to another, and a line in a ledger
    CHANGE = "change"  # a register's value read, and replaced by a number of its own
    PREPARE = "prepare"  # a row in an XA transaction, which the DBA commits later
    TOTAL = "total"  # all accounts added up


class Operation(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """An attempt of a client. `number` is unique in the run.

    `saw`: what was read. For CHANGE it is the old value of the register `key`, for TOTAL the sum.
    `waited`: the `error` is a timeout, or a conflict with the locks of another client.
    `gtid`: its transaction, if the client could tell."""

    client: str
    work: Work
    member: str
    began: float
    ended: float
    outcome: Outcome
    number: int = 0
    key: int = 0
    saw: int = 0
    error: str = ""
    waited: bool = False
    gtid: str = ""


class Happened(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """An action of the nemesis, of the DBA or of the harness.

    `unsettles`: it changed something, and `status` may need so many seconds to show that."""

    at: float
    what: str
    whom: str = ""
    detail: str = ""
    by: str = "NEMESIS"
    unsettles: float = 0.0


class Journal:
    """An append-only file. Several threads may use it.

    `settled_at`: when `status` must know of everything that was noted. `harm_known_at`: of all but the healing."""

    def __init__(self, path: Path) -> None:
        self._file = path.open("ab", buffering=0)
        self.directory = path.parent
        self.settled_at = self.harm_known_at = 0.0
        self._lock = threading.Lock()
        self._encoder = msgspec.json.Encoder()

    def write(self, entry: Operation | Happened) -> None:
        with self._lock:
            self._file.write(self._encoder.encode(entry) + b"\n")

    def note(
        self, what: str, whom: str = "", detail: str = "", *, by: str = "NEMESIS", unsettles: float = 0.0
    ) -> Happened:
        deed = Happened(at=time.monotonic(), what=what, whom=whom, detail=detail, by=by, unsettles=unsettles)
        self.write(deed)
        if unsettles:
            self.settled_at = max(self.settled_at, deed.at + unsettles)
        if unsettles and what != HEALED:
            self.harm_known_at = max(self.harm_known_at, deed.at + unsettles)
        return deed


def read_operations(directory: Path) -> list[Operation]:
    """Return all operations, in the order in which they ended."""
    decoder = msgspec.json.Decoder(Operation)
    found: list[Operation] = []
    for path in sorted(directory.glob("client-*.jsonl")):
        found += decoder.decode_lines(path.read_bytes())
    return sorted(found, key=lambda op: op.ended)


def read_deeds(path: Path) -> list[Happened]:
    return msgspec.json.Decoder(Happened).decode_lines(path.read_bytes())
