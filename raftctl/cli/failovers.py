"""A command that works on running hosts tells of each failover in that time, because it may be the cause."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Final

from raftctl.cli.confirmation import warn
from raftctl.cli.options import Options
from raftctl.errors import RaftctlError

if TYPE_CHECKING:
    from raftctl.cluster.state import HistoryEntry

_ANSWER_SECONDS: Final = 5.0


@contextlib.contextmanager
def telling_failovers(options: Options, *, dry_run: bool = False) -> Iterator[None]:
    before = [] if dry_run else _history(options)
    try:
        yield
    except RaftctlError:
        _tell(options, before)
        raise
    _tell(options, before)


def _tell(options: Options, before: Sequence[HistoryEntry]) -> None:
    for entry in failovers_after(before[-1].index, _history(options)) if before else ():
        warn(f"a failover began while this command ran: {entry.why}. See `raftctl history`")


def failovers_after(index: int, history: Sequence[HistoryEntry]) -> list[HistoryEntry]:
    """A group's election counts unless it is part of a change that had begun: there is no primary before that one."""
    from raftctl.cluster.events import Event

    later = (entry for entry in history if entry.index > index)
    return [
        one for one in later if one.kind == Event.BEGIN_FAILOVER or (one.kind == Event.GROUP_ELECTED and one.before)
    ]


def _history(options: Options) -> list[HistoryEntry]:
    """Return nothing if no cluster answers. It is opened anew, because the command may replace its certificates."""
    from raftctl.client.cluster import open_cluster

    try:
        return open_cluster(options).history(_ANSWER_SECONDS)
    except RaftctlError:
        return []
