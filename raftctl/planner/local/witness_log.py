"""What a witness and the primary's shipper decide by themselves (rule R26). The simulation runs the same functions.

Each `state` here must be one that a majority has confirmed since the controller's start. A restarted witness then
knows of any failover for which it has reported its log, so it need not store that promise."""

from __future__ import annotations

import msgspec
from msgspec.structs import replace

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState, Phase


class LogName(msgspec.Struct, frozen=True):
    """After `force-members`, the Raft log may give a number again."""

    incarnation: int
    branch: str
    number: int


class Mark(msgspec.Struct, frozen=True):
    """What a witness stores apart from its log, before it acknowledges anything of it. So a deleted log shows.

    `start`, `forgot`: as in its report. `awaited`: it has forgotten until it holds these."""

    name: LogName | None = None
    start: GTIDSet = GTIDSet()
    forgot: bool = False
    awaited: GTIDSet | None = None


def may_ship(state: ClusterState, sender: str) -> bool:
    """Whether `sender` may send its binary log to the witness, and acknowledge what that has synced."""
    return state.stand_in is not None and not state.stand_in.is_ending and state.serving == sender


def accepts(state: ClusterState, me: str, sender: str, log: int) -> bool:
    """Whether the witness `me` adds what `sender` ships to the log with the number `log`."""
    name = name_of(state, me)
    return name is not None and name.number == log and may_ship(state, sender)


def is_fenced(state: ClusterState, me: str) -> bool:
    """Whether the witness reports its log as final, once nothing is on its way to the disk (rule R3)."""
    return state.phase is Phase.FAILOVER and name_of(state, me) is not None


def name_of(state: ClusterState, me: str) -> LogName | None:
    """Return the log that `me` must keep. It deletes any other."""
    stand_in = state.stand_in
    return LogName(state.incarnation, state.branch, stand_in.log) if stand_in and stand_in.witness == me else None


def current(stored: Mark | None, state: ClusterState, me: str) -> Mark:
    """Return the mark to store for `state`. A witness without one cannot know what it has acknowledged."""
    name = name_of(state, me)
    if stored is None:
        return Mark(name, forgot=name is not None)
    return stored if stored.name == name else Mark(name)


def damaged(mark: Mark) -> Mark:
    return replace(mark, forgot=True, awaited=None)


def opened(mark: Mark, logged: GTIDSet, *, start: GTIDSet, purged: GTIDSet, has: GTIDSet) -> Mark | None:
    """Return the mark to store before a stream begins. The primary has read the sets after its last stream had ended.

    Return None if the log has transactions that the primary has lost: it may be their only copy (rule R16)."""
    if not logged <= has:
        return None
    begins = mark.start | (purged - logged) | (GTIDSet() if logged or mark.start else start)
    return synced(replace(mark, start=begins, awaited=has if mark.forgot else None), logged)


def synced(mark: Mark, logged: GTIDSet) -> Mark:
    """Return the mark once the transactions `logged` are on disk."""
    is_whole = mark.awaited is not None and mark.awaited <= mark.start | logged
    return replace(mark, forgot=False, awaited=None) if is_whole else mark
