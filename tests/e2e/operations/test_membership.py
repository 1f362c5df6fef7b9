"""Members are added, removed and changed while an application writes."""

from __future__ import annotations

import dataclasses
from pathlib import Path

import pytest

from raftctl.cli.options import Options
from raftctl.client.cluster import open_cluster
from raftctl.hosts.services import Unit
from raftctl.mysql.accounts import replication_user
from raftctl.mysql.connection.client import connect
from raftctl.sandbox.cluster import Target
from raftctl.sandbox.mysqld import greets
from raftctl.status.model import IssueCode
from tests.chaos.outcome import root_of
from tests.support.stage import Stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns]


def member(stage: Stage, *arguments: str) -> None:
    done = stage.raftctl("member", *arguments, "--yes", timeout=180.0)
    assert done.returncode == 0, (done, stage.story())


def reopened(stage: Stage) -> Stage:
    """Open the cluster again with the changed inventory."""
    return dataclasses.replace(stage, cluster=open_cluster(Options(inventory=stage.sandbox.inventory)))


def member_rows(stage: Stage) -> dict[str, tuple[str, bool | None, int]]:
    return {row.name: (row.role, row.in_sync_set, row.priority) for row in stage.status().members}


def accounts(stage: Stage, at: str) -> set[str]:
    with connect(stage.own_endpoint(at), connect_timeout=10.0, timeout=10.0) as conn:
        return {row["user"] for row in conn.query("SELECT user AS user FROM mysql.user")}


def test_add_and_remove_under_load(stage: Stage) -> None:
    stage.wait_healthy()
    with stage.writing() as writer:
        # A fourth host comes.
        assert stage.sandbox.add(witness=False) == "db4"
        stage = reopened(stage)
        member(stage, "add", "db4")
        status = stage.wait_healthy()
        assert (status.quorum.voters, status.durability.required_acks) == (4, 2)
        assert {row.name: row.vote for row in status.members} == dict.fromkeys(stage.sandbox.layout.names, "voter")
        assert writer.wait_for(20, 60)

        # The primary is removed: it switches over, stays up and is nobody's any more.
        old = status.primary
        assert old
        with connect(root_of(stage, old), connect_timeout=10.0) as administrator:
            member(stage, "remove", old)
            wait_until(administrator.has_hung_up, what="a session that offline_mode spares is closed too")
        status = stage.wait(lambda s: s.primary not in (None, old), "another primary")
        assert writer.wait_for(20, 60)
        assert status.quorum.voters == 3
        assert status.primary
        with connect(stage.own_endpoint(old), connect_timeout=10.0, timeout=10.0) as conn:
            assert conn.scalar("SELECT @@GLOBAL.super_read_only AND @@GLOBAL.offline_mode") == 1
        assert not stage.sandbox.host(old).services.is_active(Unit.CONTROLLER, timeout=10.0)
        assert replication_user(old) not in accounts(stage, status.primary)

        # And comes back, with the data that it has.
        member(stage, "add", old)
        stage.wait_healthy()
        with connect(stage.own_endpoint(old), connect_timeout=10.0, timeout=10.0) as conn:
            assert conn.scalar("SELECT @@GLOBAL.offline_mode") == 0
        assert "offline_mode" not in (stage.sandbox.directory / old / "data" / "mysqld-auto.cnf").read_text()
        assert writer.wait_for(20, 60)
    stage.verify(writer)


def test_a_member_without_mysqld_is_removed_and_comes_back(stage: Stage) -> None:
    """No old process remains.

    This also holds if the first command was interrupted."""
    stage = reopened(stage)
    status = stage.wait_healthy()
    name = next(row.name for row in status.members if row.name not in (status.primary, status.leader))
    services = stage.sandbox.host(name).services
    watchdog = services.main_pid(Unit.WATCHDOG, timeout=10.0)
    with stage.writing() as writer:
        stage.sandbox.kill(name, Target.MYSQLD, restart=False)
        stage.cluster.post(status, "/v1/members/remove", {"name": name, "by": "a test"}, 30.0)
        stage.wait(lambda s: (IssueCode.NOT_A_MEMBER, name) in {(i.code, i.member) for i in s.issues}, f"{name} is out")
        member(stage, "remove", name)
        assert not any(services.is_active(unit, timeout=10.0) for unit in (Unit.CONTROLLER, Unit.WATCHDOG))
        stage.sandbox.start(name, Target.MYSQLD)
        wait_until(lambda: greets(Path(stage.own_endpoint(name).unix_socket)), what="its mysqld is up", timeout=60)
        member(stage, "add", name)
        stage.wait_healthy()
        assert services.main_pid(Unit.WATCHDOG, timeout=10.0) != watchdog
        assert writer.wait_for(20, 60)
    stage.verify(writer)


def test_a_replica_becomes_async_and_acknowledges_again(stage: Stage) -> None:
    """While it is async, its acknowledgement does not count and it is never promoted."""
    stage = reopened(stage)
    status = stage.wait_healthy()
    assert status.primary
    name = next(row.name for row in status.members if row.name != status.primary and row.in_sync_set)
    assert stage.raftctl("member", "set", status.primary, "role=async", "--yes").returncode == 1
    with stage.writing(patience=30.0) as writer:
        member(stage, "set", name, "role=async", "priority=7")
        stage.wait_healthy()
        assert member_rows(stage)[name] == ("async", False, 7)
        with connect(stage.own_endpoint(name), connect_timeout=10.0, timeout=10.0) as conn:
            assert conn.scalar("SELECT @@GLOBAL.rpl_semi_sync_replica_enabled") == 0
        refused = stage.raftctl("switchover", "--to", name, "--yes")
        assert refused.returncode == 1
        assert "async" in refused.stderr
        assert writer.errors == []
        stage.sandbox.kill(status.primary, Target.MYSQLD)
        assert stage.wait_new_primary(status.primary).primary != name
        stage.wait_healthy()
        member(stage, "set", name, "role=data", "priority=0")
        stage.wait_healthy()
        assert member_rows(stage)[name] == ("data", True, 0)
    stage.verify(writer)
