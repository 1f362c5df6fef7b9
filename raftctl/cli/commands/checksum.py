"""`raftctl checksum [DB[.TABLE]...]`: compare the rows of all members."""

from __future__ import annotations

import math
from typing import Annotated

import typer

from raftctl.advice import Advice
from raftctl.checksum.limits import LAG_SECONDS, STATEMENT_SECONDS, Limits
from raftctl.cli.app import Output
from raftctl.cli.options import Options, members, seconds, with_options
from raftctl.cli.views import render
lazy from raftctl.checksum.report import Difference, Report, Result
lazy from raftctl.checksum.run import compare_cluster
lazy from raftctl.cli.views.progress import shown
lazy from raftctl.client.cluster import open_cluster
lazy from raftctl.client.lookup import require_administrator
lazy from raftctl.client.wording import count
lazy from raftctl.operations.source_comparison import compare_source
lazy from raftctl.operations.sources import SourceChange

Patterns = Annotated[
    list[str] | None,
    typer.Argument(metavar="DB[.TABLE]...", help="What to compare [default: all databases except MySQL's own]."),
]
Skip = Annotated[
    list[str] | None,
    typer.Option(
        "--skip", metavar="NAME", autocompletion=members, help="Leave out this replica, such as one with a filter."
    ),
]
Source = Annotated[
    str | None,
    typer.Option("--source", metavar="NAME", help="Compare the members with this outside source, before a cutover."),
]
MaxLag = Annotated[
    float | None,
    typer.Option(
        "--max-lag",
        metavar="DURATION",
        parser=seconds,
        help=f"How long to wait for a replica before going on without it [default: {LAG_SECONDS:g}s].",
    ),
]
MaxRead = Annotated[
    float | None,
    typer.Option(
        "--max-read",
        metavar="DURATION",
        parser=seconds,
        help="Time limit of one read. DDL, the writes behind it, and a switchover may wait that long "
        f"[default: {STATEMENT_SECONDS * 1000:g}ms].",
    ),
]
Quiet = Annotated[bool, typer.Option("--quiet", "-q", help="Print nothing if all members are equal, as for cron.")]

_KINDS = {
    "rows-differ": "differs in {rows}",
    "rows-missing": "lacks {rows}",
    "rows-extra": "has {rows} too many",
    "definition-differs": "is defined differently",
    "table-missing": "is missing",
    "table-extra": "exists here, but not on {others}",
}
_HINTS = {
    "unreachable": "see `raftctl status`",
    "lagging": "see `raftctl status`; --max-lag sets how long to wait for a replica",
    "changing": "compare these tables again when they get fewer writes",
    "too-slow": "if the table was not locked, compare it again with --max-read 1m, at a time without DDL",
    "too-long": "raise max_allowed_packet on that server, and compare the table again",
    "timeout": "raise --timeout, or name fewer tables",
}


@with_options
def checksum(
    options: Options,
    patterns: Patterns = None,
    source: Source = None,
    skip: Skip = None,
    max_lag: MaxLag = None,
    max_read: MaxRead = None,
    quiet: Quiet = False,
) -> None:
    """Compare the rows of all members.

    Runs beside your applications: it writes nothing, locks no row, and throttles itself. Exits with 0 if all members
    are equal, and with 1 if they differ or something could not be compared. Logs in to MySQL as bootstrap does.

    The cluster also compares by itself, and acts on this command's result as on its own: it rebuilds a replica that
    differs while another one agrees with the primary.

    Example: raftctl checksum shop.orders
    """
    limits = Limits(max_read or STATEMENT_SECONDS, max_lag or LAG_SECONDS, options.timeout or math.inf)
    cluster = open_cluster(options)
    with shown(lines=False) as progress:
        if source is None:
            report = compare_cluster(cluster, patterns or (), skip or (), limits, progress)
        else:
            require_administrator(cluster.inventory)
            known = SourceChange(cluster, source, progress, None).source
            report = compare_source(cluster, known, limits, progress, patterns or (), skip or ())
    if quiet and report.result is Result.EQUAL:
        return
    if options.output is Output.TABLE:
        _show(report)
    else:
        render.emit(report, options.output)
    raise typer.Exit(0 if report.result is Result.EQUAL else 1)


def _show(report: Report) -> None:
    for one in report.differences:
        render.line(_difference(one, report.source), "red", label=f"{one.member}: ")
    for table, cause in dict.fromkeys((one.table, one.cause.text) for one in report.differences if one.cause):
        render.line(Advice(f"{table}: ", cause), "yellow", label="likely cause: ")
    for label, style, gaps in (("unsettled: ", "yellow", report.unsettled), ("skipped: ", "cyan", report.skipped)):
        for gap in gaps:
            place = ", ".join(str(part) for part in (gap.member, gap.table, gap.range) if part)
            render.line(f"{place}: {gap.text}" if place else gap.text, style, label=label)
    compared = f"{count(report.rows, 'row')} in {count(report.tables, 'table')}"
    style = "green" if report.result == "equal" else "red"
    sides = count(len(report.members), "member") + (f" and the source {report.source}" if report.source else "")
    render.line(f"compared {compared} on {sides}", style, label=f"{report.result}: ")
    reasons = dict.fromkeys("too-long" if gap.columns else gap.reason for gap in report.unsettled)
    for text in (*report.cure, *(_HINTS[reason] for reason in reasons if reason in _HINTS)):
        render.line(text, "cyan", label="hint: ")


def _difference(one: Difference, source: str | None) -> str:
    others = "the source" if source else "all members"
    text = f"{one.table} {_KINDS[one.kind].format(rows=count(one.rows, 'row'), others=others)}"
    if one.parts:
        text += f": {'; '.join(one.parts)}"
    if one.columns:
        text += f" ({', '.join(one.columns)})"
    if one.range and (one.range.after or one.range.through):
        text += f", {one.range}"
    if one.keys:
        text += f": {'; '.join(one.keys)}" + ("; ..." if one.rows > len(one.keys) else "")
    return text
