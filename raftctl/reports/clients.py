"""The sessions of a primary, and what a planned switchover does with them. Pure; no safety rule rests on it.

A session is *routed* if it came through HAProxy or the VIP: it must end, and its client's next connection leads to the
new primary. Any other session stays, and finds the server read-only."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Final, NamedTuple

import msgspec

YOUNG_SECONDS: Final = 1.0  # a session of this age may serve a single request, and end by itself
DRAIN_SECONDS_MAX: Final = 4.0
HOLD_SECONDS_MAX: Final = 8.0  # HAProxy lets a connection wait for 10 s
_NAMED_MAX: Final = 10


class ClientSession(msgspec.Struct, frozen=True):
    """`peer`: its address and port, as mysqld shows them. `thread`: its id in performance_schema.

    `is_client`: not replication, MySQL or raftctl.
    `busy_seconds`: the age of its transaction or statement, None if it has none.
    `transaction`: differs for each transaction; None if performance_schema does not record them.
    `is_dormant`: it has had no transaction or statement for a second.
    `keeps_tables_open`: one statement has used tables for a second, and FLUSH TABLES would wait for it."""

    id: int
    thread: int = 0
    user: str = ""
    peer: str = ""
    is_client: bool = True
    busy_seconds: float | None = None
    transaction: int | None = None
    writes: bool = False
    changes_schema: bool = False
    is_dormant: bool = False
    keeps_tables_open: bool = False

    def __str__(self) -> str:
        return f"session {self.id} ({self.user}@{self.peer}, open for {self.busy_seconds or 0:.0f} s)"

    @property
    def may_have_come_by_name(self) -> bool:
        """mysqld shows a port only for TCP."""
        return self.is_client and ":" in self.peer

    @property
    def delays_the_stop(self) -> bool:
        return self.writes or self.keeps_tables_open

    def exceeds(self, grace: float) -> bool:
        return self.busy_seconds is not None and self.busy_seconds >= grace


class Round(NamedTuple):
    """`end`: kill these, or their statement if they only read. `close`: kill each of these if it is idle.

    `waited_for`: the ids that must go first."""

    end: list[ClientSession]
    close: list[ClientSession]
    waited_for: set[int]


def in_the_way(sessions: Sequence[ClientSession], routed: Collection[int]) -> list[ClientSession]:
    """Return the open transactions that a switchover would break, oldest first."""
    busy = [one for one in sessions if one.is_client and one.busy_seconds is not None]
    broken = [one for one in busy if one.delays_the_stop or one.id in routed]
    return sorted(broken, key=lambda one: -(one.busy_seconds or 0))


def still_open(before: Sequence[ClientSession], now: Sequence[ClientSession]) -> list[ClientSession]:
    known = {(one.id, one.transaction) for one in before}
    return [one for one in now if (one.id, one.transaction) in known]


def drain_seconds(grace: float) -> float:
    return min(grace + YOUNG_SECONDS, DRAIN_SECONDS_MAX)


def next_round(
    sessions: Sequence[ClientSession], routed: Collection[int], *, last_old: int, grace: float, is_late: bool
) -> Round:
    """Decide while new connections wait. `last_old`: sessions with a higher id are young.

    A schema change is never ended: it may have run for hours, and the switchover can be repeated. A session that only
    reads stays: it may be a direct one from HAProxy's host. If it is routed, HAProxy or the VIP ends it afterwards.
    But its long statement ends now, while others still write. Later, all would wait for it."""
    sessions = [one for one in sessions if one.is_client]
    delaying = [one for one in sessions if one.delays_the_stop and not one.changes_schema]
    end = [
        one for one in delaying if one.exceeds(grace) or (is_late and one.id in routed and one.exceeds(YOUNG_SECONDS))
    ]
    if is_late:  # a KILL would often hit the COMMIT of a short transaction. Read-only gives it a clear answer
        return Round(end, [], set())
    rest = [one for one in sessions if one.id in routed and not one.exceeds(grace)]
    # The pools go on working for as long as the switchover must wait anyway.
    has_young = any(one.id > last_old for one in rest)
    return Round(end, [] if has_young else rest, {one.id for one in rest})


def left_open(
    sessions: Sequence[ClientSession], routed: Collection[int], ended: Collection[ClientSession]
) -> list[ClientSession]:
    """Return the routed sessions that outlive a drain, and so may get error 1290. A reader loses only its statement."""
    killed = {one.id for one in ended if one.writes}
    return [one for one in sessions if one.is_client and one.id in routed and one.id not in killed]


def named(sessions: Sequence[ClientSession]) -> str:
    more = f" and {len(sessions) - _NAMED_MAX} more" if len(sessions) > _NAMED_MAX else ""
    return ", ".join(map(str, sessions[:_NAMED_MAX])) + more


def steps_of_drain(primary: str, grace: float, open_now: Sequence[ClientSession]) -> list[str]:
    """Describe it for the operator."""
    steps = [f"open transactions on {primary} get {grace:g} s to finish (switchover.grace)"]
    if too_long := [one for one in open_now if one.exceeds(grace) and not one.changes_schema]:
        steps.append(f"too long, and ended unless they finish: {named(too_long)}")
    if changing := [one for one in open_now if one.changes_schema]:
        steps.append(f"the switchover is refused unless this schema change finishes: {named(changing)}")
    return [*steps, "new connections wait at HAProxy and the VIP; their sessions are closed between two transactions"]
