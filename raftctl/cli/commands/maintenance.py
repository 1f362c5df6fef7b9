"""What `pause` and `member drain` share: their options, and the cluster version that they need."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Annotated

import typer

from raftctl.cli.confirmation import approved
from raftctl.cli.output import Output
from raftctl.cli.views import render
from raftctl.errors import RefusedError, UsageError

if TYPE_CHECKING:
    from raftctl.status.model import ClusterStatus

DECISION_SECONDS = 10.0

For = Annotated[
    str | None, typer.Option("--for", metavar="DURATION", help="End by itself after this time, such as 90m or 2h.")
]
Reason = Annotated[str, typer.Option("--reason", metavar="TEXT", help="Reason, shown in status and history.")]
Yes = Annotated[bool, typer.Option("--yes", "-y", help="Do not ask, even if the cluster version rises.")]
NeverAsks = Annotated[bool, typer.Option("--yes", "-y", hidden=True)]  # accepted for consistency


def seconds_of(duration: str | None) -> float:
    """Return the seconds of `--for`, 0 without it. Raises UsageError."""
    from raftctl.cluster.maintenance import SECONDS_MAX
    from raftctl.inventory.fields import parse_duration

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


def version_steps(now: ClusterStatus) -> list[str]:
    """Return a step for the plan if the cluster version must rise. Raises RefusedError if a member is too old."""
    from raftctl.cluster.state import FIRST_CLUSTER_VERSION, MAINTENANCE_VERSION
    from raftctl.cluster.versions import FIRST_RELEASE

    if (version := now.cluster_version or FIRST_CLUSTER_VERSION) >= MAINTENANCE_VERSION:
        return []
    if old := [row.name for row in now.members if row.raftctl_version == FIRST_RELEASE]:
        text = f"this needs cluster version {MAINTENANCE_VERSION}, but raftctl {FIRST_RELEASE} runs on {', '.join(old)}"
        raise RefusedError(text, reason="needs-upgrade", hint="upgrade all members with `raftctl bootstrap`")
    return [f"cluster version: {version} -> {MAINTENANCE_VERSION}. This ends the way back to raftctl {FIRST_RELEASE}"]


def confirm_rise(steps: list[str], output: Output, *, yes: bool) -> None:
    """Ask a person before the cluster version rises. A backup script goes on, with a warning."""
    if steps and sys.stdin.isatty() and not yes:
        approved("Raise the cluster version?", steps, output, yes=False)
    elif steps:
        render.line(steps[0], "yellow", label="warning: ", file=sys.stderr)
