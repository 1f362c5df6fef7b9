"""`raftctl switchover` and `raftctl failover`."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Annotated

import typer

from raftctl.cli.confirmation import DryRun, Yes, approved, require_a_name, warn
from raftctl.cli.options import Options, members, with_options
from raftctl.cli.views.progress import shown
from raftctl.cli.views.render import result

if TYPE_CHECKING:
    from raftctl.cluster.request_bodies import FailoverRequest, SwitchoverRequest

Target = Annotated[
    str | None,
    typer.Option("--to", metavar="NAME", autocompletion=members, help="The new primary [default: the best one]."),
]


@with_options
def switchover(options: Options, to: Target = None, dry_run: DryRun = False, yes: Yes = False) -> None:
    """Move the primary to another member, without losing a write.

    For planned work, while the primary is healthy. Writes pause for less than a second. If the primary is not healthy,
    use `raftctl failover`.

    Example: raftctl switchover --to db2
    """
    from raftctl.cluster.request_bodies import SwitchoverRequest

    _change(options, "switchover", SwitchoverRequest(target=to), dry_run=dry_run, yes=yes)


@with_options
def failover(
    options: Options,
    to: Target = None,
    accept_data_loss: Annotated[
        bool,
        typer.Option("--accept-data-loss", help="Go on even if acknowledged writes are lost. The plan names them."),
    ] = False,
    dry_run: DryRun = False,
    yes: Yes = False,
) -> None:
    """Replace an unhealthy primary by hand.

    raftctl does this by itself, unless automatic failover is off or paused. It refuses to lose an acknowledged write.

    Example: raftctl failover --dry-run
    """
    from raftctl.cluster.request_bodies import FailoverRequest

    body = FailoverRequest(target=to, accept_data_loss=accept_data_loss)
    _change(options, "failover", body, dry_run=dry_run, yes=yes)


def _change(
    options: Options, kind: str, body: SwitchoverRequest | FailoverRequest, *, dry_run: bool, yes: bool
) -> None:
    from raftctl.operations.requests import PrimaryChange

    require_a_name(body.target)
    change = PrimaryChange.open(options, kind, body)
    cluster, plan = change.cluster, change.plan()
    if kind == "switchover" and "before_switchover" in cluster.inventory.hooks and not change.hook_seconds:
        warn("the leader does not have hooks.before_switchover, so it will not run: run `raftctl bootstrap` first")
    if not approved(f"Carry out this {kind} of {cluster.name}?", plan, options.output, dry_run=dry_run, yes=yes):
        return
    began = time.monotonic()
    with shown(lines=False) as progress:
        progress(f"{kind} of {cluster.name} is running")
        after = change.carry_out()
    seconds, before = time.monotonic() - began, change.before
    text = f"{after.primary} is now the primary of {after.cluster} (epoch {after.epoch}, {seconds:.2f} s)"
    value = {"primary": after.primary, "before": before.primary, "epoch": after.epoch, "seconds": round(seconds, 3)}
    result([text], value, options.output)
