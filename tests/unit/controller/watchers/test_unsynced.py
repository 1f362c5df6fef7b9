"""The mark of a relay log that is not synced (rule R13)."""

from __future__ import annotations

import asyncio
import errno
import os
import threading
from types import SimpleNamespace

import pytest

from raftctl.controller.flusher.protocol import FlusherFiles
from raftctl.controller.watchers.data import unsynced as module
from raftctl.controller.watchers.data.unsynced import UnsyncedRelayLog
from raftctl.errors import MySQLError
from raftctl.hosts.boot import SANDBOX_BOOT, boot_id
from raftctl.mysql.replication.relay_log import locate
from raftctl.planner.local import actions as do
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.planner.local.memory import Memory
from tests.support.builders.planner_builders import a_replica, a_state, gtids
from tests.support.builders.watched_mysqld import a_mysqld


class Server:
    """Has a relay log, and notes whether the mark was on disk at each change of sync_relay_log."""

    def __init__(self, directory):
        self.directory, self.datadir, self.changes = directory, directory / "data", []
        self.datadir.mkdir()
        (self.datadir / "relay.index").write_text("./relay.000001\n")
        (self.datadir / "relay.000001").write_bytes(b"events")

    def query(self, _):
        return [{"place": "relay.index", "datadir": str(self.datadir)}]

    def server_user(self):
        return None

    def execute(self, _, values, timeout):
        self.changes.append((values[0], (self.directory / module.FILE.name).exists()))


@pytest.fixture
def server(tmp_path):
    return Server(tmp_path)


@pytest.fixture
def relay_syncs(server, monkeypatch):
    """The list gets an entry for each sync of the relay log. An error in it is raised by the next one."""
    syncs, fsync = [], os.fsync

    def noting(descriptor):
        if os.path.samestat(os.fstat(descriptor), (server.datadir / "relay.000001").stat()):
            if syncs and isinstance(syncs[-1], OSError):
                raise syncs.pop()
            syncs.append(descriptor)
        fsync(descriptor)

    monkeypatch.setattr(os, "fsync", noting)
    return syncs


def begun(server, boot="first", *, flushed=False):
    log = UnsyncedRelayLog(server.directory, boot=boot)
    log.begin(server, flushed=flushed, timeout=10)
    return log


def forgets(server, boot="second"):
    return UnsyncedRelayLog(server.directory, boot=boot).forgot


def test_the_mark_is_on_disk_whenever_mysqld_does_not_sync(server, relay_syncs):
    log = begun(server)
    assert (forgets(server, "first"), forgets(server)) == (False, True)
    log.end(server, timeout=10)
    assert (server.changes, len(relay_syncs)) == ([(10_000, True), (1, True)], 1)
    assert (log.is_marked, forgets(server)) == (False, False)


@pytest.mark.parametrize(("ending", "is_torn"), [("power cut", True), ("shutdown", False), ("promotion", False)])
def test_a_replica_that_syncs_each_event_knows_of_a_power_cut(server, ending, is_torn):
    log = UnsyncedRelayLog(server.directory, boot="first")
    log.note_role(locate(server), acknowledges=True)
    assert (log.is_marked, log.is_flushed) == (False, False)
    if ending == "shutdown":
        log.mysqld_stopped(timeout=10)
    if ending == "promotion":
        log.note_role(locate(server), acknowledges=False)
    later = UnsyncedRelayLog(server.directory, boot="second")
    assert (later.is_suspect, later.forgot) == (is_torn, False)


@pytest.mark.parametrize("acknowledges", [True, False])
def test_a_change_of_role_keeps_the_mark_of_an_unsynced_relay_log(server, acknowledges):
    begun(server).note_role(locate(server), acknowledges=acknowledges)
    assert forgets(server)


def test_only_catching_up_ends_the_forgetting(server):
    begun(server)
    log = begun(server, "second")
    log.end(server, timeout=10)
    log.mysqld_stopped(timeout=10)
    assert (log.forgot, forgets(server)) == (True, True)
    log.caught_up()
    assert (log.forgot, forgets(server), forgets(server, "third")) == (False, False, True)


def test_an_orderly_shutdown_forgets_nothing(server, relay_syncs):
    begun(server)
    UnsyncedRelayLog(server.directory, boot="first").mysqld_stopped(timeout=10)
    assert (len(relay_syncs), forgets(server)) == (1, False)


@pytest.mark.parametrize(("code", "forgot"), [(errno.EIO, True), (errno.ENOSPC, True), (errno.EMFILE, False)])
def test_a_failed_sync_keeps_the_mark(server, relay_syncs, code, forgot):
    log = begun(server)
    relay_syncs.append(OSError(code, os.strerror(code)))
    with pytest.raises(MySQLError):
        log.end(server, timeout=10)
    assert (log.is_marked, log.forgot, forgets(server, "first")) == (True, forgot, forgot)


@pytest.mark.parametrize(("boot", "errors", "again"), [("first", 1, False), ("first", 2, True), ("second", 1, True)])
def test_a_failed_sync_voids_the_catching_up_that_is_under_way(server, relay_syncs, boot, errors, again):
    begun(server)
    log = begun(server, boot)
    for _ in range(errors):
        relay_syncs.append(OSError(errno.EIO, os.strerror(errno.EIO)))
        with pytest.raises(MySQLError):
            log.end(server, timeout=10)
    log.caught_up()
    assert (log.forgot, forgets(server, boot)) == (again, again)
    log.caught_up()
    assert not log.forgot


def test_a_sync_that_fails_after_its_deadline_makes_it_forget(server, monkeypatch):
    log, given_up, fsync = begun(server, flushed=True), threading.Event(), os.fsync

    def stalling(_):
        monkeypatch.setattr(os, "fsync", fsync)
        assert given_up.wait(10)
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    monkeypatch.setattr(os, "fsync", stalling)
    with pytest.raises(MySQLError):
        log.sync_marked(0.2)
    given_up.set()
    log.sync_marked(10)
    assert (log.forgot, forgets(server, "first")) == (True, True)


@pytest.mark.parametrize("syncs_each_event", [False, True])
def test_a_failed_sync_counts_unless_mysqld_has_synced_each_event(server, relay_syncs, syncs_each_event):
    log = UnsyncedRelayLog(server.directory, boot="first")
    log.note_role(locate(server), acknowledges=syncs_each_event)
    relay_syncs.append(OSError(errno.EIO, os.strerror(errno.EIO)))
    with pytest.raises(MySQLError), log.noticing_errors():
        locate(server).sync(timeout=10)
    assert log.forgot != syncs_each_event


def test_a_replica_that_leaves_its_flusher_is_never_without_a_mark(server, monkeypatch):
    log = begun(server, flushed=True)
    monkeypatch.setattr(type(module.FILE), "remove", pytest.fail)
    log.end(server, acknowledges=True, timeout=10)
    later = UnsyncedRelayLog(server.directory, boot="second")
    assert (log.is_marked, later.is_suspect, later.forgot) == (False, True, False)


def test_a_damaged_mark_counts_as_forgotten(server):
    (server.directory / module.FILE.name).write_bytes(b"\0\0")
    assert forgets(server, "first")


def test_a_power_cut_behind_the_flusher_only_makes_the_relay_log_suspect(server):
    begun(server, flushed=True)
    assert server.changes == [(10_000, True)]
    log = begun(server, "second", flushed=True)
    log.end(server, timeout=10)
    log.mysqld_stopped(timeout=10)
    assert (log.forgot, log.is_suspect, forgets(server, "third")) == (False, True, False)
    log.caught_up()
    assert not UnsyncedRelayLog(server.directory, boot="second").is_suspect


def test_the_flusher_does_not_undo_a_loss_of_memory(server):
    begun(server)
    assert (begun(server, "second", flushed=True).forgot, forgets(server), forgets(server, "first")) == (True,) * 3


def test_what_was_acknowledged_from_memory_is_synced_before_the_mark_names_the_flusher(server, relay_syncs):
    log = begun(server)
    relay_syncs.append(OSError(errno.EMFILE, os.strerror(errno.EMFILE)))
    with pytest.raises(MySQLError):
        log.begin(server, flushed=True, timeout=10)
    assert forgets(server)
    log.begin(server, flushed=True, timeout=10)
    assert (len(relay_syncs), forgets(server)) == (1, False)
    log.begin(server, timeout=10)
    assert forgets(server)


def test_a_failed_sync_behind_the_flusher_makes_it_forget(server, relay_syncs):
    log = begun(server, flushed=True)
    relay_syncs.append(OSError(errno.EIO, os.strerror(errno.EIO)))
    with pytest.raises(MySQLError):
        log.sync_marked(10)
    assert (log.forgot, forgets(server, "first"), forgets(server)) == (True, True, True)


@pytest.mark.parametrize("by_failed_sync", [False, True])
def test_a_torn_member_that_forgets_must_catch_up_twice_only_after_a_failed_sync(server, by_failed_sync):
    begun(server, flushed=True)
    log = UnsyncedRelayLog(server.directory, boot="second")
    log.forget(by_failed_sync=by_failed_sync)
    assert forgets(server)
    log.caught_up()
    assert log.forgot == by_failed_sync


def test_it_can_forget_without_a_mark(server):
    UnsyncedRelayLog(server.directory, boot="first").forget()
    assert forgets(server, "first")


def a_watch(server):
    context = SimpleNamespace(directory=server.directory)
    mysqld = a_mysqld(context)
    mysqld.memory = Memory("db2", 0.0)
    return module.RelayLogWatch(context, mysqld), mysqld


@pytest.mark.parametrize(
    ("flushed", "boot", "expected"),
    [
        (True, boot_id(), {"flushed"}),
        (True, "earlier", {"flushed", "torn"}),
        (False, boot_id(), {"unsynced"}),
        (False, "earlier", {"unsynced", "torn", "forgot"}),
    ],
    ids=["flushed", "torn", "from memory", "forgot"],
)
def test_the_planner_learns_what_the_mark_says(server, flushed, boot, expected):
    begun(server, boot, flushed=flushed)
    known = a_watch(server)[0].add_facts(Circumstances(confirmed=True), ProbeResult(1))
    assert {name for name in ("unsynced", "flushed", "torn", "forgot") if getattr(known, name)} == expected


def test_a_sync_proves_only_what_was_observed_before_it(server, monkeypatch):
    begun(server, boot_id(), flushed=True)
    watch, mysqld = a_watch(server)

    def in_memory(received):
        mysqld.last_probe = probe = ProbeResult(1, a_replica(received=received))
        mysqld.memory.observed(a_state(), probe, watch.add_facts(Circumstances(confirmed=True), probe), 0.0)
        return mysqld.memory.report.observation.in_memory

    in_memory("A:1-110")
    with monkeypatch.context() as during_the_sync:
        during_the_sync.setattr(os, "fsync", lambda _: in_memory("A:1-120"))
        asyncio.run(watch.check())
    assert in_memory("A:1-120") == gtids("A:111-120")
    asyncio.run(watch.check())
    mysqld.memory.synced.begins(do.DiscardRelayLog())
    assert in_memory("A:1-120") == gtids("A:101-120")
    asyncio.run(watch.check())  # although the received set is the same as at the last sync
    assert not in_memory("A:1-120")


def test_a_sync_proves_nothing_after_the_flusher_has_taken_an_error(server):
    begun(server, boot_id(), flushed=True)
    watch, mysqld = a_watch(server)
    mysqld.last_probe = probe = ProbeResult(1, a_replica(received="A:1-110"))
    FlusherFiles(server.directory).failed.touch()
    for _ in range(2):
        mysqld.memory.observed(a_state(), probe, watch.add_facts(Circumstances(confirmed=True), probe), 0.0)
        asyncio.run(watch.check())
    assert mysqld.memory.report.observation.in_memory == gtids("A:101-110")


def test_a_missing_mark_of_a_replica_that_acknowledges_is_restored(server):
    watch, mysqld = a_watch(server)
    mysqld.files = SimpleNamespace(datadir=server.datadir, relay_log_index="relay.index", owner=None)
    mysqld.last_probe = ProbeResult(1, a_replica())
    asyncio.run(watch.check())
    assert UnsyncedRelayLog(server.directory, boot="later").is_suspect


def test_the_relay_log_is_synced_unless_nothing_has_arrived(server, relay_syncs, monkeypatch):
    monkeypatch.setattr(module, "SYNC_SECONDS", 5.0)
    seen, counts = [a_replica(received=f"A:1-{n}") if n else None for n in (1, 1, 2, 2, 0, 0, 2)], []
    seen.append(seen[-1])  # an observation that is not renewed proves nothing
    begun(server)
    watch, mysqld = a_watch(server)
    for observation in seen:
        mysqld.last_probe = ProbeResult(1, observation)
        asyncio.run(watch.check())
        counts.append(len(relay_syncs))
    assert counts == [1, 1, 2, 2, 3, 4, 5, 6]


def test_a_sandbox_names_its_boots(monkeypatch):
    first = boot_id()
    assert boot_id() == first
    monkeypatch.setenv(SANDBOX_BOOT, "another")
    assert boot_id() != first
