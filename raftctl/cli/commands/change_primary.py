"""`raftctl switchover` and `raftctl failover`."""

from __future__ import annotations

import time
from typing import Annotated

import typer
lazy from msgspec.structs import replace

from raftctl.cli.confirmation import DryRun, Yes, approved, require_a_name, warn
from raftctl.cli.options import Options, members, with_options
from raftctl.cli.views.progress import shown
from raftctl.cli.views.render import result
from raftctl.errors import RaftctlError, UsageError
lazy from raftctl.cli.commands.bootstrap import ended_like_ctrl_c
lazy from raftctl.client.cluster import open_cluster
lazy from raftctl.client.lookup import require_administrator
lazy from raftctl.cluster.request_bodies import FailoverRequest, SwitchoverRequest
lazy from raftctl.operations.region_move import RegionMove, best_in_zone
lazy from raftctl.operations.requests import PrimaryChange
lazy from raftctl.operations.warm_up import WarmUp
lazy from raftctl.planner.disaster.region import inventory_notes
lazy from raftctl.runner.steps import operation, plan_of

Target = Annotated[
    str | None,
    typer.Option("--to", metavar="NAME", autocompletion=members, help="The new primary [default: the best one]."),
]
Zone = Annotated[str | None, typer.Option("--zone", metavar="ZONE", help="Choose the best data member of this zone.")]
Region = Annotated[
    list[str] | None,
    typer.Option("--region", metavar="ZONE", help="Also move all votes and data members there. Repeat for each zone."),
]
KeepAsync = Annotated[
    list[str] | None,
    typer.Option(metavar="NAME", autocompletion=members, help="With --region: leave this read replica as it is."),
]
Warm = Annotated[bool, typer.Option("--warm", help="First load the primary's hot pages on the new one. Needs SSH.")]


@with_options
def switchover(
    options: Options,
    to: Target = None,
    zone: Zone = None,
    region: Region = None,
    keep_async: KeepAsync = None,
    warm: Warm = False,
    dry_run: DryRun = False,
    yes: Yes = False,
) -> None:
    """Move the primary to another member, without losing a write.

    For planned work, while the primary is healthy. If it is not, use `raftctl failover`. Open transactions get
    switchover.grace to finish, and new connections wait at HAProxy and the VIP.

    With --region, the members of these zones become data members with a vote, and all others async members without
    one. If that is interrupted, run the command again.

    Example: raftctl switchover --to db2
    """
    if zone is not None and (to is not None or region):
        raise UsageError("--zone cannot be combined with --to or --region", hint="omit one of them")
    if keep_async and not region:
        raise UsageError("--keep-async works only with --region", hint="omit it")
    if warm and region:
        raise UsageError("--warm cannot be combined with --region", hint="omit it")
    if region:
        _move(options, region, to, keep_async or [], dry_run=dry_run, yes=yes)
        return
    if zone is not None:
        to = best_in_zone(open_cluster(options), zone, options.timeout)
    _change(options, "switchover", SwitchoverRequest(target=to), dry_run=dry_run, yes=yes, warm=warm)


def _move(options: Options, zones: list[str], to: str | None, keep: list[str], *, dry_run: bool, yes: bool) -> None:
    require_a_name(to)
    cluster = open_cluster(options)
    inventory, place = cluster.inventory, ", ".join(zones)
    require_administrator(inventory)
    with operation(inventory, "switchover --region", dry_run=dry_run) as runner:
        move = RegionMove(cluster, runner.progress, timeout=options.timeout)
        target, *kept = (name and inventory.full_name(name, move.before.members) for name in (to or "", *keep))
        steps = move.prepare(zones, target=target, keep_async=kept)
        for note in move.swap.notes:
            warn(note)
        plan, question = plan_of(steps), f"Move {cluster.name} to {place}?"
        if not approved(question, plan or ["nothing to do"], options.output, dry_run=dry_run, yes=yes or not plan):
            return
        try:
            with shown() as progress:
                runner.run(steps, progress)
        except RaftctlError as error:
            error.add_note("the move is not finished. The same command continues it")
            raise
    after = move.state()
    notes = [*move.swap.changes, *inventory_notes(inventory.members().values(), after.members.values())]
    text = f"{after.primary} is the primary of {after.cluster}, and all votes are in {place}"
    value = {"primary": after.primary, "before": move.before.primary, "epoch": after.epoch, "notes": notes}
    result([text, *notes], value, options.output)


@with_options
def failover(
    options: Options,
    to: Target = None,
    accept_data_loss: Annotated[
        bool,
        typer.Option("--accept-data-loss", help="Go on even if acknowledged writes are lost. The plan names them."),
    ] = False,
    even_if_healthy: Annotated[
        bool,
        typer.Option("--even-if-healthy", help="Also replace a primary that raftctl judges to be well or only busy."),
    ] = False,
    dry_run: DryRun = False,
    yes: Yes = False,
) -> None:
    """Replace an unhealthy primary by hand.

    raftctl does this by itself, unless automatic failover is off or paused. It refuses to lose an acknowledged write.

    Example: raftctl failover --dry-run
    """
    body = FailoverRequest(target=to, accept_data_loss=accept_data_loss, even_if_healthy=even_if_healthy)
    _change(options, "failover", body, dry_run=dry_run, yes=yes)


def _change(
    options: Options,
    kind: str,
    body: SwitchoverRequest | FailoverRequest,
    *,
    dry_run: bool,
    yes: bool,
    warm: bool = False,
) -> None:
    require_a_name(body.target)
    change = PrimaryChange.open(options, kind, body)
    cluster, plan = change.cluster, change.plan()
    if kind == "switchover" and "before_switchover" in cluster.inventory.hooks and not change.hook_seconds:
        warn("the leader does not have hooks.before_switchover, so it will not run: run `raftctl bootstrap` first")
    if warm:
        plan.insert(0, _warm_up_of(change).plan)
    if not approved(f"Carry out this {kind} of {cluster.name}?", plan, options.output, dry_run=dry_run, yes=yes):
        return
    if warm:
        change = _after_warm_up(options, change)
    began = time.monotonic()
    with shown(lines=False) as progress:
        progress(f"{kind} of {cluster.name} is running")
        after = change.carry_out(progress)
    seconds, before = time.monotonic() - began, change.before
    text = f"{after.primary} is now the primary of {after.cluster} (epoch {after.epoch}, {seconds:.2f} s)"
    value = {"primary": after.primary, "before": before.primary, "epoch": after.epoch, "seconds": round(seconds, 3)}
    result([text], value, options.output)


def _warm_up_of(change: PrimaryChange) -> WarmUp:
    require_administrator(change.cluster.inventory)
    return WarmUp(change.cluster.inventory, change.before.primary or "", change.target or "")


def _after_warm_up(options: Options, change: PrimaryChange) -> PrimaryChange:
    """Warm the candidate. That can take an hour, so plan the switchover to it again."""
    try:
        with (
            ended_like_ctrl_c(),
            operation(change.cluster.inventory, "switchover --warm"),
            shown(lines=False) as progress,
        ):
            _warm_up_of(change).run(options.timeout, progress)
    except RaftctlError as error:
        error.add_note("the switchover has not begun")
        raise
    again = change.open(options, change.kind, replace(change.body, target=change.target))
    if again.before.primary != change.before.primary:
        raise RaftctlError("the primary has changed during the warm-up", hint="see `raftctl history`")
    again.plan()
    return again
