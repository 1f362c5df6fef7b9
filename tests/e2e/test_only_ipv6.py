"""Hosts that have no IPv4 address: the data members have names with only AAAA records, and a witness has none."""

from __future__ import annotations

import pytest

from raftctl.sandbox.cluster import Target
from tests.support.as_root import roles, sql
from tests.support.faults.name_service import stage_with_names
from tests.support.flushers import THROUGH_FLUSHER, wait_for_way
from tests.support.stage import CALM

pytestmark = [pytest.mark.mysql, pytest.mark.netns]
LAST_CLONE = "SELECT SOURCE, STATE FROM performance_schema.clone_status"


@pytest.mark.parametrize(("engine", "nodes", "witnesses"), [("semi-sync", 2, 1), ("group", 3, 0)])
def test_from_doctor_to_a_failover_and_a_rebuild(engine, nodes, witnesses, distribution, tmp_path):
    shape = {"nodes": nodes, "witnesses": witnesses, "settings": (f"engine={engine}", *CALM)}
    with stage_with_names(tmp_path, only_ipv6=True, **shape) as (stage, _):
        old, _ = roles(stage)
        done = stage.raftctl("doctor")
        assert done.returncode == 0, done
        with stage.writing() as writer:
            stage.sandbox.kill(old, Target.HOST)
            new = stage.wait_new_primary(old).primary
            assert writer.wait_for(100, 60), stage.story()
            stage.sandbox.start(old, Target.HOST)
        stage.verify(writer)
        if engine == "semi-sync":
            wait_for_way(stage, [old], THROUGH_FLUSHER)

        done = stage.raftctl("member", "rebuild", old, "--yes")
        assert done.returncode == 0, done
        stage.wait_healthy()
        stage.wait_equal(new)
        [(donor, state)] = sql(stage, old, LAST_CLONE)
        assert (donor.endswith(".test:3306"), state) == (True, "Completed")
