"""Members without a vote, and changes of members under `durability: zone`, on real clusters."""

from __future__ import annotations

import json

from raftctl.sandbox.cluster import Target
from tests.support.stage import CALM, Stage, start_stage


def run(stage: Stage, *arguments: str) -> dict:
    done = stage.raftctl(*arguments, "--yes", "-o", "json")
    assert done.returncode == 0, (done, stage.story())
    return json.loads(done.stdout)


def learners(stage: Stage) -> set[str]:
    return {row.name for row in stage.status().members if row.vote == "learner"}


def passive(stage: Stage) -> tuple[str, ...]:
    return tuple(row.name for row in stage.status().members if row.passive)


def test_votes_come_and_go_and_lost_non_voters_stop_nothing():
    with start_stage(namespaces=False, non_voters=1, settings=CALM) as stage:
        assert (learners(stage), stage.status().quorum.voters) == ({"r1"}, 3)
        with stage.writing() as writer:
            run(stage, "member", "set", "r1", "role=data")
            leader = stage.wait_healthy().leader
            assert learners(stage) == set()
            if leader == stage.healthy_primary():
                stage.switch_over()
            run(stage, "member", "set", leader, "role=async", "vote=false")
            assert learners(stage) == {leader}
            assert stage.wait_healthy().leader != leader

            old = stage.healthy_primary()
            for name in (leader, old):  # half of the members
                stage.sandbox.kill(name, Target.HOST)
            assert stage.wait_new_primary(old).quorum.ok
            assert writer.wait_for(20, 60)
            for name in (leader, old):
                stage.sandbox.start(name, Target.HOST)
        stage.verify(writer)
        assert learners(stage) == {leader}


def test_commands_return_when_the_other_zones_acknowledge():
    shape = {"nodes": 4, "witnesses": 1, "zones": ("a", "a", "b", "b", "c")}
    with start_stage(namespaces=False, settings=("durability=zone", *CALM), **shape) as stage:
        assert (stage.status().primary, passive(stage)) == ("db1", ("db2",))
        with stage.writing() as writer:
            assert "would-lose-durability" in stage.raftctl("member", "set", "db3", "zone=a", "--yes").stderr
            run(stage, "member", "set", "db2", "zone=c")
            assert passive(stage) == ()
            run(stage, "member", "set", "db3", "zone=a")
            assert passive(stage) == ("db3",)

            stage.sandbox.add(witness=False, vote=False, zone="far")
            run(stage, "member", "add", "r1")
            assert learners(stage) == {"r1"}
            stage.sandbox.kill("r1", Target.HOST)
            restart = run(stage, "restart")
            assert (len(restart["restarted"]), restart["skipped"]) == (4, ["r1"])
            stage.sandbox.start("r1", Target.HOST)
        stage.verify(writer)
