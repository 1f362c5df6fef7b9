"""`raftctl restore`: go back to an earlier state, on a server beside the cluster or in the whole cluster."""

from __future__ import annotations

import contextlib
import os
from typing import Annotated

import typer
lazy from msgspec.structs import replace

from raftctl.cli.app import Output
from raftctl.cli.commands.backup import BaseId, HistoryId, MysqldOptions, On, Source, text_option
from raftctl.cli.confirmation import DryRun, Yes, approved, say_plan, show_plan, warn
from raftctl.cli.options import Options, with_options
from raftctl.cli.times import local_time, parse_time
from raftctl.cli.views import render
from raftctl.cli.views.progress import shown
from raftctl.errors import RaftctlError, RefusedError, UsageError
lazy from raftctl.backup.jobs import PlanRestore
lazy from raftctl.backup.restoring.exposure import IsExposed
lazy from raftctl.backup.restoring.restore import UnreadableTables
lazy from raftctl.backup.restoring.restore_point import Plan, Target
lazy from raftctl.backup.restoring.search import Find, Open
lazy from raftctl.backup.restoring.side_server import RestoreInto
lazy from raftctl.cli.this_machine import places_for
lazy from raftctl.cli.views import backups as views
lazy from raftctl.client.cluster import requester
lazy from raftctl.cluster.gtid import GTIDSet
lazy from raftctl.inventory.model import ConnectionType
lazy from raftctl.mysql.binlog.statement_effects import format_table
lazy from raftctl.mysql.binlog.statements import Name
lazy from raftctl.operations.backup_places import Place, Places, name_of
lazy from raftctl.operations.cluster_restore import ClusterRestore
lazy from raftctl.reports.backups import VerificationResult
lazy from raftctl.runner.steps import operation, plan_of

ToTime = Annotated[
    str | None, text_option("--to-time", "TIME", "The state at this time; without an offset, in this machine's zone.")
]
BeforeGtid = Annotated[str | None, text_option("--before-gtid", "GTID", "The state just before this transaction.")]
Latest = Annotated[bool, typer.Option("--latest", help="The newest state that the repository has.")]
AcceptDifferences = Annotated[
    bool,
    typer.Option("--accept-differences", help="Go on although rows are missing or may differ from the cluster's."),
]
Into = Annotated[
    str | None, text_option("--into", "DIR", "Leave the cluster alone, and start a read-only server in this directory.")
]


@with_options
def restore(
    options: Options,
    to_time: ToTime = None,
    before_gtid: BeforeGtid = None,
    latest: Latest = False,
    into: Into = None,
    on: On = None,
    source: Source = None,
    history: HistoryId = None,
    backup: BaseId = None,
    mysqld_options: MysqldOptions = None,
    accept_differences: AcceptDifferences = False,
    dry_run: DryRun = False,
    yes: Yes = False,
) -> None:
    """Restore the data of an earlier time from the backups.

    With --into, starts a read-only server beside the cluster: on this machine if it has restic and MySQL, else on a
    replica's host. Without it, the whole cluster goes back and gives up all later writes. If interrupted, run it again.

    Example: raftctl restore --to-time '2030-12-31 14:59' --into /var/tmp/old
    """
    if sum(map(bool, (to_time, before_gtid, latest))) != 1:
        hint = "`raftctl backup list` shows the times, and `raftctl backup find` the transactions"
        raise UsageError("give exactly one of --to-time, --before-gtid and --latest", hint=hint)
    if not into and (on or mysqld_options):
        raise UsageError("--on and --mysqld-option work only with --into", hint="add --into DIR, or omit them")
    target = Target(
        time=parse_time(to_time, "--to-time") if to_time else None,
        before=_one_gtid(before_gtid or ""),
        history=history or "",
        base=backup or "",
        accepts_differences=accept_differences,
    )
    places = places_for(options, on, source)
    target = replace(target, cluster=places.source)
    if latest and not backup:
        with shown(lines=False) as progress:
            places.wait_for_base(progress)
    if into:
        _beside(options, places, target, into, tuple(mysqld_options or ()), dry_run=dry_run)
    else:
        _whole_cluster(options, places, target, dry_run=dry_run, yes=yes)


def _one_gtid(text: str) -> GTIDSet:
    with contextlib.suppress(ValueError):
        if (gtid := GTIDSet.parse(text)).count() == 1 or not text:
            return gtid
    hint = "it has the form UUID:NUMBER; `raftctl backup find` shows them"
    raise UsageError(f"--before-gtid {text} is not the GTID of one transaction", hint=hint)


def _whole_cluster(options: Options, places: Places, target: Target, *, dry_run: bool, yes: bool) -> None:
    def report(what: str, done: float | None) -> None:
        progress(what, done)

    cluster = places.inventory
    with operation(cluster, "restore", dry_run=dry_run) as runner:
        with shown() as progress:
            if not target.is_present:
                places.wait_for_archive(target, progress)
            whole = ClusterRestore(cluster, target, by=requester(), progress=report, timeout=options.timeout)
            steps = whole.steps()
        views.note(f"{cluster.name} goes back to {views.describe_point(whole.plan)}")
        for text in whole.warnings:
            warn(text)
        if not approved(f"Restore {cluster.name}?", plan_of(steps), options.output, dry_run=dry_run, yes=yes):
            return
        with shown() as progress:
            runner.run(steps, progress)
    for text in whole.notes:
        warn(text)
    text = f"{cluster.name} has the data of {views.describe_point(whole.plan)}; {whole.primary} is its primary"
    value = views.plan_value(whole.plan, cluster.host(whole.primary)) | {"primary": whole.primary}
    render.result([text], value | {"warnings": [*whole.plan.warnings, *whole.notes]}, options.output)


def _beside(
    options: Options, places: Places, target: Target, into: str, mysqld_options: tuple[str, ...], *, dry_run: bool
) -> None:
    """This does not ask: it only fills an empty directory."""
    directory = os.path.abspath(os.path.expanduser(into))  # noqa: PTH100, PTH111 (it may be on another host)
    if not directory.isprintable():
        raise UsageError(f"{directory!r} has a control character", hint="choose another directory")
    with shown() as progress:
        place, _ = places.first(Open(), progress)
        began = places.look()
        is_complete = places.wait_for_archive(target, progress)
        plan = places.run(place, PlanRestore(target=replace(target, own=places.own_history())), progress)
        if target.is_present and not (is_complete or target.accepts_differences):
            places.require_archived(plan.route, since=began)
        job = RestoreInto(
            route=plan.route,
            directory=directory,
            options=mysqld_options,
            falls_back=not target.base,
            accepts_differences=target.accepts_differences,
        )
        place, _ = places.first(replace(job, dry_run=True), progress, prefer=plan.route.base.key_holder)
    views.say_where(places, place)
    if place and place.connection is ConnectionType.SSH and not into.startswith("/"):
        raise UsageError(f"--into {into} would be on {place.name}", hint="give an absolute path of that host")
    if not is_complete and target.is_present:
        warn(f"the archive reaches to {local_time(plan.time)}; the copy lacks what was written later")
    for text in plan.warnings:
        warn(text)
    if places.run(place, IsExposed(directory=directory), lambda *_: None):
        text = f"{directory} lies within secure_file_priv, so every account with FILE could read the copy"
        raise RefusedError(text, reason="exposed", hint="choose a directory outside it, such as one in /var/tmp")
    lines = views.plan_lines(plan, f"{directory} on {name_of(place)}", before=str(target.before))
    lines.append("start a read-only server there, without network, events and replication; the cluster stays as it is")
    (show_plan if dry_run else say_plan)(lines, options.output)
    if dry_run:
        return
    try:
        with shown() as progress:
            built = places.run(place, job, progress)
    except RefusedError as error:
        if error.reason in ("damaged", "rows-in-doubt"):
            _report_damage(places, plan)
        raise
    if built.route.base.copy != plan.route.base.copy:
        _report_damage(places, plan)
    for text in built.notes:
        warn(text)
    plan = replace(plan, route=built.route, caveats=(*plan.caveats, *built.notes, *built.unreadable))
    _say_how_to_use(options, places, place, plan, directory, _table_of(places, place, plan, target))
    if built.unreadable and target.accepts_differences:
        warn(str(UnreadableTables(built.route, built.unreadable)))
    elif built.unreadable:
        partly = UnreadableTables(built.route, built.unreadable)
        partly.add_note(f"the server in {directory} runs, and has the other tables")
        raise partly


def _report_damage(places: Places, plan: Plan) -> None:
    with contextlib.suppress(RaftctlError):  # the result of the restore matters more
        why = f"`raftctl restore` could not read the base backup {plan.route.base.copy[:8]}, or the archive after it"
        places.report(plan.route, VerificationResult.DAMAGED, why)


def _table_of(places: Places, place: Place, plan: Plan, target: Target) -> Name | None:
    """Return a table that the named transaction has changed."""
    if not target.before:
        return None
    try:
        job = Find(limit=1, among=target.before, history=plan.route.history, counts=False)
        found = places.run(place, job, lambda *_: None)
    except RaftctlError:  # the server runs, and that must be said
        return None
    tables = (table for match in found.matches for table in match.tables)
    return next((table for table in tables if table.name and "".join(table).isprintable()), None)


def _say_how_to_use(
    options: Options, places: Places, place: Place, plan: Plan, directory: str, table: Name | None
) -> None:
    seen, socket, table = places.look(), f"{directory}/mysqld.sock", table or Name("DB", "TABLE")
    primary = next((host for host in places.inventory.hosts if seen and host.name == seen.state.primary), None)
    commands = views.commands_for_copy(places.inventory, place, socket, table=table, primary=primary)
    if options.output is not Output.TABLE:
        value = {"directory": directory, "socket": socket, "commands": commands}
        render.emit(views.plan_value(plan, place) | value, options.output)
        return
    render.line(f"a read-only server runs in {directory} on {name_of(place)}, with the accounts of that time")
    titles = {
        "log_in": "To log in:",
        "copy_back": f"To copy {format_table(table)} to the primary (if it exists there, name another --database):",
        "stop": "To stop the server (then delete its directory):",
    }
    for name, command in commands.items():
        render.line(f"\n{titles[name]}")
        typer.echo(f"  {command}")
