"""With the consistency level AFTER, a new primary's backlog waits for every other member."""

from __future__ import annotations

import contextlib

import pytest

from raftctl.sandbox.cluster import Target
from tests.support.as_root import codes, roles
from tests.support.faults.locks import appliers_held, writes_held
from tests.support.stage import CALM, start_stage

pytestmark = [pytest.mark.mysql, pytest.mark.netns]


def test_a_dump_on_the_secondary_that_is_not_elected_does_not_hold_up_a_failover(distribution):
    """Both secondaries have a dump, because the group may elect either."""
    with start_stage(settings=("engine=group", "group.consistency=AFTER", *CALM)) as stage:
        old, secondaries = roles(stage)
        with stage.writing() as writer:
            with contextlib.ExitStack() as dumps:
                with writes_held(stage, old):  # else the second lock would wait behind a commit
                    dumps.enter_context(appliers_held(stage, *secondaries))
                stage.wait(lambda s: "writes-stalled" in codes(s), "writes to wait for the dumps")
                assert "sessions-ended" not in {entry.kind for entry in stage.history()}, "that is up to a person"
                stage.sandbox.kill(old, Target.HOST)
                stage.wait_new_primary(old)
                assert writer.wait_for(20, 60), stage.story()
                for member in secondaries:
                    stage.wait_for_entries("sessions-ended", member)
            stage.sandbox.start(old, Target.HOST)
        stage.verify(writer)
