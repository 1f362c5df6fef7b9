"""Copy databases from a MySQL 8.0 with RDS's privileges into a cluster."""

from __future__ import annotations

import contextlib
import multiprocessing
import os
import re
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from msgspec.structs import replace

from raftctl.client.mysql_login import admin_endpoint
from raftctl.errors import MySQLError, RaftctlError
from raftctl.inventory.model import ConnectionType
from raftctl.mysql.connection.client import connect
from raftctl.mysql.connection.errors import UnknownServer
from raftctl.mysql.sources.copy_snapshot import SourceBusy, changes, definitions, objects, writes_paused
from raftctl.mysql.sources.login import connect_to_source, read_login
from raftctl.mysql.table_definitions import quoted
from raftctl.operations.source_copy import SourceCopy
from raftctl.operations.source_judge import MoveJudge
from raftctl.secret import Secret
from tests.support.outside_source import USER, outside_source
from tests.support.programs.sshd import sshd
from tests.support.stage import CALM, reopened, start_stage
from tests.support.waiting import wait_until

ODD = "-ö d`d %s{0};"
ODD_OBJECTS = (
    f"CREATE DATABASE {quoted(ODD)} CHARSET latin1",
    f"USE {quoted(ODD)}",
    """CREATE TABLE `t %;``表` (id INT AUTO_INCREMENT PRIMARY KEY, b LONGBLOB, bits BIT(9), at TIMESTAMP(6), d DOUBLE,
       l TEXT, u TEXT CHARSET utf8mb4, g POINT, j JSON, twice DOUBLE AS (d * 2), hidden INT INVISIBLE, day DATE)""",
    "SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO', time_zone = '+05:30'",
    """INSERT INTO `t %;``表` (id, b, bits, at, d, l, u, g, j, hidden, day)
       WITH RECURSIVE n (i) AS (SELECT 0 UNION SELECT i + 1 FROM n WHERE i < 500)
       SELECT i, RANDOM_BYTES(1000), i, NOW(6), RAND(), RANDOM_BYTES(50), '😀\r\n\\\\q', POINT(RAND(), i), '{"ä": 1}',
       i, 0 FROM n""",
    "CREATE VIEW v AS SELECT id, b, bits, at, d, HEX(l), u, g, j, twice, hidden, day FROM `t %;``表`",
    "CREATE TRIGGER g BEFORE INSERT ON `t %;``表` FOR EACH ROW BEGIN SET NEW.d = 0; END",
    "CREATE PROCEDURE p() BEGIN -- it's kept\n SELECT 'ä;'; /* this too */ END",
    "CREATE FUNCTION f() RETURNS INT DETERMINISTIC RETURN 7",
    "CREATE TABLE ran (id SERIAL, server INT)",
    "CREATE EVENT `PRESERVE ENABLE` ON SCHEDULE EVERY 1 SECOND DO INSERT INTO ran (server) VALUES (@@server_id % 4711)",
    "CREATE EVENT off ON SCHEDULE AT '2037-01-01' ON COMPLETION PRESERVE DISABLE COMMENT 'ä' DO DO 'ö'",
)
SAME = (
    "SELECT * FROM v ORDER BY id",
    "SHOW CREATE PROCEDURE p",
    "SHOW CREATE EVENT off",
    "SELECT f(), @@collation_database",
    "SELECT ACTION_STATEMENT, DEFINER FROM information_schema.TRIGGERS WHERE TRIGGER_NAME = 'g'",
)
SESSIONS = f"SELECT ID FROM performance_schema.processlist WHERE USER = '{USER}'"


@pytest.fixture(scope="module")
def stage():
    with start_stage(namespaces=False, settings=CALM) as started:
        yield started


@pytest.fixture(scope="module")
def source():
    with outside_source(is_8_0=True, default_time_zone="-03:00") as started:
        with started.defaults_file.open("a") as file:
            file.write(f"ssl-ca={started.authority}\n")
        started.sql(
            "CREATE DATABASE big",
            "CREATE TABLE big.t (id SERIAL, a TEXT) SELECT REPEAT('x', 1000) AS a",
            *["INSERT INTO big.t (a) SELECT a FROM big.t"] * 16,
            "CREATE TABLE big.z (id INT PRIMARY KEY)",
        )
        yield started


def copy_of(stage, source, *databases, again=False):
    login = read_login(source.defaults_file)
    return SourceCopy(stage.cluster, stage.healthy_primary(), *login, databases, replaces=databases if again else ())


def on_primary(stage):
    inventory = stage.cluster.inventory
    endpoint = admin_endpoint(inventory.host(stage.healthy_primary()), inventory.admin, Secret(""))
    return connect(endpoint, connect_timeout=30, timeout=60)


def during_the_load(action):
    """Return a progress callback that runs `action` once."""
    left = [action]
    return lambda text: left.pop()() if left and text.startswith("copied") else None


def test_the_certificate_is_checked_as_the_file_says(source, tmp_path):
    def login(lines):
        (path := tmp_path / "login.cnf").write_text(source.defaults_file.read_text() + lines)
        return read_login(path)

    (tmp_path / "both.pem").write_text(source.authority.read_text() + source.authority.with_stem("ca-key").read_text())
    assert login("ssl-ca=both.pem")[0].authorities == source.authority.read_text().rstrip("\0")
    connect_to_source(*login(""), timeout=30).close()
    for lines in ("ssl-mode=VERIFY_IDENTITY", f"ssl-ca={source.authority.with_stem('client-cert')}"):
        with pytest.raises(UnknownServer):
            connect_to_source(*login(lines), timeout=30)


def test_a_prepared_transaction_prevents_the_snapshot_and_no_lock_stays(source):
    source.sql("XA START 'x'", "INSERT INTO big.z VALUES (1)", "XA END 'x'", "XA PREPARE 'x'")
    with connect(source.endpoint, connect_timeout=30, timeout=30) as conn:
        locker = connect(source.endpoint, connect_timeout=30)
        with pytest.raises(SourceBusy), writes_paused(locker, conn, objects(conn, ["big"]), insists=False):
            pass
        assert conn.execute("UPDATE big.t SET a = UUID() WHERE id = 1") == 1
    source.sql("XA ROLLBACK 'x'")


def test_the_source_frees_the_locks_of_a_silent_command(source):
    with connect(source.endpoint, connect_timeout=30, timeout=60) as conn:
        locker = connect(source.endpoint, connect_timeout=30)
        with pytest.raises(SourceBusy), writes_paused(locker, conn, objects(conn, ["big"]), insists=True):
            assert conn.execute("UPDATE big.t SET a = UUID() WHERE id = 1") == 1


@pytest.mark.parametrize("pause_seconds", [0, 0.2], ids=["short transactions", "overlapping transactions"])
def test_the_snapshot_is_exact_under_load(stage, source, pause_seconds):
    tables = (f"CREATE TABLE busy.{name} (id SERIAL)" for name in "ab")
    source.sql("DROP DATABASE IF EXISTS busy", "CREATE DATABASE busy", *tables)
    before, stop = source.executed(), threading.Event()

    def write(number):
        with source.root() as conn:
            while not stop.is_set():
                for sql in ("BEGIN", *(f"INSERT INTO busy.{name} VALUES ()" for name in "ab")):
                    conn.execute(sql)
                stop.wait(pause_seconds * (1 + number / 7))
                conn.execute("COMMIT")

    with ThreadPoolExecutor(4) as pool, contextlib.ExitStack() as stack:
        stack.callback(stop.set)
        writers = pool.map(write, range(4))
        wait_until(lambda: (source.executed() - before).count() > 10, what="writes")
        for _ in range(3):
            with copy_of(stage, source, "busy", again=True) as copy, on_primary(stage) as conn:
                count = (copy.run(print).snapshot - before).count()
                assert [conn.scalar(f"SELECT COUNT(*) FROM busy.{name}") for name in "ab"] == [count, count]
    list(writers)


def test_everything_arrives_and_no_event_runs_even_on_the_next_primary(stage, source):
    source.sql(*ODD_OBJECTS)
    with copy_of(stage, source, ODD) as copy:
        plan = copy.check()
        assert (plan.problems, plan.tables) == ([], 2)
        assert "PRESERVE ENABLE" in plan.warnings[-1]
        judge = MoveJudge(stage.cluster, stage.healthy_primary(), *read_login(source.defaults_file))
        assert not [text for text in judge.before_copy([ODD], 2, print).broken if "cannot be created" in text]
        assert copy.run(print).executed <= stage.executed(stage.healthy_primary())
        assert len(copy.check().problems) == 1  # it exists now
    source.sql(f"DROP EVENT {quoted(ODD)}.`PRESERVE ENABLE`")
    stage.switch_over()
    with on_primary(stage) as conn:
        conn.execute(use := f"USE {quoted(ODD)}")
        status = "SELECT STATUS FROM information_schema.EVENTS WHERE EVENT_NAME = %s"
        wait_until(lambda: conn.scalar(status, ("off",)) == "DISABLED", what="the takeover of the events")
        assert conn.scalar(status, ("PRESERVE ENABLE",)).endswith("SIDE_DISABLED")
        assert conn.scalar("SELECT COUNT(*) FROM ran WHERE server") == 0
        for sql in SAME:
            assert conn.query(sql) == source.sql(use, sql)


@pytest.mark.parametrize(
    ("statements", "named"),
    [
        ("DROP DATABASE bad", "bad"),
        ("CREATE TABLE m (id INT) ENGINE=MyISAM", "bad.m"),
        ("CREATE DEFINER = mover VIEW v AS SELECT 1", "mover@%"),
        ("CREATE TABLE t (id INT); CREATE VIEW v AS SELECT id FROM t; DROP TABLE t", "bad.v"),
        ("CREATE VIEW v AS SELECT id FROM other.t", "bad.v"),
        ("CREATE TABLE c (id INT, FOREIGN KEY (id) REFERENCES other.t (id))", "bad.c"),
        ("SET GLOBAL binlog_expire_logs_seconds = 60", "binlog_expire_logs_seconds"),
        ("SET GLOBAL sql_select_limit = 1000", "sql_select_limit"),
        ("REVOKE TRIGGER ON *.* FROM mover", "TRIGGER"),
        ("CREATE PROCEDURE mysql.rds_show_configuration() SELECT 'binlog retention hours' name, NULL value", "rds_set"),
    ],
)
def test_the_check_names_what_would_fail(stage, source, statements, named):
    other = ("CREATE DATABASE other", "CREATE TABLE other.t (id INT PRIMARY KEY)")
    try:
        source.sql(*other, "CREATE DATABASE bad", "USE bad", *statements.split(";"))
        with copy_of(stage, source, "bad") as copy:
            (problem,) = copy.check().problems
        assert named in problem
    finally:
        source.sql(
            *("DROP DATABASE IF EXISTS bad", "DROP DATABASE other", "GRANT TRIGGER ON *.* TO mover"),
            "SET GLOBAL binlog_expire_logs_seconds = DEFAULT, GLOBAL sql_select_limit = DEFAULT",
            "DROP PROCEDURE IF EXISTS mysql.rds_show_configuration",
        )


def test_the_rehearsal_names_all_that_the_cluster_refuses(stage, source):
    source.sql(
        *("CREATE DATABASE old", "USE old", "SET GLOBAL log_bin_trust_function_creators = 1"),
        "CREATE TABLE p (id DOUBLE AUTO_INCREMENT PRIMARY KEY, k INT, KEY (k), u INT UNIQUE)",
        "CREATE TABLE fine (u INT, FOREIGN KEY (u) REFERENCES p (u))",
        "CREATE VIEW of_p AS SELECT id FROM p",
        *("CREATE VIEW z AS SELECT u FROM fine", "CREATE VIEW of_z AS SELECT u FROM z"),
        "CREATE FUNCTION f() RETURNS INT RETURN 1",
        *("CREATE TABLESPACE shared", "CREATE TABLE t (id INT) TABLESPACE shared"),
        "CREATE PROCEDURE s() SHOW SLAVE STATUS",
        "CREATE TRIGGER g BEFORE INSERT ON p FOR EACH ROW SET NEW.k = @@expire_logs_days",
        "CREATE EVENT e ON SCHEDULE AT '2037-01-01' DO RESET MASTER",
    )
    primary, before = stage.healthy_primary(), stage.executed(stage.healthy_primary())
    found = MoveJudge(stage.cluster, primary, *read_login(source.defaults_file)).before_copy(["old"], 3, print)
    with on_primary(stage) as conn:
        since_8_4 = [] if conn.scalar("SELECT @@version").startswith("8.0") else ["old.e", "old.g", "old.p", "old.s"]
    assert sorted(re.findall(r"\bold\.\w+", " ".join(found.broken))) == sorted(["old.f", "old.t", *since_8_4])
    assert (stage.executed(primary), list(stage.sandbox.directory.glob("*/copies/*"))) == (before, [])


@pytest.mark.parametrize(
    ("change", "named"), [("ALTER TABLE big.z ADD more INT", "columns"), ("CREATE TABLE big.a (id SERIAL)", "tables")]
)
def test_a_schema_change_fails_the_copy(stage, source, change, named):
    with copy_of(stage, source, "big", again=True) as copy, pytest.raises(RaftctlError, match=named):
        copy.run(during_the_load(lambda: source.sql(change)))


def test_only_a_swap_of_copied_tables_counts_as_a_schema_change(source):
    source.sql("CREATE DATABASE swap", "CREATE TABLE swap.a (id INT)", "CREATE TABLE swap.b (id INT)")
    with connect(source.endpoint, connect_timeout=30, timeout=30) as conn:
        before = {name: definitions(conn, [name]) for name in ("big", "swap")}
        source.sql("USE swap", "RENAME TABLE a TO c, b TO a, c TO b")
        assert [name for name, old in before.items() if changes(old, definitions(conn, [name]))] == ["swap"]


def test_a_copy_through_ssh(stage, source, tmp_path):
    source.sql("CREATE DATABASE far", "CREATE TABLE far.t (id SERIAL) SELECT 7 AS id")
    with sshd(tmp_path / "sshd") as server:
        cluster, access = reopened(stage).cluster, server.access(become=False)
        hosts = tuple(replace(host, connection=ConnectionType.SSH, ssh=access) for host in cluster.inventory.hosts)
        cluster.inventory = replace(cluster.inventory, hosts=hosts)
        login = read_login(source.defaults_file)
        with SourceCopy(cluster, stage.healthy_primary(), *login, ("far",), replaces=()) as copy:
            assert copy.check().problems == []
            copy.run(print)
    with on_primary(stage) as conn:
        assert conn.scalar("SELECT id FROM far.t") == 7


@pytest.mark.parametrize("kill", ["KILL", "KILL QUERY"])
def test_a_truncated_dump_fails_the_copy(stage, source, kill):
    def interrupt():
        (reader,) = wait_until(lambda: source.sql(f"{SESSIONS} AND INFO LIKE '%`t` AS copied'"), what="the read")
        source.sql(f"{kill} {reader['ID']}")

    with copy_of(stage, source, "big", again=True) as copy, pytest.raises(RaftctlError, match="reading the source"):
        copy.run(during_the_load(interrupt))


@contextlib.contextmanager
def frozen_at(source, action):
    """Yield a callback that runs `action` while the dump cannot end."""

    def act():
        source.server.freeze()
        action()
        source.server.thaw()

    try:
        yield during_the_load(act)
    finally:
        source.server.thaw()


def test_a_switchover_goes_ahead_and_fails_the_copy(stage, source):
    with copy_of(stage, source, "big", again=True) as copy, frozen_at(source, stage.switch_over) as progress:
        with pytest.raises(RaftctlError, match=r"MySQL error \d+"):
            copy.run(progress)
        stage.wait_equal(stage.healthy_primary())


def test_the_load_ends_with_a_killed_command_and_can_be_repeated(stage, source):
    with copy_of(stage, source, "big", again=True) as copy, on_primary(stage) as conn:
        with frozen_at(source, lambda: os.kill(os.getpid(), signal.SIGKILL)) as progress:
            command = multiprocessing.get_context("fork").Process(target=copy.run, args=(progress,))
            command.start()
            command.join(120)
            assert command.exitcode == -signal.SIGKILL
            wait_until(lambda: conn.scalar("SELECT GET_LOCK('raftctl source copy', 0)"), what="the loader's end")
        wait_until(lambda: not source.sql(SESSIONS), what="the dump's end")
        assert copy.check().problems == []
        assert copy.run(print).snapshot == source.executed()
        with pytest.raises(MySQLError):
            conn.scalar("SELECT 1")  # with that lock, it looked like an earlier loader
    with on_primary(stage) as conn:
        assert conn.query("CHECKSUM TABLE big.t") == source.sql("CHECKSUM TABLE big.t")
    stage.wait_equal(stage.healthy_primary())
