"""The layout of all `--help` pages. The common options get their own heading."""

from __future__ import annotations

import enum
import re
from collections.abc import Callable
from typing import Any, TypeVar

import typer
import typer.core

Function = TypeVar("Function", bound=Callable[..., Any])

COMMON = "Common options"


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
                formatter.write_dl(rows)


class Command(typer.core.TyperCommand):
    def collect_usage_pieces(self, ctx: Any) -> list[str]:  # noqa: ARG002
        """Return `[OPTIONS] NAME...`, with optional arguments in brackets."""
        arguments = [p for p in self.params if p.param_type_name == "argument"]
        return ["[OPTIONS]", *(str(p.metavar) if p.required else f"[{p.metavar}]" for p in arguments)]

    def format_options(self, ctx: Any, formatter: Any) -> None:
        _write_parameters(self, ctx, formatter)


class Group(typer.core.TyperGroup):
    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        """Without a command, show the help and exit with the code for bad usage."""
        if not args and not ctx.resilient_parsing:
            typer.echo(ctx.get_help(), err=True)
            ctx.exit(2)
        return super().parse_args(ctx, args)

    def format_options(self, ctx: Any, formatter: Any) -> None:
        self.format_commands(ctx, formatter)
        _write_parameters(self, ctx, formatter)


class App(typer.Typer):
    """A group of commands whose help pages use the layout of this module."""

    def __init__(self, *, cls: type[Group] = Group, **settings: Any) -> None:
        super().__init__(cls=cls, subcommand_metavar="COMMAND ...", **settings)

    def command(  # type: ignore[override]
        self, name: str | None = None, *, cls: type[Command] = Command, **settings: Any
    ) -> Callable[[Function], Function]:
        return super().command(name, cls=cls, **settings)


class Output(enum.StrEnum):
    TABLE = "table"
    WIDE = "wide"  # a table with all columns, however narrow the terminal is
    JSON = "json"
    YAML = "yaml"
