"""An upgraded cluster takes a safer default, unless somebody has chosen the old value."""

from __future__ import annotations

from pathlib import Path

import pytest
import yaml

from raftctl.bootstrap import safer_defaults
from raftctl.bootstrap.safer_defaults import Ranking
from raftctl.sandbox.base import Target
from tests.support.as_root import roles
from tests.support.backups import answer
from tests.support.flushers import FROM_MEMORY, THROUGH_FLUSHER, wait_for_way
from tests.support.old_clusters import sandbox_of
from tests.support.releases import LAST_RELEASE

pytestmark = [pytest.mark.mysql, pytest.mark.timeout(600), pytest.mark.usefixtures("distribution")]


def test_only_a_value_that_nobody_has_chosen_moves(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    rankings = (Ranking("failover.when_slow", ("warn", "switchover")), Ranking("failover.fast_catch_up", (False, True)))
    monkeypatch.setattr(safer_defaults, "RANKINGS", rankings)
    with sandbox_of(LAST_RELEASE, tmp_path, settings=("failover.when_slow=warn",)) as old:

        def values() -> tuple[str, bool]:
            settings = old.stage.state_on(old.stage.healthy_primary())["settings"]
            return settings["when_slow"], settings["fast_catch_up"]

        old.run("config", "set", "failover.fast_catch_up=false", "--yes")
        planned_while_named = old.upgrade(dry_run=True).changed
        inventory = yaml.safe_load(old.stage.sandbox.inventory.read_text())
        del inventory["all"]["children"]["sandbox"]["vars"]["raftctl"]["failover"]["when_slow"]
        old.stage.sandbox.inventory.write_text(yaml.safe_dump(inventory))
        move = str(safer_defaults.Move(rankings[0], "when_slow", "warn", "switchover", is_certain=True))
        assert old.upgrade(dry_run=True).changed == [*planned_while_named, move]

        assert move not in old.upgrade(keep_way_back=True).changed
        assert values() == ("warn", False)
        assert answer(old.stage, "config", "show")["differs"] == ["failover.fast_catch_up"]  # not the earlier default
        assert old.upgrade().changed[-1] == move
        assert values() == ("switchover", False)

        answer(old.stage, "config", "set", "failover.when_slow=warn", "--yes")
        assert (old.upgrade().changed, values()) == ([], ("warn", False))


def test_a_pair_moves_to_strict_after_the_rise(tmp_path: Path) -> None:
    with sandbox_of(LAST_RELEASE, tmp_path, "--nodes", "2", "--witnesses", "1") as old:
        stage = old.stage
        with stage.writing(patience=60) as writer:
            old.upgrade(keep_way_back=True)
            assert stage.wait_healthy().durability.policy == "available"
            assert "durability_policy" in [line.partition(":")[0] for line in old.upgrade().changed]
            assert stage.wait_healthy().durability.policy == "strict"
            (replica,) = {"db1", "db2"} - {stage.healthy_primary()}
            stage.sandbox.kill(replica, Target.HOST)
            stage.wait(lambda now: bool(now.acknowledging_witness), "the witness stands in")
            assert writer.wait_for(20, 60)
            stage.sandbox.start(replica, Target.HOST)
        stage.verify(writer)


def test_a_cluster_moves_to_disk_once_every_flusher_works(tmp_path: Path) -> None:
    with sandbox_of(LAST_RELEASE, tmp_path) as old:
        stage = old.stage
        primary, replicas = roles(stage)
        stage.sandbox.kill(primary, Target.FLUSHER, restart=False)
        with stage.writing(patience=60) as writer:
            assert [one.check for one in old.upgrade().warnings].count("settings") == 1
            assert stage.wait_healthy().durability.acknowledge_from == "memory"
            wait_for_way(stage, replicas, FROM_MEMORY)

            stage.sandbox.start(primary, Target.FLUSHER)
            assert [line.partition(":")[0] for line in old.upgrade().changed] == ["acknowledge_from"]
            flushers = {row.name: row.mysql.flusher for row in stage.status().members}
            assert flushers == {primary: "ready"} | dict.fromkeys(replicas, "in-use")
            wait_for_way(stage, replicas, THROUGH_FLUSHER)
        assert writer.errors == []
        stage.verify(writer)
