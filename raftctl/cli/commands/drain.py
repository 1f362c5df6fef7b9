"""`raftctl member drain` and `undrain`: maintenance on one member."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, Annotated

import typer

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
from raftctl.cli.completion import members
from raftctl.cli.confirmation import DryRun, show_plan
from raftctl.cli.options import Options, with_options
from raftctl.cli.views.render import result
from raftctl.errors import RaftctlError

if TYPE_CHECKING:
    from raftctl.client.cluster import Cluster
    from raftctl.status.model import MemberRow

POLL_SECONDS = 0.1

Name = Annotated[str, typer.Argument(metavar="NAME", autocompletion=members, help="The member, as in the inventory.")]


@with_options
def drain(
    options: Options, name: Name, duration: For = None, reason: Reason = "", dry_run: DryRun = False, yes: Yes = False
) -> None:
    """Take a replica out of service for a backup or other work.

    It gets no reads, and is promoted only if no other member can be. raftctl does not start its applier if you stop
    it. The command refuses if writes would stop without this member. Run it again to change the end.

    Example: raftctl member drain db3 --for 2h
    """
    from raftctl.client.cluster import open_cluster, requester
    from raftctl.client.wording import drain_text
    from raftctl.cluster.request_bodies import DrainRequest

    seconds, timeout = seconds_of(duration), options.timeout or DECISION_SECONDS
    cluster = open_cluster(options)
    now = cluster.require_quorum(options.timeout)
    name = cluster.inventory.full_name(name, (row.name for row in now.members))
    body, rise = DrainRequest(name=name, seconds=seconds, reason=reason, by=requester()), version_steps(now)
    plan = [*cluster.post(now, "/v1/members/drain?dry_run=1", body, timeout)["plan"], *rise]
    if dry_run:
        show_plan(plan, options.output)
        return
    confirm_rise(rise, options.output, yes=yes)
    row = _once_known(cluster, name, cluster.post(now, "/v1/members/drain", body, timeout)["index"], timeout)
    _report(options, row, "drain", drain_text(row) if row.drained_until else f"the drain of {name} has ended already")


@with_options
def undrain(options: Options, name: Name, dry_run: DryRun = False, yes: NeverAsks = False) -> None:  # noqa: ARG001
    """End a drain: the member gets reads, and its applier is started.

    Example: raftctl member undrain db3
    """
    from raftctl.client.cluster import open_cluster, requester
    from raftctl.cluster.request_bodies import UndrainRequest

    timeout, cluster = options.timeout or DECISION_SECONDS, open_cluster(options)
    now = cluster.require_quorum(options.timeout)
    name = cluster.inventory.full_name(name, (row.name for row in now.members))
    path, body = "/v1/members/undrain", UndrainRequest(name=name, by=requester())
    version_steps(now)  # refuses if the leader may be too old to know the path
    if dry_run:
        show_plan(cluster.post(now, f"{path}?dry_run=1", body, timeout)["plan"], options.output)
        return
    row = _once_known(cluster, name, cluster.post(now, path, body, timeout)["index"], timeout)
    _report(options, row, "undrain", f"{name} is not drained")


def _once_known(cluster: Cluster, name: str, index: int, seconds: float) -> MemberRow:
    """Wait until the member's own controller knows the change: a backup tool may stop the applier right afterwards."""
    deadline = time.monotonic() + seconds
    while True:
        row = next((row for row in cluster.status(seconds).members if row.name == name), None)
        if row is not None and (row.raft.applied_index is None or row.raft.applied_index >= index):
            return row
        if time.monotonic() >= deadline:
            text = f"the change is decided, but {name}'s controller has not learned of it"
            raise RaftctlError(text, hint="see `raftctl status`")
        time.sleep(POLL_SECONDS)


def _report(options: Options, row: MemberRow, change: str, text: str) -> None:
    value = {"member": row.name, "change": change, "done": True, "text": text, "drained_until": row.drained_until}
    result([text], value, options.output)
