"""The MySQL clusters that are compared, with and without raftctl."""

from __future__ import annotations

import contextlib
import os
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Final
from unittest import mock

from raftctl.cli.confirmation import parse_settings
from raftctl.controller.mysqld.death_watch import SANDBOX_OLD_KERNEL
from raftctl.hosts.services import Unit
from raftctl.mysql.connection.client import Endpoint, connect
from raftctl.sandbox.base import AnySandbox, Target
from raftctl.sandbox.cluster import open_sandbox
from raftctl.sandbox.layout import Shape
from raftctl.status.model import ClusterStatus, IssueCode
from tests.bench import names
from tests.bench.aged import AGES, Age, Crowd, start_aged
from tests.bench.sandboxes import data_members, planned
from tests.bench.unmanaged import (
    DATABASE,
    EachEvent,
    GroupAlone,
    GroupTuned,
    Plain,
    Script,
    Unmanaged,
    start_unmanaged,
)
from tests.support.faults.delay import delayed
from tests.support.releases import Release
from tests.support.stage import SideClient, Stage, stage_as_it_runs, stage_of
from tests.support.waiting import wait_until

GIVE_UP_SECONDS: Final = 90.0
PATIENCE_SECONDS: Final = 20.0
SETTLE_SECONDS: Final = 1.0  # a cluster that has just started still works
# Within the cooldown, a second failover for the same cause waits a second longer.
REPEATED: Final = "failover.cooldown=0s"
ZONES: Final = ("a", "a", "b", "b", "c")  # 2+2+witness
REGION: Final = "far"
ZONE_TRIP_SECONDS, REGION_TRIP_SECONDS = 0.002, 0.060


class System:
    """A running cluster, with or without raftctl. `names`: the members that can become the primary.

    `release`: what runs there, if not this tree."""

    def __init__(self, running: Stage | Unmanaged, crowd: Crowd | None = None, release: Release | None = None) -> None:
        self.running, self._crowd, self.release = running, crowd, release
        self.stage = running if isinstance(running, Stage) else None
        self.sandbox: AnySandbox = running.sandbox
        self.names = data_members(self.sandbox)
        with connect(self.endpoint(self.primary), timeout=30.0) as conn:
            conn.execute(f"CREATE TABLE {DATABASE}.side (id BIGINT AUTO_INCREMENT PRIMARY KEY)")
        time.sleep(SETTLE_SECONDS)

    @property
    def primary(self) -> str:
        return self.stage.healthy_primary() if self.stage else self.running.primary

    def endpoint(self, name: str) -> Endpoint:
        return self.running.endpoint(name)

    def settle(self) -> None:
        """Wait until the cluster is as it was before a fault."""
        assert self.stage
        self.stage.wait_healthy()
        if self._crowd:
            self._crowd.fill()
        time.sleep(SETTLE_SECONDS)

    def pids(self, unit: Unit) -> list[int]:
        return [self.sandbox.host(name).services.main_pid(unit, timeout=5.0) for name in self.names]

    def kill_mysqld(self, name: str) -> None:
        """It stays down: its restart would take processor time from the failover, unlike on a host of its own."""
        self.sandbox.kill(name, Target.MYSQLD, restart=False)

    def start_mysqld(self, name: str) -> None:
        self.sandbox.start(name, Target.MYSQLD)

    def switch_over(self, target: str) -> None:
        if self.stage is None:
            self.running.switch_over(target)
        else:
            self.run("switchover", "--to", target, "--yes")

    def run(self, *arguments: str) -> None:
        """Run a command of the cluster's own release."""
        assert self.stage
        if self.release:
            self.release.run("-i", str(self.sandbox.directory / "inventory.yaml"), *arguments)
        else:
            done = self.stage.raftctl(*arguments)
            assert done.returncode == 0, done.stderr

    @contextlib.contextmanager
    def writing(self, *, patience: float = PATIENCE_SECONDS) -> Iterator[dict[str, list[float]]]:
        """Write to all members. Yields the times of the acknowledged writes by member; the lists grow."""
        with contextlib.ExitStack() as stack:
            clients = {
                name: stack.enter_context(SideClient(self.endpoint(name), DATABASE, time.monotonic, patience=patience))
                for name in self.names
            }
            stack.callback(lambda: [client.leave() for client in clients.values()])
            acknowledged = {name: client.acknowledged for name, client in clients.items()}
            wait_until(lambda: len(acknowledged[self.primary]) > 20, what="writes", timeout=30)
            yield acknowledged


@contextlib.contextmanager
def managed(
    *settings: str, nodes: int = 3, witnesses: int = 0, options: Mapping[str, str] | None = None, vip: bool = False
) -> Iterator[System]:
    """`settings`: raftctl's. `options`: mysqld's."""
    with planned(Shape(nodes, witnesses, True, parse_settings((REPEATED, *settings)), vip=vip), options) as sandbox:
        yield System(stage_of(sandbox))


@contextlib.contextmanager
def _on_old_kernel() -> Iterator[System]:
    with mock.patch.dict(os.environ, {SANDBOX_OLD_KERNEL: "1"}), managed() as system:
        yield system


class _EarlierStage(Stage):
    def wait_healthy(self) -> ClusterStatus:
        """Today's `status` may warn of these controllers."""
        return self.wait(
            lambda now: {issue.code for issue in now.issues} <= {IssueCode.CONTROLLER_TOO_OLD}, "the cluster is healthy"
        )


@contextlib.contextmanager
def _earlier(version: str, *options: str) -> Iterator[System]:
    with tempfile.TemporaryDirectory(prefix="rc-") as parent:
        release, directory = Release(version, Path(parent)), f"{parent}/s"
        try:
            release.run("sandbox", "up", directory, "--network=netns", "--set", REPEATED, *options)
            yield System(_EarlierStage(**vars(stage_as_it_runs(open_sandbox(Path(directory))))), release=release)
        finally:
            release.attempt("sandbox", "down", directory, "--purge")


@contextlib.contextmanager
def _aged(age: Age) -> Iterator[System]:
    with start_aged(age, settings=(REPEATED,)) as (stage, crowd):
        yield System(stage, crowd)


@contextlib.contextmanager
def _unmanaged(kind: type[Unmanaged], *, nodes: int = 3) -> Iterator[System]:
    with start_unmanaged(kind, nodes=nodes) as running:
        yield System(running)


@contextlib.contextmanager
def _zoned(*, distant: int = 0) -> Iterator[System]:
    """`distant`: how many members the region has. They do not vote."""
    settings, zones = parse_settings((REPEATED, "durability=zone")), ZONES + (REGION,) * distant
    with planned(Shape(4, 1, True, settings, non_voters=distant, zones=zones)) as sandbox:
        stage = stage_of(sandbox)
        with _apart(sandbox):
            yield System(stage)


@contextlib.contextmanager
def _plain_zoned() -> Iterator[System]:
    with planned(Shape(4, 1, True, bootstrap=False, zones=ZONES), Plain.options) as sandbox:
        sandbox.start_all()
        with _apart(sandbox):
            yield System(Plain(sandbox))


def _apart(sandbox: AnySandbox) -> contextlib.AbstractContextManager[None]:
    layout = sandbox.layout

    def round_trip(*ends: str) -> float:
        zones = {layout.member(name).zone for name in ends}
        return 0.0 if len(zones) == 1 else REGION_TRIP_SECONDS if REGION in zones else ZONE_TRIP_SECONDS

    return delayed(layout.network(), layout.names, round_trip)


START: Final[dict[str, Callable[[], contextlib.AbstractContextManager[System]]]] = {
    names.RAFTCTL: managed,
    names.OLD_KERNEL: _on_old_kernel,
    names.FROM_MEMORY: partial(managed, "acknowledge_from=memory"),
    names.ENGINE_GROUP: partial(managed, "engine=group"),
    names.TWO: partial(managed, nodes=2, witnesses=1),
    names.TWO_AVAILABLE: partial(managed, "durability_policy=available", nodes=2, witnesses=1),
    names.TWO_EARLIER: partial(_earlier, "1.5.0", "--nodes", "2", "--witnesses", "1"),
    names.FIVE: partial(managed, nodes=5),
    names.NINE: partial(managed, nodes=9),
    names.HASTY: partial(managed, "raft.election_timeout=200ms"),
    names.WITH_VIP: partial(managed, vip=True),
    names.GROUP_WITH_VIP: partial(managed, "engine=group", vip=True),
    names.EARLIER: partial(_earlier, names.EARLIER, "--vip"),
    names.EARLIER_GROUP: partial(_earlier, names.EARLIER, "--vip", "--set", "engine=group"),
    names.WITHOUT_FLUSHER: partial(_earlier, names.WITHOUT_FLUSHER),
    names.MEDIUM: partial(_aged, AGES["medium"]),
    names.LARGE: partial(_aged, AGES["large"]),
    names.PLAIN: partial(_unmanaged, Plain),
    names.GROUP: partial(_unmanaged, GroupAlone),
    names.GROUP_TUNED: partial(_unmanaged, GroupTuned),
    names.SCRIPT: partial(_unmanaged, Script),
    names.EACH_EVENT: partial(_unmanaged, EachEvent),
    names.SCRIPT_OF_NINE: partial(_unmanaged, Script, nodes=9),
    names.ZONED: _zoned,
    names.WITH_REGION: partial(_zoned, distant=2),
    names.PLAIN_ZONED: _plain_zoned,
}
