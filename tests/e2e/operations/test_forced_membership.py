"""Rule R10: two of three hosts are lost, one continues, and the others return later."""

from __future__ import annotations

import contextlib
import json
import subprocess
import sys
from collections.abc import Iterator

import pytest

from raftctl.bootstrap.on_host import run_on_host
from raftctl.client.api import CallError
from raftctl.errors import HostError, MySQLError, RefusedError
from raftctl.hosts.reach import services_of
from raftctl.hosts.services import Unit
from raftctl.inventory.model import InventoryHost
from raftctl.mysql.connection.client import connect
from raftctl.operations import force_members
from raftctl.planner.disaster.forced import ForcePlan, ForceReason, judge_force
from raftctl.planner.engines import rules_for
from raftctl.reports.facts import MemberFacts
from raftctl.sandbox.cluster import Target
from raftctl.sandbox.distribution import MySQLDistribution
from raftctl.status.model import ClusterStatus
from tests.support.faults.errant import write_errant
from tests.support.stage import Stage, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns]


@pytest.fixture(scope="module")
def stage(distribution: MySQLDistribution) -> Iterator[Stage]:
    """A cluster for this module: its incarnation changes."""
    with start_stage() as made:
        yield made


def facts(stage: Stage, member: str) -> MemberFacts | None:
    try:
        return stage.cluster.ask(stage.cluster.inventory.members()[member], 5.0)
    except CallError:
        return None


def answers(stage: Stage, member: str) -> bool:
    with contextlib.suppress(MySQLError):
        return bool(stage.executed(member))
    return False


def has_stray(stage: Stage, member: str) -> bool:
    with connect(stage.own_endpoint(member), connect_timeout=10.0, timeout=10.0) as conn:
        return bool(conn.query("SELECT 1 FROM information_schema.TABLES WHERE TABLE_NAME = 'stray'"))


def wait_for_all_votes(stage: Stage) -> ClusterStatus:
    """Wait until the returned members vote again."""
    return stage.wait(lambda s: s.health == "ok" and s.quorum.voters == 3, "healthy, with three votes", timeout=150)


def wait_for_newcomers(stage: Stage, members: list[str], incarnation: int) -> None:
    for member in members:
        wait_until(
            lambda m=member: (f := facts(stage, m)) and f.state.incarnation == incarnation,
            what=f"{member} returns in incarnation {incarnation}",
            timeout=90,
        )


def test_going_on_alone(stage: Stage) -> None:
    survivor = stage.healthy_primary()
    lost = [m for m in stage.sandbox.layout.names if m != survivor]

    early = stage.raftctl("force-members", survivor, "--confirm", "sandbox")
    assert (early.returncode, "excluded-answers" in early.stderr) == (1, True), early

    with stage.writing() as writer:
        for member in lost:
            stage.sandbox.kill(member, Target.HOST)
        stage.wait(lambda s: not s.quorum.ok, "the quorum is lost")
        unconfirmed = stage.raftctl("force-members", survivor, "--yes")
        assert (unconfirmed.returncode, "--confirm sandbox" in unconfirmed.stderr) == (2, True), unconfirmed
        plan = stage.raftctl("force-members", survivor, "--dry-run")
        assert plan.returncode == 0, plan
        assert stage.status().incarnation == 1, "a plan changes nothing"
        done = stage.raftctl("force-members", survivor, "--confirm", "sandbox")
        assert done.returncode == 0, done
        count = len(writer.acknowledged)
        assert writer.wait_for(20, 60), stage.story()
        assert len(writer.acknowledged) > count

        for member in lost:  # together, with the old log and the old votes
            stage.sandbox.start(member, Target.HOST)
        wait_for_newcomers(stage, lost, 2)
        assert not any(stage.takes_a_write(member) for member in lost)
        after = wait_for_all_votes(stage)
        assert (after.primary, after.incarnation) == (survivor, 2)
        assert writer.wait_for(20, 60)
    stage.verify(writer)
    kinds = [entry.kind for entry in stage.history()]
    begun = kinds.index("force-members")
    assert "begin-failover" not in kinds[begun:], "nobody else was promoted"


def test_an_old_majority_that_worked_on_is_not_believed(stage: Stage) -> None:
    """The returned members cannot reach the survivor, so they form the old cluster again.

    raftctl reports that. Once they reach the survivor, they give up by themselves."""
    before = wait_for_all_votes(stage)
    primary, incarnation = before.primary, before.incarnation
    assert primary
    assert incarnation
    survivor, other = (m for m in stage.sandbox.layout.names if m != primary)
    lost = [primary, other]
    with stage.writing() as writer:
        assert writer.wait_for(50, 60)
    stage.wait_equal(primary)

    for member in lost:
        stage.sandbox.kill(member, Target.HOST)
    stage.wait(lambda s: not s.quorum.ok, "the quorum is lost")
    done = stage.raftctl("force-members", survivor, "--confirm", "sandbox", "-o", "json")
    assert (done.returncode, json.loads(done.stdout)["primary"]) == (0, survivor), done
    assert writer.tally(stage.endpoint(survivor)).lost == 0

    stage.sandbox.partition([[survivor], lost], one_way=False)
    for member in lost:
        stage.sandbox.start(member, Target.HOST)
    wait_until(lambda: any(map(stage.takes_a_write, lost)), what="the old majority accepts writes", timeout=90)
    stage.sandbox.heal()
    wait_for_newcomers(stage, lost, incarnation + 1)
    after = wait_for_all_votes(stage)
    assert (after.primary, after.incarnation) == (survivor, incarnation + 1)
    assert not any(has_stray(stage, member) for member in stage.sandbox.layout.names)
    stage.verify(writer)


def test_a_lost_primary_comes_back_at_the_last_moment(stage: Stage) -> None:
    """The command has checked the hosts. Then the primary accepts writes again, with the survivor's help."""
    before = wait_for_all_votes(stage)
    assert before.primary
    survivor, other = (m for m in stage.sandbox.layout.names if m != before.primary)
    inventory = stage.cluster.inventory
    with stage.writing() as writer:
        for member in (before.primary, other):
            stage.sandbox.kill(member, Target.HOST)
        stage.wait(lambda s: not s.quorum.ok, "the quorum is lost")
        probes = force_members.probe_survivors(inventory, [survivor])
        plan = judge_force(rules_for(inventory.engine), inventory.members(), probes, survivors=[survivor])
        assert isinstance(plan, ForcePlan), plan
        stage.sandbox.start(before.primary, Target.HOST)
        assert writer.wait_for(20, 60), stage.story()
        with pytest.raises(RefusedError) as refused:
            force_members.force(inventory, plan, by="somebody", progress=print)
        assert refused.value.reason == ForceReason.EXCLUDED_ANSWERS.value
        assert writer.wait_for(20, 60), stage.story()
        stage.sandbox.start(other, Target.HOST)
        after = stage.wait_healthy()
    assert after.incarnation == before.incarnation, "the membership is as it was"
    stage.verify(writer)


def from_another_machine(stage: Stage, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Run raftctl as on a DBA's own machine: there are no files of mysqld."""
    data = [f"{stage.sandbox.directory}/{name}/data" for name in stage.sandbox.layout.names]
    hide = "; ".join(f"mount -t tmpfs none {directory}" for directory in data)
    command = [sys.executable, "-m", "raftctl", "-i", str(stage.sandbox.inventory), *arguments]
    return subprocess.run(
        ["unshare", "--mount", "sh", "-ec", f'{hide}; exec "$@"', "sh", *command],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=150,
    )


@pytest.mark.long
def test_somebody_wrote_to_two_replicas_during_a_complete_outage(stage: Stage) -> None:
    """No member has everything, so a person decides. `status` names the command."""
    lost = wait_for_all_votes(stage).primary
    assert lost
    strays = [m for m in stage.sandbox.layout.names if m != lost]
    stage.acknowledge_from("disk")  # otherwise no failover would begin
    with stage.writing() as writer:
        assert writer.wait_for(20, 60)
    stage.wait_equal(lost)
    for member in stage.sandbox.layout.names:
        stage.sandbox.kill(member, Target.HOST)
    for member in strays:  # one after the other, so that they do not continue yet
        stage.sandbox.start(member, Target.HOST)
        wait_until(lambda m=member: answers(stage, m), what=f"mysqld of {member}", timeout=90)
        write_errant(stage, member)
        stage.sandbox.kill(member, Target.HOST)
    for member in strays:
        stage.sandbox.start(member, Target.HOST)
    command = f"`raftctl force-members {' '.join(strays)}`"
    stage.wait(lambda s: any(command in i.text for i in s.issues), "status says how to continue without the primary")
    stage.sandbox.start(lost, Target.HOST)
    everybody = f"raftctl force-members {' '.join(stage.sandbox.layout.names)} --to "
    stage.wait(lambda s: any(f"`{everybody}NAME`" in i.text for i in s.issues), "status says how to choose the data")
    done = from_another_machine(stage, *everybody.split()[1:], lost, "--confirm", "sandbox")
    assert done.returncode == 0, (done, stage.story())
    assert wait_for_all_votes(stage).primary == lost
    stage.verify(writer)
    assert {e.member for e in stage.history() if e.kind == "errant-saved"} >= set(strays)


def test_two_people_force_different_survivors(stage: Stage) -> None:
    """Two survivors get the same incarnation, on two sides of a partition.

    Neither accepts the other, and `status` says so. The one that is kept excludes the other, also if that one was
    forced more often."""
    before = stage.wait_healthy()
    assert before.incarnation
    kept, other, third = [row.name for row in before.members]
    for survivor in (kept, other):
        away = [m for m in stage.sandbox.layout.names if m != survivor]
        for member in away:
            stage.sandbox.kill(member, Target.HOST)
        stage.sandbox.start(survivor, Target.HOST)
        wait_until(lambda m=survivor: facts(stage, m), what=f"the controller of {survivor}", timeout=60)
        done = stage.raftctl("force-members", survivor, "--confirm", "sandbox", timeout=180)
        assert done.returncode == 0, (done, stage.story())
    stage.sandbox.start(kept, Target.HOST)
    both = stage.wait(lambda s: any(i.code == "two-branches" for i in s.issues), "both answer")
    assert (both.incarnation, both.health) == (before.incarnation + 1, "critical")
    stage.sandbox.kill(kept, Target.HOST)
    repeated = stage.raftctl("force-members", other, "--confirm", "sandbox", timeout=180)
    assert (repeated.returncode, "not-needed" in repeated.stderr) == (1, True), repeated
    stage.sandbox.partition([[kept], [other, third]], one_way=False)
    stage.sandbox.start(third, Target.HOST)  # the other side gives it up, and so gets a later incarnation
    done = stage.raftctl("force-members", other, "--fence", "--confirm", "sandbox", timeout=180)
    assert done.returncode == 0, (done, stage.story())
    stage.sandbox.start(kept, Target.HOST)
    wait_until(lambda: stage.takes_a_write(kept) and stage.takes_a_write(other), what="two primaries", timeout=90)
    done = stage.raftctl("force-members", kept, "--fence", "--confirm", "sandbox", timeout=180)
    assert done.returncode == 0, (done, stage.story())
    assert not stage.takes_a_write(other)
    stage.sandbox.heal()
    stage.sandbox.start_all()
    after = wait_for_all_votes(stage)
    assert (after.primary, after.incarnation) == (kept, before.incarnation + 3)
    stage.wait_equal(kept)


def test_the_other_site_is_lost_and_an_async_member_goes_on(stage: Stage) -> None:
    """A person must decide this. The async member becomes a data member.

    The members of the lost site follow it when they return."""
    before = wait_for_all_votes(stage)
    far, *lost = sorted(stage.sandbox.layout.names, key=lambda m: m == before.primary)
    assert stage.raftctl("member", "set", far, "role=async", "--yes").returncode == 0
    stage.wait(lambda s: any(m.name == far and m.role == "async" for m in s.members) and s.health == "ok", "async")
    with stage.writing() as writer:
        assert writer.wait_for(50, 60)
    acknowledged = stage.executed(before.primary or "")
    wait_until(lambda: acknowledged <= stage.executed(far), what=f"{far} has all of it")
    for member in lost:
        stage.sandbox.kill(member, Target.HOST)
    stage.wait(lambda s: not s.quorum.ok, "the quorum is lost")
    untold = stage.raftctl("force-members", far, "--confirm", "sandbox")
    assert (untold.returncode, f"--to {far}" in untold.stderr) == (1, True), untold
    done = stage.raftctl("force-members", far, "--to", far, "--confirm", "sandbox")
    assert done.returncode == 0, done
    for member in lost:
        stage.sandbox.start(member, Target.HOST)
    after = wait_for_all_votes(stage)
    assert (after.primary, {m.role for m in after.members}) == (far, {"data"})
    stage.verify(writer)


@pytest.mark.long
@pytest.mark.parametrize("returns", [True, False])
def test_the_survivor_fails_while_the_logs_change(stage: Stage, monkeypatch: pytest.MonkeyPatch, returns: bool) -> None:
    """The others must not continue the old cluster before a person knows whether the survivor returns."""
    survivor = wait_for_all_votes(stage).primary
    assert survivor
    others = [m for m in stage.sandbox.layout.names if m != survivor]
    inventory = stage.cluster.inventory

    def lose_power(host: InventoryHost, command: str, *arguments: str, data: bytes = b"") -> bytes:
        answer = run_on_host(host, command, *arguments, data=data)
        if command == "become-sole-voter":
            stage.sandbox.kill(host.name, Target.HOST)
            raise HostError("the connection ended")
        return answer

    with stage.writing() as writer:
        assert writer.wait_for(20, 60)
        probes = force_members.probe_survivors(inventory, [survivor])
        rules, members = rules_for(inventory.engine), inventory.members()
        plan = judge_force(rules, members, probes, survivors=[survivor], may_fence=True)
        assert isinstance(plan, ForcePlan), plan
        monkeypatch.setattr(force_members, "run_on_host", lose_power)
        with pytest.raises(HostError, match="the controller stays stopped"):
            force_members.force(inventory, plan, by="somebody", progress=print)
        for member in others:
            with pytest.raises(HostError, match="masked"):
                services_of(inventory.host(member)).start(Unit.CONTROLLER, timeout=10)
        if returns:
            stage.sandbox.start(survivor, Target.HOST)
            wait_until(lambda: facts(stage, survivor), what=f"the controller of {survivor}", timeout=60)
            done = stage.raftctl("force-members", survivor, "--fence", "--confirm", "sandbox", timeout=180)
            assert done.returncode == 0, (done, stage.story())
        else:  # as docs/operate/recovery.md says
            done = stage.raftctl("force-members", *others, "--confirm", "sandbox", timeout=180)
            assert (done.returncode, "not-needed" in done.stderr) == (1, True), done
            assert writer.wait_for(20, 60), stage.story()
            assert stage.raftctl("member", "remove", survivor, "--yes", timeout=180).returncode == 0
            stage.sandbox.start(survivor, Target.HOST)
            wait_until(lambda: answers(stage, survivor), what=f"mysqld of {survivor}", timeout=90)
            done = stage.raftctl("member", "add", survivor, "--force-rebuild", survivor, "--yes", timeout=180)
            assert done.returncode == 0, (done, stage.story())
        assert (wait_for_all_votes(stage).primary == survivor) == returns
        assert writer.wait_for(20, 60), stage.story()
    stage.verify(writer)
