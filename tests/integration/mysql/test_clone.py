"""CLONE: a server rebuilt from another one."""

from __future__ import annotations

import dataclasses
import functools
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftctl.controller import kept_files
from raftctl.controller.mysqld_unit import pre_start_protocol
from raftctl.controller.mysqld_unit.pre_start import PreStartCheck
from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import connect
from raftctl.mysql.erasing import NOTHING, clear
from raftctl.mysql.observe.files import server_files
from raftctl.mysql.observe.probe import observe
from raftctl.mysql.replication.clone import (
    DEBIAN_USER,
    AfterClone,
    Mismatch,
    check_clone,
    clone_from,
    clone_progress,
    is_cloning,
    restore_debian_password,
    was_refused,
)
from raftctl.secret import Secret
from tests.support.as_root import UNLOGGED
from tests.support.mysql_members import DEADLINE_S, MySQLMember, Writers, executed, follow, start_members, values
from tests.support.mysqld import MySQLFactory
from tests.support.waiting import wait_until

pytestmark = pytest.mark.mysql


def slow_down(*members: MySQLMember) -> None:
    """Let a CLONE between these members take long."""
    slow = ("clone_autotune_concurrency = OFF", "clone_max_data_bandwidth = 1", "clone_max_network_bandwidth = 1")
    for member in members:
        with member.root() as root:
            for setting in slow:
                root.execute(f"SET GLOBAL {setting}")


def test_a_rebuilt_server_has_everything_and_replicates(mysqld_factory: MySQLFactory, writers: Writers) -> None:
    db1, db2 = start_members(mysqld_factory, "db1", "db2")
    for value in range(5):
        writers.write(db1, value).result()
    with db2.root() as root:  # an errant transaction, which a rebuild removes
        root.execute("SET GLOBAL super_read_only = OFF")
        root.execute("CREATE DATABASE errant")
        root.execute("SET GLOBAL super_read_only = ON")
    with db2.admin() as recipient:
        assert clone_progress(recipient) is None
        assert clone_from(recipient, db1.as_source_of(db2), clear(NOTHING), timeout=DEADLINE_S) is AfterClone.RESTARTS
    assert db2.server.wait_exit() == 16
    db2.server.start()
    with db2.admin() as recipient, db1.admin() as donor:
        after = observe(recipient)
        assert after.super_read_only
        assert not after.offline_mode
        assert after.server_uuid != observe(donor).server_uuid
        assert after.gtid_executed <= observe(donor).gtid_executed
        progress = clone_progress(recipient)
        assert progress is not None
        assert (progress.state, progress.error) == ("Completed", "")
        assert progress.bytes_done > 0
    writers.write(db1, 5).result()
    follow(db2, db1)
    wait_until(lambda: values(db2) == [0, 1, 2, 3, 4, 5], what="db2 to catch up")


def test_the_check_finds_what_mysql_would_refuse_and_stops_nothing(mysqld_factory, writers):
    db1, db2 = start_members(mysqld_factory, "db1", "db2")
    donor = db1.as_source_of(db2)
    with db2.admin() as conn, db2.root() as root:
        check_clone(conn, donor, timeout=DEADLINE_S)
        with pytest.raises(MySQLError) as denied:
            check_clone(conn, dataclasses.replace(donor, password=Secret("wrong")), timeout=DEADLINE_S)
        assert not isinstance(denied.value, Mismatch)
        for name, value, code in (("character_set_filesystem", "latin1", 3868), ("max_allowed_packet", 1 << 20, 3957)):
            root.execute(f"SET GLOBAL {name} = %s", (value,))
            with db2.admin() as fresh, pytest.raises(Mismatch) as refused:
                check_clone(fresh, donor, timeout=DEADLINE_S)
            assert refused.value.code == code
            root.execute(f"SET GLOBAL {name} = DEFAULT")
        assert clone_progress(conn) is None
    writers.write(db1, 1).result()
    wait_until(lambda: values(db2) == [1], what="db2 still replicates")


def fill_a_table(member, *then):
    numbers = "WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 900)"
    create = ("CREATE DATABASE own", "CREATE TABLE own.t (id INT PRIMARY KEY, v VARCHAR(2000))")
    with member.root() as root:
        for statement in (*UNLOGGED, *create, f"INSERT INTO own.t {numbers} SELECT i, REPEAT('a', 2000) FROM n", *then):
            root.execute(statement)


@pytest.mark.parametrize("directory", [pytest.param("", marks=pytest.mark.quick), "elsewhere"])
def test_a_crash_after_a_clone_brings_back_no_page_of_the_old_data(mysqld_factory, tmp_path, directory):
    options = {"innodb_doublewrite_dir": directory} if directory else {}
    donor, recipient = start_members(functools.partial(mysqld_factory, **options), "db1", "db2")
    fill_a_table(
        recipient, *(f"UPDATE own.t SET v = REPEAT('{x}', 2000)" for x in "bc"), "FLUSH TABLES own.t FOR EXPORT"
    )
    with recipient.admin() as conn:
        pre_start_protocol.remember(tmp_path, server_files(conn, timeout=DEADLINE_S))
        clone_from(conn, donor.as_source_of(recipient), clear(NOTHING), timeout=DEADLINE_S)
    recipient.server.wait_exit()

    def starts_with_doublewrite_files():
        PreStartCheck(tmp_path, seconds=0).pass_through()
        found = any(recipient.server.datadir.glob(f"#{directory}/*.dblwr" if directory else "*.dblwr"))
        recipient.server.start()
        return found

    assert not starts_with_doublewrite_files()
    fill_a_table(recipient)  # it gets the same tablespace id and page numbers
    recipient.server.kill()
    assert starts_with_doublewrite_files(), "a crash recovery needs them"
    with recipient.root() as root:
        assert root.scalar("SELECT COUNT(*) FROM own.t WHERE LEFT(v, 1) = 'a'") == 900


def test_a_copy_inside_the_data_directory_survives_crash_recovery_and_clone(mysqld_factory, writers, tmp_path):
    donor, recipient = start_members(mysqld_factory, "db1", "db2")
    writers.write(donor, 1).result()
    wait_until(lambda: executed(recipient) == executed(donor), what="db2 has a table")
    assert values(recipient) == [1]
    with recipient.admin() as conn:
        files = server_files(conn, timeout=DEADLINE_S)
    recipient.server.kill()
    target = recipient.server.datadir / kept_files.IN_DATADIR / "1-data"
    request = kept_files.Request(kept_files.KeptCopy(str(target), 1, ""), tuple(kept_files.names_in(files)), (), "")
    kept_files.REQUEST.save(tmp_path, request)
    kept_files.carry_out(tmp_path, files, request, is_cancelled=lambda: False)
    before = {path: path.stat().st_mtime_ns for path in target.rglob("*")}

    recipient.server.start()
    with recipient.admin() as conn:
        clone_from(conn, donor.as_source_of(recipient), clear(NOTHING), timeout=DEADLINE_S)
    recipient.server.wait_exit()
    recipient.server.start()

    assert values(recipient) == [1]
    assert target / "mysql.ibd" in before
    assert {path: path.stat().st_mtime_ns for path in target.rglob("*")} == before


def test_a_refused_clone_changes_nothing(mysqld_factory: MySQLFactory) -> None:
    donor, recipient = start_members(mysqld_factory, "db1", "db2")
    with recipient.admin() as conn:
        source = donor.as_source_of(recipient)
        wrong_password = dataclasses.replace(source, password=Secret("wrong-password"))
        with pytest.raises(MySQLError) as error:
            clone_from(conn, wrong_password, clear(NOTHING), timeout=DEADLINE_S)
        assert "wrong-password" not in str(error.value)
        after = observe(conn)
        assert after.super_read_only
        assert not after.offline_mode
        assert after.channel is not None


def test_a_clone_that_a_restart_has_interrupted_is_not_in_progress(
    mysqld_factory: MySQLFactory, writers: Writers
) -> None:
    donor, recipient = start_members(mysqld_factory, "db1", "db2")
    slow_down(donor, recipient)
    source = donor.as_source_of(recipient)
    with recipient.admin() as conn, recipient.admin() as watching, ThreadPoolExecutor(1) as thread:
        copying = thread.submit(clone_from, conn, source, clear(NOTHING), timeout=DEADLINE_S)
        wait_until(lambda: (p := clone_progress(watching)) and p.stage == "FILE COPY", what="the copy to begin")
        assert is_cloning(watching)
        recipient.server.kill()
        copying.result()
    recipient.server.start()
    with recipient.admin() as conn:
        assert not is_cloning(conn)
        assert conn.scalar("SELECT STATE FROM performance_schema.clone_status") == "In Progress"


def test_a_clone_that_fails_later_was_not_refused(mysqld_factory: MySQLFactory) -> None:
    """A refused one has changed nothing, for example because the donor serves another one."""
    donor, recipient, other = start_members(mysqld_factory, "db1", "db2", "db3")
    slow_down(donor, recipient)
    with recipient.admin() as conn, recipient.admin() as watching, ThreadPoolExecutor(1) as thread:
        copying = thread.submit(clone_from, conn, donor.as_source_of(recipient), clear(NOTHING), timeout=DEADLINE_S)
        wait_until(lambda: (p := clone_progress(watching)) and p.stage == "FILE COPY", what="the copy to begin")
        with other.admin() as refused:
            with pytest.raises(MySQLError):
                clone_from(refused, donor.as_source_of(other), clear(NOTHING), timeout=DEADLINE_S)
            assert was_refused(refused)
        watching.execute(f"KILL QUERY {conn.thread_id}")
        with pytest.raises(MySQLError):
            copying.result()
        assert not was_refused(watching)


def test_the_packages_account_gets_this_hosts_password_whatever_the_policy(mysqld_factory, tmp_path, monkeypatch):
    db1, db2 = start_members(mysqld_factory, "db1", "db2")
    debian_cnf = tmp_path / "debian.cnf"
    debian_cnf.write_text(f"[client]\nuser     = {DEBIAN_USER}\npassword = ofdb2\n")
    monkeypatch.setattr("raftctl.mysql.replication.clone._DEBIAN_FILE", debian_cnf)
    with db1.root() as root:
        root.execute("CREATE USER %s@localhost IDENTIFIED BY 'ofdb2' PASSWORD HISTORY 5", (DEBIAN_USER,))
        root.execute("ALTER USER %s@localhost IDENTIFIED BY 'ofdb1'", (DEBIAN_USER,))
        root.execute("INSTALL COMPONENT 'file://component_validate_password'")
    with db2.admin() as recipient:
        clone_from(recipient, db1.as_source_of(db2), clear(NOTHING), timeout=DEADLINE_S)
    db2.server.wait_exit()
    db2.server.start()
    before = executed(db2)
    with db2.admin() as admin:
        assert admin.scalar("SELECT @@GLOBAL.validate_password.length") > len("ofdb2")
        restore_debian_password(admin)
        assert admin.scalar("SELECT @@GLOBAL.super_read_only")
        login = dataclasses.replace(admin.endpoint, user=DEBIAN_USER, password=Secret("ofdb2"))
    with connect(login, connect_timeout=DEADLINE_S) as conn:
        assert conn.scalar("SELECT CURRENT_USER()") == f"{DEBIAN_USER}@localhost"
    assert executed(db2) == before
