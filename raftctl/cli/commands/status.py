"""`raftctl status`: show the status of clusters as a table, a tree, JSON or YAML."""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import Annotated

import typer
lazy from rich.console import RenderableType

from raftctl.cli.app import Output
from raftctl.cli.fleet import asking
from raftctl.cli.options import Options, seconds, with_options
from raftctl.cli.views import render
lazy from raftctl.cli.views import status as status_view
lazy from raftctl.cli.views.watch import watch as redraw
lazy from raftctl.client.overview import Statuses
lazy from raftctl.status.model import ClusterStatus

BAD_SETTINGS = 2
NO_QUORUM = 3


@with_options
def status(
    options: Options,
    watch: Annotated[bool, typer.Option("--watch", "-w", help="Refresh until Ctrl-C.")] = False,
    interval: Annotated[
        float,
        typer.Option(
            "--interval",
            metavar="DURATION",
            parser=seconds,
            show_default=False,
            help="Time between refreshes with --watch [default: 1s].",
        ),
    ] = 1.0,
    tree: Annotated[bool, typer.Option("--tree", help="Show who replicates from whom.")] = False,
    everything: Annotated[bool, typer.Option("--all", help="Show every problem, symptom and detail.")] = False,
) -> None:
    """Show the cluster's health, primary, members and problems.

    In an incident, one screen says whether writes work, the cause, what raftctl does, and your next step.
    Exits with code 3 if a cluster has no quorum or does not answer.

    If the inventory has several clusters, shows one line for each, the worst first. For this overview, it asks only
    one controller per cluster, unless that controller cannot reach all members. `-c NAME` shows one cluster in full.
    `-c 'shop-*,billing'` lists those clusters. All are asked at once, and a silent one gets about 6 seconds. A cluster
    with bad settings has its line too, and the exit code is then at least 2.

    Example: raftctl status --watch
    """
    statuses = Statuses(options)
    options.say_faulty(statuses.faulty)
    rounds = _rounds(statuses, in_logs=options.output is Output.TABLE)

    def draw(found: list[ClusterStatus], width: int) -> RenderableType:
        brief = not (everything or options.wide)
        return status_view.draw(found, width, tree=tree, wide=options.wide, brief=brief)

    if watch and options.output is Output.TABLE:
        redraw(lambda width: draw(next(rounds), width), lambda: time.sleep(interval), wide=options.wide)
    while True:
        found = next(rounds)
        if options.output is Output.TABLE:
            screen = render.console(wide=options.wide)
            screen.print(draw(found, screen.width))
        else:
            render.emit(found[0] if len(found) == 1 else found, options.output, compact=watch)
        if not watch:
            break
        time.sleep(interval)
    faulty = {one.name for one in statuses.faulty}
    if not all(_answers(now) for now in found if now.cluster not in faulty):
        raise typer.Exit(NO_QUORUM)
    if faulty:
        raise typer.Exit(BAD_SETTINGS)


def _rounds(statuses: Statuses, *, in_logs: bool) -> Iterator[list[ClusterStatus]]:
    """Ask again and again. With several clusters, the first round shows a sign of life."""
    if len(statuses.clusters) > 1:
        with asking(len(statuses.clusters), in_logs=in_logs) as on_answer:
            found = statuses.ask(on_answer)
        yield found
    while True:
        yield statuses.ask()


def _answers(now: ClusterStatus) -> bool:
    """Whether the cluster has a quorum.

    If raftctl did not ask any controller, return True if at least one mysqld answered."""
    return any(row.via for row in now.members) if now.unasked else now.quorum.ok
