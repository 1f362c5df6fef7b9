"""Changing the Raft timers of a running cluster: the leader's steps, on a real log state."""

from __future__ import annotations

import asyncio
from typing import Any

import msgspec
import pytest

from raftctl.cluster import commands as c
from raftctl.cluster.apply import Outcome, apply
from raftctl.cluster.codec import pack, unpack
from raftctl.cluster.state import HISTORY_LIMIT, ClusterState, Phase, Settings
from raftctl.cluster.timers import times_of, with_times
from raftctl.consensus.types import Entry, EntryKind, NotLeader
from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.coordination.operations import OUTCOME_UNKNOWN, OperationResult
from raftctl.controller.coordination.settings import SettingsChanger
from raftctl.controller.watchdog.protocol import Renewal
from raftctl.controller.watchdog.watchdog import Watch
from raftctl.planner.lease import Lease
from raftctl.planner.semi_sync.failover import lease_is_over
from raftctl.planner.view import ClusterView
from tests.support.planner_builders import a_change, a_state, a_view

replace = msgspec.structs.replace


class Log(ClusterLog):
    """A log in which each proposal is committed at once, with its leader's part in changing settings."""

    def __init__(self) -> None:
        super().__init__()
        self.load_snapshot(pack(a_state()))
        self.commands: list[c.AnyCommand] = []
        self._changer = SettingsChanger(self)

    async def propose(self, command: c.AnyCommand) -> Outcome:
        return self.append(command)

    def append(self, command: c.AnyCommand) -> Outcome:
        self.commands.append(command)
        return self.apply(Entry(len(self.commands), 1, EntryKind.COMMAND, pack(command)))

    def view(self, *, listening: float = 0.0, **serials: Any) -> ClusterView:
        """Every member confirms the newest timers, unless `serials` has another value for it, or "silent"."""
        view = a_view(self.state)
        members = {
            name: replace(seen, report=replace(seen.report, timers=serials.get(name, self.timers.serial)))
            for name, seen in view.members.items()
            if serials.get(name) != "silent"
        }
        return replace(view, members=members, listening_seconds=listening, lease_timeout=self.timers.lease_timeout)

    def set(self, view: ClusterView | None = None, **changes: Any) -> OperationResult:
        wanted = replace(with_times(self.state.settings, *self.timers.wanted), **changes)
        command = c.ChangeSettings(replaces=self.state.settings_number, settings=wanted)
        return asyncio.run(self._changer.change(command, view or self.view(), me="db2"))

    def advance(self, **view: Any) -> None:
        asyncio.run(self._changer.advance(self.view(**view)))

    def change(self, **changes: Any) -> None:
        assert self.set(**changes).applied
        self.advance()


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


def test_a_change_that_is_applied_by_half_says_so() -> None:
    class Deposed(Log):
        async def propose(self, command: c.AnyCommand) -> Outcome:
            if self.commands:
                raise NotLeader
            return self.append(command)

    log = Deposed()
    result = log.set(failover_cooldown=7.0, election_timeout=5.0)
    assert (result.applied, result.reason, log.state.settings.failover_cooldown) == (False, OUTCOME_UNKNOWN, 7.0)
    with pytest.raises(NotLeader):  # nothing was done
        log.set(election_timeout=5.0)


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


def test_the_stored_state_is_what_apply_alone_makes_of_the_log() -> None:
    log, state = Log(), a_state()
    log.change(election_timeout=5.0, failover_cooldown=7.0)
    for index, command in enumerate(log.commands, start=1):
        state, _ = apply(state, command, index)
    assert unpack(log.take_snapshot(), ClusterState) == state
    assert state.settings == Settings(failover_cooldown=7.0)


def test_the_timers_outlast_the_history_and_a_restart() -> None:
    log, restarted = Log(), ClusterLog()
    log.change(election_timeout=5.0)
    for number in range(HISTORY_LIMIT + 200):
        log.append(c.Record(kind="hook", member="db1", epoch=1))
        if number % 100 == 0:
            log.advance()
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


@pytest.mark.parametrize("serial", [None, "silent"])
def test_every_member_must_be_able_to_follow(serial: str | None) -> None:
    log = Log()
    assert log.set(log.view(db3=serial), election_timeout=5.0, durability="all").reason == "needs-upgrade"
    assert log.commands == []
    assert log.set(log.view(db3=serial), durability="all").applied


def test_a_rollback_restores_the_timers_of_the_bootstrap() -> None:
    log = Log()
    log.change(election_timeout=5.0)
    log.advance(db3=None)
    log.advance(db3=None)
    assert log.state.settings == Settings()


@pytest.mark.parametrize("times", [(3600.0, 0.3), (0.001, 0.0001), (1.0, 0.9), (2.0, 0.0), (float("nan"), 0.3)])
def test_absurd_timers_are_refused(times: tuple[float, float]) -> None:
    log = Log()
    assert log.set(election_timeout=times[0], heartbeat_interval=times[1]).reason == "invalid-settings"
    assert log.commands == []


def test_late_and_damaged_records_do_not_count() -> None:
    log = Log()
    log.change(election_timeout=5.0)
    late = replace(log.timers, election_timeout=2.0, patience=2.0, pace=2.0)
    for timers in (late, replace(log.timers, serial=99, patience=0.0)):
        log.append(timers.record(log.state, member="db1", why=""))
    log.append(c.Record(kind="change-timers", member="db1", epoch=1))
    assert log.state.settings.election_timeout == 5.0
