"""Write the man page and the shells' completion into a directory.

It runs with the locked Python and libraries, so that the scripts fit the bundle's version of typer."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import typer
from typer._completion_shared import get_completion_script

from raftctl import __version__
from raftctl.cli.app import COMMON
from raftctl.cli.main import app

_SEE_ALSO: Final = """.SH SEE ALSO
The manual begins at
.IR /usr/share/raftctl/docs/index.md ,
and the playbooks are in
.IR /usr/share/raftctl/playbooks .
The tarball has both in
.IR lib/raftctl/share .
"""


def man_page() -> str:
    root: Any = typer.main.get_command(app)
    context = root.context_class(root, info_name="raftctl", **root.context_settings)
    lines = [f'.TH RAFTCTL 1 "" "raftctl {__version__}"', ".nh", ".ad l"]
    lines += [".SH NAME", r"raftctl \- automatic failover for MySQL", ".SH SYNOPSIS", _usage(context)]
    lines += [".SH DESCRIPTION", *_description(root), ".SH OPTIONS", *_parameters(context, root.get_params(context))]
    return "\n".join([*lines, ".SH COMMANDS", *_commands(context), _SEE_ALSO])


def _commands(parent: Any) -> Iterator[str]:
    for name, command in getattr(parent.command, "commands", {}).items():
        if not command.hidden:
            context = command.context_class(command, info_name=name, parent=parent)
            yield from (".SS", _usage(context), *_description(command))
            yield from _parameters(context, [one for one in command.params if one.rich_help_panel != COMMON])
            yield from _commands(context)


def _usage(context: Any) -> str:
    return _text(" ".join([context.command_path, *context.command.collect_usage_pieces(context)]))


def _description(command: Any) -> Iterator[str]:
    for paragraph in inspect.cleandoc(command.help or "").split("\n\n"):
        lines = [_text(line) for line in paragraph.splitlines() if line.strip() != "\b"]
        yield from (".PP", ".nf", *lines, ".fi") if "\b" in paragraph else (".PP", *lines)


def _parameters(context: Any, parameters: list[Any]) -> Iterator[str]:
    for parameter in parameters:
        if record := parameter.get_help_record(context):
            yield from (".TP", rf"\fB{_text(record[0])}\fR", _text(" ".join(record[1].split())))


def _text(line: str) -> str:
    """Escape what roff would take for a request, or print as a character that no shell understands."""
    return r"\&" + line.translate(str.maketrans({"\\": r"\e", "-": r"\-", "'": r"\(aq", "`": r"\(ga", "~": r"\(ti"}))


def _completion(name: str) -> str:
    return get_completion_script(prog_name="raftctl", complete_var="_RAFTCTL_COMPLETE", shell=name) + "\n"


def main(share: Path) -> None:
    files = {
        "man/man1/raftctl.1": man_page(),
        "bash-completion/completions/raftctl": _completion("bash"),
        "fish/vendor_completions.d/raftctl.fish": _completion("fish"),
        # zsh loads this file at the first Tab, which must complete too.
        "zsh/site-functions/_raftctl": _completion("zsh") + "_raftctl_completion\n",
    }
    for name, text in files.items():
        (share / name).parent.mkdir(parents=True)
        (share / name).write_text(text, encoding="utf-8")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
