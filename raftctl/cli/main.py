"""The commands of `raftctl`.

To keep `raftctl --version` fast, the command modules have lazy imports of all libraries except typer, and so also
of the modules that need one."""

from __future__ import annotations

import copy
import io
import sys
from importlib.util import find_spec
from typing import Annotated, Any

import typer

from raftctl.cli.app import App, Group
from raftctl.cli.commands import about, access, backup, config, controller, generate, member, notify, rotate, source
from raftctl.cli.commands.bootstrap import bootstrap, doctor, playbooks
from raftctl.cli.commands.change_primary import failover, switchover
from raftctl.cli.commands.check import CheckCommand, check, unknown
from raftctl.cli.commands.checksum import checksum
from raftctl.cli.commands.explain import explain
from raftctl.cli.commands.force_members import force_members
from raftctl.cli.commands.history import history
from raftctl.cli.commands.inventory import inventory
from raftctl.cli.commands.logs import logs
from raftctl.cli.commands.maintenance import pause, resume
from raftctl.cli.commands.restart import restart
from raftctl.cli.commands.restore import restore
from raftctl.cli.commands.status import status
from raftctl.cli.commands.web import web
from raftctl.cli.exit_codes import run_and_exit
from raftctl.cli.options import CommandLineError, Options, with_options
from raftctl.errors import RaftctlError, UsageError
lazy from raftctl.client.lookup import inventory_file

BEGIN = """\
raftctl fails over MySQL automatically. There is no cluster here yet. To begin:

  raftctl sandbox demo         shows a failover on this machine, in a minute
  raftctl sandbox up /tmp/s    starts a cluster on this machine, to try everything

For a cluster on your own hosts, write their names into inventory.yaml:

  all:
    children:
      orders:                  # the name of the cluster
        vars: {raftctl: {}}
        hosts:
          db1: {ansible_host: 192.0.2.11}
          db2: {ansible_host: 192.0.2.12}
          db3: {ansible_host: 192.0.2.13}

  raftctl doctor               checks these hosts and changes nothing
  raftctl bootstrap            shows a plan, asks, and sets up the cluster

raftctl --help lists all commands."""


_HEADINGS = {
    "Commands to look": ("status", "check", "history", "logs", "explain", "web", "checksum"),
    "Commands to operate": (
        "switchover",
        "restart",
        "pause",
        "resume",
        "config",
        "member",
        "backup",
        "rotate",
        "access",
    ),
    "Commands to recover": ("failover", "restore", "force-members"),
    "Commands to set up": ("sandbox", "doctor", "bootstrap", "source", "generate", "notify", "inventory", "playbooks"),
    "Commands about raftctl": ("help", "version"),
}


class _Program(Group):
    """The top-level command. A usage error in `raftctl check` exits as Nagios UNKNOWN."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        if not args and not ctx.resilient_parsing and not _has_cluster():
            typer.echo(BEGIN)
            ctx.exit()
        return super().parse_args(ctx, args)

    def format_commands(self, ctx: Any, formatter: Any) -> None:  # noqa: ARG002
        longest = max(map(len, self.commands))
        room = formatter.width - longest - 6  # the indentation and the gap
        for heading, names in _HEADINGS.items():
            present = {name: self.commands[name] for name in names if name in self.commands}
            with formatter.section(heading):
                formatter.write_dl(
                    [(name.ljust(longest), one.get_short_help_str(room)) for name, one in present.items()]
                )

    def make_context(self, info_name: str | None, args: list[str], *rest: Any, **more: Any) -> Any:
        command = next((word for word in args if word in self.commands), "")
        try:
            return super().make_context(info_name, args, *rest, **more)
        except CommandLineError as error:
            if command != "check":
                raise
            unknown(error.format_message())


def _has_cluster() -> bool:
    try:
        return bool(inventory_file(Options()))
    except RaftctlError:
        return False


app = App(
    name="raftctl",
    cls=_Program,
    rich_markup_mode=None,
    pretty_exceptions_enable=False,
    context_settings={"help_option_names": ["-h", "--help"]},
)


def _print_version(wanted: bool) -> None:
    if wanted:
        typer.echo(about.VERSION_LINE)
        raise typer.Exit


@app.callback()
@with_options
def _root(
    _: Options,
    version: Annotated[
        bool, typer.Option("--version", callback=_print_version, is_eager=True, help="Print the version and exit.")
    ] = False,
) -> None:
    """Automatic failover for MySQL without split brain and without losing an acknowledged write.

    Example: raftctl status
    """


app.command("bootstrap")(bootstrap)
app.command("status")(status)
app.command("web")(web)
app.command("switchover")(switchover)
app.command("failover")(failover)
app.command("restart")(restart)
app.command("restore")(restore)
app.command("force-members")(force_members)
app.command("pause")(pause)
app.command("resume")(resume)
app.command("check", cls=CheckCommand)(check)
app.command("checksum")(checksum)
app.command("history")(history)
app.command("logs")(logs)
app.command("explain")(explain)
app.command("doctor")(doctor)
app.command("playbooks")(playbooks)
app.command("inventory")(inventory)
app.command("help")(about.help_)
app.command("version")(about.version)
_GROUPS = {
    "access": access,
    "backup": backup,
    "config": config,
    "generate": generate,
    "member": member,
    "notify": notify,
    "rotate": rotate,
    "source": source,
}
for name, group in ((name, module.app) for name, module in _GROUPS.items()):
    group.callback()(with_options(lambda _: None))
    app.add_typer(group, name=name)
app.add_typer(controller.app, name="controller", hidden=True)
if find_spec("raftctl.sandbox"):  # missing on hosts: `bootstrap` does not copy it
    from raftctl.cli.commands import sandbox

    app.add_typer(sandbox.app, name="sandbox")


def main() -> None:
    """Run the command and exit with its code."""
    if isinstance(sys.stdout, io.TextIOWrapper):  # the locale of a cron job may lack the letters of a zone or a reason
        sys.stdout.reconfigure(encoding="utf-8", errors="surrogateescape")
    run_and_exit(_run)


def _app_for(words: list[str]) -> App:
    """For `check`, leave out the commands that `words` do not name. Typer takes 25 ms to build them all."""
    if "check" not in words or {"-h", "--help"} & set(words):
        return app
    narrow = copy.copy(app)
    narrow.registered_commands = [one for one in app.registered_commands if one.name in words]
    narrow.registered_groups = [one for one in app.registered_groups if one.name in words]
    return narrow


def _run() -> None:
    try:
        sys.exit(_app_for(sys.argv[1:])(prog_name="raftctl", standalone_mode=False))
    except CommandLineError as error:
        text = error.format_message().rstrip(".").replace("Value error, ", "")  # typer's prefix for wrong choices
        command = error.ctx.command_path if error.ctx else "raftctl"
        raise UsageError(text[:1].lower() + text[1:], hint=f"see `{command} --help`") from None
    except typer.Abort:  # Ctrl-C or Ctrl-D instead of an answer
        raise RaftctlError("interrupted", hint="see `raftctl status` before you try again") from None
