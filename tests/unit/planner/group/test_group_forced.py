"""When raftctl does not choose who founds a lost MySQL group, it names the command that decides. That command works."""

from __future__ import annotations

import re

import msgspec
import pytest

from raftctl.cluster.commands import ForceMembers
from raftctl.cluster.state import Engine, MemberRole, Phase
from raftctl.planner.disaster.forced import ForcePlan, ForceReason, judge_force
from raftctl.planner.disaster.survivor_probe import SurvivorProbe
from raftctl.planner.engines import rules_for
from raftctl.planner.group import decide
from raftctl.reports.facts import MemberFacts, MemberReport, RaftFacts
from raftctl.reports.group_view import GroupMember, GroupState, GroupView
from tests.support.builders.planner_builders import (
    a_change,
    a_member,
    a_replica,
    a_report,
    a_source,
    a_view,
    applied,
    gtids,
)

LOST = a_change(Phase.FAILOVER, engine=Engine.GROUP)
SILENT = SurvivorProbe(facts_error="no answer", mysql_error="no answer", host_error="no route")


def outside(member: str, executed: str = "A:1-100", *, damage: str = "") -> MemberReport:
    """A report of a member that has left the group."""
    report = a_report(member, state=LOST, seen=a_replica(executed=executed, channel=None), fenced=True)
    return msgspec.structs.replace(report, mysql=msgspec.structs.replace(report.mysql, damage=damage))


def forced(
    reports: list[MemberReport], survivors: list[str], target: str, *, lost: tuple[str, ...] = ()
) -> ForcePlan | list[ForceReason]:
    """What `raftctl force-members SURVIVORS --to TARGET` says. `lost`: witnesses."""
    members = LOST.members | {name: a_member(name, role=MemberRole.WITNESS) for name in lost}
    raft = RaftFacts("follower", 1, "", 0, 0, 0, tuple(members))
    probes = dict.fromkeys(members, SILENT) | {
        r.member: SurvivorProbe(facts=MemberFacts(r.member, "", raft, r, LOST), mysql=r.observation, mysql_answers=True)
        for r in reports
    }
    plan = judge_force(rules_for(Engine.GROUP), members, probes, survivors=survivors, target=target, may_fence=True)
    return plan if isinstance(plan, ForcePlan) else [refusal.reason for refusal in plan]


UNDECIDED = {
    "db1 must report first": [outside("db2"), outside("db3")],
    "the data of db1 are gone": [outside("db1", "E:1-3"), outside("db2"), outside("db3")],
    "3 transactions are only on db2": [outside("db1"), outside("db2", "A:1-100,B:1-3"), outside("db3", "A:1-100,C:1")],
    "10 acknowledged transactions are missing": [outside(name, "A:1-40") for name in ("db1", "db2", "db3")],
    "InnoDB reports damaged data": [outside("db1", "A:1-101", damage="page 7"), outside("db2"), outside("db3")],
}


@pytest.mark.parametrize("why", UNDECIDED)
def test_the_command_that_status_names_decides(why: str) -> None:
    reports = UNDECIDED[why]
    verdict = decide(LOST, a_view(LOST, reports=reports, missing=set(LOST.members) - {r.member for r in reports}))
    (refusal,) = verdict.refusals
    assert (verdict.command, why in refusal.text) == (None, True), refusal
    named = re.search(r"`raftctl force-members ([^`]*?)( --to NAME)?`", refusal.text)
    assert named is not None, refusal
    plan = forced(reports, named[1].split(), "db2" if named[2] else "")
    assert isinstance(plan, ForcePlan), plan
    assert plan.target == "db2"


def test_a_primary_whose_data_are_gone_is_not_chosen() -> None:
    reports = [outside("db1", "E:1-3"), outside("db2"), outside("db3", "A:1-99")]
    plan = forced(reports, ["db1", "db2", "db3"], "")
    assert isinstance(plan, ForcePlan), plan
    assert plan.target == "db2"


def test_the_primary_of_a_working_group_continues() -> None:
    """Two witnesses and db3 are lost. The group works on, so the answer of db1 may be older than its last write."""
    members = tuple(GroupMember(m, f"{m}:3306", GroupState.ONLINE, m == "db1") for m in ("db1", "db2"))
    seen = {"db1": a_source(server_uuid="db1"), "db2": a_replica(server_uuid="db2", executed="A:1-101", channel=None)}
    reports = [
        a_report(m, state=LOST, seen=msgspec.structs.replace(seen[m], group=GroupView(m, members=members)))
        for m in seen
    ]
    witnesses = ("w1", "w2")
    plan = forced(reports, ["db1", "db2"], "", lost=witnesses)
    assert isinstance(plan, ForcePlan), plan
    assert plan.target == "db1"
    assert forced(reports, ["db1", "db2"], "db2", lost=witnesses) == [ForceReason.NO_TARGET]


def test_the_new_group_uses_other_ports_than_an_adopted_one() -> None:
    """With XCOM, a member that was cut off in the old group could reach the new one."""
    adopted = msgspec.structs.replace(LOST, xcom_addresses={"db1": "db1:33061", "db2": "db2:33061"})
    command = ForceMembers(
        incarnation=2, branch="b", survivors=("db1",), learners=(), target="db1", target_gtids=gtids("A:1-100")
    )
    assert applied(adopted, command).xcom_addresses == {}


def test_a_group_that_founds_itself_again_is_not_forced() -> None:
    reports = [outside(name) for name in ("db1", "db2", "db3")]
    assert decide(LOST, a_view(LOST, reports=reports)).command is not None
    assert forced(reports, ["db1", "db2", "db3"], "") == [ForceReason.NOT_NEEDED]
