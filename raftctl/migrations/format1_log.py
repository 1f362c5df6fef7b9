"""Convert the Raft logs of raftctl 0.1.0. No I/O.

The records have today's framing, but the commands cannot be translated one by one: 0.1.0 applied some of them with
another result, and every later decision builds on that result. So the log is replayed by the rules of 0.1.0 and
replaced with a snapshot.

A snapshot counts as committed, and a log does not say how much of it is. So all members get the same snapshot, that of
the most up-to-date log. This log has every committed entry, and its owner could have won an election and committed the
rest (Raft paper, 5.4.1)."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Final

import msgspec

from raftctl.cluster.codec import pack, unpack
from raftctl.cluster.commands import Rejection
from raftctl.consensus.membership import Membership
from raftctl.consensus.types import EntryKind, HardState, Snapshot
from raftctl.migrations.log.version5 import commands as c
from raftctl.migrations.log.version5.apply import apply
from raftctl.migrations.log.version5.state import ClusterState
from raftctl.raftnode.wal_records import Batch, ReadLog, Recovered, encode_record

_RENAMED: Final = {"floor": "required_gtids", "roster": "member_changes"}  # in commands and in the state


def state_of(log: Recovered) -> ClusterState:
    """Return the state that 0.1.0 had after all entries. Also reads a converted log. Raises msgspec.DecodeError."""
    state: ClusterState = _decode(log.snapshot.data, ClusterState) if log.snapshot else ClusterState()
    for entry in log.entries:
        if entry.kind is EntryKind.COMMAND:
            state = _apply(state, _decode(entry.data, c.AnyCommand), entry.index)
    return state


def _decode(data: bytes, kind: Any) -> Any:
    fields: dict[str, Any] = unpack(data, dict[str, Any])
    return unpack(pack({_RENAMED.get(name, name): value for name, value in fields.items()}), kind)


def _apply(state: ClusterState, command: c.AnyCommand, index: int) -> ClusterState:
    """The rules of 1.0.0, except where 0.1.0 differs. tests/unit/migrations compares this with 0.1.0 itself."""
    after = apply(state, command, index)
    if isinstance(after, Rejection):
        return state
    match command:
        case c.SetMember():  # an async member that got the role `data` was not locked out
            return msgspec.structs.replace(after, locked=state.locked)
        case c.CompleteRetirement() if command.member in state.locked:
            return state
        case c.Promote(proof=c.Proof.ASYNC_MAJORITY):  # one reporter was not enough for two data members
            if len(set(command.reporters) & set(state.sync_set)) <= len(state.lasting_data_members) // 2:
                return state
    return after


def position(log: Recovered) -> tuple[int, int]:
    """Return term and index of the last entry. The log with the highest position is the most up-to-date one."""
    last = log.entries[-1] if log.entries else log.snapshot
    return (last.term, last.index) if last else (0, 0)


def converted(logs: Sequence[ReadLog], *, founders: Iterable[str]) -> list[bytes]:
    """Return the new content of each file. `logs` must be those of all members of one incarnation.

    `founders` are the voters before the first membership change. The result is the same if some logs are converted
    already. Raises msgspec.DecodeError."""
    newest = max((log.recovered for log in logs), key=position)
    term, index = position(newest)
    membership = newest.snapshot.membership if newest.snapshot else Membership.of(founders)
    for entry in newest.entries:
        if entry.kind is EntryKind.CONFIG:
            membership = Membership.decode(entry.data)
    snapshot = Snapshot(index, term, membership, pack(state_of(newest))) if index else None
    files = []
    for log in logs:
        own = log.recovered.hard_state
        hard_state = own if own.term >= term else HardState(term, "", own.catch_up_index)
        header, crc = encode_record(log.header, 0)
        files.append(header + encode_record(Batch(hard_state, snapshot, ()), crc)[0])
    return files
