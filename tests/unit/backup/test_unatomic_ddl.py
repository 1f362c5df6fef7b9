"""A fresh CLONE leaves out the transactions of tables outside InnoDB that had DDL, and no others (rule R19)."""

from __future__ import annotations

import pytest

from raftctl.backup.saving.unatomic_ddl import Dictionary, LaterLog
from raftctl.cluster.gtid import GTIDSet, Interval
from raftctl.mysql.binlog.statements import Name
from raftctl.mysql.other_engines.definitions import is_exact
from tests.unit.backup.test_lacking_rows import UUID, effect

SWAP = "RENAME TABLE m TO old, new TO m"


def names(text: str) -> frozenset[Name]:
    return frozenset(Name("d", name) for name in text.split())


def log_of(*transactions: str, copied: str = "", were_outside: str = "m t") -> LaterLog:
    """The copy has the InnoDB table `i`, and outside InnoDB `m` and, with a trigger, `t`."""
    copy = Dictionary(
        GTIDSet.parse(copied), frozenset({"d"}), names("i m t"), names("i"), names("t"), names(were_outside)
    )
    log = LaterLog(copy, lambda name: name)
    for at, text in enumerate(transactions, 1):
        log.add(Interval(UUID, "", at, at), effect(text))
    return log


@pytest.mark.parametrize(
    ("transactions", "definable", "numbers", "tables"),
    [
        (["CREATE TABLE new LIKE m", "new", "i", SWAP, "DROP TABLE old", "m"], "m", "1-2:4-6", "m new old"),
        (["gone", "DROP TABLE gone", "", "m", "TRUNCATE m"], "m", "1-2", "gone"),
        (["ALTER TABLE m ADD KEY (v)", "CREATE VIEW v AS SELECT * FROM m", "ALTER TABLE i ADD c INT"], "m", "1", "m"),
        (["ALTER TABLE m RENAME TO n"], "n", "1", "m n"),
    ],
)
def test_what_is_left_out(transactions, definable, numbers, tables):
    assert log_of(*transactions).left_out(names(definable)) == (GTIDSet.parse(f"{UUID}:{numbers}"), names(tables))


@pytest.mark.parametrize(
    "transactions",
    [
        ["CREATE TABLE innodb (v INT)", "innodb"],
        ["DROP TABLE i"],
        ["RENAME TABLE m TO x, i TO m, x TO i"],
        ["RENAME TABLE m TO converted", "ALTER TABLE converted ENGINE = InnoDB"],
        ["CREATE TABLE x (v INT)", "x,i", "DROP TABLE x"],
        ["CREATE TABLE converted LIKE m", "ALTER TABLE converted ENGINE = InnoDB", "ALTER TABLE m ADD c INT"],
        ["CREATE TABLE p (v INT)", "ALTER TABLE p EXCHANGE PARTITION a WITH TABLE x", "DROP TABLE x"],
        ["ALTER TABLE t ADD c INT"],
        ["CREATE DEFINER=`a`@`b` TRIGGER g BEFORE INSERT ON m FOR EACH ROW DO 1"],
        ["INSERT INTO i SELECT * FROM m", "DROP TABLE m"],
        ["DROP DATABASE d", "CREATE DATABASE d", "CREATE TABLE m (v INT)"],
        ["CREATE TABLE later.x (v INT)"],
        ["CREATE TABLE p (v INT)", "CREATE VIEW v AS SELECT * FROM p", "DROP VIEW v", "DROP TABLE p"],
    ],
)
def test_all_else_is_replayed(transactions):
    assert log_of(*transactions).left_out(names("m t") | {Name("later", "x")}) == (GTIDSet(), frozenset())


@pytest.mark.parametrize(
    ("transactions", "is_behind"),
    [
        (["DROP TABLE x"], True),
        (["x", "DROP TABLE IF EXISTS x"], True),
        (["DROP TABLE IF EXISTS x"], True),
        (["CREATE TABLE m (v INT)"], True),
        (["m", "CREATE TABLE y (v INT)", "RENAME TABLE y TO z", "z,i", "DROP TABLE IF EXISTS i, z"], False),
    ],
)
def test_a_copy_may_have_run_a_statement_already(transactions, is_behind):
    assert log_of(*transactions).may_be_behind_copy is is_behind


def test_a_copy_may_have_converted_a_table_already():
    assert log_of("ALTER TABLE i ADD c INT, ENGINE = InnoDB", were_outside="i").overwritten == names("i")
    assert not log_of("ALTER TABLE i ENGINE = InnoDB").overwritten
    assert not log_of("i", were_outside="i").overwritten, "the copy has the GTID of its conversion"


def test_a_drop_must_not_hit_the_innodb_table_that_has_since_got_the_name():
    assert log_of("DROP TABLE i, m", "t", copied=f"{UUID}:3").overwritten == names("i")
    assert not log_of("DROP TABLE i", copied=f"{UUID}:1000001").overwritten, "a group numbers in blocks"


@pytest.mark.parametrize(
    ("column", "exact"),
    [("enum('é')", True), ("enum('?')", False), ("float DEFAULT '1.5'", True), ("float DEFAULT '151.209'", False)],
)
def test_a_definition_that_mysql_may_have_rounded_is_not_used(column, exact):
    assert is_exact(f"CREATE TABLE `m` (\n  `v` {column}\n) ENGINE=MyISAM") is exact
