"""Build clusters with zones, and their members' answers.

state = zoned("aabb", witnesses="c", durability="zone")   # db1 and db2 are in zone a, w1 is in c; db1 is primary"""

from __future__ import annotations

from typing import Any

from raftctl.cluster.state import ClusterState, Engine, Member, MemberRole
from raftctl.planner.prediction.zone_layout import healthy_view, settled
from raftctl.reports.facts import MemberFacts
from raftctl.status.model import ClusterStatus
from tests.support.builders.member_facts import cut_off, facts, replace, status_of
from tests.support.builders.settings import some_settings


def zoned(data: Any, witnesses: Any = "", readers: Any = "", *, group: bool = False, **settings: Any) -> ClusterState:
    """Each of the first arguments has one zone for each member. The `readers` do not vote."""
    kinds = ("db", MemberRole.DATA, data), ("w", MemberRole.WITNESS, witnesses), ("r", MemberRole.ASYNC, readers)
    members = {}
    for prefix, role, zones in kinds:
        for number, zone in enumerate(zones, 1):
            name, host = f"{prefix}{number}", f"192.0.2.{len(members) + 1}"
            mysql = None if role is MemberRole.WITNESS else f"{host}:3306"
            members[name] = Member(name, role, f"{host}:8007", f"{host}:8008", mysql, zone, vote=prefix != "r")
    engine = Engine.GROUP if group else Engine.SEMI_SYNC
    state = settled(ClusterState(engine=engine, members=members, settings=some_settings(**settings)), "db1")
    return replace(state, cluster="orders")


TWO_AND_TWO = zoned("aabb", "c", durability="zone", durability_policy="available")
IN_ONE_ZONE = replace(TWO_AND_TWO, sync_set=("db1", "db2"), passive=(), locked=("db3", "db4"))


def answers_in(state: ClusterState, *, leader: str = "db1") -> dict[str, MemberFacts]:
    voters, found = state.voting_members, {}
    for name, seen in healthy_view(state).members.items():
        one = facts(name=name, state=state, leader=leader, mysql=seen.report.mysql)
        found[name] = replace(one, raft=replace(one.raft, voters=voters, learners=tuple(state.members.keys() - voters)))
    return found


def status_without(answers: dict[str, MemberFacts], *lost: str) -> ClusterStatus:
    for name in lost:
        answers = cut_off(answers, name)
    return status_of(members={}, answers=answers | dict.fromkeys(lost, "no answer"))
