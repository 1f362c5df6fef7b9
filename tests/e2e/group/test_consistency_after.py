"""With the consistency level AFTER, a new primary's backlog waits for every other member."""

from __future__ import annotations

import pytest

from raftctl.sandbox.cluster import Target
from tests.support.as_root import codes, holding, roles
from tests.support.stage import CALM, start_stage

pytestmark = [pytest.mark.mysql, pytest.mark.netns]


def test_a_dump_on_a_drained_secondary_does_not_hold_up_a_failover(distribution):
    with start_stage(settings=("engine=group", "group.consistency=AFTER", *CALM)) as stage:
        old, (new, dumped) = roles(stage)
        assert stage.raftctl("member", "drain", dumped, "--yes").returncode == 0
        with stage.writing() as writer:
            with holding(stage, dumped, f"LOCK TABLES `{stage.database}`.raftctl_written READ"):
                stage.wait(lambda s: "writes-stalled" in codes(s), "writes to wait for the dump")
                assert "sessions-ended" not in {entry.kind for entry in stage.history()}, "that is up to a person"
                stage.sandbox.kill(old, Target.HOST)
                assert stage.wait_new_primary(old).primary == new
                assert writer.wait_for(20, 60), stage.story()
                stage.wait_for_entries("sessions-ended", dumped)
            stage.sandbox.start(old, Target.HOST)
            assert stage.raftctl("member", "undrain", dumped, "--yes").returncode == 0
        stage.verify(writer)
