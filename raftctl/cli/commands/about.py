"""`raftctl help` and `raftctl version`. They need neither an inventory nor a credential."""

from __future__ import annotations

from typing import Annotated

import typer

from raftctl import __version__
from raftctl.cli.app import help_page
from raftctl.cli.options import Options, with_options
from raftctl.cli.views.render import result

VERSION_LINE = f"raftctl {__version__}"

Words = Annotated[
    list[str] | None, typer.Argument(metavar="COMMAND...", help="The command to explain [default: list them all].")
]


@with_options
def help_(_: Options, ctx: typer.Context, words: Words = None) -> None:
    """Show the help of raftctl or of a command.

    Example: raftctl help member add
    """
    typer.echo(help_page(ctx.find_root(), words or []))


@with_options
def version(options: Options) -> None:
    """Print the version of this program.

    Example: raftctl version -o json
    """
    result([VERSION_LINE], {"version": __version__}, options.output)
