"""What a server that needs the files of tables outside InnoDB asks its donor, and the answers."""

from __future__ import annotations

from typing import Final

import msgspec

from raftctl.cluster.gtid import GTIDSet

BLOCK_BYTES: Final = 256 << 10  # an answer shares its connection with Raft's heartbeats
BLOCKS_AT_ONCE: Final = 256


class Table(msgspec.Struct, frozen=True):
    """`created`, in Unix seconds, tells it from a later table of the same name."""

    db: str
    name: str
    engine: str
    created: int

    def __str__(self) -> str:
        return f"{self.db}.{self.name}"


class File(msgspec.Struct, frozen=True):
    """`name` is relative to the data directory. `stamp` changes with the content; it is "" if it might not."""

    name: str
    size: int
    stamp: str


class ListFiles(msgspec.Struct, frozen=True, tag="list"):
    """List the files, which may be changing."""


class Lock(msgspec.Struct, frozen=True, tag="lock"):
    """Hold back all writes to these tables, and list them. The lock ends by itself soon after the last question."""


class Read(msgspec.Struct, frozen=True, tag="read"):
    """Read the first block from number `first` on that differs from `digests`, which the asker has."""

    name: str
    first: int = 0
    digests: tuple[bytes, ...] = ()


class Unlock(msgspec.Struct, frozen=True, tag="unlock"):
    """End the lock of `session`. Fail unless it has lasted until the donor had executed `after`."""

    session: int
    after: GTIDSet = GTIDSet()


Question = ListFiles | Lock | Read | Unlock


class Answer(msgspec.Struct, frozen=True):
    """ListFiles gets `files`, and the `gtids` that the donor has executed. Lock also gets `tables` and a `session`.

    `broken`: the tables that the donor cannot open. They are not locked, and their files are not listed.
    Read gets the number of a `block` and its `data`, which are None if all blocks before that one are equal."""

    files: tuple[File, ...] = ()
    tables: tuple[Table, ...] = ()
    broken: tuple[Table, ...] = ()
    session: int = 0
    gtids: GTIDSet = GTIDSet()
    block: int = 0
    data: bytes | None = None
