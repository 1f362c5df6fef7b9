"""`raftctl history`: list the cluster's decisions."""

from __future__ import annotations

import dataclasses
import datetime as dt
from collections.abc import Sequence
from typing import Annotated

import typer
lazy from rich.console import RenderableType

from raftctl.cli.app import Output
from raftctl.cli.options import Options, Since, with_options
from raftctl.cli.several import ask_each, require_all, several
from raftctl.cli.times import cluster_time_or_own
from raftctl.cli.views import render
from raftctl.cli.views.render import Cell, Column, table
from raftctl.waiting import Patience
lazy from raftctl.client.cluster import open_cluster
lazy from raftctl.cluster.codec import to_plain
lazy from raftctl.status.history import TimedEntry, entry_member, entry_why, timed

LAST = 20
_QUESTION_SECONDS = 9.0  # for several clusters: half of it directly, half through SSH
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
    With a list or pattern in `-c`, it merges the entries of those clusters.

    Example: raftctl history --since 24h
    """
    count = last if last is not None else 0 if since else LAST
    if each := several(options):
        _of_several(each, since, count)
        return
    entries = _entries(options, since)[-count:]
    if options.output is Output.TABLE:
        screen = render.console(wide=options.wide)
        screen.print(draw(entries, screen.width))
    else:
        render.emit(entries, options.output)


def _entries(options: Options, since: float | None) -> list[TimedEntry]:
    cluster = open_cluster(options)
    entries = timed(cluster.history(options.timeout))
    if since is None:
        return entries
    earliest = cluster_time_or_own(cluster.now(options.timeout)) - since
    return [entry for entry in entries if entry.at_ms / 1000 >= earliest]


def _of_several(each: Sequence[Options], since: float | None, count: int) -> None:
    """Show the last `count` entries of all that answer. Raises RaftctlError afterwards if one does not."""
    options, questions = each[0], 2 if since else 1
    seconds = options.timeout or Patience(questions * _QUESTION_SECONDS)
    share = 0.85 * seconds / questions  # each question waits for a silent member, and must still end in time
    outcomes = ask_each(each, lambda one: _entries(dataclasses.replace(one, timeout=share), since), seconds)
    pairs = list(zip(each, outcomes, strict=True))
    merged = [(str(one.cluster), entry) for one, outcome in pairs for entry in outcome.answer or ()]
    merged = sorted(merged, key=lambda pair: pair[1].at_ms)[-count:]
    if options.output is Output.TABLE:
        screen = render.console(wide=options.wide)
        screen.print(draw([entry for _, entry in merged], screen.width, [name for name, _ in merged]))
    else:
        render.emit([{"cluster": name, **to_plain(entry)} for name, entry in merged], options.output)
    require_all(each, [outcome.error for outcome in outcomes], hint="their entries are missing in the list")


def draw(entries: Sequence[TimedEntry], width: int, clusters: Sequence[str] = ()) -> RenderableType:
    """Draw the history for a terminal of `width` characters, oldest entry first. `clusters`: that of each entry.

    Times are local. If all entries are from this year, the year is omitted to leave more room for the WHY column."""
    times = [dt.datetime.fromtimestamp(entry.at_ms / 1000, dt.UTC).astimezone() for entry in entries]
    zones = "/".join(dict.fromkeys(time.strftime("%Z") for time in times))  # CET/CEST if the clocks changed
    form = (
        "%m-%d %H:%M:%S"
        if {time.year for time in times} == {dt.datetime.now().astimezone().year}
        else "%Y-%m-%d %H:%M:%S"
    )
    rows = [[Cell(time.strftime(form)), *_cells(entry)] for time, entry in zip(times, entries, strict=True)]
    columns = [Column(f"TIME ({zones})" if zones else "TIME"), *([Column("CLUSTER")] if clusters else []), *_COLUMNS]
    for row, name in zip(rows, clusters, strict=False):
        row.insert(1, Cell(name))
    return table(columns, rows, width)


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
