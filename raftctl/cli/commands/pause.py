"""`raftctl pause` and `raftctl resume`: stop and restart automatic failover."""

from __future__ import annotations

from typing import TYPE_CHECKING

from raftctl.cli.commands.maintenance import (
    DECISION_SECONDS,
    For,
    NeverAsks,
    Reason,
    Yes,
    confirm_rise,
    seconds_of,
    version_steps,
)
from raftctl.cli.confirmation import DryRun, show_plan
from raftctl.cli.options import Options, with_options
from raftctl.cli.views.render import result

if TYPE_CHECKING:
    from raftctl.status.model import ClusterStatus


@with_options
def pause(
    options: Options, duration: For = None, reason: Reason = "", dry_run: DryRun = False, yes: Yes = False
) -> None:
    """Stop automatic failover, for a time or until `resume`.

    Use it for maintenance. It affects the whole cluster. Manual switchover and failover still work. Run it again to
    change the end.

    Example: raftctl pause --for 2h --reason "new switch"
    """
    _change(options, paused=True, seconds=seconds_of(duration), reason=reason, dry_run=dry_run, yes=yes)


@with_options
def resume(options: Options, dry_run: DryRun = False, yes: NeverAsks = False) -> None:
    """Allow automatic failover again after `raftctl pause`.

    Example: raftctl resume
    """
    _change(options, paused=False, seconds=0.0, reason="", dry_run=dry_run, yes=yes)


def _change(options: Options, *, paused: bool, seconds: float, reason: str, dry_run: bool, yes: bool) -> None:
    from raftctl.client.cluster import open_cluster, requester
    from raftctl.cluster.request_bodies import PauseRequest
    from raftctl.inventory.fields import format_duration

    cluster = open_cluster(options)
    now = cluster.require_quorum(options.timeout)
    length, rise = (f" for {format_duration(seconds)}", version_steps(now)) if seconds else ("", [])
    done = f"automatic failover of {cluster.name} is {'paused' if paused else 'not paused'}{length}"
    changes = now.paused != paused or bool(seconds or (now.pause and now.pause.until))
    if dry_run:
        step = f"{'pause' if paused else 'resume'} automatic failover of {cluster.name}{length}"
        show_plan([step, *rise] if changes else [f"nothing to do: {done}{_since(now)}"], options.output)
        return
    if changes:
        confirm_rise(rise, options.output, yes=yes)
        body = PauseRequest(by=requester(), reason=reason, seconds=seconds or None)
        cluster.post(now, "/v1/pause" if paused else "/v1/resume", body, options.timeout or DECISION_SECONDS)
    result([done + ("" if changes else _since(now))], {"paused": paused, "changed": changes}, options.output)


def _since(now: ClusterStatus) -> str:
    return f" already, by {now.pause.by}: {now.pause.reason or 'no reason given'}" if now.pause else ""
