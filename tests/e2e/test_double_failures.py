"""Several faults at once."""

from __future__ import annotations

import os
import signal

import pytest

from raftctl.sandbox.cluster import Target
from tests.support.sandboxes import mysqld_pid
from tests.support.stage import Stage

pytestmark = [pytest.mark.mysql, pytest.mark.netns]


def others(stage: Stage, member: str) -> list[str]:
    return [m for m in stage.sandbox.layout.names if m != member]


def test_lost_replica_is_not_noticed_by_the_writer(stage: Stage) -> None:
    """The lost host leaves the sync set, and returns to it later.

    Without it, the cluster could also survive the loss of the primary."""
    status = stage.wait_healthy()
    assert status.primary
    lost = next(m for m in others(stage, status.primary) if m != status.leader)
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
        stage.sandbox.partition([[primary], others(stage, primary)], one_way=True)
        stage.wait_new_primary(primary)
        assert writer.wait_for(20, 60)
        stage.sandbox.heal()
        stage.wait_healthy()
    stage.verify(writer)


def test_bridge_partition(stage: Stage) -> None:
    """The primary and one replica cannot hear each other. The third member hears both."""
    primary = stage.healthy_primary()
    cut = others(stage, primary)[0]
    with stage.writing() as writer:
        stage.sandbox.partition([[primary], [cut]], one_way=True)
        stage.sandbox.partition([[cut], [primary]], one_way=True)
        assert writer.wait_for(50, 90), stage.story()
        stage.sandbox.heal()
        stage.wait_healthy()
    stage.verify(writer)
