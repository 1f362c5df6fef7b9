"""`raftctl switchover` and `raftctl failover`."""

from __future__ import annotations

import sys
import time
from typing import TYPE_CHECKING, Annotated

import typer

from raftctl.cli.app import Output
from raftctl.cli.commands.history import why_given_up
from raftctl.cli.confirmation import DryRun, Yes, approved, require_a_name
from raftctl.cli.options import Options, members, with_options
from raftctl.cli.views.progress import shown
from raftctl.cli.views.render import line, result
from raftctl.errors import NoQuorumError, RaftctlError, RefusedError

if TYPE_CHECKING:
    from raftctl.client.cluster import Cluster
    from raftctl.cluster.facts import MemberFacts
    from raftctl.cluster.request_bodies import FailoverRequest, SwitchoverRequest
    from raftctl.cluster.state import ClusterState, Member
    from raftctl.status.model import ClusterStatus

CHANGE_SECONDS = 60.0  # for the whole change, unless --timeout says otherwise
POLL_SECONDS = 0.1  # most changes finish within this time; faster polling would take CPU time from the change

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
    _change(options, "switchover", to, dry_run=dry_run, yes=yes)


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
    _change(options, "failover", to, dry_run=dry_run, yes=yes, accepts_loss=accept_data_loss)


def _change(
    options: Options, kind: str, to: str | None, *, dry_run: bool, yes: bool, accepts_loss: bool = False
) -> None:
    from raftctl.client.cluster import open_cluster, requester
    from raftctl.cluster.request_bodies import FailoverRequest, SwitchoverRequest

    require_a_name(to)
    cluster = open_cluster(options)
    timeout = options.timeout or CHANGE_SECONDS
    before = cluster.require_quorum(options.timeout)
    to = to and cluster.inventory.full_name(to, (row.name for row in before.members))
    body: SwitchoverRequest | FailoverRequest = SwitchoverRequest(target=to, by=requester())
    if kind == "failover":
        body = FailoverRequest(target=to, accept_data_loss=accepts_loss, by=body.by)
    plan = cluster.post(before, f"/v1/{kind}?dry_run=1", body, timeout)
    if kind == "switchover" and "before_switchover" in cluster.inventory.hooks and not plan.get("hook_seconds"):
        text = "the leader does not have hooks.before_switchover, so it will not run: run `raftctl bootstrap` first"
        line(text, "yellow", label="warning: ", file=sys.stderr)
    question = f"Carry out this {kind} of {cluster.name}?"
    if not approved(question, plan.get("plan", []), options.output, dry_run=dry_run, yes=yes):
        return
    if kind == "switchover":  # name the target: a request that arrives twice must not change the primary twice
        body = SwitchoverRequest(target=to or plan.get("target"), by=body.by)
    began, hook_seconds = time.monotonic(), float(plan.get("hook_seconds", 0))
    with shown(lines=False) as progress:
        progress(f"{kind} of {cluster.name} is running")
        after = carry_out(cluster, before, kind, body, timeout=timeout, hook_seconds=hook_seconds, to=to)
    _report(options.output, before, after, time.monotonic() - began)


def carry_out(
    cluster: Cluster,
    before: ClusterStatus,
    kind: str,
    body: SwitchoverRequest | FailoverRequest,
    *,
    timeout: float,
    hook_seconds: float,
    to: str | None = None,
) -> ClusterState:
    """Request the change, and return the state once another primary accepts writes. Raises RaftctlError.

    `to`: the only member that counts as a success."""
    began = time.monotonic()
    index = int(cluster.post(before, f"/v1/{kind}", body, timeout + hook_seconds).get("index", 0))
    after = _wait(cluster, before, index, (time.monotonic() if hook_seconds else began) + timeout)
    if after is None:
        raise RaftctlError(
            f"the {kind} of {cluster.name} has not finished after {timeout:g} s; it continues in the background",
            hint="follow it with `raftctl status --watch` and `raftctl history`",
        )
    seconds = time.monotonic() - began
    may_stay = getattr(body, "accept_data_loss", False)  # the primary that has lost writes may still be the best
    if (after.primary == before.primary and not may_stay) or (to and after.primary != to):
        what = f"{kind} to {body.target}" if body.target else kind
        raise RefusedError(
            f"the {what} failed: after {seconds:.2f} s, the primary is {after.primary}",
            causes=_why(cluster, index),
            reason="not-achieved",
            hint="see `raftctl history` and `raftctl status`",
        )
    return after


def _wait(cluster: Cluster, before: ClusterStatus, index: int, deadline: float) -> ClusterState | None:
    """Wait until the failover or switchover has failed or the new primary is writable, and return the cluster state.

    `index`: the Raft log entry that started it. Returns None if the `deadline` passes first."""
    from raftctl.client.api import CallError
    from raftctl.cluster.state import Phase

    members = cluster.in_order(before)
    order = list(members.values())
    while (left := deadline - time.monotonic()) > 0:
        time.sleep(POLL_SECONDS)
        try:
            facts = cluster.ask(order[0], min(left, 1.0))
        except CallError:  # this may be the failed primary: ask another member
            order.append(order.pop(0))
        else:
            state = facts.state
            if facts.raft.applied_index < index or state.phase is not Phase.STEADY:
                continue
            if state.primary == before.primary or _is_writable(cluster, members.get(state.primary), facts, left):
                return state
    return None


def _is_writable(cluster: Cluster, primary: Member | None, told: MemberFacts, seconds: float) -> bool:
    """Whether the primary that `told` names accepts writes. One that cannot apply its relay log stays read-only."""
    from raftctl.client.api import CallError
    from raftctl.cluster.facts import MySQLState

    if primary is None:  # it was added after the change began
        return True
    if told.node != told.state.primary:
        try:
            told = cluster.ask(primary, min(seconds, 1.0))
        except CallError:  # perhaps only this host cannot reach it
            return told.state.primary in told.connected
    mysql, seen = told.report.mysql, told.report.observation
    return mysql is not None and mysql.state is MySQLState.PRIMARY and seen is not None and seen.writable


def _why(cluster: Cluster, index: int) -> list[str]:
    """Explain why the requested member did not become the primary."""
    try:
        return [why_given_up(cluster, index) or "raftctl chose another member"]
    except NoQuorumError as error:
        return [f"the reason is unknown, because raftctl {error.what}", *error.causes]


def _report(output: Output, before: ClusterStatus, after: ClusterState, seconds: float) -> None:
    text = f"{after.primary} is now the primary of {after.cluster} (epoch {after.epoch}, {seconds:.2f} s)"
    value = {"primary": after.primary, "before": before.primary, "epoch": after.epoch, "seconds": round(seconds, 3)}
    result([text], value, output)
