"""`raftctl rotate`: replace certificates and passwords while the cluster runs."""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import TYPE_CHECKING, Annotated

import typer

from raftctl.cli.app import App
from raftctl.cli.changes import DryRun, Yes, approve, show_plan
from raftctl.cli.options import Options, with_options
from raftctl.cli.progress import shown
from raftctl.cli.render import result

if TYPE_CHECKING:
    from raftctl.inventory.model import ClusterInventory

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
    interrupted, run it again.

    Example: raftctl rotate certificates --dry-run
    """
    from raftctl.operations import certificate_rotation

    plan = functools.partial(certificate_rotation.plan_certificates, authority=authority)
    carry_out = functools.partial(certificate_rotation.rotate_certificates, authority=authority)

    def also(cluster: ClusterInventory) -> str:
        new_authority = authority or certificate_rotation.is_unfinished(cluster.credentials)
        return ", and its ca.crt to HAProxy and Prometheus" if new_authority else ""

    _rotate(
        options,
        "certificates",
        plan,
        carry_out,
        certificate_rotation.TIMEOUT_SECONDS,
        dry_run=dry_run,
        yes=yes,
        also=also,
    )


@app.command()
@with_options
def passwords(options: Options, dry_run: DryRun = False, yes: Yes = False) -> None:
    """Replace the passwords of raftctl's own MySQL accounts.

    The passwords of your own accounts do not change. Nothing restarts. If interrupted, run it again.

    Example: raftctl rotate passwords --dry-run
    """
    from raftctl.operations.password_rotation import TIMEOUT_SECONDS, plan_passwords, rotate_passwords

    _rotate(options, "passwords", plan_passwords, rotate_passwords, TIMEOUT_SECONDS, dry_run=dry_run, yes=yes)


def _rotate(
    options: Options,
    what: str,
    plan: Callable[[ClusterInventory], list[str]],
    carry_out: Callable[..., None],
    seconds: float,
    *,
    dry_run: bool,
    yes: bool,
    also: Callable[[ClusterInventory], str] = lambda _: "",
) -> None:
    from raftctl.client.lookup import managed_cluster

    cluster = managed_cluster(options)
    steps = plan(cluster)
    if dry_run:
        show_plan(steps, options.output)
        return
    approve(f"Replace the {what} of {cluster.name}?", yes=yes, plan=steps, output=options.output)
    copy = f"copy {cluster.credentials} to the other machines where you run raftctl{also(cluster)}"
    with shown() as progress:
        carry_out(cluster, progress=lambda step: progress(step, None), timeout=options.timeout or seconds)
    text = f"replaced the {what} of {cluster.name}; {copy}"
    result([text], {"done": True, "text": text}, options.output)
