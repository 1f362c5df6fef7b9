"""Changing the Raft timers of a running cluster: the leader's steps, on a real log state."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from raftctl.cluster import commands as c
from raftctl.cluster.commands import Rejection
from raftctl.cluster.history import HISTORY_LIMIT
from raftctl.cluster.settings.timers import times_of
from raftctl.cluster.state import Phase
from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.watchdog.protocol import Renewal
from raftctl.controller.watchdog.watchdog import Watch
from raftctl.planner.primary.lease import Lease
from raftctl.planner.semi_sync.failover import lease_is_over
from tests.support.builders.instant_log import InstantLog as Log
from tests.support.builders.planner_builders import a_change, a_state
from tests.support.builders.settings import some_settings

replace = msgspec.structs.replace


def test_members_wait_longer_at_once_and_send_slower_only_when_all_do() -> None:
    log = Log()
    assert log.set(election_timeout=10.0, heartbeat_interval=3.0).applied
    log.advance(db3=0)
    assert (times_of(log.state.settings), log.timers.pace) == ((10.0, 0.3), 1.0)
    log.advance()
    assert (times_of(log.state.settings), log.timers.pace) == ((10.0, 3.0), 10.0)


def test_members_send_faster_at_once_and_wait_less_only_when_all_do() -> None:
    log = Log()
    assert log.set(election_timeout=0.3, heartbeat_interval=0.09).applied
    log.advance(db1=0)
    assert (times_of(log.state.settings), log.timers.pace) == ((1.0, 0.09), 0.3)
    log.advance(db3="silent", listening=5.0)
    assert times_of(log.state.settings) == (0.3, 0.09), "a lost member does not hold the change up"


def test_another_change_does_not_hurry_the_timers() -> None:
    log = Log()
    assert log.set(election_timeout=0.3, heartbeat_interval=0.09).applied
    assert log.set(failover_cooldown=7.0).applied
    assert log.state.settings == some_settings(failover_cooldown=7.0, heartbeat_interval=0.09)
    log.advance()
    assert log.state.settings == some_settings(failover_cooldown=7.0, election_timeout=0.3, heartbeat_interval=0.09)


def waits_for_lease(log: Log, seconds: float) -> bool:
    failover = a_change(Phase.FAILOVER, settings=log.state.settings)
    return not lease_is_over(failover, replace(log.view(db1="silent"), version_seconds=seconds))


def test_a_failover_waits_for_the_longest_lease_of_several_changes() -> None:
    log = Log()
    for timeout in (10.0, 2.0, 0.8):
        log.change(election_timeout=timeout)
    assert log.state.settings.election_timeout == 0.8
    assert waits_for_lease(log, 112.0)
    assert not waits_for_lease(log, 113.0)
    for too_early in ({"listening": 12.0}, {"listening": 99.0, "db1": "silent"}, {"listening": 99.0, "db1": 1}):
        log.advance(**too_early)
        assert waits_for_lease(log, 112.0), too_early
    log.advance(listening=13.0)
    assert not waits_for_lease(log, 10.0)


def test_the_primary_and_its_watchdog_give_up_a_long_lease() -> None:
    lease, watch = Lease(started=0.0), Watch(remembered_ttl=40.0, now=0.0)
    lease.asked(1, 100.0)
    lease.granted(seq=1, epoch=1, ttl=40.0)
    watch.heard(Renewal(pid=1, sent=100.0, seconds=40.0, ttl=40.0, writable=True), 100.0)
    lease.shorten(101.0, ttl=2.0)
    watch.heard(Renewal(pid=1, sent=101.0, seconds=lease.left(101.0), ttl=2.0, writable=True), 101.0)
    assert (lease.is_over(102.9, ttl=2.0), watch.fencing_is_due(102.9)) == (False, False)
    assert (lease.is_over(103.0, ttl=2.0), watch.fencing_is_due(103.0)) == (True, True)


def test_the_timers_outlast_the_history_and_a_restart() -> None:
    log, restarted = Log(), ClusterLog()
    log.change(election_timeout=5.0)
    for _ in range(HISTORY_LIMIT + 200):
        log.append(c.Record(kind="hook", member="db1", epoch=1))
    restarted.load_snapshot(log.take_snapshot())
    assert restarted.state == log.state
    assert restarted.state.settings.election_timeout == 5.0


@pytest.mark.parametrize(
    "last", [{"election_timeout": 2.0}, {"durability": "all"}, {"election_timeout": 2.0, "durability": "all"}], ids=str
)
def test_undo_knows_the_settings_before_the_last_change(last: dict[str, Any]) -> None:
    log = Log()
    log.change(failover_cooldown=5.0)
    log.change(election_timeout=7.0)
    before = log.state.settings
    log.change(**last)
    assert (log.state.settings_before, log.state.settings_number) == (before, 3)


def test_undo_may_go_back_to_timers_beyond_the_limits() -> None:
    log = Log(a_state(settings=some_settings(election_timeout=120.0)))
    log.change(election_timeout=5.0)
    log.change(election_timeout=120.0)
    assert log.state.settings.election_timeout == 120.0


@pytest.mark.parametrize("times", [(3600.0, 0.3), (0.001, 0.0001), (1.0, 0.9), (2.0, 0.0), (float("nan"), 0.3)])
def test_absurd_timers_are_refused(times: tuple[float, float]) -> None:
    log = Log()
    assert log.set(election_timeout=times[0], heartbeat_interval=times[1]).reason == "invalid-settings"
    assert log.entries == []


def test_a_late_step_does_not_count() -> None:
    log = Log()
    log.change(election_timeout=5.0)
    late = c.AdvanceTimers(serial=log.timers.serial)
    log.change(election_timeout=2.0)
    assert (log.append(late).rejection, log.timers.lease_timeout) == (Rejection.STALE, 5.0)
