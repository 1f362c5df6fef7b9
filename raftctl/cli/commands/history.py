"""`raftctl history`: list the cluster's decisions."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Annotated

import typer

from raftctl.cli.app import Output
from raftctl.cli.options import Options, Since, with_options
from raftctl.cli.views import render
from raftctl.cluster.events import Event
from raftctl.errors import NoQuorumError, of_member

if TYPE_CHECKING:
    from raftctl.client.cluster import Cluster
    from raftctl.cluster.state import HistoryEntry

LAST = 20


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
    from raftctl.cli.views.history import draw, timed
    from raftctl.client.cluster import open_cluster

    entries = timed(newest(open_cluster(options), options.timeout))
    if since is not None:
        entries = [entry for entry in entries if entry.at_ms / 1000 >= time.time() - since]
    entries = entries[-(last if last is not None else 0 if since else LAST) :]
    if options.output is Output.TABLE:
        screen = render.console(wide=options.wide)
        screen.print(draw(entries, screen.width))
    else:
        render.emit(entries, options.output)


def why_given_up(cluster: Cluster, index: int) -> str:
    """Return why a switchover or a member's removal was cancelled, "" if none was.

    Searches only the history after Raft log entry `index`."""
    given_up = (Event.ABORT_SWITCHOVER, Event.CANCEL_REMOVAL)
    return next((entry.why for entry in newest(cluster) if entry.index > index and entry.kind in given_up), "")


def newest(cluster: Cluster, timeout: float | None = None) -> list[HistoryEntry]:
    """Return the cluster's history from the member that is most up to date.

    The oldest entry comes first. Raises NoQuorumError if no member answers."""
    from raftctl.cluster.state import HistoryEntry

    answers = cluster.fetch_all("/v1/history", timeout, list[HistoryEntry])
    found = [answer for answer in answers.values() if not isinstance(answer, str)]
    if not found:
        causes = [of_member(name, str(answer)) for name, answer in answers.items()]
        raise NoQuorumError("cannot read the history from any controller", causes=causes, hint="see `raftctl status`")
    return max(found, key=lambda entries: entries[-1].index if entries else 0)
