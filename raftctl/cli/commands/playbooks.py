"""`raftctl playbooks`: say where the Ansible playbooks are."""

from __future__ import annotations

import typer

from raftctl.cli.app import Output
from raftctl.cli.options import Options, with_options
from raftctl.cli.shipped import SHARE
from raftctl.cli.views.render import emit
from raftctl.errors import UsageError


@with_options
def playbooks(options: Options) -> None:
    """Print the directory of the Ansible playbooks.

    Its README.md describes them. The docs and inventory.example.yaml are beside it.

    Example: raftctl playbooks
    """
    directory = (SHARE / "playbooks").resolve()
    if not directory.is_dir():
        raise UsageError(
            "this installation has no playbooks: `raftctl bootstrap` does not copy them to the hosts",
            hint="run this command on the machine where you ran `raftctl bootstrap`",
        )
    if options.output is Output.TABLE:
        typer.echo(directory)  # never wrapped: shells read it
    else:
        emit(
            {"directory": str(directory), "playbooks": sorted(p.name for p in directory.glob("*.yml"))}, options.output
        )
