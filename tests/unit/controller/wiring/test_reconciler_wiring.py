"""What a probe, a report, an action and a new state set off in a running controller."""

from __future__ import annotations

import asyncio
import contextlib
import os
from unittest import mock

import pytest
from msgspec.structs import replace

from raftctl import waiting
from raftctl.cluster.events import Event
from raftctl.cluster.state import Engine, Phase
from raftctl.controller.coordination.messages import AskMember, Holdings
from raftctl.controller.mysqld import clone_watch, reconciler
from raftctl.controller.mysqld.executor import ActionExecutor
from raftctl.controller.mysqld_unit import pre_start_protocol
from raftctl.controller.vip.in_controller import VipWatch
from raftctl.controller.watchers.applications.former_writers import FormerWriters
from raftctl.controller.watchers.base import Watcher
from raftctl.controller.watchers.data import emptied, unsynced
from raftctl.controller.watchers.health import progress
from raftctl.controller.watchers.health.disk import DiskTest
from raftctl.controller.watchers.health.pulse import LOOK_SECONDS, PulseWatch
from raftctl.controller.watchers.replication.rehearsals import RehearsalWatch
from raftctl.errors import MySQLError
from raftctl.hosts.boot import boot_id
from raftctl.member_files import clone_mark, relaxed_mark
from raftctl.mysql.observe.files import ServerFiles
from raftctl.mysql.other_engines.recipient import Emptied
from raftctl.planner.local import actions as do
from raftctl.planner.local.memory import REPAIR_SECONDS
from raftctl.planner.local.pacing import STEADY_SECONDS
from raftctl.reports.facts import MySQLState, PathFailure
from tests.support.builders import member_facts
from tests.support.builders.leader_views import FAILOVER, STEADY, SWITCHOVER
from tests.support.builders.planner_builders import a_change, a_channel, a_replica, a_source, a_state, gtids
from tests.support.virtual_time import in_virtual_time

CLOSED = a_source(read_only=True, super_read_only=True)
PROMOTING = a_change(Phase.PROMOTING, primary="db1", previous_primary="db2")


def is_woken(part):
    return part._due.is_set()


def hanging(executor):
    return asyncio.get_running_loop().blocking(executor)


# --- probes -------------------------------------------------------------------------------------------


@in_virtual_time
async def test_a_healthy_replica_is_probed_at_the_steady_pace_and_left_alone(start):
    db2 = await start("db2")
    await db2.after_a_probe()
    before, db2.mysqld.done = db2.mysqld.probes, []
    await db2.passes(4 * STEADY_SECONDS)
    assert (db2.mysqld.probes - before, db2.mysqld.done) == (4, [])
    assert db2.reported.mysql.state is MySQLState.REPLICA


@in_virtual_time
async def test_the_death_of_mysqld_is_reported_at_once(start):
    db2 = await start("db2")
    await db2.after_a_probe()
    db2.mysqld.die()
    await db2.moment()
    assert db2.reported.mysql.state is MySQLState.DOWN


@in_virtual_time
async def test_a_replica_gives_way_to_the_first_clients_of_a_new_primary(start):
    db3 = await start("db3", PROMOTING)
    assert not await db3.probes_at_once(db3.reconciler.poke)
    before = db3.mysqld.probes
    await db3.passes(reconciler.GIVE_WAY_SECONDS)
    assert db3.mysqld.probes == before + 1


@in_virtual_time
async def test_a_probe_of_the_previous_process_does_not_void_the_notice_of_a_read_only_start(start):
    db1 = await start("db1")

    def restarts():
        db1.mysqld.seen = MySQLState.UNRESPONSIVE
        db1.reconciler.mysqld_starts(read_only=True)

    db1.mysqld.after_next_look = restarts
    await db1.after_a_probe()
    assert not db1.reconciler.may_be_writable


@in_virtual_time
async def test_a_start_of_mysqld_is_looked_at_at_once(start):
    db2 = await start("db2")
    assert await db2.probes_at_once(lambda: db2.reconciler.mysqld_starts(read_only=True))


@in_virtual_time
async def test_only_a_slow_probe_has_the_pulse_taken(start):
    db2 = await start("db2")
    assert not is_woken(db2.reconciler.watcher(PulseWatch))
    async with hanging(db2.reconciler._probing):
        await db2.passes(STEADY_SECONDS + LOOK_SECONDS)
    assert is_woken(db2.reconciler.watcher(PulseWatch))


@in_virtual_time
async def test_the_report_names_the_source_whose_address_the_channel_has(start):
    db2 = await start("db2")
    db2.node._addresses.of("db1").proven = "127.0.0.2"
    db2.mysqld.change(channel=a_channel(source="127.0.0.2"))
    await db2.passes(1.0)
    channel = db2.reported.observation.channel
    assert (channel.source_host, channel.source_ip) == ("db1", "127.0.0.2")


@in_virtual_time
async def test_each_watcher_adds_its_facts_and_learns_of_probes_and_reports(start, monkeypatch):
    class Curious(Watcher):
        what, heard_of, found = "watching everything", frozenset(), None

        def add_facts(self, known, _probe):
            return replace(known, disk_full="/data")

        def decided(self):
            self.found = self._report.mysql.state

        def heard(self, report):
            self.heard_of |= {report.member}

    monkeypatch.setattr(reconciler, "WATCHERS", (*reconciler.WATCHERS, Curious))
    db2 = await start("db2")
    watcher = db2.reconciler.watcher(Curious)
    assert (watcher.found, watcher.heard_of) == (MySQLState.REPLICA, {"db1", "db3"})
    assert db2.reported.mysql.disk_full == "/data"


@in_virtual_time
async def test_the_files_of_a_new_mysqld_are_saved_at_once_and_synced_later(start, monkeypatch):
    db2, later = await start("db2"), []
    monkeypatch.setattr(DiskTest, "check", lambda *_, **__: 0.0)
    monkeypatch.setattr(waiting, "in_background", later.append)
    files = ServerFiles(str(db2.directory), str(db2.directory / "binlog.index"), str(db2.directory / "ibdata1"), 0)
    db2.reconciler.observer.files, db2.mysqld.session = files, 2
    await db2.after_a_probe()
    assert pre_start_protocol.remembered(db2.directory) == files
    with mock.patch.object(os, "fsync") as fsync:
        later.pop()()
    assert fsync.called


@in_virtual_time
async def test_a_mysqld_that_has_gone_backwards_is_in_the_history(start):
    db2 = await start("db2")
    db2.mysqld.change(gtid_executed=gtids("A:1-60"))
    await db2.after_a_probe()
    assert Event.WENT_BACKWARDS in db2.history


@in_virtual_time
async def test_a_new_session_voids_a_notice_that_this_process_has_never_read(start):
    db2 = await start("db2")
    pre_start_protocol.leave_notice(db2.directory)
    db2.mysqld.session = 2
    await db2.after_a_probe()
    assert not (db2.directory / pre_start_protocol.NOTICE).exists()


# --- the others' reports ------------------------------------------------------------------------------


@pytest.mark.parametrize("sync_set", [("db1", "db2", "db3"), ("db1", "db3")], ids=["inside", "outside"])
@in_virtual_time
async def test_a_write_that_has_not_arrived_counts_as_lag(start, sync_set):
    db2 = await start("db2", a_state(sync_set=sync_set))
    db2.peers["db1"] = {"seen": a_source(executed="A:1-101")}
    await db2.passes(4.0)
    assert db2.reported.mysql.lag_seconds == pytest.approx(3.5, abs=0.6)


@in_virtual_time
async def test_the_primarys_reports_correct_the_lag_that_a_wrong_clock_gives(start):
    db2 = await start("db2")
    db2.peers["db1"] = {"seen": a_source(executed="A:1-101")}
    db2.mysqld.change(gtid_received=gtids("A:1-101"), channel=a_channel(apply_lag_seconds=3600.0))
    await db2.passes(2.0)
    assert db2.reported.observation.apply_lag_seconds == pytest.approx(2.0, abs=1.0)


@in_virtual_time
async def test_a_replica_that_stands_by_looks_at_each_report_of_the_primary(start):
    db2 = await start("db2")
    assert not await db2.probes_at_once(lambda: db2.hears("db1"))

    def hears_while_it_stands_by():
        db2.reconciler.memory.stands_by = True
        db2.hears("db1")

    assert await db2.probes_at_once(hears_while_it_stands_by)


# --- the others' questions ----------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("locked", "commit_error", "tells"),
    [((), None, True), (("db2",), None, False), ((), MySQLError("timeout"), False)],
    ids=["open", "account locked", "cannot commit"],
)
@in_virtual_time
async def test_a_groups_primary_tells_its_transactions_only_to_a_member_that_could_join(
    build, monkeypatch, locked, commit_error, tells
):
    monkeypatch.setattr(reconciler, "prove_commit", mock.Mock(side_effect=commit_error))
    db1 = build("db1", a_state(engine=Engine.GROUP))
    db1.mysqld.seen = seen = member_facts.healthy_group()["db1"].report.observation
    await db1.raft.start()
    db1.reconciler.memory.proofs = replace(db1.reconciler.memory.proofs, locked=locked)
    answer = await db1.node.questions.serve("db2", AskMember(1, Holdings()))
    assert (answer.done, answer.held == seen.gtid_executed) == (tells, tells)


# --- actions ------------------------------------------------------------------------------------------


@in_virtual_time
async def test_a_new_primary_opens_takes_the_address_and_records_its_first_write(build, monkeypatch):
    monkeypatch.setattr(progress, "connect", lambda *_, **__: contextlib.nullcontext())
    monkeypatch.setattr(progress, "wait_applied", lambda *_, **__: True)
    db1 = build("db1", PROMOTING, seen=CLOSED)
    db1.gets_leases = False
    await db1.start(leader="db2")
    db1.reconciler.watcher(VipWatch)._due.clear()
    db1.gets_leases = True
    await db1.passes(1.0)
    assert len(db1.mysqld.did(do.EnableWrites)) == 1
    assert db1.reconciler.takes_clients
    assert is_woken(db1.reconciler.watcher(VipWatch))
    assert db1.history == [Event.OPENED, Event.FIRST_WRITE]


@in_virtual_time
async def test_a_mysqld_that_is_being_opened_counts_as_writable(build):
    db1 = build("db1", seen=CLOSED)
    db1.gets_leases = False
    await db1.start(leader="db2")
    assert not db1.reconciler.may_be_writable
    async with hanging(db1.reconciler._acting):
        db1.gets_leases = True
        db1.plans(do.EnableWrites(1), times=100)
        await db1.passes(1.0)
        assert db1.reconciler.may_be_writable


@in_virtual_time
async def test_a_failed_action_is_reported(start):
    db2 = await start("db2")
    db2.mysqld.errors[do.StartApplier] = MySQLError("error 1872")
    db2.plans(do.StartApplier(), times=2)
    await db2.passes(1.0)
    assert "error 1872" in db2.reported.mysql.error


@in_virtual_time
async def test_a_replica_has_rejoined_once_it_hears_its_new_source(start):
    db2 = await start("db2")
    db2.plans(do.PointTo("db1"))
    await db2.passes(1.0)
    assert db2.history == []
    db2.mysqld.change(channel=a_channel(heard_seconds=0.1))
    await db2.passes(1.0)
    assert db2.history == [Event.REJOINED]


@in_virtual_time
async def test_a_relay_log_is_discarded_with_the_primarys_word_and_the_kept_copy_is_listed(start, monkeypatch):
    db2, discarded = await start("db2"), []
    monkeypatch.setattr(ActionExecutor, "discard_relay_log", lambda _, held, _keeper: discarded.append(held))
    db2.reconciler.keeper._due.clear()
    db2.plans(do.DiscardRelayLog())
    await db2.moment()
    assert discarded == [gtids("A:1-100")]
    assert is_woken(db2.reconciler.keeper)


@in_virtual_time
async def test_a_kill_that_takes_mysqld_out_of_its_group_is_in_the_history(start):
    db2 = await start("db2")
    db2.plans(do.LeaveGroup(kill=True))
    await db2.moment()
    assert db2.history == [Event.MYSQLD_KILLED]


@in_virtual_time
async def test_a_needless_repair_is_not_considered_again_at_each_probe(start, monkeypatch):
    db1 = await start("db1")
    monkeypatch.setattr(RehearsalWatch, "is_outdated", is_outdated := mock.AsyncMock(return_value=True))
    db1.peers["db2"] = {"failed_paths": {"db1": PathFailure(1045, "access denied")}}
    await db1.passes(REPAIR_SECONDS - 1)
    assert (is_outdated.await_count, db1.mysqld.did(do.RepairAccounts)) == (1, [])


@in_virtual_time
async def test_the_old_primary_stops_its_writes_only_after_the_drain_and_does_not_spin_meanwhile(start):
    db1 = await start("db1")
    db1.raft.load(replace(SWITCHOVER, version=11))
    before = db1.mysqld.probes
    await db1.passes(0.5)
    assert db1.mysqld.probes - before <= 5
    assert db1.mysqld.did(do.StopWriting) == []
    db1.reconciler.step.drain.ended()
    await db1.passes(0.3)
    assert db1.mysqld.did(do.StopWriting)


@in_virtual_time
async def test_new_passwords_reach_the_accounts_at_once_but_after_the_running_action(start):
    db1 = await start("db1")
    await db1.after_a_probe()
    db1.mysqld.done.clear()
    async with hanging(db1.reconciler._acting):
        db1.reconciler.passwords_changed()
        await db1.moment()
        assert db1.reconciler.memory.proofs.accounts is not None
    await db1.moment()
    assert db1.mysqld.did(do.KeepAccounts)


# --- rebuilds -----------------------------------------------------------------------------------------


@in_virtual_time
async def test_a_refused_rebuild_is_reported_at_once(start, monkeypatch):
    db2 = await start("db2")
    monkeypatch.setattr(ActionExecutor, "check_clone", mock.Mock(side_effect=MySQLError("error 3870")))
    async with hanging(db2.reconciler._acting):
        db2.plans(do.Rebuild("db1", "it has diverged"), times=1000)
        await db2.passes(3.0)
        await db2.after_a_probe()
        assert db2.reported.mysql.state is MySQLState.REBUILDING
    await db2.moment()
    assert "error 3870" in db2.reported.mysql.error


@in_virtual_time
async def test_the_marks_of_a_clone_are_on_disk_before_its_statement(start):
    db2 = await start("db2")
    db2.reconciler._executor._cloning("2030-01-01")
    assert clone_mark.load(db2.directory).before == emptied.FILE.load(db2.directory).before == "2030-01-01"


@in_virtual_time
async def test_a_copy_loses_its_donors_channel_and_gets_its_exec_mode_back_before_each_look(build, monkeypatch):
    db2, undone = build("db2"), []
    db2.reconciler._clone_watch._save(clone_mark.CloneMark("db3", before="", replica_epoch=1))
    db2.reconciler.watcher(emptied.EmptiedWatch).tables.record = emptied.Record(Emptied(exec_mode="STRICT"))
    monkeypatch.setattr(clone_watch, "clone_progress", lambda _: mock.Mock(state="Completed", began="2030-01-01"))
    monkeypatch.setattr(clone_watch, "forget_copied_channel", lambda *_, **__: undone.append("channel"))
    monkeypatch.setattr(emptied.recipient, "set_exec_mode", lambda _, mode: undone.append(mode))
    db2.reconciler.observer.prepare(mock.Mock())
    assert undone == ["channel", "STRICT"]


# --- fencing ------------------------------------------------------------------------------------------


@in_virtual_time
async def test_a_primary_is_fenced_when_its_lease_ends_even_while_a_probe_hangs(start):
    db1 = await start("db1")
    assert db1.mysqld.is_ready_for_fencing
    await db1.passes(STEADY.settings.lease_ttl)
    async with hanging(db1.reconciler._probing):
        db1.gets_leases = False
        await db1.passes(STEADY.settings.lease_ttl - 1)
        assert db1.mysqld.fencings == 0
        await db1.passes(1.1)
        assert db1.mysqld.seen.is_read_only


@in_virtual_time
async def test_the_old_primary_is_fenced_when_a_failover_begins_even_while_a_probe_hangs(start):
    db1 = await start("db1")
    async with hanging(db1.reconciler._probing):
        db1.raft.load(replace(FAILOVER, version=11))
        await db1.moment()
        assert db1.mysqld.seen.is_read_only


@in_virtual_time
async def test_the_result_of_a_fencing_is_looked_at_at_once(start):
    db2 = await start("db2")
    assert await db2.probes_at_once(lambda: db2.reconciler._fencer.fence("a test"))


@in_virtual_time
async def test_a_failed_fencing_is_reported_until_one_succeeds(start):
    db2 = await start("db2")
    db2.mysqld.fencing_error = "errno 5"
    db2.plans(do.Fence("a test"), times=1000)
    await db2.passes(1.6)
    assert "errno 5" in db2.reported.mysql.error
    db2.mysqld.fencing_error = ""
    await db2.passes(2.0)
    assert db2.reconciler.memory.failure == ""


@in_virtual_time
async def test_a_fencing_that_changes_nothing_backs_off(start):
    db2 = await start("db2")
    db2.plans(do.Fence("a test"), times=100)
    await db2.passes(1.0)
    assert 1 <= db2.mysqld.fencings < 10


@in_virtual_time
async def test_a_join_that_would_outlast_a_groups_failover_ends_with_a_kill(build):
    db2 = build("db2", a_state(engine=Engine.GROUP), seen=a_replica(channel=None))
    await db2.raft.start()
    db2.reconciler.step.begins(mock.Mock(do.JoinGroup), 0.0)
    db2.raft.load(replace(FAILOVER, engine=Engine.GROUP, version=11))
    await asyncio.sleep(0.01)
    assert db2.mysqld.kills == 1


@in_virtual_time
async def test_a_promoted_member_asks_for_its_lease_at_once_even_while_a_probe_hangs(start):
    db1 = await start("db1", replace(FAILOVER, previous_primary="db2"), seen=CLOSED)
    async with hanging(db1.reconciler._probing):
        assert await db1.reports_at_once(lambda: db1.raft.load(replace(PROMOTING, version=11)))


# --- the controller's stop ----------------------------------------------------------------------------


@in_virtual_time
async def test_a_controller_that_stops_lets_mysqld_sync_its_commits_again(start):
    db2 = await start("db2")
    db2.reconciler._relaxed._mark = relaxed_mark.Relaxed(donor="", boot=boot_id())
    db2.node.leave()
    await db2.stop()
    assert db2.mysqld.did(do.ResumeFsyncs)


@in_virtual_time
async def test_a_controller_that_stops_looks_for_former_writers_once_more(start):
    db2 = await start("db2")
    with mock.patch.object(db2.reconciler.watcher(FormerWriters), "leave") as leave:
        db2.node.leave()
        await db2.stop()
    leave.assert_awaited_once()


@in_virtual_time
async def test_it_syncs_the_relay_log_of_a_mysqld_that_has_stopped_before_it(build, tmp_path):
    (tmp_path / "state").mkdir()
    (tmp_path / "relay.index").write_text("")
    unsynced.FILE.save(tmp_path / "state", unsynced.UnsyncedMark(boot_id(), str(tmp_path), "relay.index"))
    db2 = build("db2")
    db2.mysqld.die()
    await db2.start(leader="db1")
    assert unsynced.FILE.load(db2.directory) is not None
    db2.node.leave()
    await db2.stop()
    assert unsynced.FILE.load(db2.directory) is None
