"""What data hosts and a witness say on a side connection.

    shipper                 witness          feed                    witness
      Open     ------>                         Fetch    ------>
               <------      Opened                      <------      Records
      Record   ------>                         More     ------>
               <------      Synced                      <------      Records

The witness may answer anything with Refused, and then hangs up."""

from __future__ import annotations

import enum
from typing import Final

import msgspec

from raftctl.cluster.gtid import GTIDSet

RECORD_BYTES: Final = 1 << 20  # a record has about this many bytes of events at most, and never more than twice that
WINDOW_BYTES: Final = 4 << 20  # the shipper waits while so much is not synced, which bounds the memory on both sides


class Message(msgspec.Struct, frozen=True, array_like=True, tag=True):
    pass


class Kind(enum.IntEnum):
    """What a record holds. Its value is stored."""

    DESCRIPTION = 0  # a format description event, which holds for the records after it
    PIECE = 1  # events that end within a transaction, or within an event. The next record continues them
    WHOLE = 2  # events that end with a transaction


class Record(Message, frozen=True):
    """`sealed`: events of the binary log, which only data hosts can read (`keys.py`).

    `logged`: in a WHOLE one, the text of the GTID set of all transactions in the log up to here. Else ""."""

    kind: Kind
    logged: str
    sealed: bytes


class Open(Message, frozen=True):
    """The primary offers to continue the log `log`, which it knows from the state with this `version`.

    `start`: where an empty log begins. `purged`: what it cannot send. `has`: all in its binary log."""

    log: int
    version: int
    start: GTIDSet
    purged: GTIDSet
    has: GTIDSet


class Opened(Message, frozen=True):
    """The next records must have exactly the primary's transactions that are in neither set, in its order."""

    start: GTIDSet
    logged: GTIDSet


class Synced(Message, frozen=True):
    """The first `count` records of this connection are on disk."""

    count: int


class Fetch(Message, frozen=True):
    """A data member that `has` these transactions asks for the rest of the log `log`."""

    log: int
    has: GTIDSet


class More(Message, frozen=True):
    pass


class Records(Message, frozen=True):
    """The next ones, none at the end. The first of all is a DESCRIPTION, and the last of all is WHOLE."""

    records: tuple[Record, ...]


class Refused(Message, frozen=True):
    why: str


ToWitness = Open | Record | Fetch | More
FromWitness = Opened | Synced | Records | Refused
