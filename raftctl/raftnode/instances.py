"""Rule R24: one member, one instance. Times are monotonic seconds.

A certificate proves the name, but a copy of the member's disk has it too. So the member is the process that answers at
the member's address. Each controller finds that out by its own calls, and refuses every other caller of that name."""

from __future__ import annotations

from typing import Final, NamedTuple

from raftctl.raftnode.wire import PeerRefusal

LASTING_SECONDS: Final = 5.0  # a restarted member is refused for less: until its old connection has timed out
GONE_SECONDS: Final = 10.0  # a caller tries at least once a second


class Refusals(NamedTuple):
    """A row of refusals: the other side's address, and the times of the first and the last one."""

    host: str
    first: float
    last: float

    def is_over(self, now: float) -> bool:
        return now - self.last >= GONE_SECONDS

    def lasts(self, now: float) -> bool:
        return self.last - self.first >= LASTING_SECONDS and not self.is_over(now)


def one_more(earlier: Refusals | None, host: str, now: float) -> Refusals:
    return Refusals(host, now if earlier is None or earlier.is_over(now) else earlier.first, now)


class Instances:
    """Judges the processes that call in one member's name.

    `at_address`: the one that this node's last call reached. None if that failed, or the connection has ended since."""

    def __init__(self) -> None:
        self.at_address: bytes | None = None
        self._refused: dict[bytes, Refusals] = {}

    def objection(self, instance: bytes, host: str, now: float, *, is_from_address: bool) -> PeerRefusal | None:
        """Return why the caller is refused, None if it is the member."""
        self._refused = {caller: row for caller, row in self._refused.items() if not row.is_over(now)}
        earlier = self._refused.pop(instance, None)
        if instance == self.at_address:
            return None  # also from another interface, or through NAT
        is_known_copy = earlier is not None and earlier.lasts(now)
        if self.at_address is None and is_from_address and not is_known_copy:
            return None  # it has just started, or a firewall lets only its own calls pass
        self._refused[instance] = one_more(earlier, host, now)
        return PeerRefusal.NOT_AT_ADDRESS if self.at_address is None else PeerRefusal.DUPLICATE

    def is_new(self, instance: bytes) -> bool:
        """Whether this caller was refused only once."""
        row = self._refused[instance]
        return row.first == row.last

    def copies(self, now: float) -> tuple[str, ...]:
        """Return the addresses of the callers that keep being refused."""
        rows = (row for caller, row in self._refused.items() if caller != self.at_address)
        return tuple(sorted({row.host for row in rows if row.lasts(now)}))
