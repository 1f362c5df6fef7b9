"""`raftctl pause` and `raftctl resume`: stop and restart automatic failover."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import typer

from raftctl.cli.changes import DryRun, show_plan
from raftctl.cli.options import Options, with_options
from raftctl.cli.render import result

if TYPE_CHECKING:
    from raftctl.cluster.status_model import ClusterStatus

DECISION_SECONDS = 10.0

Yes = Annotated[bool, typer.Option("--yes", "-y", hidden=True)]  # accepted for consistency; these commands never ask
Reason = Annotated[str, typer.Option("--reason", metavar="TEXT", help="Reason, shown in status and history.")]


@with_options
def pause(options: Options, reason: Reason = "", dry_run: DryRun = False, yes: Yes = False) -> None:  # noqa: ARG001
    """Stop automatic failover until `raftctl resume`.

    Use it for maintenance. It affects the whole cluster. Manual switchover and failover still work.

    Example: raftctl pause --reason "new switch"
    """
    _change(options, paused=True, reason=reason, dry_run=dry_run)


@with_options
def resume(options: Options, dry_run: DryRun = False, yes: Yes = False) -> None:  # noqa: ARG001
    """Allow automatic failover again after `raftctl pause`.

    Example: raftctl resume
    """
    _change(options, paused=False, reason="", dry_run=dry_run)


def _change(options: Options, *, paused: bool, reason: str, dry_run: bool) -> None:
    from raftctl.client.cluster import open_cluster, requester
    from raftctl.cluster.request_bodies import PauseRequest

    cluster = open_cluster(options)
    now = cluster.require_quorum(options.timeout)
    done = f"automatic failover of {cluster.name} is {'paused' if paused else 'not paused'}"
    if now.paused == paused:
        plan = [f"nothing to do: {done}{_since(now)}"]
    else:
        plan = [f"{'pause' if paused else 'resume'} automatic failover of {cluster.name}"]
    if dry_run:
        show_plan(plan, options.output)
        return
    if now.paused != paused:
        body = PauseRequest(by=requester(), reason=reason)
        timeout = options.timeout or DECISION_SECONDS
        cluster.post(now, "/v1/pause" if paused else "/v1/resume", body, timeout)
    text = done + (_since(now) if now.paused == paused else "")
    result([text], {"paused": paused, "changed": now.paused != paused}, options.output)


def _since(now: ClusterStatus) -> str:
    return f" already, by {now.pause.by}: {now.pause.reason or 'no reason given'}" if now.pause else ""
