"""Members without a vote, and the layouts that a change of members must keep."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.request_bodies import AddRequest, RemoveRequest, SetRequest
from raftctl.cluster.rules.membership import with_primary
from raftctl.cluster.state import Engine, MemberRole
from raftctl.planner.engines import rules_for
from raftctl.planner.plans import Reshape
from raftctl.planner.refusal import Reason
from raftctl.planner.requests import plan_request
from raftctl.reports.facts import Fitness, Shared
from tests.support.builders.apply_builders import rejection
from tests.support.builders.leader_views import reasons
from tests.support.builders.planner_builders import a_member, a_report, a_state, a_view, applied
from tests.support.builders.settings import some_settings

DATA, ASYNC, WITNESS = MemberRole.DATA, MemberRole.ASYNC, MemberRole.WITNESS
CHECKED = Fitness(shared=Shared("8.4.6", filters=()))
THREE = ("db1", "db2", "db3")


def member(name, zone=""):
    role = {"d": DATA, "w": WITNESS, "r": ASYNC}[name[0]]
    return replace(a_member(name, role=role), zone=zone, vote=role is not ASYNC, uid="f00d")


def cluster(*others, **changes):
    return a_state(members=[*map(member, (*THREE, *others))], **changes)


def zoned(**zones):
    settings = some_settings(durability="zone", durability_policy="available")
    members = [member(name, zone) for name, zone in zones.items()]
    return a_state(members=members, settings=settings, required_acks=1)


def view(state, voters=(), missing=()):
    voters = voters or state.voting_members
    made = a_view(state, reports=[a_report(m, state=state, fitness=CHECKED) for m in state.members], missing=missing)
    return replace(made, voters=voters, learners=tuple(m for m in state.members if m not in voters))


def ask(state, request, **seen):
    return plan_request(state, view(state, **seen), request)


def step(state, **seen):
    return rules_for(state.engine).membership_rules.advance(state, view(state, **seen))


@pytest.mark.parametrize("engine", Engine)
def test_a_new_member_without_a_vote_joins_as_a_learner_and_stays_one(engine):
    state = cluster(engine=engine, source_acks=int(engine is Engine.SEMI_SYNC))
    state = applied(state, ask(state, AddRequest(member=member("r1"), vote=False)).command)
    assert isinstance(step(state), c.CompleteJoin)
    assert step(applied(state, step(state))) is None


def test_a_data_member_votes_until_it_is_async_and_again_with_its_role():
    state = applied(cluster(), ask(cluster(), SetRequest(name="db3", role=ASYNC, vote=False)).command)
    assert step(state, voters=THREE) is None
    assert with_primary(state, "db3").members["db3"].vote
    assert applied(state, ask(state, SetRequest(name="db3", role=DATA)).command).members == cluster().members
    state = applied(replace(state, sync_set=THREE[:2]), c.CompleteRetirement(based_on=state.version, member="db3"))
    assert step(state, voters=THREE) == Reshape(THREE[:2], ("db3",))
    state = applied(state, ask(state, SetRequest(name="db3", role=DATA)).command)
    assert step(state, voters=THREE[:2]) == Reshape(THREE, ())


@pytest.mark.parametrize(("name", "role"), [("db2", None), ("db2", DATA), ("r1", DATA)])
def test_a_data_member_always_votes(name, role):
    state = cluster("r1")
    assert reasons(ask(state, SetRequest(name=name, role=role, vote=False))) == [Reason.INVALID_ROLE]
    assert rejection(state, c.SetMember(based_on=10, member=name, role=role, vote=False)) is c.Rejection.INVALID_ROLE
    assert reasons(ask(state, AddRequest(member=member("db4"), vote=False))) == [Reason.INVALID_MEMBER]
    new = replace(member("db4"), vote=False)
    assert rejection(state, c.AddMember(based_on=10, member=new)) is c.Rejection.INVALID_MEMBER


def test_a_change_of_votes_leaves_a_majority_that_answers():
    state, request = cluster("w1", "w2", "r1", "r2"), SetRequest(name="w1", vote=False)
    assert reasons(ask(state, request, missing=["db3", "w2"])) == [Reason.WOULD_LOSE_QUORUM]
    assert reasons(ask(state, SetRequest(name="r1", vote=True), missing=["r1"])) == [Reason.NOT_REPORTING]
    after = applied(state, ask(state, request, missing=["w1", "w2", "r1", "r2"]).command)
    assert reasons(step(after, voters=state.voting_members, missing=["db3", "w2"])) == [Reason.WOULD_LOSE_QUORUM]
    assert step(after, voters=state.voting_members).voters == (*THREE, "w2")


def test_the_only_voter_keeps_its_vote_until_another_has_one():
    assert step(cluster("r1"), voters=("r1",), missing=THREE) is None
    assert step(cluster("r1"), voters=("r1", "db1")).voters == ("r1", "db1", "db2")


@pytest.mark.parametrize(
    ("change", "is_refused"),
    [
        (RemoveRequest(name="db3"), True),
        (SetRequest(name="db3", role=ASYNC), True),
        (SetRequest(name="db3", zone="a"), True),
        (SetRequest(name="db2", zone=""), True),
        (SetRequest(name="w1", zone="a"), True),
        (SetRequest(name="r1", vote=True), True),
        (SetRequest(name="r1", role=DATA), True),
        (AddRequest(member=member("db4")), True),
        (AddRequest(member=member("db4", "a")), False),
        (AddRequest(member=member("r2")), False),
        (RemoveRequest(name="w1"), False),
        (SetRequest(name="w1", vote=False), False),
        (SetRequest(name="db2", zone="c"), False),
        (SetRequest(name="r1", zone="a"), False),
    ],
)
def test_a_change_must_keep_durability_zone(change, is_refused):
    plan = ask(zoned(db1="a", db2="a", db3="b", w1="b", w2="c", r1=""), change)
    assert reasons(plan) == [Reason.WOULD_LOSE_DURABILITY] if is_refused else plan.command


@pytest.mark.parametrize(("change", "also"), [("joining", []), ("retiring", [Reason.ANOTHER_ABSENCE])])
def test_a_member_that_comes_or_goes_is_no_second_copy(change, also):
    state = replace(zoned(db1="a", db2="a", db3="b", db4="b", w1="c"), **{change: ("db4",)})
    assert reasons(ask(state, RemoveRequest(name="db3"))) == [Reason.WOULD_LOSE_DURABILITY, *also]


def test_a_layout_in_one_zone_can_be_repaired():
    state = zoned(db1="a", db2="a", db3="a")
    assert ask(state, SetRequest(name="db3", zone="b")).command
    assert any("3 of 4 votes" in line for line in ask(state, AddRequest(member=member("w1", "c"))).steps)
