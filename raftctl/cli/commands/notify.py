"""`raftctl notify`: try the receivers of notifications."""

from __future__ import annotations

from typing import Annotated, NamedTuple
lazy import socket
lazy import time
lazy from concurrent.futures import ThreadPoolExecutor

import typer

from raftctl.cli.app import App, Output
from raftctl.cli.options import Options, with_options
from raftctl.cli.views.render import Cell, Column, console, emit, line, table
from raftctl.errors import HostError, RaftctlError, UsageError
lazy from raftctl.bootstrap.receivers import TRIAL_SECONDS, try_on
lazy from raftctl.client.lookup import OwnCluster, known_cluster, require_administrator
lazy from raftctl.controller.notifications.receivers import send_to_all, send_trial
lazy from raftctl.inventory.model import ClusterInventory, InventoryHost
lazy from raftctl.inventory.notify_settings import HINT, Receivers, read_receivers, url_name
lazy from raftctl.member_files.config import load
lazy from raftctl.member_files.notify import ON_EVENT
lazy from raftctl.notifications.model import trial

app = App(help="Try the notifications by chat, mail or webhook.\n\nExample: raftctl notify test")

Hosts = Annotated[
    bool,
    typer.Option(
        "--hosts", help="Let each host send one, with the settings that it has, and run hooks.on_event there."
    ),
]
_NEXT = "`raftctl bootstrap` copies the settings to the hosts; `raftctl notify test --hosts` tries them there"
_WHERE = "set notify.urls, notify.urls_file or hooks.on_event under `raftctl:` in the cluster's `vars:`"
_NOT_THERE = "this host does not have it: run `raftctl bootstrap`"


class Result(NamedTuple):
    sender: str
    receiver: str | None  # None if the sender could not be asked
    error: str | None


@app.command("test")
@with_options
def send_test(options: Options, hosts: Hosts = False) -> None:
    """Send a test message to each URL.

    Sends it from this machine to the URLs that the inventory names, whatever notify.level is. The cluster need not
    run. Real messages can come from any member, so also try --hosts.

    Example: raftctl notify test --hosts
    """
    cluster = known_cluster(options)
    if isinstance(cluster, OwnCluster) and not hosts:
        results, hosts = _from_this_member(cluster), True
    else:
        require_administrator(cluster)
        wanted = read_receivers(cluster)
        names = [url_name(*one) for one in enumerate(wanted.urls)]
        names += [f"hooks.{ON_EVENT}"] if ON_EVENT in cluster.hooks else []
        hosts = hosts or not wanted.urls
        results = [] if not names else _from_hosts(cluster, names, options) if hosts else _from_here(cluster, wanted)
    if not results:
        raise UsageError(f"{cluster.name} has no receiver", hint=f"{_WHERE}. {HINT}")
    _show(results, options.output)
    if failed := sum(result.error is not None for result in results):
        hint = "check the URLs, and that the senders can reach their receivers: docs/operate/notifications.md"
        if all(result.error in (None, _NOT_THERE) for result in results):
            hint = "`raftctl bootstrap` copies the settings to the hosts"
        raise RaftctlError(f"{failed} of {len(results)} test messages were not delivered", hint=hint)
    if not hosts and options.output is Output.TABLE:
        line(_NEXT, "cyan", label="next: ")


def _from_here(cluster: ClusterInventory, wanted: Receivers) -> list[Result]:
    here = socket.gethostname()
    errors = send_to_all(wanted.urls, trial(cluster.name, here, int(time.time() * 1000)))
    return [Result(here, url_name(number, url), errors[number]) for number, url in enumerate(wanted.urls)]


def _from_this_member(cluster: ClusterInventory) -> list[Result]:
    me = load(cluster.path).node
    return [Result(me, name, error) for name, error in send_trial(cluster.path).items()]


def _from_hosts(cluster: ClusterInventory, names: list[str], options: Options) -> list[Result]:
    def ask(host: InventoryHost) -> list[Result]:
        try:
            errors = dict.fromkeys(names, _NOT_THERE) | try_on(host, options.timeout or TRIAL_SECONDS)
        except HostError as error:
            return [Result(host.name, None, str(error).removeprefix(f"{host.name}: "))]
        return [Result(host.name, name, error) for name, error in errors.items()]

    with ThreadPoolExecutor(len(cluster.hosts)) as pool:
        return [result for results in pool.map(ask, cluster.hosts) for result in results]


def _show(results: list[Result], output: Output) -> None:
    if output is not Output.TABLE:
        emit({"results": [result._asdict() for result in results]}, output)
        return
    rows = [
        [Cell(sender), Cell(receiver or "-"), Cell(error, "red") if error else Cell("delivered", "green")]
        for sender, receiver, error in results
    ]
    screen = console()
    screen.print(table([Column("FROM"), Column("TO"), Column("RESULT", wraps=True)], rows, screen.width))
