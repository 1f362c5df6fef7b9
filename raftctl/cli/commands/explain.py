"""`raftctl explain [NAME]`: predict what happens if a member's host, or a whole zone, is lost now."""

from __future__ import annotations

from typing import Annotated
from urllib.parse import quote

import typer

from raftctl.cli.app import Output
from raftctl.cli.options import Options, members, with_options
from raftctl.cli.views import render
from raftctl.cli.views.render import Cell, Column, console, table
from raftctl.errors import UsageError
lazy from raftctl.client.cluster import open_cluster
lazy from raftctl.planner.prediction.explanation import Explanation, ZoneExplanation

ASK_SECONDS = 5.0

Lost = Annotated[
    str,
    typer.Argument(
        metavar="NAME", autocompletion=members, help="The member that is assumed to fail [default: the primary]."
    ),
]
Zone = Annotated[str | None, typer.Option("--zone", metavar="NAME", help="Assume that all members of this zone fail.")]


@with_options
def explain(options: Options, name: Lost = "", zone: Zone = None) -> None:
    """Show what would happen if a member or a zone were lost now.

    Says whether writes would continue, which member would become the primary, and why the others would not. Changes
    nothing.

    Example: raftctl explain db1
    """
    if zone is not None:
        if name:
            raise UsageError("cannot explain a member and a zone at once", hint=f"omit {name} or --zone")
        _explain_zone(options, zone)
        return
    cluster = open_cluster(options)
    now = cluster.require_quorum(options.timeout)
    name = cluster.inventory.full_name(name, (row.name for row in now.members))
    if name and name not in {row.name for row in now.members}:
        hint = f"name one of {', '.join(row.name for row in now.members)}"
        raise UsageError(f"{name} is not a member of {cluster.name}", hint=hint)
    path = f"/v1/explain?member={name}"
    found = cluster.api.fetch(cluster.in_order(now), path, options.timeout or ASK_SECONDS, Explanation)
    if options.output is Output.TABLE:
        verdict = "writes continue" if found.serving else "writes stop"
        _show(found, f"{found.member} ({found.role})", verdict, is_good=found.serving)
    else:
        render.emit(found, options.output)


def _explain_zone(options: Options, zone: str) -> None:
    cluster = open_cluster(options)
    now = cluster.require_quorum(options.timeout)
    known = [one.name for one in now.zones]
    if zone not in known:
        hint = f"name one of {', '.join(known)}" if known else "set zones with `raftctl member set NAME zone=ZONE`"
        raise UsageError(f"{cluster.name} has no zone {zone!r}", hint=hint)
    path = f"/v1/explain?zone={quote(zone, safe='')}"
    found = cluster.api.fetch(cluster.in_order(now), path, options.timeout or ASK_SECONDS, ZoneExplanation)
    if options.output is not Output.TABLE:
        render.emit(found, options.output)
        return
    verdict = f"writes {'continue, but' if found.serving else 'stop:'} zone {zone} cannot be lost safely"
    if found.can_be_lost:
        verdict = "writes continue, and no acknowledged write is lost"
    _show(found, f"zone {zone} ({', '.join(found.members)})", verdict, is_good=found.can_be_lost)


def _show(found: Explanation, lost: str, verdict: str, *, is_good: bool) -> None:
    screen = console()
    screen.print(f"if {lost} were lost now:")
    for number, text in enumerate(found.outcome, start=1):
        screen.print(f"{number}. {text}")
    screen.print(verdict, style="green" if is_good else "red")
    if not found.candidates:
        return
    rows = [
        [
            Cell(one.name, "bold" if one.name == found.promoted else ""),
            Cell("yes" if one.eligible else "no", "green" if one.eligible else "red"),
            Cell(f"{one.text} ({one.reason})" if one.reason else "chosen" if one.name == found.promoted else ""),
        ]
        for one in found.candidates
    ]
    screen.print()
    screen.print(table([Column("CANDIDATE"), Column("ELIGIBLE"), Column("WHY", wraps=True)], rows, screen.width))
