"""What the last release offered, and today's raftctl no longer does. Empty this list when you record a release.

Each key is a name as the changelog writes it, beside its replacement. Its value has the lines of the record that go."""

from __future__ import annotations

from tests.compatibility.recorded import lines
from tests.support.releases import LAST_RELEASE


def _controller_command(name: str, *flags: str, arguments: int = 0) -> tuple[str, ...]:
    command = f"raftctl controller {name}"
    return (
        f"command {command}",
        *(f"flag {command} {flag}" for flag in ("--config VALUE", *flags)),
        *(f"argument {command} {place + 1}" for place in range(arguments)),
    )


def _below(field: str) -> tuple[str, ...]:
    """Return the lines about this field of `GET /v1/member`, and about its parts."""
    recorded = lines(LAST_RELEASE, "surface") | lines(LAST_RELEASE, "answers")
    return tuple(
        line for line in recorded if line.startswith((f"answer /v1/member.{field}", f"GET /v1/member.{field}"))
    )


REMOVED = {
    "controller gate": _controller_command("gate"),
    "controller hand-over": _controller_command("hand-over", "--stop", "--timeout VALUE"),
    "controller guard": _controller_command("guard"),
    "controller go-on-alone": _controller_command("go-on-alone"),
    "controller begin-anew": _controller_command("begin-anew", arguments=2),
    "guard": tuple(f"argument raftctl sandbox {one} 3 = guard" for one in ("kill", "stop", "start", "freeze", "thaw")),
    "check -C LAG": ("flag raftctl check -C VALUE",),
    "sandbox start --ungated": ("flag raftctl sandbox start --ungated",),
    "sandbox up --base-image IMAGE": ("flag raftctl sandbox up --base-image VALUE",),
    "sandbox demo --directory DIR": ("flag raftctl sandbox demo --directory VALUE",),
    "mend": ("doctor.findings[].mend",),
    "guard_secrets": ("GET /v1/member.guard_secrets",),
    "report.mysql.stranded": ("GET /v1/member.report.mysql.stranded",),
    "state.floor": ("GET /v1/member.state.floor", "controller log-state.floor"),
    "state.roster": ("GET /v1/member.state.roster", "controller log-state.roster"),
    "group.waiting_commits": _below("report.mysql.observation.group.waiting_commits"),
    "group.waiting_probes": _below("report.mysql.observation.group.waiting_probes"),
    # No record shows these.
    "check -c CLUSTER": (),
    "gate-open": (),
    "?dry_run=true": (),
    "floor": (),
}
REMOVED_LINES = {line for group in REMOVED.values() for line in group}


def promised(name: str) -> set[str]:
    """Return the lines of the last release's record `name` that must still hold."""
    kept = lines(LAST_RELEASE, name) - REMOVED_LINES
    return {line for line in kept if line.removesuffix(" is required") not in REMOVED_LINES}
