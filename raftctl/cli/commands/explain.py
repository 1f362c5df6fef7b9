"""`raftctl explain [NAME]`: predict what happens if a member's host is lost now."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import typer

from raftctl.cli.app import Output
from raftctl.cli.options import Options, members, with_options
from raftctl.cli.views import render
from raftctl.cli.views.render import Cell, Column, console, table
from raftctl.errors import UsageError

if TYPE_CHECKING:
    from raftctl.planner.explanation import Explanation

ASK_SECONDS = 5.0

Lost = Annotated[
    str,
    typer.Argument(
        metavar="NAME", autocompletion=members, help="The member that is assumed to fail [default: the primary]."
    ),
]


@with_options
def explain(options: Options, name: Lost = "") -> None:
    """Show what would happen if a member were lost now.

    Says whether writes would continue, which member would become the primary, and why the others would not. Changes
    nothing.

    Example: raftctl explain db1
    """
    from raftctl.client.cluster import open_cluster
    from raftctl.planner.explanation import Explanation

    cluster = open_cluster(options)
    now = cluster.require_quorum(options.timeout)
    name = cluster.inventory.full_name(name, (row.name for row in now.members))
    if name and name not in {row.name for row in now.members}:
        hint = f"name one of {', '.join(row.name for row in now.members)}"
        raise UsageError(f"{name} is not a member of {cluster.name}", hint=hint)
    path = f"/v1/explain?member={name}"
    found = cluster.api.fetch(cluster.in_order(now), path, options.timeout or ASK_SECONDS, Explanation)
    if options.output is Output.TABLE:
        _show(found)
    else:
        render.emit(found, options.output)


def _show(found: Explanation) -> None:
    screen = console()
    screen.print(f"if {found.member} ({found.role}) were lost now:")
    for number, text in enumerate(found.outcome, start=1):
        screen.print(f"{number}. {text}")
    screen.print("writes continue" if found.serving else "writes stop", style="green" if found.serving else "red")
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
