"""The options common to all commands.

These options may appear anywhere on the command line: `raftctl -c orders member -v list -o json`. A command is a
function whose first parameter is an `Options`. `with_options` adds the common flags to it:

    @app.command("status")
    @with_options
    def status(options: Options, watch: bool = False) -> None: ...

Import only typer here, so that `raftctl --version` and `--help` stay fast.
"""

from __future__ import annotations

import contextlib
import copy
import dataclasses
import functools
import inspect
import os
import re
import shlex
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Annotated, Any, get_args

import typer

from raftctl.cli.app import COMMON, GIVEN_CLUSTERS, Output
from raftctl.cli.views import advised, render
from raftctl.client.selection import CREDENTIALS_VARIABLE, Selection, Via
from raftctl.errors import RaftctlError, UsageError
lazy from raftctl.cli.command_warnings import telling_warnings
lazy from raftctl.client.credential import expiry_warning, named_grant
lazy from raftctl.client.lookup import known_clusters
lazy from raftctl.cluster.state import AccessRole
lazy from raftctl.durations import parse_duration
lazy from raftctl.inventory.model import FaultyCluster

CommandLineError: Any = typer.BadParameter.__base__  # click's UsageError; its module depends on the typer version

# What a credential allows. All else is for the administrator.
FOR_VIEWERS = (
    *("status", "check", "history", "explain", "web", "generate"),
    *("member list", "member rehearse", "source list", "config show", "config diff"),
)
FOR_OPERATORS = ("switchover", "failover", "pause", "resume", "member drain", "member undrain")
WITHOUT_CREDENTIAL = ("inventory", "playbooks", "sandbox", "help", "version")
# Like `restore --into`, these must work without waiting for a cluster that may be lost.
_BESIDE_THE_CLUSTER = ("backup dump", "backup expire", "backup verify")
_ADMINISTRATORS_OPTIONS = {"accept_data_loss": "--accept-data-loss", "region": "--region"}
_FAULTS_SHOWN = 3


def clusters(ctx: typer.Context) -> list[str]:
    return list(_names(ctx))


def members(ctx: typer.Context) -> list[str]:
    """Return the selected cluster's member names. If no cluster is selected, return all names."""
    known, chosen = _names(ctx), _given(ctx, "cluster")
    return known.get(chosen) or [name for names in known.values() for name in names]


def _names(ctx: typer.Context) -> dict[str, list[str]]:
    """Return each cluster's member names. Ignore errors: shell completion must not print them."""
    with contextlib.suppress(RaftctlError, OSError):
        found = known_clusters(Selection(inventory=_given(ctx, "inventory")))
        return {cluster.name: [host.name for host in cluster.hosts] for cluster in found}
    return {}


def _given(ctx: Any, name: str) -> Any:
    """Return the value of option `name`, given before or after the command's name."""
    while ctx is not None:
        if value := ctx.params.get(name):
            return value
        ctx = ctx.parent
    return None


@dataclasses.dataclass(frozen=True)
class Options(Selection):
    """The common options as given. With `-o wide`, `output` is TABLE and `wide` is true."""

    output: Output = Output.TABLE
    wide: bool = False
    verbose: bool = False

    def say_ignored(self, path: Path) -> None:
        text = f"ignored ./{path}, because another user can change it or its directory. To use it: -i {path}"
        render.line(text, "cyan", label="note: ", file=sys.stderr)

    def say_faulty(self, others: Sequence[FaultyCluster]) -> None:
        for one in others[:_FAULTS_SHOWN]:
            _warn_once(f"the cluster {one.name} has bad settings: {one.error}")
        if rest := [one.name for one in others[_FAULTS_SHOWN:]]:
            _warn_once(f"these clusters have bad settings too: {', '.join(rest)}")


@functools.cache  # a command may read the inventory several times
def _warn_once(text: str) -> None:
    render.line(text, "yellow", label="warning: ", file=sys.stderr)


def seconds(text: str | float) -> float:
    """Read `5`, `500ms`, `5s`, `2m` or `1h` as seconds. Raises typer.BadParameter."""
    written = str(text).strip()
    try:
        value = parse_duration(written if written[-1:].isalpha() else written + "s")
    except ValueError:
        value = 0.0
    if value <= 0:
        raise typer.BadParameter(f"{text!r} is not a valid duration: use for example 500ms, 5s or 2m")
    return value


_VIA_HELP = (
    "Ask the controllers (api), MySQL (direct), both through SSH (ssh), or whichever answers (auto, the default)."
)
_INVENTORY_HELP = "Inventory file [default: $RAFTCTL_INVENTORY, ./inventory.yaml, ...]."


def _common(kind: Any, *flags: str, **more: Any) -> Any:
    return Annotated[kind, typer.Option(*flags, rich_help_panel=COMMON, **more)]


_COMMON: dict[str, Any] = {
    "inventory": _common(Path | None, "--inventory", "-i", metavar="FILE", help=_INVENTORY_HELP),
    "cluster": _common(
        str | None,
        "--cluster",
        "-c",
        metavar="NAME",
        autocompletion=clusters,
        help="Cluster, if the inventory has several. Some commands take lists and patterns: 'shop-*,billing'.",
    ),
    "output": _common(
        Output | None,
        "--output",
        "-o",
        metavar="FORMAT",
        help="table, wide (all columns), json or yaml [default: table].",
    ),
    "timeout": _common(
        float | None, "--timeout", metavar="DURATION", parser=seconds, help="Time limit, for example 500ms, 5s or 2m."
    ),
    "via": _common(Via | None, "--via", help=_VIA_HELP),
    "verbose": _common(bool, "-v", "--verbose", help="Show an error's traceback, and MySQL's full text."),
}


def with_options(command: Callable[..., None]) -> Callable[..., None]:
    """Add the common flags to `command`, whose first parameter is an Options. A parameter `ctx` gets the context.

    Typer reads all options from the signature of the function that this returns."""

    def run(ctx: typer.Context, **given: Any) -> None:
        _require_text(ctx, given)
        ctx.obj = merge(ctx.obj, **{name: given.pop(name) for name in _COMMON})
        advised.remember(ctx.obj.inventory, ctx.obj.cluster)
        name = ctx.command_path.removeprefix(f"{ctx.find_root().command_path} ")
        if ctx.invoked_subcommand is None:
            _warn_of_repeats(name, ctx.meta.get(GIVEN_CLUSTERS, ()))
        if CREDENTIALS_VARIABLE in os.environ and ctx.invoked_subcommand is None:
            _require_role(name, given)
        with telling_warnings_of(ctx.obj) if _changes_cluster(name, given) else contextlib.nullcontext():
            command(ctx.obj, **given, **({"ctx": ctx} if "ctx" in declared else {}))

    declared = inspect.signature(command, eval_str=True).parameters
    own = [parameter for parameter in list(declared.values())[1:] if parameter.name != "ctx"]
    taken = {
        flag for p in own for info in get_args(p.annotation)[1:] for flag in getattr(info, "param_decls", None) or ()
    }
    keyword = inspect.Parameter.KEYWORD_ONLY
    parameters = [
        inspect.Parameter("ctx", keyword, annotation=typer.Context),
        *(p.replace(kind=keyword) for p in own),
        *(
            inspect.Parameter(
                name, keyword, default=False if name == "verbose" else None, annotation=_without(taken, a)
            )
            for name, a in _COMMON.items()
        ),
    ]
    run.__name__, run.__doc__, run.__module__ = command.__name__, command.__doc__, command.__module__
    run.__signature__ = inspect.Signature(parameters)  # type: ignore[attr-defined]
    run.__annotations__ = {p.name: p.annotation for p in parameters}
    return run


def _require_text(ctx: Any, given: dict[str, Any]) -> None:
    """Refuse bytes that are not UTF-8, which Python hands on as surrogates. Only a Path may have them."""
    for parameter in ctx.command.params:
        values = value if isinstance(value := given.get(parameter.name), list | tuple) else [value]
        if any(isinstance(one, str) and re.search(r"[\ud800-\udfff]", one) for one in values):
            name = parameter.opts[0] if parameter.param_type_name == "option" else "an argument"
            raise UsageError(f"{name} has bytes that are not UTF-8 text", hint="set your terminal or script to UTF-8")


def _warn_of_repeats(command: str, given: Sequence[str]) -> None:
    """The last value wins, because a wrapper may set a default that its user overrides."""
    if len(values := [value for value in given if value]) > 1:
        flag, together = "--cluster" if command == "check" else "-c", shlex.quote(",".join(dict.fromkeys(values)))
        _warn_once(
            f"{flag} is repeated, and only the last one counts: {values[-1]}. For several, write {flag} {together}"
        )


def _changes_cluster(command: str, given: dict[str, Any]) -> bool:
    """Every command that changes something has --dry-run."""
    return given.get("dry_run") is False and command not in _BESIDE_THE_CLUSTER and not given.get("into")


def telling_warnings_of(options: Options) -> contextlib.AbstractContextManager[None]:
    selection = Selection(options.inventory, options.cluster, via=options.via, found=options.found)  # prints no notes
    return telling_warnings(selection, timeout=options.timeout)


def _require_role(command: str, given: dict[str, Any]) -> None:
    """Refuse a command that the credential does not allow, before it can use this machine's SSH keys or files."""
    names = {command, command.partition(" ")[0]}
    # `check` reports a bad credential in its own way, and `access recover` replaces a lost one.
    if names & {"check", "access recover", *WITHOUT_CREDENTIAL} or (grant := named_grant()) is None:
        return
    if names.isdisjoint(FOR_VIEWERS):
        what = " ".join([command, *(flag for name, flag in _ADMINISTRATORS_OPTIONS.items() if given.get(name))])
        grant.require(AccessRole.OPERATOR if what in FOR_OPERATORS else None, f'"{what}"')
    if warning := expiry_warning():
        render.line(warning, "yellow", label="warning: ", file=sys.stderr)


def merge(before: Options | None, **after: Any) -> Options:
    """Merge the options. Those after the command's name override those before it."""
    given = {name: value for name, value in after.items() if value}
    if output := given.get("output"):
        given |= {"wide": output is Output.WIDE, "output": Output.TABLE if output is Output.WIDE else output}
    return dataclasses.replace(before or Options(), **given)


def _without(taken: set[str], annotation: Any) -> Any:
    """Return a copy of a common option without the flags in `taken`.

    For example, `check` uses -c for --critical. So the common option --cluster loses its -c there."""
    kind, option = get_args(annotation)
    option = copy.copy(option)
    option.param_decls = tuple(flag for flag in option.param_decls if flag not in taken)
    return Annotated[kind, option]
