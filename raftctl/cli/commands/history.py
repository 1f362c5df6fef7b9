"""`raftctl history`: list the cluster's decisions."""

from __future__ import annotations

import datetime as dt
from collections.abc import Sequence
from typing import TYPE_CHECKING, Annotated

import typer

from raftctl.cli.app import Output
from raftctl.cli.options import Options, Since, with_options
from raftctl.cli.times import cluster_time_or_own
from raftctl.cli.views import render
from raftctl.cli.views.render import Cell, Column, table

if TYPE_CHECKING:
    from rich.console import RenderableType

    from raftctl.status.history import TimedEntry

LAST = 20
_COLUMNS = (
    Column("EVENT"),
    Column("MEMBER"),
    Column("EPOCH", rank=4, right=True),
    Column("PRIMARY", rank=3),
    Column("TOOK", rank=1, right=True),
    Column("BY", rank=2),
    Column("WHY", wraps=True),
)


@with_options
def history(
    options: Options,
    last: Annotated[
        int | None,
        typer.Option(
            "--last",
            "-n",
            metavar="N",
            min=0,
            help="Show only the last N entries. Use 0 to show all [default: 20; all with --since].",
        ),
    ] = None,
    since: Since = None,
) -> None:
    """List past failovers and other decisions.

    Each entry shows who or what caused it, the reason, the old and new primary, and the duration. Times are local.

    Example: raftctl history --since 24h
    """
    from raftctl.client.cluster import open_cluster
    from raftctl.status.history import timed

    cluster = open_cluster(options)
    entries = timed(cluster.history(options.timeout))
    if since is not None:
        earliest = cluster_time_or_own(cluster.now(options.timeout)) - since
        entries = [entry for entry in entries if entry.at_ms / 1000 >= earliest]
    entries = entries[-(last if last is not None else 0 if since else LAST) :]
    if options.output is Output.TABLE:
        screen = render.console(wide=options.wide)
        screen.print(draw(entries, screen.width))
    else:
        render.emit(entries, options.output)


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
    from raftctl.status.history import entry_member, entry_why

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
