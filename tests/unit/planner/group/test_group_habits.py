"""A MySQL group beside a DBA: the decisions, with what a controller remembers between them."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from raftctl.cluster import commands as c
from raftctl.cluster.apply import remember
from raftctl.cluster.state import ClusterState, Engine, Pause, Phase
from raftctl.controller.mysqld_unit.pre_stop import primaries_to_close
from raftctl.planner import group as rules
from raftctl.planner.group import memory as limits
from raftctl.planner.group.local import (
    END_CLIENTS_SECONDS,
    END_MYSQLD_SECONDS,
    END_SESSIONS_SECONDS,
    END_UNKNOWN_SECONDS,
    is_closing,
)
from raftctl.planner.group.record import Entry, Foreign, GroupRecord, annotated, bootstrapped, observed
from raftctl.planner.local import actions as do
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.planner.local.errant_repair import Findings, amend
from raftctl.planner.local.memory import REPAIR_SECONDS, Memory
from raftctl.planner.local.stalls import HANGING_SECONDS
from raftctl.planner.plans import Authority, Closure, GroupContext, LocalPlan, Relief
from raftctl.planner.refusal import Reason
from raftctl.reports.facts import MySQLState, PathFailure, Stall
from raftctl.reports.group_view import GroupMember, GroupState, GroupView
from raftctl.reports.observation import MySQLObservation
from tests.support.builders.planner_builders import (
    a_change,
    a_context,
    a_promote,
    a_replica,
    a_report,
    a_source,
    a_state,
    a_view,
    gtids,
)
from tests.support.builders.settings import some_settings

replace = msgspec.structs.replace
STATE = a_state(engine=Engine.GROUP)
PAUSED = replace(STATE, paused=Pause("maintenance", "ann", 0))
ALL = ("db1", "db2", "db3")
KILL, END_SESSIONS = (do.LeaveGroup(kill=True),), (do.EndSessions(),)


def a_group(me: str, members: tuple[str, ...] = ALL, *, primary: str = "db1", **changes: Any) -> GroupView:
    inside = tuple(GroupMember(m, f"{m}:3306", GroupState.ONLINE, is_primary=m == primary) for m in members)
    return GroupView(me, **({"view_id": "100:3", "members": inside, "was_whole": True} | changes))


def seen_in(group: GroupView, **changes: Any) -> MySQLObservation:
    made = a_source if group.is_primary else a_replica
    return made(**({"server_uuid": group.server_uuid, "channel": None, "group": group} | changes))


class Controller:
    """A controller whose actions about accounts and comparisons succeed at once."""

    def __init__(self, me: str, state: ClusterState = STATE) -> None:
        self.memory, self.state = Memory(me, 1e9), state

    def sees(self, seen: MySQLObservation, now: float, **known) -> tuple[do.Action, ...]:
        while True:
            plan = self.memory.observed(self.state, ProbeResult(1, seen), Circumstances(confirmed=True, **known), now)
            routine = [a for a in plan.actions if isinstance(a, do.KeepAccounts | do.LockAccounts | do.AskPrimary)]
            if not routine:
                return plan.actions
            for action in routine:
                answer = seen.holds if isinstance(action, do.AskPrimary) else None
                self.memory.done(action, self.state.epoch, now, answer)

    def misses(self, mysql: MySQLState, seconds: float = 0.0) -> tuple[do.Action, ...]:
        known = Circumstances(confirmed=True, unanswered_seconds=seconds)
        return self.memory.observed(self.state, ProbeResult(1, state=mysql), known, 0.0).actions


def test_a_slow_repair_of_accounts_leaves_a_turn_to_the_other_actions() -> None:
    db2, seen, repair = Controller("db2"), seen_in(a_group("db2")), do.RepairAccounts((), own=True)
    refused = {"db2": PathFailure(1045, "access denied")}
    assert repair in db2.sees(seen, 0.0, failed_paths=refused)
    db2.memory.begins(repair, 0.0)
    plans = [db2.sees(seen, at * REPAIR_SECONDS, failed_paths=refused) for at in (2, 2.9, 3)]
    assert [repair in plan for plan in plans] == [False, False, True]


# --- backups ----------------------------------------------------------------------------------------


@pytest.mark.parametrize("me", ["db1", "db2"])
def test_an_unlock_does_not_wait_for_a_backup(me: str) -> None:
    seen, unlock = seen_in(a_group(me)), do.LockAccounts(())
    assert rules.decide_local(STATE, me, seen, a_context(locked=("db3",))).actions == (unlock,)
    held_up = rules.decide_local(STATE, me, seen, a_context(locked=None, held_up=True))
    assert held_up.actions == (do.UnlockAccounts(ALL), unlock)


def with_state(group: GroupView, name: str, state: GroupState) -> GroupView:
    members = tuple(replace(m, state=state) if m.server_uuid == name else m for m in group.members)
    return replace(group, members=members)


TWO = a_group("db2", ("db1", "db2"))
LAST_OF_TWO = a_change(
    Phase.FAILOVER, data=2, engine=Engine.GROUP, target="db2", failover_cause=c.Cause.LAST_OF_TWO.value, locked=("db1",)
)


@pytest.mark.parametrize(
    ("state", "group", "frees"),
    [
        (LAST_OF_TWO, with_state(TWO, "db1", GroupState.UNREACHABLE), True),
        (a_change(Phase.SWITCHOVER, engine=Engine.GROUP, target="db2"), a_group("db2"), True),
        (a_change(Phase.SWITCHOVER, engine=Engine.GROUP, target="db3"), a_group("db2"), False),
        (a_change(Phase.FAILOVER, engine=Engine.GROUP), with_state(a_group("db2"), "db2", GroupState.ERROR), True),
        (STATE, with_state(TWO, "db2", GroupState.RECOVERING), True),
        (STATE, with_state(a_group("db2"), "db2", GroupState.RECOVERING), False),
        (STATE, a_group("db2"), False),
    ],
    ids=["last of two", "target", "bystander", "must leave", "writes are held", "writes go on", "secondary"],
)
def test_a_lock_is_ended_first_if_writes_wait_for_the_member(
    state: ClusterState, group: GroupView, frees: bool
) -> None:
    seen = seen_in(replace(group, gtid_received=gtids("A:1-200")), offline_mode=not group.has_majority)
    actions = rules.decide_local(state, "db2", seen, a_context(locked=None)).actions
    assert (actions[0] == do.FreeApplier(), do.FreeApplier() in actions) == (frees, frees)


@pytest.mark.parametrize("is_awaited", [True, False])
def test_a_secondary_ends_a_lock_only_if_the_new_primarys_backlog_waits_for_it(is_awaited: bool) -> None:
    seen, context = seen_in(a_group("db2", gtid_received=gtids("A:1-200"))), a_context(held_up=True)
    context = replace(context, group=replace(context.group, primary_awaits_members=is_awaited))
    assert (do.FreeApplier() in rules.decide_local(STATE, "db2", seen, context).actions) == is_awaited


@pytest.mark.parametrize("confirmed", [True, False])
@pytest.mark.parametrize("read_only", [True, False])
def test_a_new_primary_ends_the_lock_that_blocks_its_backlog(confirmed: bool, read_only: bool) -> None:
    group = a_group("db2", primary="db2", gtid_received=gtids("A:1-200"))
    seen = seen_in(group, read_only=read_only, super_read_only=read_only)
    context = a_context(authority=Authority.LEASED if confirmed else Authority.UNCONFIRMED, held_up=True)
    assert rules.decide_local(STATE, "db2", seen, context).actions[0] == do.FreeApplier()


@pytest.mark.parametrize(("sync_set", "ends"), [(("db1", "db2"), True), (ALL, False)])
def test_a_backup_does_not_keep_out_the_member_that_writes_wait_for(sync_set: tuple[str, ...], ends: bool) -> None:
    state = a_state(engine=Engine.GROUP, sync_set=sync_set, locked=tuple(m for m in ALL if m not in sync_set))
    seen, context = outside("db2"), a_context(locked=None, held_up=True)
    context = replace(context, proofs=replace(context.proofs, primary_executed=seen.holds))
    assert (do.FreeAccounts() in rules.decide_local(state, "db2", seen, context).actions) == ends


# --- a mysqld that does not answer ------------------------------------------------------------------

LOCKED_OUT = a_state(engine=Engine.GROUP, sync_set=("db1", "db2"), locked=("db3",))


@pytest.mark.parametrize("state", [LOCKED_OUT, a_change(Phase.FAILOVER, engine=Engine.GROUP)])
def test_a_mysqld_that_starts_slowly_gets_more_time_after_each_kill(state: ClusterState) -> None:
    db3 = Controller("db3", state)
    db3.sees(seen_in(a_group("db3")), 0.0)
    assert db3.misses(MySQLState.UNRESPONSIVE, 2.0) == KILL, "it froze in its group"
    for patience in (1, 2, 4):
        db3.memory.done(*KILL, state.epoch, 0.0)
        db3.misses(MySQLState.DOWN)
        assert db3.misses(MySQLState.UNRESPONSIVE, patience * limits.STARTING_SECONDS - 1) == ()
        assert db3.misses(MySQLState.UNRESPONSIVE, patience * limits.STARTING_SECONDS) == KILL


def test_a_new_controller_does_not_know_whether_mysqld_starts() -> None:
    assert Controller("db3", LOCKED_OUT).misses(MySQLState.UNRESPONSIVE, HANGING_SECONDS - 1) == ()


def test_a_busy_primary_that_has_lost_its_majority_is_not_killed_soon() -> None:
    group = a_group("db1", ("db1", "db2"))
    group = replace(group, members=(group.members[0], replace(group.members[1], state=GroupState.UNREACHABLE)))
    db1 = Controller("db1", a_state(data=2, engine=Engine.GROUP))
    db1.sees(seen_in(group), 0.0)
    assert db1.misses(MySQLState.UNRESPONSIVE, HANGING_SECONDS) == ()
    assert db1.misses(MySQLState.UNRESPONSIVE, limits.LAST_MEMBER_SECONDS) == END_SESSIONS
    db1.memory.failed(*END_SESSIONS, "no answer")
    assert db1.misses(MySQLState.UNRESPONSIVE, limits.LAST_MEMBER_SECONDS) == KILL


# --- joining ----------------------------------------------------------------------------------------


def outside(uuid: str = "db3", **changes: Any) -> MySQLObservation:
    return seen_in(a_group(uuid, (), view_id="", **changes))


def test_the_error_of_a_join_stays_in_the_report_until_the_member_is_online() -> None:
    db3 = Controller("db3")
    db3.sees(outside(), 0.0)
    db3.memory.failed(do.JoinGroup(), "no seed answers")
    db3.sees(outside(), 1.0)
    report = db3.memory.report
    assert report.mysql
    assert (report.mysql.error, "no seed answers" in report.note) == ("no seed answers", True)
    db3.sees(seen_in(a_group("db3")), 2.0)
    assert db3.memory.report.mysql
    assert (db3.memory.report.mysql.error, db3.memory.report.note) == ("", "")


@pytest.mark.parametrize(("code", "kills"), [(3663, True), (3092, False)])
def test_a_start_of_the_plugin_that_never_ends_is_killed(code: int, kills: bool) -> None:
    db3 = Controller("db3")
    for now in (0.0, limits.PLUGIN_SECONDS - 1):
        assert db3.sees(outside(), now) != END_SESSIONS
        db3.memory.failed(do.JoinGroup(), "refused", code=code)
    assert (db3.sees(outside(), limits.PLUGIN_SECONDS) == END_SESSIONS) == kills
    db3.memory.failed(*END_SESSIONS, "no answer")
    assert (db3.sees(outside(), limits.PLUGIN_SECONDS) == KILL) == kills


@pytest.mark.parametrize(("action", "kills"), [(do.JoinGroup(), False), (do.LeaveGroup(), True)])
def test_a_member_that_catches_up_after_a_slow_start_is_not_killed(action: do.Action, kills: bool) -> None:
    db3, recovers = Controller("db3"), seen_in(with_state(a_group("db3"), "db3", GroupState.RECOVERING))
    db3.sees(outside(), 0.0)
    db3.memory.failed(action, "it still runs", code=3663)
    assert db3.sees(recovers, limits.PLUGIN_SECONDS) == (END_SESSIONS if kills else ())


def test_any_applier_error_that_recurs_ends_in_a_rebuild_and_rebuilds_back_off() -> None:
    db3 = Controller("db3")

    def is_rebuilt(uuid: str, failed_at: str, now: float) -> bool:
        seen = outside(uuid, applier_errors=(1118,), error="applier: row too large", failed_at=failed_at)
        return any(isinstance(action, do.Rebuild) for action in db3.sees(seen, now))

    assert [is_rebuilt("old", at, 0.0) for at in "aabbc"] == [False, False, False, False, True]
    for uuid, now, pause in (("new", 10.0, limits.REBUILD_SECONDS), ("newer", 100.0, 2 * limits.REBUILD_SECONDS)):
        assert not any([is_rebuilt(uuid, at, now) for at in "abc"])  # noqa: C419 (each call counts)
        assert "row too large" in db3.memory.report.note
        assert [is_rebuilt(uuid, "c", now + waited) for waited in (pause - 1, pause)] == [False, True]


def test_an_error_is_shown_until_the_member_is_rebuilt() -> None:
    db3, error = Controller("db3"), "applier: row too large"
    db3.sees(outside("old", error=error), 0.0)
    db3.sees(outside("old"), 1.0)
    assert db3.memory.report.mysql.error == error
    db3.sees(outside("new"), 2.0)
    assert not db3.memory.report.mysql.error


def test_an_applier_that_makes_progress_is_not_rebuilt() -> None:
    db3 = Controller("db3")
    for number in range(90, 96):
        seen = replace(outside(applier_errors=(1205,), failed_at=str(number)), gtid_executed=gtids(f"A:1-{number}"))
        db3.memory.failed(do.JoinGroup(), "lock wait timeout")
        assert db3.sees(seen, 0.0) == (do.JoinGroup(),)


@pytest.mark.parametrize(("attempts", "seconds"), [(1, 30.0), (2, 30.0), (3, 60.0), (50, 600.0)])
def test_attempts_to_bootstrap_the_group_back_off(attempts: int, seconds: float) -> None:
    state = a_change(Phase.PROMOTING, engine=Engine.GROUP, primary="db1", locked=("db2", "db3"))
    begins, founds = c.BeginFailover(based_on=0, cause=c.Cause.PROMOTION_STUCK), a_promote(state, target="db1")
    for command in (founds, founds, c.CompletePromotion(based_on=0), *[begins, founds] * attempts):
        state = remember(state, command, was_primary="db1", index=0)
    reports = [a_report(m, state=state, seen=outside(m)) for m in ALL]
    assert rules.decide(state, a_view(state, reports=reports, version_seconds=seconds)).command is None
    again = rules.decide(state, a_view(state, reports=reports, version_seconds=seconds + 1)).command
    assert isinstance(again, c.BeginFailover)


# --- switchover -------------------------------------------------------------------------------------


def view_with(state: ClusterState = STATE, *, groups: dict[str, GroupView] | None = None, **view: Any) -> Any:
    found = {m: a_group(m) for m in ALL} | (groups or {})
    return a_view(state, reports=[a_report(m, state=state, seen=seen_in(g)) for m, g in found.items()], **view)


@pytest.mark.parametrize(("where", "reason"), [("db1", Reason.CHANGE_UNDER_WAY), ("db2", Reason.LAGGING)])
def test_no_switchover_waits_for_a_schema_change(where: str, reason: Reason) -> None:
    view = view_with(groups={where: a_group(where, schema_change="app.orders")})
    refused = rules.request_switchover(STATE, view, target="db2", by="ann")
    assert isinstance(refused, list)
    assert [refusal.reason for refusal in refused] == [reason]


def test_no_switchover_begins_while_a_member_recovers() -> None:
    group = a_group("db1")
    group = replace(group, members=(*group.members[:2], replace(group.members[2], state=GroupState.RECOVERING)))
    refused = rules.request_switchover(STATE, view_with(groups={"db1": group}), target="db2", by="ann")
    assert isinstance(refused, list)
    assert [(refusal.reason, refusal.member) for refusal in refused] == [(Reason.CHANGE_UNDER_WAY, "db3")]


@pytest.mark.parametrize(
    ("state", "seen"),
    [
        (a_change(Phase.SWITCHOVER, engine=Engine.GROUP, target="db2"), seen_in(a_group("db1"))),
        (STATE, seen_in(a_group("db1", primary="db2"), read_only=False)),
    ],
    ids=["before the election", "it is becoming read-only"],
)
def test_the_old_primary_ends_what_a_switchover_still_waits_for(state: ClusterState, seen: MySQLObservation) -> None:
    db1 = Controller("db1", state)
    assert db1.sees(seen, 50.0) == (do.FreeWriters(),)
    assert db1.sees(seen, 50.0 + END_UNKNOWN_SECONDS) == (do.EndTransactions(spares_known=True), do.FreeWriters())
    assert db1.sees(seen, 50.0 + END_CLIENTS_SECONDS) == (do.EndTransactions(), do.FreeWriters())
    assert (db1.sees(seen, 50.0 + END_SESSIONS_SECONDS) == END_SESSIONS) == is_closing(seen)
    if is_closing(seen):
        db1.memory.done(*END_SESSIONS, state.epoch, 0.0)
    assert db1.sees(seen, 50.0 + END_MYSQLD_SECONDS) == (do.EndTransactions(), do.FreeWriters())
    assert seen.group
    survives = replace(seen, offline_mode=True, group=replace(seen.group, schema_change="app.orders"))
    assert db1.sees(survives, 50.0 + END_MYSQLD_SECONDS) == KILL


def test_no_client_is_ended_for_a_switchover_that_waits_for_an_unreachable_member() -> None:
    db1 = Controller("db1", a_change(Phase.SWITCHOVER, engine=Engine.GROUP, target="db2"))
    seen = seen_in(with_state(a_group("db1"), "db3", GroupState.UNREACHABLE))
    assert [db1.sees(seen, now) for now in (0.0, END_CLIENTS_SECONDS)] == [(), ()]
    assert do.EndTransactions() in db1.sees(seen_in(a_group("db1", ("db1", "db2"))), END_CLIENTS_SECONDS + 1)


def test_a_primary_without_a_controller_can_be_moved() -> None:
    view = view_with(PAUSED, ages={"db1": 3.0})
    for request in (rules.request_switchover, rules.request_failover):
        command = request(PAUSED, view, target="db3", by="ann")
        assert isinstance(command, c.BeginSwitchover)
        assert command.target == "db3"


@pytest.mark.parametrize(
    ("state", "silent", "listening", "moves"),
    [(STATE, 12.0, 60.0, True), (STATE, 11.0, 60.0, False), (STATE, 60.0, 11.0, False), (PAUSED, 60.0, 60.0, False)],
    ids=["it stays down", "it may restart", "a new leader", "paused"],
)
def test_a_primary_without_a_controller_is_moved(
    state: ClusterState, silent: float, listening: float, moves: bool
) -> None:
    command = rules.decide(state, view_with(state, ages={"db1": silent}, listening=listening)).command
    assert isinstance(command, c.BeginSwitchover) == moves


def test_the_log_follows_an_elected_member_without_a_controller_so_that_it_can_be_moved() -> None:
    groups = {m: a_group(m, ("db2", "db3"), primary="db2") for m in ("db2", "db3")}
    command = rules.decide(STATE, view_with(groups=groups, ages={"db1": 60.0, "db2": 60.0})).command
    assert isinstance(command, c.FollowGroup)
    assert command.primary == "db2"


@pytest.mark.parametrize(("members", "follows"), [(("db2", "db3", "db4"), True), (("db2", "db3"), False)])
def test_an_elected_member_with_a_full_disk_is_followed_if_the_group_can_spare_it(
    members: tuple[str, ...], follows: bool
) -> None:
    state = a_state(data=len(members) + 1, engine=Engine.GROUP)
    full, *others = (a_report(m, state=state, seen=seen_in(a_group(m, members, primary="db2"))) for m in members)
    assert full.mysql
    full = replace(full, mysql=replace(full.mysql, disk_waits_seconds=9.0, disk_full="/data"))
    command = rules.decide(state, a_view(state, reports=[full, *others], missing=["db1"])).command
    assert isinstance(command, c.FollowGroup) == follows


# --- strict -----------------------------------------------------------------------------------------

CLOSED: dict[str, Any] = {"read_only": True, "super_read_only": True}
ALONE = a_group("db1", ("db1",))


@pytest.mark.parametrize(
    ("state", "group", "holds"),
    [
        (STATE, ALONE, True),
        (STATE, a_group("db1", ("db1", "db2")), False),
        (a_state(data=5, engine=Engine.GROUP), a_group("db1", ("db1", "db2")), True),
        (replace(STATE, settings=some_settings(durability_policy="available")), ALONE, False),
        (STATE, replace(ALONE, was_whole=False), False),
        (a_state(data=1, engine=Engine.GROUP), ALONE, False),
    ],
    ids=["alone", "two of three", "two of five", "available", "new or forced", "one data member"],
)
def test_a_group_that_is_too_small_accepts_no_writes(state: ClusterState, group: GroupView, holds: bool) -> None:
    assert Controller("db1", state).sees(seen_in(group), 0.0) == ((do.HoldWrites(),) if holds else ())
    assert rules.describe(state, "db1", seen_in(group)) is (MySQLState.FENCED if holds else MySQLState.PRIMARY)


def test_writes_go_on_if_a_member_is_back_at_the_moment_in_which_they_are_held() -> None:
    db1 = Controller("db1", PAUSED)
    db1.memory.done(*db1.sees(seen_in(ALONE), 0.0), PAUSED.epoch, 0.0)
    assert db1.sees(seen_in(a_group("db1"), **CLOSED), 1.0) == (do.EnableWrites(0),)


def test_writes_are_held_if_the_target_of_a_switchover_leaves() -> None:
    db1 = Controller("db1", a_change(Phase.SWITCHOVER, engine=Engine.GROUP, target="db2"))
    assert do.HoldWrites() in db1.sees(seen_in(ALONE), 0.0)


@pytest.mark.parametrize("held", [True, False], ids=["held", "it applies its backlog"])
def test_a_held_primary_whose_group_hangs_is_restarted(held: bool) -> None:
    """No member can join it otherwise."""
    group = GroupContext(closure=Closure.HELD if held else Closure.NONE, relief=Relief.TRIED)
    context = a_context(stall=Stall("commit", 60.0, ""), group=group)
    assert rules.decide_local(STATE, "db1", seen_in(ALONE, **CLOSED), context).actions == (KILL if held else ())


def test_the_leader_admits_members_to_a_primary_whose_writes_are_held() -> None:
    state = a_state(engine=Engine.GROUP, sync_set=("db1",), locked=("db2", "db3"), required_acks=0)
    for queue, command in ((0, c.Admit), (1, type(None))):
        held = a_report("db1", state=state, seen=seen_in(replace(ALONE, applier_queue=queue), **CLOSED))
        waits = a_report("db2", state=state, seen=outside("db2"), fenced=True)
        assert isinstance(rules.decide(state, a_view(state, reports=[held, waits])).command, command)


def test_a_primary_whose_writes_are_held_repairs_what_keeps_a_member_from_joining() -> None:
    flush = gtids("B:1")
    seen, context = seen_in(ALONE, **CLOSED), a_context(group=GroupContext(closure=Closure.HELD))
    plan = amend(LocalPlan(), STATE, seen, MySQLState.FENCED, context, Findings(missing=flush))
    assert plan.actions == (do.CommitEmpty(flush, as_primary=True),)


@pytest.mark.parametrize(
    ("data", "policy", "begins"), [(2, "strict", False), (2, "available", True), (3, "strict", True)]
)
def test_no_rebuild_stops_the_writes(data: int, policy: str, begins: bool) -> None:
    state = a_state(data=data, engine=Engine.GROUP, settings=some_settings(durability_policy=policy))
    reports = [a_report(m, state=state, seen=seen_in(a_group(m, ALL[:data]))) for m in ALL[:data]]
    decided = rules.membership_rules.request_rebuild(
        state, a_view(state, reports=reports), "db2", by="ann", is_accepted=True
    )
    assert isinstance(decided, c.BeginRebuild) == begins


def test_the_last_secondary_stops_the_writes_before_its_planned_stop() -> None:
    two = a_group("db2", ("db1", "db2"))
    assert primaries_to_close(STATE, "db2", two) == ["db1"]
    assert primaries_to_close(STATE, "db2", a_group("db2")) == []
    assert primaries_to_close(replace(STATE, settings=some_settings(durability_policy="available")), "db2", two) == []


# --- a second group ---------------------------------------------------------------------------------

KNOWN = GroupRecord(origin=100, newest=100)


@pytest.mark.parametrize(
    ("me", "members", "view_id", "entry", "is_foreign"),
    [
        ("db3", ("db3",), "100:9", None, False),
        ("db3", ("db3",), "200:1", None, True),
        ("db1", ("db1",), "200:1", None, True),
        ("db3", ("db3",), "200:1", Entry.JOIN, True),
        ("db3", ("db2", "db3"), "200:2", None, True),
        ("db3", ("db3",), "200:1", Entry.BOOTSTRAP, False),
        ("db3", ("db2", "db3"), "200:2", Entry.JOIN, False),
        ("db3", ("db1", "db3"), "200:2", None, False),
        ("db1", ALL, "200:3", None, False),
    ],
    ids=[
        "the others have left",
        "on a secondary",
        "on the primary",
        "while its controller wanted to join",
        "two secondaries",
        "by its controller",
        "joined by its controller",
        "joined by hand",
        "all by hand",
    ],
)
def test_a_second_group_is_recognised(
    me: str, members: tuple[str, ...], view_id: str, entry: Entry | None, is_foreign: bool
) -> None:
    group = a_group(me, members, primary=me, view_id=view_id)
    for confirmed in (True, False):
        record = observed(replace(KNOWN, entry=entry), STATE, me, group, confirmed=confirmed)
        seen = seen_in(annotated(record, STATE, group))
        assert (rules.describe(STATE, me, seen) is MySQLState.FENCED, rules.holdings(seen) is None) == (is_foreign,) * 2
        assert (record.foreign is not None) == (is_foreign and confirmed), "an old state must not cause a rebuild"


def test_the_error_log_shows_a_second_group_that_has_ended_and_only_a_rebuild_ends_the_suspicion() -> None:
    assert bootstrapped(KNOWN, "db3", 50) == KNOWN
    assert bootstrapped(replace(KNOWN, entry=Entry.BOOTSTRAP), "db3", 200).foreign is None
    record = bootstrapped(KNOWN, "db3", 200)
    assert observed(record, STATE, "db3", a_group("db3"), confirmed=True).foreign == Foreign("db3", 200)
    rebuilt = observed(record, STATE, "db3", a_group("new uuid", ()), confirmed=True)
    assert bootstrapped(rebuilt, "new uuid", 200).foreign is None


def test_the_transactions_of_a_second_group_are_unknown_again_when_somebody_repeats_the_bootstrap() -> None:
    record = replace(KNOWN, newest=200, foreign=Foreign("db3", 200, str(gtids("A:101"))))
    assert bootstrapped(observed(record, STATE, "db3", a_group("db3", ()), confirmed=True), "db3", 200) == record
    runs = observed(record, STATE, "db3", a_group("db3", ("db3",), view_id="300:1"), confirmed=True)
    has_ended = bootstrapped(record, "db3", 300)
    assert runs.foreign == has_ended.foreign == Foreign("db3", 200)
    rebuilt = observed(has_ended, STATE, "db3", a_group("new uuid", ()), confirmed=True)
    assert bootstrapped(rebuilt, "new uuid", 300).foreign is None


def test_the_member_of_a_second_group_is_fenced_leaves_and_is_rebuilt() -> None:
    db3, second = Controller("db3"), a_group("db3", ("db3",), primary="db3", is_foreign=True)
    assert [type(action) for action in db3.sees(seen_in(second), 0.0)] == [do.Fence]
    assert db3.sees(seen_in(second, offline_mode=True, **CLOSED), 1.0) == (do.LeaveGroup(),)
    (rebuild,) = db3.sees(replace(outside(is_foreign=True, foreign_gtids=gtids("A:100")), offline_mode=True), 2.0)
    assert isinstance(rebuild, do.Rebuild)
    assert db3.memory.report.errant == gtids("A:100")


def test_a_bootstrap_from_before_the_adoption_or_upgrade_is_no_second_group() -> None:
    record = observed(GroupRecord(), STATE, "db3", a_group("db3"), confirmed=True, origin_now=300)
    assert [bootstrapped(record, "db3", origin).foreign for origin in (200, 400)] == [None, Foreign("db3", 400)]


def test_harmless_transactions_of_a_second_group_do_not_hold_back_the_rebuild() -> None:
    own = gtids("B:1")
    seen = outside(is_foreign=True, foreign_gtids=own)
    plan = rules.decide_local(STATE, "db3", seen, a_context())
    assert amend(plan, STATE, seen, MySQLState.JOINING, a_context(), Findings(harmless=own, on_primary=own)) == plan


def test_a_failover_never_takes_the_gtids_of_a_second_group_for_the_real_ones() -> None:
    state, seen = a_change(Phase.FAILOVER, engine=Engine.GROUP), outside(is_foreign=True, foreign_gtids=gtids("A:100"))
    for confirmed in (True, False):
        context = a_context(
            authority=Authority.LEASED if confirmed else Authority.UNCONFIRMED, stopped_epoch=state.epoch
        )
        has_promised = rules.promised_epoch(state, "db3", seen, context) == state.epoch
        assert has_promised == bool(rules.decide_local(state, "db3", seen, context).errant) == confirmed


def test_the_member_with_most_writes_of_a_second_group_bootstraps_a_lost_group() -> None:
    state, reports = a_change(Phase.FAILOVER, engine=Engine.GROUP), []
    for name, last in zip(ALL, (100, 101, 105), strict=True):
        own = gtids(f"A:1-{last}") - gtids("A:1-100")
        seen = replace(outside(name, foreign_gtids=own), gtid_executed=gtids(f"A:1-{last}"))
        reports.append(a_report(name, state=state, seen=seen, fenced=True, errant=f"A:101-{last}" if own else ""))
    command = rules.decide(state, a_view(state, reports=reports)).command
    assert isinstance(command, c.Promote)
    assert command.target == "db3"


def test_a_forced_membership_begins_with_too_few_members() -> None:
    record = observed(KNOWN, STATE, "db1", a_group("db1"), confirmed=True)
    forced = replace(STATE, branch="forced")
    record = observed(record, forced, "db1", ALONE, confirmed=True)
    assert [annotated(record, state, ALONE).was_whole for state in (STATE, forced)] == [True, False]
