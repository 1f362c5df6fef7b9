"""A failover begins when writes can go on afterwards, and waits when they cannot."""

from __future__ import annotations

import msgspec
import pytest

from raftctl.cluster.commands import BeginFailover, Cause, CompletePromotion, GrowSyncSet
from raftctl.cluster.state import Phase
from raftctl.planner.evidence.reports import ReportBook
from raftctl.planner.local import actions as do
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.planner.local.memory import Memory
from raftctl.planner.local.stalls import HANGING_SECONDS
from raftctl.planner.refusal import Reason
from raftctl.planner.semi_sync.failover import choose, consider_failover
from raftctl.planner.semi_sync.leader import reconsider_target
from raftctl.reports.facts import MySQLState
from tests.support.builders.planner_builders import a_change, a_channel, a_replica, a_report, a_state, a_view, gtids
from tests.support.builders.settings import some_settings

ONE_REPLICA = a_state(sync_set=("db1", "db2"), locked=("db3",))
MAY_BE_ALONE = msgspec.structs.replace(ONE_REPLICA, settings=some_settings(durability_policy="available"))
CASES = [
    (ONE_REPLICA, 2.5, False),
    (ONE_REPLICA, HANGING_SECONDS, True),
    (MAY_BE_ALONE, 2.5, True),
    (a_state(), 2.5, True),
]


@pytest.mark.parametrize("whole_host", [True, False])
@pytest.mark.parametrize(("state", "seconds", "begins"), CASES)
def test_a_stall_causes_a_failover_only_if_writes_can_go_on(state, seconds, begins, whole_host):
    hangs = a_report("db1", state=state, mysql=MySQLState.UNRESPONSIVE, unanswered_seconds=seconds)
    how = {"ages": {"db1": seconds}} if whole_host else {"reports": [hangs]}
    view = a_view(state, missing=state.locked, **how)
    decided = consider_failover(state, view)
    assert isinstance(decided, BeginFailover) if begins else decided.reason is Reason.TOO_FEW_REPLICAS


@pytest.mark.parametrize(("state", "seconds", "fences"), CASES)
def test_its_own_controller_is_as_patient(state, seconds, fences):
    known = Circumstances(confirmed=True, unanswered_seconds=seconds)
    plan = Memory("db1", 0.0).observed(state, ProbeResult(1, state=MySQLState.UNRESPONSIVE), known, seconds)
    assert [type(action) for action in plan.actions] == ([do.Fence] if fences else [])


def test_a_replica_outside_the_sync_set_counts_if_it_could_join():
    assert isinstance(consider_failover(ONE_REPLICA, a_view(ONE_REPLICA, ages={"db1": 2.5})), BeginFailover)


def test_the_failed_primary_is_not_promoted_again_just_because_it_reports_first():
    state = a_change(Phase.FAILOVER)
    reports = [a_report("db1", state=state, fenced=True)]
    assert {one.member for one in choose(state, a_view(state, reports=reports, version_seconds=2.0))} == {"db2", "db3"}
    assert choose(state, a_view(state, reports=reports, version_seconds=6.0)).target == "db1"


def views_during(state, lives, *, crashing=("db1",), gap=1):
    """Each process of the controllers in `crashing` reports for the given seconds. The next starts after `gap`."""
    book, hears = ReportBook(-60.0), a_replica(channel=a_channel(heard_seconds=0.1))
    seconds = [second for number, life in enumerate(lives) for second in [*[None] * gap * bool(number), *range(life)]]
    for now, second in enumerate([*range(1, 9), None, *seconds], start=1):
        for name in state.sync_set:
            if name not in crashing or second is not None:
                seq = second + 1 if name in crashing else now
                book.add(a_report(name, state=state, seen=None if name == "db1" else hears, seq=seq), state, now)
        away = dict.fromkeys(crashing, 0.1) if second is None else {}
        yield book.view(now=now, version_since=-60.0, failover_since=-1e9, hung_up=away)


def failovers_during(state, lives, **how):
    decided = [consider_failover(state, view) for view in views_during(state, lives, **how)]
    return {one.cause for one in decided if isinstance(one, BeginFailover)}


@pytest.mark.parametrize("gap", [1, 3])
def test_a_primary_whose_controller_keeps_crashing_is_replaced(gap):
    assert failovers_during(a_state(), [1, 2, 1, 1, 1], gap=gap) == {Cause.HOST_SILENT}


@pytest.mark.parametrize("lives", [[1, 1, 1, 5], [1, 1, 4, 1, 1, 1], [5, 5, 5, 5, 5]])
def test_a_controller_that_restarts_but_works_causes_no_failover(lives):
    assert not failovers_during(a_state(), lives)


@pytest.mark.parametrize("gap", [1, 3])
@pytest.mark.parametrize(("state", "crashing"), [(ONE_REPLICA, ("db1",)), (a_state(), ("db1", "db3"))])
def test_a_crash_loop_causes_no_failover_that_would_stop_writes(state, crashing, gap):
    assert not failovers_during(state, [1] * 6, crashing=crashing, gap=gap)


def test_a_member_whose_controller_keeps_crashing_is_promoted_last():
    state = a_change(Phase.FAILOVER)
    view = a_view(state, reports=[a_report(name, state=state, fenced=True) for name in ("db2", "db3")], missing=["db1"])
    crashing = msgspec.structs.replace(view.members["db2"], brief_lives=3)
    assert choose(state, view).target == "db2"
    assert choose(state, msgspec.structs.replace(view, members=view.members | {"db2": crashing})).target == "db3"


def after_connecting_in_vain(state, *, seconds, error=2003, who=("db2", "db3"), hears=True, primary_from=0):
    book = ReportBook(-60.0)
    for now in range(seconds + 1):
        word = MySQLState.PRIMARY if now >= primary_from else MySQLState.DOWN
        book.add(a_report("db1", state=state, mysql=word), state, now)
        for name in ("db2", "db3"):
            channel = a_channel(receiver="CONNECTING", receiver_error_code=error) if name in who else a_channel()
            book.add(a_report(name, state=state, seen=a_replica(channel=channel), hears_primary=hears), state, now)
    return consider_failover(state, book.view(now=seconds, version_since=-60.0, failover_since=-1e9, hung_up={}))


def test_a_primary_whose_port_is_blocked_is_replaced():
    assert after_connecting_in_vain(a_state(), seconds=4).cause is Cause.MYSQLD_UNRESPONSIVE


@pytest.mark.parametrize(
    "unlike", [{"seconds": 3}, {"who": ("db2",)}, {"hears": False}, {"error": 2005}, {"primary_from": 8}], ids=str
)
def test_other_failures_to_connect_cause_no_failover(unlike):
    assert after_connecting_in_vain(a_state(), **({"seconds": 9} | unlike)) is None


def test_a_blocked_port_causes_no_failover_after_which_writes_would_wait():
    assert after_connecting_in_vain(ONE_REPLICA, seconds=60) is None


def test_the_old_primary_takes_over_from_one_that_cannot_apply():
    def decided(phase, sync_set, error=1032, acks=1):
        state = a_state(
            primary="db2", required_acks=acks, phase=phase, sync_set=sync_set, required_gtids=gtids("A:1-100")
        )
        channel = a_channel(receiver="OFF", applier_running=False, applier_error_code=error)
        stuck = a_replica(executed="A:1-90", received="A:1-100", channel=channel)
        reports = [
            a_report("db2", state=state, seen=stuck),
            a_report("db3", state=state, seen=a_replica(executed="A:1-90")),
        ]
        return reconsider_target(state, a_view(state, reports=reports))

    assert isinstance(decided(Phase.PROMOTING, ("db2", "db3")), CompletePromotion)
    assert decided(Phase.PROMOTING, ("db2", "db3"), error=0) is None
    assert decided(Phase.STEADY, ("db2", "db3")) == GrowSyncSet(based_on=10, member="db1")
    assert decided(Phase.STEADY, ("db1", "db2", "db3")).target == "db1"
    assert decided(Phase.STEADY, ("db1", "db2"), acks=0).target == "db1"
