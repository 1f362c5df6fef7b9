"""Format the history and compute how long each change of primary took."""

from __future__ import annotations

import datetime as dt
from collections.abc import Sequence
from typing import TYPE_CHECKING

import msgspec

from raftctl.cli.views.render import Cell, Column, table
from raftctl.client.wording import entry_member, entry_why
from raftctl.cluster.events import Event
from raftctl.cluster.state import HistoryEntry

if TYPE_CHECKING:
    from rich.console import RenderableType

_COLUMNS = (
    Column("EVENT"),
    Column("MEMBER"),
    Column("EPOCH", rank=4, right=True),
    Column("PRIMARY", rank=3),
    Column("TOOK", rank=1, right=True),
    Column("BY", rank=2),
    Column("WHY", wraps=True),
)
_BEGINS = (Event.BEGIN_FAILOVER, Event.BEGIN_SWITCHOVER, Event.STOP_WRITES)
_STEPS = (Event.PROMOTE, Event.OPENED, Event.REJOINED, Event.FIRST_WRITE, Event.COMPLETE_PROMOTION)


class TimedEntry(HistoryEntry, frozen=True):
    """A history entry with its time in UTC.

    Only steps of a failover or switchover have `seconds`: the time since the decision to stop the old primary's writes.
    The hosts' clocks may differ, so that time can be negative. Then `seconds` is None."""

    at: str = ""
    seconds: float | None = None


def timed(entries: Sequence[HistoryEntry]) -> list[TimedEntry]:
    """Add the UTC time to each entry, and the elapsed seconds (see `TimedEntry`)."""
    # A switchover may begin while the old primary still accepts writes. So start at the entry that leaves no primary.
    began = {entry.epoch: entry.at_ms for entry in entries if entry.kind in _BEGINS and not entry.after}
    return [
        TimedEntry(**msgspec.structs.asdict(entry), at=_utc(entry.at_ms), seconds=_since(began.get(entry.epoch), entry))
        for entry in entries
    ]


def _utc(at_ms: int) -> str:
    when = dt.datetime.fromtimestamp(at_ms / 1000, dt.UTC)
    return when.isoformat(timespec="milliseconds").replace("+00:00", "Z")


def _since(began_ms: int | None, entry: HistoryEntry) -> float | None:
    if began_ms is None or entry.kind not in _STEPS or entry.at_ms < began_ms:
        return None
    return round((entry.at_ms - began_ms) / 1000, 3)


def draw(entries: Sequence[TimedEntry], width: int) -> RenderableType:
    """Draw the history for a terminal of `width` characters, oldest entry first.

    Times are local. If all entries are from this year, the year is omitted to leave more room for the WHY column."""
    times = [dt.datetime.fromtimestamp(entry.at_ms / 1000, dt.UTC).astimezone() for entry in entries]
    zones = "/".join(dict.fromkeys(time.strftime("%Z") for time in times))  # CET/CEST if the clocks changed
    form = (
        "%m-%d %H:%M:%S"
        if {time.year for time in times} == {dt.datetime.now().astimezone().year}
        else "%Y-%m-%d %H:%M:%S"
    )
    rows = [[Cell(time.strftime(form)), *_cells(entry)] for time, entry in zip(times, entries, strict=True)]
    return table([Column(f"TIME ({zones})" if zones else "TIME"), *_COLUMNS], rows, width)


def _cells(entry: TimedEntry) -> list[Cell]:
    changed = f"{entry.before or '-'} -> {entry.after or '-'}" if entry.before != entry.after else entry.after
    return [
        Cell(entry.kind),
        Cell(entry_member(entry)),
        Cell(str(entry.epoch)),
        Cell(changed),
        Cell("" if entry.seconds is None else f"{entry.seconds:.3f}s"),
        Cell(entry.by),
        Cell(entry_why(entry)),
    ]
