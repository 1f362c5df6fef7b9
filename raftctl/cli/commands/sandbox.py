"""`raftctl sandbox`: run a test cluster on this machine and cause faults in it."""

from __future__ import annotations

import enum
import os
import re
import shlex
import shutil
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Annotated

import typer

from raftctl.advice import Advice, Verbatim
from raftctl.cli.app import App
from raftctl.cli.confirmation import parse_settings
from raftctl.cli.options import Options, with_options
from raftctl.cli.views.progress import shown
from raftctl.cli.views.render import result
from raftctl.client.selection import CREDENTIALS_VARIABLE
from raftctl.errors import UsageError
lazy from raftctl.cli.commands.demo import run
lazy from raftctl.client.waiting import on_all
lazy from raftctl.durations import parse_duration
lazy from raftctl.sandbox.base import Target
lazy from raftctl.sandbox.cluster import AnySandbox, exclusive, open_sandbox
lazy from raftctl.sandbox.dba_files import read_argument
lazy from raftctl.sandbox.distribution import find_or_fetch
lazy from raftctl.sandbox.layout import BASE_IMAGE, Shape, changeable, with_absolute_paths
lazy from raftctl.sandbox.up import bring_up
lazy from raftctl.sandbox.zones import hosts_in, learn_zones

app = App(help="Run a test cluster on this machine and cause faults in it.\n\nExample: raftctl sandbox up /tmp/s")

_DELAY_SECONDS_MAX = 60.0  # `heal` does not wake an fsync that already waits


class Network(enum.StrEnum):
    LOOPBACK = "loopback"
    NETNS = "netns"


class Driver(enum.StrEnum):
    LOCAL = "local"
    DOCKER = "docker"


class EngineChoice(enum.StrEnum):
    SEMI_SYNC = "semi-sync"
    GROUP = "group"


class Part(enum.StrEnum):
    """The part of a host that a fault affects."""

    MYSQLD = "mysqld"
    CONTROLLER = "controller"
    WATCHDOG = "watchdog"
    FLUSHER = "flusher"
    HOST = "host"

    @property
    def target(self) -> Target:
        return Target(self.value)


Directory = Annotated[Path, typer.Argument(metavar="DIR", help="The directory of the test cluster.")]
Member = Annotated[str | None, typer.Argument(metavar="NAME", help="The member, for example db1 or w1.")]
OneMember = Annotated[str, typer.Argument(metavar="NAME", help="The member, for example db1 or w1.")]
Zone = Annotated[
    str | None, typer.Option("--zone", metavar="ZONE", help="Instead of NAME: all members of this zone at once.")
]
WhichPart = Annotated[
    Part, typer.Argument(metavar="PART", help="mysqld, controller, watchdog, flusher or host [default: host].")
]

# The options of `up`
Nodes = Annotated[int | None, typer.Option(metavar="N", help="Number of voting members with MySQL [default: 3].")]
Witnesses = Annotated[int, typer.Option(metavar="N", help="Number of members that only vote: w1, w2, ...")]
NonVoters = Annotated[int, typer.Option(metavar="N", help="Number of read replicas that do not vote: r1, r2, ...")]
Zones = Annotated[
    str | None,
    typer.Option(metavar="A,B...", help="The zone of each member, in the order db1, ..., w1, ..., r1, ..."),
]
WhichEngine = Annotated[EngineChoice | None, typer.Option(help="Replication engine [default: semi-sync].")]
WhichNetwork = Annotated[
    Network, typer.Option(help="loopback: hosts share one address. netns: each has its own (needs root).")
]
WhichDriver = Annotated[
    Driver, typer.Option(help="Run each host as local processes, or as a container with systemd and SSH.")
]
Settings = Annotated[
    list[str] | None,
    typer.Option(
        "--set", metavar="KEY=VALUE", help="Cluster setting, for example failover.cooldown=5s. Can be repeated."
    ),
]
MySQLOptions = Annotated[
    list[str] | None,
    typer.Option(
        metavar="[NAME:]FILE",
        help="Your own my.cnf, for all members or for one. The sandbox uses a copy, with its own paths, addresses "
        "and ports. Can be repeated.",
    ),
]
NoBootstrap = Annotated[
    bool, typer.Option("--no-bootstrap", help="Start only the MySQL servers, to rehearse `doctor` and `bootstrap`.")
]
WithVIP = Annotated[
    bool, typer.Option("--vip", help="Give the cluster a virtual IP that this machine reaches. Needs --network netns.")
]


def _open(directory: Path) -> AnySandbox:
    return open_sandbox(directory)


@app.command("up")
@with_options
def up(
    options: Options,
    directory: Directory,
    nodes: Nodes = None,
    witnesses: Witnesses = 0,
    non_voters: NonVoters = 0,
    zones: Zones = None,
    engine: WhichEngine = None,
    network: WhichNetwork = Network.LOOPBACK,
    driver: WhichDriver = Driver.LOCAL,
    settings: Settings = None,
    mysql_options: MySQLOptions = None,
    no_bootstrap: NoBootstrap = False,
    vip: WithVIP = False,
) -> None:
    """Start a test cluster in DIR and wait until it is healthy.

    Creates the cluster if DIR has none. Otherwise starts everything in it that is down; that needs no flags.
    Only the settings backup.* and publish.* can change later. The value none turns backup.repository,
    publish.dns.name, publish.consul.address and publish.program off.

    Example: raftctl sandbox up /tmp/s --nodes 3
    """
    values = with_absolute_paths(parse_settings(settings or ()))
    changes = {key: values.pop(key) for key in changeable(values)}
    shape = Shape(
        nodes=3 if nodes is None else nodes,
        witnesses=witnesses,
        namespaces=network is Network.NETNS,
        settings=values | ({} if engine is None else {"engine": engine.value}),
        image=_image(driver, network),
        mysql_options=tuple(read_argument(argument, _warn) for argument in mysql_options or ()),
        bootstrap=not no_bootstrap,
        vip=vip,
        non_voters=non_voters,
        zones=() if zones is None else tuple(zone.strip() for zone in zones.split(",")),
    )
    given = None if nodes is None and shape == Shape() else shape
    warnings: list[str] = []
    with shown() as progress:
        sandbox = bring_up(
            directory, given, changes=changes, timeout=options.timeout, progress=progress, warn=warnings.append
        )
    for warning in warnings:
        _warn(warning)
    _report(sandbox, _after_up(sandbox), options)


def _image(driver: Driver, network: Network) -> str:
    """Return the base image of the hosts, "" unless they are containers. Refuses a flag of the other driver."""
    if driver is Driver.DOCKER and network is Network.NETNS:
        raise UsageError(
            "--network netns works only with --driver local", hint="omit it: containers have their own network"
        )
    return BASE_IMAGE if driver is Driver.DOCKER else ""


def _after_up(sandbox: AnySandbox) -> list[str]:
    inventory = shlex.quote(str(sandbox.inventory))
    text: str = Advice(
        f"the cluster is healthy: {', '.join(sandbox.layout.names)}. Try: ", Verbatim(f"raftctl -i {inventory} status")
    )
    lines = [text] if sandbox.has_cluster() else _before_bootstrap(sandbox)
    if address := sandbox.layout.cluster_settings.get("vip.address"):
        lines.append(f"the VIP in its inventory is {address}")
    if sandbox.layout.mysql_options:
        lines.insert(0, f"your options, with the sandbox's changes marked: {sandbox.directory}/NAME/dba-*.cnf")
    return lines


def _warn(text: str) -> None:
    typer.echo(f"warning: {text}", err=True)


def _before_bootstrap(sandbox: AnySandbox) -> list[str]:
    layout, inventory = sandbox.layout, shlex.quote(str(sandbox.inventory))
    servers = [member for member in layout.members if not member.witness]
    client = ["mysql"] if shutil.which("mysql") else find_or_fetch().client_argv
    # --no-defaults: this machine's option files may hold the address and password of a real server
    login = [*client, "--no-defaults", "-u", "root", "-S", str(layout.place(sandbox.directory, servers[0]).socket)]
    return [
        f"the servers run, without raftctl: {', '.join(f'{m.name} ({m.address}:{m.mysql_port})' for m in servers)}",
        f"log in as root, without a password: {shlex.join(login)}",
        Advice("check them: ", Verbatim(f"raftctl -i {inventory} doctor")),
        Advice("set the cluster up: ", Verbatim(f"raftctl -i {inventory} bootstrap")),
    ]


def _report(sandbox: AnySandbox, lines: list[str], options: Options) -> None:
    result(lines, {"members": sandbox.layout.names, "inventory": str(sandbox.inventory)}, options.output)


@app.command("add")
@with_options
def add(
    options: Options,
    directory: Directory,
    witness: Annotated[bool, typer.Option("--witness", help="Start a host that only votes, without MySQL.")] = False,
    non_voter: Annotated[bool, typer.Option("--non-voter", help="Start a read replica that does not vote.")] = False,
    zone: Annotated[str, typer.Option("--zone", metavar="ZONE", help="The zone of the host.", show_default=False)] = "",
) -> None:
    """Start another host and write it into the inventory.

    It is not a member yet: `raftctl member add NAME` adds it to the cluster.

    Example: raftctl sandbox add /tmp/s
    """
    sandbox = _open(directory)
    with exclusive(sandbox.directory), shown() as progress:
        name = sandbox.add(witness=witness, vote=not non_voter, zone=zone, progress=progress)
    text = f"{name} is up; `raftctl -i {shlex.quote(str(sandbox.inventory))} member add {name}` adds it to the cluster"
    _report(sandbox, [text] if sandbox.has_cluster() else [f"{name} is up", *_before_bootstrap(sandbox)], options)


@app.command("down")
@with_options
def down(
    _: Options,
    directory: Directory,
    purge: Annotated[bool, typer.Option("--purge", help="Also delete DIR with all data.")] = False,
) -> None:
    """Stop the test cluster and keep its data.

    `raftctl sandbox up DIR` starts it again.

    Example: raftctl sandbox down /tmp/s
    """
    sandbox = _open(directory)
    with exclusive(sandbox.directory):
        if purge:
            sandbox.down(purge=True)
        else:
            learn_zones(sandbox)  # for `start --zone`
            sandbox.shut_down()


class _Victims:
    """The hosts that NAME or --zone selects, and the part of them. With --zone, PART stands in the place of NAME."""

    def __init__(self, directory: Path, name: str | None, part: Part, zone: str | None) -> None:
        if zone is not None and part is Part.HOST and name in list(Part):
            name, part = None, Part(str(name))
        if (name is None) == (zone is None):
            raise UsageError("name either a member or a zone", hint="for example db1, or --zone a")
        self.sandbox, self.target = _open(directory), part.target
        self.names = [str(name)] if zone is None else hosts_in(self.sandbox, zone)[0]
        self.is_whole_zone = zone is not None and part is Part.HOST
        if part not in (Part.HOST, Part.CONTROLLER):
            self._keep(lambda one: not self.sandbox.layout.member(one).witness)

    def _keep(self, is_affected: Callable[[str], bool]) -> None:
        """If none is affected, all stay: the fault then says what is wrong."""
        self.names = [name for name in self.names if is_affected(name)] or self.names

    def each(self, fault: Callable[[str, Target], None], *, also_if_down: bool = False) -> None:
        self._keep(lambda name: also_if_down or self.sandbox.host(name).is_on())
        if len(self.names) == 1:  # without a thread, Ctrl-C ends a long wait
            fault(self.names[0], self.target)
        else:
            on_all(lambda name: fault(name, self.target), self.names)


@app.command("kill")
@with_options
def kill(
    _: Options,
    directory: Directory,
    name: Member = None,
    part: WhichPart = Part.HOST,
    zone: Zone = None,
    no_restart: Annotated[bool, typer.Option("--no-restart", help="Keep the killed process down.")] = False,
) -> None:
    """Kill a host or one of its processes with SIGKILL.

    A host or a controller stays down until `sandbox start`. The other processes restart automatically.
    For a host this is a loss of power: after `sandbox start`, the member counts as rebooted.

    Example: raftctl sandbox kill /tmp/s db1 mysqld
    """
    victims = _Victims(directory, name, part, zone)
    if victims.is_whole_zone:
        victims.sandbox.power_off(victims.names)
    else:
        victims.each(partial(victims.sandbox.kill, restart=not no_restart))


@app.command("stop")
@with_options
def stop(_: Options, directory: Directory, name: Member = None, part: WhichPart = Part.HOST, zone: Zone = None) -> None:
    """Stop a host or one of its processes cleanly.

    If the host is the primary, another member takes over first. To start it again, use `sandbox start`.

    Example: raftctl sandbox stop /tmp/s db1"""
    victims = _Victims(directory, name, part, zone)
    victims.each(victims.sandbox.stop)


@app.command("freeze")
@with_options
def freeze(
    _: Options, directory: Directory, name: Member = None, part: WhichPart = Part.HOST, zone: Zone = None
) -> None:
    """Freeze a host or one of its processes (SIGSTOP).

    Its connections stay open, but it does not answer.

    Example: raftctl sandbox freeze /tmp/s db2 mysqld
    """
    victims = _Victims(directory, name, part, zone)
    if victims.is_whole_zone:
        victims.sandbox.freeze_hosts(victims.names)
    victims.each(victims.sandbox.freeze)


@app.command("thaw")
@with_options
def thaw(_: Options, directory: Directory, name: Member = None, part: WhichPart = Part.HOST, zone: Zone = None) -> None:
    """Let a frozen host or process continue (SIGCONT).

    Example: raftctl sandbox thaw /tmp/s db2 mysqld
    """
    victims = _Victims(directory, name, part, zone)
    victims.each(victims.sandbox.thaw)


@app.command("start")
@with_options
def start(
    _: Options,
    directory: Directory,
    name: Member = None,
    part: WhichPart = Part.HOST,
    zone: Zone = None,
) -> None:
    """Start a host or process again after `kill` or `stop`.

    Example: raftctl sandbox start /tmp/s db1
    """
    victims = _Victims(directory, name, part, zone)
    victims.each(victims.sandbox.start, also_if_down=victims.is_whole_zone)


@app.command("partition")
@with_options
def partition(
    _: Options,
    directory: Directory,
    sides: Annotated[
        list[str] | None,
        typer.Argument(metavar="A,B...", help="The members on one side of the partition, with commas."),
    ] = None,
    zones: Annotated[
        list[str] | None,
        typer.Option("--zone", metavar="ZONE", help="The zone on one side, or several with commas. Can be repeated."),
    ] = None,
    one_way: Annotated[
        bool, typer.Option("--one-way", help="Drop only packets from the first side to the second.")
    ] = False,
) -> None:
    """Cause a network partition: its sides cannot reach each other.

    Each argument lists the members of one side. All remaining members are one more side.
    Earlier partitions stay. The sandbox must use --network netns or --driver docker.

    `--zone a` cuts that zone off; its members still reach each other. With --one-way, only what it sends is lost.
    With `--zone b,c --zone a --one-way`, only what it should receive is lost.

    Example: raftctl sandbox partition /tmp/s db1 db2,db3"""
    if bool(sides) == bool(zones):
        raise UsageError("name either members or zones", hint="for example db1,db2, or --zone a")
    sandbox = _open(directory)
    members = hosts_in(sandbox, *zones) if zones else [side.split(",") for side in sides or ()]
    sandbox.partition(members, one_way=one_way)


@app.command("slow-disk")
@with_options
def slow_disk(
    _: Options,
    directory: Directory,
    name: OneMember,
    delay: Annotated[str, typer.Argument(metavar="DELAY", help="The time to add, at most 1m. 0s ends the fault.")],
) -> None:
    """Make each fsync on a host take longer.

    This affects its mysqld and its controller until `sandbox heal`. It needs --driver local, and a C compiler on this
    machine when the host starts.

    Example: raftctl sandbox slow-disk /tmp/s db1 300ms"""
    try:
        seconds = parse_duration(delay)
    except ValueError as error:
        raise UsageError(str(error), hint="write for example 300ms, or 0s") from None
    if seconds > _DELAY_SECONDS_MAX:
        raise UsageError(
            "the delay must be at most 1m", hint="for a host that hangs, use `raftctl sandbox freeze DIR NAME`"
        )
    _open(directory).slow_disk(name, seconds)


@app.command("lose-packets")
@with_options
def lose_packets(
    _: Options,
    directory: Directory,
    name: OneMember,
    share: Annotated[str, typer.Argument(metavar="SHARE", help="How many are lost, up to 100%. 0% ends the fault.")],
    to: Annotated[str | None, typer.Option(metavar="NAME", help="Lose only packets to this member.")] = None,
) -> None:
    """Lose some packets that a member sends to the others.

    This lasts until `sandbox heal`. Clients on this machine lose none. It needs --network netns, and nftables.

    Example: raftctl sandbox lose-packets /tmp/s db1 20% --to db2"""
    if not re.fullmatch(r"[0-9]+(\.[0-9]+)?%", share) or float(share[:-1]) > 100:
        raise UsageError(f"{share!r} is not a share from 0% to 100%", hint="write for example 20%")
    _open(directory).lose_packets(name, float(share[:-1]) / 100, to)


@app.command("heal")
@with_options
def heal(_: Options, directory: Directory) -> None:
    """End all partitions, packet loss and slow disks.

    Example: raftctl sandbox heal /tmp/s
    """
    _open(directory).heal()


@app.command("demo")
@with_options
def demo(_: Options) -> None:
    """Show a failover on a new cluster on this machine.

    Starts three MySQL servers and a writer, and kills the primary. Shows that no acknowledged write is lost. Takes
    about a minute and leaves nothing behind.

    Example: raftctl sandbox demo
    """
    os.environ.pop(CREDENTIALS_VARIABLE, None)  # it is not for the demo's cluster
    run()
