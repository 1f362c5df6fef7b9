"""`raftctl rotate`: replace certificates and passwords while the cluster runs."""

from __future__ import annotations

from typing import Annotated

import typer

from raftctl.cli.app import App
from raftctl.cli.confirmation import DryRun, Yes, run_approved, warn
from raftctl.cli.options import Options, with_options
from raftctl.cli.views.render import result
from raftctl.errors import RaftctlError
lazy from raftctl.client.lookup import managed_cluster
lazy from raftctl.inventory.model import ClusterInventory
lazy from raftctl.operations import certificate_rotation as rotation
lazy from raftctl.operations.access import voiding_steps
lazy from raftctl.operations.password_rotation import TIMEOUT_SECONDS, rotate_passwords
lazy from raftctl.runner.steps import Runner, Step, operation

app = App(help="Replace raftctl's own certificates and passwords.\n\nExample: raftctl rotate passwords --dry-run")

Authority = Annotated[
    bool,
    typer.Option(
        "--authority",
        help="Also replace the CA. All old certificates become invalid. Copy the new ca.crt to HAProxy afterwards.",
    ),
]


@app.command()
@with_options
def certificates(options: Options, authority: Authority = False, dry_run: DryRun = False, yes: Yes = False) -> None:
    """Replace raftctl's own TLS certificates.

    Replaces them on all hosts and on this machine. MySQL's certificates do not change. Nothing restarts. If
    interrupted, run it again. The credentials of viewers and operators stay valid, except with --authority.

    Example: raftctl rotate certificates --dry-run
    """
    cluster = managed_cluster(options)
    question = f"Replace the certificates of {cluster.name}?"
    with operation(cluster, "rotate certificates", dry_run=dry_run) as runner:
        new_authority = authority or rotation.is_unfinished(cluster.credentials)
        steps = rotation.rotate_certificates(cluster, options.timeout or rotation.TIMEOUT_SECONDS, authority=authority)
        voided = voiding_steps(cluster) if new_authority else []
        steps = [*steps, Step(lambda: None, plan=voided)]
        if not _run(runner, question, steps, options, dry_run=dry_run, yes=yes):
            return
    for text in voided:
        warn(text)
    _report(options, cluster, "certificates", ", and its ca.crt to HAProxy and Prometheus" if new_authority else "")


@app.command()
@with_options
def passwords(options: Options, dry_run: DryRun = False, yes: Yes = False) -> None:
    """Replace the passwords of raftctl's own MySQL accounts.

    The passwords of your own accounts do not change. Nothing restarts. If interrupted, run it again.

    Example: raftctl rotate passwords --dry-run
    """
    cluster = managed_cluster(options)
    question = f"Replace the passwords of {cluster.name}?"
    with operation(cluster, "rotate passwords", dry_run=dry_run) as runner:
        steps = rotate_passwords(cluster, runner.progress, options.timeout or TIMEOUT_SECONDS)
        if _run(runner, question, steps, options, dry_run=dry_run, yes=yes):
            _report(options, cluster, "passwords")


def _run(runner: Runner, question: str, steps: list[Step], options: Options, *, dry_run: bool, yes: bool) -> bool:
    """A rotation that stops half way leaves both secrets valid, and goes on where it has stopped."""
    try:
        return run_approved(runner, question, steps, options.output, dry_run=dry_run, yes=yes)
    except RaftctlError as error:
        error.hint = error.hint or "see `raftctl status`, remove the cause, and run the same command again"
        raise


def _report(options: Options, cluster: ClusterInventory, what: str, also: str = "") -> None:
    copy = f"copy {cluster.credentials} to the other machines where you run raftctl{also}"
    text = f"replaced the {what} of {cluster.name}; {copy}"
    result([text], {"done": True, "text": text}, options.output)
