"""Rule R24: one member, one instance. Times are monotonic seconds.

A certificate proves the name, but a copy of the member's disk has it too. So the member is the process that answers at
the member's address. Each controller finds that out by its own calls, and refuses every other caller of that name."""

from __future__ import annotations

from typing import Final, NamedTuple

from raftctl.raftnode.wire import PeerRefusal

LASTING_SECONDS: Final = 5.0  # a restarted member is refused for less: until its old connection has timed out
GONE_SECONDS: Final = 10.0  # a caller tries at least once a second


class Caller(NamedTuple):
    instance: bytes
    host: str


class Refusals(NamedTuple):
    """The times of the first and the last refusal in a row."""

    first: float
    last: float

    def is_over(self, now: float) -> bool:
        return now - self.last >= GONE_SECONDS

    def lasts(self, now: float) -> bool:
        return self.last - self.first >= LASTING_SECONDS and not self.is_over(now)


def one_more(earlier: Refusals | None, now: float) -> Refusals:
    return Refusals(now if earlier is None or earlier.is_over(now) else earlier.first, now)


class Instances:
    """Judges the processes that call in one member's name.

    `at_address`: the one that this node's last call reached. None if that failed, or the connection has ended since."""

    def __init__(self) -> None:
        self.at_address: bytes | None = None
        self._refused: dict[Caller, Refusals] = {}
        self._duplicates: dict[Caller, Refusals] = {}  # those that were refused beside the member itself

    def objection(
        self, caller: Caller, now: float, *, is_from_address: bool, connected_from: str
    ) -> PeerRefusal | None:
        """Return why the caller is refused, None if it is the member.

        `connected_from`: from where the member has opened the present connection, "" if it has opened none."""
        self._refused, self._duplicates = _recent(self._refused, now), _recent(self._duplicates, now)
        if self._is_member(caller, now, is_from_address=is_from_address, connected_from=connected_from):
            self._refused.pop(caller, None)
            self._duplicates.pop(caller, None)
            return None
        self._refused[caller] = one_more(self._refused.get(caller), now)
        if self.at_address is not None or self.is_known_copy(caller, now):
            self._duplicates[caller] = one_more(self._duplicates.get(caller), now)
        return PeerRefusal.NOT_AT_ADDRESS if self.at_address is None else PeerRefusal.DUPLICATE

    def _is_member(self, caller: Caller, now: float, *, is_from_address: bool, connected_from: str) -> bool:
        if self.at_address is None:  # it has just started, or a firewall lets only its own calls pass
            return is_from_address and not self.is_known_copy(caller, now)
        # It may call from another interface, or through NAT. But a copy of its memory has the same instance.
        return caller.instance == self.at_address and (is_from_address or connected_from in ("", caller.host))

    def is_known_copy(self, caller: Caller, now: float) -> bool:
        return caller in self._duplicates and self._duplicates[caller].lasts(now)

    def is_new(self, caller: Caller) -> bool:
        """Whether this caller was refused only once."""
        return self._refused[caller].first == self._refused[caller].last

    def copies(self, now: float) -> tuple[str, ...]:
        """Return the addresses of the callers that keep being refused."""
        return tuple(sorted({caller.host for caller, row in self._refused.items() if row.lasts(now)}))


def _recent(rows: dict[Caller, Refusals], now: float) -> dict[Caller, Refusals]:
    return {caller: row for caller, row in rows.items() if not row.is_over(now)}
