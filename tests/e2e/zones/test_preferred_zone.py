"""Zones in a running cluster: the settings change under load, a rebuild stays in its zone, and the primary returns."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest
from msgspec.structs import replace

from raftctl.cluster.names import replication_user
from raftctl.cluster.request_bodies import SettingsRequest
from raftctl.errors import RefusedError
from raftctl.reports.facts import MemberFacts
from raftctl.sandbox.base import Target
from raftctl.sandbox.distribution import MySQLDistribution
from tests.support.as_root import sql
from tests.support.stage import CALM, Stage, start_stage


@pytest.fixture(scope="module", params=["semi-sync", "group"])
def zoned(request: pytest.FixtureRequest, distribution: MySQLDistribution) -> Iterator[Stage]:
    """db1 is alone in zone a, db2 and db3 are in b. With semi-sync, two witnesses let it have `durability: zone`."""
    zones = "abbcc" if request.param == "semi-sync" else "abb"
    settings = (f"engine={request.param}", "failover.cooldown=1s", *CALM)
    with start_stage(namespaces=False, witnesses=len(zones) - 3, zones=tuple(zones), settings=settings) as made:
        yield made


def run(stage: Stage, *words: str) -> dict:
    done = stage.raftctl(*words, "--yes", "-o", "json")
    assert done.returncode == 0, (done, stage.story())
    return json.loads(done.stdout)


def facts(stage: Stage, name: str) -> MemberFacts:
    return stage.cluster.ask(stage.cluster.inventory.host(name).member, 10.0)


def test_a_rebuild_copies_the_only_other_replica_while_writes_go_on(zoned: Stage) -> None:
    zoned.make_primary("db1")
    with zoned.writing(patience=60.0) as writer:
        run(zoned, "member", "rebuild", "db3")
        zoned.wait_healthy()
    assert not writer.errors
    zoned.verify(writer)
    [(source,)] = sql(zoned, "db3", "SELECT SOURCE FROM performance_schema.clone_status")
    assert source == zoned.cluster.inventory.host("db2").member.mysql, zoned.story()
    users = {user for (user,) in sql(zoned, "db3", "SELECT User_name FROM mysql.slave_master_info") if user}
    assert users == {replication_user("db3")}


@pytest.mark.only_engine("semi-sync")
def test_the_primary_returns_after_a_failover_and_when_the_zone_is_set_again(zoned: Stage) -> None:
    zoned.make_primary("db1")
    run(zoned, "config", "set", "failover.prefer_zone=a")
    with zoned.writing() as writer:
        zoned.sandbox.kill("db1", Target.HOST)
        zoned.wait_new_primary("db1")
        zoned.sandbox.start("db1", Target.HOST)
        zoned.wait(lambda now: now.primary == "db1", "the switch back", timeout=180)
        zoned.make_primary("db2")
        assert json.loads(zoned.raftctl("config", "show", "-o", "json").stdout)["switches_back"] is False
        assert run(zoned, "config", "set", "failover.prefer_zone=a")["changed"]
        zoned.wait(lambda now: now.primary == "db1", "the second switch back")
        assert run(zoned, "restart", "db1")["primary"] != "db1"
        zoned.wait(lambda now: now.primary == "db1", "the switch back after a restart")
    zoned.verify(writer)
    assert run(zoned, "config", "undo")["settings"]["failover.prefer_zone"] is None


@pytest.mark.only_engine("semi-sync")
def test_the_leader_itself_refuses_a_zone_without_data(zoned: Stage) -> None:
    now = zoned.wait_healthy()
    state = facts(zoned, now.leader or "db1").state
    body = SettingsRequest(replaces=state.settings_number, settings=replace(state.settings, failover_prefer_zone="c"))
    with pytest.raises(RefusedError) as raised:
        zoned.cluster.post(now, "/v1/settings", body, 30.0)
    assert raised.value.reason == "invalid-settings"


def test_durability_zone_is_in_force_when_the_command_returns(zoned: Stage) -> None:
    if not zoned.cluster.inventory.engine.traits.counts_acks:
        assert zoned.raftctl("config", "set", "durability=zone", "--yes").returncode == 2
        return
    zoned.make_primary("db2")
    with zoned.writing(patience=60.0) as writer:
        for durability, passive in (("zone", ("db3",)), ("majority", ())):
            assert "waits_for" not in run(zoned, "config", "set", f"durability={durability}"), zoned.story()
            told = facts(zoned, "db3")
            assert (told.state.settings.durability_policy, told.state.passive) == ("strict", passive)
            assert told.report.observation
            assert told.report.observation.semi_sync.replica_status == (not passive)
    assert not writer.errors
    zoned.verify(writer)
