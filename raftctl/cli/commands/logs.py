"""`raftctl logs`: merge the logs of all hosts by time."""

from __future__ import annotations

import datetime as dt
import itertools
import sys
import time
from collections.abc import Iterator
from typing import TYPE_CHECKING, Annotated

import typer
lazy from rich.console import Console
lazy from rich.text import Text

from raftctl.cli.app import Output
from raftctl.cli.options import Options, members, with_options
from raftctl.cli.times import Since, Until, parse_window, warn_of_future
from raftctl.cli.views import render
from raftctl.cli.views.advised import before_command
from raftctl.cli.views.render import console, emit
from raftctl.errors import HostError, NoQuorumError, UsageError
from raftctl.escaping import printable
lazy from raftctl.client.api import in_parallel
lazy from raftctl.client.lookup import OwnCluster, known_cluster
lazy from raftctl.hosts.logs import SHOWN_LENGTH_MAX, LogLine, Unseen, Window, read_logs, shortened
lazy from raftctl.inventory.model import ClusterInventory, ConnectionType, InventoryHost

if TYPE_CHECKING:
    Answers = dict[str, list[LogLine] | str]  # each host's lines, or the error

Names = Annotated[
    list[str] | None,
    typer.Argument(metavar="NAME...", autocompletion=members, help="Show only these members [default: all]."),
]
Last = Annotated[
    int | None,
    typer.Option(
        "--last", "-n", metavar="N", min=1, help="Show only the last N lines in total [default: 200; all with --since]."
    ),
]
Follow = Annotated[bool, typer.Option("--follow", "-f", help="Keep printing new lines until Ctrl-C.")]
Full = Annotated[bool, typer.Option("--full", help="Do not cut long lines.")]
READ_SECONDS = 60.0  # unless --timeout says otherwise
FOLLOW_SECONDS = 1.0
FOLLOW_LINES = 1000  # per host and read
STYLES = ("cyan", "green", "yellow", "magenta", "blue", "red")


@with_options
def logs(
    options: Options,
    names: Names = None,
    since: Since = None,
    until: Until = None,
    last: Last = None,
    follow: Follow = False,
    full: Full = False,
) -> None:
    """Show the logs of all hosts, merged by time.

    Includes the controllers, the watchdogs and MySQL's error log. Times are local. Long lines are cut, except with
    --full and in JSON or YAML.

    Example: raftctl logs db1 db2 --since '2030-01-31 03:00' --until '2030-01-31 03:20'
    """
    window = Window(*parse_window(since, until, now := time.time()))
    if follow and until is not None:
        raise UsageError("--follow shows new lines, and --until excludes them", hint="omit one of the two")
    warn_of_future(window.since, now)
    cluster = known_cluster(options)
    names = [cluster.full_name(name) for name in names or ()]
    hosts = [cluster.host(name) for name in dict.fromkeys(names)] if names else list(cluster.hosts)
    if isinstance(cluster, OwnCluster):  # without the inventory, raftctl cannot log in to the other hosts
        hosts = [host for host in hosts if host.connection is ConnectionType.LOCAL] or hosts
        typer.echo(f"showing only {hosts[0].name}: raftctl needs the inventory to reach other hosts", err=True)
    timeout = options.timeout or READ_SECONDS
    count = last or (200 if since is None else 0)
    found = _read_all(hosts, window, last=count, timeout=timeout)
    errors = {name: answer for name, answer in found.items() if isinstance(answer, str)}
    causes = [f"{name}: {error}" for name, error in errors.items()]
    if len(errors) == len(hosts):
        what = f"cannot read the logs of any host of {cluster.name}"
        raise NoQuorumError(what, causes=causes, hint="see `raftctl doctor`")
    for cause in causes:
        render.line(cause, "yellow", label="warning: ", file=sys.stderr)
    lines = _merged(found)[-count:]
    screen = console()
    if follow:
        for more in itertools.chain([lines], _following(hosts, found, timeout)):
            if options.output is Output.TABLE:
                _show(more, list(found), screen, full=full)
            else:
                _emit_each(more, options.output)
    elif options.output is Output.TABLE:
        _show(lines, list(found), screen, full=full)
    else:
        emit(lines, options.output)


def print_last(cluster: ClusterInventory, count: int, screen: Console) -> None:
    """Print the last `count` log lines of all hosts that answer."""
    found = _read_all(list(cluster.hosts), Window(), last=count, timeout=READ_SECONDS)
    _show(_merged(found)[-count:], list(found), screen)


def _merged(found: Answers) -> list[LogLine]:
    lines = [line for answer in found.values() if not isinstance(answer, str) for line in answer]
    return sorted(lines, key=lambda line: line.at)


def _following(hosts: list[InventoryHost], read: Answers, timeout: float) -> Iterator[list[LogLine]]:
    """Yield the hosts' new log lines about every second. `read`: the lines read so far."""
    # The hosts' clocks differ, so compare with the lines already read, not with this machine's time.
    unseen = {name: Unseen([] if isinstance(lines, str) else lines) for name, lines in read.items()}
    newest = [lines[-1].at.timestamp() for lines in read.values() if lines and not isinstance(lines, str)]
    window = Window(since=min(newest)) if newest else Window()
    while True:
        time.sleep(FOLLOW_SECONDS)
        before, read = read, _read_all(hosts, window, last=FOLLOW_LINES, timeout=timeout)
        new: list[LogLine] = []
        for name, answer in read.items():
            if not isinstance(answer, str):
                new += unseen[name].of(answer)
            elif answer != before[name]:
                typer.echo(f"warning: {name}: {answer}", err=True)
        yield sorted(new, key=lambda line: line.at)


def _emit_each(lines: list[LogLine], output: Output) -> None:
    """Print each line as a separate JSON or YAML document, for `logs --follow`."""
    for line in lines:
        emit(line, output, compact=True)


def _read_all(hosts: list[InventoryHost], window: Window, *, last: int, timeout: float) -> Answers:
    """Read all logs within `timeout` seconds. For a host that fails, return the error."""

    def read(host: InventoryHost) -> list[LogLine] | str:
        try:
            return read_logs(host, last=last, window=window)
        except HostError as error:
            return str(error).removeprefix(f"{host.name}: ")

    return in_parallel({host.name: host for host in hosts}, read, timeout)


def _show(lines: list[LogLine], hosts: list[str], screen: Console, *, full: bool = False) -> None:
    """Print the date too, unless all lines are from today."""
    width, today = max(map(len, hosts)), dt.datetime.now().astimezone().date()
    is_today = all(line.at.astimezone().date() == today for line in (*lines[:1], *lines[-1:]))
    for line in lines:
        at = line.at.astimezone().strftime("%H:%M:%S.%f" if is_today else "%Y-%m-%d %H:%M:%S.%f")[:-3]
        style = STYLES[hosts.index(line.host) % len(STYLES)]
        name = (f"{line.host:<{width}}", style)
        text = line.text if full else _cut(line.text)
        screen.print(Text.assemble(at, " ", name, f" {line.unit:<10} ", text), soft_wrap=True)


def _cut(text: str) -> str:
    """Measure the text as it is shown: an escaped byte takes four columns."""
    text = "\n".join(map(printable, text.split("\n")))
    length = before_command(text[: 2 * SHOWN_LENGTH_MAX], SHOWN_LENGTH_MAX)
    return shortened(text, length, note="; --full shows them")
