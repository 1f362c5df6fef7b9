"""`raftctl sandbox demo`: kill a primary and count the lost writes."""

from __future__ import annotations

import configparser
import contextlib
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

import typer

from raftctl.cli.commands import history, logs
from raftctl.cli.options import Options
from raftctl.cli.views import render
from raftctl.cli.views import status as status_view
from raftctl.cli.views.progress import shown
from raftctl.client.cluster import Cluster, open_cluster
from raftctl.errors import RaftctlError
from raftctl.haproxy.configuration import SCRIPT, Proxy, configuration
from raftctl.host_port import split_address
from raftctl.mysql.connection.client import Endpoint, unverified_tls
from raftctl.sandbox.cluster import AnySandbox, Target, open_sandbox
from raftctl.sandbox.layout import Shape
from raftctl.sandbox.network import LOOPBACK, free_ports
from raftctl.sandbox.one_address import accepts, find_haproxy, has_namespaces, running_haproxy
from raftctl.sandbox.up import bring_up
from raftctl.sandbox.writer import RETRY_SECONDS, Writer
from raftctl.secret import Secret
from raftctl.status.history import timed
from raftctl.status.model import ClusterStatus
from raftctl.waiting import Deadline

WAIT_SECONDS = 60.0
PATIENCE_SECONDS = 10.0  # timeout for one write, long enough for a busy disk
RECONNECT_SECONDS = 0.01  # after an error at one address
ROWS_BETWEEN = 100  # rows to write between two steps of the demo
LOG_LINES = 100


def run() -> None:
    """Run the demo in a new sandbox in a temporary directory."""
    home = Path(tempfile.mkdtemp(prefix="raftctl-demo-"))
    try:
        tell = _story()
        tell("three MySQL servers start on this machine, each with a controller")
        with shown(lines=False) as progress:
            shape = Shape(namespaces=True, vip=True) if has_namespaces() else Shape()
            sandbox = bring_up(home, shape, progress=progress)
        lost = _show(sandbox, tell)
    finally:
        with contextlib.suppress(RaftctlError):
            open_sandbox(home).down(purge=True)
    if lost:
        raise RaftctlError(f"{lost} acknowledged rows are lost", hint="this is a bug in raftctl: please report it")


def _story() -> Callable[[str], None]:
    """Return a function that prints each event with the seconds since the demo began."""
    began = time.monotonic()
    return lambda text: typer.echo(f"{time.monotonic() - began:5.1f} s  {text}")


def _show(sandbox: AnySandbox, tell: Callable[[str], None]) -> int:
    """Run the demo and return the number of lost acknowledged rows."""
    cluster = open_cluster(Options(inventory=sandbox.inventory))
    login = read_option_file(sandbox.option_file)
    with way_to_primary(sandbox, cluster, login) as way:
        writer = Writer(way.endpoint, database=login.database, patience=PATIENCE_SECONDS, retry=way.retry_seconds)
        try:
            return _play(sandbox, cluster, way, writer, tell)
        except RaftctlError:
            print_evidence(cluster, writer)
            raise


class Way(NamedTuple):
    """How the application reaches the primary. `text` tells the user."""

    text: str
    endpoint: Callable[[], Endpoint | None]
    retry_seconds: float = RETRY_SECONDS


@contextlib.contextmanager
def way_to_primary(sandbox: AnySandbox, cluster: Cluster, login: Login) -> Iterator[Way]:
    """Use the sandbox's VIP, or else run HAProxy. Without both, the application asks the controllers."""

    def one_address(what: str, host: str, port: int) -> Way:
        text = f"the application has one address: {what} {host}:{port}"
        return Way(text, lambda: _at(login, host, port), RECONNECT_SECONDS)

    if vip := cluster.inventory.settings.vip_address:
        yield one_address("the VIP", vip.partition("/")[0], sandbox.layout.members[0].mysql_port)
        return
    if program := find_haproxy():
        path = sandbox.directory / "haproxy.cfg"
        port = _configure_haproxy(cluster, path)
        if accepts(program, path):
            with running_haproxy(program, path):
                yield one_address("HAProxy at", LOOPBACK, port)
            return
    yield Way("no VIP (needs root), no HAProxy 2.6+: the application asks raftctl", lambda: _endpoint(cluster, login))


def _configure_haproxy(cluster: Cluster, path: Path) -> int:
    """Write what `raftctl generate haproxy` prints, with free ports. Returns the port of the primary."""
    primary_port, replicas_port = free_ports(2)
    proxy = Proxy(
        bind=LOOPBACK,
        primary_port=primary_port,
        replicas_port=replicas_port,
        lag_seconds_max=10.0,
        interval_seconds=0.5,
        authority=cluster.inventory.credentials / "ca.crt",
        script=SCRIPT,
    )
    path.write_text(configuration(cluster.inventory, proxy))
    return primary_port


def _play(sandbox: AnySandbox, cluster: Cluster, way: Way, writer: Writer, tell: Callable[[str], None]) -> int:
    def require_writes() -> None:
        _require(writer.wait_for(ROWS_BETWEEN, WAIT_SECONDS), "rows are acknowledged")

    first = _wait(cluster, lambda s: s.health == "ok", "the cluster is healthy")
    old = first.primary or ""
    tell(f"the cluster is healthy; {old} is the primary")
    _print_status(first)
    tell(way.text)
    writer.start(WAIT_SECONDS)
    require_writes()
    tell(f"an application writes: {len(writer.acknowledged)} rows are acknowledged")
    sandbox.kill(old, Target.MYSQLD)
    tell(f"mysqld of {old} is killed (SIGKILL)")
    second = _wait(cluster, lambda s: s.primary not in (None, old) and s.phase == "steady", "a new primary is elected")
    tell(f"{second.primary} is the new primary")
    require_writes()
    tell(f"the application writes again; its longest pause was {writer.longest_pause:.2f} s")
    _wait(cluster, lambda s: s.health == "ok", f"{old} has rejoined")
    tell(f"{old} is back as a replica; the cluster is healthy")
    require_writes()
    writer.stop()
    _print_status(_wait(cluster, _is_equal, "all members have all rows"))
    _print_history(cluster)
    endpoint = way.endpoint()
    _require(endpoint is not None, "there is a primary at the end")
    assert endpoint is not None
    tally = writer.tally(endpoint)
    _require(not tally.twice, "no row exists twice")
    render.line(f"acknowledged {tally.acknowledged}, lost {tally.lost}", "bold red" if tally.lost else "bold green")
    return tally.lost


def print_evidence(cluster: Cluster, writer: Writer) -> None:
    """Print status, history and logs on stderr, to help explain why the demo failed."""
    screen = render.console(sys.stderr)
    screen.print(status_view.draw([cluster.status()], screen.width))
    try:
        screen.print(history.draw(timed(cluster.history()), screen.width))
    except RaftctlError as error:
        screen.print(str(error))
    screen.print(f"the writer: {len(writer.acknowledged)} rows acknowledged, {len(writer.errors)} errors")
    for line in writer.errors[-3:]:
        screen.print(line, soft_wrap=True)
    logs.print_last(cluster.inventory, LOG_LINES, screen)


class Login(NamedTuple):
    user: str
    password: Secret
    database: str


def read_option_file(path: Path) -> Login:
    """Read the application's account from a MySQL option file."""
    parser = configparser.ConfigParser(interpolation=None)
    parser.read(path)
    user, password, database = (parser["client"][key].strip('"') for key in ("user", "password", "database"))
    return Login(user, Secret(password), database)


def _endpoint(cluster: Cluster, login: Login) -> Endpoint | None:
    status = cluster.status()
    row = next((m for m in status.members if m.name == status.primary), None)
    if row is None or row.mysql is None or not row.mysql.address:
        return None
    return _at(login, *split_address(row.mysql.address))


def _at(login: Login, host: str, port: int) -> Endpoint:
    return Endpoint(user=login.user, password=login.password, host=host, port=port, tls=unverified_tls())


def _wait(cluster: Cluster, condition: Callable[[ClusterStatus], bool], what: str) -> ClusterStatus:
    for _ in Deadline(WAIT_SECONDS).tries(0.05):
        if condition(status := cluster.status()):
            break
    _require(condition(status), what)
    return status


def _is_equal(status: ClusterStatus) -> bool:
    gaps = any(row.mysql and row.mysql.gtid_gap for row in status.members)
    return status.health == "ok" and not gaps and not status.at_risk.waiting_commits


def _require(good: bool, what: str) -> None:
    if not good:
        raise RaftctlError(f"the demo failed: expected that {what}")


def _print_status(status: ClusterStatus) -> None:
    screen = render.console()
    screen.print("")
    screen.print(status_view.draw([status], screen.width))
    screen.print("")


def _print_history(cluster: Cluster) -> None:
    """Show the last failover as `raftctl history --steps` does."""
    entries = timed(cluster.history())
    epoch = max(entry.epoch for entry in entries)
    screen = render.console()
    screen.print(history.draw([entry for entry in entries if entry.epoch == epoch], screen.width))
    screen.print("")
