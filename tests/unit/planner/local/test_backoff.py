"""What repeats without progress slows down and is reported, unless safety or clients depend on it."""

from __future__ import annotations

import itertools

import msgspec
import pytest

from raftctl.cluster.commands import Admit
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.local import actions as do
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.planner.local.memory import Memory
from raftctl.planner.local.pacing import (
    FREE_TRIES,
    PAUSE_SECONDS_MAX,
    REPORTED_TRIES,
    RETRY_SECONDS,
    STAYED_SECONDS,
    ActionBackoff,
    ReadmissionBackoff,
)
from raftctl.planner.semi_sync.sync_set import maintain
from raftctl.reports.facts import MySQLState
from raftctl.reports.observation import MySQLObservation, Reader, ReceiverState
from tests.support.builders.planner_builders import (
    a_change,
    a_channel,
    a_replica,
    a_report,
    a_semi_sync,
    a_source,
    a_state,
    a_view,
    gtids,
)

KNOWN = Circumstances(confirmed=True, lease_valid=True)
STEP = 0.05
STATE = a_state()
STOPPED = a_replica(channel=a_channel(receiver=ReceiverState.OFF, receiver_error="equal server ids"))


def attempts(memory: Memory, state: ClusterState, seen: MySQLObservation, *, error: str = "") -> list[float]:
    """Run the first action of each plan for two minutes, without any effect. Return when it ran."""
    times = []
    for now in (step * STEP for step in range(2400)):
        action = memory.observed(state, ProbeResult(1, seen), KNOWN, now).actions[0]
        if memory.is_due(action, state, now):
            times.append(now)
            memory.begins(action, now)
            if error:
                memory.failed(action, error)
            else:
                memory.done(action, state.epoch, now)
    return times


def longest_pause(times: list[float]) -> float:
    return max(later - earlier for earlier, later in itertools.pairwise(times))


@pytest.mark.parametrize(("error", "shown"), [("no such file", "no such file"), ("", "equal server ids")])
def test_an_action_without_effect_backs_off_and_its_cause_is_reported(error: str, shown: str) -> None:
    memory = Memory("db2", 0.0)
    times = attempts(memory, STATE, STOPPED, error=error)
    assert len(times) < 40
    assert longest_pause(times) == pytest.approx(PAUSE_SECONDS_MAX, abs=2 * STEP)
    assert memory.report.mysql
    assert shown in memory.report.mysql.error
    assert str(len(times)) in memory.report.note


def test_the_report_is_clean_again_when_the_effect_lasts() -> None:
    memory = Memory("db2", 0.0)
    attempts(memory, STATE, STOPPED)
    for now in (121.0, 140.0):
        memory.observed(STATE, ProbeResult(1, a_replica()), KNOWN, now)
    assert memory.report.note == ""


def test_a_success_after_failures_is_no_trouble() -> None:
    memory = Memory("db2", 0.0)
    attempts(memory, STATE, STOPPED, error="refused")
    memory.done(do.StartReceiver(), STATE.epoch, 120.0)
    memory.observed(STATE, ProbeResult(1, a_replica()), KNOWN, 120.0)
    assert memory.report.note == ""


def test_a_new_decision_ends_the_pause() -> None:
    memory = Memory("db2", 0.0)
    last = attempts(memory, STATE, STOPPED, error="refused")[-1]
    assert not memory.is_due(do.StartReceiver(), STATE, last + 1)
    later = msgspec.structs.replace(STATE, version=STATE.version + 1)
    memory.observed(later, ProbeResult(1, STOPPED), KNOWN, last + 1)
    assert memory.is_due(do.StartReceiver(), later, last + 1)


@pytest.mark.parametrize(
    ("me", "state", "seen"),
    [
        ("db2", a_change(Phase.FAILOVER), a_replica()),
        ("db1", STATE, a_source(read_only=True, super_read_only=True)),
        ("db2", STATE, a_replica(changed_settings=("sync_binlog = 0",))),
        ("db2", STATE, a_source()),
    ],
    ids=["a failover", "a closed primary", "an unsafe setting", "a writable replica"],
)
def test_what_is_urgent_stays_quick(me: str, state: ClusterState, seen: MySQLObservation) -> None:
    assert longest_pause(attempts(Memory(me, 0.0), state, seen, error="refused")) <= RETRY_SECONDS + 2 * STEP


def test_fencing_a_read_only_server_again_and_again_backs_off() -> None:
    assert len(attempts(Memory("db2", 0.0), STATE, a_replica(semi_sync=a_semi_sync(wait_sessions=1)))) < 40


@pytest.mark.parametrize("applies", [True, False], ids=["the applier waits", "a DBA skips a transaction"])
def test_an_idle_session_loses_a_gtid_only_if_the_applier_waits_for_it(applies: bool) -> None:
    channel = a_channel(applier_running=applies, applier_error_code=0 if applies else 1062)
    seen = a_replica(executed="A:1-100", received="A:101", gtid_reserved=gtids("A:101"), channel=channel)
    memory = Memory("db2", 0.0)
    plans = [memory.observed(STATE, ProbeResult(1, seen), KNOWN, now) for now in (0.0, 3.0)]
    assert [do.FreeGTIDs() in plan.actions for plan in plans] == [False, applies]


@pytest.mark.parametrize(
    ("state", "writable", "first"), [(STATE, True, do.Fence), (a_change(Phase.FAILOVER), False, do.StopReceiver)]
)
def test_freeing_a_gtid_never_precedes_a_closing_action(state: ClusterState, writable: bool, first: type) -> None:
    closed = {"read_only": not writable, "super_read_only": not writable}
    seen = a_replica(executed="A:1-100", received="A:101", gtid_reserved=gtids("A:101"), **closed)
    memory = Memory("db2", 0.0)
    plans = [memory.observed(state, ProbeResult(1, seen), KNOWN, now) for now in (0.0, 3.0)]
    assert [type(plan.actions[0]) for plan in plans] == [first, first]


def test_an_action_in_front_of_a_closing_one_stays_quick() -> None:
    state, memory = a_state(locked=("db3",)), Memory("db1", 0.0)
    memory.observed(state, ProbeResult(1, a_source()), KNOWN, 0.0)
    memory.done(do.BecomeSource(state.source_acks), state.epoch, 0.0)
    actions = memory.observed(state, ProbeResult(1, a_source()), KNOWN, 0.0).actions
    assert [type(action) for action in actions[:2]] == [do.KeepAccounts, do.LockAccounts]
    assert longest_pause(attempts(memory, state, a_source(), error="refused")) <= RETRY_SECONDS + 2 * STEP


@pytest.mark.parametrize("connected_seconds", [1, 2, 5])
def test_an_outsider_that_reconnects_is_counted_at_once_and_is_no_trouble(connected_seconds: int) -> None:
    state, memory, acks, raised = a_state(data=2), Memory("db1", 0.0), 1, 0
    known = msgspec.structs.replace(KNOWN, reports={"db2": a_report("db2", state=state)})
    for now in (step / 4 for step in range(480)):
        session, since = divmod(now, connected_seconds + 1)
        readers = (Reader(100 + int(session), "cdc", "x", acknowledges=True),) if since < connected_seconds else ()
        seen = a_source(acks=acks, clients=1 + len(readers), readers=readers)
        for action in memory.observed(state, ProbeResult(1, seen), known, now).actions:
            if not memory.is_due(action, state, now):
                break
            memory.begins(action, now)
            memory.done(action, state.epoch, now)
            raised += isinstance(action, do.RaiseAcks)
            acks = action.acks if isinstance(action, do.RaiseAcks | do.BecomeSource) else acks
        assert acks > len(readers)
        assert memory.report.mysql
        assert memory.report.mysql.error == ""
    assert raised > REPORTED_TRIES


def test_raising_the_acknowledgements_never_pauses_but_its_failure_is_reported() -> None:
    backoff, action = ActionBackoff(), do.RaiseAcks(2)
    for now in range(20):
        backoff.begins(action, now)
        backoff.ends(action, "refused")
        assert backoff.is_due(action, now, is_urgent=False)
    assert "refused" in backoff.trouble("")


def test_the_report_says_how_long_the_same_commits_have_waited() -> None:
    memory, waits = Memory("db1", 0.0), []
    for now, owned in ((0.0, "A:101"), (12.0, "A:101-102"), (13.0, "A:103")):
        memory.observed(STATE, ProbeResult(1, a_source(waiting=1, owned=owned)), KNOWN, now)
        memory.done(do.FlushPendingAcks(), STATE.epoch, now)
        assert memory.report.mysql
        waits.append(memory.report.mysql.commits_wait_seconds)
    assert waits == [0.0, 12.0, 0.0]


def lockouts_in_an_hour(stays_seconds: float) -> int:
    backoff, now, count = ReadmissionBackoff(), 0.0, 0
    while now < 3600:
        backoff.locked_out("db2", 1, now)
        count += 1
        assert count > FREE_TRIES or not backoff.resting(1, now)
        assert not backoff.resting(2, now), "a new primary may need it"
        while backoff.resting(1, now):
            now += 1
        backoff.admitted("db2", 1, now)
        now += stays_seconds
    return count


def test_a_flapping_replica_is_admitted_less_and_less_often() -> None:
    assert lockouts_in_an_hour(5.0) < 20
    assert lockouts_in_an_hour(STAYED_SECONDS) == 3600 / STAYED_SECONDS


@pytest.mark.parametrize(
    ("resting", "needed", "admitted"), [((), False, True), (("db2",), False, False), (("db2",), True, True)]
)
def test_a_flapping_replica_rests_only_while_writes_do_not_need_it(
    resting: tuple[str, ...], needed: bool, admitted: bool
) -> None:
    state = a_state(sync_set=("db1", "db3"), locked=("db2",))
    seen = a_replica(channel=a_channel(receiver=ReceiverState.OFF), semi_sync=a_semi_sync(replica_enabled=False))
    report = a_report("db2", state=state, seen=seen, mysql=MySQLState.JOINING)
    view = a_view(state, reports=[report], missing=["db3"] if needed else [])
    assert isinstance(maintain(state, msgspec.structs.replace(view, resting=resting)), Admit) == admitted
