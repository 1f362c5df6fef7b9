"""Rule R15 on real clusters: before an automatic rebuild, raftctl keeps what only that member has."""

from __future__ import annotations

import contextlib
import os
import shlex
import subprocess
from pathlib import Path

import pymysql
import pytest

from raftctl.sandbox.cluster import Target
from raftctl.sandbox.dba_files import OptionFile
from raftctl.sandbox.distribution import find_or_fetch
from raftctl.sandbox.mysqld import greets
from tests.support.as_root import codes, roles, sql
from tests.support.hand_made import sandbox_sql
from tests.support.hosts.layouts import mysql_8_0
from tests.support.programs.recovery_page import recipe
from tests.support.stage import CALM, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns]

ONLY_HERE = ("CREATE TABLE app.alone (id INT PRIMARY KEY)", "INSERT INTO app.alone VALUES (7)")
PURGE = ("FLUSH BINARY LOGS", "PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY")


@contextlib.contextmanager
def former_primary(stage):
    """Yield a member that has lost the role, and whose controller returns after the block."""
    primary = stage.healthy_primary()
    stage.sandbox.kill(primary, Target.CONTROLLER, restart=False)
    if stage.status().engine == "group":
        sql(stage, primary, "STOP GROUP_REPLICATION")
    stage.wait_new_primary(primary)
    stage.sandbox.kill(primary, Target.WATCHDOG, restart=False)
    yield primary
    stage.sandbox.start(primary, Target.HOST)


def write(stage, member, *statements):
    opening = "SET GLOBAL rpl_semi_sync_source_enabled = OFF, GLOBAL offline_mode = OFF, GLOBAL super_read_only = OFF"
    sql(stage, member, opening, *statements, "SET GLOBAL super_read_only = ON")


def kept_directory(stage, member):
    """Wait until the member is rebuilt, and return the record of its former data directory."""

    def kept(status):
        rows = [row.mysql for row in status.members if row.name == member and row.mysql.state == "replica"]
        return [one for row in rows for one in row.kept or () if one.path.endswith("-data")]

    (found,) = kept(stage.wait(lambda s: kept(s) and codes(s) <= {"data-kept"}, "it is rebuilt", timeout=180))
    assert sql(stage, member, "SHOW TABLES FROM app LIKE 'alone'") == ()
    return found


def rows_in(stage, kept, *options):
    """Start a server on the copy, with the options that docs/operate/recovery.md names."""
    socket = stage.sandbox.directory / "kept.sock"
    command = recipe("mysqld --no-defaults", {"COPY": kept.path, "/tmp/kept.sock": socket})
    own = shlex.split(command.removeprefix("mysqld --no-defaults").replace("\\\n", ""))
    with subprocess.Popen([*find_or_fetch().mysqld_argv(), *own, *options]) as server:
        try:
            wait_until(lambda: server.poll() is not None or greets(socket), what="it starts", timeout=60)
            with pymysql.connect(unix_socket=str(socket), user="root") as conn, conn.cursor() as cursor:
                cursor.execute("SELECT id FROM app.alone")
                return cursor.fetchall()
        finally:
            server.terminate()


def remove(stage, kept):
    subprocess.run(kept.remove, shell=True, check=True, timeout=60)
    stage.wait(lambda s: s.health == "ok" and not any(kept in row.mysql.kept for row in s.members), "it is gone")


def test_transactions_that_no_binary_log_has_are_kept_until_a_person_removes_them(either):
    with former_primary(either) as old:
        write(either, old, *ONLY_HERE, *PURGE)

    kept = kept_directory(either, old)

    assert (kept.until, codes(either.status())) == (None, {"data-kept"})
    assert kept.path in either.wait_for_entries("data-kept", old)[-1].why
    assert rows_in(either, kept) == ((7,),)
    remove(either, kept)


def test_unlogged_rows_are_kept_when_the_others_have_purged_what_a_member_needs(either):
    primary, others = roles(either)
    sql(either, primary, "SET sql_log_bin = 0", *ONLY_HERE)
    with former_primary(either):
        sql(either, either.status().primary, "CREATE TABLE app.later (id INT PRIMARY KEY)")
        for name in others:
            wait_until(lambda name=name: sql(either, name, "SHOW TABLES FROM app LIKE 'later'"), what=name, timeout=30)
            sql(either, name, "FLUSH BINARY LOGS", "DO SLEEP(1)", *PURGE)

    kept = kept_directory(either, primary)

    assert kept.until is not None
    assert rows_in(either, kept) == ((7,),)
    remove(either, kept)


def test_unlogged_rows_are_kept_that_no_controller_saw_being_written(either):
    primary, (replica, *_) = roles(either)
    either.raftctl("member", "rebuild", replica, "--yes").check_returncode()  # so that nobody could write since
    either.wait_healthy()
    either.sandbox.stop(replica, Target.CONTROLLER)
    if either.status().engine == "group":
        sql(either, replica, "STOP GROUP_REPLICATION")
    conflict = "CREATE TABLE app.twice (id INT PRIMARY KEY)"
    write(either, replica, conflict, "SET sql_log_bin = 0", *ONLY_HERE)
    sql(either, primary, conflict)
    either.sandbox.start(replica, Target.CONTROLLER)

    kept = kept_directory(either, replica)

    assert rows_in(either, kept) == ((7,),)
    remove(either, kept)


def test_unlogged_rows_are_kept_that_no_gtid_betrays(either):
    primary, (replica, other) = roles(either)
    either.raftctl("member", "rebuild", replica, "--yes").check_returncode()
    either.wait_healthy()
    either.sandbox.stop(replica, Target.CONTROLLER)
    sql(either, replica, "STOP GROUP_REPLICATION" if either.status().engine == "group" else "STOP REPLICA")
    write(either, replica, "SET sql_log_bin = 0", *ONLY_HERE)
    sql(either, primary, "CREATE TABLE app.missed (id INT PRIMARY KEY)")
    for name in (primary, other):
        wait_until(lambda name=name: sql(either, name, "SHOW TABLES FROM app LIKE 'missed'"), what=name, timeout=30)
        sql(either, name, "FLUSH BINARY LOGS", "DO SLEEP(1)", *PURGE)
    either.sandbox.start(replica, Target.CONTROLLER)

    kept = kept_directory(either, replica)

    assert rows_in(either, kept) == ((7,),)
    remove(either, kept)


def leave_little_room(stage, name):
    ballast = stage.sandbox.directory / name / "ballast"
    disk = os.statvfs(ballast.parent)
    with ballast.open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, disk.f_bavail * disk.f_frsize - (150 << 20))
    return ballast


def test_without_room_the_only_copy_stays_until_there_is_some(distribution):
    """Then it is kept, with the logs that are outside its data directory."""
    elsewhere = (
        "log_bin = /logs/binary/bin\ninnodb_log_group_home_dir = /logs/redo\ninnodb_undo_directory = /logs/undo\n"
    )
    with start_stage(settings=CALM, disks=True, mysql_options=(OptionFile(f"[mysqld]\n{elsewhere}"),)) as stage:
        with former_primary(stage) as old:
            write(stage, old, *ONLY_HERE, *PURGE)
            ballast = leave_little_room(stage, old)

        stage.wait(lambda s: any("cannot keep it" in issue.text for issue in s.issues), "it waits for a person")
        assert sql(stage, old, "SELECT id FROM app.alone") == ((7,),)

        ballast.unlink()
        kept = kept_directory(stage, old)

        names = ("innodb_log_group_home_dir", "innodb_undo_directory")
        moved = [f"--{name}={kept.path}/raftctl-elsewhere{sql(stage, old, f'SELECT @@{name}')[0][0]}" for name in names]
        assert list(Path(kept.path, "raftctl-elsewhere").rglob("bin.0*"))
        assert rows_in(stage, kept, *moved) == ((7,),)


def test_a_crashed_primary_keeps_the_transactions_of_its_encrypted_binary_log(monkeypatch):
    if (prefix := mysql_8_0()) is None:
        pytest.skip("only MySQL 8.0 has a keyring that an option file can load: run `make older`")
    monkeypatch.setenv("PATH", f"{prefix / 'bin'}{os.pathsep}{os.environ['PATH']}")
    options = OptionFile("[mysqld]\nearly_plugin_load = keyring_file.so\nbinlog_encryption = ON\n")
    with start_stage(settings=CALM, mysql_options=(options,)) as stage:
        with former_primary(stage) as old:
            write(stage, old, *ONLY_HERE)
            ((keys,),) = sql(stage, old, "SELECT @@keyring_file_data")
            stage.sandbox.kill(old, Target.MYSQLD)

        kept = kept_directory(stage, old)

        assert kept.until is None
        own_keys = stage.sandbox.directory / "keys"
        own_keys.write_bytes(Path(keys).read_bytes())
        keyring = ("--early-plugin-load=keyring_file.so", f"--keyring-file-data={own_keys}")
        assert rows_in(stage, kept, *keyring) == ((7,),)


def test_a_replica_that_cannot_be_rebuilt_keeps_its_place_until_there_is_room(distribution):
    with start_stage(settings=CALM, disks=True) as stage:
        primary = stage.healthy_primary()
        errant, other = (name for name in stage.sandbox.layout.names if name != primary)
        run = sandbox_sql(stage.sandbox)
        run(primary, "CREATE DATABASE shop; CREATE TABLE shop.t (id INT PRIMARY KEY)")
        stage.wait_equal(primary)
        ballast = leave_little_room(stage, errant)
        insert = "INSERT INTO shop.t VALUES (1)"
        with stage.writing() as writer:
            stage.sandbox.freeze(errant, Target.CONTROLLER)
            run(errant, f"SET GLOBAL super_read_only = OFF; {insert}; SET GLOBAL super_read_only = ON")
            stage.sandbox.thaw(errant, Target.CONTROLLER)
            run(primary, insert)
            stage.wait(lambda s: any("cannot rebuild it" in one.text for one in s.issues), "status says why")

            stage.sandbox.kill(other, Target.HOST)
            stage.wait(lambda s: set(s.durability.sync_set) == {primary, errant}, "the dead replica has left")
            assert writer.wait_for(20, 30), stage.story()
            assert "begin-rebuild" not in {entry.kind for entry in stage.history()}

            stage.sandbox.start(other, Target.HOST)
            ballast.unlink()
            stage.wait_for_entries("rebuilt", errant)
        remove(stage, kept_directory(stage, errant))
        stage.verify(writer)
