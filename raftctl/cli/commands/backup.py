"""`raftctl backup`: make, list, search, test and expire backups."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Annotated
lazy import sys

import typer
lazy from msgspec.structs import replace

from raftctl.cli.app import App, Output
from raftctl.cli.confirmation import DryRun, Yes, show_plan, warn
from raftctl.cli.fleet import ask_each, emit_each, require_all, several
from raftctl.cli.options import Options, members, with_options
from raftctl.cli.times import Since, Until, cluster_time_or_own, parse_window, warn_of_future
from raftctl.cli.views.progress import shown
from raftctl.cli.views.render import result
from raftctl.errors import HostError, RaftctlError, RefusedError, UsageError
from raftctl.waiting import COMMAND_SECONDS, Patience
lazy from raftctl.backup.jobs import Create, PlanRestore
lazy from raftctl.backup.restoring import table_dump
lazy from raftctl.backup.restoring.restore_point import Target
lazy from raftctl.backup.restoring.search import Find, ListBackups, Listing, Open
lazy from raftctl.backup.restoring.side_server import Verify
lazy from raftctl.backup.saving.verification import outcome_of, reason_of
lazy from raftctl.backup.scratch_server import Progress
lazy from raftctl.cli.commands.backup_expire import expire_from_here
lazy from raftctl.cli.this_machine import places_for
lazy from raftctl.cli.views import backups as views
lazy from raftctl.client.lookup import managed_cluster
lazy from raftctl.client.mysql_login import log_in_to_copy
lazy from raftctl.mysql.binlog.statement_effects import parse_table
lazy from raftctl.mysql.table_definitions import TableName
lazy from raftctl.operations.backup_places import Place, Places, name_of
lazy from raftctl.reports.backups import VerificationResult
lazy from raftctl.sizes import size_text

app = App(help="Make, list, search, test and expire backups.\n\nExample: raftctl backup list")

LAST_IN_A_TABLE, LAST_AS_DATA = 200, 50_000
_RESTICS_AT_ONCE = 8  # each takes a core and about 60 MB to derive its key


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
HistoryId = Annotated[str | None, text_option("--history", "ID", "Use this history of `backup list`.")]
Source = Annotated[str | None, text_option("--from", "CLUSTER", "Read the backups of this other cluster.")]
Verifies = Annotated[
    bool, typer.Option("--verify", help="Then restore the previous one up to it, and compare the rows.")
]
BaseId = Annotated[str | None, text_option("--backup", "ID", "Begin with this base backup [default: the nearest].")]
MysqldOptions = Annotated[
    list[str] | None,
    typer.Option(
        "--mysqld-option", metavar="NAME=VALUE", parser=_mysqld_option, help="For the copy's mysqld; repeatable."
    ),
]
NeverAsks = Annotated[bool, typer.Option("--yes", "-y", help="Has no effect: this command does not ask.")]
Table = Annotated[str | None, text_option("--table", "DB.TABLE", "Only what changed this table; DB.* for a database.")]
Ddl = Annotated[bool, typer.Option("--ddl", help="Only CREATE, ALTER, DROP, RENAME, TRUNCATE, GRANT and REVOKE.")]
Address = Annotated[str | None, text_option("--repository", "ADDRESS", "An address that allows deleting.")]
EnvFile = Annotated[
    str | None, text_option("--env-file", "FILE", "Your own variables for restic: keys, or RESTIC_REPOSITORY.")
]
Repair = Annotated[bool, typer.Option("--repair", help="First read the whole repository, and repair it.")]
Removes = Annotated[
    bool, typer.Option("--removes", help="Only what removes data: DELETE, TRUNCATE, DROP, and such forms of ALTER.")
]
_MIN_ROWS = "Only what changes at least N rows, or an unknown number, as TRUNCATE does."
MinRows = Annotated[int | None, typer.Option("--min-rows", metavar="N", min=1, help=_MIN_ROWS)]
_LAST = f"Only the newest N [default: {LAST_IN_A_TABLE}; {LAST_AS_DATA} in JSON and YAML]."
Last = Annotated[int | None, typer.Option("--last", "-n", metavar="N", min=1, help=_LAST)]


@app.command()
@with_options
def create(
    options: Options, on: On = None, verifies: Verifies = False, dry_run: DryRun = False, _yes: NeverAsks = False
) -> None:
    """Make a base backup now.

    Copies a replica, starts a server on the copy, checks its tables, stores it, and reads it back.

    Example: raftctl backup create
    """
    places = places_for(options, on)
    with shown(lines=False) as progress:
        host = places.for_a_base(progress)
    if dry_run:
        steps = [f"copy the data of {host.name}", "check the copy's tables", "store the copy, and read it back"]
        show_plan(
            steps + ["restore the previous base backup up to it, and compare the rows"] * verifies, options.output
        )
        return
    with shown() as progress:
        progress(f"backing up {host.name}")
        made = places.run(host, Create(verifies=verifies), progress)
    base, warnings = made.base, [*views.what_it_lacks(made.base), *made.warnings]
    for text in warnings:
        warn(text)
    state = "verified and stored" if made.is_verified else "stored"
    text = f"the base backup {views.id_of(base)} of {base.member} is {state} ({size_text(base.bytes)})"
    if (trial := made.verification) and trial.why:
        if verifies:
            what = f"{text}, but the trial restore has not passed"
            raise RefusedError(what, reason=trial.outcome, causes=[trial.why], hint="see `raftctl status`")
        warnings.append(f"the trial restore has not passed: {trial.why}")
        warn(warnings[-1])
    elif trial and trial.awaits:
        warnings.append(
            f"a trial restore gave the rows of {base.member}, which has not been found equal to the primary"
        )
        warn(warnings[-1])
    elif trial:
        text += f"; a trial restore gave the same rows in {trial.seconds:.0f} s"
    result([text], views.base_value(base, is_verified=made.is_verified) | {"warnings": warnings}, options.output)


@app.command()
@with_options
def dump(
    options: Options,
    database: Annotated[str, typer.Argument(metavar="DB", help="The table's database in the copy.")],
    table: Annotated[str, typer.Argument(metavar="TABLE", help="The table.")],
    socket: Annotated[str, text_option("--socket", "PATH", "The socket of the server that `restore --into` runs.")],
    where: Annotated[str | None, text_option("--where", "CONDITION", "Only the rows that meet it.")] = None,
    skip_triggers: Annotated[bool, typer.Option("--skip-triggers", help="Leave out the table's triggers.")] = False,
    on: On = None,
) -> None:
    """Print a table of a restored copy as SQL.

    Unlike mysqldump, it keeps every value exactly. Pipe it into mysql on the primary; it fails there if the table
    exists. Logs in like `bootstrap`, with the password that this account had at the restored time.

    Example: raftctl backup dump --socket /var/tmp/old/mysqld.sock shop orders
    """
    cluster = managed_cluster(options)
    with log_in_to_copy(cluster.host(cluster.full_name(on)) if on else None, socket, cluster.admin) as conn:
        name = TableName(database, table)
        sys.stdout.buffer.writelines(table_dump.dump(conn, name, where=where or "", with_triggers=not skip_triggers))


@app.command()
@with_options
def expire(
    options: Options,
    repository: Address = None,
    env_file: EnvFile = None,
    repair: Repair = False,
    dry_run: DryRun = False,
    yes: Yes = False,
) -> None:
    """Remove expired backups, from this machine.

    Run it daily if the hosts may only append to the repository. It goes by this machine's clock and inventory, and
    contacts no host.

    Example: raftctl backup expire --env-file admin.env --yes
    """
    places = places_for(options, None)
    places.use_own_access(repository, env_file)
    expire_from_here(places, options.output, repair=repair, dry_run=dry_run, yes=yes)


@app.command("list")
@with_options
def list_backups(options: Options, on: On = None, source: Source = None) -> None:
    """Show the base backups, and which times can be restored.

    Needs only the inventory, the repository and its password.

    With a list or pattern in `-c`, it shows one line for each of those clusters.

    Example: raftctl backup list
    """
    if not (on or source) and (each := several(options)):
        _list_several(each)
        return
    places = places_for(options, on, source)
    with shown(lines=False) as progress:
        place, listing = _listing(places, progress)
    views.say_where(places, place)
    views.show_listing(listing, options)


def _listing(places: Places, progress: Progress) -> tuple[Place, Listing]:
    place, _ = places.first(Open(), progress)
    listing = places.run(place, ListBackups(), progress)
    if listing.has_several_clusters and (own := places.own_history()):
        listing = places.run(place, ListBackups(own=own), progress)
    return place, listing


def _list_several(each: Sequence[Options]) -> None:
    """Show all whose repository answers. Raises RaftctlError afterwards if one does not."""
    options, seconds = each[0], Patience(each[0].timeout or COMMAND_SECONDS)
    outcomes = ask_each(
        each, lambda one: _listing(places_for(one, None), lambda *_: None)[1], seconds, at_most=_RESTICS_AT_ONCE
    )
    if options.output is Output.TABLE:
        views.show_listings(
            {str(one.cluster): found.answer for one, found in zip(each, outcomes, strict=True)}, options
        )
    else:
        emit_each(each, outcomes, views.listing_value)
    require_all(each, [outcome.error for outcome in outcomes], hint="their backups are not listed")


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
    source: Source = None,
    history: HistoryId = None,
    on: On = None,
) -> None:
    """Search the archive for transactions.

    Shows the kind of each change and its number of rows. Prints the command that restores the state before the last
    one that removes data (small DELETEs after a much larger removal do not count), or else before the last of all.
    If the cluster answers, waits until the archive has reached the present; --timeout limits that.

    Example: raftctl backup find --table shop.orders --removes --min-rows 1000 --since 2h
    """

    def timed(job: Find, now: float) -> Find:
        first, end = parse_window(since, until, now)
        return replace(job, since=first if since else 0.0, until=end if until else None)

    job = Find(
        limit=min(last or (LAST_IN_A_TABLE if options.output is Output.TABLE else LAST_AS_DATA), 1 << 31),
        table=parse_table(table or ""),
        only_ddl=ddl,
        only_removals=removes,
        min_rows=min(min_rows or 0, 1 << 62),
        history=history or "",
    )
    job = timed(job, now := time.time())  # a mistake shows before any host is asked
    if table and job.table is None:
        hint = "write for example shop.orders; put a name that has a dot in backticks"
        raise UsageError(f"--table {table} does not have the form DB.TABLE", hint=hint)
    places = places_for(options, on, source)
    with shown() as progress:
        if since or until:
            job = timed(job, now := cluster_time_or_own(places.now()))
        places.first(Open(), progress)
        is_complete = places.wait_for_archive(Target(time=job.until if (job.until or now) < now else None), progress)
        place, found = places.first(replace(job, history=job.history or places.own_history()), progress)
    views.say_where(places, place)
    views.show_found(found, options, history=job.history, source=places.source)
    warn_of_future(job.since, now)
    for text in views.not_searched(found, is_complete=is_complete):
        warn(text)


@app.command()
@with_options
def verify(
    options: Options,
    on: On = None,
    history: HistoryId = None,
    backup: BaseId = None,
    mysqld_options: MysqldOptions = None,
    dry_run: DryRun = False,
    _yes: NeverAsks = False,
) -> None:
    """Test a restore of the newest point.

    Restores it on a server aside, checks all tables, and removes it again. Prefers a replica's host. After a failure,
    the cluster warns, repairs the repository, and makes a new base backup.

    Example: raftctl backup verify
    """
    places, began = places_for(options, on), time.monotonic()
    with shown(lines=False) as progress:
        place, _ = places.first(Open(), progress, replicas_first=True)
        target = Target(history=history or places.own_history(), base=backup or "", accepts_differences=True)
        plan = places.run(place, PlanRestore(target=target), progress)
        job = Verify(route=plan.route, options=tuple(mysqld_options or ()))
        trial, holder = replace(job, dry_run=True), plan.route.base.key_holder
        place, _ = places.first(trial, progress, replicas_first=True, unless=("no-room", "busy"), prefer=holder)
    for text in (*views.what_it_lacks(plan.route.base), *plan.caveats):
        warn(text)
    if dry_run:
        show_plan([*views.plan_lines(plan, name_of(place)), "check all tables, and remove the copy"], options.output)
        return

    def report(outcome: VerificationResult, why: str = "") -> float:
        seconds = round(time.monotonic() - began, 3)
        try:
            places.report(plan.route, outcome, why, seconds=seconds)
        except RaftctlError as error:
            warn(f"the cluster has not learned the result: {error}")
        return seconds

    with shown() as progress:
        progress(f"restoring on {name_of(place)}")
        try:
            places.run(place, job, progress)
        except RaftctlError as error:
            outcome, is_own_fault = outcome_of(error), mysqld_options or isinstance(error, HostError)
            if outcome.is_damage or (outcome.is_failure and not is_own_fault):
                report(outcome, reason_of(error))
            raise
        seconds = report(VerificationResult.PASSED)
    text = f"restored the state of {views.describe_point(plan)} on {name_of(place)} in {seconds:.0f} s; it is sound"
    result([text], views.plan_value(plan, place) | {"verified": True, "seconds": seconds}, options.output)
