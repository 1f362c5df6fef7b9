"""Planned maintenance: `raftctl pause` and `resume`, `raftctl member drain` and `undrain`."""

from __future__ import annotations

import dataclasses
from typing import Annotated

import typer

from raftctl.cli.confirmation import DryRun, show_plan
from raftctl.cli.fleet import several
from raftctl.cli.fleet_changes import Change, Plan, change_in_turn
from raftctl.cli.options import Options, members, with_options
from raftctl.cli.views.render import result
from raftctl.errors import RaftctlError, UsageError
from raftctl.waiting import Deadline
lazy from raftctl.client.wording import drain_text
lazy from raftctl.cluster.request_bodies import DrainRequest, PauseRequest, UndrainRequest
lazy from raftctl.cluster.rules.maintenance import SECONDS_MAX
lazy from raftctl.durations import format_duration, parse_duration
lazy from raftctl.operations.requests import MemberRequest, Request
lazy from raftctl.status.model import ClusterStatus, MemberRow

For = Annotated[
    str | None, typer.Option("--for", metavar="DURATION", help="End by itself after this time, such as 90m or 2h.")
]
Reason = Annotated[str, typer.Option("--reason", metavar="TEXT", help="Reason, shown in status and history.")]
Yes = Annotated[bool, typer.Option("--yes", "-y", help="Do not ask before a change of several clusters.")]
NeverAsks = Annotated[bool, typer.Option("--yes", "-y", hidden=True)]  # accepted for consistency
Name = Annotated[str, typer.Argument(metavar="NAME", autocompletion=members, help="The member, as in the inventory.")]


def _seconds_of(duration: str | None) -> float:
    """Return the seconds of `--for`, 0 without it. Raises UsageError."""
    if duration is None:
        return 0.0
    hint = "give a number with s, m or h, such as --for 90m or --for 48h. Without --for, there is no end"
    try:
        seconds = parse_duration(duration)
    except ValueError as error:
        raise UsageError(f"--for: {error}", hint=hint) from None
    if not 0 < seconds <= SECONDS_MAX:
        raise UsageError(f"--for {duration} is not between 0 and one year", hint=hint)
    return seconds


@with_options
def drain(
    options: Options,
    name: Name,
    duration: For = None,
    reason: Reason = "",
    dry_run: DryRun = False,
    yes: NeverAsks = False,  # noqa: ARG001
) -> None:
    """Take a replica out of service for a backup or other work.

    It gets no reads, and is promoted only if no other member can be. raftctl does not start its applier if you stop
    it. The command refuses if writes would stop without this member. Run it again to change the end.

    Example: raftctl member drain db3 --for 2h
    """
    request = MemberRequest.open(
        options, "drain", DrainRequest(name=name, seconds=_seconds_of(duration), reason=reason)
    )
    name, plan = request.name, request.plan()
    if dry_run:
        show_plan(plan, options.output)
        return
    row = _carry_out(request)
    _report(options, row, "drain", drain_text(row) if row.drained_until else f"the drain of {name} has ended already")


@with_options
def undrain(options: Options, name: Name, dry_run: DryRun = False, yes: NeverAsks = False) -> None:  # noqa: ARG001
    """End a drain: the member gets reads, and its applier is started.

    Example: raftctl member undrain db3
    """
    request = MemberRequest.open(options, "undrain", UndrainRequest(name=name))
    if dry_run:
        show_plan(request.plan(), options.output)
    else:
        _report(options, _carry_out(request), "undrain", f"{request.name} is not drained")


def _carry_out(request: MemberRequest) -> MemberRow:
    """Wait until the member's own controller knows the change: a backup tool may stop the applier right afterwards."""
    request.send()
    for _ in Deadline(request.seconds).tries():
        row = next((row for row in request.cluster.status(request.seconds).members if row.name == request.name), None)
        if row is not None and (row.raft.applied_index is None or row.raft.applied_index >= request.index):
            return row
    text = f"the change is decided, but {request.name}'s controller has not learned of it"
    raise RaftctlError(text, hint="see `raftctl status`")


def _report(options: Options, row: MemberRow, change: str, text: str) -> None:
    value = {"member": row.name, "change": change, "done": True, "text": text, "drained_until": row.drained_until}
    result([text], value, options.output)


@with_options
def pause(
    options: Options, duration: For = None, reason: Reason = "", dry_run: DryRun = False, yes: Yes = False
) -> None:
    """Stop automatic failover, for a time or until `resume`.

    Use it for maintenance. It affects the whole cluster. Manual switchover and failover still work. Run it again to
    change the end. With a list or pattern in `-c`, it pauses those clusters in turn, and goes on after a failure.

    Example: raftctl pause --for 2h --reason "new switch"
    """
    _change(options, _Pausing(paused=True, seconds=_seconds_of(duration), reason=reason, yes=yes), dry_run=dry_run)


@with_options
def resume(options: Options, dry_run: DryRun = False, yes: NeverAsks = False) -> None:
    """Allow automatic failover again after a pause.

    With a list or pattern in `-c`, it resumes those clusters in turn, and goes on after a failure.

    Example: raftctl resume
    """
    _change(options, _Pausing(paused=False, seconds=0.0, reason="", yes=yes), dry_run=dry_run)


def _change(options: Options, pausing: _Pausing, *, dry_run: bool) -> None:
    if each := several(options):
        change = Change(lambda one: Plan(pausing.steps(pausing.open(one))), pausing.carry_out)
        change_in_turn(each, change, dry_run=dry_run, yes=pausing.yes)
    elif dry_run:
        request = pausing.open(options)
        nothing = f"nothing to do: {pausing.outcome(request)}{_since(request.before)}"
        show_plan(pausing.steps(request) or [nothing], options.output)
    else:
        pausing.carry_out(options)


@dataclasses.dataclass(frozen=True)
class _Pausing:
    """A pause or its end. `seconds` is 0 without `--for`."""

    paused: bool
    seconds: float
    reason: str
    yes: bool

    def open(self, options: Options) -> Request:
        body = PauseRequest(reason=self.reason, seconds=self.seconds or None)
        return Request.open(options, "pause" if self.paused else "resume", body)

    def steps(self, request: Request) -> list[str]:
        """Return nothing if the cluster is as wanted."""
        now = request.before
        if now.paused == self.paused and not self.seconds and not (now.pause and now.pause.until):
            return []
        return [f"{request.kind} automatic failover of {request.cluster.name}{self._length()}"]

    def outcome(self, request: Request) -> str:
        state = "paused" if self.paused else "not paused"
        return f"automatic failover of {request.cluster.name} is {state}{self._length()}"

    def carry_out(self, options: Options) -> None:
        request = self.open(options)
        if changes := bool(self.steps(request)):
            request.send()
        text = self.outcome(request) + ("" if changes else _since(request.before))
        result([text], {"paused": self.paused, "changed": changes}, options.output)

    def _length(self) -> str:
        return f" for {format_duration(self.seconds)}" if self.seconds else ""


def _since(now: ClusterStatus) -> str:
    return f" already, by {now.pause.by}: {now.pause.reason or 'no reason given'}" if now.pause else ""
