"""Show the plan and ask for confirmation, for all commands that change something."""

from __future__ import annotations

import re
import sys
from collections.abc import Sequence
from typing import Annotated

import typer

from raftctl.advice import Advice
from raftctl.cli.app import Output
from raftctl.cli.views import render
from raftctl.cli.views.progress import shown
from raftctl.errors import RaftctlError, UsageError
lazy from raftctl.runner.steps import Runner, Step, plan_of

DryRun = Annotated[bool, typer.Option("--dry-run", help="Print the plan and change nothing.")]
Yes = Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation.")]


def show_plan(lines: Sequence[str], output: Output, **fields: object) -> None:
    """Print the plan on stdout, as the result of a `--dry-run`. A document also gets `fields`."""
    if output is Output.TABLE:
        say_plan(lines, output)
    else:
        render.emit({"plan": list(lines), **fields}, output)


def say_plan(lines: Sequence[str], output: Output) -> None:
    """Print the plan as a numbered list. With JSON or YAML output, print it on stderr."""
    for number, text in enumerate(lines, start=1):
        render.line(Advice(f"{number}. ", text), file=sys.stdout if output is Output.TABLE else sys.stderr)


def approved(question: str, plan: Sequence[str], output: Output, *, dry_run: bool = False, yes: bool) -> bool:
    """Show the plan and ask the user to confirm it. `yes` skips both steps. A dry run shows it and returns False.

    Raises UsageError if there is no terminal. Raises RaftctlError if the user answers no."""
    if dry_run:
        show_plan(plan, output)
        return False
    if yes:
        return True
    say_plan(plan, output)
    if not sys.stdin.isatty():
        raise UsageError("cannot ask for confirmation: there is no terminal", hint="use --yes to confirm the change")
    if not typer.confirm(question, err=True):
        raise RaftctlError("not confirmed: nothing was changed")
    return True


def run_approved(
    runner: Runner, question: str, steps: Sequence[Step], output: Output, *, dry_run: bool, yes: bool
) -> bool:
    """Run the steps if their plan is `approved`, and return whether it was."""
    if not approved(question, plan_of(steps), output, dry_run=dry_run, yes=yes):
        return False
    with shown() as progress:
        runner.run(steps, progress)
    return True


def warn(text: str) -> None:
    render.line(text, "yellow", label="warning: ", file=sys.stderr)


def require_a_name(target: str | None) -> None:
    """Raise UsageError for an empty `--to`: probably an empty variable in a script."""
    if target is not None and not target.strip():
        raise UsageError("--to is empty", hint="give a member's name, or omit --to to let raftctl choose the best one")


def parse_settings(texts: Sequence[str]) -> dict[str, str]:
    """Parse `key=value` texts with dotted keys. Raises UsageError."""
    settings = {}
    for text in texts:
        key, equals, value = text.partition("=")
        if not equals or not all(key.split(".")):
            raise UsageError(f"{text!r} does not have the form key=value", hint="for example failover.cooldown=5s")
        if key.startswith("mysqld."):  # as in my.cnf, the value may be empty or in quotes
            value = re.sub(r"""^(['"])(.*)\1$""", r"\2", value.strip())
        elif not value.strip():
            raise UsageError(f"{text} has no value", hint="for example failover.cooldown=5s")
        settings[key] = value
    return settings
