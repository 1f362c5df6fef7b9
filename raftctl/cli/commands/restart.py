"""`raftctl restart`: a rolling restart of mysqld."""

from __future__ import annotations

import dataclasses
import shlex
import time
from collections.abc import Sequence
from typing import Annotated

import typer

from raftctl.cli.confirmation import DryRun, Yes, approved, show_plan, warn
from raftctl.cli.fleet import several
from raftctl.cli.fleet_changes import Change, Plan, change_in_turn
from raftctl.cli.options import Options, members, with_options
from raftctl.cli.views.progress import shown
from raftctl.cli.views.render import result
from raftctl.client.selection import Via
from raftctl.errors import RaftctlError, RefusedError, UsageError
from raftctl.waiting import COMMAND_SECONDS, Patience
lazy from raftctl.cli.commands.config_change import prefer_again, switches_back
lazy from raftctl.client.cluster import open_cluster
lazy from raftctl.client.lookup import require_administrator
lazy from raftctl.operations.restart import RollingRestart
lazy from raftctl.runner.steps import operation, plan_of

Names = Annotated[
    list[str] | None,
    typer.Argument(metavar="NAME...", autocompletion=members, help="Restart only these members [default: all]."),
]
Pending = Annotated[bool, typer.Option("--pending", help="Restart only the members on which a setting waits for that.")]


@with_options
def restart(
    options: Options, names: Names = None, pending: Pending = False, dry_run: DryRun = False, yes: Yes = False
) -> None:
    """Restart mysqld on one member after the other.

    The primary comes last, after one switchover. Each member must catch up before the next one restarts. Stops if the
    cluster is not healthy, and refuses if writes would stop. --timeout is for each step; without it, a step ends after
    an hour without progress.

    With a list or pattern in `-c`, it restarts those clusters in turn. It leaves out one that it cannot plan, and stops
    if a restart fails.

    Example: raftctl restart --dry-run
    """
    if not all(name.strip() for name in names or ()):
        raise UsageError("a name is empty", hint="give the names of members, or none to restart all")
    if names or not (each := several(options)):  # a name belongs to one cluster
        _restart(options, names or (), pending=pending, dry_run=dry_run, yes=yes)
        return

    def way_on(clusters: Sequence[str]) -> str:
        rest = dataclasses.replace(options, cluster=",".join(clusters))
        return f"continue with `{command_for(['--pending'] if pending else [], rest)}`"

    change = Change(
        lambda one: _plan(one, pending=pending),
        lambda one: _restart(one, (), pending=pending, dry_run=False, yes=True),
        f"Restart mysqld in {len(each)} clusters?",
        stops_at_failure=True,
        plan_seconds=Patience(COMMAND_SECONDS),
        skips_unplanned=True,
        way_on=way_on,
    )
    change_in_turn(each, change, dry_run=dry_run, yes=yes)


def _plan(options: Options, *, pending: bool) -> Plan:
    cluster = open_cluster(options)
    require_administrator(cluster.inventory)
    rolling = RollingRestart(cluster, lambda _: None, timeout=options.timeout)
    steps = rolling.prepare((), lambda _: None, only_pending=pending)
    return Plan(plan_of(steps), _doubts(rolling), if_idle=lambda: _say_idle(rolling, options))


def _doubts(rolling: RollingRestart) -> list[str]:
    text = "has not told whether a setting waits for a restart there. See `raftctl status`"
    return [f"{name} {text}" for name in rolling.pending_unknown]


def _unknown_value(rolling: RollingRestart) -> dict[str, list[str]]:
    return {"pending_unknown": rolling.pending_unknown} if rolling.pending_unknown else {}


def _say_idle(rolling: RollingRestart, options: Options) -> None:
    where = " on the other members" if rolling.pending_unknown else ""
    value: dict[str, object] = {
        "restarted": [],
        "primary": rolling.primary,
        "before": rolling.primary,
        "seconds": 0.0,
        "plan": [],
    }
    result(
        [f"nothing to do: no setting waits for a restart{where}"], {**value, **_unknown_value(rolling)}, options.output
    )


def _restart(options: Options, names: Sequence[str], *, pending: bool, dry_run: bool, yes: bool) -> None:
    cluster = open_cluster(options)
    require_administrator(cluster.inventory)
    with operation(cluster.inventory, "restart", dry_run=dry_run) as runner:
        rolling = RollingRestart(cluster, runner.progress, timeout=options.timeout)
        with shown(lines=False) as progress:
            steps = rolling.prepare(names, progress, only_pending=pending)
        for text in _doubts(rolling):
            warn(text)
        unknown = _unknown_value(rolling)
        if not steps:
            _say_idle(rolling, options)
            return
        if dry_run:
            show_plan(plan_of(steps), options.output, **unknown)
            return
        question = f"Restart mysqld on {', '.join(rolling.left)}?"
        if not approved(question, plan_of(steps), options.output, yes=yes):
            return
        for caution in rolling.warnings if yes else ():  # --yes shows no plan
            warn(caution)
        # Its switchover counts as a person's, so the leader does not switch back before the end.
        returns = rolling.primary in rolling.left and switches_back(cluster, options)
        began, before = time.monotonic(), rolling.primary
        try:
            with shown() as progress:
                runner.run(steps, progress)
            if returns:
                prefer_again(cluster, options)
        except KeyboardInterrupt:
            interrupted = RaftctlError("interrupted; a restart or switchover that has begun goes on")
            _add_way_on(interrupted, rolling, options, returns=returns)
            raise interrupted from None
        except RaftctlError as error:
            _add_way_on(error, rolling, options, returns=returns)
            raise
    seconds, primary = time.monotonic() - began, rolling.primary
    role = "is still the primary" if primary == before else "is now the primary"
    text = f"restarted mysqld on {', '.join(rolling.done)} in {seconds:.0f} s; {primary} {role} of {cluster.name}"
    value = {"restarted": rolling.done, "primary": primary, "before": before, "seconds": round(seconds, 3)}
    if rolling.skipped:
        text += f"; left out: {', '.join(rolling.skipped)}"
        value["skipped"] = rolling.skipped
    result([text], value | unknown, options.output)


def _add_way_on(error: RaftctlError, rolling: RollingRestart, options: Options, *, returns: bool) -> None:
    """Add to `error` how far the run has come, and how to continue."""
    error.add_note(f"restarted: {', '.join(rolling.done) or 'none'}; left: {', '.join(rolling.left) or 'none'}")
    advice = [error.hint or "see `raftctl status`"]
    if not (isinstance(error, RefusedError) and error.reason == "setting-not-applied"):  # its own hint says how
        way_on = f"Then continue with `{command_for(rolling.left, options)}`"
        advice.append(way_on if rolling.left else "No restart is left to do")
    if returns:
        advice.append("Afterwards set failover.prefer_zone again, or the primary may stay outside that zone")
    error.hint = ". ".join(advice)


def command_for(names: Sequence[str], options: Options) -> str:
    """Return the command that restarts these members of the same cluster."""
    given = {"-i": options.inventory, "-c": options.cluster, "--via": options.via is not Via.AUTO and options.via}
    flags = [word for flag, value in given.items() if value for word in (flag, str(value))]
    return shlex.join(["raftctl", *flags, "restart", *names])
