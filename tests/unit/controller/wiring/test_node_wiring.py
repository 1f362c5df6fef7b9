"""What a controller's start, Raft's events, its reports and its lease set off in its other parts."""

from __future__ import annotations

import asyncio
import inspect
from unittest import mock

import pytest
from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.events import Event
from raftctl.cluster.state import MemberRole, Phase
from raftctl.controller import node, publisher
from raftctl.controller.watchers.data import comparisons
from raftctl.errors import CorruptLogError, MySQLError
from raftctl.inventory.publish_settings import Publishing
from raftctl.member_files import incarnation, restore_mark
from raftctl.planner.local import actions as do
from raftctl.planner.local.role_hooks import AFTER_DEMOTE
from raftctl.raftnode.events import NodeEvent, NodeEventKind
from raftctl.reports.facts import MySQLState
from tests.support.builders.leader_views import FAILOVER, STEADY, WITNESSED
from tests.support.builders.planner_builders import a_member, a_source, a_state, applied
from tests.support.builders.wired_controller import now
from tests.support.virtual_time import in_virtual_time

CLOSED = a_source(read_only=True, super_read_only=True)


def with_timeout(state, seconds):
    wanted = replace(state.settings, election_timeout=seconds, heartbeat_interval=0.1)
    return applied(state, c.ChangeSettings(replaces=state.settings_number, settings=wanted))


def happens(controller, kind, peer):
    controller.raft.owner.on_event(NodeEvent(kind, {"peer": peer}))


# --- start and stop -----------------------------------------------------------------------------------


@pytest.mark.parametrize("me", ["db1", "w1"])
@in_virtual_time
async def test_every_part_with_a_loop_gets_a_task(build, me):
    controller = build(me, WITNESSED)
    parts = [*vars(controller.node).values(), *(controller.reconciler.watchers.values() if me == "db1" else ())]
    loops = [part.run for part in parts if inspect.iscoroutinefunction(getattr(part, "run", None))]
    elsewhere = controller.node._secrets_file.run, controller.node.certificates.run  # their `watch` starts them
    started = [*controller.tasks.values(), *elsewhere]
    assert len(loops) > 5
    assert [run for run in loops if run not in started] == []


@in_virtual_time
async def test_raft_runs_as_long_as_the_controller(start):
    db2 = await start("db2")
    assert db2.raft.is_running
    await db2.stop()
    assert not db2.raft.is_running


@in_virtual_time
async def test_a_controller_whose_log_is_gone_does_not_start_again(start):
    await (await start("db2")).stop()  # this Raft writes no log
    with pytest.raises(CorruptLogError):
        await start("db2")


@in_virtual_time
async def test_a_controller_waits_for_a_restore_and_then_makes_way_for_a_new_process(build, tmp_path, monkeypatch):
    (tmp_path / "state").mkdir()
    restore_mark.HOLD.save(tmp_path / "state", restore_mark.RestoreMark())
    monkeypatch.setattr(node, "sync_directory", (synced := []).append)
    db2 = build("db2")
    await db2.start(leader="db1")
    await db2.passes(1.0)
    assert not db2.node.superseded.is_set()
    (db2.directory / restore_mark.HOLD.name).unlink()
    await db2.passes(1.0)
    assert (db2.node.superseded.is_set(), synced, db2.raft.is_running) == (True, [db2.directory], False)


@in_virtual_time
async def test_it_makes_way_if_force_members_has_run_just_before_it_locked_the_log(build):
    db2 = build("db2")
    db2.raft.starting = lambda: incarnation.adopt(db2.directory, 2, "branch")
    await db2.start(leader="db1")
    assert (db2.node.superseded.is_set(), db2.node.started) == (True, False)


@in_virtual_time
async def test_an_excluded_primary_is_fenced_and_tries_patiently_to_change_its_log(start, monkeypatch):
    db1 = await start("db1")
    with mock.patch.object(incarnation, "adopt", side_effect=OSError(28, "full")) as adopt:
        db1.raft.owner.on_superseded(2, "branch")
        await db1.moment()
        assert db1.mysqld.seen.is_read_only
        await db1.passes(node.RETRY_SECONDS - 1)
    assert (adopt.call_count, db1.node.superseded.is_set()) == (1, False)
    await db1.passes(1.1)
    assert (incarnation.current(db1.directory), db1.node.superseded.is_set()) == (2, True)


@in_virtual_time
async def test_a_controller_that_leaves_tells_the_others_and_its_watchdog(start):
    db1 = await start("db1")
    db1.listen_as_watchdog()
    db1.node.leave()
    assert (db1.reported.leaving, db1.renewal().leaving) == (True, True)


# --- the confirmed state ------------------------------------------------------------------------------


@in_virtual_time
async def test_a_confirmed_state_is_acted_on_at_once_and_gives_raft_its_peers(build):
    db2 = build("db2")
    db2.raft.has_quorum = False
    await db2.start(leader="db1")
    members = STEADY.members | {"db4": a_member("db4", role=MemberRole.ASYNC)}
    db2.raft.load(replace(STEADY, members=members, member_changes=1))
    await db2.passes(3.0)
    assert ("db4" in db2.raft.peers, db2.reconciler.confirmed) == (False, False)
    assert await db2.probes_at_once(lambda: setattr(db2.raft, "has_quorum", True))
    assert ("db4" in db2.raft.peers, db2.reconciler.confirmed) == (True, True)


@in_virtual_time
async def test_a_witness_tends_its_log_once_the_state_is_confirmed(build):
    w1 = build("w1", WITNESSED)
    w1.raft.has_quorum = False
    await w1.start(leader="db1")
    w1.node.keeper._due.clear()
    w1.raft.has_quorum = True
    await w1.moment()
    assert w1.node.keeper._due.is_set()


@in_virtual_time
async def test_mysqld_starts_by_a_state_that_a_majority_has_just_confirmed(start):
    db2 = await start("db2")
    db2.raft.unapplied = FAILOVER
    assert (await db2.node._state_for_start(1.0)).phase is Phase.FAILOVER


# --- Raft's events ------------------------------------------------------------------------------------


@in_virtual_time
async def test_a_new_leader_gets_a_report_at_once(start):
    db2 = await start("db2")
    assert await db2.reports_at_once(lambda: db2.raft.elect("db3"))


@in_virtual_time
async def test_a_request_waits_for_an_election(start):
    db2 = await start("db2")
    db2.raft.elect("")
    asyncio.get_running_loop().call_later(1.0, db2.raft.elect, "db3")
    assert await db2.node.find_leader() == "db3"


@pytest.mark.parametrize("peer", ["db1", "db3"])
@in_virtual_time
async def test_a_lost_connection_ends_the_questions_and_only_the_primarys_causes_a_probe(start, peer):
    db2 = await start("db2")
    db2.answers_questions = False
    asking = asyncio.create_task(db2.node.questions.held_by(peer))
    assert await db2.probes_at_once(lambda: happens(db2, NodeEventKind.PEER_DISCONNECTED, peer)) is (peer == "db1")
    assert isinstance(asking.exception(), MySQLError)


@in_virtual_time
async def test_a_member_that_connects_no_longer_has_a_clock_that_is_far_off(start):
    db2 = await start("db2")
    db2.node._distant_clocks.far_off = {"db1": 1e6, "db3": 1e6}
    happens(db2, NodeEventKind.PEER_CONNECTED, "db3")
    assert db2.node.facts().far_clocks == {"db1": 1e6}


@in_virtual_time
async def test_a_side_connection_reaches_the_comparisons_of_a_data_member(start, monkeypatch):
    db2, side = await start("db2"), mock.Mock()
    monkeypatch.setattr(comparisons, "serve", serve := mock.AsyncMock())
    db2.raft.owner.on_side(side)
    await db2.moment()
    assert serve.await_args.args == (side,)


@in_virtual_time
async def test_a_side_connection_reaches_the_keeper_of_a_witness(build):
    w1, side = build("w1", WITNESSED), mock.Mock()
    w1.node.keeper._is_running = True
    w1.raft.owner.on_side(side)
    assert w1.node.keeper._arrivals.get_nowait() is side


# --- reports and the lease ----------------------------------------------------------------------------


@in_virtual_time
async def test_reports_leave_at_their_interval_and_carry_the_clocks(start):
    db1 = await start("db1")
    await db1.after_a_report()
    before = db1.reported.seq
    await db1.passes(4 * STEADY.settings.report_interval)
    assert db1.reported.seq == before + 4
    assert db1.node.facts().clocks.compared == 3


@in_virtual_time
async def test_a_replica_that_misses_the_primarys_reports_looks_at_its_mysqld_more_often(start):
    db2 = await start("db2")
    del db2.peers["db1"]
    await db2.passes(1.0)
    before = db2.mysqld.probes
    await db2.passes(4 * STEADY.settings.report_interval)
    assert db2.mysqld.probes >= before + 4


@in_virtual_time
async def test_a_new_lease_reaches_the_watchdog_and_opens_mysqld_at_once(build):
    db1 = build("db1", seen=CLOSED)
    db1.gets_leases = False
    await db1.start(leader="db2", seconds=3.0)
    db1.listen_as_watchdog()
    await db1.after_a_probe()
    assert db1.mysqld.did(do.EnableWrites) == []
    db1.gets_leases = True
    db1.raft.elect("db3")
    await db1.moment()
    assert db1.mysqld.did(do.EnableWrites)
    assert db1.renewal().seconds == pytest.approx(STEADY.settings.lease_ttl, abs=0.1)


# --- a new state, and news of mysqld ------------------------------------------------------------------


@in_virtual_time
async def test_a_shorter_timeout_reaches_raft_the_lease_the_watchdog_and_the_others(start):
    db1 = await start("db1", with_timeout(STEADY, 5.0))
    db1.listen_as_watchdog()
    db1.gets_leases, db1.raft.wants_snapshot = False, False
    shorter = with_timeout(db1.state, 1.0)
    shorter = applied(shorter, c.AdvanceTimers(serial=shorter.timers.serial))
    async with asyncio.get_running_loop().blocking(db1.reconciler._probing):
        assert await db1.reports_at_once(lambda: db1.raft.load(shorter))
    assert db1.reported.timers == shorter.timers.serial
    assert (db1.raft.times, db1.raft.wants_snapshot) == ((1.0, 0.1), True)
    assert 0 < db1.node.lease.left(now()) <= db1.renewal().seconds <= shorter.settings.lease_ttl
    assert db1.leader.view().listening_seconds < 0.1


@in_virtual_time
async def test_the_leader_fences_a_silent_primary_from_outside(start):
    db3 = await start("db3", leader="db3")
    await db3.node.commit(c.BeginFailover(based_on=db3.state.version, cause=c.Cause.HOST_SILENT))
    await db3.moment()
    assert Event.FENCE_FROM_OUTSIDE in db3.history


@in_virtual_time
async def test_a_new_state_and_news_of_mysqld_wake_the_limit_on_clone(start):
    db2 = await start("db2")
    due = db2.node._bandwidth._due
    due.clear()
    db2.raft.load(replace(STEADY, version=11))
    assert due.is_set()
    await db2.moment()
    due.clear()
    db2.mysqld.die()
    await db2.moment()
    assert (due.is_set(), db2.node._recovery._due.is_set()) == (True, True)


def lose_mysqld(controller):
    controller.mysqld.die()


def lose_the_role(controller):
    controller.raft.load(a_state(primary="db2", epoch=2, version=11))


@pytest.mark.parametrize("change", [lose_mysqld, lose_the_role])
@in_virtual_time
async def test_the_publisher_learns_at_once_that_this_member_is_no_longer_the_primary(start, monkeypatch, change):
    monkeypatch.setattr(publisher, "load_publishing", lambda _: Publishing(program="/never-run"))
    db1 = await start("db1")
    assert db1.node._publisher.facts()
    change(db1)
    if change is lose_mysqld:
        await db1.moment()
    assert db1.node._publisher._stamp is None


@in_virtual_time
async def test_a_short_time_without_writes_makes_the_hook_for_a_demotion_due(start):
    db1 = await start("db1", hooks={AFTER_DEMOTE: "/never-run"})
    db1.node.role_hooks.look()
    assert db1.node.facts().hooks.pending == ()
    seen = db1.mysqld.seen
    db1.mysqld.die()
    await db1.moment()
    assert db1.reported.mysql.state is MySQLState.DOWN
    db1.mysqld.seen = seen
    await db1.passes(1.0)
    assert db1.node.facts().hooks.pending == (AFTER_DEMOTE,)


@in_virtual_time
async def test_a_new_state_wakes_the_hooks(start):
    db1 = await start("db1", hooks={AFTER_DEMOTE: "/never-run"})
    db1.node.role_hooks._wake.clear()
    lose_the_role(db1)
    assert db1.node.role_hooks._wake.is_set()
