"""The failsafe (rule R14): a primary without a lease stays writable while enough members receive from it.

No failover can have ended then, because it needs some of these members to stop. Standard library only: the watchdog
decides this alone."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple


class Quorum(NamedTuple):
    """`needed` of these replicas, given by their server UUIDs."""

    servers: tuple[str, ...]
    needed: int


class Terms(NamedTuple):
    """What must be proven, and for how many `seconds` a proof lets the primary stay writable."""

    seconds: float
    sync_set: Quorum
    data_members: Quorum
    members: Quorum


class Receiver(NamedTuple):
    """A reader of the primary's binary log. `acknowledges`: it has asked for semi-sync.

    `connection` tells its TCP connection from others. `confirmed_bytes`: what its host has confirmed on it."""

    server_uuid: str
    acknowledges: bool
    connection: bytes = b""
    confirmed_bytes: int = 0


class Look(NamedTuple):
    """The primary, seen after the time `at`. `waits_for`: the acknowledgements that each commit surely needs."""

    at: float
    waits_for: int
    receivers: Sequence[Receiver]


class Permit:
    """What the looks of one process have proven. `until`: the end of the permission.

    `refutes_until`: a look has shown that commits did not need k members. Another process's permission that ends by
    this time rests on an earlier look, and is void."""

    def __init__(self) -> None:
        self.until = float("-inf")
        self.refutes_until = float("-inf")
        self._before: Look | None = None

    def saw(self, terms: Terms, look: Look) -> None:
        if not needs_members(terms, look):
            self.refutes_until = look.at + terms.seconds
            self.revoke()
        elif self._before is not None and (until := permitted_until(terms, self._before, look)) is not None:
            self.until = max(self.until, until)
        self._before = look

    def revoke(self) -> None:
        self.until = float("-inf")


def permitted_until(terms: Terms, before: Look, after: Look) -> float | None:
    """Return until when two looks let the primary stay writable, None if they prove nothing.

    A dump thread alone proves nothing: it outlives its replica by minutes in a network partition. But the primary
    sends heartbeats, and a host confirms them only while the replica's receiver has its socket open."""
    known = {one.connection: one.confirmed_bytes for one in before.receivers if one.connection}
    live = [one for one in after.receivers if one.confirmed_bytes > known.get(one.connection, float("inf"))]
    receiving = {one.server_uuid for one in live}
    acknowledging = {one.server_uuid for one in live if one.acknowledges}
    are_met = (
        needs_members(terms, after)
        and _is_reached(terms.sync_set, acknowledging)
        and _is_reached(terms.data_members, receiving)
        and _is_reached(terms.members, receiving)
    )
    return before.at + terms.seconds if are_met else None


def needs_members(terms: Terms, look: Look) -> bool:
    """Whether each commit needs k members, whatever outsiders acknowledge. If not, any permission ends at once."""
    outsiders = sum(one.acknowledges and one.server_uuid not in terms.data_members.servers for one in look.receivers)
    return look.waits_for - outsiders >= terms.sync_set.needed


def _is_reached(quorum: Quorum, servers: set[str]) -> bool:
    return len(servers.intersection(quorum.servers)) >= quorum.needed
