"""A move ends with equal rows and an application that works, or says why it does not."""

from __future__ import annotations

import itertools
import json
from collections.abc import Iterator

import pytest

from raftctl.sandbox.cluster import Target
from raftctl.status.model import IssueCode
from tests.support import moves
from tests.support.outside_source import PRIVILEGES, USER, outside_source
from tests.support.sources import (
    assert_same_rows,
    create_ledger,
    lost_afterwards,
    set_account,
    wait_followed,
    writing_to,
)
from tests.support.stage import CALM, Stage, start_stage

pytestmark = [pytest.mark.mysql, pytest.mark.timeout(600)]


class Move(moves.Move):
    """The source has the table shop.t with one row."""

    def differences(self, options: str = "", *, code: int) -> set[tuple[str, str]]:
        report = json.loads(self.run(f"checksum --source old --max-read 30s -o json {options}", code=code).stdout)
        assert (report["source"], report["unsettled"]) == ("old", [])
        return {(one["table"], one["kind"]) for one in report["differences"]}

    def insert(self, rows: int, value: int) -> None:
        self.source.sql(*[f"INSERT INTO shop.t (v) VALUES ({value})"] * rows)

    def wait_until_refused(self) -> None:
        now = self.stage.wait(lambda now: "history" in (now.sources[0].error or ""), "the change is named")
        assert IssueCode.SOURCE_FAILING in {issue.code for issue in now.issues}

    def restart_controllers(self) -> None:
        for name in self.stage.sandbox.layout.names:
            self.stage.sandbox.kill(name, Target.CONTROLLER, restart=False)
        for name in self.stage.sandbox.layout.names:
            self.stage.sandbox.start(name, Target.CONTROLLER)
        self.wait_for_members()

    def wait_for_members(self) -> None:
        self.stage.wait(lambda now: now.quorum.ok and not now.availability_issues, "all members work")

    def switch_over(self) -> None:
        self.run("switchover --yes")
        self.wait_for_members()


@pytest.fixture(scope="module")
def stage() -> Iterator[Stage]:
    with start_stage(namespaces=False, settings=(*CALM, "failover.when_slow=warn")) as started:
        yield started


@pytest.fixture
def move(stage: Stage) -> Iterator[Move]:
    with outside_source(binlog_ignore_db="unlogged") as source:
        create_ledger(source, "shop")
        source.sql("ALTER DATABASE shop CHARSET utf8mb4")
        (move := Move(stage, source)).insert(1, 0)
        yield move
        stage.raftctl("source", "remove", "old", "--yes")
        move.here("DROP DATABASE IF EXISTS shop", "DROP DATABASE IF EXISTS audit", "DROP USER IF EXISTS clerk")


def test_a_database_that_would_bring_no_rows_is_refused(move: Move) -> None:
    move.source.sql("CREATE DATABASE crm", "CREATE DATABASE unlogged")
    for option, name in itertools.product(["--database", "--copy"], ["shop,crm", "Shop", "unlogged"]):
        assert name in move.add(f"{option} {name}", code=1).stderr
    move.source.sql(f"REVOKE {PRIVILEGES} ON *.* FROM {USER}", f"GRANT REPLICATION SLAVE ON *.* TO {USER}")
    move.add("--database shop,crm", code=1)
    said = move.add("--database shpo", code=1).stderr
    assert ("sees no database 'shpo'" in said, "REPLICATION CLIENT" in said) == (True, True), said
    assert move.stage.status().sources == ()
    assert "sees no database 'shpo'" in move.add("--database shpo --accept-differences").stderr
    move.add("--database shpo")  # as for a new password
    assert "lacks SELECT" in move.run("checksum --source old", code=1).stderr
    assert "'shpo' does not exist here" in move.cut_over(code=1).stderr


def test_what_would_fail_is_named_before_the_cutover(move: Move) -> None:
    create_ledger(move.source, "audit")
    trigger = "TRIGGER shop.{} BEFORE INSERT ON shop.t FOR EACH ROW "
    move.source.sql(f"CREATE {trigger.format('logs')} INSERT INTO audit.t (v) VALUES (NEW.v)")
    assert "audit.t" in move.add().stderr
    move.source.sql(
        *("CREATE USER clerk", "GRANT ALL ON shop.* TO clerk", "USE shop"),
        f"CREATE DEFINER = clerk {trigger.format('later')} SET NEW.v = 1",
        "CREATE DEFINER = clerk VIEW v AS SELECT n FROM t",
        "CREATE DEFINER = clerk PROCEDURE p() DELETE FROM t",
        "CREATE DEFINER = clerk EVENT e ON SCHEDULE AT '2037-01-01' DO DO 1",
        *("SET sql_log_bin = 0", "CREATE FUNCTION f() RETURNS INT DETERMINISTIC RETURN 1"),
    )
    wait_followed(move.stage, move.source)
    refusal = move.run("source cutover old --dry-run", code=1).stderr  # the source is still writable
    for named in (
        "audit.t",
        "trigger shop.later",
        "view shop.v",
        "procedure shop.p",
        "event shop.e",
        "function shop.f",
    ):
        assert named in refusal
    move.here("CREATE DATABASE audit", "CREATE TABLE audit.t (n SERIAL, v INT)", "CREATE USER clerk")
    assert "lacks the privilege TRIGGER" in move.cut_over(code=1).stderr
    move.here("GRANT ALL ON shop.* TO clerk")
    assert "function shop.f" in move.cut_over(code=1).stderr
    move.here("CREATE FUNCTION shop.f() RETURNS INT DETERMINISTIC RETURN 1")
    move.cut_over()
    assert move.here("CALL shop.p()", "INSERT INTO shop.t VALUES (5, 5)", "SELECT n FROM shop.v") == "5"


def test_a_heartbeat_does_not_prevent_the_cutover_and_a_disabled_event_stays_off(move: Move) -> None:
    event = "CREATE EVENT shop.{} ON SCHEDULE AT '2037-01-01' {} DO DELETE FROM shop.t".format
    move.source.sql("CREATE TABLE mysql.t (n SERIAL, v INT)", event("early", "DISABLE"), event("stopped", ""))
    with writing_to(move.source, "mysql"):
        move.add()
        move.source.sql(event("late", "DISABLE"), event("runs", ""), "ALTER EVENT shop.stopped DISABLE")
        with writing_to(move.source, "shop"):
            assert "more transactions" in move.cut_over(code=1).stderr
        offered = json.loads(move.cut_over("-o json").stdout)["enable_events"]
    assert offered == ["ALTER DEFINER = `root`@`localhost` EVENT `shop`.`runs` ENABLE;"]
    assert int(move.here("SELECT COUNT(*) FROM shop.t")) == len(move.source.sql("TABLE shop.t"))


def test_a_source_that_has_lost_transactions_stays_stopped(move: Move) -> None:
    with lost_afterwards(move.source):
        move.add()
        move.insert(20, 1)
        wait_followed(move.stage, move.source)
    set_account(move.source, "UNLOCK")
    move.wait_until_refused()
    move.insert(20, 2)
    (*_, newest) = move.source.sql("FLUSH BINARY LOGS", "SHOW BINARY LOGS")
    move.source.sql(f"PURGE BINARY LOGS TO '{newest['Log_name']}'")  # now only the members know
    move.insert(10, 2)
    move.restart_controllers()
    move.switch_over()
    move.wait_until_refused()
    assert "history" in move.add("", code=1).stderr
    assert "history" in move.cut_over("--accept-differences", code=1).stderr
    assert move.here("SELECT COUNT(*), MAX(v) FROM shop.t") == "21 1"

    move.run("source remove old --yes")
    move.here("DROP DATABASE shop")
    move.add()
    assert_same_rows(move.stage, move.source, "shop.t")


@pytest.mark.parametrize("last", ["received", "copied", "filtered by an earlier primary"])
def test_gtids_that_were_used_again_unseen_are_noticed(move: Move, last: str) -> None:
    """MySQL itself gives no error here."""
    with lost_afterwards(move.source):
        move.insert(20, 1)
        move.add()
        if last == "received":
            move.insert(1, 1)
        elif last != "copied":
            create_ledger(move.source, "other")
            move.source.sql("INSERT INTO other.t VALUES ()")
        wait_followed(move.stage, move.source)
    move.insert(30, 2)
    if last != "received":
        move.switch_over()
    set_account(move.source, "UNLOCK")
    move.wait_until_refused()
    if last != "copied":
        move.run("source remove old --yes")
        assert "history" in move.add("--database shop", code=1).stderr
    assert move.here("SELECT MAX(v) FROM shop.t") == "1"


def test_a_crash_without_a_loss_and_a_skipped_transaction_are_no_change(move: Move) -> None:
    move.add()
    move.insert(1, 1)
    wait_followed(move.stage, move.source)
    move.source.server.restart()
    move.insert(1, 1)
    wait_followed(move.stage, move.source)
    gtid = move.source.executed().next_of(move.source.sql("SELECT @@server_uuid AS id")[0]["id"])
    move.here(f"SET gtid_next = '{gtid}'", "BEGIN", "COMMIT")
    move.source.sql("CREATE DATABASE skipped")
    move.switch_over()
    move.insert(1, 1)
    assert_same_rows(move.stage, move.source, "shop.t")


def test_values_that_a_dump_would_change_arrive_while_the_source_takes_writes(move: Move) -> None:
    move.source.sql(
        "SET sql_mode = 'ALLOW_INVALID_DATES'",
        """CREATE TABLE shop.odd (f FLOAT DEFAULT 1.2345678, e ENUM('😀', '😁', '😎'), g TEXT CHARSET gbk, j JSON,
           s TEXT CHARSET sjis, c TEXT CHARSET cp932, d DATE DEFAULT '2023-02-31', b BIT(9), o BLOB, at TIMESTAMP NULL,
           made VARCHAR(20) AS (CONCAT(d, 'ä')) STORED, CHECK (e <> 'ö'))""",
        "INSERT INTO shop.odd (e, g, s, c, b, o, at) VALUES (2, X'A140', X'815F5C', X'8790', 5, X'FF00', NOW())",
        "UPDATE shop.odd SET j = JSON_ARRAY(12345678901234567890.1234567890, b, o, at, f)",
    )
    with writing_to(move.source, "shop"):
        assert "equal to the source" in move.add().stdout
        move.source.sql("SET sql_mode = 'ALLOW_INVALID_DATES'", "UPDATE shop.odd SET b = 6")  # found by all its values
        assert move.differences(code=0) == set()
    assert move.cut_over().stderr.count("warning") == 0
    assert_same_rows(move.stage, move.source, "shop.t", "shop.odd")
    unused_label = "SET sql_mode = 'ALLOW_INVALID_DATES'", "UPDATE shop.odd SET e = 3"
    assert move.here(*unused_label, "SELECT e, f = DEFAULT(f) FROM shop.odd") == "😎 1"


def test_a_difference_forbids_the_cutover_until_it_is_seen_mended(move: Move) -> None:
    move.source.sql("CREATE TABLE shop.j (id INT PRIMARY KEY, j JSON, e ENUM('😀'))")
    move.source.sql("INSERT INTO shop.j (id, j) VALUES (1, JSON_ARRAY(1.5))")
    move.add("--database shop")
    assert "no rows were compared" in move.cut_over("--dry-run", code=1).stderr
    wait_followed(move.stage, move.source)
    move.here("UPDATE shop.j SET j = NULL")  # MySQL skips an update to a document that compares as equal
    move.here("UPDATE shop.j SET j = '[1.5]'", "ALTER TABLE shop.j MODIFY e ENUM('?')", "DELETE FROM shop.t")
    move.stage.wait_equal(move.stage.healthy_primary())
    expected = {("shop.j", "rows-differ"), ("shop.j", "definition-differs"), ("shop.t", "rows-missing")}
    assert move.differences(code=1) == expected
    move.add("")  # a new login
    move.restart_controllers()
    move.switch_over()
    move.here("INSERT INTO shop.t VALUES (1, 0)")
    assert move.differences("shop.t", code=0) == set()
    assert "differences in shop.j." in move.cut_over(code=1).stderr
    move.cut_over("--accept-differences --dry-run")
    move.here("UPDATE shop.j SET j = NULL")
    move.here("UPDATE shop.j SET j = JSON_ARRAY(1.5)", "ALTER TABLE shop.j MODIFY e ENUM('😀')")
    assert move.differences(code=0) == set()
    move.cut_over()


def test_a_cutover_whose_checks_cannot_run_is_refused(move: Move, monkeypatch: pytest.MonkeyPatch) -> None:
    move.add()
    move.cut_over("--dry-run")
    monkeypatch.setenv("RAFTCTL_MYSQL_PASSWORD", "stale")
    move.cut_over(code=1)
    assert len(move.stage.status().sources) == 1
    move.cut_over("--accept-differences")


def test_a_copy_that_differs_fails(move: Move) -> None:
    table = "CREATE TABLE shop.z (at TIMESTAMP PRIMARY KEY, hour INT AS (HOUR(at)) STORED)"
    move.source.sql(f"REVOKE CREATE TEMPORARY TABLES ON *.* FROM {USER}")  # the labels then come from the rows
    move.source.sql("CREATE TABLE shop.e (e ENUM('a', '😀'), s SET('😀', '😁'))", "INSERT INTO shop.e VALUES (2, 3)")
    move.source.sql("SET time_zone = '+05:00'", table, "INSERT INTO shop.z (at) VALUES (NOW())")
    assert ("shop.e.e" in move.add(code=1).stderr, move.stage.status().sources) == (True, ())
    said = move.add("--copy shop --accept-differences", code=1).stderr
    assert ("the source in shop.z (" in said, "cause: shop.z (hour), " in said) == (True, True), said
    assert move.here("TABLE shop.e") == "😀 😀,😁"
    move.run("checksum --source old", code=1)
    move.cut_over(code=1)
    move.cut_over("--accept-differences")
