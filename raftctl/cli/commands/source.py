"""`raftctl source`: follow a MySQL outside the cluster."""

from __future__ import annotations

import contextlib
from pathlib import Path
from typing import Annotated

import typer

from raftctl.cli.app import App, Output
from raftctl.cli.confirmation import DryRun, Yes, approved, run_approved, warn
from raftctl.cli.options import Options, with_options
from raftctl.cli.views.progress import shown
from raftctl.cli.views.render import Cell, Column, console, emit, line, result, table
from raftctl.errors import UsageError
lazy from raftctl.client.cluster import Cluster, open_cluster
lazy from raftctl.client.lookup import require_administrator
lazy from raftctl.client.wording import source_text
lazy from raftctl.cluster.rules.sources import NAME_RULE, is_name
lazy from raftctl.mysql.sources.login import read_login
lazy from raftctl.operations.source_cutover import Cutover
lazy from raftctl.operations.sources import Addition, SourceChange
lazy from raftctl.runner.steps import operation

app = App(help="Follow a MySQL outside the cluster, and cut over from it.\n\nExample: raftctl source list")

Name = Annotated[str, typer.Argument(metavar="NAME", help="Your name for the source, such as rds.")]
Login = Annotated[
    Path,
    typer.Option(
        "--defaults-file", metavar="FILE", help="Its [client] section has host, port, user, password, ssl-mode, ssl-ca."
    ),
]
Copy = Annotated[
    list[str] | None,
    typer.Option("--copy", metavar="DB", help="Copy, follow and compare this database. Can be repeated."),
]
Only = Annotated[
    list[str] | None,
    typer.Option("--database", metavar="DB", help="Follow this database without a copy. Can be repeated."),
]
AllowWritable = Annotated[
    bool,
    typer.Option(
        "--allow-writable", help="The source serves other databases too, and you have closed the followed ones."
    ),
]
AllowReplica = Annotated[
    bool, typer.Option("--allow-replica", help="The source is a replica, and has all of its closed primary's writes.")
]
AcceptDifferences = Annotated[
    bool,
    typer.Option(
        "--accept-differences",
        help="Go on although rows differ, a definition would fail or give other results, or a check could not run.",
    ),
]
_COLUMNS = (
    *(Column("NAME"), Column("ADDRESS", rank=2), Column("MEMBER", rank=1), Column("STATE"), Column("LAG", right=True)),
    *(Column("DATABASES", rank=3), Column("ERROR", wraps=True)),
)
_SYSTEM_SCHEMAS = ("mysql", "sys", "information_schema", "performance_schema")


@app.command()
@with_options
def add(
    options: Options,
    name: Name,
    defaults_file: Login,
    copy: Copy = None,
    only: Only = None,
    accept_differences: AcceptDifferences = False,
    dry_run: DryRun = False,
    yes: Yes = False,
) -> None:
    """Replicate from an outside MySQL with GTIDs, over TLS.

    The channel moves with the primary. Without --copy or --database, it follows all databases, but never accounts.
    Before a copy, also in a dry run, a throwaway mysqld tries every definition. Run the command again to repeat an
    interrupted copy, or to change the source's address or password.

    Example: raftctl source add rds --defaults-file rds.cnf --copy shop
    """
    if not is_name(name):
        raise UsageError(f"{name!r} cannot be the name of a source", hint=f"use {NAME_RULE}")
    if copy and only:
        raise UsageError("--copy and --database exclude each other", hint="all databases must begin at one point")
    for database in copy or only or ():
        if not database.strip() or not database.isprintable() or database.lower() in _SYSTEM_SCHEMAS:
            raise UsageError(f"{database!r} is not a database that can be followed", hint="name an application's")
    (login, password), cluster = read_login(defaults_file), _open(options)
    with operation(cluster.inventory, "source add", dry_run=dry_run) as runner, contextlib.ExitStack() as stack:
        addition = Addition(cluster, name, runner.progress, options.timeout)
        try:
            with shown() as checking:
                steps = addition.prepare(
                    login,
                    password,
                    copy or (),
                    only or (),
                    stack,
                    accept_differences=accept_differences,
                    checking=checking,
                )
        finally:  # also before a refusal, so that one round of fixes is enough
            for caution in addition.warnings:
                warn(caution)
        if not run_approved(
            runner, f"Let {cluster.name} follow {name}?", steps, options.output, dry_run=dry_run, yes=yes
        ):
            return
    assert addition.row is not None
    then = f"to move the applications, make the source read-only and run `raftctl source cutover {name}`"
    if addition.unproven:
        warn(addition.unproven)
    result([text for text in (source_text(addition.row), addition.proof, then) if text], addition.row, options.output)


@app.command("list")
@with_options
def list_(options: Options) -> None:
    """List the sources, with their lag and errors.

    Example: raftctl source list
    """
    cluster = open_cluster(options)
    rows = cluster.require_quorum(options.timeout).sources
    if options.output is not Output.TABLE or not rows:
        result([f"{cluster.name} has no source"], {"cluster": cluster.name, "sources": rows}, options.output)
        return
    cells = []
    for row in rows:
        lag = None if row.lag_seconds is None else f"{row.lag_seconds:.1f} s"
        texts = row.name, row.address, row.member, row.state, lag, ", ".join(row.databases) or "all", row.error
        cells.append([Cell(text or "-", "yellow" if row.error else "") for text in texts])
    screen = console(wide=options.wide)
    screen.print(table(_COLUMNS, cells, screen.width))


@app.command()
@with_options
def cutover(
    options: Options,
    name: Name,
    allow_writable: AllowWritable = False,
    allow_replica: AllowReplica = False,
    accept_differences: AcceptDifferences = False,
    dry_run: DryRun = False,
    yes: Yes = False,
) -> None:
    """Take a source's last transactions, and end its channel.

    Refuses while the source accepts writes, if a comparison has found a difference, or if a trigger, view, routine or
    event would fail here or give other results. Afterwards the applications can write to the cluster. Prints the
    statements that make the old source a replica, as a way back.

    Example: raftctl source cutover rds
    """
    cluster = _open(options)
    with operation(cluster.inventory, "source cutover", dry_run=dry_run) as runner:
        change = Cutover(cluster, name, runner.progress, options.timeout)
        steps = change.prepare(
            allow_writable=allow_writable, allow_replica=allow_replica, accept_differences=accept_differences, warn=warn
        )
        if not run_approved(runner, f"Cut over from {name}?", steps, options.output, dry_run=dry_run, yes=yes):
            return
    after, address = change.after, change.source.address
    if options.output is not Output.TABLE:
        value = {"name": name, "primary": after.primary, "gtids": str(after.gtids)}
        emit(value | {"way_back": after.way_back, "enable_events": after.events}, options.output)
        return
    line(f"{cluster.name} has every transaction of {address}. The applications can write to {after.primary} now")
    for heading, statements in (
        (
            "These scheduled events are disabled here. To let them run, execute on the primary:",
            after.events,
        ),
        (f"For a way back, create an account with REPLICATION SLAVE here, and run on {address}:", after.way_back),
    ):
        for text in ("", heading, *(f"  {one}" for one in statements)) if statements else ():
            line(text, wraps=text == heading)


@app.command()
@with_options
def remove(options: Options, name: Name, dry_run: DryRun = False, yes: Yes = False) -> None:
    """Stop following a source, without its last transactions.

    The primary first applies what it has received. What it cannot apply is kept, and `status` shows where. The data
    stay, also those of an unfinished copy. It works while the source is down.

    Example: raftctl source remove rds
    """
    cluster = _open(options)
    change = SourceChange(cluster, name, lambda _: None, options.timeout)
    source = change.source
    if not approved(f"Remove the source {name}?", change.removal_plan(), options.output, dry_run=dry_run, yes=yes):
        return
    with shown() as progress:
        change.apply_backlog(progress)
    change.remove()
    for text in change.kept_backlogs():
        warn(text)
    if source.loaded is None:
        warn(f"its copy was unfinished: drop {', '.join(source.databases)} on the primary")
    result([f"{cluster.name} no longer follows {source.address}"], {"removed": name}, options.output)


def _open(options: Options) -> Cluster:
    cluster = open_cluster(options)
    require_administrator(cluster.inventory)
    return cluster
