"""If no member can ever be promoted, the leader names the command that decides. That command works."""

from __future__ import annotations

import re

import pytest

from raftctl.cluster.state import ClusterState, Engine, MemberRole, Phase
from raftctl.planner.disaster.forced import ForcePlan, ForceReason, judge_force
from raftctl.planner.disaster.survivor_probe import SurvivorProbe
from raftctl.planner.engines import rules_for
from raftctl.planner.refusal import Reason
from raftctl.planner.semi_sync.leader import decide
from raftctl.reports.facts import MemberFacts, MemberReport, RaftFacts
from tests.support.builders.leader_views import FAILOVER
from tests.support.builders.planner_builders import a_change, a_member, a_replica, a_report, a_view

SILENT = SurvivorProbe(facts_error="no answer", mysql_error="no answer", host_error="no route")
TWO_AND_A_WITNESS = a_change(
    Phase.FAILOVER, members=[a_member("db1"), a_member("db2"), a_member("w1", role=MemberRole.WITNESS)]
)


def fenced(member: str, executed: str, *, state: ClusterState = FAILOVER, errant: str = "") -> MemberReport:
    return a_report(member, state=state, seen=a_replica(executed=executed, channel=None), fenced=True, errant=errant)


def forced(state: ClusterState, reports: list[MemberReport], survivors: list[str]) -> ForcePlan | list[ForceReason]:
    """What `raftctl force-members SURVIVORS` says."""
    raft = RaftFacts("follower", 1, "", 0, 0, 0, tuple(state.members))
    probes = dict.fromkeys(state.members, SILENT) | {
        r.member: SurvivorProbe(facts=MemberFacts(r.member, "", raft, r, state), mysql=r.observation) for r in reports
    }
    plan = judge_force(rules_for(Engine.SEMI_SYNC), state.members, probes, survivors=survivors)
    return plan if isinstance(plan, ForcePlan) else [refusal.reason for refusal in plan]


WITNESS = MemberReport("w1", seq=1, version=TWO_AND_A_WITNESS.version, epoch=TWO_AND_A_WITNESS.epoch)
STRAYS = [fenced("db2", "A:1-100,B:1"), fenced("db3", "A:1-100,C:1")]
DEADLOCKS = {
    "somebody wrote to both replicas, and the primary is lost": (FAILOVER, STRAYS, "db2 db3"),
    "somebody wrote to both replicas": (FAILOVER, [fenced("db1", "A:1-100"), *STRAYS], "db1 db2 db3 --to NAME"),
    "somebody wrote to the only replica": (
        TWO_AND_A_WITNESS,
        [fenced("db2", "A:1-100,B:1", state=TWO_AND_A_WITNESS, errant="B:1"), WITNESS],
        "db2 w1",
    ),
}


@pytest.mark.parametrize("why", DEADLOCKS)
def test_the_command_that_the_leader_names_decides(why: str) -> None:
    state, reports, named = DEADLOCKS[why]
    verdict = decide(state, a_view(state, reports=reports, missing=set(state.members) - {r.member for r in reports}))
    (text,) = (refusal.text for refusal in verdict.refusals if refusal.reason is Reason.NO_TARGET)
    assert (verdict.command, re.findall(r"`raftctl force-members (.*)`", text)) == (None, [named]), text
    plan = forced(state, reports, named.removesuffix(" --to NAME").split())
    assert isinstance(plan, ForcePlan), plan


def test_a_failover_that_can_succeed_needs_no_decision() -> None:
    """db2 and db3 are not fenced yet. db3 has a transaction of its own, and db2 can be promoted."""
    alone = a_replica(channel=None)
    reports = [a_report(m, state=FAILOVER, seen=alone, errant=errant) for m, errant in (("db2", ""), ("db3", "C:1"))]
    verdict = decide(FAILOVER, a_view(FAILOVER, reports=reports, missing={"db1"}))
    assert verdict.refusals
    assert Reason.NO_TARGET not in [refusal.reason for refusal in verdict.refusals]
    assert forced(FAILOVER, reports, ["db2", "db3"]) == [ForceReason.NOT_NEEDED]


def test_no_command_is_named_that_cannot_work() -> None:
    """Only the witness answers. It has no data."""
    verdict = decide(TWO_AND_A_WITNESS, a_view(TWO_AND_A_WITNESS, reports=[WITNESS], missing={"db1", "db2"}))
    assert verdict.refusals
    assert not [refusal.text for refusal in verdict.refusals if "force-members" in refusal.text]
