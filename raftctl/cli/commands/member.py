"""`raftctl member`: list and change the cluster's members.

Each membership change is one decision in the Raft log, which the leader carries out step by step. These commands
request the decision, and wait until the change is complete."""

from __future__ import annotations

import re
from typing import Annotated

import typer
lazy import msgspec

from raftctl.advice import Advice, Verbatim
from raftctl.cli.app import App, Output
from raftctl.cli.commands import maintenance
from raftctl.cli.commands.bootstrap import show_findings
from raftctl.cli.commands.maintenance import Name
from raftctl.cli.confirmation import DryRun, Yes, approved, run_approved, warn
from raftctl.cli.options import Options, with_options
from raftctl.cli.views import render
from raftctl.cli.views.progress import shown
from raftctl.cli.views.render import result
from raftctl.errors import NoQuorumError, RaftctlError, RefusedError, UsageError
from raftctl.waiting import Deadline, Patience, retry
lazy from raftctl.bootstrap import flushers
lazy from raftctl.bootstrap.set_up import PreflightError
lazy from raftctl.client.cluster import PATIENT_SECONDS, open_cluster
lazy from raftctl.client.lookup import managed_cluster
lazy from raftctl.client.rehearsed import PROOF_SECONDS, rehearse_now
lazy from raftctl.cluster.request_bodies import (
    AddRequest,
    MemberChange,
    RebuildRequest,
    RejoinRequest,
    RemoveRequest,
    SetRequest,
)
lazy from raftctl.cluster.rules.membership import PRIORITY_MAX
lazy from raftctl.cluster.state import ClusterState
lazy from raftctl.operations.newcomer import addition, retire
lazy from raftctl.operations.requests import MemberRequest, Until
lazy from raftctl.runner.steps import operation

app = App(help="List, add, remove, repair, change and drain members.\n\nExample: raftctl member list")

REMOVAL_SECONDS = Patience(120.0)
SEEDING_SECONDS = Patience(2 * 3600.0)  # a controller shows no progress while mysqld recovers after the CLONE
_CLEAN_UP = "list the host in the inventory once more, and repeat this command: it stops raftctl and closes mysqld"


@app.command("list")
@with_options
def list_(options: Options) -> None:
    """List the members with role, vote, MySQL state, zone and priority.

    Example: raftctl member list
    """
    now = open_cluster(options).confirmed_status(options.timeout)
    rows = [
        {
            "name": row.name,
            "role": row.role,
            "raft": row.vote,
            "mysql": row.mysql.state if row.mysql else None,
            "sync_set": row.in_sync_set,
            "zone": row.zone,
            "priority": row.priority,
            "address": row.address,
        }
        for row in now.members
    ]
    if options.output is not Output.TABLE:
        render.emit({"cluster": now.cluster, "primary": now.primary, "members": rows}, options.output)
        return
    ranks = {"sync_set": 2, "zone": 3, "priority": 4, "address": 5}
    columns = [render.Column(title.upper().replace("_", " "), rank=ranks.get(title, 0)) for title in rows[0]]
    cells = [[render.Cell(_shown(value)) for value in row.values()] for row in rows]
    screen = render.console(wide=options.wide)
    screen.print(render.table(columns, cells, screen.width))


def _shown(value: object) -> str:
    if isinstance(value, bool):
        return "yes" if value else "no"
    return "-" if value in (None, "") else str(value)


@app.command()
@with_options
def add(
    options: Options,
    name: Name,
    force_rebuild: Annotated[
        str,
        typer.Option(
            "--force-rebuild",
            metavar="NAME",
            help="Delete the data that the host has now. To confirm, give the host's name again as NAME.",
        ),
    ] = "",
    dry_run: DryRun = False,
    yes: Yes = False,
) -> None:
    """Add a host of the inventory to the running cluster.

    Write the host into the inventory first. The command sets it up and copies the data to it. If interrupted, run it
    again. It refuses a host with data that the cluster does not have, unless you give --force-rebuild.

    Example: raftctl member add db4
    """
    inventory = managed_cluster(options)
    host = inventory.host(inventory.full_name(name))
    name, erases = host.name, force_rebuild in (name, host.name)
    request = _request(options, "add", AddRequest(member=host.member, vote=host.member.vote))
    with operation(inventory, f"member add {name}", dry_run=dry_run) as runner:
        try:
            steps, findings, resumes = addition(request, runner.progress, erases=erases)
        except PreflightError as error:
            show_findings(error.findings)
            raise
        show_findings(findings)
        question = f"Add {name} to {inventory.name}?"
        if not run_approved(runner, question, steps, options.output, dry_run=dry_run, yes=yes or resumes):
            return
    with shown() as progress:  # without the lock: the controllers do the rest, which can take hours
        request.wait(lambda s: name not in s.joining, lambda s: name in s.members, SEEDING_SECONDS, progress)
        request.wait_for_rows(SEEDING_SECONDS, progress)
        late = flushers.wait_until_in_use(
            request.cluster.api, request.state().members, timeout=flushers.WAIT_SECONDS, progress=progress, only=name
        )
    show_findings(late)
    _report(options, request, f"{name} is now a member of {inventory.name}")


@app.command()
@with_options
def remove(options: Options, name: Name, dry_run: DryRun = False, yes: Yes = False) -> None:
    """Remove a member from the cluster.

    If it is the primary, another member takes over first. Stops raftctl on its host; MySQL keeps running there,
    read-only, without replication, and closed to applications. If the host or its mysqld is down, run this command
    again when it is back; the inventory must list the host for that.

    Example: raftctl member remove db3
    """
    request = _request(options, "remove", RemoveRequest(name=name))
    name = request.name
    is_out = name not in (known := request.state().members)
    if is_out and name not in request.cluster.inventory.members():
        hint = f"its members are {', '.join(sorted(known))}. If {name} was removed while it was down, {_CLEAN_UP}"
        raise UsageError(f"{name} is not a member of {request.cluster.name}", hint=hint)
    plan = [f"{name} is already removed: stop its controller and watchdog"] if is_out else request.plan()
    if not approved(f"Remove {name} from {request.cluster.name}?", plan, options.output, dry_run=dry_run, yes=yes):
        return
    if not is_out:
        _carry_out(request, lambda s: name not in s.members, lambda s: s.leaving == name, REMOVAL_SECONDS)
    note = f"remove {name} from the inventory, or add it again with `raftctl member add {name}`"
    try:
        if retire(request.cluster.inventory, name, warn):
            note = Advice(
                "its mysqld refuses applications until you run ",
                Verbatim("SET PERSIST offline_mode = OFF"),
                f" there. Now {note}",
            )
        elif request.cluster.inventory.host(name).has_mysql:
            note = f"its mysqld is down, and would serve old rows. Now {note}. If mysqld starts again, {_CLEAN_UP}"
    except RaftctlError as error:  # safe: other controllers ignore a former member, and its mysqld starts read-only
        note = f"could not stop raftctl on its host: {error}. Now {note}. If the host returns, {_CLEAN_UP}"
    _report(options, request, f"{name} is no longer a member of {request.cluster.name}", note)


@app.command()
@with_options
def rehearse(options: Options, name: Name) -> None:
    """Wait until a member has passed a new rehearsal of a failover.

    It must be able to follow each other data member, and each must be able to follow it. This changes nothing.
    Run it between the hosts of your own rolling maintenance, even while the host still boots. It exits with 1 if the
    member has not passed within --timeout [default: 1m].

    Example: raftctl member rehearse db3"""
    cluster = open_cluster(options)
    deadline = Deadline(seconds := options.timeout or PROOF_SECONDS)
    # A host that boots is silent, and may be needed for the quorum. One attempt must not use up a long --timeout.
    attempt = seconds if seconds < PATIENT_SECONDS else None
    now = retry(lambda: cluster.require_quorum(attempt), NoQuorumError, timeout=seconds, every=1.0)
    name = cluster.inventory.full_name(name, (row.name for row in now.members))
    with shown() as progress:
        is_rehearsed = rehearse_now(cluster.api, cluster.in_order(now), name, progress, deadline)
    text = f"{name} can take its part in a failover" if is_rehearsed else f"{name} takes no part in a failover"
    result([text], {"member": name, "rehearsed": is_rehearsed, "text": text}, options.output)


@app.command()
@with_options
def rejoin(options: Options, name: Name, dry_run: DryRun = False, yes: Yes = False) -> None:
    """Let a member replicate again, or show why it cannot.

    If the member has transactions that the primary lacks, use `raftctl member rebuild` instead.
    If `raftctl member remove` is in progress for the member, this command cancels the removal.

    Example: raftctl member rejoin db3"""
    request = _request(options, "rejoin", RejoinRequest(name=name))
    name = request.name
    if not _approved(options, request, f"Rejoin {name} to", dry_run=dry_run, yes=yes):
        return
    _carry_out(request, lambda s: name not in s.locked, lambda _: True, REMOVAL_SECONDS)
    _report(options, request, f"{name} is allowed to replicate again: see `raftctl status`")


@app.command()
@with_options
def rebuild(
    options: Options,
    name: Name,
    from_primary: Annotated[
        bool, typer.Option("--from-primary", help="Never copy a replica, whose rows may differ too.")
    ] = False,
    cancel: Annotated[bool, typer.Option("--cancel", help="Withdraw a rebuild that has erased nothing yet.")] = False,
    accept_data_loss: Annotated[
        bool,
        typer.Option("--accept-data-loss", help="Also if only this member has all rows of a table outside InnoDB."),
    ] = False,
    dry_run: DryRun = False,
    yes: Yes = False,
) -> None:
    """Replace all data of a member with a copy from the primary.

    Use it for damaged data, or if the member has transactions that the primary lacks. raftctl first saves these
    transactions to a file, if the binary log still has them. If the primary is in another zone, a replica in the
    member's own zone gives the copy. MySQL first checks that it can make this copy, while the member goes on working.

    Example: raftctl member rebuild db3
    """
    if cancel and (from_primary or accept_data_loss):
        flag = "--from-primary" if from_primary else "--accept-data-loss"
        raise UsageError(f"{flag} has no meaning with --cancel", hint="leave one of them out")
    if cancel:
        _cancel_rebuild(options, _request(options, "rebuild", RebuildRequest(name=name, cancel=True)), dry_run, yes)
        return
    body = RebuildRequest(name=name, from_primary=from_primary, accept_data_loss=accept_data_loss)
    request = _request(options, "rebuild", body)
    name = request.name
    if not _approved(options, request, f"Replace all data of {name} in", dry_run=dry_run, yes=yes):
        return

    def done(state: ClusterState) -> bool:
        serves = name in state.sync_set or name not in state.data_members
        return name not in state.rebuilds and serves and state.primary != name

    request.send()
    with shown() as progress:
        if (why := request.wait_for_rebuild(SEEDING_SECONDS, progress)) is not None:
            text = f"the rebuild of {name} was cancelled before it erased anything"
            raise RefusedError(text, causes=[why], reason="not-achieved", hint="see `raftctl status`")
        request.wait(done, lambda s: s.primary != name, SEEDING_SECONDS, progress)
        request.wait_for_rows(SEEDING_SECONDS, progress)
    _report(options, request, f"{name} is rebuilt and replicates")


def _cancel_rebuild(options: Options, request: MemberRequest, dry_run: bool, yes: bool) -> None:
    name = request.name
    if not _approved(options, request, f"Cancel the rebuild of {name} in", dry_run=dry_run, yes=yes):
        return
    request.send()
    with shown() as progress:
        if request.wait_for_rebuild(SEEDING_SECONDS, progress) is None:
            text = f"the copy had just begun, so {name} was rebuilt all the same"
            raise RefusedError(text, reason="not-achieved", hint="see `raftctl history`")
    _report(
        options,
        request,
        f"the request to rebuild {name} is cancelled",
        f"if {name} cannot replicate without a copy, it still gets one: see `raftctl status`",
    )


@app.command("set")
@with_options
def set_(
    options: Options,
    name: Name,
    changes: Annotated[
        list[str],
        typer.Argument(metavar="KEY=VALUE...", help="role=data|async, zone=TEXT, priority=NUMBER, vote=true|false."),
    ],
    dry_run: DryRun = False,
    yes: Yes = False,
) -> None:
    """Change a member's role, zone, priority or vote.

    An async member never acknowledges writes and never becomes the primary. Of two equally good candidates, the one
    with the higher priority becomes the primary. A member without a vote does not count for the majority. A data
    member always has one.

    Example: raftctl member set db3 role=async
    """
    wanted = _parse_changes(changes)
    request = _request(options, "set", msgspec.convert({"name": name, **wanted}, SetRequest))
    name = request.name
    if not _approved(options, request, f"Set {', '.join(changes)} for {name} in", dry_run=dry_run, yes=yes):
        return
    role = wanted.get("role")

    def done(state: ClusterState) -> bool:
        member = state.members.get(name)
        settled = member is not None and name not in (*state.joining, *state.retiring)
        return settled and role in (None, member.role if member else None)

    _carry_out(request, done, lambda s: done(s) or name in (*s.joining, *s.retiring), REMOVAL_SECONDS)
    if "vote" in wanted:
        with shown() as progress:
            request.wait_for_vote(REMOVAL_SECONDS, progress)
    if "zone" in wanted:
        request.wait_for_zones(REMOVAL_SECONDS)
    _report(options, request, f"{name} now has {', '.join(changes)}: change the inventory too")


app.command()(maintenance.drain)
app.command()(maintenance.undrain)


def _parse_changes(changes: list[str]) -> dict[str, str | int]:
    """Parse role=..., zone=..., priority=... and vote=... Raises UsageError."""
    wanted: dict[str, str | int] = {}
    for change in changes:
        key, equals, value = change.partition("=")
        if not equals or key not in ("role", "zone", "priority", "vote"):
            raise UsageError(f"cannot set {change}", hint="set role=..., zone=..., priority=... or vote=...")
        if key == "role" and value not in ("data", "async", "witness"):
            raise UsageError(f"a member cannot have the role {value}", hint="use role=data or role=async")
        if key in wanted:
            raise UsageError(f"{key} is given twice", hint="remove one of them")
        wanted[key] = _priority(value) if key == "priority" else _vote(value) if key == "vote" else value
    return wanted


def _vote(text: str) -> bool:
    if text.lower() not in ("true", "false"):
        raise UsageError(f"cannot set vote={text}", hint="use vote=true or vote=false")
    return text.lower() == "true"


def _priority(text: str) -> int:
    number = int(text) if re.fullmatch("-?[0-9]{1,9}", text) else PRIORITY_MAX + 1
    if abs(number) > PRIORITY_MAX:
        raise UsageError(f"{text} is not a priority", hint=f"use a number from -{PRIORITY_MAX} to {PRIORITY_MAX}")
    return number


def _request(options: Options, change: str, body: MemberChange) -> MemberRequest:
    return MemberRequest.open(options, change, body)


def _approved(options: Options, request: MemberRequest, question: str, *, dry_run: bool, yes: bool) -> bool:
    """Show the leader's plan and ask for confirmation. Return False for a dry run, or if there is nothing to do."""
    plan = request.plan()
    if not dry_run and not request.target:
        _report(options, request, plan[0])
        return False
    return approved(f"{question} {request.cluster.name}?", plan, options.output, dry_run=dry_run, yes=yes)


def _carry_out(request: MemberRequest, done: Until, under_way: Until, seconds: float) -> None:
    request.send()
    with shown() as progress:
        request.wait(done, under_way, seconds, progress)


def _report(options: Options, request: MemberRequest, text: str, *notes: str) -> None:
    value = {"member": request.name, "change": request.kind, "done": True, "text": text, "notes": list(notes)}
    result([text, *notes], value, options.output)
