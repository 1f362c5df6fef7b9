"""Members of a MySQL group are added, removed and changed while an application writes."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator

import pytest

from raftctl.cli.options import Options
from raftctl.client.cluster import open_cluster
from raftctl.cluster.gtid import GTIDSet
from raftctl.hosts.services import Unit
from raftctl.mysql.accounts import replication_user
from raftctl.mysql.connection.client import connect
from raftctl.sandbox.cluster import Target
from raftctl.sandbox.distribution import MySQLDistribution
from tests.support.faults.errant import create_user, write_errant
from tests.support.programs.group_page import fault
from tests.support.stage import CALM, Stage, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns]


@pytest.fixture(scope="module")
def stage(distribution: MySQLDistribution) -> Iterator[Stage]:
    with start_stage(settings=("engine=group", *CALM)) as made:
        yield made


def member(stage: Stage, *arguments: str) -> None:
    done = stage.raftctl("member", *arguments, "--yes", timeout=180.0)
    assert done.returncode == 0, (done, stage.story())


def scalar(stage: Stage, name: str, query: str) -> object:
    with connect(stage.own_endpoint(name), connect_timeout=10.0, timeout=10.0) as conn:
        return conn.scalar(query)


def test_a_host_joins_and_the_primary_leaves_under_load(stage: Stage) -> None:
    stage.wait_healthy()
    with stage.writing() as writer:
        assert stage.sandbox.add(witness=False) == "db4"
        stage = dataclasses.replace(stage, cluster=open_cluster(Options(inventory=stage.sandbox.inventory)))
        member(stage, "add", "db4")
        status = stage.wait_healthy()
        assert (status.quorum.voters, status.failures_tolerated) == (4, 1)

        old = status.primary
        assert old
        member(stage, "remove", old)
        status = stage.wait(lambda s: s.primary not in (None, old), "another primary")
        assert status.quorum.voters == 3
        assert writer.wait_for(20, 60), stage.story()
        assert scalar(stage, old, "SELECT @@GLOBAL.super_read_only AND @@GLOBAL.offline_mode") == 1
        assert not stage.sandbox.host(old).services.is_active(Unit.CONTROLLER, timeout=10.0)
        known = f"SELECT COUNT(*) FROM mysql.user WHERE user = '{replication_user(old)}'"
        assert scalar(stage, str(status.primary), known) == 0

        member(stage, "add", old)  # with the data that it has
        stage.wait_healthy()
        assert scalar(stage, old, "SELECT @@GLOBAL.offline_mode") == 0
        assert "nothing" in stage.raftctl("member", "rejoin", old, "--yes").stdout
    stage.verify(writer)


def test_an_async_member_follows_each_new_primary(stage: Stage) -> None:
    stage = dataclasses.replace(stage, cluster=open_cluster(Options(inventory=stage.sandbox.inventory)))
    status = stage.wait_healthy()
    assert status.primary
    name = next(row.name for row in status.members if row.name != status.primary)
    with stage.writing() as writer:
        member(stage, "set", name, "role=async")
        stage.wait_healthy()
        in_group = "SELECT COUNT(*) FROM performance_schema.replication_group_members WHERE MEMBER_STATE <> 'OFFLINE'"
        assert scalar(stage, name, in_group) == 0
        stage.sandbox.kill(status.primary, Target.MYSQLD)
        assert stage.wait_new_primary(status.primary).primary != name
        stage.wait_healthy()
        assert writer.wait_for(20, 60), stage.story()
        member(stage, "set", name, "role=data")
        stage.wait_healthy()
        sources = "SELECT COUNT(*) FROM performance_schema.replication_connection_configuration WHERE CHANNEL_NAME = ''"
        assert scalar(stage, name, sources) == 0
    stage.verify(writer)


def test_a_member_whose_data_do_not_fit_returns_by_itself(stage: Stage) -> None:
    """CLONE replaces its data: after a write to it alone, and after its applier has failed."""
    stage = dataclasses.replace(stage, cluster=open_cluster(Options(inventory=stage.sandbox.inventory)))
    status = stage.wait_healthy()
    primary = str(status.primary)
    name = next(row.name for row in status.members if row.name != primary)
    with stage.writing() as writer:
        before = rebuilds(stage, name)
        stage.sandbox.kill(name, Target.CONTROLLER)
        with connect(stage.own_endpoint(name), connect_timeout=10.0, timeout=60.0) as conn:
            conn.execute("STOP GROUP_REPLICATION")
        errant = write_errant(stage, name)
        stage.sandbox.start(name, Target.CONTROLLER)
        stage.wait(lambda _: rebuilds(stage, name) == before + 1, "it is rebuilt")
        row = next(row for row in stage.wait_healthy().members if row.name == name)
        assert row.mysql
        assert row.mysql.saved
        assert not errant <= stage.executed(name)

        create_user(stage, name, "twice", log=False)
        with connect(stage.own_endpoint(primary), connect_timeout=10.0, timeout=10.0) as conn:
            conn.execute("CREATE USER 'twice'@'localhost' ACCOUNT LOCK")  # its applier fails
        stage.wait(lambda _: rebuilds(stage, name) == before + 2, "it is rebuilt again")
        stage.wait_healthy()
    stage.verify(writer)


def test_a_member_returns_although_the_others_have_purged_their_binary_logs(stage: Stage) -> None:
    stage = dataclasses.replace(stage, cluster=open_cluster(Options(inventory=stage.sandbox.inventory)))
    name = "db3"
    with stage.writing() as writer:
        before = rebuilds(stage, name)
        with fault(stage, "A replica is cut off"):
            cut_off = stage.wait(lambda s: name not in (s.durability.sync_set or (name,)), "it is locked out")
            assert writer.wait_for(20, 60), stage.story()
            for other in cut_off.durability.sync_set or ():
                purge(stage, other, stage.executed(str(cut_off.primary)))
        stage.wait(lambda _: rebuilds(stage, name) == before + 1, "it is rebuilt")
        stage.wait_healthy()
    stage.verify(writer)


def purge(stage: Stage, name: str, gtids: GTIDSet) -> None:
    """Delete the binary logs with these transactions."""
    with connect(stage.own_endpoint(name), connect_timeout=10.0, timeout=10.0) as conn:

        def is_purged() -> bool:
            conn.execute("FLUSH BINARY LOGS")
            return gtids <= GTIDSet.parse(conn.scalar("SELECT @@GLOBAL.gtid_purged"))

        conn.execute("SET GLOBAL binlog_expire_logs_seconds = 1")
        wait_until(is_purged, what=f"{name} has purged its binary logs")
        conn.execute("SET GLOBAL binlog_expire_logs_seconds = DEFAULT")


def rebuilds(stage: Stage, name: str) -> int:
    return sum(entry.kind == "rebuilt" and entry.member == name for entry in stage.history())
