"""The mark of a relay log that is not synced (rule R13)."""

from __future__ import annotations

import asyncio
import errno
import os
from types import SimpleNamespace

import pytest

from raftctl.controller.watchers.data import unsynced as module
from raftctl.controller.watchers.data.unsynced import UnsyncedRelayLog
from raftctl.errors import MySQLError
from raftctl.hosts.boot import SANDBOX_BOOT, boot_id
from raftctl.planner.local.memory import ProbeResult
from tests.support.builders.planner_builders import a_replica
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


def begun(server, boot="first"):
    log = UnsyncedRelayLog(server.directory, boot=boot)
    log.begin(server, timeout=10)
    return log


def forgets(server, boot="second"):
    return UnsyncedRelayLog(server.directory, boot=boot).forgot


def test_the_mark_is_on_disk_whenever_mysqld_does_not_sync(server, relay_syncs):
    log = begun(server)
    assert (forgets(server, "first"), forgets(server)) == (False, True)
    log.end(server, timeout=10)
    assert (server.changes, len(relay_syncs)) == ([(10_000, True), (1, True)], 1)
    assert (log.is_marked, forgets(server)) == (False, False)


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


@pytest.mark.parametrize(("code", "forgot"), [(errno.EIO, True), (errno.EMFILE, False)])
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


def test_a_damaged_mark_counts_as_forgotten(server):
    (server.directory / module.FILE.name).write_bytes(b"\0\0")
    assert forgets(server, "first")


def test_the_relay_log_is_synced_unless_nothing_has_arrived(server, relay_syncs, monkeypatch):
    monkeypatch.setattr(module, "SYNC_SECONDS", 5.0)
    seen, counts = [a_replica(received=f"A:1-{n}") if n else None for n in (1, 1, 2, 2, 0, 0, 2)], []
    seen.append(seen[-1])  # an observation that is not renewed proves nothing
    begun(server)
    context = SimpleNamespace(directory=server.directory)
    watch = module.RelayLogWatch(context, mysqld := a_mysqld(context))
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
