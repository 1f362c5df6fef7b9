"""Connections or disk space are used up.

No acknowledged write is lost, `status` says why, and the cluster recovers by itself as soon as there is room again."""

from __future__ import annotations

import contextlib
import errno
import os
from pathlib import Path

import pytest

from raftctl.errors import MySQLError
from raftctl.member_files.layout import HostLayout
from raftctl.mysql.connection.client import connect
from raftctl.planner.group.settings import WEIGHT
from raftctl.sandbox.cluster import Target
from raftctl.sandbox.distribution import MySQLDistribution
from raftctl.status.model import ClusterStatus, IssueCode
from tests.support.faults.own_disk import own_disk
from tests.support.full_server import check_survives_and_is_fenced
from tests.support.stage import Stage, start_stage
from tests.support.waiting import wait_until

SPACE_NOTICED_SECONDS = 240.0  # MySQL looks for space once a minute, for each file that it waits for
NO_SPACE = os.strerror(errno.ENOSPC)

pytestmark = [pytest.mark.mysql, pytest.mark.netns]

SETTINGS = ()  # the default timeouts: detection is the subject here


def test_hundreds_of_clients(stage: Stage) -> None:
    check_survives_and_is_fenced(stage, 300)


def test_replicas_that_find_no_connection(stage: Stage) -> None:
    """Commits wait for the replicas, and keep the connections that these need. So another host becomes the primary."""
    old = stage.healthy_primary()
    with stage.writing() as writer, connect(stage.own_endpoint(old), connect_timeout=10.0, timeout=10.0) as admin:
        usual = admin.scalar("SELECT @@GLOBAL.max_connections")
        admin.execute("SET GLOBAL max_connections = 1")
        for member in stage.sandbox.layout.names:
            if member != old:
                with connect(stage.own_endpoint(member), connect_timeout=10.0, timeout=10.0) as conn:
                    conn.execute("STOP REPLICA IO_THREAD")
        stage.wait_new_primary(old)
        assert writer.wait_for(20, 60), stage.story()
        assert "max_connections" in why_it_failed_over(stage)
        with contextlib.suppress(MySQLError):  # fencing has restarted mysqld
            admin.execute("SET GLOBAL max_connections = %s", (usual,))
        stage.wait_healthy()
    stage.verify(writer)


# --- disk space -----------------------------------------------------------------------------------------


def says_full(status: ClusterStatus, member: str) -> bool:
    return any(i.code is IssueCode.DISK_FULL and i.member == member for i in status.issues)


def has_ended_for_want_of_space(stage: Stage, member: str) -> bool:
    """Whether mysqld has ended because its disk is full.

    InnoDB ends it if the next redo log file has no space. That rarely happens within these seconds."""
    layout = stage.sandbox.layout
    error_log = layout.place(stage.sandbox.directory, layout.member(member)).error_log
    return "Failed to resize unused redo log file" in error_log.read_text(errors="replace")


def test_a_primary_whose_disk_stalls_or_is_full_is_replaced(stage: Stage) -> None:
    """Its mysqld waits during a commit, but answers every SELECT and sends heartbeats to the replicas."""
    assert stage.raftctl("config", "set", "failover.cooldown=0s", "--yes").returncode == 0  # both have the same cause
    member = stage.healthy_primary()
    with own_disk(stage, member) as disk:
        stage.wait_new_primary(member)
        stage.make_primary(member)
        # If the disk stalls while a new primary forgets its old source, mysqld answers no SELECT either.
        wait_until(lambda: has_no_source(stage, member), what=f"{member} has forgotten its source")
        with stage.writing() as writer:
            with disk.stalled():
                stage.wait_new_primary(member)
                assert writer.wait_for(20, 60), stage.story()
            stage.wait_healthy()
            assert "has completed no write" in why_it_failed_over(stage)
            stage.make_primary(member)
            with disk.full():
                stage.wait(lambda s: says_full(s, member), "status says that the disk is full")
                stage.wait_new_primary(member)
                assert writer.wait_for(20, 60), stage.story()
            stage.wait_healthy()
        assert "has been full" in why_it_failed_over(stage) or has_ended_for_want_of_space(stage, member), stage.story()
        stage.verify(writer)
    stage.wait_healthy()
    assert stage.raftctl("config", "undo", "--yes").returncode == 0


def has_no_source(stage: Stage, member: str) -> bool:
    with connect(stage.own_endpoint(member), connect_timeout=10.0, timeout=10.0) as conn:
        return not conn.query("SELECT HOST FROM performance_schema.replication_connection_configuration")


def why_it_failed_over(stage: Stage) -> str:
    return [entry.why for entry in stage.history() if entry.kind == "begin-failover"][-1]


@pytest.mark.long
def test_a_replica_without_space_is_not_waited_for(stage: Stage) -> None:
    before = stage.wait_healthy()
    member = next(m for m in stage.sandbox.layout.names if m not in (before.primary, before.leader))
    with own_disk(stage, member) as disk:
        before = stage.wait_healthy()
        with disk.full(), stage.writing(patience=30.0) as writer:
            stage.wait(lambda s: says_full(s, member), "status says that the disk is full")
            stage.wait(lambda s: member not in (s.durability.sync_set or ()), f"{member} acknowledges nothing")
            assert writer.wait_for(200, 60), stage.story()
        after = stage.wait(lambda s: s.health == "ok", "the cluster is healthy", timeout=SPACE_NOTICED_SECONDS)
        assert (after.primary, after.epoch) == (before.primary, before.epoch)
        assert member in (after.durability.sync_set or ())
        assert writer.errors == []
        stage.verify(writer)
    stage.wait_healthy()


@pytest.mark.long
def test_a_mysql_group_does_not_elect_a_member_without_space(distribution: MySQLDistribution) -> None:
    """It works on. The full member could not apply what it has received, so nobody could write."""
    with start_stage(settings=("engine=group",)) as group, own_disk(group, "db3") as disk:
        assert group.raftctl("member", "set", "db3", "priority=20", "--yes").returncode == 0
        group.make_primary("db1")
        with group.writing(patience=30.0) as writer:
            with disk.full():
                group.wait(lambda s: says_full(s, "db3"), "status says that the disk is full")
                wait_until(lambda: weight(group, "db3") == 1, what="the group would not elect db3")
                assert writer.wait_for(500, 120), group.story()
                assert writer.errors == []
                group.sandbox.kill("db1", Target.MYSQLD)
                assert group.wait_new_primary("db1").primary == "db2"
                assert writer.wait_for(20, 60), group.story()
            group.wait(lambda s: s.health == "ok", "db3 has found space", timeout=SPACE_NOTICED_SECONDS)
        group.verify(writer)
        wait_until(lambda: weight(group, "db3") == WEIGHT + 20, what="the group may elect db3 again")


def weight(group: Stage, name: str) -> object:
    with connect(group.own_endpoint(name), connect_timeout=10.0, timeout=10.0) as conn:
        return conn.scalar("SELECT @@GLOBAL.group_replication_member_weight")


def test_a_primarys_controller_without_space_hands_over_to_another_host(stage: Stage) -> None:
    """The controller cannot write its log, so it ends again and again.

    Its mysqld is fenced when the lease ends."""
    member = stage.healthy_primary()
    log = stage.sandbox.directory / member / "log" / "controller.log"
    state = Path(HostLayout(stage.cluster.inventory.host(member).directory).state)
    with own_disk(stage, member, state) as disk:
        stage.make_primary(member)
        with stage.writing() as writer:
            with disk.full():
                stage.wait(lambda s: says_full(s, member), "status says that the disk is full")
                decide_much(stage, log)
                stage.wait_new_primary(member)
                assert writer.wait_for(20, 60), stage.story()
            stage.wait_healthy()
        stage.verify(writer)
    stage.wait_healthy()


def decide_much(stage: Stage, log: Path) -> None:
    """Write to the log until the controller has no space beyond what it has allocated."""

    def has_said_so() -> bool:
        for path in ("/v1/pause", "/v1/resume"):
            body = {"by": "test", "reason": "x" * 10_000}
            stage.cluster.post(stage.status(), path, body, 10.0)
        full = [line for line in log.read_text().splitlines() if NO_SPACE in line]
        return any(".json" not in line and "will be retried" not in line for line in full)  # those are other files

    wait_until(has_said_so, what="there is no space for the log", timeout=60)
