"""A former primary returns without a full copy, however long it was away (rule R9). A copy can be slowed down."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator

import pytest
from msgspec.structs import replace

from raftctl.controller.mysqld_unit.pre_start_protocol import OPEN
from raftctl.errors import MySQLError
from raftctl.member_files import config
from raftctl.mysql.connection.client import connect
from raftctl.mysql.connection.errors import StatementTimeout
from raftctl.mysql.replication.clone import bandwidth, clone_progress, limit_bandwidth
from raftctl.sandbox.cluster import Target
from tests.support.programs.recovery_page import in_shell, recipe
from tests.support.sandboxes import mysqld_pid, wait_for_mysqld
from tests.support.stage import Stage, connect_soon
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns]

SETTINGS = ("failover.cooldown=0s", "raft.election_timeout=1500ms")
LIMIT_SECONDS = 6.0


class Old:
    """The primary at the start of a test."""

    def __init__(self, stage: Stage) -> None:
        self.stage, self.sandbox, self.name = stage, stage.sandbox, stage.healthy_primary()
        self.others = [name for name in self.sandbox.layout.names if name != self.name]
        self.directory = self.sandbox.directory / self.name
        self.since = stage.history()[-1].index
        path = self.directory / "controller.yaml"
        usual = config.load(path)
        path.write_bytes(config.dump(replace(usual, mysql=replace(usual.mysql, pre_start_seconds=LIMIT_SECONDS))))
        with connect_soon(stage) as conn:
            conn.execute("CREATE TABLE IF NOT EXISTS tail (n SERIAL, is_acknowledged BOOL)", timeout=30)
            conn.execute("INSERT INTO tail VALUES (NULL, TRUE)", timeout=30)

    def cut_off_with_a_tail(self) -> None:
        with connect(self.stage.endpoint(self.name), timeout=30.0) as conn:
            self.sandbox.partition([[self.name]], one_way=False)
            with pytest.raises(StatementTimeout):
                conn.execute(f"INSERT INTO {self.stage.database}.tail VALUES (NULL, FALSE)", timeout=1.0)

    def stays_down(self) -> None:
        wait_until(lambda: not mysqld_pid(self.sandbox, self.name), what="mysqld has ended", timeout=60)
        end = time.monotonic() + 2 * LIMIT_SECONDS
        wait_until(lambda: mysqld_pid(self.sandbox, self.name) or time.monotonic() > end, what="the limit", timeout=60)
        assert not mysqld_pid(self.sandbox, self.name)

    def events(self) -> set[str]:
        return {entry.kind for entry in self.stage.history() if entry.index > self.since and entry.member == self.name}

    def returns_without_a_copy(self) -> None:
        self.stage.wait_equal(self.stage.healthy_primary())
        outcomes = {"unacknowledged-removed", "unacknowledged-kept", "rebuild-started"}
        assert wait_until(lambda: self.events() & outcomes, what="the history") == {"unacknowledged-removed"}


@pytest.fixture
def old(stage: Stage) -> Iterator[Old]:
    yield Old(stage)
    stage.sandbox.heal()
    for name in stage.sandbox.layout.names:
        stage.sandbox.start(name, Target.HOST)


@pytest.mark.parametrize("meanwhile", ["nothing", "a reboot", "no controller"])
def test_a_long_partition_costs_no_copy(stage: Stage, old: Old, meanwhile: str) -> None:
    old.cut_off_with_a_tail()
    if meanwhile == "a reboot":
        stage.sandbox.kill(old.name, Target.HOST)
        stage.sandbox.start(old.name, Target.HOST)
    elif meanwhile == "no controller":
        stage.sandbox.kill(old.name, Target.CONTROLLER)
    old.stays_down()
    stage.wait_new_primary(old.name)
    stage.sandbox.start(old.name, Target.CONTROLLER)
    stage.wait(lambda s: any(OPEN in (row.note or "") for row in s.members), "status says how to start it")
    stage.sandbox.heal()
    old.returns_without_a_copy()


def test_a_controller_that_starts_slowly_costs_no_copy(stage: Stage, old: Old) -> None:
    old.cut_off_with_a_tail()
    for target in (Target.WATCHDOG, Target.CONTROLLER, Target.MYSQLD):
        stage.sandbox.kill(old.name, target, restart=False)
    stage.wait_new_primary(old.name)
    stage.sandbox.heal()
    stage.sandbox.start(old.name, Target.CONTROLLER)
    stage.sandbox.freeze(old.name, Target.CONTROLLER)
    try:
        stage.sandbox.start(old.name, Target.MYSQLD)
        old.stays_down()
    finally:
        stage.sandbox.thaw(old.name, Target.CONTROLLER)
    stage.sandbox.start(old.name, Target.WATCHDOG)
    old.returns_without_a_copy()


def test_killed_commits_that_wait_in_a_living_mysqld_cost_no_copy(stage: Stage, old: Old) -> None:
    """Fencing from another host ends the sessions, but cannot end the process."""
    stage.sandbox.kill(old.name, Target.WATCHDOG, restart=False)
    old.cut_off_with_a_tail()
    stage.sandbox.kill(old.name, Target.CONTROLLER)
    with connect(stage.own_endpoint(old.name), timeout=30.0) as conn:
        conn.execute("SET GLOBAL offline_mode = ON")
    stage.wait_new_primary(old.name)
    stage.sandbox.heal()
    stage.sandbox.start(old.name, Target.HOST)
    old.returns_without_a_copy()


@pytest.mark.parametrize("dead", ["its own", "all others"])
def test_dead_controllers_do_not_keep_it_down(stage: Stage, old: Old, dead: str) -> None:
    pid = mysqld_pid(stage.sandbox, old.name)
    for name in [old.name] if dead == "its own" else old.others:
        stage.sandbox.kill(name, Target.CONTROLLER)
    stage.sandbox.kill(old.name, Target.MYSQLD)
    assert wait_for_mysqld(stage.sandbox, old.name, other_than=pid)
    assert not stage.takes_a_write(old.name)


def test_it_starts_when_no_replica_can_take_over(stage: Stage, old: Old) -> None:
    stage.sandbox.kill(old.others[0], Target.HOST)
    old.cut_off_with_a_tail()
    old.stays_down()
    stage.sandbox.heal()
    wait_until(lambda: stage.takes_a_write(old.name), what="writes go on", timeout=90)
    assert "unacknowledged-removed" not in old.events()


def test_a_person_starts_it_and_limits_the_bandwidth_of_the_copy(stage: Stage, old: Old) -> None:
    def limit(text: str) -> None:
        in_shell(stage, recipe("max_bandwidth", {"100M": text}))

    def while_it_copies() -> int | None:
        with contextlib.suppress(MySQLError), connect(stage.own_endpoint(old.name), timeout=10.0) as conn:
            if (now := clone_progress(conn)) and (now.state, now.stage) == ("In Progress", "FILE COPY"):
                return bandwidth(conn)
        return None

    with connect(stage.own_endpoint(old.others[0]), timeout=30.0) as conn:
        limit_bandwidth(conn, 77)  # the DBA's own
    with connect_soon(stage) as conn:
        conn.execute("CREATE TABLE ballast (n SERIAL, b LONGBLOB)", timeout=60)
        for _ in range(30):
            conn.execute("INSERT INTO ballast VALUES (NULL, REPEAT('x', 4 << 20))", timeout=60)
    limit("1M")
    old.cut_off_with_a_tail()
    old.stays_down()
    skip = old.directory / "state" / OPEN
    assert f"touch {skip}" in (old.directory / "log" / "mysqld.log").read_text()
    in_shell(stage, recipe("skip-pre-start", {"/var/lib/raftctl": old.directory}))
    wait_for_mysqld(stage.sandbox, old.name)
    stage.sandbox.heal()
    wait_until(lambda: while_it_copies() == 1, what="a limited copy", timeout=90)
    limit("2M")
    wait_until(lambda: while_it_copies() == 2, what="the running copy has the new limit")
    limit("none")
    stage.wait_equal(stage.healthy_primary())
    with connect(stage.own_endpoint(old.others[0]), timeout=30.0) as conn:
        assert bandwidth(conn) == 77


def test_force_members_starts_it(stage: Stage, old: Old) -> None:
    old.cut_off_with_a_tail()
    stage.sandbox.power_off(old.others)
    old.stays_down()
    in_shell(stage, recipe("force-members", {"db4 db5": old.name}), answer=stage.cluster.name)
    assert stage.takes_a_write(old.name)
    assert not (old.directory / "state" / OPEN).exists()
