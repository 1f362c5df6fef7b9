"""What the receivers of notifications have been told, in the cluster state. The next leader goes on from there."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.codec import pack
from raftctl.cluster.commands import Rejection
from raftctl.cluster.state import Bookmark, ClusterState

BYTES_MAX: Final = 128 << 10  # enough for 20 receivers with 100 open problems each


def bounded(marks: Mapping[str, Bookmark]) -> dict[str, Bookmark]:
    """Leave out the marks that do not fit. The next leader tells those receivers the open problems again."""
    kept, size = {}, 0
    for name, mark in marks.items():
        if (with_it := size + len(pack((name, mark)))) <= BYTES_MAX:
            kept[name], size = mark, with_it
    return kept


def _note(state: ClusterState, command: c.NoteDeliveries) -> ClusterState | Rejection:
    return state if command.member in state.members else Rejection.UNKNOWN_MEMBER


def remember(state: ClusterState, command: c.AnyCommand) -> ClusterState:
    return replace(state, notified=bounded(command.marks)) if isinstance(command, c.NoteDeliveries) else state


def assert_invariants(state: ClusterState) -> None:
    assert bounded(state.notified) == state.notified, "the marks fit into a snapshot"


HANDLERS: dict[type, c.Handler] = {c.NoteDeliveries: _note}
