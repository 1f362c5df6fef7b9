"""`raftctl force-members`: continue with the survivors after the majority is lost."""

from __future__ import annotations

import sys
from typing import Annotated

import typer

from raftctl.cli.confirmation import DryRun, require_a_name, say_plan, show_plan
from raftctl.cli.options import Options, members, with_options
from raftctl.cli.views.progress import shown
from raftctl.cli.views.render import result
from raftctl.errors import RaftctlError, RefusedError, UsageError
lazy from raftctl.client.cluster import requester
lazy from raftctl.client.lookup import managed_cluster
lazy from raftctl.cluster.state import Engine
lazy from raftctl.inventory.model import ClusterInventory
lazy from raftctl.operations import force_members as forced
lazy from raftctl.operations.access import valid_names
lazy from raftctl.planner.disaster.copies import GO_ON
lazy from raftctl.planner.disaster.forced import ForcePlan, ForceReason, ForceRefusal, judge_force
lazy from raftctl.planner.disaster.region import inventory_notes, members_in
lazy from raftctl.planner.engines import rules_for

Survivors = Annotated[
    list[str] | None,
    typer.Argument(metavar="NAME...", autocompletion=members, help="All voters that still work, including witnesses."),
]
Zones = Annotated[
    list[str] | None,
    typer.Option("--zone", metavar="ZONE", help="Name all members that the inventory has there. Can be repeated."),
]
Target = Annotated[
    str | None, typer.Option("--to", metavar="NAME", help="The new primary [default: the one with the most data].")
]
Fence = Annotated[
    bool, typer.Option("--fence", help="If a member that you did not name still answers, kill its mysqld over SSH.")
]
Confirm = Annotated[
    str | None,
    typer.Option("--confirm", metavar="CLUSTER", help="Give the cluster's name to skip the confirmation prompt."),
]
NotEnough = Annotated[bool, typer.Option("--yes", "-y", help="This command needs --confirm instead of --yes.")]


@with_options
def force_members(
    options: Options,
    survivors: Survivors = None,
    zones: Zones = None,
    to: Target = None,
    fence: Fence = False,
    confirm: Confirm = None,
    dry_run: DryRun = False,
    yes: NotEnough = False,
) -> None:
    """Recover a cluster that has permanently lost its majority.

    If the lost hosts can be started again, start them instead: the cluster then recovers by itself, without loss.

    Name every voter that still works, and no other. The one with the most data becomes the primary. First the command
    lists what may be lost, and asks for confirmation. It refuses if a voter that you did not name still answers.

    With durability_policy: strict, commits wait for the surviving replicas. Without a witness that stands in, there are
    no writes until these have joined. If that takes longer than --timeout, the command says so and exits with 0.

    If a survivor's mysqld waits in its pre-start check, the command lets it start read-only, also with --dry-run.

    To promote a distant region, name its members too. They become data members, and the lost ones lose their votes.

    Example: raftctl force-members db4 db5 --dry-run
    """
    require_a_name(to)
    if not survivors and not zones:
        raise UsageError("no survivor is named", hint="name the members that still work, or their zone with --zone")
    cluster = managed_cluster(options)
    to = to and cluster.full_name(to)
    survivors = [*(survivors or ()), *members_in(cluster.members().values(), zones or ())]
    names = tuple(sorted({cluster.host(cluster.full_name(name)).name for name in survivors}))
    in_group = cluster.engine is Engine.GROUP
    plan = _ask_and_plan(cluster, names, target=to or "", may_fence=fence, wakes=not dry_run)
    steps = forced.describe(plan, in_group=in_group)
    if dry_run:
        show_plan(steps, options.output)
        _show_losses(plan)
        return
    if confirm is None:
        say_plan(steps, options.output)
    _show_losses(plan)
    _require_name(cluster.name, confirm, yes=yes)
    if confirm is None:  # the administrator took time to confirm: a lost primary may be back and accept writes
        before, plan = plan, _ask_and_plan(cluster, names, target=to or "", may_fence=fence, wakes=True)
        # A MySQL group may still accept writes, which changes the transaction counts in `losses`: do not compare them.
        has_changed = forced.describe(plan, in_group=in_group) != steps or plan.copies != before.copies
        if has_changed or (plan.losses != before.losses and not in_group):
            why = "the hosts have changed since you saw the plan: nothing was done"
            raise RefusedError(why, reason=ForceReason.PLAN_CHANGED.value, hint="run the command again")
    with shown() as progress:
        is_writable = forced.force(
            cluster, plan, by=requester(), progress=progress, timeout=options.timeout or forced.TIMEOUT_SECONDS
        )
    text = f"{plan.target} is the primary of {cluster.name} now"
    value = {"primary": plan.target, "incarnation": plan.incarnation, "known_lost": plan.known_lost}
    value["writable"] = is_writable
    swap = plan.swap
    notes = [*swap.changes, *inventory_notes(cluster.members().values(), (*swap.promoted, *swap.demoted))]
    if not is_writable:
        notes.append(f"writes still wait for a replica to join: `raftctl status` shows how far it is. {GO_ON}")
    if holders := valid_names(cluster, {plan.target: cluster.host(plan.target).member}):
        lacks = "the survivors' log may lack a grant, or a revocation from another machine"
        notes.append(f"{lacks}. It gives access to {', '.join(holders)}: see `raftctl access list`")
    result([text, *notes], value | ({"notes": notes} if notes else {}), options.output)


def _ask_and_plan(
    cluster: ClusterInventory, names: tuple[str, ...], *, target: str, may_fence: bool, wakes: bool
) -> ForcePlan:
    """Check all hosts and return the plan for `force-members`. Raises RefusedError.

    `names`: the surviving members. If `wakes` is true, this function first starts their controllers."""
    with shown() as progress:
        progress("asking every host by API, MySQL and SSH")
        if wakes:
            forced.wake(cluster, names)
        probes = forced.probe_survivors(cluster, names, may_fence, progress)
    rules = rules_for(cluster.engine)
    plan = judge_force(rules, cluster.members(), probes, survivors=names, target=target, may_fence=may_fence)
    known = cluster.members()
    for facts in filter(None, (probes[name].facts for name in names)):
        known = known | facts.state.members
    non_voters = {name for name, member in known.items() if not member.vote}
    for name, found in probes.items():
        part = "survivor" if name in names else "no vote" if name in non_voters else "excluded"
        typer.echo(f"{name} ({part}): {forced.comment(found)}", err=True)
    if isinstance(plan, list):
        raise _refused(
            plan, [name for name, found in probes.items() if found.is_up and name not in non_voters - {*names}]
        )
    return plan


def _show_losses(plan: ForcePlan) -> None:
    for text in (*plan.losses, *plan.copies.warnings, *plan.swap.notes):
        typer.echo(f"warning: {text}", err=True)


def _refused(refusals: list[ForceRefusal], up: list[str]) -> RefusedError:
    first = refusals[0]
    named = f"To use the members that are up, run `raftctl force-members {' '.join(up)}`" if up else "No member is up"
    hints = {
        ForceReason.EXCLUDED_ANSWERS: "repair each member that still runs. Or use --fence, which needs SSH to it. "
        "If a host has only just failed, run the command again: the others need some seconds to notice",
        ForceReason.SURVIVOR_SILENT: "start this member's controller and mysqld. If `force-members` was interrupted, "
        f"run that command again, without `--dry-run`. If the member is lost, leave out its name. {named}",
        ForceReason.UNKNOWN_MEMBER: "do not name it, and remove former members from the inventory",
        ForceReason.UNSOUND_DATA: "name a member with intact data too, or restore a backup: docs/operate/backups.md",
        ForceReason.NOT_NEEDED: "if writes still fail, see `raftctl status`. Also name every member that an "
        "interrupted `force-members` has stopped. To exclude a working primary: stop its mysqld, remove its name "
        "from the command, and add --fence",
    }
    return RefusedError(
        "cannot force the membership",
        reason=first.reason.value,
        causes=[refusal.text for refusal in refusals],
        hint=hints.get(first.reason, ""),
    )


def _require_name(name: str, given: str | None, *, yes: bool) -> None:
    """Make the user confirm with the cluster's name. `--yes` is not enough.

    Raises UsageError if it cannot ask for the name. Raises RaftctlError if the name is wrong."""
    if given is None:
        if yes or not sys.stdin.isatty():
            raise UsageError(
                "this command needs confirmation: it gives up all data that only the lost members have",
                hint=f"use --confirm {name}",
            )
        given = typer.prompt(f"Type the cluster's name ({name}) to continue", err=True, default="", show_default=False)
    if given != name:
        raise RaftctlError(f"{given!r} is not the name of the cluster ({name}): nothing was changed")
