"""Promoting a region of members that do not vote (rule R10): the plan, and what its entry does."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.cluster.apply import apply
from raftctl.cluster.commands import ForceMembers, Rejection
from raftctl.cluster.state import ChosenSettings, Engine, MemberRole
from raftctl.errors import UsageError
from raftctl.planner.disaster.forced import ForceReason, judge_again, judge_force
from raftctl.planner.disaster.region import members_in, plan_swap
from raftctl.planner.disaster.survivor_probe import SurvivorProbe
from raftctl.planner.engines import rules_for
from raftctl.planner.local import actions as do
from raftctl.planner.plans import Authority, LocalContext
from raftctl.reports.facts import Fitness
from raftctl.reports.observation import ReceiverState, ReplicationOptions
from tests.support.builders.member_facts import cluster_state, facts, gtids, member, replica_mysqld
from tests.support.builders.settings import some_settings

SILENT = SurvivorProbe(facts_error="no answer", mysql_error="no answer", host_error="no route")
HOME, FAR = ("db1", "db2", "db3"), ("db4", "db5")
MEMBERS = {
    **{name: replace(member(name), zone=zone) for name, zone in zip(HOME, "abc", strict=True)},
    **{name: replace(member(name, role=MemberRole.ASYNC), zone="far", vote=False) for name in FAR},
    "w1": replace(member("w1", role=MemberRole.WITNESS), zone="d"),
}
STATE = cluster_state(members=MEMBERS)


def alive(name, executed=100, *, state=STATE, delay=0, unfit=""):
    mysql = None if name == "w1" else replica_mysqld(name=name, executed=executed, receiver=ReceiverState.CONNECTING)
    told = facts(name=name, state=state, leader="", mysql=mysql)
    told = replace(
        told,
        connected=(),
        raft=replace(told.raft, voters=state.voting_members),
        report=replace(told.report, fitness=Fitness(unfit_as_data=unfit)),
    )
    seen = mysql and replace(mysql.observation, by_hand=ReplicationOptions(delay_seconds=delay))
    return SurvivorProbe(facts=told, mysql=seen, mysql_answers=bool(seen))


def judged(*survivors, target="", **given):
    probes = dict.fromkeys(MEMBERS, SILENT) | {name: alive(name) for name in survivors} | given
    plan = judge_force(rules_for(STATE.engine), MEMBERS, probes, survivors=survivors, target=target)
    return {(refusal.reason, refusal.member) for refusal in plan} if isinstance(plan, list) else plan


def entry(plan):
    return ForceMembers(
        incarnation=plan.incarnation,
        survivors=plan.survivors,
        learners=(),
        target=plan.target,
        target_gtids=plan.target_gtids,
        promoted=tuple(one.name for one in plan.swap.promoted),
        demoted=tuple(one.name for one in plan.swap.demoted),
        settings=plan.swap.settings,
        required_acks=plan.copies.acks,
    )


def forced(plan, state=STATE):
    after, outcome = apply(state, entry(plan), 1)
    assert outcome.applied, outcome
    return after


@pytest.mark.parametrize("engine", Engine)
def test_one_entry_swaps_roles_and_votes(engine):
    after = forced(judged(*FAR, db4=alive("db4", 90)), replace(STATE, engine=engine))
    assert (after.primary, after.voting_members, after.data_members, after.locked) == ("db5", FAR, FAR, ("db4",))
    assert after.members["w1"].role is MemberRole.WITNESS
    assert (after.settings.durability_policy, after.settings_before) == ("available", STATE.settings)


@pytest.mark.parametrize(
    ("engine", "first"), [(Engine.SEMI_SYNC, do.StopReceiver()), (Engine.GROUP, do.ForgetSource())]
)
def test_the_new_primary_first_leaves_the_old_one_which_may_still_write(engine, first):
    after = forced(judged(*FAR), replace(STATE, engine=engine))
    context = LocalContext(authority=Authority.LEASED)
    assert rules_for(engine).decide_local(after, "db4", alive("db4").mysql, context).actions[0] == first


def test_a_surviving_witness_keeps_its_vote():
    assert forced(judged(*FAR, "w1")).voting_members == (*FAR, "w1")


def test_beside_a_surviving_data_member_the_lost_ones_stay_locked_out():
    after = forced(judged("db3", *FAR))
    assert tuple(m for m, one in after.members.items() if one.vote) == after.lasting_data_members == ("db3", *FAR)
    assert (after.primary, after.retiring, after.locked) == ("db3", ("db1", "db2"), ("db1", "db2", *FAR))
    again = ForceMembers(incarnation=3, survivors=("db3",), learners=(), target="db3", target_gtids=gtids(100))
    assert apply(after, again, 2)[0].members == after.members


def test_readers_that_are_not_named_neither_block_nor_change():
    reader = alive("db4", 105)
    plan = judged("db3", db4=reader)
    assert (plan.readers, plan.fence, plan.known_lost) == (FAR, (), 5)
    assert not judge_again(rules_for(STATE.engine), MEMBERS, dict.fromkeys(MEMBERS, SILENT) | {"db4": reader}, plan)
    assert (forced(plan).members, forced(plan).settings) == (MEMBERS, STATE.settings)


def test_a_reader_that_hears_the_old_primary_prevents_the_promotion():
    reader = alive("db5")
    hearing = replace(reader, facts=replace(reader.facts, connected=("db1",)))
    assert judged("db4", db5=hearing) == {(ForceReason.EXCLUDED_ANSWERS, "db1")}


def test_a_mysqld_that_nobody_can_ask_may_be_a_promoted_one():
    assert judged("db3", db4=replace(SILENT, mysql_answers=True)) == {(ForceReason.EXCLUDED_ANSWERS, "db4")}


def test_the_old_region_can_be_fenced_after_the_promotion():
    after = forced(judged(*FAR))
    probes = dict.fromkeys(MEMBERS, SILENT) | {name: alive(name, state=after) for name in FAR} | {"db1": alive("db1")}
    assert judge_force(rules_for(STATE.engine), MEMBERS, probes, survivors=FAR, may_fence=True).fence == ("db1",)


def test_only_voters_count_for_the_majority():
    assert judged("db2", "db3", "w1") == {(ForceReason.NOT_NEEDED, "")}
    assert judged("db2", "db3", *FAR).target == "db2"


@pytest.mark.parametrize(
    "later", [{"incarnation": 2, "branch": "x"}, {"members": MEMBERS | {"db4": member("db4")}}], ids=["rival", "voter"]
)
def test_a_reader_that_knows_better_is_not_passed_over(later):
    assert judged("db3", db4=alive("db4", state=replace(STATE, **later))) == {(ForceReason.EXCLUDED_ANSWERS, "db4")}


@pytest.mark.parametrize("special", [{"delay": 3600}, {"unfit": "a filter"}])
def test_a_delayed_or_filtered_replica_stays_a_reader(special):
    after = forced(judged(*FAR, db4=alive("db4", **special)))
    assert after.voting_members == after.data_members == ("db5",)


def test_the_last_transactions_outweigh_a_delay_but_not_a_filter():
    assert judged(*FAR, db5=alive("db5", 101, delay=3600)).target == "db5"
    filtered = alive("db5", 101, unfit="a filter")
    assert judged(*FAR, db5=filtered) == {(ForceReason.UNSOUND_DATA, "db5")}
    assert judged(*FAR, db5=filtered, target="db4").known_lost == 1


def test_a_restore_names_all_members_and_swaps_nothing():
    restore = ForceMembers(incarnation=2, survivors=tuple(MEMBERS), learners=(), target="db1", target_gtids=gtids(5))
    after, outcome = apply(STATE, restore, 1)
    assert (outcome.applied, after.members, after.settings) == (True, MEMBERS, STATE.settings)


@pytest.mark.parametrize(
    ("wrong", "rejection"),
    [
        ({"demoted": ("db4",)}, Rejection.INVALID_SET),
        ({"promoted": ("db1",)}, Rejection.INVALID_SET),
        ({"demoted": ("db9",)}, Rejection.UNKNOWN_MEMBER),
        ({"settings": some_settings(durability="2")}, Rejection.INVALID_SETTINGS),
    ],
)
def test_a_wrong_swap_is_rejected(wrong, rejection):
    assert apply(STATE, replace(entry(judged(*FAR)), **wrong), 1)[1].rejection is rejection


@pytest.mark.parametrize(
    ("field", "before", "after"),
    [
        ("durability", "2", "majority"),
        ("durability", "zone", "majority"),
        ("durability", "1", "1"),
        ("durability", "all", "all"),
        ("failover_prefer_zone", "a", ""),
        ("vip_interface", "eth0", ""),
    ],
)
def test_settings_that_the_region_cannot_meet_change(field, before, after):
    settings = some_settings(vip_address="192.0.2.50/24", **{field: before})
    swap = plan_swap(replace(STATE, settings=settings), promoted=FAR, demoted=(*HOME, "w1"))
    assert swap.settings == replace(settings, durability_policy="available", **{field: after})
    assert len(swap.changes) == 1 + (before != after)


@pytest.mark.parametrize("engine", Engine)
def test_the_way_back_gives_strict_back_unless_a_person_has_chosen_available(engine):
    away = forced(judged(*FAR), replace(STATE, engine=engine))
    assert (away.settings.durability_policy, away.chosen.names) == ("available", ())
    assert plan_swap(away, promoted=HOME, demoted=FAR).settings.durability_policy == "strict"
    for kept in (replace(away, chosen=ChosenSettings(("durability_policy",))), replace(away, cluster_version=5)):
        back = plan_swap(kept, promoted=HOME, demoted=FAR)
        assert (back.settings, "durability_policy=strict" in back.notes[-1]) == (None, True)


def test_a_region_with_a_witness_stays_strict():
    after = forced(judged(*FAR, "w1"))
    assert (after.settings.durability_policy, after.required_acks) == ("strict", 1)


@pytest.mark.parametrize("zone", ["", "fra"])
def test_an_unknown_zone_is_an_error(zone):
    with pytest.raises(UsageError):
        members_in(MEMBERS.values(), ["far", zone])


def test_a_witness_alone_is_told_which_members_could_be_promoted():
    probes = dict.fromkeys(MEMBERS, SILENT) | {name: alive(name) for name in ("w1", "db4")}
    (refusal,) = judge_force(rules_for(STATE.engine), MEMBERS, probes, survivors=("w1",))
    assert refusal.reason is ForceReason.NO_TARGET
    assert "db4" in refusal.text


def test_the_plan_says_why_a_chosen_member_may_lack_rows():
    plan = judged("db4", target="db4", db4=alive("db4", unfit="it has a filter"))
    assert plan.losses[-1].endswith("it has a filter")
