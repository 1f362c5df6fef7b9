"""Rule R20 on 2+2+witness with the policy `available`, under a writer. MySQL itself is asked who acknowledges."""

from __future__ import annotations

import pytest

from raftctl.mysql.connection.client import connect
from raftctl.sandbox.cluster import Target
from tests.support.stage import CALM, WAIT_SECONDS, start_stage

pytestmark = [pytest.mark.mysql, pytest.mark.netns]

A, B = {"db1", "db2"}, {"db3", "db4"}


@pytest.fixture(scope="module")
def stage(distribution):
    settings = ("durability=zone", "durability_policy=available", "failover.cooldown=1s", *CALM)
    with start_stage(nodes=4, witnesses=1, zones=tuple("aabbc"), settings=settings) as made:
        yield made


def acknowledging(stage, names):
    def does(name):
        with connect(stage.own_endpoint(name), connect_timeout=10.0, timeout=10.0) as conn:
            return conn.query("SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync_replica_status'")[0]["Value"] == "ON"

    return set(filter(does, names))


def settled(stage):
    """Wait until each zone can be lost. Return the primary, the members of its zone, and the other data members."""
    primary = stage.wait(lambda s: s.health == "ok" and all(z.can_be_lost for z in s.zones), "all zones count").primary
    near, far = (A, B) if primary in A else (B, A)
    assert acknowledging(stage, (A | B) - {primary}) == far
    return primary, near, far


@pytest.mark.parametrize("has_primary", [True, False])
def test_writes_go_on_without_a_zone(stage, has_primary):
    with stage.writing() as writer:
        _, near, far = settled(stage)
        lost, left = (near, far) if has_primary else (far, near)
        stage.sandbox.power_off(sorted(lost))
        status = stage.wait(
            lambda s: s.primary in left and not any(m.passive for m in s.members), "the other zone goes on alone"
        )
        assert writer.wait_for(20, WAIT_SECONDS), stage.story()
        assert acknowledging(stage, left - {status.primary}) == left - {status.primary}
        assert [zone.can_be_lost for zone in stage.status().zones if status.primary in zone.members] == [False]
        for name in lost:
            stage.sandbox.start(name, Target.HOST)
        settled(stage)
    stage.verify(writer)


def test_the_acknowledging_zone_changes_with_the_primary(stage):
    with stage.writing() as writer:
        primary, near, far = settled(stage)
        for target in (*near - {primary}, min(far), primary):
            stage.make_primary(target)
            assert settled(stage)[0] == target
            assert writer.wait_for(20, WAIT_SECONDS)
    stage.verify(writer)


def test_an_idle_primary_is_replaced_within_its_zone(stage):
    primary, near, _ = settled(stage)
    stage.wait_equal(primary)
    stage.sandbox.power_off([primary])
    assert stage.wait_new_primary(primary).primary in near
    stage.sandbox.start(primary, Target.HOST)
    settled(stage)
