"""A rebuild that meets a full disk, a refusal or a change of primary loses nothing, and says why (rule R15)."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import json
import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

import pytest
from msgspec.structs import replace

from raftctl.cluster.events import Event
from raftctl.cluster.state import Engine, MemberRole
from raftctl.controller import kept_files
from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.coordination.history import History
from raftctl.controller.kept_files import REQUEST, KeptCopy, Request
from raftctl.controller.mysqld import clone_watch
from raftctl.controller.mysqld import executor as executing
from raftctl.controller.mysqld import rebuilder as rebuilding
from raftctl.controller.mysqld.clone_watch import BLOCKED_SECONDS, ClonedData, CloneWatch
from raftctl.controller.mysqld.rebuild_pauses import RETRY_SECONDS, RETRY_SECONDS_MAX
from raftctl.controller.mysqld.rebuilder import STALL_STEP_SECONDS, Rebuilder
from raftctl.controller.watchers.data import kept_data
from raftctl.controller.watchers.data.kept_data import KeptDataWatch
from raftctl.errors import HostError, MySQLError
from raftctl.hosts.held_process import StillExiting
from raftctl.member_files import clone_mark
from raftctl.mysql.binlog.saved import last_removed
from raftctl.mysql.connection.errors import ConnectionLost, NotVerified, StatementTimeout
from raftctl.mysql.data_directory import PERSISTED_FILE, change_persisted
from raftctl.mysql.erasing import NOTHING, clear
from raftctl.mysql.observe.files import ServerFiles
from raftctl.mysql.replication import clone
from raftctl.mysql.replication.clone import DROP_DATA, AfterClone, CloneProgress
from raftctl.mysql.replication.replica import Source
from raftctl.planner.evidence.high_water import Held
from raftctl.planner.local import actions as do
from raftctl.planner.local.circumstances import ProbeResult
from raftctl.planner.primary.lease import Lease
from raftctl.planner.semi_sync.sync_set import GONE_SECONDS
from raftctl.reports.facts import Fitness, MySQLState
from raftctl.reports.observation import OtherChannel, ReplicationOptions
from raftctl.secret import Secret
from raftctl.waiting import ANSWER_SECONDS
from tests.support.builders.planner_builders import UUIDS, a_replica, a_report, a_state, gtids
from tests.unit.controller.test_executor import a_new_controller
from tests.unit.controller.test_fencing_retries import reconciler_of
from tests.unit.controller.test_rebuilder import Executor

FULL = OSError(errno.ENOSPC, "No space left on device")
ACTION = do.Rebuild("db1", "test")
COPYING = CloneProgress("In Progress", "FILE COPY", 3 << 30, 12 << 30, began="now", dropped_tables=200)


def failing(error):
    return mock.Mock(side_effect=error)


@pytest.fixture
def rebuilder(tmp_path):
    """Its member has nothing that the donor lacks, and its data are kept."""
    context = mock.Mock(me="db2", log=SimpleNamespace(state=a_state()), reports=dict)
    context.clock.return_value, context.held_by = 0.0, mock.AsyncMock(return_value=gtids("A:1-200,B:1-3"))
    with ThreadPoolExecutor(2) as threads:
        yield Rebuilder(
            context=context,
            keeper=mock.Mock(
                covered=lambda _: NOTHING,
                was_written=lambda: False,
                **{"clone_needs_room.return_value.removal": "rm -r kept"},
            ),
            high_water=Held,
            clone_watch=CloneWatch(tmp_path),
            executor=Executor(saved="", left=""),
            acting=threads,
            killing=threads,
            kill=mock.Mock(),
            verdict=lambda *_: None,
            ended=mock.Mock(),
        )


async def attempt(rebuilder):
    """Return the attempt's error, "" if it has none."""
    assert rebuilder.begin(ACTION)
    await asyncio.wait_for(rebuilder._task, 30)
    return rebuilder.ended.call_args.args[0]


async def test_no_clone_begins_unless_its_mark_is_on_disk(rebuilder, tmp_path, monkeypatch):
    clone_mark.save(tmp_path, clone_mark.CloneMark("db1"))
    monkeypatch.setattr(clone_mark, "save", failing(FULL))
    assert not rebuilder.begin(ACTION)
    assert (rebuilder.running, rebuilder.executor.cloned) == (False, False)
    assert "No space left" in rebuilder.ended.call_args.args[0]


async def test_a_clone_that_lacks_room_gets_that_of_the_precautionary_copies(rebuilder):
    rebuilder.executor.rebuild = failing(MySQLError("not enough space", code=rebuilding._NO_ROOM))
    assert await attempt(rebuilder)
    assert (rebuilder.keeper.clone_needs_room.call_count, rebuilder.kill.call_count) == (1, 0)


@pytest.mark.parametrize("is_freed", [True, False])
async def test_a_refusal_that_frees_room_neither_delays_nor_cancels_the_rebuild(rebuilder, is_freed):
    rebuilder.context.log.state = a_state(rebuilds={"db2": "uuid"}, accepted_rebuilds=("db2",))
    rebuilder.context.ask_leader = mock.AsyncMock()
    rebuilder.executor.rebuild = failing(MySQLError("not enough space", code=rebuilding._NO_ROOM))
    rebuilder.keeper.clone_needs_room.return_value = SimpleNamespace(is_freed=is_freed, removal="")
    for _ in range(rebuilding.REFUSALS_MAX):
        rebuilder.context.clock.return_value += RETRY_SECONDS_MAX
        await attempt(rebuilder)
    is_due = rebuilder.clone_watch.pauses.is_due(rebuilder.context.clock() + RETRY_SECONDS, writes_wait=False)
    assert (is_due, rebuilder.context.ask_leader.called) == (is_freed, not is_freed)


@pytest.mark.parametrize("rebuilds", [{"db2": "uuid"}, {}], ids=["by the leader", "by itself"])
@pytest.mark.parametrize(("sync_set", "erases"), [(("db1", "db3"), False), (("db1",), True)])
async def test_an_errant_replica_without_room_for_a_copy_is_erased_only_if_writes_wait(
    rebuilder, rebuilds, sync_set, erases
):
    rebuilder.context.log.state = a_state(rebuilds=rebuilds, sync_set=sync_set)
    rebuilder.context.held_by.return_value = gtids("A:1-200")
    rebuilder.executor.executed = lambda: (gtids("A:1-100,B:1"), NOTHING)
    rebuilder.executor.saved = rebuilder.errant = lambda: gtids("B:1")
    rebuilder.keeper.covered, rebuilder.keeper.request = lambda _: None, failing(FULL)
    await attempt(rebuilder)
    assert rebuilder.executor.cloned == erases


@pytest.mark.parametrize(
    ("state", "erases"),
    [(a_state(engine=Engine.GROUP), False), (a_state(), False), (a_state(previous_primary="db2"), True)],
    ids=["group", "replica", "unacknowledged writes of a former primary"],
)
async def test_a_members_own_uuid_proves_a_write_unless_it_was_the_primary(rebuilder, state, erases):
    report = SimpleNamespace(observation=a_replica(server_uuid=UUIDS["B"]), mysql=None, fitness=Fitness(), differs=None)
    rebuilder.context.log.state, rebuilder.context.reports = state, lambda: {"db2": report}
    rebuilder.context.held_by.return_value = gtids("A:1-200")
    rebuilder.executor.saved = lambda: gtids("B:1-3")
    rebuilder.keeper.covered, rebuilder.keeper.request = lambda _: None, failing(FULL)
    failure = await attempt(rebuilder)
    assert (rebuilder.executor.cloned, "`raftctl member rebuild db2`" in failure) == (erases, not erases)


async def test_rows_that_the_primary_lacks_are_kept_for_good_or_not_erased(rebuilder):
    report = SimpleNamespace(observation=None, mysql=None, fitness=Fitness(surplus=("shop.legacy",)), differs=None)
    rebuilder.context.reports, rebuilder.keeper.request = lambda: {"db2": report}, failing(FULL)
    failure = await attempt(rebuilder)
    is_precaution = rebuilder.keeper.request.call_args.kwargs["is_precaution"]
    assert (rebuilder.executor.cloned, "shop.legacy" in failure, is_precaution) == (False, True, False)


@pytest.mark.parametrize("was_written", [True, False])
async def test_a_write_whose_gtid_was_mended_still_makes_the_copy_needed(rebuilder, was_written):
    rebuilder.keeper.covered, rebuilder.keeper.request = lambda _: None, failing(FULL)
    rebuilder.keeper.was_written = lambda: was_written
    await attempt(rebuilder)
    assert (rebuilder.executor.cloned, rebuilder.keeper.request.call_args.kwargs["is_needed"]) == (
        not was_written,
        was_written,
    )


@pytest.mark.parametrize(("sync_set", "erases"), [(("db1", "db3"), False), (("db1",), True)])
async def test_a_backlog_that_cannot_be_kept_is_erased_only_if_writes_wait(rebuilder, sync_set, erases):
    rebuilder.context.log.state, rebuilder.keep_backlogs = a_state(sync_set=sync_set), mock.AsyncMock(side_effect=FULL)
    await attempt(rebuilder)
    assert rebuilder.executor.cloned == erases


@pytest.mark.parametrize(
    ("seconds", "is_heard", "role", "erases"),
    [
        (GONE_SECONDS, True, MemberRole.DATA, True),
        (GONE_SECONDS - 1, True, MemberRole.DATA, False),
        (GONE_SECONDS, False, MemberRole.DATA, False),
        (GONE_SECONDS, True, MemberRole.ASYNC, False),
    ],
)
@pytest.mark.parametrize("lacks_room", ["the copy", "the CLONE"])
async def test_writes_also_wait_if_the_other_replica_is_dead(rebuilder, lacks_room, seconds, is_heard, role, erases):
    state, context = a_state(sync_set=("db1", "db3")), rebuilder.context
    context.log.state = replace(state, members=state.members | {"db2": replace(state.members["db2"], role=role)})
    report = a_report("db1", state=state)
    report = replace(report, mysql=replace(report.mysql, commits_wait_seconds=seconds))
    context.reports, context.hears = lambda: {"db1": report}, lambda _: is_heard
    if lacks_room == "the copy":
        rebuilder.keeper.covered, rebuilder.keeper.request = lambda _: None, failing(FULL)
        rebuilder.keeper.was_written = lambda: True
        await attempt(rebuilder)
        assert rebuilder.executor.cloned == erases
    else:
        rebuilder.executor.rebuild = failing(MySQLError("not enough space", code=rebuilding._NO_ROOM))
        await attempt(rebuilder)
        rebuilder.keeper.clone_needs_room.assert_called_once_with(erases)


SHOP = OtherChannel("shop", "shop.example:3306", runs=False)


@pytest.mark.parametrize(
    ("changes", "own", "donors", "erases", "told"),
    [
        ({}, SHOP, (), False, False),
        ({"rebuilds": {"db2": "uuid"}}, SHOP, (), False, False),
        ({"rebuilds": {"db2": "uuid"}, "accepted_rebuilds": ("db2",)}, SHOP, (), True, True),
        ({"sync_set": ("db1",)}, SHOP, (), True, True),
        ({}, SHOP, (replace(SHOP, runs=True),), True, False),
        ({}, SHOP, (replace(SHOP, source="other.example:3306"),), False, False),
        ({}, replace(SHOP, runs=True), (SHOP,), False, False),
    ],
    ids=["by itself", "by the leader", "accepted", "writes wait", "also on the donor", "another source", "in use"],
)
async def test_a_dbas_channel_is_not_deleted_unasked(rebuilder, changes, own, donors, erases, told):
    state = rebuilder.context.log.state = a_state(**{"sync_set": ("db1", "db3")} | changes)
    rebuilder.context.reports = lambda: {
        name: a_report(name, state=state, seen=a_replica(by_hand=ReplicationOptions(channels=channels)))
        for name, channels in (("db1", donors), ("db2", (own,)))
    }
    failure = await attempt(rebuilder)
    assert (rebuilder.executor.cloned, repr(own.name) in failure) == (erases, not erases)
    entries = [call.args for call in rebuilder.context.history.add.call_args_list]
    assert [own.source in why for kind, why in entries if kind is Event.DATA_NOT_KEPT] == [True] * told


async def test_a_dbas_channel_does_not_hold_up_the_repair_of_a_half_copied_server(rebuilder, tmp_path):
    clone_mark.save(tmp_path, clone_mark.CloneMark("db1"))
    state = rebuilder.context.log.state = a_state(sync_set=("db1", "db3"))
    seen = a_replica(by_hand=ReplicationOptions(channels=(SHOP,)))
    rebuilder.context.reports = lambda: {"db2": a_report("db2", state=state, seen=seen)}
    assert (await attempt(rebuilder), rebuilder.executor.cloned) == ("", True)


async def test_a_server_whose_applier_cannot_be_stopped_is_restarted(rebuilder):
    rebuilder.executor.rebuild = failing(NotVerified("cannot stop replication"))
    assert await attempt(rebuilder)
    assert (rebuilder.keeper.clone_needs_room.call_count, rebuilder.kill.call_count) == (0, 1)


@pytest.mark.parametrize("has_begun", [True, False])
async def test_a_clone_that_copies_outlives_the_deadline_of_its_statement(rebuilder, has_begun):
    def clone_for_long(*_):
        rebuilder.clone_watch.sending("")
        rebuilder.clone_watch.is_futile("db1", COPYING if has_begun else None, 0.0)
        raise StatementTimeout("no answer before the deadline")

    rebuilder.executor.rebuild = clone_for_long
    assert (not await attempt(rebuilder), rebuilder.running) == (has_begun, has_begun)


async def test_the_wait_for_a_near_donor_ends_with_the_epoch(rebuilder, monkeypatch):
    def none_is_ready(*_):
        rebuilder.context.log.state = a_state(epoch=a_state().epoch + 1)
        return ""

    monkeypatch.setattr(rebuilding, "neighbours", lambda *_: ["db3"])
    monkeypatch.setattr(rebuilding, "near_donor", none_is_ready)
    assert await attempt(rebuilder)
    assert not rebuilder.executor.cloned


@pytest.mark.parametrize(("mysql", "is_refused"), [(MySQLState.REPLICA, True), (MySQLState.JOINING, False)])
async def test_a_member_that_replicates_refuses_a_rebuild_whose_check_hangs(rebuilder, monkeypatch, mysql, is_refused):
    assert rebuilding.MISMATCH_SECONDS < ANSWER_SECONDS, "the leader must still be waiting"
    monkeypatch.setattr(rebuilding, "MISMATCH_SECONDS", 0.01)
    may_end = threading.Event()
    rebuilder.executor.check_clone = lambda _: may_end.wait(30)
    rebuilder.context.reports = lambda: {"db2": a_report("db2", state=a_state(), mysql=mysql)}
    why = await rebuilder.mismatch()
    may_end.set()
    assert bool(why) == is_refused


async def test_a_change_of_primary_kills_no_mysqld_whose_clone_is_only_being_checked(rebuilder):
    may_end, rebuilder.kill = threading.Event(), mock.Mock()
    rebuilder.executor.check_clone = lambda _: may_end.wait(30)
    attempting = asyncio.create_task(attempt(rebuilder))
    await asyncio.sleep(0)
    await rebuilder.watch(ProbeResult(1), None, a_state(primary="db3"), confirmed=True)
    may_end.set()
    assert "db3" in await attempting
    assert (rebuilder.kill.called, rebuilder.executor.cloned) == (False, False)


async def test_a_near_donor_gets_another_chance_once_the_member_has_replicated(rebuilder):
    state, rebuilder._tried_neighbour = a_state(), True
    await rebuilder.watch(ProbeResult(1), None, state, confirmed=True)
    assert rebuilder._tried_neighbour
    rebuilder.context.reports = lambda: {"db2": a_report("db2", state=state)}
    await rebuilder.watch(ProbeResult(1), None, state, confirmed=True)
    assert not rebuilder._tried_neighbour


@pytest.mark.parametrize(("error", "withdrawn"), [(StillExiting("it is slow"), 0), (HostError("not permitted"), 1)])
async def test_the_request_for_a_copy_stays_only_if_mysqld_will_restart(rebuilder, error, withdrawn):
    rebuilder.keeper.covered, rebuilder.kill = lambda _: None, failing(error)
    assert bool(await attempt(rebuilder)) == bool(withdrawn)
    assert (rebuilder.keeper.withdraw.call_count, rebuilder.executor.cloned) == (withdrawn, False)


async def test_the_note_tells_the_progress_and_what_blocks_it(rebuilder, monkeypatch):
    monkeypatch.setattr(rebuilding, "connect", failing(MySQLError("too many connections")))
    rebuilder.clone_watch.begin(donor="db1", why="test", now=0.0)
    rebuilder.clone_watch.sending("")
    rebuilder.context.clock.return_value = max(BLOCKED_SECONDS, STALL_STEP_SECONDS)
    await rebuilder.watch(ProbeResult(1), None, a_state(), confirmed=True)
    note = rebuilder.note(COPYING)
    assert [part for part in ("200 tables", "25 %", "3 GiB", "too many connections") if part not in note] == []


@pytest.mark.parametrize("is_removed", [True, False])
def test_a_copy_that_keeps_its_donors_channels_never_counts(tmp_path, monkeypatch, is_removed):
    done = CloneProgress("Completed", "RECOVERY", 1, 1, began="now")
    conn = mock.Mock() if is_removed else mock.Mock(execute=failing(MySQLError("the channel runs")))
    monkeypatch.setattr(clone_watch, "clone_progress", lambda _: done)
    clone_mark.save(tmp_path, clone_mark.CloneMark("db1", before="earlier", starts=1))
    watch = CloneWatch(tmp_path)
    with contextlib.nullcontext() if is_removed else pytest.raises(MySQLError):
        watch.clean_copy(conn, has_sources=True)
    assert conn.execute.call_args.args[0] == "RESET REPLICA ALL"
    assert watch.state(done, sound=True) is (ClonedData.COMPLETE if is_removed else ClonedData.INCOMPLETE)


# --- the statement ---


def cloned_from(host, conn):
    donor = Source(host=host, port=3306, user="repl", password=Secret("pw"), authority="")
    return clone.clone_from(conn, donor, clear(NOTHING), timeout=1.0)


def test_a_donor_that_mysql_cannot_name_is_refused_before_anything_stops():
    conn = mock.Mock()
    with pytest.raises(MySQLError):
        cloned_from("2001:db8::1", conn)
    assert conn.mock_calls == []


def test_no_clone_is_sent_beside_an_applier_that_does_not_stop(monkeypatch):
    monkeypatch.setattr(clone, "end_replication", failing(MySQLError("a backup lock is held")))
    monkeypatch.setattr(clone, "erase", erase := mock.Mock())
    with pytest.raises(NotVerified):
        cloned_from("db1", mock.Mock())
    erase.assert_not_called()


@pytest.mark.parametrize(
    ("error", "after"),
    [(ConnectionLost("gone"), AfterClone.RESTARTS), (MySQLError("", code=3707), AfterClone.MUST_BE_STARTED)],
)
def test_the_end_of_mysqld_after_a_clone_is_no_failure(monkeypatch, error, after):
    for name, played in (
        ("end_replication", mock.Mock()),
        ("end_client_sessions", mock.Mock()),
        ("erase", failing(error)),
    ):
        monkeypatch.setattr(clone, name, played)
    assert cloned_from("db1", mock.Mock()) is after


@pytest.mark.parametrize("code", [clone._XA_REFUSED, 1105])
def test_prepared_transactions_that_cannot_be_listed_name_the_missing_privilege(monkeypatch, code):
    monkeypatch.setattr(clone, "clone_progress", lambda _: CloneProgress("In Progress", DROP_DATA, 0, 0))
    with pytest.raises(MySQLError) as failed:
        clone.discard_prepared_xa(mock.Mock(query=failing(MySQLError("refused", code=code))))
    assert ("XA_RECOVER_ADMIN" in str(failed.value)) == (code == clone._XA_REFUSED)


# --- what is kept ---


@pytest.fixture
def keeper(tmp_path):
    context = SimpleNamespace(directory=tmp_path, history=mock.Mock(), log=ClusterLog(), clock=time.monotonic)
    made = KeptDataWatch(context, None)
    made._loop = SimpleNamespace(call_soon_threadsafe=lambda call, *arguments: call(*arguments))
    return made


def request(keeper):
    keeper.request(gtids("B:1"), "test", is_precaution=False, is_missed=True)


def test_a_copy_that_the_last_start_did_not_make_is_an_error_and_no_second_restart(keeper, tmp_path):
    REQUEST.save(tmp_path, Request(KeptCopy("/copy", 1, "test"), (), (), "", error="the disk is full"))
    with pytest.raises(OSError, match="the disk is full"):
        request(keeper)
    assert REQUEST.load(tmp_path) is None


def test_no_copy_is_requested_without_known_files_or_without_room(keeper, tmp_path, monkeypatch):
    with pytest.raises(FileNotFoundError):
        request(keeper)
    monkeypatch.setattr(kept_data.pre_start_protocol, "remembered", lambda _: SimpleNamespace(datadir=str(tmp_path)))
    monkeypatch.setattr(keeper, "_paths", lambda *_, **__: ((), []))
    monkeypatch.setattr(kept_files, "spare_bytes", lambda *_: -1)
    with pytest.raises(OSError, match="room"):
        request(keeper)
    assert REQUEST.load(tmp_path) is None


@pytest.mark.parametrize("writes_wait", [True, False])
def test_a_clone_gets_the_room_of_a_needed_copy_only_if_writes_wait(keeper, tmp_path, writes_wait):
    (path := tmp_path / kept_files.DIRECTORY / "needed").mkdir(parents=True)
    kept_files.record(tmp_path, KeptCopy(str(path), 1, "test", 1 << 40, is_needed=True))
    removal = keeper.clone_needs_room(writes_wait).removal
    assert (path.exists(), str(path) in removal) == (not writes_wait, not writes_wait)


def test_each_refusal_costs_one_copy_on_the_disk_of_the_data(keeper, tmp_path, monkeypatch):
    monkeypatch.setattr(kept_data.pre_start_protocol, "remembered", lambda _: SimpleNamespace(datadir=str(tmp_path)))
    for name in ("1-elsewhere", "2-needed", "3-older", "4-newer"):
        (path := tmp_path / kept_files.DIRECTORY / name).mkdir(parents=True)
        kept_files.record(tmp_path, KeptCopy(str(path), 1, name[0], 1 << 40, is_needed="needed" in name))

    def stat(path, real=Path.stat, **options):
        found = real(path, **options)
        return SimpleNamespace(st_mode=found.st_mode, st_dev=-1) if path.name == "1-elsewhere" else found

    monkeypatch.setattr(Path, "stat", stat)
    for left, is_freed in (("124", True), ("12", True), ("1", True), ("1", False)):
        room = keeper.clone_needs_room(True)
        assert "".join(copy.why for copy in kept_files.recorded(tmp_path)) == left
        assert room == (is_freed, "")


def test_a_clone_never_gets_the_room_of_an_only_copy(keeper, tmp_path):
    for name, until in (("only", 0), ("precaution", 1 << 40)):
        (path := tmp_path / kept_files.DIRECTORY / name).mkdir(parents=True)
        kept_files.record(tmp_path, KeptCopy(str(path), 1, "test", until))
    keeper.clone_needs_room(True)
    assert [Path(copy.path).name for copy in kept_files.recorded(tmp_path)] == ["only"]
    assert [path.name for path in (tmp_path / kept_files.DIRECTORY).iterdir() if path.is_dir()] == ["only"]
    assert keeper._context.history.add.call_args.args[0] is Event.KEPT_DATA_REMOVED


@pytest.mark.parametrize("trouble", ["", "no room", "a file is gone"])
def test_a_relay_log_is_kept_whole_or_not_at_all(keeper, tmp_path, monkeypatch, trouble):
    logs = [tmp_path / "relay.1", tmp_path / "relay.2"]
    for log in logs[: 1 if trouble == "a file is gone" else 2]:
        log.write_text(log.name)
    monkeypatch.setattr(
        kept_data.relay_log, "locate", lambda _: SimpleNamespace(files=lambda: logs, owner=os.geteuid())
    )
    monkeypatch.setattr(kept_files, "spare_bytes", lambda *_: -1 if trouble == "no room" else 1 << 30)
    with pytest.raises(OSError) if trouble else contextlib.nullcontext():  # noqa: PT011 (each trouble has its own text)
        keeper.keep_relay_log(None, "test", is_missed=True)
    kept = {file.name: (file.read_text(), file.stat().st_mode & 0o777) for file in tmp_path.glob("*/*/relay.?")}
    assert kept == ({} if trouble else {log.name: (log.name, 0o600) for log in logs})
    assert len(kept_files.recorded(tmp_path)) == (0 if trouble else 1)


def test_a_persisted_value_is_replaced_and_a_file_of_endless_depth_is_refused(tmp_path):
    files, path = ServerFiles(str(tmp_path), "", "", os.geteuid()), tmp_path / PERSISTED_FILE
    path.write_text(json.dumps({"Version": 2, "mysql_static_variables": {"back_log": {"Value": "1"}}}))
    assert change_persisted(files, {"back_log": "80"}) == ["back_log"]
    assert json.loads(path.read_text())["mysql_static_variables"] == {"back_log": {"Value": "80"}}
    path.write_text("[" * 200_000)
    with pytest.raises(ValueError, match="nested"):
        change_persisted(files, {"back_log": "1"})


# --- the member's own mysqld ---


@pytest.mark.parametrize(
    ("unapplied", "is_torn", "is_forced", "is_missed"),
    [("B:1", False, False, False), ("B:1", False, True, True), ("", True, True, False), ("", True, False, None)],
)
def test_a_relay_log_that_may_have_more_than_the_primary_is_kept_first(
    tmp_path, monkeypatch, unapplied, is_torn, is_forced, is_missed
):
    """`is_missed` is None if nothing is kept."""
    executor, calls = a_new_controller(tmp_path, a_state(incarnation=1 + is_forced)), mock.Mock()
    calls.replica.unapplied.return_value = gtids(unapplied)
    monkeypatch.setattr(executor, "_open", mock.Mock())
    monkeypatch.setattr(executing, "replica", calls.replica)
    monkeypatch.setattr(executing, "observe", lambda _: SimpleNamespace(channel=SimpleNamespace(is_torn=is_torn)))
    executor.discard_relay_log(gtids("A:1-200"), calls.keeper)
    kept = [call.kwargs["is_missed"] for call in calls.keeper.keep_relay_log.mock_calls]
    assert (kept, calls.mock_calls[-1][0]) == ([] if is_missed is None else [is_missed], "replica.discard_relay_log")


def test_nothing_counts_as_saved_while_the_place_of_the_logs_is_unknown(tmp_path):
    with pytest.raises(FileNotFoundError):
        a_new_controller(tmp_path, a_state()).save(gtids("B:1"))


async def test_a_member_with_an_unfinished_copy_is_no_donor(tmp_path, monkeypatch):
    donor = reconciler_of(tmp_path, History("db1", ClusterLog()), ClusterLog(), Lease(0.0))
    monkeypatch.setattr(donor, "_probe", mock.AsyncMock(return_value=(ProbeResult(1, a_replica()), None)))
    assert await donor.holdings("db2", for_clone=True) == a_replica().holds
    clone_mark.save(tmp_path, clone_mark.CloneMark("db3"))
    with pytest.raises(MySQLError, match="incomplete"):
        await donor.holdings("db2", for_clone=True)


@pytest.mark.parametrize(("incarnation", "removed", "told"), [(2, "/file", 1), (2, "", 0), (1, "/file", 0)])
async def test_writes_that_a_forced_primary_lacks_do_not_stay_known_as_unacknowledged(
    rebuilder, incarnation, removed, told
):
    rebuilder.context.log.state, rebuilder.executor.removed = a_state(incarnation=incarnation), removed
    rebuilder.executor.saved = lambda: gtids("B:1-3")
    for _ in range(2):
        await rebuilder._save(gtids("B:1-3"), "db1", 1)
    entries = [(call.args[0], call.kwargs["detail"]["saved"]) for call in rebuilder.context.history.add.call_args_list]
    assert entries == [(Event.ERRANT_SAVED, "/file")] * told


@pytest.mark.parametrize(("name", "is_removed"), [("20260101.binlog", True), ("errant-20260101.binlog", False)])
def test_only_the_pre_start_checks_file_has_removed_transactions(tmp_path, name, is_removed):
    (tmp_path / name).touch()
    assert last_removed(tmp_path) == (str(tmp_path / name) if is_removed else "")


@pytest.mark.parametrize("for_clone", [False, True])
async def test_a_member_that_has_lost_transactions_is_neither_compared_nor_copied(for_clone, tmp_path, monkeypatch):
    donor = reconciler_of(tmp_path, History("db1", ClusterLog()), ClusterLog(), Lease(0.0))
    seen = a_replica()
    monkeypatch.setattr(donor, "_probe", mock.AsyncMock(return_value=(ProbeResult(1, seen), None)))
    for held in (Held(executed=seen.gtid_executed | gtids("B:1")), Held(lost=gtids("B:1"))):
        donor.memory.high_water.held = held
        with pytest.raises(MySQLError):
            await donor.holdings("db2", for_clone)
    donor.memory.high_water.held = Held(executed=seen.gtid_executed)
    assert await donor.holdings("db2", for_clone) == seen.holds
