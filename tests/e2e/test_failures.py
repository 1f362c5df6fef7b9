"""Single and double faults: always one primary, no lost write, and no help from a person."""

from __future__ import annotations

import os
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftctl.mysql.connection.client import connect
from raftctl.mysql.connection.sessions import WATCHER
from raftctl.reports.facts import MemberFacts
from raftctl.sandbox.cluster import Target
from raftctl.status.model import ClusterStatus
from tests.support.sandboxes import mysqld_pid
from tests.support.stage import SideClient, Stage, connect_soon
from tests.support.waiting import at_once, wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns]


def test_frozen_host(stage: Stage) -> None:
    old = stage.healthy_primary()
    with stage.writing() as writer:
        stage.sandbox.freeze(old, Target.HOST)
        stage.wait_new_primary(old)
        assert writer.wait_for(20, 60)
        stage.sandbox.thaw(old, Target.HOST)
        stage.wait_healthy()
    stage.verify(writer)


@pytest.mark.core
def test_frozen_mysqld(stage: Stage) -> None:
    old = stage.healthy_primary()
    with stage.writing() as writer:
        stage.sandbox.freeze(old, Target.MYSQLD)
        stage.wait_new_primary(old)
        assert writer.wait_for(20, 60)
        stage.wait_healthy()  # its controller killed the frozen process, so that it starts again
    stage.verify(writer)
    wait_until(lambda: "first-write" in [e.kind for e in stage.history()], what="the history has the outage's end")


@pytest.mark.core
def test_isolated_primary_acknowledges_nothing_beside_the_new_one(stage: Stage) -> None:
    old = stage.healthy_primary()
    with connect_soon(stage) as conn:
        conn.execute("CREATE TABLE IF NOT EXISTS side (n BIGINT AUTO_INCREMENT PRIMARY KEY) ENGINE=InnoDB")
    others = [m for m in stage.sandbox.layout.names if m != old]
    with stage.writing() as writer, SideClient(stage.endpoint(old), stage.database, time.monotonic) as at_old:
        stage.sandbox.partition([[old], others], one_way=False)
        new = stage.wait(
            lambda s: (
                s.primary in others and any(m.name == s.primary and m.mysql and m.mysql.writable for m in s.members)
            ),
            "the majority's side has a primary",
        ).primary
        assert new
        writable_from = time.monotonic()  # a little later than it really was: what counts is after it
        with SideClient(stage.endpoint(new), stage.database, time.monotonic) as at_new:
            assert writer.wait_for(20, 60)
            wait_until(lambda: len(at_new.acknowledged) >= 50, what=f"50 writes to {new}", timeout=60)
        assert [t for t in at_old.acknowledged if t > writable_from] == []
        alone = stage.cluster.api.get(stage.cluster.inventory.members()[old], "/v1/status", 60.0, ClusterStatus)
        assert [row.name for row in alone.members if row.via] == [old], "so `status` asks the others, too"
        stage.sandbox.heal()
        stage.wait_healthy()
    stage.verify(writer)


def test_leaders_controller_killed_beside_the_primary(stage: Stage) -> None:
    """The Raft leader dies on another host than the primary. Writers notice nothing."""
    status = stage.wait_healthy()
    if status.leader == status.primary:
        stage.switch_over()
        status = stage.wait_healthy()
    leader = status.leader
    assert leader
    assert leader != status.primary
    with stage.writing(patience=30.0) as writer:
        stage.sandbox.kill(leader, Target.CONTROLLER)
        stage.wait(lambda s: s.leader not in (None, leader), "another leader")
        assert writer.wait_for(50, 60)
        stage.sandbox.start(leader, Target.CONTROLLER)
        stage.wait_healthy()
        assert writer.wait_for(20, 60)
    assert writer.errors == []
    assert stage.verify(writer).acknowledged > 70


@pytest.mark.core
def test_everything_killed_at_once(stage: Stage) -> None:
    stage.wait_healthy()
    names = stage.sandbox.layout.names
    with stage.writing() as writer:
        at_once(*(lambda n=n: stage.sandbox.kill(n, Target.HOST) for n in names))
        at_once(*(lambda n=n: stage.sandbox.start(n, Target.HOST) for n in names))
        stage.wait_healthy()
        assert writer.wait_for(20, 60)
    stage.verify(writer)


def test_two_of_three_hosts_down(stage: Stage) -> None:
    primary = stage.healthy_primary()
    others = [m for m in stage.sandbox.layout.names if m != primary]
    with stage.writing() as writer:
        at_once(*(lambda n=n: stage.sandbox.kill(n, Target.HOST) for n in others))
        count = len(writer.acknowledged)
        # Neither waits for the lost hosts for long. On a free machine each takes 3 s.
        status = stage.raftctl("-o", "json", "status", timeout=30.0)
        check = stage.raftctl("check", timeout=30.0)
        assert status.returncode == 3, status
        assert check.returncode == 2, check
        assert "CRITICAL" in check.stdout
        stage.wait(lambda s: not any(m.mysql and m.mysql.writable for m in s.members), "the primary is fenced")
        assert len(writer.acknowledged) <= count + 1
        at_once(*(lambda n=n: stage.sandbox.start(n, Target.HOST) for n in others))
        stage.wait_healthy()
        assert writer.wait_for(20, 60)
    stage.verify(writer)


def watchers(stage: Stage) -> set[tuple[str, int]]:
    """Return the sessions of all watchdogs, and those with which controllers look for damage and wrong settings."""
    found = set()
    for member in stage.sandbox.layout.names:
        with connect(stage.own_endpoint(member), connect_timeout=10.0, timeout=10.0) as conn:
            query = "SELECT PROCESSLIST_ID AS id FROM performance_schema.session_connect_attrs WHERE ATTR_VALUE = %s"
            found |= {(member, row["id"]) for row in conn.query(query, (WATCHER,))}
    return found


def test_switchover_under_load(stage: Stage) -> None:
    stage.wait_healthy()
    wait_until(lambda: len(watchers(stage)) >= 9, what="three such sessions on each host")
    before = watchers(stage)
    with stage.writing(patience=30.0) as writer:
        before &= watchers(stage)  # some last only for a moment
        assert len(before) >= 9
        for _ in range(3):
            old = stage.wait_healthy().primary
            done = stage.raftctl("switchover", "--yes")
            assert done.returncode == 0, done
            assert stage.status().primary != old
            assert writer.wait_for(20, 60)
    wait_until(lambda: watchers(stage) >= before, what="the same sessions: a switchover ends none of them")
    tally = stage.verify(writer)
    assert tally.unsure_present == 0


def is_running(stage: Stage, member: str, statement: str) -> bool:
    with connect(stage.own_endpoint(member), connect_timeout=10.0, timeout=10.0) as conn:
        query = "SELECT COUNT(*) FROM performance_schema.processlist WHERE INFO LIKE %s AND ID <> CONNECTION_ID()"
        return bool(conn.scalar(query, (f"{statement}%",)))


def test_a_switchover_does_not_wait_for_a_long_query(stage: Stage) -> None:
    """A report runs on the primary.

    It would keep the primary from proving that it is quiet, and writes would wait."""
    old = stage.healthy_primary()
    with (
        stage.writing() as writer,
        connect(stage.endpoint(old), connect_timeout=10.0, timeout=120.0) as reader,
        ThreadPoolExecutor(1) as thread,
    ):
        report = thread.submit(reader.scalar, f"SELECT SUM(SLEEP(60)) FROM {stage.database}.raftctl_written")
        wait_until(lambda: is_running(stage, old, "SELECT SUM(SLEEP"), what="the report runs")
        done = stage.raftctl("switchover", "--yes")
        assert done.returncode == 0, done
        assert writer.wait_for(20, 60)
        assert report.exception(timeout=60)
        assert reader.scalar("SELECT 1") == 1, "its session stays"
    assert old in [e.member for e in stage.history() if e.kind == "queries-ended"], stage.story()
    stage.verify(writer)


def test_garbage_on_the_raft_port(stage: Stage) -> None:
    import socket

    from raftctl.host_port import split_address

    before = stage.wait_healthy()
    with stage.writing(patience=30.0) as writer:
        for member in stage.cluster.inventory.members().values():
            for payload in (os.urandom(4096), (1 << 30).to_bytes(4, "big") + b"x" * 100, b"\x00" * 3, b""):
                with socket.create_connection(split_address(member.raft), 2) as connection:
                    connection.sendall(payload)
        assert writer.wait_for(100, 60)
    after = stage.wait_healthy()
    assert (after.term, after.leader, after.epoch) == (before.term, before.leader, before.epoch)
    assert writer.errors == []
    stage.verify(writer)


def facts(stage: Stage, member: str) -> MemberFacts:
    return stage.cluster.ask(stage.cluster.inventory.members()[member], 5.0)


def test_idle_members_agree(stage: Stage) -> None:
    stage.wait_healthy()
    states = [facts(stage, m).state for m in stage.sandbox.layout.names]
    assert all(s == states[0] for s in states)
    with connect(stage.endpoint(states[0].primary), connect_timeout=10.0) as conn:
        assert conn.scalar("SELECT 1") == 1


# --- several faults at once -------------------------------------------------------------------------


def all_but(stage: Stage, member: str) -> list[str]:
    return [m for m in stage.sandbox.layout.names if m != member]


def test_lost_replica_is_not_noticed_by_the_writer(stage: Stage) -> None:
    """The lost host leaves the sync set, and returns to it later.

    Without it, the cluster could also survive the loss of the primary."""
    status = stage.wait_healthy()
    assert status.primary
    lost = next(m for m in all_but(stage, status.primary) if m != status.leader)
    with stage.writing(patience=30.0) as writer:
        stage.sandbox.kill(lost, Target.HOST)
        stage.wait(lambda s: s.durability.sync_set and lost not in s.durability.sync_set, f"{lost} leaves the sync set")
        assert writer.wait_for(50, 60)
        stage.sandbox.start(lost, Target.HOST)
        after = stage.wait_healthy()
        assert lost in (after.durability.sync_set or ())
    assert writer.errors == []
    stage.verify(writer)


def test_new_primary_killed_as_soon_as_it_is_chosen(stage: Stage) -> None:
    first = stage.healthy_primary()
    with stage.writing() as writer:
        os.kill(mysqld_pid(stage.sandbox, first), signal.SIGKILL)  # `sandbox.kill` returns only after the failover
        second = stage.wait(lambda s: s.primary not in (None, first), "somebody is chosen").primary
        assert second
        stage.sandbox.kill(second, Target.MYSQLD)
        stage.wait_healthy()
        assert writer.wait_for(20, 60)
    stage.verify(writer)


def test_leader_and_primary_killed_together(stage: Stage) -> None:
    """The next leader performs the failover."""
    status = stage.wait_healthy()
    assert status.primary
    assert status.leader
    with stage.writing() as writer:
        stage.sandbox.kill(status.leader, Target.CONTROLLER)
        stage.sandbox.kill(status.primary, Target.MYSQLD)
        stage.wait(lambda s: s.phase == "steady" and s.leader != status.leader, "the next leader has a primary")
        stage.sandbox.start(status.leader, Target.CONTROLLER)
        stage.wait_healthy()
        assert writer.wait_for(20, 60)
    stage.verify(writer)


def test_one_way_loss_from_the_primary(stage: Stage) -> None:
    """The primary hears the others, but they do not hear it."""
    primary = stage.healthy_primary()
    with stage.writing() as writer:
        stage.sandbox.partition([[primary], all_but(stage, primary)], one_way=True)
        stage.wait_new_primary(primary)
        assert writer.wait_for(20, 60)
        stage.sandbox.heal()
        stage.wait_healthy()
    stage.verify(writer)


def test_bridge_partition(stage: Stage) -> None:
    """The primary and one replica cannot hear each other. The third member hears both."""
    primary = stage.healthy_primary()
    cut = all_but(stage, primary)[0]
    with stage.writing() as writer:
        stage.sandbox.partition([[primary], [cut]], one_way=True)
        stage.sandbox.partition([[cut], [primary]], one_way=True)
        assert writer.wait_for(50, 90), stage.story()
        stage.sandbox.heal()
        stage.wait_healthy()
    stage.verify(writer)
