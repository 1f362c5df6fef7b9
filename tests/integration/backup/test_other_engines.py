"""Backups have the rows of tables outside InnoDB, and a replay forgives only tables that lack rows (rule R19)."""

from __future__ import annotations

import itertools
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from msgspec.structs import replace

from raftctl.backup.restoring import restore
from raftctl.backup.restoring.side_server import RestoreInto, Verify
from raftctl.backup.saving import base, other_rows
from raftctl.errors import MySQLError, RefusedError
from raftctl.mysql.connection import variables
from raftctl.reports.backups import VerificationResult
from tests.support.backups import BackedUp, silent
from tests.support.mysql_members import start_members

pytestmark = [pytest.mark.mysql]

ENGINES = ("MyISAM", "CSV", "ARCHIVE")
UNLOGGED = "SET sql_log_bin = 0"


@pytest.fixture
def one(mysqld_factory, tmp_path):
    with BackedUp(start_members(mysqld_factory, "db1")[0], tmp_path) as made:
        yield made


def filled(name, engine):
    return f"CREATE TABLE t.{name} (v INT NOT NULL) ENGINE = {engine}", f"INSERT INTO t.{name} VALUES (1), (2)"


def values(*names):
    return lambda conn: [sorted(variables.column(conn, f"SELECT v FROM t.{name}")) for name in names]


def after_the_clone(one, monkeypatch, *rounds):
    """Run the statements of one round between each CLONE and its lock."""
    carry, left = other_rows.carry, iter(rounds)
    monkeypatch.setattr(other_rows, "carry", lambda *args: (one.sql(*next(left, ())), carry(*args))[1])


def ahead_of_its_gtids(one, monkeypatch, *, done, undone, logged, clones=1):
    """Make the first CLONE hold the statements `done`, which the member logs later as a part of `logged`."""
    copy = base._copy

    def cloning(*args):
        monkeypatch.setattr(base, "_copy", copy)
        one.sql(UNLOGGED, *done)
        options = copy(*args)
        one.sql(UNLOGGED, *undone, "SET sql_log_bin = 1", *logged)
        return options

    monkeypatch.setattr(base, "_copy", cloning)
    monkeypatch.setattr(base, "_CLONES_MAX", clones)


def test_rows_that_are_written_without_pause_are_restored_and_compared(one):
    one.sql(*(statement for engine in ENGINES for statement in filled(engine, engine)))
    one.sql("CREATE TABLE t.merged (v INT NOT NULL) ENGINE = MERGE UNION = (t.MyISAM)", *filled("heap", "MEMORY"))
    ends, read = threading.Event(), values(*ENGINES, "t", "merged")

    def write():
        with one.member.root() as conn:
            for number in itertools.takewhile(lambda _: not ends.wait(0.01), itertools.count(3)):
                for name in (*ENGINES, "t"):
                    conn.execute(f"INSERT INTO t.{name} (v) VALUES ({number})")
                for name in ("MyISAM", "CSV", "heap"):
                    conn.execute(f"UPDATE t.{name} SET v = v + 1 ORDER BY v LIMIT 1")

    with ThreadPoolExecutor(1) as thread:
        writing = thread.submit(write)
        try:
            first = one.back_up()
        finally:
            ends.set()
        writing.result()
    one.archive()
    with one.member.root() as conn:
        assert (first.emptied, one.restored(read), one.built.differences) == ((), read(conn), ())
    passed = one.verify()
    assert (passed.outcome, passed.base) == (VerificationResult.PASSED, first.copy)
    one.sql(UNLOGGED, "INSERT INTO t.ARCHIVE VALUES (-1)")
    assert one.verify().outcome is VerificationResult.DIFFERENT


def test_ddl_during_the_backup_costs_no_row(one, monkeypatch):
    one.sql(*(statement for name in "abcd" for statement in filled(name, "MyISAM")), *filled("e", "InnoDB"))
    converting = ("RENAME TABLE t.a TO t.moved", "ALTER TABLE t.moved ENGINE = InnoDB")
    others = (
        *("RENAME TABLE t.b TO t.x, t.c TO t.b, t.x TO t.c", "DELETE FROM t.b WHERE v = 1", "DROP TABLE t.d"),
        *("ALTER TABLE t.c ADD w INT", "ALTER TABLE t.e ENGINE = CSV", *filled("`f-ü`", "ARCHIVE")),
    )
    after_the_clone(one, monkeypatch, converting, others)
    assert one.back_up().gtids == one.ask().executed
    assert one.restored(values("moved", "b", "c", "e", "`f-ü`")) == [[1, 2], [2], [1, 2], [1, 2], [1, 2]]


def test_ddl_without_pause_costs_neither_the_backup_nor_a_row(one):
    one.sql(*filled("kept", "MyISAM"))
    ends, read = threading.Event(), values("kept")
    swap = "RENAME TABLE t.kept TO t.old, t.new TO t.kept"

    def alter():
        while not ends.is_set():
            one.sql(
                "CREATE TABLE t.new LIKE t.kept", "INSERT INTO t.new SELECT v + 1 FROM t.kept", swap, "DROP TABLE t.old"
            )

    with ThreadPoolExecutor(1) as thread:
        altering = thread.submit(alter)
        try:
            one.back_up()
        finally:
            ends.set()
        altering.result()
    one.archive()
    with one.member.root() as conn:
        assert one.restored(read) == read(conn)


def test_a_clone_that_has_ddl_without_its_gtids_gives_the_members_tables(one, monkeypatch):
    one.sql(*(statement for name in ("kept", "new", "keyed") for statement in filled(name, "MyISAM")))
    created = "CREATE TABLE t.`ü%` (id INT AUTO_INCREMENT KEY, v INT, e ENUM('é', '5%') DEFAULT 'é') ENGINE = ARCHIVE"
    keyed, swap = "ALTER TABLE t.keyed ADD KEY (v)", "RENAME TABLE t.kept TO t.old, t.new TO t.kept"
    ahead_of_its_gtids(
        one,
        monkeypatch,
        done=(created, keyed, "RENAME TABLE t.kept TO t.old"),
        undone=("DROP TABLE t.`ü%`", "DROP INDEX v ON t.keyed", "RENAME TABLE t.old TO t.kept"),
        logged=(
            *(created, keyed, swap, "INSERT INTO t.`ü%` (v) VALUES (5)", "INSERT INTO t.kept VALUES (3)"),
            *("CREATE VIEW t.seen AS SELECT v FROM t.kept", "INSERT INTO t.t (v) VALUES (4)"),
        ),
    )
    made, names = one.back_up(), ("kept", "old", "keyed", "`ü%`", "seen", "t")

    def read(conn):
        return values(*names)(conn), [conn.query(f"SHOW CREATE TABLE t.{name}") for name in ("keyed", "`ü%`")]

    with one.member.root() as conn:
        assert (made.gtids, made.emptied, one.restored(read)) == (one.ask().executed, (), read(conn))


def test_a_clone_that_has_dropped_the_last_such_table_can_be_restored(one, monkeypatch):
    created, dropped = filled("m", "MyISAM")[0], "DROP TABLE t.m"
    one.sql(created)
    ahead_of_its_gtids(one, monkeypatch, done=[dropped], undone=[created], logged=[dropped])
    one.back_up()
    one.sql("INSERT INTO t.t (v) VALUES (4)")
    one.archive()
    assert one.restored(values("t")) == [[4]]


@pytest.mark.parametrize(
    ("done", "undone", "clones"),
    [
        ("DROP TABLE IF EXISTS t.m", filled("m", "MyISAM")[0], 1),
        ("ALTER TABLE t.m ADD w INT, ENGINE = InnoDB", "ALTER TABLE t.m DROP w, ENGINE = MyISAM", 2),
        ("CREATE TABLE t.heap (v INT) ENGINE = MEMORY", "DROP TABLE t.heap", 2),
    ],
    ids=["dropped", "converted", "memory"],
)
def test_a_backup_has_the_gtid_of_each_statement_that_its_clone_holds(one, monkeypatch, done, undone, clones):
    if "t.m" in done:
        one.sql(filled("m", "MyISAM")[0])
    ahead_of_its_gtids(one, monkeypatch, done=[done], undone=[undone], logged=[done], clones=clones)
    assert one.back_up().gtids == one.ask().executed
    one.sql("INSERT INTO t.t (v) VALUES (4)")
    one.archive()
    assert one.restored(values("t")) == [[4]]


def test_a_statement_that_has_run_twice_is_noticed(one, monkeypatch):
    one.sql(*filled("m", "MyISAM"), "CREATE TRIGGER t.stays BEFORE INSERT ON t.m FOR EACH ROW SET NEW.v = 1")
    keyed = "ALTER TABLE t.m ADD KEY (v)"
    ahead_of_its_gtids(one, monkeypatch, done=[keyed], undone=["DROP INDEX v ON t.m"], logged=[keyed])
    with pytest.raises(other_rows.Overtaken):
        one.back_up()


def test_a_backup_that_cannot_lock_names_the_tables_and_is_not_verified(one):
    one.sql(*filled("m", "MyISAM"), *filled("a", "ARCHIVE"))
    one.sql(UNLOGGED, "REVOKE LOCK TABLES ON *.* FROM raftctl@localhost")
    assert one.verify().outcome is VerificationResult.SKIPPED
    assert one.repository.catalog().bases()[-1].emptied == ("t.a", "t.m")


def test_a_restore_takes_the_rows_that_the_newest_backup_has_missed_from_an_earlier_one(one, monkeypatch):
    one.sql(*filled("m", "MyISAM"), *filled("c", "CSV"), *filled("heap", "MEMORY"))
    whole = one.back_up()
    one.sql("INSERT INTO t.m VALUES (3)")
    one.sql(UNLOGGED, "REVOKE LOCK TABLES ON *.* FROM raftctl@localhost")
    monkeypatch.setattr(base, "WITH_FILES", {"MYISAM"})  # CSV plays an engine such as MyRocks
    newest = one.back_up()
    one.archive()
    assert (newest.missed, newest.uncopyable) == ({"t.m"}, ("t.c",))
    assert (one.restored(values("m")), one.built.route.base.copy) == ([[1, 2, 3]], whole.copy)


def test_only_tables_that_lack_rows_may_miss_one(one):
    one.sql(*filled("heap", "MEMORY"), *filled("m", "MyISAM"))
    one.back_up()
    one.sql("UPDATE t.heap SET v = 3", "RENAME TABLE t.heap TO t.pile", "DELETE FROM t.pile", *filled("heap", "InnoDB"))
    one.archive()
    assert (one.restored(values("heap")), one.built.differences) == ([[1, 2]], ())

    for name in ("t", "m"):
        one.sql(UNLOGGED, f"INSERT INTO t.{name} (v) VALUES (7)", "SET sql_log_bin = 1", f"DELETE FROM t.{name}")
        one.archive()
        with pytest.raises(MySQLError, match="1032"):
            one.restored(silent)
        one.back_up()


def test_rows_that_the_base_lacks_are_refused_unless_they_are_accepted(one, monkeypatch, tmp_path):
    one.sql(*filled("heap", "MEMORY"), *filled("m", "MyISAM"))
    monkeypatch.setattr(other_rows, "carry", lambda *_: [])
    older = replace(one.back_up(), has_other_engines=False, emptied=("t.heap",))  # it names only some
    assert (older.origin.lacks_rows, one.repository.catalog().is_verified(older)) == (True, False)
    one.sql("UPDATE t.m SET v = 5", "ALTER TABLE t.m ENGINE = InnoDB", "DELETE FROM t.m", "INSERT INTO t.m VALUES (9)")
    one.archive()
    route, aside, found = replace(one.plan().route, base=older), one.site.aside("test"), []
    for job in (RestoreInto(route=route, directory=str(tmp_path / "i")), Verify(route=route)):
        one.site.find_mysqld = lambda: aside.mysqld  # so the job does not lower this process's priority
        with pytest.raises(RefusedError) as refused:
            job.run(one.site, silent)
        assert (refused.value.reason, "t.m" in refused.value.causes[0]) == ("rows-differ", True)
    built = restore.build(one.repository, route, aside, silent, then=lambda conn: found.extend(values("m")(conn)))
    assert (found, len(built.differences)) == ([[9]], 1)

    one.sql("DROP TABLE t.m")
    one.archive()
    assert restore.build(one.repository, replace(one.plan().route, base=older), aside, silent).differences == ()
