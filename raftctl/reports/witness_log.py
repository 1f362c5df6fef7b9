"""What a witness reports about the log that it keeps, or could keep (rule R26)."""

from __future__ import annotations

import msgspec

from raftctl.cluster.gtid import GTIDSet


class WitnessLog(msgspec.Struct, frozen=True, kw_only=True):
    """`log`: as in `StandIn`, 0 if it keeps none.

    `start`: the primary's transactions before the log. `logged`: those in it, all on disk.
    `forgot`: the log was damaged or deleted, and does not have again all that the witness may have acknowledged.
    `is_receiving`: the primary's shipper is connected.
    `trouble`: why it cannot take more, "" if it can. `is_full`: that is because of its limit, or of the free space.
    `size_bytes`: of the log. `room_bytes`: what may still be added. `bytes_per_second`: its recent growth."""

    log: int = 0
    start: GTIDSet = GTIDSet()
    logged: GTIDSet = GTIDSet()
    forgot: bool = False
    is_receiving: bool = False
    trouble: str = ""
    is_full: bool = False
    size_bytes: int = 0
    room_bytes: int = 0
    bytes_per_second: float = 0.0

    @property
    def holds(self) -> GTIDSet:
        """All that the witness may have acknowledged. It is no copy: the rows of `start` are only on data hosts."""
        return self.start | self.logged

    @property
    def seconds_left(self) -> float | None:
        """How long until it is full, None while it does not grow."""
        return self.room_bytes / self.bytes_per_second if self.bytes_per_second else None
