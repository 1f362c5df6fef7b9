"""`raftctl history`: list the cluster's decisions."""

from __future__ import annotations

import dataclasses
import datetime as dt
import math
import time
from collections.abc import Callable, Sequence
from typing import Annotated, NamedTuple

import typer
lazy from rich.console import RenderableType

from raftctl.cli.app import Output
from raftctl.cli.fleet import ask_each, require_all, several
from raftctl.cli.options import Options, with_options
from raftctl.cli.times import Since, Until, cluster_time_or_own, parse_window, warn_of_future
from raftctl.cli.views import render
from raftctl.cli.views.render import Cell, Column, table
from raftctl.waiting import Patience
lazy from raftctl.client.cluster import open_cluster
lazy from raftctl.cluster.codec import to_plain
lazy from raftctl.cluster.state import HistoryEntry
lazy from raftctl.status.episodes import Episode, episodes_in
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
_EPISODE_COLUMNS = (
    Column("EVENT"),
    Column("MEMBER"),
    Column("EPOCH", rank=2, right=True),
    Column("NO WRITES", right=True),
    Column("BY", rank=1),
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
            help="Show only the last N lines. Use 0 to show all [default: 20; all with --since].",
        ),
    ] = None,
    since: Since = None,
    until: Until = None,
    steps: Annotated[bool, typer.Option("--steps", help="Show every step, as JSON and YAML do.")] = False,
) -> None:
    """List past failovers and other decisions.

    Each operation or incident has one line: who or what caused it, and how long no primary accepted writes. Times are
    local. With a list or pattern in `-c`, it merges the lines of those clusters.

    Example: raftctl history --since 24h
    """
    parse_window(since, until, time.time())  # a mistake shows before any controller is asked
    count = last if last is not None else 0 if since else LAST
    if not (each := several(options)):
        _show([("", _read(options, since, until))], options, count, steps=steps)
        return
    questions = 2 if since or until else 1
    seconds = options.timeout or Patience(questions * _QUESTION_SECONDS)
    share = 0.85 * seconds / questions  # each question waits for a silent member, and must still end in time
    outcomes = ask_each(each, lambda one: _read(dataclasses.replace(one, timeout=share), since, until), seconds)
    pairs = zip(each, outcomes, strict=True)
    _show([(str(one.cluster), got.answer) for one, got in pairs if got.answer], options, count, steps=steps)
    require_all(each, [outcome.error for outcome in outcomes], hint="their entries are missing in the list")


class _Read(NamedTuple):
    """A cluster's whole history, and the Unix times that were asked for. `now` is the cluster's time."""

    entries: list[HistoryEntry]
    now: float = math.inf
    since: float = -math.inf
    until: float = math.inf

    def steps(self) -> list[TimedEntry]:
        return [entry for entry in timed(self.entries) if self._touches(entry, entry)]

    def episodes(self) -> list[Episode]:
        return [one for one in episodes_in(self.entries) if self._touches(one.first, one.entries[-1])]

    def _touches(self, first: HistoryEntry, last: HistoryEntry) -> bool:
        return self.since <= max(first.at_ms, last.at_ms) / 1000 and first.at_ms / 1000 <= self.until


def _read(options: Options, since: str | None, until: str | None) -> _Read:
    cluster = open_cluster(options)
    entries = cluster.history(options.timeout)
    if since is None and until is None:
        return _Read(entries)
    now = cluster_time_or_own(cluster.now(options.timeout))
    return _Read(entries, now, *parse_window(since, until, now))


def _show(found: Sequence[tuple[str, _Read]], options: Options, count: int, *, steps: bool) -> None:
    """Show the last `count` lines of all clusters. The name of a single one is ""."""
    screen = render.console(wide=options.wide)
    if options.output is Output.TABLE and not steps:
        names, episodes = _merged([(name, read.episodes()) for name, read in found], lambda one: one.first.at_ms, count)
        screen.print(draw_episodes(episodes, screen.width, names))
    else:
        names, entries = _merged([(name, read.steps()) for name, read in found], lambda one: one.at_ms, count)
        if options.output is Output.TABLE:
            screen.print(draw(entries, screen.width, names))
        else:
            named = [{"cluster": name, **to_plain(entry)} for name, entry in zip(names, entries, strict=False)]
            render.emit(named or entries, options.output)
    for _, read in found[:1]:
        warn_of_future(read.since, read.now)


def _merged[T](
    found: Sequence[tuple[str, list[T]]], at_ms: Callable[[T], int], count: int
) -> tuple[list[str], list[T]]:
    """Return the last lines, and the cluster of each. One cluster's stay in the order of its log."""
    pairs = [(name, line) for name, lines in found for line in lines]
    if len(found) > 1:
        pairs.sort(key=lambda pair: at_ms(pair[1]))
    return [name for name, _ in pairs[-count:] if name], [line for _, line in pairs[-count:]]


def draw_episodes(episodes: Sequence[Episode], width: int, clusters: Sequence[str] = ()) -> RenderableType:
    """Like `draw`, with one line for each episode."""
    texts = ((one.title, one.member, str(one.epoch), one.pause, one.first.by, one.why) for one in episodes)
    rows = [list(map(Cell, row)) for row in texts]
    return _table(_EPISODE_COLUMNS, rows, [one.first.at_ms for one in episodes], clusters, width)


def draw(entries: Sequence[TimedEntry], width: int, clusters: Sequence[str] = ()) -> RenderableType:
    """Draw the steps for a terminal of `width` characters, oldest entry first. `clusters`: that of each entry."""
    return _table(_COLUMNS, list(map(_cells, entries)), [entry.at_ms for entry in entries], clusters, width)


def _table(
    others: Sequence[Column], cells: Sequence[list[Cell]], times_ms: Sequence[int], clusters: Sequence[str], width: int
) -> RenderableType:
    """Times are local. If all are from this year, the year is omitted to leave more room for the WHY column."""
    times = [dt.datetime.fromtimestamp(at_ms / 1000, dt.UTC).astimezone() for at_ms in times_ms]
    zones = "/".join(dict.fromkeys(time.strftime("%Z") for time in times))  # CET/CEST if the clocks changed
    form = (
        "%m-%d %H:%M:%S"
        if {time.year for time in times} == {dt.datetime.now().astimezone().year}
        else "%Y-%m-%d %H:%M:%S"
    )
    rows = [[Cell(time.strftime(form)), *row] for time, row in zip(times, cells, strict=True)]
    columns = [Column(f"TIME ({zones})" if zones else "TIME"), *([Column("CLUSTER")] if clusters else []), *others]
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
