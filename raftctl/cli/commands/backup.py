"""`raftctl backup`: make, list, search and test backups."""

from __future__ import annotations

import time
from typing import Annotated

import typer

from raftctl.cli.app import App, Output
from raftctl.cli.confirmation import DryRun, show_plan, warn
from raftctl.cli.options import Options, members, with_options
from raftctl.cli.times import parse_time
from raftctl.cli.views.progress import shown
from raftctl.cli.views.render import result
from raftctl.errors import UsageError

app = App(help="Make, list, search and test backups.\n\nExample: raftctl backup list")

LAST_IN_A_TABLE, LAST_AS_DATA = 200, 50_000


def _not_empty(text: str) -> str:
    """An empty value is probably an empty variable in a script."""
    if not text.strip() or not text.isprintable():
        raise typer.BadParameter("it is empty, or has a control character")
    return text


def _mysqld_option(text: str) -> str:
    if not _not_empty(text).lstrip("-")[:1].isalpha():
        raise typer.BadParameter("write for example innodb_buffer_pool_size=4G")
    return f"--{text.lstrip('-')}"


def text_option(flag: str, metavar: str, text: str) -> object:
    return typer.Option(flag, metavar=metavar, parser=_not_empty, help=text)


On = Annotated[
    str | None,
    typer.Option("--on", metavar="NAME", parser=_not_empty, autocompletion=members, help="Work on this member's host."),
]
History = Annotated[str | None, text_option("--history", "ID", "Use this history of `backup list`.")]
BaseId = Annotated[str | None, text_option("--backup", "ID", "Begin with this base backup [default: the nearest].")]
MysqldOptions = Annotated[
    list[str] | None,
    typer.Option(
        "--mysqld-option", metavar="NAME=VALUE", parser=_mysqld_option, help="For the copy's mysqld; repeatable."
    ),
]
NeverAsks = Annotated[bool, typer.Option("--yes", "-y", help="Has no effect: this command does not ask.")]
Table = Annotated[str | None, text_option("--table", "DB.TABLE", "Only what changed this table; DB.* for a database.")]
Since = Annotated[str | None, text_option("--since", "TIME", "From this time on, or for example 2h for two hours ago.")]
Until = Annotated[str | None, text_option("--until", "TIME", "Up to this time.")]
Ddl = Annotated[bool, typer.Option("--ddl", help="Only CREATE, ALTER, DROP, RENAME, TRUNCATE, GRANT and REVOKE.")]
Removes = Annotated[
    bool, typer.Option("--removes", help="Only what removes data: DELETE, TRUNCATE, DROP, and such forms of ALTER.")
]
_MIN_ROWS = "Only what changes at least N rows, or an unknown number, as TRUNCATE does."
MinRows = Annotated[int | None, typer.Option("--min-rows", metavar="N", min=1, help=_MIN_ROWS)]
_LAST = f"Only the newest N [default: {LAST_IN_A_TABLE}; {LAST_AS_DATA} in JSON and YAML]."
Last = Annotated[int | None, typer.Option("--last", "-n", metavar="N", min=1, help=_LAST)]


@app.command()
@with_options
def create(options: Options, on: On = None, dry_run: DryRun = False, _yes: NeverAsks = False) -> None:
    """Make a base backup now.

    Copies a replica, starts a server on the copy, checks its tables, and stores it. Returns when that is done.

    Example: raftctl backup create
    """
    from raftctl.backup.jobs import Create
    from raftctl.cli.this_machine import places_for
    from raftctl.cli.views import backups as views

    places = places_for(options, on)
    with shown(lines=False) as progress:
        host = places.for_a_base(progress)
    if dry_run:
        show_plan([f"copy the data of {host.name}", "check the copy's tables", "store the copy"], options.output)
        return
    with shown() as progress:
        progress(f"backing up {host.name}")
        made = places.run(host, Create(), progress)
    base, warnings = made.base, [*views.what_it_lacks(made.base), *made.warnings]
    for text in warnings:
        warn(text)
    text = (
        f"the base backup {views.id_of(base)} of {base.member} is verified and stored ({views.size_text(base.bytes)})"
    )
    result([text], views.base_value(base) | {"warnings": warnings}, options.output)


@app.command("list")
@with_options
def list_backups(options: Options, on: On = None) -> None:
    """Show the base backups, and which times can be restored.

    Needs only the inventory, the repository and its password.

    Example: raftctl backup list
    """
    from raftctl.backup.search import ListBackups, Open
    from raftctl.cli.this_machine import places_for
    from raftctl.cli.views import backups as views

    places = places_for(options, on)
    with shown(lines=False) as progress:
        place, _ = places.first(Open(), progress)
        listing = places.run(place, ListBackups(), progress)
    views.say_where(places, place)
    views.show_listing(listing, options)


@app.command()
@with_options
def find(
    options: Options,
    table: Table = None,
    since: Since = None,
    until: Until = None,
    ddl: Ddl = False,
    removes: Removes = False,
    min_rows: MinRows = None,
    last: Last = None,
    history: History = None,
    on: On = None,
) -> None:
    """Search the archive for transactions.

    Shows the kind of each change and its number of rows. Prints the command that restores the state before the last
    one that removes data (small DELETEs after a much larger removal do not count), or else before the last of all.
    If the cluster answers, waits until the archive has reached the present; --timeout limits that.

    Example: raftctl backup find --table shop.orders --removes --min-rows 1000 --since 2h
    """
    from raftctl.backup.restore import Target
    from raftctl.backup.search import Find, Open
    from raftctl.cli.this_machine import places_for
    from raftctl.cli.views import backups as views
    from raftctl.mysql.binlog.statement_effects import parse_table

    now = time.time()
    job = Find(
        limit=min(last or (LAST_IN_A_TABLE if options.output is Output.TABLE else LAST_AS_DATA), 1 << 31),
        table=parse_table(table or ""),
        since=parse_time(since, "--since", now=now) if since else 0.0,
        until=parse_time(until, "--until", now=now) if until else None,
        only_ddl=ddl,
        only_removals=removes,
        min_rows=min(min_rows or 0, 1 << 62),
        history=history or "",
    )
    if table and job.table is None:
        hint = "write for example shop.orders; put a name that has a dot in backticks"
        raise UsageError(f"--table {table} does not have the form DB.TABLE", hint=hint)
    if job.until is not None and job.since > job.until:
        raise UsageError("--since is later than --until", hint="swap them")
    places = places_for(options, on)
    with shown() as progress:
        places.first(Open(), progress)
        is_complete = places.wait_for_archive(Target(time=job.until if (job.until or now) < now else None), progress)
        place, found = places.first(job, progress)
    views.say_where(places, place)
    views.show_found(found, options, history=job.history)
    if job.since > now:
        warn("--since is in the future: check its time zone")
    for text in views.not_searched(found, is_complete=is_complete):
        warn(text)


@app.command()
@with_options
def verify(
    options: Options,
    on: On = None,
    backup: BaseId = None,
    mysqld_options: MysqldOptions = None,
    dry_run: DryRun = False,
    _yes: NeverAsks = False,
) -> None:
    """Test a restore of the newest point.

    Restores it on a server aside, checks all tables, and removes it again. Prefers a replica's host.

    Example: raftctl backup verify
    """
    from msgspec.structs import replace

    from raftctl.backup.jobs import PlanRestore
    from raftctl.backup.restore import Target
    from raftctl.backup.search import Open
    from raftctl.backup.side_server import Verify
    from raftctl.cli.this_machine import places_for
    from raftctl.cli.views import backups as views
    from raftctl.operations.backup_places import name_of

    places, began = places_for(options, on), time.monotonic()
    with shown(lines=False) as progress:
        place, _ = places.first(Open(), progress, replicas_first=True)
        plan = places.run(place, PlanRestore(target=Target(base=backup or "")), progress)
        job = Verify(route=plan.route, options=tuple(mysqld_options or ()))
        trial, holder = replace(job, dry_run=True), plan.route.base.key_holder
        place, _ = places.first(trial, progress, replicas_first=True, unless=("no-room", "busy"), prefer=holder)
    for text in views.what_it_lacks(plan.route.base):
        warn(text)
    if dry_run:
        show_plan([*views.plan_lines(plan, name_of(place)), "check all tables, and remove the copy"], options.output)
        return
    with shown() as progress:
        progress(f"restoring on {name_of(place)}")
        places.run(place, job, progress)
    seconds = time.monotonic() - began
    text = f"restored the state of {views.describe_point(plan)} on {name_of(place)} in {seconds:.0f} s; it is sound"
    result([text], views.plan_value(plan, place) | {"verified": True, "seconds": round(seconds, 3)}, options.output)
