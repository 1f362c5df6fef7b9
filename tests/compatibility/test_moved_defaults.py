"""An upgraded cluster takes a safer default, unless somebody has chosen the old value."""

from __future__ import annotations

from pathlib import Path

import pytest
import yaml

from raftctl.bootstrap import safer_defaults
from raftctl.bootstrap.safer_defaults import Ranking
from tests.support.backups import answer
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
