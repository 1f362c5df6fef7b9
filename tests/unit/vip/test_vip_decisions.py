"""When a host has the virtual IP."""

from __future__ import annotations

import ipaddress

import pytest

from raftctl.cluster.settings.vip import (
    LINGER_SECONDS,
    Assigned,
    Claim,
    Step,
    Vip,
    announcement_pause,
    decide,
    lifetime,
    parse_address,
)
from raftctl.cluster.state import Phase
from raftctl.controller.vip import in_watchdog
from raftctl.controller.vip.files import Note
from raftctl.mysql.observe.serving import Serving
from raftctl.planner.local.memory import Memory
from raftctl.planner.local.pacing import CHANGING_SECONDS, STEADY_SECONDS
from raftctl.planner.local.vip import CHANGE_SECONDS, OwnPlace, claim_of
from raftctl.reports.facts import MemberReport, MySQLState, VipReport
from raftctl.reports.group_view import GroupState
from tests.support.builders.member_facts import cluster_state, healthy, healthy_group, primary_mysqld, replace

VIP = Vip(parse_address("192.0.2.50/24"))
OURS, LEFT_OVER = Assigned(2, VIP.address, 3), Assigned(2, ipaddress.ip_interface("192.0.2.50/32"))
STEADY = cluster_state()
FAILOVER = cluster_state(primary="", previous_primary="db1", phase=Phase.FAILOVER, epoch=5)
SWITCHOVER = replace(FAILOVER, phase=Phase.SWITCHOVER)
REPLACED = cluster_state(primary="db2", previous_primary="db1", phase=Phase.PROMOTING, epoch=5)
WRITABLE = primary_mysqld()
READ_ONLY = replace(WRITABLE, state=MySQLState.FENCED, observation=replace(WRITABLE.observation, read_only=True))
DOWN, HUNG = (replace(WRITABLE, state=state) for state in (MySQLState.DOWN, MySQLState.UNRESPONSIVE))


def step(state, present, closed=0.0, **known):
    return decide(claim_of(state, "db1", OwnPlace(**known)), present, closed_seconds=closed)


def told(*, epoch=5, is_held=True):
    return {"db2": MemberReport("db2", 1, 1, epoch, vip=VipReport(str(VIP.address), is_held))}


def test_the_open_primary_takes_it_and_announces_it():
    claim = claim_of(STEADY, "db1", OwnPlace(mysql=WRITABLE, is_open=True, lease_seconds=3.8))
    assert (decide(claim, None, closed_seconds=0), claim.announces, lifetime(claim)) == (Step.TAKE, True, 4)


@pytest.mark.parametrize("permission", [{"lease_seconds": 3.0}, {"failsafe_seconds": 1.8}])
def test_a_primary_without_a_fresh_lease_keeps_it_but_draws_no_client_away(permission):
    known = {"mysql": WRITABLE, "is_open": True, **permission}
    assert (step(STEADY, OURS, **known), step(STEADY, None, **known)) == (Step.RENEW, Step.TAKE_IF_FREE)
    assert not claim_of(STEADY, "db1", OwnPlace(**known)).announces


@pytest.mark.parametrize("mysql", [None, WRITABLE])
def test_a_controller_that_has_just_started_keeps_it_but_does_not_take_it(mysql):
    known = {"mysql": mysql, "confirmed": False, "is_new": True}
    nothing_known = cluster_state(primary="", phase=Phase.UNINITIALIZED)
    assert (step(nothing_known, OURS, 99, **known), step(nothing_known, None, **known)) == (Step.RENEW, Step.NOTHING)


def test_a_stall_of_mysqld_costs_the_address_only_if_a_failover_follows():
    assert step(STEADY, OURS, 99, mysql=HUNG, lease_seconds=3.9) is Step.RENEW
    assert step(REPLACED, OURS, mysql=HUNG, lease_seconds=3.9, reports=told()) is Step.RELEASE


def test_it_stays_during_a_switchover_which_may_be_aborted():
    assert step(SWITCHOVER, OURS, 99, mysql=READ_ONLY, lease_seconds=3.9) is Step.RENEW


@pytest.mark.parametrize(
    ("reports", "expected"),
    [({}, Step.LINGER), (told(is_held=False), Step.LINGER), (told(epoch=3), Step.LINGER), (told(), Step.RELEASE)],
)
def test_the_old_host_keeps_it_until_the_new_primary_has_announced_it(reports, expected):
    assert step(REPLACED, OURS, mysql=READ_ONLY, lease_seconds=3.9, reports=reports) is expected


@pytest.mark.parametrize(
    ("state", "has_leader", "limit"),
    [(FAILOVER, True, CHANGE_SECONDS), (FAILOVER, False, LINGER_SECONDS), (STEADY, True, LINGER_SECONDS)],
)
def test_without_a_successor_it_goes_after_a_bounded_time(state, has_leader, limit):
    known = {"mysql": DOWN, "has_leader": has_leader, "lease_seconds": 3.9}
    assert [step(state, OURS, closed, **known) for closed in (limit - 0.1, limit)] == [Step.LINGER, Step.RELEASE]
    assert claim_of(state, "db1", OwnPlace(**known)).is_dead


def test_it_goes_from_a_writable_mysqld_without_a_permission():
    assert step(STEADY, OURS, LINGER_SECONDS, mysql=WRITABLE, has_leader=False) is Step.RELEASE


def test_an_address_of_another_tool_is_adopted_only_when_the_primary_opens():
    assert step(STEADY, LEFT_OVER, 99, mysql=READ_ONLY, lease_seconds=3.9) is Step.NOTHING
    assert step(STEADY, LEFT_OVER, mysql=WRITABLE, is_open=True, lease_seconds=3.9) is Step.RENEW
    assert step(REPLACED, LEFT_OVER, 99, mysql=READ_ONLY) is Step.RELEASE


def test_an_address_that_was_left_for_good_goes_only_for_a_successor():
    claims = (Claim(4.0, is_open=True), Claim(), Claim(has_successor=True))
    steps = [decide(claim, LEFT_OVER, closed_seconds=99, is_left_for_good=True) for claim in claims]
    assert steps == [Step.NOTHING, Step.NOTHING, Step.RELEASE]


def test_announcements_are_dense_at_first_and_never_end():
    times = [0.0]
    while times[-1] < 60:
        times.append(times[-1] + announcement_pause(times[-1]))
    assert sum(time < 0.1 for time in times) >= 4
    assert times[-1] - times[-2] == pytest.approx(2.0)


# --- a MySQL group ------------------------------------------------------------------------------------


@pytest.mark.parametrize(("was_other", "expected"), [(True, Step.TAKE), (False, Step.TAKE_IF_FREE)])
def test_a_group_primary_that_may_have_been_expelled_asks_first(was_other, expected):
    facts = healthy_group()["db1"]
    assert step(facts.state, None, mysql=facts.report.mysql, is_open=True, was_other=was_other) is expected


def test_a_group_primary_that_does_not_answer_keeps_it_until_it_is_replaced():
    state = healthy_group()["db1"].state
    assert step(state, OURS, closed=60.0, mysql=HUNG) is Step.RENEW
    assert step(replace(state, primary="db2"), OURS, closed=60.0, mysql=HUNG) is Step.RELEASE


@pytest.mark.parametrize(
    ("primaries", "was_holder", "keeps"),
    [(("db1",), False, True), (("db1", "db2"), True, True), (("db1", "db2"), False, False), (("db2",), True, False)],
)
def test_without_a_majority_of_controllers_the_group_decides(primaries, was_holder, keeps):
    facts = healthy_group(primaries=primaries)["db1"]
    known = OwnPlace(mysql=facts.report.mysql, confirmed=False, has_leader=False, was_holder=was_holder)
    assert claim_of(facts.state, "db1", known).is_open is keeps


def test_a_secondary_looks_often_while_its_group_elects():
    facts, memory = healthy_group()["db2"], Memory("db2", 0.0)
    memory.report = facts.report
    assert memory.rest_seconds(facts.state, 0.0) == STEADY_SECONDS
    seen = facts.report.observation
    members = tuple(replace(m, state=GroupState.UNREACHABLE) if m.is_primary else m for m in seen.group.members)
    seen = replace(seen, group=replace(seen.group, members=members))
    memory.report = replace(facts.report, mysql=replace(facts.report.mysql, observation=seen))
    assert memory.rest_seconds(facts.state, 60.0) == CHANGING_SECONDS


def test_a_replica_never_takes_it():
    facts = healthy()["db2"]
    claim = claim_of(facts.state, "db2", OwnPlace(mysql=facts.report.mysql, is_new=True))
    assert (claim.seconds, decide(claim, None, closed_seconds=0)) == (0.0, Step.NOTHING)


# --- the watchdog -------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("is_group", "is_holder", "serving", "seconds", "with_it", "without_it"),
    [
        (False, True, Serving(True), 2.0, Step.RENEW, Step.TAKE_IF_FREE),
        (False, False, Serving(True), 2.0, Step.RENEW, Step.NOTHING),
        (False, True, None, 2.0, Step.RENEW, Step.NOTHING),
        (False, True, Serving(True), 0.0, Step.RELEASE, Step.NOTHING),
        (False, True, Serving(False), 2.0, Step.RELEASE, Step.NOTHING),
        (True, False, Serving(True, leads_group=True), 0.0, Step.RENEW, Step.TAKE_IF_FREE),
        (True, True, Serving(True), 2.0, Step.RELEASE, Step.NOTHING),
        (True, True, Serving(True, leads_group=True, is_one_of_several=True), 0.0, Step.RENEW, Step.TAKE_IF_FREE),
        (True, False, Serving(True, leads_group=True, is_one_of_several=True), 0.0, Step.RELEASE, Step.NOTHING),
    ],
)
def test_the_watchdog_keeps_it_while_mysqld_may_write(is_group, is_holder, serving, seconds, with_it, without_it):
    claim = in_watchdog.claim_of(Note(VIP, is_group, is_holder), serving, seconds)
    assert [decide(claim, present, closed_seconds=9) for present in (OURS, None)] == [with_it, without_it]
