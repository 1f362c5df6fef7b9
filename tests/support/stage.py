"""A running cluster with a writer, for tests that cause faults."""

from __future__ import annotations

import contextlib
import dataclasses
import json
import os
import shutil
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from raftctl.cli.commands.demo import read_option_file
from raftctl.cli.confirmation import parse_settings
from raftctl.cli.options import Options
from raftctl.client.cluster import Cluster, open_cluster
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import HistoryEntry
from raftctl.errors import MySQLError, UsageError
from raftctl.host_port import split_address
from raftctl.member_files.layout import HostLayout
from raftctl.mysql.connection.client import Endpoint, connect, unverified_tls
from raftctl.mysql.connection.errors import ReadOnly
from raftctl.sandbox.base import Target
from raftctl.sandbox.cluster import AnySandbox, exclusive, open_or_plan
from raftctl.sandbox.dba_files import OptionFile
from raftctl.sandbox.layout import Shape
from raftctl.sandbox.up import bring_up
from raftctl.sandbox.writer import Tally, Writer
from raftctl.status.model import ClusterStatus
from tests.support.cluster_logs import watched_sandbox
from tests.support.diagnosis import busy_sessions
from tests.support.faults.disk import Disk, mounted
from tests.support.paced_writer import BUSY_PAUSE_SECONDS, PacedWriter
from tests.support.program import run_program
from tests.support.sandboxes import CALM_ELECTION_TIMEOUT
from tests.support.waiting import wait_until

CALM = (f"raft.election_timeout={CALM_ELECTION_TIMEOUT}",)
WAIT_SECONDS = 90.0
PATIENT = ("--timeout", "30s")  # by default, `status` waits 1 s for a controller, which a busy machine can exceed
STATUS_PAUSE_SECONDS_MAX = 0.4  # a status asks every controller
DISK_BYTES = 16 << 30  # what is used of it is what it takes


@dataclasses.dataclass(frozen=True)
class Stage:
    """A cluster. Every test leaves it healthy for the next one.

    `disks`: the members' own disks, if any."""

    sandbox: AnySandbox
    cluster: Cluster
    database: str
    login: Endpoint
    disks: Mapping[str, Disk] = dataclasses.field(default_factory=dict)

    def status(self) -> ClusterStatus:
        return self.cluster.status()

    def wait(
        self, condition: Callable[[ClusterStatus], object], what: str, timeout: float = WAIT_SECONDS
    ) -> ClusterStatus:
        def probe() -> ClusterStatus | None:
            status = self.status()
            return status if condition(status) else None

        try:
            return wait_until(probe, what=what, timeout=timeout, pause_max=STATUS_PAUSE_SECONDS_MAX)
        except AssertionError as error:
            issues = [f"{i.member}: {i.text}" for i in self.status().issues]
            raise AssertionError(f"{error}; status: {issues}; history: {self.story()}") from None

    def wait_healthy(self) -> ClusterStatus:
        return self.wait(lambda s: s.health == "ok", "the cluster is healthy")

    def healthy_primary(self) -> str:
        """Wait until the cluster is healthy and return its primary."""
        primary = self.wait_healthy().primary
        assert primary
        return primary

    def wait_new_primary(self, old: str) -> ClusterStatus:
        return self.wait(lambda s: s.primary not in (None, old) and s.phase == "steady", f"a primary other than {old}")

    def make_primary(self, member: str) -> None:
        """Make `member` the primary by a switchover, unless it already is.

        A switchover is refused until the member has applied what it missed."""
        if self.wait_healthy().primary != member:
            wait_until(
                lambda: self.raftctl("switchover", "--to", member, "--yes").returncode == 0,
                what=f"a switchover to {member}",
                timeout=WAIT_SECONDS,
            )
            assert self.wait_healthy().primary == member

    def switch_over(self) -> None:
        """Make another member the primary."""
        old = self.healthy_primary()
        self.make_primary(next(name for name in self.sandbox.layout.names if name != old))

    def stop_controller_for_upgrade(self, member: str) -> None:
        """Stop it as `bootstrap` does: it keeps the primary, and announces that it comes back."""
        stop_mark = Path(HostLayout(str(self.sandbox.directory / member)).restart_pending)
        stop_mark.touch()
        self.sandbox.stop(member, Target.CONTROLLER)
        stop_mark.unlink()

    def acknowledge_from(self, mode: str) -> None:
        """Set the mode of the healthy cluster. Only with `disk` can replicas that lost power replace a primary."""
        if self.wait_healthy().durability.acknowledge_from != mode:
            done = self.raftctl("config", "set", f"acknowledge_from={mode}", "--yes")
            assert done.returncode == 0, done

    def slow_disk(self, name: str, seconds: float) -> None:
        self.sandbox.slow_disk(name, seconds)

    def lose_packets(self, name: str, share: float, peer: str | None = None) -> None:
        self.sandbox.lose_packets(name, share, peer)

    def raftctl(self, *arguments: str, timeout: float = 150.0) -> subprocess.CompletedProcess[str]:
        return run_raftctl(self.sandbox, *arguments, timeout=timeout)

    def printed_status(self) -> dict[str, Any]:
        """Return the JSON of `raftctl status`."""
        return json.loads(self.raftctl("status", "-o", "json", *PATIENT).stdout)

    def history(self) -> list[HistoryEntry]:
        return self.cluster.history()

    def wait_for_entries(self, kind: str, member: str) -> list[HistoryEntry]:
        """Wait until the history has such entries. A member adds them a little after the event."""
        return wait_until(
            lambda: [entry for entry in self.history() if (entry.kind, entry.member) == (kind, member)],
            what=f"{kind} of {member} in the history",
            timeout=WAIT_SECONDS,
        )

    def story(self) -> list[str]:
        """Return the latest history, and what every mysqld does now."""
        try:
            happened = [f"{e.kind} {e.member} epoch {e.epoch}: {e.why}" for e in self.history()][-40:]
            return happened + busy_sessions(self.cluster.inventory)
        except Exception as error:  # noqa: BLE001 (only adds to another failure's message)
            return [str(error)]

    def endpoint(self, member: str) -> Endpoint:
        address = self.cluster.inventory.members()[member].mysql
        assert address is not None
        host, port = split_address(address)
        return dataclasses.replace(self.login, host=host, port=port)

    def primary_endpoint(self) -> Endpoint | None:
        primary = self.status().primary
        return self.endpoint(primary) if primary else None

    @contextlib.contextmanager
    def writing(self, *, patience: float = 2.0) -> Iterator[Writer]:
        """Start a writer on a new table, and stop it at the end.

        It waits `patience` seconds for each write. With a long patience, only real failures count as errors."""
        with connect_soon(self) as conn:
            conn.execute("DROP TABLE IF EXISTS raftctl_written")
        writer = PacedWriter(self.primary_endpoint, database=self.database, patience=patience)
        writer.start(WAIT_SECONDS)
        assert writer.wait_for(20, WAIT_SECONDS), (writer.errors[-3:], self.story())
        try:
            yield writer
        finally:
            writer.stop()

    def verify(self, writer: Writer) -> Tally:
        """Check that no row is lost or duplicated, and that all members are equal.

        Call it when the writer has stopped and the cluster can become healthy."""
        status = self.wait_healthy()
        assert status.primary
        tally = writer.tally(self.endpoint(status.primary))
        assert (tally.lost, tally.twice) == (0, 0), (tally, self.story())
        self.wait_equal(status.primary)
        return tally

    def wait_equal(self, primary: str) -> None:
        """Wait until all members have exactly the primary's transactions.

        Read these again each time: a write that its client has given up may still commit."""
        for member, place in self.cluster.inventory.members().items():
            if place.mysql and member != primary:
                self._wait_equal(member, primary)

    def _wait_equal(self, member: str, primary: str) -> None:
        def is_equal() -> bool:
            with contextlib.suppress(MySQLError):  # a MySQL group may still expel a member, whose mysqld then restarts
                return self.executed(member) == self.executed(primary)
            return False

        try:
            wait_until(is_equal, what=f"{member} equals {primary}", timeout=60)
        except AssertionError as error:
            has, wanted = self.executed(member), self.executed(primary)
            more, less = has - wanted, wanted - has
            raise AssertionError(f"{error}; it has {more or 'nothing'} more, {less or 'nothing'} less") from None

    def takes_a_write(self, member: str) -> bool:
        try:
            with connect(self.endpoint(member), connect_timeout=5.0, timeout=5.0) as conn:
                conn.execute(f"CREATE TABLE IF NOT EXISTS `{self.database}`.stray (id INT PRIMARY KEY)")
        except MySQLError:
            return False
        return True

    def executed(self, member: str) -> GTIDSet:
        with connect(self.own_endpoint(member), connect_timeout=30.0, timeout=30.0) as conn:
            return GTIDSet.parse(conn.scalar("SELECT @@GLOBAL.gtid_executed"))

    def data_directory(self, member: str) -> Path:
        layout = self.sandbox.layout
        return layout.place(self.sandbox.directory, layout.member(member)).datadir

    def own_endpoint(self, member: str) -> Endpoint:
        """Return the controller's account on a member, through its unix socket."""
        from raftctl.client.mysql_login import own_endpoint
        from raftctl.member_files.config import load_secrets

        secrets = load_secrets(self.cluster.inventory.credentials / "secrets.json")
        return own_endpoint(self.cluster.inventory.host(member), secrets)


def reopened(stage: Stage) -> Stage:
    """Open the cluster again with its current certificates."""
    return dataclasses.replace(stage, cluster=open_cluster(Options(inventory=stage.sandbox.inventory)))


def run_raftctl(sandbox: AnySandbox, *arguments: str, timeout: float = 150.0) -> subprocess.CompletedProcess[str]:
    """Run the program on this cluster, without a terminal."""
    return run_program("-i", str(sandbox.inventory), *arguments, timeout=timeout)


def connect_soon(stage: Stage):
    def probe():
        endpoint = stage.primary_endpoint()
        if endpoint is None:
            return None
        try:
            return connect(dataclasses.replace(endpoint), connect_timeout=10.0, timeout=10.0)
        except MySQLError:
            return None

    conn = wait_until(probe, what="a connection to the primary", timeout=WAIT_SECONDS)
    conn.execute(f"USE `{stage.database}`")
    return conn


class SideClient:
    """Writes to one member all the time, and notes when each write was acknowledged.

    It gives a write up after `patience` seconds, and stays connected to a server that is read-only."""

    def __init__(self, endpoint: Endpoint, database: str, clock: Callable[[], float], *, patience: float = 1.0) -> None:
        self._endpoint, self._database, self._clock, self._patience = endpoint, database, clock, patience
        self.acknowledged: list[float] = []
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def __enter__(self) -> SideClient:
        self._thread.start()
        return self

    def __exit__(self, *exc: object) -> None:
        self.leave()
        self._thread.join(5)

    def leave(self) -> None:
        """Stop writing, without waiting for the last write."""
        self._stop.set()

    def _run(self) -> None:
        while not self._stop.is_set():
            try:
                with connect(self._endpoint, connect_timeout=1.0, timeout=self._patience) as conn:
                    while not self._stop.is_set():
                        with contextlib.suppress(ReadOnly):
                            conn.execute(f"INSERT INTO `{self._database}`.side VALUES ()")
                            self.acknowledged.append(self._clock())
                        self._stop.wait(BUSY_PAUSE_SECONDS)
            except MySQLError:
                self._stop.wait(0.05)


@contextlib.contextmanager
def start_stage(
    *,
    namespaces: bool = True,
    nodes: int = 3,
    witnesses: int = 0,
    non_voters: int = 0,
    zones: Sequence[str] = (),
    settings: tuple[str, ...] = (),
    image: str = "",
    disks: bool = False,
    mysql_options: tuple[OptionFile, ...] = (),
    vip: bool = False,
    furnish: Callable[[AnySandbox], None] | None = None,
) -> Iterator[Stage]:
    """Start a new healthy cluster, and remove it at the end.

    Skips the test if it cannot have network namespaces. With `image`, the hosts are containers based on it. With
    `disks`, each member has its own disk, as `cut_power` needs; raises HostError if that is impossible.
    `zones`: one for each member, in the order db1, ..., w1, ..., r1, ...
    `furnish` gets the sandbox before its servers first start."""
    shape = Shape(nodes, witnesses, namespaces, parse_settings(settings), image, mysql_options, vip=vip)
    shape = replace(shape, non_voters=non_voters, zones=tuple(zones))
    with _started(shape, disks=disks, furnish=furnish) as (sandbox, own):
        yield _stage(sandbox, own)


@contextlib.contextmanager
def start_servers(*mysql_options: OptionFile, **shape: Any) -> Iterator[AnySandbox]:
    """Start a sandbox with `--no-bootstrap`, and remove it at the end. `shape`: further fields of Shape."""
    with _started(Shape(mysql_options=mysql_options, bootstrap=False, **shape), disks=False) as (sandbox, _):
        yield sandbox


def can_have_namespaces() -> bool:
    return os.geteuid() == 0 and bool(shutil.which("ip"))


def stage_of(sandbox: AnySandbox) -> Stage:
    """Return the stage of servers that the test has bootstrapped. Creates the application's account."""
    return _stage(bring_up(sandbox.directory), {})


def stage_as_it_runs(sandbox: AnySandbox) -> Stage:
    """Return the stage of an earlier release's sandbox, which `stage_of` would upgrade."""
    return _stage(sandbox, {})


def _stage(sandbox: AnySandbox, disks: Mapping[str, Disk]) -> Stage:
    login = read_option_file(sandbox.option_file)
    endpoint = Endpoint(user=login.user, password=login.password, tls=unverified_tls())
    return Stage(sandbox, open_cluster(Options(inventory=sandbox.inventory)), login.database, endpoint, disks)


@contextlib.contextmanager
def _started(
    shape: Shape, *, disks: bool, furnish: Callable[[AnySandbox], None] | None = None
) -> Iterator[tuple[AnySandbox, dict[str, Disk]]]:
    if shape.namespaces and not can_have_namespaces():
        pytest.skip("network namespaces need root and the ip command")
    parent = Path(tempfile.mkdtemp(prefix="rc-"))  # a unix socket's path must stay short
    directory, sandbox = parent / "s", None
    try:
        with contextlib.ExitStack() as mounts:
            own = _disks(directory, shape, mounts) if disks else {}
            try:
                with watched_sandbox(directory, in_containers=bool(shape.image)):
                    if furnish:
                        with exclusive(directory):
                            furnish(open_or_plan(directory, shape))
                    if own:
                        _install(directory, shape, own)
                    sandbox = bring_up(directory, shape)
                    yield sandbox, own
            finally:
                from raftctl.sandbox.cluster import open_sandbox

                with contextlib.suppress(UsageError):  # it never came to be
                    (sandbox or open_sandbox(directory)).down(purge=not disks)
    finally:
        shutil.rmtree(parent, ignore_errors=True)


def _disks(directory: Path, shape: Shape, mounts: contextlib.ExitStack) -> dict[str, Disk]:
    """Create a disk for each member of the sandbox that is started next."""
    with exclusive(directory):
        names = open_or_plan(directory, shape).layout.names
    for name in names:
        (directory / name).mkdir(mode=0o700)
    return {name: mounts.enter_context(mounted(directory / name, size=DISK_BYTES)) for name in names}


def _install(directory: Path, shape: Shape, disks: Mapping[str, Disk]) -> None:
    """Start the servers, and sync the files that a real host has had for long. raftctl must sync its own."""
    with exclusive(directory):
        open_or_plan(directory, shape).start_all()
    for disk in disks.values():
        disk.sync()


@contextlib.contextmanager
def clients_of(stage: Stage, member: str) -> Iterator[SideClient]:
    """Write to this member only, whoever is the primary."""
    with connect_soon(stage) as conn:
        conn.execute("CREATE TABLE IF NOT EXISTS side (n BIGINT AUTO_INCREMENT PRIMARY KEY)")
    with SideClient(stage.endpoint(member), stage.database, time.monotonic) as client:
        yield client
