"""A change of the source that keeps the relay log (rule R5), and commits without fsyncs (rule R21)."""

from __future__ import annotations

import errno
import os
from dataclasses import replace

import pytest

from raftctl.cluster.names import RELAXED
from raftctl.controller.mysqld.clone_watch import ClonedData, CloneWatch
from raftctl.controller.watchdog.protocol import WatchdogFiles
from raftctl.controller.watchers.data.relaxed import RelaxedCommits
from raftctl.errors import MySQLError
from raftctl.mysql import kept_settings
from raftctl.mysql.connection.errors import NotApplied, NotVerified
from raftctl.mysql.group.plugin import read_view
from raftctl.mysql.observe.probe import observe
from raftctl.mysql.replication import relay_log, replica
from tests.support.group_members import found_group, start_servers
from tests.support.mysql_members import DEADLINE_S, start_members, values
from tests.support.programs.recovery_page import on_server, recipe
from tests.support.syncs import recorded_syncs
from tests.support.waiting import wait_until

pytestmark = pytest.mark.mysql


def test_a_backlog_is_kept_or_its_loss_is_told(mysqld_factory, monkeypatch):
    db1, db2, db3 = start_members(mysqld_factory, "db1", "db2", "db3")
    with db1.root() as root, db3.admin() as admin:
        admin.execute("STOP REPLICA SQL_THREAD")
        root.execute("CREATE DATABASE late")
        backlog = wait_until(lambda: replica.unapplied(admin), what="a backlog")
        with pytest.raises(NotApplied):
            replica.point_receiver_to(admin, db2.as_source_of(db3), timeout=DEADLINE_S)
        assert backlog <= replica.unapplied(admin)

        monkeypatch.setattr(replica, "applier_state", lambda _: "ON")  # it stops just after this look
        with pytest.raises(NotVerified):
            replica.point_receiver_to(admin, db2.as_source_of(db3), timeout=DEADLINE_S)

        admin.execute("CHANGE REPLICATION SOURCE TO SOURCE_AUTO_POSITION = 0")
        with pytest.raises(NotApplied):
            replica.point_receiver_to(admin, db1.as_source_of(db3), timeout=DEADLINE_S)


def test_the_recipe_for_writes_without_raftctl_applies_the_backlog(mysqld_factory):
    db1, db2 = start_members(mysqld_factory, "db1", "db2")
    with db1.root() as primary, db2.root() as other:
        other.execute("STOP REPLICA SQL_THREAD")
        primary.execute("CREATE DATABASE late")
        written = observe(primary).gtid_executed
        wait_until(lambda: written <= observe(other).holds, what="a backlog")
        for member, conn in ((db2, other), (db1, primary)):
            on_server(member.server.socket, recipe("mysql --force"))
            assert (observe(conn).gtid_executed, observe(conn).writable) == (written, True)


def test_the_recipe_for_writes_without_raftctl_takes_a_replica_off_its_flusher(mysqld_factory):
    db1, db2 = start_members(mysqld_factory, "db1", "db2")
    with db1.root() as primary, db2.admin() as admin:
        replica.stop_receiver(admin, spare=(), timeout=DEADLINE_S)
        lost = replace(db1.as_source_of(db2, authority="lost.pem"), host="192.0.2.11", flusher="127.200.0.1")
        replica.point_receiver_to(admin, lost, timeout=DEADLINE_S)
        assert observe(admin).uses_flusher
        primary.execute("CREATE DATABASE late")

        names = {"192.0.2.12": db1.server.address, "3306": db1.server.port}
        on_server(db2.server.socket, recipe("SOURCE_PUBLIC_KEY_PATH", names))
        wait_until(lambda: observe(primary).gtid_executed <= observe(admin).gtid_executed, what="the new write")
        assert (observe(admin).uses_flusher, observe(admin).relay_log_synced) == (False, True)


def test_the_recipe_also_applies_the_backlog_of_a_group(mysqld_factory, writers):
    db1, db2 = start_servers(mysqld_factory, "db1", "db2")
    found_group(db1, db2)
    with db1.root() as primary, db2.root() as other, db2.root() as blocker:
        blocker.execute("LOCK TABLES t.t READ")
        writers.write(db1, 1).result(timeout=DEADLINE_S)
        late = observe(primary).gtid_executed - observe(other).gtid_executed
        wait_until(lambda: late <= read_view(other).gtid_received, what="a backlog")
        on_server(db1.server.socket, recipe("mysql --force"))
        assert observe(primary).writable
        db2.server.kill()
    db2.server.start()
    assert values(db2) == []
    on_server(db2.server.socket, recipe("mysql --force"))
    writers.write(db2, 2).result(timeout=DEADLINE_S)
    assert values(db2) == [1, 2]


def test_a_sync_does_not_grow_with_the_backlog(mysqld_factory):
    _, db2 = start_members(mysqld_factory, "db1", "db2")
    with db2.admin() as admin:
        replica.stop_replica(admin, timeout=DEADLINE_S)
        for rotations in (5, 1, 0):
            for _ in range(rotations):
                admin.execute("FLUSH LOCAL RELAY LOGS")
            with recorded_syncs() as synced:
                relay_log.sync_relay_logs(admin, timeout=DEADLINE_S)
            files = relay_log.locate(admin).files()
            expected = files if rotations == 5 else files[-1 - rotations :]
            assert [one.path for one in synced[:-1]] == [*expected, files[0].with_suffix(".index")]


def test_the_mark_lasts_as_long_as_unsynced_commits(standing, tmp_path):
    commits = RelaxedCommits(tmp_path, boot="first")
    with standing.admin() as admin:
        commits.begin(admin, timeout=DEADLINE_S)
        assert observe(admin).changed_settings == RELAXED
        assert WatchdogFiles(tmp_path).relaxed.exists()
        admin.execute("FLUSH LOCAL BINARY LOGS")
        with recorded_syncs() as synced:
            RelaxedCommits(tmp_path, boot="first").end(admin, spare=(), timeout=DEADLINE_S)
        written = [row["Log_name"] for row in admin.query("SHOW BINARY LOGS")][-2:]
        assert [one.path.name for one in synced] == [*written, tmp_path.name]
        assert not observe(admin).changed_settings
    RelaxedCommits(tmp_path, boot="second")
    assert not CloneWatch(tmp_path).is_marked


def test_the_redo_log_of_a_stopped_mysqld_is_synced_too(standing, tmp_path, monkeypatch):
    commits, synced = RelaxedCommits(tmp_path, boot="first"), []
    with standing.admin() as admin:
        commits.begin(admin, timeout=DEADLINE_S)
        monkeypatch.setattr(os, "fsync", lambda file: synced.append(os.path.realpath(f"/proc/self/fd/{file}")))
        commits.mysqld_stopped(timeout=DEADLINE_S)
        assert any("ib_redo" in path for path in synced)
        assert not commits.is_marked
        kept_settings.resume_fsyncs(admin, timeout=DEADLINE_S)


@pytest.mark.parametrize("loss", ["power", "write"])
def test_after_a_loss_the_data_count_as_incomplete_and_are_not_cleared(standing, tmp_path, monkeypatch, loss):
    def fail(*_):
        raise OSError(errno.EIO, "Input/output error")

    commits = RelaxedCommits(tmp_path, boot="first")
    with standing.admin() as admin:
        commits.begin(admin, timeout=DEADLINE_S)
        if loss == "power":
            RelaxedCommits(tmp_path, boot="second")
            kept_settings.resume_fsyncs(admin, timeout=DEADLINE_S)
        else:
            with monkeypatch.context() as broken, pytest.raises(MySQLError):  # noqa: PT012
                broken.setattr("raftctl.controller.watchers.data.relaxed.sync_file", fail)
                commits.sync(DEADLINE_S)
            with pytest.raises(OSError, match=f"Errno {errno.EIO}"):
                commits.end(admin, spare=(), timeout=DEADLINE_S)
    watch = CloneWatch(tmp_path)
    watch.begin(donor="db1", why="", now=0.0)
    assert (watch.state(None, sound=True), watch.is_cleared) == (ClonedData.INCOMPLETE, False)
    watch.sending("")
    assert watch.is_cleared
