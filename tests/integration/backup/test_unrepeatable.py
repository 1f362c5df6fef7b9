"""What a replay cannot repeat makes a base backup due, and no restore takes it for granted (rule R19)."""

from __future__ import annotations

import time

import pytest

from raftctl.backup.restoring.search import listing_of
from raftctl.errors import MySQLError, RefusedError
from raftctl.mysql import copies
from raftctl.reports.backups import Hazard, Schedule, VerificationResult
from tests.support.backups import BackedUp
from tests.support.mysql_members import start_members

pytestmark = [pytest.mark.mysql, pytest.mark.timeout(900)]

NEVER = Schedule(1e10, 0.0)


@pytest.fixture
def one(mysqld_factory, tmp_path):
    (outside := tmp_path / "outside").mkdir()

    def make(name):
        return mysqld_factory(name, innodb_directories=outside, secure_file_priv=outside)

    with BackedUp(start_members(make, "db1")[0], tmp_path) as made:
        made.back_up()
        yield made


def selecting(sql):
    return lambda conn: [value for row in conn.query(sql) for value in row.values()]


def summary(one):
    one.archive()
    return one.repository.catalog().summary(one.archiver.history.history)


def windows(one):
    return listing_of(one.repository.catalog()).windows


def refusal(one, **target):
    with pytest.raises(RefusedError) as refused:
        one.plan(**target)
    return refused.value.reason


def test_imported_tablespace_is_restorable_from_the_next_base_backup_on(one):
    one.sql("INSERT INTO t.t VALUES (1, 7)", "CREATE TABLE t.u LIKE t.t", "ALTER TABLE t.u DISCARD TABLESPACE")
    assert summary(one).hazard is None
    with one.member.root() as conn:
        conn.execute("FLUSH TABLES t.t FOR EXPORT")
        for suffix in ("ibd", "cfg"):
            (one.member.server.datadir / f"t/t.{suffix}").copy(one.member.server.datadir / f"t/u.{suffix}")
    imported = one.sql("ALTER TABLE t.u IMPORT TABLESPACE")
    one.sql("UPDATE t.u SET v = 8")
    between, found, (before,) = time.time(), summary(one), windows(one)
    assert (found.hazard, found.reaches_back, found.is_base_due(NEVER, time.time())) == (Hazard.IMPORT, None, True)
    assert refusal(one, accepts_differences=True) == "archive-gap"
    assert one.plan(time=before.last).route == one.plan(before=imported).route

    one.sql("UPDATE t.t SET v = 0")
    assert one.verify().outcome is VerificationResult.PASSED
    one.sql("UPDATE t.u SET v = v + 1")
    found, made = summary(one), one.repository.catalog().bases()[-1]
    assert (found.hazard, found.reaches_back, found.is_base_due(NEVER, time.time())) == (None, made.at, False)
    assert [span.first <= between <= span.last for span in windows(one)] == [False, False]
    assert (refusal(one, time=between), one.restored(selecting("SELECT v FROM t.u"))) == ("archive-gap", [9])


def test_rows_that_a_replay_numbers_in_another_order_need_the_flag(one):
    numbered = selecting("SELECT v FROM t.keyless ORDER BY id")
    one.sql("CREATE TABLE t.keyless (v INT)")
    with one.member.root() as slow:
        slow.execute("BEGIN")
        slow.execute("INSERT INTO t.keyless VALUES (1)")
        one.sql("INSERT INTO t.keyless VALUES (2)", "CREATE TABLE t.between LIKE t.t")  # DDL keeps the appliers apart
        slow.execute("COMMIT")
        slow.execute("ALTER TABLE t.keyless ADD id INT AUTO_INCREMENT PRIMARY KEY")
        assert numbered(slow) == [1, 2]
    assert (summary(one).hazard, refusal(one)) == (Hazard.NUMBERING, "rows-in-doubt")
    assert len(one.plan(accepts_differences=True).caveats) == 1
    assert one.restored(numbered, accepts_differences=True) == [2, 1]


def test_archive_names_files_outside_the_log_and_goes_on_after_an_incident(one):
    outside = one.directory / "outside"
    one.sql(f"CREATE TABLESPACE s ADD DATAFILE '{outside}/s.ibd'")
    one.archive()
    with pytest.raises(MySQLError, match="3121"):
        one.restored(copies.tables, accepts_differences=True)

    (outside / "rows").write_text("1\t1\n")
    one.sql("SET binlog_format = STATEMENT", f"LOAD DATA INFILE '{outside}/rows' INTO TABLE t.t")
    one.sql("CREATE TABLE t.m (v TEXT) ENGINE = MyISAM", "SET GLOBAL max_binlog_stmt_cache_size = 4096")
    one.sql("SET GLOBAL binlog_stmt_cache_size = 4096")
    with pytest.raises(MySQLError) as unlogged:
        one.sql("INSERT INTO t.m VALUES (REPEAT('x', 30000)), (REPEAT('y', 30000))")
    one.sql("INSERT INTO t.t VALUES (2, 2)")
    assert (unlogged.value.code, summary(one).archived) == (1705, one.ask().executed)
    found = [each.hazard for each in one.repository.catalog().unrepeatable(one.archiver.history.history)]
    assert found == [Hazard.TABLESPACE_FILE, Hazard.STATEMENT, Hazard.INCIDENT]
    assert refusal(one, accepts_differences=True) == "archive-gap"


def test_replay_repeats_components_functions_and_tables_in_other_directories(one):
    def state(conn):
        functions = selecting("SELECT name FROM mysql.func")(conn)
        return copies.components(conn), functions, conn.query("TABLE t.far"), conn.query("SHOW CREATE VIEW t.told")

    one.sql(
        "CREATE USER without_password",
        "INSTALL COMPONENT 'file://component_validate_password', 'file://component_audit_api_message_emit'",
        "CREATE VIEW t.told AS SELECT audit_api_message_emit_udf('a', 'b', 'c') AS said",
        "CREATE FUNCTION service_get_read_locks RETURNS INT SONAME 'locking_service.so'",
        f"CREATE TABLE t.far (id INT PRIMARY KEY) DATA DIRECTORY = '{one.directory}/outside'",
        "INSERT INTO t.far VALUES (1)",
    )
    assert summary(one).hazard is None
    with one.member.root() as conn:
        expected = state(conn)
        assert copies.add_components(conn, [*expected[0], "file://absent"]) == ["file://absent"]
    assert (one.restored(state), one.built.notes, len(expected[0])) == (expected, (), 2)
