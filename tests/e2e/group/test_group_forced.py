"""A person decides for a MySQL group: its majority is lost, or its data have diverged (rule R10)."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from raftctl.client.dial import api_of
from raftctl.sandbox.cluster import Target
from raftctl.sandbox.distribution import MySQLDistribution
from tests.support.faults.errant import write_errant
from tests.support.programs.group_page import fault
from tests.support.stage import Stage, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns]


@pytest.fixture(scope="module")
def stage(distribution: MySQLDistribution) -> Iterator[Stage]:
    """A cluster for this module: its incarnation changes."""
    with start_stage(settings=("engine=group",)) as made:
        yield made


def is_open_primary(stage: Stage, member: str) -> bool:
    """Whether a load balancer would send writes to this member."""
    api, place = api_of(stage.cluster.inventory), stage.cluster.inventory.members()[member]
    return api.call(place, "GET", "/primary", timeout=10.0).status == 200


def test_the_survivor_of_three_continues_alone(stage: Stage) -> None:
    survivor = "db1"
    stage.make_primary(survivor)
    assert is_open_primary(stage, survivor)
    with stage.writing() as writer:
        with fault(stage, "Two hosts are lost for good"):
            blocked = "its group has lost the majority, so it refuses applications"
            minority = stage.wait(lambda s: any(blocked in i.text for i in s.issues), "status says that writes wait")
            assert minority.health == "critical"
            assert not is_open_primary(stage, survivor)
            assert stage.raftctl("check", "primary").returncode == 2
            assert not stage.takes_a_write(survivor)

            every = stage.raftctl("force-members", *stage.sandbox.layout.names, "--confirm", "sandbox")
            assert (every.returncode, f"`raftctl force-members {survivor} -i " in every.stderr) == (1, True), every
            done = stage.raftctl("force-members", survivor, "--confirm", "sandbox")
            assert done.returncode == 0, (done, stage.story())
            assert writer.wait_for(20, 60), stage.story()
        stage.wait(lambda s: s.health == "ok" and s.quorum.voters == 3, "healthy, with three votes", timeout=150)
        assert writer.wait_for(20, 60), stage.story()
    stage.verify(writer)


def test_a_person_chooses_between_diverged_data(stage: Stage) -> None:
    """After a complete outage the last primary is lost, and each of the others has a transaction of its own."""
    lost = stage.healthy_primary()
    kept, other = (m for m in stage.sandbox.layout.names if m != lost)
    with stage.writing() as writer:
        assert writer.wait_for(20, 60)
    stage.wait_equal(lost)
    for member in stage.sandbox.layout.names:
        stage.sandbox.kill(member, Target.HOST)
    for member in (kept, other):
        stage.sandbox.start(member, Target.HOST)
    command = f"raftctl force-members {' '.join(sorted((kept, other)))}"
    stage.wait(lambda s: any(command in i.text for i in s.issues), "status names the command that decides")
    for member in (kept, other):
        write_errant(stage, member)
    done = stage.raftctl("force-members", kept, other, "--to", kept, "--confirm", "sandbox")
    assert (done.returncode, f"{other} has 1 transactions that {kept} lacks" in done.stderr) == (0, True), done
    stage.sandbox.start(lost, Target.HOST)
    after = stage.wait(lambda s: s.health == "ok" and s.quorum.voters == 3, "healthy, with three votes", timeout=150)
    assert after.primary == kept
    stage.verify(writer)
    assert [e.member for e in stage.history() if e.kind == "errant-saved"] == [other]


def test_a_living_member_of_the_old_group_is_fenced(stage: Stage) -> None:
    """The group works on after two controllers are lost for good. A person continues with the primary alone."""
    stage.wait_healthy()
    kept = stage.healthy_primary()
    living, lost = (m for m in stage.sandbox.layout.names if m != kept)
    with stage.writing() as writer:
        stage.sandbox.kill(living, Target.CONTROLLER)
        stage.sandbox.kill(lost, Target.HOST)
        stage.wait(lambda s: not s.quorum.ok, "the controllers have no majority")
        assert writer.wait_for(20, 60), stage.story()
        refused = stage.raftctl("force-members", kept, "--confirm", "sandbox")
        assert (refused.returncode, "excluded-answers" in refused.stderr) == (1, True), refused

        def is_done() -> bool:  # it is refused until the group has expelled the lost member
            return stage.raftctl("force-members", kept, "--fence", "--confirm", "sandbox").returncode == 0

        wait_until(is_done, what="force-members", timeout=90)
        assert writer.wait_for(20, 60), stage.story()
        stage.sandbox.start(lost, Target.HOST)
        after = stage.wait(lambda s: s.health == "ok" and s.quorum.voters == 3, "with three votes", timeout=150)
        assert after.primary == kept
    stage.verify(writer)
