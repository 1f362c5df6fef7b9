"""A cluster on `disk` gets `memory` on request."""

from __future__ import annotations

import json

import pytest
import yaml

from raftctl.sandbox.base import Target
from raftctl.sandbox.distribution import MySQLDistribution
from raftctl.sandbox.layout import CLUSTER
from tests.support.stage import CALM, start_stage

pytestmark = [pytest.mark.mysql]


def test_the_setting_changes_on_request_and_can_be_undone(distribution: MySQLDistribution) -> None:
    with start_stage(namespaces=False, settings=(*CALM, "acknowledge_from=disk", "failover.when_slow=warn")) as stage:

        def answer(*arguments: str) -> dict:
            done = stage.raftctl(*arguments, "-o", "json")
            assert done.returncode == 0, done.stdout + done.stderr
            return json.loads(done.stdout)

        def now() -> str | None:
            return stage.wait_healthy().durability.acknowledge_from

        document = yaml.safe_load(stage.sandbox.inventory.read_text())
        for key in ("acknowledge_from", "failover"):
            del document["all"]["children"][CLUSTER]["vars"]["raftctl"][key]
        stage.sandbox.inventory.write_text(yaml.safe_dump(document, sort_keys=False))
        chosen = ["failover.when_slow"]  # a person had named it, and it differs from the default
        assert (now(), answer("config", "show")["differs"]) == ("disk", chosen)
        answer("config", "set", "acknowledge_from=memory", "--yes")
        assert answer("config", "show")["differs"] == ["acknowledge_from", *chosen]
        assert answer("bootstrap", "--dry-run")["plan"] == [f"nothing to do: {CLUSTER} is set up"]
        assert now() == "memory"

        changed = answer("config", "set", "acknowledge_from=disk", "raft.election_timeout=4s", "--yes")
        assert (changed["not_yet_synced"], now()) == ([], "disk")
        replica = next(name for name in stage.sandbox.layout.names if name != stage.healthy_primary())
        stage.sandbox.kill(replica, Target.CONTROLLER)
        stage.sandbox.start(replica, Target.CONTROLLER)
        stage.wait_healthy()
        undone = answer("config", "undo", "--yes")["settings"]
        assert (undone["raft.election_timeout"], now()) == ("3s", "memory")
