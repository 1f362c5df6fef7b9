"""The files of tables outside InnoDB, carried from one server to another while both run."""

from __future__ import annotations

import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import MySQLError
from raftctl.mysql.accounts import changing_accounts
from raftctl.mysql.connection.errors import AccessDenied, LockWaitTimeout
from raftctl.mysql.erasing import NOTHING, clear
from raftctl.mysql.observe.files import server_files
from raftctl.mysql.other_engines import recipient, tables
from raftctl.mysql.other_engines.donor import Donor
from raftctl.mysql.other_engines.stage import DIRECTORY, Stage
from raftctl.mysql.replication.clone import clone_from
from raftctl.mysql.replication.replica import applier_state, set_delay
from raftctl.reports.table_files import BLOCK_BYTES, ListFiles, Lock, Read, Unlock
from tests.support.mysql_members import DEADLINE_S, executed, follow, start_members
from tests.support.waiting import wait_until

pytestmark = pytest.mark.mysql

TABLES = {
    "t.keyed": "(id INT PRIMARY KEY AUTO_INCREMENT, v FLOAT NOT NULL, KEY (v)) ENGINE=MyISAM DELAY_KEY_WRITE=1",
    "t.`no këy`": "(id INT, v FLOAT NOT NULL) ENGINE=MyISAM",
    "t.sheet": "(id INT NOT NULL DEFAULT 0, v FLOAT NOT NULL) ENGINE=CSV",
    "t.`päcked-2`": "(id INT, v FLOAT NOT NULL) ENGINE=ARCHIVE",
    "mysql.own": "(id INT, v FLOAT NOT NULL) ENGINE=MyISAM",
}


def run(member, *statements):
    with member.root() as root:
        for statement in statements:
            root.execute(statement)


def files_of(member):
    with member.admin() as conn:
        return server_files(conn, timeout=DEADLINE_S)


def rows(member):
    with member.root() as root:
        return {name: root.query(f"SELECT id, v + 0e0 AS v FROM {name} ORDER BY 1, 2") for name in TABLES}


class Pair:
    def __init__(self, donor, replica):
        self.db1, self.db2 = donor, replica
        self.donor = Donor(donor.admin, files_of(donor))
        self.emptied = recipient.Emptied()

    def clone(self):
        with self.db2.admin() as conn:
            clone_from(conn, self.db1.as_source_of(self.db2), clear(NOTHING), timeout=DEADLINE_S)
        self.db2.server.wait_exit()
        self.db2.server.start()
        with self.db2.admin() as conn, self.stage() as stage:
            self.emptied = recipient.survey(conn, tables.durable(conn))
            stage.create_missing(self.emptied.tables, self.donor.answer)
            recipient.set_exec_mode(conn, recipient.IDEMPOTENT)
        follow(self.db2, self.db1)

    def stage(self):
        files = files_of(self.db2)
        return Stage(Path(files.datadir), files.owner)

    def carry(self, ask=None):
        ask = ask or self.donor.answer
        with self.stage() as stage:

            def attempt():
                with contextlib.suppress(recipient.Behind, LockWaitTimeout):
                    return recipient.carry(self.emptied, stage, self.db2.admin, ask=ask, ask_slowly=ask)

            left = wait_until(attempt, what="the tables to arrive", timeout=DEADLINE_S)
        with self.db2.admin() as conn:
            recipient.set_exec_mode(conn, "STRICT")
        return left

    def assert_equal(self):
        wanted = GTIDSet.parse(executed(self.db1))
        wait_until(lambda: wanted <= GTIDSet.parse(executed(self.db2)), what="db2 to catch up", timeout=DEADLINE_S)
        assert rows(self.db2) == rows(self.db1)


@pytest.fixture(scope="module")
def pair(module_mysqld_factory):
    pair = Pair(*start_members(module_mysqld_factory, "db1", "db2"))
    run(pair.db1, "CREATE TABLE t.volatile (id INT) ENGINE=MEMORY")
    for name, definition in TABLES.items():
        run(pair.db1, f"CREATE TABLE {name} {definition}", f"INSERT INTO {name} (v) VALUES (151.20929), (2), (3)")
    run(pair.db1, "CREATE TABLE t.merged (id INT, v FLOAT NOT NULL) ENGINE=MERGE UNION=(t.`no këy`) INSERT_METHOD=LAST")
    run(pair.db1, *["INSERT INTO t.keyed (v) SELECT v + 1 FROM t.keyed"] * 14)
    pair.clone()
    return pair


def test_they_arrive_exactly_while_an_application_writes_to_them(pair):
    assert [str(table) for table in pair.emptied.tables] == [
        "mysql.own",
        "t.keyed",
        "t.merged",
        "t.no këy",
        "t.päcked-2",
        "t.sheet",
    ]
    stop, rounds = threading.Event(), []

    def write():
        with pair.db1.root() as root:
            while not stop.wait(0.02):
                for name in (*TABLES, "t.merged"):
                    root.execute(f"INSERT INTO {name} (v) VALUES (%s)", (len(rounds) / 7,))
                for name in ("t.keyed", "t.`no këy`", "t.sheet"):
                    root.execute(f"UPDATE {name} SET v = v + 1 ORDER BY id, v LIMIT 1")
                root.execute("DELETE FROM t.keyed ORDER BY id LIMIT 1")
                rounds.append(1)

    with ThreadPoolExecutor(1) as thread:
        writing = thread.submit(write)
        try:
            wait_until(lambda: len(rounds) > 5, what="writes before")
            assert pair.carry().tables == ()
            before = len(rounds)
            wait_until(lambda: len(rounds) > before + 5, what="writes afterwards")
        finally:
            stop.set()
        writing.result()
    pair.assert_equal()
    with pair.db2.root() as root:
        assert {row["Msg_text"] for row in root.query(f"CHECK TABLE {', '.join(TABLES)}")} == {"OK"}
    assert not Path(files_of(pair.db2).datadir, DIRECTORY).exists()


@pytest.mark.parametrize("lock", ["account", "backup"])
def test_no_lock_of_raftctl_breaks_a_replica_that_applies_such_writes(pair, lock):
    pair.carry()
    stop, own = threading.Event(), Donor(pair.db2.admin, files_of(pair.db2))

    def write(table):
        with pair.db1.root() as root:
            while not stop.wait(0.002):
                root.execute(f"INSERT INTO {table} (v) VALUES (1)")

    with ThreadPoolExecutor(4) as threads, pair.db2.admin() as conn:
        writing = [threads.submit(write, table) for table in ("t.t", "t.t", "t.keyed", "t.`no këy`")]
        try:
            for _ in range(25):
                with contextlib.suppress(LockWaitTimeout):
                    if lock == "backup":
                        own.answer(Unlock(own.answer(Lock()).session))
                    else:
                        with changing_accounts(conn) as change:
                            change.execute("ALTER USER raftctl_read ACCOUNT UNLOCK")
                assert applier_state(conn) == "ON"
        finally:
            stop.set()
        assert [one.result() for one in writing] == [None] * 4
    pair.assert_equal()


def test_under_the_lock_only_the_changed_blocks_are_sent(pair):
    sent = []

    def ask(question):
        answer = pair.donor.answer(question)
        sent.append(len(answer.data or b""))
        return answer

    run(pair.db1, "FLUSH LOCAL TABLES")
    with pair.stage() as stage:
        stage.update(listed := ask(ListFiles()), ask)
        assert sum(sent) == sum(file.size for file in listed.files) > 4 * BLOCK_BYTES
        run(pair.db1, "INSERT INTO t.`no këy` VALUES (1, 1)")
        sent.clear()
        stage.update(locked := ask(Lock()), ask)
        ask(Unlock(locked.session))
    assert 0 < sum(sent) < BLOCK_BYTES


def test_a_lock_that_has_not_lasted_installs_nothing(pair):
    pair.carry()

    def lose_the_lock(question):
        if isinstance(question, Unlock):
            run(pair.db1, f"KILL {question.session}", "INSERT INTO t.sheet VALUES (7, 7)")
        return pair.donor.answer(question)

    with pair.stage() as stage, pytest.raises(MySQLError):
        recipient.carry(pair.emptied, stage, pair.db2.admin, ask=lose_the_lock, ask_slowly=lose_the_lock)
    pair.assert_equal()


def test_a_donor_that_lacks_what_the_replica_has_applied_does_not_confirm(pair):
    locked = pair.donor.answer(Lock())
    later = GTIDSet.parse("aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa:1")
    with pytest.raises(MySQLError):
        pair.donor.answer(Unlock(locked.session, after=later))


def test_the_lock_holds_only_these_tables_and_ends_by_itself(pair):
    pair.donor.answer(Lock())
    with pair.db1.root() as root:
        root.execute("SET SESSION lock_wait_timeout = 1")
        root.execute("INSERT INTO t.t (v) VALUES (1)")
        assert root.scalar("SELECT COUNT(*) FROM t.keyed")
        with pytest.raises(LockWaitTimeout):
            root.execute("INSERT INTO t.keyed (v) VALUES (1)")
    run(pair.db1, "INSERT INTO t.keyed (v) VALUES (1)")


def test_no_flush_begins_beside_a_long_read(pair):
    """It would make all other readers wait for that read."""
    age = "SELECT MAX(TIME) FROM performance_schema.processlist WHERE INFO LIKE 'SELECT SLEEP%'"
    with pair.db1.root() as slow, pair.db1.root() as root, ThreadPoolExecutor(1) as thread:
        thread.submit(slow.query, "SELECT SLEEP(50) FROM t.keyed LIMIT 1")
        try:
            wait_until(lambda: (root.scalar(age) or 0) >= 2, what="the read to be long")
            with pytest.raises(LockWaitTimeout):
                pair.donor.answer(Lock())
            root.execute("SET SESSION lock_wait_timeout = 1")
            assert root.scalar("SELECT COUNT(*) FROM t.keyed")
        finally:
            root.execute(f"KILL QUERY {slow.thread_id}")


@pytest.mark.parametrize("name", ["auto.cnf", "t/t.ibd", "../../../etc/passwd", "/etc/passwd"])
def test_only_the_listed_files_are_served(pair, name):
    pair.donor.answer(ListFiles())
    with pytest.raises(FileNotFoundError):
        pair.donor.answer(Read(name))


def test_an_account_that_may_not_lock_says_so(pair):
    run(pair.db1, "SET sql_log_bin = 0", "REVOKE LOCK TABLES ON *.* FROM raftctl@localhost")
    try:
        with pytest.raises(AccessDenied):
            pair.donor.answer(Lock())
    finally:
        run(pair.db1, "SET sql_log_bin = 0", "GRANT LOCK TABLES ON *.* TO raftctl@localhost")


def test_a_table_that_the_donor_cannot_open_holds_back_no_other(pair):
    run(pair.db1, "SET sql_log_bin = 0", "CREATE TABLE t.bad (id INT) ENGINE=MyISAM", "FLUSH TABLES")
    Path(files_of(pair.db1).datadir, "t/bad.MYI").write_bytes(b"no index")
    try:
        locked = pair.donor.answer(Lock())
        pair.donor.answer(Unlock(locked.session))
    finally:
        run(pair.db1, "SET sql_log_bin = 0", "DROP TABLE t.bad")
    names = {file.name for file in locked.files}
    assert ([str(table) for table in locked.broken], "t/keyed.MYD" in names, "t/bad.MYD" in names) == (
        ["t.bad"],
        True,
        False,
    )


def test_they_arrive_at_a_replica_that_lags_longer_than_an_idle_lock_lasts(pair):
    def write_first(question):
        if isinstance(question, ListFiles | Lock):
            run(pair.db1, "INSERT INTO t.sheet VALUES (8, 8)")
        return pair.donor.answer(question)

    with pair.db2.admin() as conn, pair.stage() as stage:
        recipient.set_exec_mode(conn, recipient.IDEMPOTENT)
        set_delay(conn, tables.IDLE_SECONDS + 2, timeout=DEADLINE_S)
        try:
            left = recipient.carry(pair.emptied, stage, pair.db2.admin, ask=write_first, ask_slowly=pair.donor.answer)
        finally:
            set_delay(conn, 0, timeout=DEADLINE_S)
            recipient.set_exec_mode(conn, "STRICT")
    assert left.tables == ()
    pair.assert_equal()


def test_a_renamed_table_arrives_and_a_converted_one_stays_named(pair):
    for name in ("t.a", "t.b"):
        run(pair.db1, f"CREATE TABLE {name} (id INT) ENGINE=MyISAM", f"INSERT INTO {name} VALUES (1)")
    pair.clone()
    run(pair.db1, "RENAME TABLE t.a TO t.renamed")
    assert pair.carry().tables == ()
    with pair.db2.root() as root:
        assert root.scalar("SELECT id FROM t.renamed") == 1
    run(pair.db1, "ALTER TABLE t.b ENGINE=InnoDB")
    assert "t.b" in [str(table) for table in pair.carry().tables]
