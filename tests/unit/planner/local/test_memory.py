"""A controller's memory of its mysqld: what it keeps, forgets and reports."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from raftctl.cluster.commands import Cause
from raftctl.cluster.state import ClusterState, Engine, Phase
from raftctl.planner.local import actions as do
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.planner.local.memory import ACCOUNTS_SECONDS, Memory
from raftctl.planner.local.pacing import RETRY_SECONDS, STEADY_SECONDS, is_step_of_change
from raftctl.planner.local.proofs import Answer, Proofs
from raftctl.planner.local.stalls import HANGING_SECONDS
from raftctl.planner.plans import LocalPlan
from raftctl.reports.facts import MySQLState
from raftctl.reports.observation import MySQLObservation, ReplicationOptions
from tests.support.builders.planner_builders import (
    a_change,
    a_channel,
    a_replica,
    a_semi_sync,
    a_source,
    a_state,
    gtids,
)
from tests.support.builders.settings import some_settings

HEALTHY = Circumstances(confirmed=True, lease_valid=True)
PROVEN = Proofs(
    session=1,
    stopped_epoch=3,
    receiver_epoch=3,
    locked=("db3",),
    source_acks=1,
    accounts=2,
    asked_epoch=3,
    primary_executed=gtids("A:1-100"),
)


def memory_of(me: str, proofs: Proofs = Proofs(session=1, accounts=0)) -> Memory:  # noqa: B008 (frozen)
    memory = Memory(me, 0.0)
    memory.proofs = proofs
    return memory


def test_a_new_mysqld_session_forgets_every_proof() -> None:
    assert PROVEN.in_session(1) == PROVEN
    assert PROVEN.in_session(2) == Proofs(session=2)


def test_the_primarys_answer_from_another_epoch_does_not_count() -> None:
    assert PROVEN.in_epoch(3).primary_executed == gtids("A:1-100")
    assert PROVEN.in_epoch(4).primary_executed is None


@pytest.mark.parametrize(
    ("action", "answer", "proven"),
    [
        (do.StopReceiver(), None, {"stopped_epoch": 4}),
        (do.StopWriting(), None, {"stopped_epoch": 4}),
        (do.StartReceiver(), None, {"receiver_epoch": 4}),
        (do.AskPrimary("db1"), gtids("A:1-9"), {"asked_epoch": 4, "primary_executed": gtids("A:1-9")}),
        (do.LockAccounts(("db2",)), None, {"locked": ("db2",)}),
        (do.KeepAccounts(7, ()), None, {"accounts": 7}),
        (do.BecomeSource(2), None, {"source_acks": 2}),
        (do.CheckAccounts(()), (), {}),
        (do.EnableWrites(1), None, {}),
        (do.LeaveGroup(), None, {"stopped_epoch": 4}),
        (do.LeaveGroup(kill=True), None, {}),
    ],
)
def test_a_success_proves_one_thing(action: do.Action, answer: Answer, proven: dict[str, Any]) -> None:
    assert Proofs().done(action, 4, answer) == Proofs(**proven)


def test_new_accounts_are_not_known_to_be_locked() -> None:
    assert PROVEN.done(do.KeepAccounts(3, ()), 3).locked is None


def test_missing_accounts_must_be_created_again() -> None:
    assert PROVEN.done(do.CheckAccounts(()), 3, ("db2",)).accounts is None


@pytest.mark.parametrize(
    ("action", "unknown"),
    [
        (do.LockAccounts(()), "locked"),
        (do.KeepAccounts(3, ()), "locked"),
        (do.BecomeSource(2), "source_acks"),
        (do.StartReceiver(), "primary_executed"),
    ],
)
def test_a_failed_action_may_be_half_done(action: do.Action, unknown: str) -> None:
    assert getattr(PROVEN.failed(action), unknown) is None


def test_a_replica_reports_itself_fenced_only_after_the_proof() -> None:
    state = a_change(Phase.FAILOVER)
    stopped = a_replica(channel=None)
    memory = memory_of("db3")
    plan = memory.observed(state, ProbeResult(1, stopped), HEALTHY, 0.0)
    assert plan.actions[0] == do.StopReceiver()
    assert memory.report.fenced_epoch == 0
    memory.done(do.StopReceiver(), state.epoch, 0.1)
    memory.observed(state, ProbeResult(1, stopped), HEALTHY, 0.2)
    assert memory.report.fenced_epoch == state.epoch
    assert memory.report.holds == stopped.holds


def test_a_restarted_mysqld_is_not_fenced_by_the_proof_of_its_predecessor() -> None:
    state = a_change(Phase.FAILOVER)
    memory = memory_of("db3", Proofs(session=1, stopped_epoch=state.epoch))
    memory.observed(state, ProbeResult(2, a_replica(channel=None)), HEALTHY, 0.0)
    assert memory.report.fenced_epoch == 0


def test_super_read_only_is_turned_on_again_only_if_it_stays_off() -> None:
    """`raftctl rotate passwords` turns it off for a moment, and must succeed."""
    memory, off = memory_of("db2"), a_replica(super_read_only=False)

    def actions(seen: MySQLObservation, now: float) -> tuple[do.Action, ...]:
        return memory.observed(a_state(), ProbeResult(1, seen), HEALTHY, now).actions

    on = do.KeepSettings(("super_read_only = 0",), changed=("super_read_only",))
    assert [actions(seen, now) for now, seen in enumerate((off, a_replica(), off, off))] == [(), (), (), (on,)]


@pytest.mark.parametrize(
    ("seen", "fenced"),
    [
        (a_replica(received="A:1-101", owned="A:101", super_read_only=False), False),
        (a_replica(owned="A:101", super_read_only=False), False),
        (a_replica(super_read_only=False), True),
    ],
    ids=["the applier", "the applier, with a transaction that still arrives", "a client"],
)
def test_a_long_statement_of_the_applier_may_keep_super_read_only_off(seen: MySQLObservation, fenced: bool) -> None:
    """A fence would kill mysqld, and the next one would begin the statement again."""
    memory, plans = memory_of("db2"), []
    for now in range(10):
        actions = memory.observed(a_state(), ProbeResult(1, seen), HEALTHY, now).actions
        plans.append(actions)
        if actions:
            memory.failed(actions[-1], "a running statement may still write", lock_wait=True)
    assert any(isinstance(action, do.Fence) for actions in plans for action in actions) == fenced
    assert plans[-1], "it tries again"


def test_accounts_are_made_when_the_applier_makes_progress() -> None:
    """For that, super_read_only is off for a moment. A long statement would make it long."""
    memory, state = memory_of("db2", Proofs(session=1)), a_state()

    def makes_accounts(executed: int, now: float) -> bool:
        seen = a_replica(executed=f"A:1-{executed}", received="A:1-200")
        actions = memory.observed(state, ProbeResult(1, seen), HEALTHY, now).actions
        return any(isinstance(action, do.KeepAccounts) for action in actions)

    assert makes_accounts(100, 0.0)
    assert not makes_accounts(100, 5.0)
    assert makes_accounts(101, 6.0)
    memory.failed(do.KeepAccounts(0, ()), "a backup", lock_wait=True)
    assert [makes_accounts(executed, 6.0) for executed in (102, 103)].count(True) == 1, "it tries again"


def test_the_last_observation_is_reported_while_mysqld_is_down() -> None:
    memory, seen = memory_of("db1"), a_source()
    memory.observed(a_state(), ProbeResult(1, seen), HEALTHY, 0.0)
    memory.observed(a_state(), ProbeResult(1, state=MySQLState.DOWN, error="refused"), HEALTHY, 1.0)
    mysql = memory.report.mysql
    assert mysql is not None
    assert (mysql.state, mysql.observation, mysql.error) == (MySQLState.DOWN, seen, "refused")


@pytest.mark.parametrize(("me", "fenced"), [("db1", True), ("db2", False)])
def test_a_frozen_primary_is_fenced_and_a_frozen_replica_is_not(me: str, fenced: bool) -> None:
    frozen = ProbeResult(1, state=MySQLState.UNRESPONSIVE)
    plan = memory_of(me).observed(a_state(), frozen, HEALTHY, 0.0)
    assert any(isinstance(action, do.Fence) for action in plan.actions) is fenced


@pytest.mark.parametrize(
    ("changes", "seconds", "fenced"),
    [
        ({}, 2.0, True),
        ({"sync_set": ("db1",)}, 29.0, False),
        ({"sync_set": ("db1",)}, 30.0, True),
        ({"settings": some_settings(failover_automatic=False)}, 29.0, False),
    ],
    ids=["another one takes over", "alone", "alone, for long", "nobody takes over"],
)
def test_a_frozen_primary_that_nobody_replaces_gets_more_time(
    changes: dict[str, Any], seconds: float, fenced: bool
) -> None:
    """A fence would kill it, and all writes would wait for its crash recovery."""
    known = msgspec.structs.replace(HEALTHY, unanswered_seconds=seconds)
    plan = memory_of("db1").observed(a_state(**changes), ProbeResult(1, state=MySQLState.UNRESPONSIVE), known, 0.0)
    assert any(isinstance(action, do.Fence) for action in plan.actions) is fenced


def test_a_mysqld_that_starts_slowly_is_not_fenced() -> None:
    """It would have to read the same long relay log again."""
    known = msgspec.structs.replace(HEALTHY, started_read_only=True)
    for state in (a_state(), a_state(primary="db2", previous_primary="db1")):
        plan = memory_of("db1").observed(state, ProbeResult(1, state=MySQLState.UNRESPONSIVE), known, 0.0)
        assert plan.actions == ()


READ_ONLY = {"read_only": True, "super_read_only": True}


@pytest.mark.parametrize(
    ("seen", "then", "state", "fenced"),
    [
        (a_replica(), None, a_state(primary="db2", previous_primary="db1"), False),
        (a_replica(), None, a_change(Phase.FAILOVER), True),
        (None, None, a_state(primary="db2", previous_primary="db1"), True),
        (a_source(), None, a_state(primary="db2", previous_primary="db1"), True),
        (a_source(waiting=1, **READ_ONLY), None, a_state(primary="db2", previous_primary="db1"), True),
        (a_replica(), do.EnableWrites(1), a_state(primary="db2", previous_primary="db1"), True),
    ],
    ids=["a replica now", "not replaced yet", "never seen", "writable", "commits wait", "may have become writable"],
)
def test_a_frozen_old_primary_is_fenced_unless_it_is_a_normal_replica(
    seen: MySQLObservation | None, then: do.Action | None, state: ClusterState, fenced: bool
) -> None:
    """A fence would kill it, perhaps only because its host is busy."""
    memory = memory_of("db1")
    if seen is not None:
        memory.observed(a_state(), ProbeResult(1, seen), HEALTHY, 0.0)
    if then is not None:
        memory.begins(then, 0.5)
    frozen = ProbeResult(1, state=MySQLState.UNRESPONSIVE)
    for now in (1.0, 2.0):
        plan = memory.observed(state, frozen, HEALTHY, now)
        assert any(isinstance(action, do.Fence) for action in plan.actions) is fenced


def test_errant_transactions_are_reported_until_they_are_gone() -> None:
    known = Circumstances(confirmed=True, lease_valid=True, errant=gtids("B:1-2"))
    memory = memory_of("db2")
    memory.observed(a_state(), ProbeResult(1, a_replica(executed="A:1-100,B:1")), known, 0.0)
    assert memory.report.mysql is not None
    assert memory.report.mysql.errant == gtids("B:1")


def test_a_failed_action_is_reported_and_tried_again_soon() -> None:
    memory = memory_of("db2")
    memory.observed(a_state(), ProbeResult(1, a_replica()), HEALTHY, 0.0)
    assert memory.rest_seconds(a_state(), 0.0) == STEADY_SECONDS
    memory.failed(do.StartReceiver(), "no such host")
    memory.observed(a_state(), ProbeResult(1, a_replica()), HEALTHY, 1.0)
    assert memory.report.note == "cannot start the replication I/O thread: no such host"
    assert memory.rest_seconds(a_state(), 1.0) == RETRY_SECONDS


def test_each_action_has_words_for_its_failure() -> None:
    actions = {*do.Action.__subclasses__(), *do.GroupAction.__subclasses__()} - {do.GroupAction}
    assert set(do.GOALS) == actions


def test_an_error_of_an_earlier_epoch_is_outdated() -> None:
    """Otherwise `status` would show it until the next action succeeds, which may take half a minute."""
    memory = memory_of("db2")
    memory.observed(a_state(epoch=3), ProbeResult(1, a_replica()), HEALTHY, 0.0)
    memory.failed(do.FreeWriters(), "a switchover refuses it")
    memory.observed(a_state(epoch=3), ProbeResult(1, a_replica()), HEALTHY, 1.0)
    assert memory.report.mysql is not None
    assert memory.report.mysql.error == "cannot kill the sessions that block super_read_only: a switchover refuses it"
    memory.observed(a_state(epoch=4), ProbeResult(1, a_replica()), HEALTHY, 2.0)
    assert memory.report.mysql.error == ""


@pytest.mark.parametrize(
    ("state", "awaited"),
    [
        (a_state(phase=Phase.PREPARING, target="db2", early=("db3",)), {"db3"}),
        (a_change(Phase.SWITCHOVER, target="db2"), {"db2"}),
        (a_change(Phase.FAILOVER), {"db2", "db3"}),
        (a_state(), set()),
    ],
)
def test_a_change_of_primary_observes_often_only_the_servers_that_it_waits_for(
    state: ClusterState, awaited: set[str]
) -> None:
    for name in ("db2", "db3"):
        memory = memory_of(name)
        memory.observed(state, ProbeResult(1, a_replica()), HEALTHY, 0.0)
        assert (memory.rest_seconds(state, 0.0) < STEADY_SECONDS) == (name in awaited), name


def test_a_server_that_was_down_for_long_is_observed_often_when_it_starts() -> None:
    memory, state, down = memory_of("db2"), a_state(), ProbeResult(1, state=MySQLState.DOWN)
    memory.observed(state, down, HEALTHY, 0.0)
    assert memory.rest_seconds(state, 0.0) < memory.rest_seconds(state, 60.0) == STEADY_SECONDS
    memory.observed(state, down, Circumstances(confirmed=True, started_read_only=True), 60.0)
    assert memory.rest_seconds(state, 60.0) < STEADY_SECONDS


def test_a_dead_server_is_left_alone_during_a_failover_unless_it_starts() -> None:
    memory, state, down = memory_of("db1"), a_change(Phase.FAILOVER), ProbeResult(1, state=MySQLState.DOWN)
    memory.observed(state, down, HEALTHY, 0.0)
    assert memory.rest_seconds(state, 0.0) == STEADY_SECONDS
    memory.observed(state, down, Circumstances(confirmed=True, started_read_only=True), 0.0)
    assert memory.rest_seconds(state, 0.0) < STEADY_SECONDS


@pytest.mark.parametrize(
    ("phase", "actions", "waits"),
    [
        (Phase.FAILOVER, (do.StopReceiver(),), True),
        (Phase.FAILOVER, (do.StartApplier(),), False),
        (Phase.PROMOTING, (do.BecomeSource(1), do.EnableWrites(1)), True),
        (Phase.PROMOTING, (do.WaitApplied(), do.EnableWrites(1)), False),
        (Phase.PROMOTING, (do.ResumeFsyncs(), do.EnableWrites(1)), False),
        (Phase.STEADY, (do.EnableWrites(1),), False),
    ],
)
def test_a_report_waits_only_for_a_quick_step_of_a_change(phase, actions, waits) -> None:
    assert is_step_of_change(a_state(phase=phase), LocalPlan(actions)) is waits


def test_a_short_election_timeout_observes_a_quiet_server_more_often() -> None:
    memory, state = memory_of("db1"), a_state(settings=some_settings(election_timeout=0.2))
    memory.observed(state, ProbeResult(1, a_source()), HEALTHY, 0.0)
    assert memory.rest_seconds(state, 0.0) == 0.1


def test_the_first_write_is_expected_for_a_second_after_a_promotion() -> None:
    memory, state = memory_of("db1"), a_state(epoch=2)

    def removes_channel(now: float) -> bool:
        plan = memory.observed(state, ProbeResult(1, a_source(executed="A:1-50", channel=a_channel())), HEALTHY, now)
        return do.ForgetSource() in plan.actions

    assert removes_channel(9.0), "a restarted controller does not know when it enabled writes"
    memory.done(do.EnableWrites(1), 2, 10.0)
    assert not removes_channel(10.9)
    assert removes_channel(11.0)


def checks_accounts(memory: Memory, state: ClusterState, now: float) -> bool:
    plan = memory.observed(state, ProbeResult(1, a_replica()), HEALTHY, now)
    return any(isinstance(action, do.CheckAccounts) for action in plan.actions)


def test_accounts_are_checked_regularly() -> None:
    memory, state = memory_of("db2"), a_state()
    assert not checks_accounts(memory, state, ACCOUNTS_SECONDS - 1)
    assert checks_accounts(memory, state, ACCOUNTS_SECONDS)
    memory.begins(do.CheckAccounts(()), ACCOUNTS_SECONDS)
    assert not checks_accounts(memory, state, ACCOUNTS_SECONDS + 1)


def test_a_clone_ends_every_proof() -> None:
    memory = memory_of("db2", PROVEN)
    memory.rebuilt("")
    assert memory.proofs == Proofs(session=1)


@pytest.mark.parametrize(
    ("changes", "me", "seconds", "kills"),
    [
        ({"primary": "db2", "sync_set": ("db2", "db3"), "locked": ("db1",)}, "db1", HANGING_SECONDS, True),
        ({}, "db1", HANGING_SECONDS - 1.0, False),
        ({}, "db1", HANGING_SECONDS, True),
        ({}, "db2", HANGING_SECONDS, False),
        ({"settings": some_settings(failover_automatic=False)}, "db1", HANGING_SECONDS, False),
    ],
    ids=["its group has lost it", "a slow primary", "a primary", "a replica", "failover is off"],
)
def test_a_frozen_member_of_a_mysql_group_is_killed(
    changes: dict[str, Any], me: str, seconds: float, kills: bool
) -> None:
    """The group notices only a process that stops completely, and a group of one member notices nothing."""
    state, known = a_state(engine=Engine.GROUP, **changes), Circumstances(confirmed=True, unanswered_seconds=seconds)
    memory = memory_of(me)
    memory.failed(do.EndSessions(), "no answer")
    plan = memory.observed(state, ProbeResult(1, state=MySQLState.UNRESPONSIVE), known, 1.0)
    assert plan.actions == ((do.LeaveGroup(kill=True),) if kills else ())


@pytest.mark.parametrize(
    ("cause", "killed", "seconds", "kills"),
    [
        (Cause.GROUP_LOST, False, 2.0, True),
        (Cause.GROUP_LOST, True, 2.0, False),
        (Cause.GROUP_LOST, True, HANGING_SECONDS, True),
        (Cause.LAST_PRIMARY, False, HANGING_SECONDS, False),
        (Cause.LAST_OF_TWO, False, HANGING_SECONDS, False),
    ],
    ids=["first", "just killed", "hangs again", "the primary goes on alone", "the replica goes on alone"],
)
def test_a_frozen_member_of_a_lost_group_is_killed(cause: Cause, killed: bool, seconds: float, kills: bool) -> None:
    """It may start slowly. If it is to go on alone, a kill proves that it has not left its group before."""
    target = "" if cause is Cause.GROUP_LOST else "db1"
    state = a_change(Phase.FAILOVER, engine=Engine.GROUP, failover_cause=cause, target=target)
    known = Circumstances(confirmed=True, killed=killed, unanswered_seconds=seconds)
    plan = memory_of("db1").observed(state, ProbeResult(1, state=MySQLState.UNRESPONSIVE), known, 1.0)
    assert plan.actions == ((do.LeaveGroup(kill=True),) if kills else ())


def test_the_reason_why_a_rebuild_waits_stays_visible() -> None:
    """A person may have to decide. Between two attempts, other actions succeed."""
    memory, state = memory_of("db2"), a_state(sync_set=("db1", "db3"))
    silent = a_semi_sync(replica_enabled=False, replica_status=False)
    to_rebuild = a_replica(channel=None, semi_sync=silent)
    unfinished = msgspec.structs.replace(HEALTHY, incomplete=True)
    memory.rebuilt("CLONE from db1: cannot save a transaction")
    memory.done(do.KeepAccounts(0, (), ()), state.epoch, 0.0)
    assert isinstance(memory.observed(state, ProbeResult(0, to_rebuild), unfinished, 1.0).actions[-1], do.Rebuild)
    assert "cannot save" in memory.report.note
    memory.rebuilt("")
    memory.observed(state, ProbeResult(0, a_replica()), HEALTHY, 2.0)
    assert "cannot save" not in memory.report.note


RESET = a_replica(executed="", received="A:1-10")
STOPPED = a_replica(executed="", received="A:1-10", channel=a_channel(applier_running=False))


def plan_after(*steps: tuple[float, MySQLObservation], known: Circumstances = HEALTHY) -> LocalPlan:
    """Return db2's last plan in a new cluster, whose state requires no transaction yet."""
    memory, state = memory_of("db2"), a_state(required_gtids=gtids(""))
    return [memory.observed(state, ProbeResult(1, seen), known, now) for now, seen in steps][-1]


def test_a_replica_whose_applier_never_comes_to_its_first_transactions_was_reset() -> None:
    assert do.StopReceiver() in plan_after((0, RESET), (60, RESET)).actions
    stopped = msgspec.structs.replace(RESET, channel=a_channel(receiver="OFF"))
    assert plan_after((0, RESET), (60, RESET), (61, stopped)).needs_rebuild


@pytest.mark.parametrize(
    ("before", "seen"),
    [
        (STOPPED, RESET),
        (None, STOPPED),
        (None, a_replica(executed="", received="A:1-10", owned="A:1")),
        (None, a_replica(executed="", received="A:1-10", gtid_reserved=gtids("A:1"))),
        (None, a_replica(executed="", received="A:1-10", by_hand=ReplicationOptions(delay_seconds=3600))),
        (None, a_replica(executed="A:1-100", received="A:101-110")),
        (None, a_replica(executed="C:1-100", received="A:1-10")),
        (None, a_replica(executed="")),
    ],
    ids=["just started", "stopped", "long or locked", "reserved", "delayed", "cloned", "new primary", "no write yet"],
)
def test_a_sound_replica_that_applies_nothing_was_not_reset(
    before: MySQLObservation | None, seen: MySQLObservation
) -> None:
    plan = plan_after((0, before or seen), (60, seen), (63, seen))
    assert (do.StopReceiver() in plan.actions, plan.needs_rebuild) == (False, "")


def test_an_applier_that_waits_for_the_disk_shows_no_reset() -> None:
    known = msgspec.structs.replace(HEALTHY, disk_waits_seconds=60.0)
    assert do.StopReceiver() not in plan_after((0, RESET), (60, RESET), known=known).actions
