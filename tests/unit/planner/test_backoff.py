"""What repeats without progress slows down and is reported, unless safety or clients depend on it."""

from __future__ import annotations

import itertools

import msgspec
import pytest

from raftctl.cluster.commands import Admit
from raftctl.cluster.facts import MySQLState
from raftctl.cluster.observation import MySQLObservation, ReceiverState
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner import actions as do
from raftctl.planner.backoff import FREE_TRIES, PAUSE_SECONDS_MAX, STAYED_SECONDS, ReadmissionBackoff
from raftctl.planner.memory import Circumstances, Memory, ProbeResult
from raftctl.planner.pace import RETRY_SECONDS
from raftctl.planner.semi_sync.sync_set import maintain
from tests.support.planner_builders import (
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
