"""What counts as progress in a wait, and how old the oldest missing write is."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.controller.mysqld.clone_watch import CloneWatch
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.planner.local.lag import FRESH_SECONDS
from raftctl.planner.local.memory import Memory
from raftctl.planner.local.stalls import AwaitedMembers
from raftctl.planner.local.waiting import Job
from raftctl.reports.facts import STARTED_OVER_SECONDS, Blocker, MemberReport, MySQLState
from tests.support.builders import member_facts as f

OUTSIDE = f.cluster_state(sync_set=("db1", "db2"))
DOWN = ProbeResult(1, state=MySQLState.DOWN)


def replica(executed, *, received=None, **seen):
    mysql = f.replica_mysqld(name="db3", executed=executed, received=received, acknowledges=False)
    return ProbeResult(1, replace(mysql.observation, **seen))


def primary(executed, **facts):
    return MemberReport("db1", 1, 7, 4, mysql=replace(f.primary_mysqld(executed=executed), **facts))


def lived(look, *, seconds=40, writes=lambda _: 100):
    """`look` returns each second's probe and circumstances."""
    memory = Memory("db3", 0.0)
    for now in range(seconds):
        if (executed := writes(now)) is not None:
            memory.write_ages.heard(primary(executed), now)
        probe, known = look(now)
        memory.observed(OUTSIDE, probe, Circumstances(confirmed=True, **known), now)
    return memory


OWNED = {"gtid_owned": f.gtids(51) - f.gtids(50)}
LOCKED = {"blockers": (Blocker(1, "dump"),)}


@pytest.mark.parametrize(
    ("look", "is_stuck"),
    [
        pytest.param(lambda now: (replica(100 + 20 * now), {}), False, id="catches up"),
        pytest.param(lambda now: (replica(100 + 5 * now), {}), True, id="falls further behind"),
        pytest.param(lambda now: (replica(100 + now, **OWNED), {}), True, id="although its applier never rests"),
        pytest.param(lambda now: (replica(1000 + 10 * now), {}), True, id="has caught up, and is not admitted"),
        pytest.param(lambda _: (replica(50, received=99, **OWNED), {}), False, id="one long transaction"),
        pytest.param(lambda _: (replica(50, received=99, **OWNED), LOCKED), True, id="which waits for a lock"),
        pytest.param(lambda now: (DOWN, {"note": "starts", "job": Job(now // 20 + 1)}), False, id="recovers slowly"),
        pytest.param(lambda now: (DOWN, {"note": f"waits {now} s"}), True, id="only its note changes"),
        pytest.param(lambda now: (DOWN if now % 2 else replica(50), {}), True, id="a circle"),
        pytest.param(lambda now: (DOWN, {"rebuilding": True, "job": Job(now + 1)}), False, id="copies"),
        pytest.param(lambda _: (DOWN, {"rebuilding": True, "job": Job(7)}), True, id="its copy stands still"),
        pytest.param(lambda _: (DOWN, {"rebuilding": True, "job": Job(7, True)}), False, id="syncs its copy"),
    ],
)
def test_what_counts_as_progress(look, is_stuck):
    assert lived(look, writes=lambda now: 1000 + 10 * now).waiting.wait(40).is_stuck is is_stuck


@pytest.mark.parametrize(("seconds", "is_stuck"), [(20, False), (40, True), (11 + round(STARTED_OVER_SECONDS), False)])
def test_a_copy_that_starts_over_is_stuck_until_it_has_advanced_for_a_while(seconds, is_stuck):
    def look(now):
        return DOWN, {"rebuilding": True, "job": Job(now + 1, failures=now >= 10, error="reset")}

    wait = lived(look, seconds=seconds).waiting.wait(seconds)
    assert (wait.is_stuck, wait.failed_attempts, wait.error) == (is_stuck, 1, "reset")


@pytest.mark.parametrize(("failure", "is_stuck"), [("", False), ("reset", True)])
def test_a_copy_that_has_succeeded_no_longer_starts_over(failure, is_stuck):
    memory = lived(lambda now: (DOWN, {"rebuilding": True, "job": Job(now + 1, failures=now >= 10, error="reset")}))
    memory.rebuilt(failure)
    assert memory.waiting.wait(40).is_stuck is is_stuck


def test_a_member_that_fills_its_role_waits_for_nothing():
    memory = lived(lambda _: (replica(100), {}))
    memory.observed(f.cluster_state(), replica(100), Circumstances(confirmed=True), 41)
    assert memory.waiting.wait(41) is not None  # it does not acknowledge yet
    acknowledging = ProbeResult(1, f.replica_mysqld(name="db3").observation)
    memory.observed(f.cluster_state(), acknowledging, Circumstances(confirmed=True), 42)
    assert memory.waiting.wait(42) is None


@pytest.mark.parametrize(("is_queued", "job"), [(True, Job(0, True)), (False, Job(0, False, 1, "refused"))])
def test_a_copy_that_waits_for_the_donors_other_copy_has_not_failed(tmp_path, is_queued, job):
    watch = CloneWatch(tmp_path)
    watch.begin(donor="db1", why="requested", now=0)
    watch.sending("")
    watch.lost("refused", 1, is_queued=is_queued)
    watch.running = False
    assert (watch.job(6), watch.job(60).is_opaque) == (job, False)


@pytest.mark.parametrize(
    ("writes", "executed", "lag"),
    [
        pytest.param(lambda _: 100, lambda _: 100, 0, id="idle"),
        pytest.param(lambda now: 100 + 3 * now, lambda now: 100 + 3 * now, 0, id="keeps up"),
        pytest.param(lambda now: 100 + 3 * now, lambda now: 100 + now, 25, id="gets a third"),
        pytest.param(lambda now: 100 + (now >= 30), lambda _: 100, 9, id="one write after a long rest"),
        pytest.param(
            lambda now: 100 + 3 * now if now < 39 - FRESH_SECONDS else None, lambda now: 100 + now, 0, id="no reports"
        ),
    ],
)
def test_lag_is_the_age_of_the_oldest_missing_write(writes, executed, lag):
    assert lived(lambda now: (replica(executed(now)), {}), writes=writes).report.mysql.lag_seconds == lag


def test_a_controller_that_has_just_started_dates_an_older_write_by_the_last_one_that_arrived():
    channel = replace(replica(50).observation.channel, received_age_seconds=600.0)
    lags = [lived(lambda _: (replica(50, channel=channel), {}), seconds=n).report.mysql.lag_seconds for n in (1, 3)]
    assert lags == [0.0, 600.0]


def test_the_lag_of_a_member_that_does_not_replicate_grows_during_a_long_action():
    memory = lived(lambda _: (replica(100, channel=None), {}), seconds=10, writes=lambda now: 100 + now)
    for now in range(10, 60):
        memory.write_ages.heard(primary(100 + now), now)
    assert (memory.report.mysql.lag_seconds, memory.report_at(60).mysql.lag_seconds) == (8, 59)


def test_a_lag_that_began_before_the_controllers_start_is_unknown_and_not_small():
    assert lived(lambda _: (replica(50, channel=None), {})).report.mysql.lag_seconds is None


def test_what_no_binary_log_can_deliver_is_no_lag():
    memory = Memory("db3", 0.0)
    for now in range(20):
        memory.write_ages.heard(primary(100, unreplicated=f.gtids(100) - f.gtids(90)), now)
    assert memory.write_ages.behind_seconds(replica(90).observation, 20, replicates=True) == 0


@pytest.mark.parametrize(("own", "seconds"), [(lambda _: 100, 9), (lambda now: 100 + now, 0)])
def test_a_groups_commit_waits_if_others_have_it_and_its_own_member_does_not_finish_it(own, seconds):
    answers, awaited = f.healthy_group(), AwaitedMembers()
    mine, other = (answers[name].report.observation for name in ("db1", "db2"))
    for now in range(10):
        delivered = replace(other, group=replace(other.group, gtid_received=f.gtids(101 + now)))
        found = awaited.note(replace(mine, gtid_executed=f.gtids(own(now))), [delivered, None], now)
    assert found == seconds


def test_an_attempt_that_keeps_failing_is_no_progress_however_long_it_takes():
    def look(now):
        state = MySQLState.DOWN if now % 70 == 69 else MySQLState.UNKNOWN
        return ProbeResult(1, state=state, error="it fails"), {}

    assert lived(look, seconds=150).waiting.wait(149).is_stuck
