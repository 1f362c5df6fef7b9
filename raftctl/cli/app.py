"""The layout of all `--help` pages. The common options get their own heading.

The pages wrap their text themselves, because click would break the commands in it."""

from __future__ import annotations

import copy
import enum
import inspect
import re
from collections.abc import Callable, Sequence
from typing import Any

import typer
import typer.core

from raftctl.advice import Advice, Verbatim
from raftctl.cli.views.advised import wrapped

COMMON = "Common options"
GIVEN_CLUSTERS = "raftctl.clusters"  # in a context's `meta`: each value of --cluster on the command line
_NAMES_COLUMNS_MAX = 30  # longer names of an option get a line of their own
_GAP = 2


def help_page(ctx: Any, words: Sequence[str]) -> str:
    """Return the help of the command that `words` name below `ctx`. An unknown name is a usage error."""
    for word in words:
        if word not in getattr(ctx.command, "commands", ()):
            ctx.fail(f"No such command {word!r}.")
        command = ctx.command.commands[word]
        ctx = command.context_class(command, info_name=word, parent=ctx, **command.context_settings)
    return str(ctx.get_help())


def _write_text(formatter: Any, text: str, lead: str) -> None:
    """Write a paragraph. Its first line begins with `lead`, and the others with as many blanks."""
    words, label, example = " ".join(text.split()).partition("Example: ")
    for line in wrapped(Advice(words, Verbatim(label + example)), formatter.width - len(lead)) or [""]:
        formatter.write(f"{lead}{line}".rstrip() + "\n")
        lead = " " * len(lead)


def _write_description(command: Any, formatter: Any) -> None:
    for paragraph in filter(None, inspect.cleandoc(command.help or "").split("\n\n")):
        formatter.write_paragraph()
        _write_text(formatter, paragraph, " " * _GAP)


def _write_rows(formatter: Any, rows: Sequence[tuple[str, str]]) -> None:
    column = min(max(len(names) for names, _ in rows), _NAMES_COLUMNS_MAX)
    for names, text in rows:
        is_long = len(names) > column
        if is_long:
            formatter.write(f"{' ' * _GAP}{names}\n")
        _write_text(formatter, text, f"{' ' * _GAP}{'' if is_long else names:{column + _GAP}}")


def _write_parameters(command: Any, ctx: Any, formatter: Any) -> None:
    sections: dict[str, list[tuple[str, str]]] = {"Arguments": [], "Options": [], COMMON: []}
    for parameter in command.get_params(ctx):
        record = parameter.get_help_record(ctx)
        if record is None:
            continue
        if parameter.param_type_name == "argument":
            sections["Arguments"].append((parameter.metavar, parameter.help or ""))
        else:
            names, text = record
            text = re.sub(r"; x>=\d+(?=])| \[x>=\d+]", "", " ".join(text.split()))  # remove click's note on the minimum
            text = re.sub(r"(?<!\.)\. (\[default: [^]]*])$", r" \1.", text)
            sections[getattr(parameter, "rich_help_panel", None) or "Options"].append((names, text))
    for title, rows in sections.items():
        if rows:
            with formatter.section(title):
                _write_rows(formatter, rows)


def _note_clusters(command: Any, ctx: Any, args: list[str]) -> None:
    """Record all values of --cluster among `args`. The parser itself keeps only the last one."""
    for option in (copy.copy(one) for one in command.params if "--cluster" in one.opts):
        parser, option.multiple = command.make_parser(ctx), True
        option.add_to_parser(parser, ctx)
        ctx.meta.setdefault(GIVEN_CLUSTERS, []).extend(parser.parse_args(list(args))[0].get(option.name) or ())


class Command(typer.core.TyperCommand):
    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        _note_clusters(self, ctx, args)
        return super().parse_args(ctx, args)

    def collect_usage_pieces(self, ctx: Any) -> list[str]:  # noqa: ARG002
        """Return `[OPTIONS] NAME...`, with optional arguments in brackets."""
        arguments = [p for p in self.params if p.param_type_name == "argument"]
        return ["[OPTIONS]", *(str(p.metavar) if p.required else f"[{p.metavar}]" for p in arguments)]

    def format_help_text(self, ctx: Any, formatter: Any) -> None:  # noqa: ARG002
        _write_description(self, formatter)

    def format_options(self, ctx: Any, formatter: Any) -> None:
        _write_parameters(self, ctx, formatter)


class Group(typer.core.TyperGroup):
    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Without a command, show the help and exit with the code for bad usage."""
        if not args and not ctx.resilient_parsing:
            typer.echo(ctx.get_help(), err=True)
            ctx.exit(2)
        _note_clusters(self, ctx, args)
        return super().parse_args(ctx, args)

    def resolve_command(self, ctx: Any, args: list[str]) -> Any:
        """Let `raftctl member help add` mean `raftctl help member add`."""
        if args[0] == "help" and ctx.parent is not None and not ctx.resilient_parsing:
            typer.echo(help_page(ctx, [word for word in args[1:2] if not word.startswith("-")]))
            ctx.exit()
        return super().resolve_command(ctx, args)

    def format_help_text(self, ctx: Any, formatter: Any) -> None:  # noqa: ARG002
        _write_description(self, formatter)

    def format_options(self, ctx: Any, formatter: Any) -> None:
        self.format_commands(ctx, formatter)
        _write_parameters(self, ctx, formatter)


class App(typer.Typer):
    """A group of commands whose help pages use the layout of this module."""

    def __init__(self, *, cls: type[Group] = Group, **settings: Any) -> None:
        super().__init__(cls=cls, subcommand_metavar="COMMAND ...", **settings)

    def command[Function: Callable[..., Any]](  # type: ignore[override]
        self, name: str | None = None, *, cls: type[Command] = Command, **settings: Any
    ) -> Callable[[Function], Function]:
        return super().command(name, cls=cls, **settings)


class Output(enum.StrEnum):
    TABLE = "table"
    WIDE = "wide"  # a table with all columns, however narrow the terminal is
    JSON = "json"
    YAML = "yaml"
