"""Make one surviving controller the only voter after the majority is lost for good.

This module appends a CONFIG entry in a new term to that node's log. The node then commits its whole log, even entries
that never had a majority. So choose the survivor with the most up-to-date log (see `position`). The other survivors
rejoin with empty logs, through normal membership changes.

The caller must restart the chosen node with a higher *incarnation*, the cluster's generation number (rule R10). Nodes
with different incarnations refuse each other. This keeps the lost controllers out if they return."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from raftctl.consensus.membership import Membership
from raftctl.consensus.types import Entry, EntryKind, HardState
from raftctl.raftnode.wal import Wal
from raftctl.raftnode.wal_records import Recovered


class LogPosition(NamedTuple):
    """The end of a log.

    Logs compare by the term of their last entry, then by its index (Raft paper section 5.4.1)."""

    last_term: int
    last_index: int


def position(directory: Path, *, cluster_id: str, node_id: str) -> LogPosition:
    """Return where the log of a stopped controller ends.

    Raises the errors of `Wal.open`."""
    wal, recovered = Wal.open(directory, cluster_id=cluster_id, node_id=node_id)
    wal.close()
    return _last(recovered)


def make_sole_voter(
    directory: Path, *, cluster_id: str, node_id: str, learners: Iterable[str] = (), command: bytes = b""
) -> LogPosition:
    """Make `node_id` the only voter in its own log. Return the new end of the log.

    The controller must be stopped. `command`, if given, is appended after the membership change. `learners` become
    non-voting members and must start with empty logs. Repeating the call is harmless.
    Raises the errors of `Wal.open`, such as LogInUseError if the controller is running."""
    wal, recovered = Wal.open(directory, cluster_id=cluster_id, node_id=node_id)
    try:
        hard_state, entries = sole_voter(recovered, node_id=node_id, learners=learners, command=command)
        wal.append(hard_state, entries)
    finally:
        wal.close()
    return LogPosition(hard_state.term, entries[-1].index)


def sole_voter(
    recovered: Recovered, *, node_id: str, learners: Iterable[str] = (), command: bytes = b""
) -> tuple[HardState, list[Entry]]:
    """Return the Raft state and the new log entries that make `node_id` the only voter."""
    last = _last(recovered)
    term = max(recovered.hard_state.term, last.last_term) + 1
    entries = [Entry(last.last_index + 1, term, EntryKind.CONFIG, Membership.of([node_id], learners).encode())]
    if command:
        entries.append(Entry(last.last_index + 2, term, EntryKind.COMMAND, command))
    return HardState(term, node_id), entries


def _last(recovered: Recovered) -> LogPosition:
    if recovered.entries:
        return LogPosition(recovered.entries[-1].term, recovered.entries[-1].index)
    if recovered.snapshot is not None:
        return LogPosition(recovered.snapshot.term, recovered.snapshot.index)
    return LogPosition(0, 0)
