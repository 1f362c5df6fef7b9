"""Rule R20 on 2+2+witness: db1 (the primary) and db2 are in zone a, db3 and db4 in zone b."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.apply import apply
from raftctl.cluster.settings.zones import commits_leave_zone
from raftctl.cluster.state import MemberRole, Phase
from raftctl.planner.semi_sync.failover import choose, consider_failover
from raftctl.planner.semi_sync.switchover import advance_switchover, request_switchover
from raftctl.planner.semi_sync.sync_set import maintain
from tests.support.builders.planner_builders import (
    a_channel,
    a_member,
    a_promote,
    a_replica,
    a_report,
    a_semi_sync,
    a_source,
    a_state,
    a_view,
    applied,
    gtids,
)
from tests.support.builders.settings import some_settings

ZONES = {"db1": "a", "db2": "a", "db3": "b", "db4": "b"}
SILENT = a_semi_sync(replica_enabled=False, replica_status=False)


def zoned(policy="available", durability="zone", **changes):
    members = [replace(a_member(name), zone=zone) for name, zone in ZONES.items()]
    members.append(replace(a_member("w1", role=MemberRole.WITNESS), zone="c"))
    settings = some_settings(durability=durability, durability_policy=policy)
    usual = {"passive": ("db2",), "required_acks": 1}
    return a_state(members=members, settings=settings, **(usual | changes))


def changing(phase, policy="available", **changes):
    return zoned(policy, phase=phase, epoch=2, primary="", previous_primary="db1", **changes)


def fenced(state, **seen):
    reports = [a_report(name, state=state, seen=one, fenced=True) for name, one in seen.items()]
    return a_view(state, reports=reports, missing=ZONES.keys() - seen.keys())


def settle(state, missing=()):
    """Return each state until the leader is done, with replicas that do at once what the log says."""
    states = [state]
    for _ in range(20):
        reports = [
            a_report(name, state=state, seen=a_replica(semi_sync=SILENT, channel=a_channel(receiver=receiver)))
            for name in ZONES.keys() - {"db1", *state.acknowledgers}
            for receiver in ["OFF" if name in state.locked else "ON"]
        ]
        source = a_source(acks=state.source_acks, clients=len(set(state.acknowledgers) - set(missing)))
        view = a_view(state, reports=[*reports, a_report("db1", state=state, seen=source)], missing=missing)
        if (command := maintain(state, replace(view, version_seconds=0.1)) or maintain(state, view)) is None:
            return states
        states.append(state := applied(state, command))
    raise AssertionError([entry.kind for entry in state.history])


@pytest.mark.parametrize(("policy", "acknowledgers"), [("available", ("db4",)), ("strict", ())])
def test_the_other_zone_takes_over_alone(policy, acknowledgers):
    state = changing(Phase.FAILOVER, policy)
    after = applied(state, choose(state, fenced(state, db3=a_replica(), db4=a_replica())))
    assert (after.primary, after.acknowledgers, after.required_acks) == ("db3", acknowledgers, 1)


def test_the_word_of_a_passive_replica_proves_nothing():
    state = changing(Phase.FAILOVER)
    assert isinstance(choose(state, fenced(state, db2=a_replica(), db3=a_replica())), list)
    assert apply(state, a_promote(state), 1)[1].rejection is c.Rejection.NO_PROOF


@pytest.mark.parametrize(
    ("db2", "primary", "acknowledgers"),
    [
        (a_replica(), "db2", ("db3", "db4")),
        (a_replica(executed="A:1-101"), "db2", ("db3", "db4")),
        (a_replica(executed="A:1-99"), "db3", ("db2",)),
    ],
    ids=["equal", "ahead", "behind"],
)
def test_data_come_first_and_then_the_zone(db2, primary, acknowledgers):
    state = changing(Phase.FAILOVER)
    after = applied(state, choose(state, fenced(state, db2=db2, db3=a_replica(), db4=a_replica())))
    assert (after.primary, after.acknowledgers) == (primary, acknowledgers)


def test_a_passive_replica_that_cannot_apply_its_tail_holds_nobody_up():
    state = changing(Phase.FAILOVER)
    stuck = a_replica(received="A:1-105", channel=a_channel(applier_running=False, applier_error_code=1062))
    made = choose(state, fenced(state, db2=stuck, db3=a_replica(), db4=a_replica()))
    assert (made.target, made.locked) == ("db3", ("db1", "db2"))


@pytest.mark.parametrize(("age", "waits"), [(0.1, True), (0.9, False)])
def test_a_failover_awaits_the_passive_replica_unless_it_fell_silent_too(age, waits):
    state = changing(Phase.FAILOVER)
    reports = [a_report(name, state=state, fenced=True) for name in ("db3", "db4")]
    view = a_view(state, reports=reports, ages={"db1": 3.0, "db2": age}, version_seconds=0.01)
    assert isinstance(choose(state, view), list) == waits


@pytest.mark.parametrize(("target", "early"), [("db2", ("db4",)), ("db3", ())])
def test_only_a_replica_that_acknowledges_to_both_primaries_moves_early(target, early):
    assert request_switchover(zoned(), a_view(zoned()), target=target, by="ann").early == early


@pytest.mark.parametrize(("source", "passive", "locked"), [("db1", ("db4",), ()), ("db3", (), ("db4",))])
def test_a_switchover_locks_out_a_near_replica_that_may_acknowledge_to_the_target(source, passive, locked):
    state = changing(Phase.SWITCHOVER, target="db3")
    reports = [
        a_report("db1", state=state, fenced=True),
        a_report("db4", state=state, seen=a_replica(channel=a_channel(source=source))),
    ]
    after = applied(state, advance_switchover(state, a_view(state, reports=reports)))
    assert (after.acknowledgers, after.passive, after.locked) == (("db1", "db2"), passive, locked)


@pytest.mark.parametrize("policy", ["strict", "available"])
def test_each_commit_leaves_the_zone_on_the_way_from_majority_and_back(policy):
    there = settle(zoned(policy, passive=(), required_acks=2))
    assert (there[-1].passive, there[-1].required_acks, there[-1].locked) == (("db2",), 1, ())
    back = settle(zoned(policy, "majority"))
    assert (back[-1].passive, back[-1].required_acks) == ((), 2)
    assert all(map(commits_leave_zone, there + back))


def test_available_goes_on_in_one_zone_with_two_copies_and_returns():
    states = settle(zoned(), missing=("db3", "db4"))
    assert states[-1].acknowledgers == ("db2",)
    assert {state.required_acks for state in states} == {1}
    healed = settle(states[-1])[-1]
    assert (healed.acknowledgers, healed.passive) == (("db3", "db4"), ("db2",))


@pytest.mark.parametrize(("policy", "missing"), [("strict", ("db3", "db4")), ("available", ("db3",))])
def test_the_near_replica_stays_passive(policy, missing):
    assert {state.passive for state in settle(zoned(policy), missing)} == {("db2",)}


@pytest.mark.parametrize("policy", ["strict", "available"])
def test_k_falls_only_after_the_near_replica_has_stopped_acknowledging(policy):
    states = settle(zoned(policy, passive=(), required_acks=2), missing=["db4"])
    assert (states[-1].acknowledgers, states[-1].required_acks) == (("db3",), 1)
    assert all(map(commits_leave_zone, states))


def test_a_zone_that_fails_host_by_host_leaves_nothing_to_wait_for():
    state = changing(Phase.FAILOVER)
    made = choose(state, fenced(state, db2=a_replica(executed="A:1-101"), db3=a_replica(), db4=a_replica()))
    assert (made.target, made.target_gtids) == ("db2", gtids("A:1-100"))


def test_an_unacknowledged_write_does_not_make_a_poor_candidate_win():
    state = changing(Phase.FAILOVER, retiring=("db2",))
    view = fenced(state, db2=a_replica(executed="A:1-101"), db3=a_replica(), db4=a_replica())
    assert choose(state, view).target == "db3"


def test_a_firewall_between_the_zones_causes_no_failover():
    state, refused = zoned(), a_replica(channel=a_channel(receiver="CONNECTING", receiver_error_code=2003))
    view = a_view(state, reports=[a_report(name, state=state, seen=refused) for name in ("db3", "db4")])
    members = view.members | {name: replace(view.members[name], shut_out_seconds=60.0) for name in ("db3", "db4")}
    assert consider_failover(state, replace(view, members=members)) is None
    del members["db2"]
    assert isinstance(consider_failover(state, replace(view, members=members)), c.BeginFailover)


def test_the_members_of_a_lost_zone_share_one_grace():
    state = zoned(locked=("db3",))
    view = a_view(state, missing=("db3", "db4"), version_seconds=0.1)
    assert applied(state, maintain(state, view)).passive == ()


@pytest.mark.parametrize(("behind", "waits"), [(0, True), (1, False)])
def test_commits_do_not_begin_to_wait_for_a_replica_whose_controller_is_busy(behind, waits):
    state = zoned(sync_set=("db1", "db3"), passive=(), required_acks=0)
    report = a_report("db3", state=state, version=state.version - behind)
    assert isinstance(maintain(state, a_view(state, reports=[report], missing=("db2", "db4"))), c.ChangeAcks) == waits
