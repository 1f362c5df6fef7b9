"""Well, busy, slow or lost; and what follows from each (rule R18)."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.cluster.commands import AbortSwitchover, BeginFailover, BeginSwitchover, CompletePromotion, Motive
from raftctl.cluster.state import Pause, Phase
from raftctl.planner import semi_sync
from raftctl.planner.evidence.verdict import is_worth_waiting, judge
from raftctl.planner.group.settings import QUEUE_MAX, may_fall_behind
from raftctl.planner.local import actions as do
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.planner.local.memory import Memory
from raftctl.planner.local.vitals import Meter, ProbeWait, Sample, Signs
from raftctl.planner.primary.handover import HELPED_SECONDS, quicker_leaders
from raftctl.planner.primary.lease import may_be_granted
from raftctl.planner.refusal import Reason
from raftctl.reports.facts import MemberReport, MySQLState
from raftctl.reports.group_view import GroupView
from raftctl.reports.vitals import Gauge, Part, Pulse
from tests.support.builders import member_facts
from tests.support.builders.leader_views import FAILOVER, SWITCHOVER, WITNESSED, fenced
from tests.support.builders.planner_builders import (
    a_channel,
    a_context,
    a_replica,
    a_report,
    a_source,
    a_state,
    a_view,
    applied,
)
from tests.support.builders.settings import some_settings

SETTINGS = some_settings(when_slow="switchover", acknowledge_from="memory")
STATE, PAIR = a_state(settings=SETTINGS), replace(WITNESSED, settings=SETTINGS)
FAST, SLOW = Gauge(Part.DISK, 0.001, 0.001), Gauge(Part.DISK, 0.3, 0.001, raised_seconds=21)
MB = 1 << 20


def lossy(*peers):
    return [Gauge(Part.LOSS, 0.1, 0, peer, raised_seconds=21) for peer in peers]


def measured(state=STATE, view=None, **gauges):
    witnesses = [MemberReport(m, 0, state.version, state.epoch) for m in state.members if m not in state.data_members]
    view = view or a_view(state, reports=witnesses)
    told = {m: replace(seen.report, gauges=tuple(gauges.get(m, [FAST]))) for m, seen in view.members.items()}
    return replace(view, members={m: replace(seen, report=told[m]) for m, seen in view.members.items()})


# --- busy or lost -------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("pulse", "mysql", "word"),
    [
        pytest.param(Pulse(0.1, 1.5), None, "busy", id="its threads run"),
        pytest.param(Pulse(0.8, 1.5), None, "lost", id="it froze while it was busy"),
        pytest.param(None, None, "lost", id="no pulse is known"),
        pytest.param(Pulse(0.1, 21), MySQLState.UNRESPONSIVE, "lost", id="its controller has given up"),
    ],
)
def test_a_primary_that_neither_answers_nor_sends_heartbeats(pulse, mysql, word):
    deaf = a_replica(channel=a_channel(heard_seconds=1.5))
    reports = [a_report(m, state=STATE, seen=deaf) for m in ("db2", "db3")]
    view = a_view(
        STATE, reports=[*reports, a_report("db1", state=STATE, mysql=mysql, unanswered_seconds=1.5, pulse=pulse)]
    )
    assert judge(STATE, view, "db1").word == word
    assert isinstance(semi_sync.decide(STATE, view).command, BeginFailover) is (word == "lost")


@pytest.mark.parametrize(
    ("cpu", "signs", "seconds"),
    [
        pytest.param(lambda _: 7, lambda _: Signs(), 2, id="frozen"),
        pytest.param(lambda t: None if t else 7, lambda _: Signs(), 2, id="dumps its core"),
        pytest.param(int, lambda _: Signs(), 20, id="spins"),
        pytest.param(int, lambda t: Signs(sent_bytes=4000 * t), 20, id="only heartbeats"),
        pytest.param(int, lambda t: Signs(redo_written_ns=t), 59, id="only the redo log"),
        pytest.param(int, lambda t: Signs("b.1", 10**9 * (t > 0)), 71, id="syncs a gigabyte"),
        pytest.param(int, lambda t: Signs(statements=t // 13), 59, id="a storm of queries"),
        pytest.param(int, lambda t: Signs(f"b.{min(t, 60)}", 10**8), 85, id="hangs after many commits"),
        pytest.param(int, lambda t: Signs("b.1", 300 * t), 600, id="commits"),
        pytest.param(int, lambda t: Signs(f"b.{t}", 300), 600, id="rotates"),
        pytest.param(int, lambda t: Signs(sent_bytes=100_000 * t), 600, id="sends over a thin link"),
        pytest.param(lambda t: min(t, 5), lambda t: Signs("b.1", 10**9 * (t > 0)), 7, id="freezes in a large commit"),
    ],
)
def test_how_long_a_controller_waits_for_an_answer(cpu, signs, seconds):
    wait = ProbeWait(0)

    def gives_up(now):
        wait.note_cpu(cpu(now), now)
        wait.note_signs(signs(now), now)
        return not is_worth_waiting(STATE, "db1", wait.pulse(now))

    assert next(filter(gives_up, range(1000)), None) == seconds


def test_work_does_not_save_a_replaced_primary_from_its_fence():
    states = (STATE, SWITCHOVER, FAILOVER, a_state(primary="db2", locked=("db1",), phase=Phase.PROMOTING))
    assert [is_worth_waiting(state, "db1", Pulse(0, 0)) for state in states] == [True, True, False, False]


def test_a_lock_is_reported_only_with_the_transactions_from_after_it():
    state, memory, known = a_state(locked=("db3",)), Memory("db1", 0), Circumstances(confirmed=True, lease_valid=True)
    memory.observed(state, ProbeResult(1, a_source()), known, 0)
    memory.done(do.LockAccounts(("db3",)), state.epoch, 0)
    memory.observed(state, ProbeResult(1), known, 1)
    assert memory.report.locked == ()
    memory.observed(state, ProbeResult(1, a_source()), known, 2)
    assert memory.report.locked == ("db3",)


# --- slow ---------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("part", "before", "after", "raised"),
    [
        pytest.param(Part.DISK, [Sample(0.001)], [Sample(0.3)] * 3, 0, id="after three samples"),
        pytest.param(Part.DISK, [Sample(0.001)], [Sample(0.3)] * 1003, 3000, id="it never becomes usual"),
        pytest.param(Part.DISK, [], [Sample(0.3, 10 * MB)] * 3, 0, id="the controller has restarted"),
        pytest.param(Part.DISK, [Sample(0.001)], [Sample(9)] * 2, None, id="one large commit"),
        pytest.param(Part.DISK, [Sample(0.0001)], [Sample(0.01)] * 5, None, id="below the floor"),
        pytest.param(Part.DISK, [Sample(0.015)], [Sample(0.06)] * 5, None, id="always slow"),
        pytest.param(Part.DISK, [Sample(0.001, MB)], [Sample(0.3, 90 * MB)] * 5, None, id="a table scan"),
        pytest.param(Part.DISK, [Sample(0.001, 90 * MB)], [Sample(0.3, 50 * MB)] * 3, 0, id="less than usual"),
        pytest.param(Part.DISK, [Sample(0.001)], [Sample(0.3, noise=1)] * 5, None, id="a storm of queries"),
        pytest.param(Part.DISK, [Sample(0.3)], [Sample(0.001)] * 3, None, id="repaired"),
        pytest.param(Part.LOSS, [Sample(0)], [Sample(0.05)] * 3, 0, id="packet loss"),
        pytest.param(Part.ROUND_TRIP, [], [Sample(0.19, usual=0.15)] * 5, None, id="a far region"),
        pytest.param(Part.ROUND_TRIP, [Sample(0.04, usual=0.001)], [Sample(0.1, usual=0.1)] * 3, 0, id="a detour"),
    ],
)
def test_a_gauge(part, before, after, raised):
    meter = Meter(part)
    for number, sample in enumerate(10 * before + after):
        meter.note(sample, 3 * number)
        gauge = meter.read(3 * number, has_commits=True)
    assert gauge.raised_seconds == raised
    assert meter.read(3 * number + 30, has_commits=True) is None


@pytest.mark.parametrize(
    ("state", "gauges", "slow", "target"),
    [
        (STATE, {"db1": [SLOW]}, "db1", "db2"),
        (STATE, {"db1": [SLOW], "db2": [SLOW]}, "db1 db2", "db3"),
        (STATE, {"db1": [SLOW], "db2": [replace(FAST, figure=0.1)]}, "db1", "db3"),
        (STATE, {"db1": [SLOW], "db2": [SLOW], "db3": [SLOW]}, "", None),
        (STATE, {"db1": [SLOW], "db2": [SLOW], "db3": [replace(FAST, has_commits=False)]}, "", None),
        (STATE, {"db1": [SLOW], "db2": [], "db3": []}, "", None),
        (STATE, {"db1": [replace(SLOW, raised_seconds=18)]}, "db1", None),
        (STATE, {"db1": [replace(SLOW, has_commits=False)]}, "db1", None),
        (replace(STATE, paused=Pause("", "ann", 0)), {"db1": [SLOW]}, "db1", None),
        (a_state(), {"db1": [SLOW]}, "db1", None),
        (PAIR, {"db1": [SLOW]}, "db1", "db2"),
        (replace(PAIR, settings=replace(SETTINGS, acknowledge_from="disk")), {"db1": [SLOW]}, "db1", None),
        (STATE, {"db1": lossy("db2", "db3")}, "db1", "db2"),
        (STATE, {"db2": lossy("db1"), "db3": lossy("db1")}, "db1", "db2"),
        (STATE, {"db1": lossy("db2")}, "db2", None),
        (STATE, {"db2": lossy("db1", "db3")}, "db2", None),
        (STATE, {"db1": lossy("db2", "db3"), "db2": lossy("db3")}, "db2 db3", None),
        (PAIR, {"db1": lossy("db2", "w1")}, "db1", None),
        (a_state(data=5, settings=SETTINGS), {"db1": lossy("db4", "db5")}, "db4 db5", None),
    ],
)
def test_who_is_slow_and_who_takes_over(state, gauges, slow, target):
    view = measured(state, **gauges)
    assert [m for m in state.members if judge(state, view, m).word == "slow"] == slow.split()
    command = semi_sync.decide(state, view).command
    assert (command.target if isinstance(command, BeginSwitchover) else command) == target


@pytest.mark.parametrize(("flusher", "hands_over"), [("", True), ("it does not run", False)])
def test_a_pair_hands_over_if_the_slow_disk_would_then_sync_once_for_a_commit(flusher, hands_over):
    state = replace(PAIR, settings=replace(SETTINGS, acknowledge_from="disk"))
    view = measured(state, db1=[SLOW])
    slow = replace(view.members["db1"], report=replace(view.members["db1"].report, flusher=flusher))
    command = semi_sync.decide(state, replace(view, members=view.members | {"db1": slow})).command
    assert isinstance(command, BeginSwitchover) is hands_over


def test_no_replica_that_lags_takes_over():
    behind = a_replica(channel=a_channel(apply_lag_seconds=60))
    view = a_view(STATE, reports=[a_report(m, state=STATE, seen=behind) for m in ("db2", "db3")])
    decided = semi_sync.decide(STATE, measured(STATE, view, db1=[SLOW]))
    assert (decided.command, [one.reason for one in decided.refusals]) == (None, [Reason.NO_TARGET])


@pytest.mark.parametrize(
    ("earlier", "well_seconds", "slow_seconds", "moves"),
    [
        ([Motive.SLOW_PRIMARY], 10, 30, False),
        ([Motive.SLOW_PRIMARY], 10, 10**6, False),
        ([Motive.SLOW_PRIMARY], HELPED_SECONDS, 30, True),
        ([Motive.SLOW_PRIMARY, Motive.AUTOMATIC, Motive.SLOW_PRIMARY], HELPED_SECONDS, 30, False),
        ([Motive.SLOW_PRIMARY, Motive.REQUESTED], 10, 30, True),
    ],
)
def test_a_second_handover_needs_proof_that_the_first_has_helped(earlier, well_seconds, slow_seconds, moves):
    state = STATE
    for motive in earlier:
        state = applied(state, BeginSwitchover(based_on=state.version, target="db2", motive=motive))
        state = applied(state, AbortSwitchover(based_on=state.version, why=""))
        state = applied(state, CompletePromotion(based_on=state.version))
    view = measured(state, db1=[replace(SLOW, raised_seconds=slow_seconds)])
    decided = semi_sync.decide(state, replace(view, version_seconds=well_seconds + slow_seconds))
    assert isinstance(decided.command, BeginSwitchover) is moves
    assert [one.reason for one in decided.refusals] == ([] if moves else [Reason.FLAPPING])


@pytest.mark.parametrize(("other_has", "target"), [("A:1-100", "db3"), ("A:1-99", "db2")])
def test_a_slow_member_is_promoted_only_to_lose_nothing(other_has, target):
    view = measured(FAILOVER, fenced(FAILOVER, db2="A:1-100", db3=other_has), db2=[SLOW])
    assert semi_sync.decide(FAILOVER, view).command.target == target


@pytest.mark.parametrize("report", [{"schema_change": "shop.orders"}, {"unanswered_seconds": 3, "pulse": Pulse(0, 0)}])
def test_a_handover_waits_for_long_work(report):
    view = measured(STATE, a_view(STATE, reports=[a_report("db1", state=STATE, **report)]), db1=[SLOW])
    decided = semi_sync.decide(STATE, view)
    assert (decided.command, len(decided.refusals)) == (None, 1)


@pytest.mark.parametrize(("disk", "waited", "aborts"), [(FAST, 11, True), (SLOW, 15, False), (SLOW, 17, True)])
def test_a_switchover_has_time_for_a_slow_disk(disk, waited, aborts):
    view = replace(measured(SWITCHOVER, db1=[disk]), version_seconds=waited)
    assert isinstance(semi_sync.decide(SWITCHOVER, view).command, AbortSwitchover) is aborts


def test_only_a_switchover_renews_the_lease_of_a_primary_that_has_not_heard_of_it():
    report = a_report("db1", state=STATE)
    states = (SWITCHOVER, replace(SWITCHOVER, epoch=3), FAILOVER, a_state(epoch=2), a_state(epoch=2, primary="db2"))
    assert [may_be_granted(state, report, contact_age=0) for state in states] == [True, False, False, False, False]


def test_a_slow_member_passes_the_leadership_to_one_that_hears_as_much():
    told = {"db2": ("db3",), "db3": ()}
    view = a_view(STATE, reports=[a_report(m, state=STATE, hears_primary=True, unheard=told[m]) for m in told])
    view = replace(measured(STATE, view, db1=[SLOW]), voters=STATE.voting_members)
    assert [quicker_leaders(STATE, view, leader) for leader in ("db1", "db2")] == [("db3",), ()]


@pytest.mark.parametrize(("owned", "seconds", "fences"), [("A:101", 1, False), ("A:101", 3, True), ("B:1", 0, True)])
def test_a_primary_that_never_opened_is_not_fenced_at_once_for_its_applier(owned, seconds, fences):
    plan = semi_sync.decide_local(FAILOVER, "db1", a_replica(owned=owned), a_context(epoch_seconds=seconds))
    assert [type(action) for action in plan.actions] == [do.Fence] * fences


def test_a_switchover_avoids_a_slow_member():
    assert semi_sync.request_switchover(STATE, measured(db2=[SLOW]), by="ann").target == "db3"


@pytest.mark.parametrize(
    ("state", "queue", "is_slow", "already", "may"),
    [
        (STATE, 0, True, False, True),
        (a_state(), 0, True, True, False),
        (STATE, QUEUE_MAX, True, True, False),
        (STATE, QUEUE_MAX - 1, True, False, False),
        (STATE, 30_000, False, True, True),
        (STATE, 30_000, False, False, False),
        (STATE, 10, False, True, False),
    ],
)
def test_when_flow_control_ignores_a_secondary(state, queue, is_slow, already, may):
    assert may_fall_behind(state, GroupView("", applier_queue=queue), is_slow=is_slow, already=already) is may


@pytest.mark.parametrize(
    ("report", "when_slow", "verdict", "issues", "health"),
    [
        ({"gauges": (SLOW,)}, "switchover", "slow", ["member-slow"], "degraded"),
        ({"gauges": (replace(SLOW, raised_seconds=50),)}, "switchover", "slow", ["primary-slow"], "critical"),
        ({"gauges": (replace(SLOW, raised_seconds=50),)}, "warn", "slow", ["member-slow"], "degraded"),
        ({"pulse": Pulse(0, 1), "unanswered_seconds": 2}, "warn", "busy", [], "ok"),
        ({"pulse": Pulse(0, 1), "unanswered_seconds": 6}, "warn", "busy", ["member-busy"], "degraded"),
    ],
)
def test_what_status_says(report, when_slow, verdict, issues, health):
    answers = member_facts.with_state(member_facts.healthy(), settings=some_settings(when_slow=when_slow))
    for name, one in answers.items():
        answers[name] = replace(one, report=replace(one.report, **(report if name == "db1" else {"gauges": (FAST,)})))
    status = member_facts.status_of(members={}, answers=answers)
    assert [row.verdict for row in status.members] == [verdict, "well", "well"]
    assert ([(one.code, one.member) for one in status.issues], status.health) == ([(c, "db1") for c in issues], health)
