"""A replay forgives only the tables that lack rows, and follows them through DDL."""

from __future__ import annotations

import pytest

from raftctl.backup.restoring import lacking_rows
from raftctl.backup.restoring.lacking_rows import LackingRows
from raftctl.cluster.gtid import GTIDSet, Interval
from raftctl.mysql.binlog.statement_effects import Change, Effect, effect_of
from raftctl.mysql.binlog.statements import Name

UUID = "aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa"


def effect(text: str) -> Effect:
    """Names with commas stand for row events on these tables."""
    if " " in text:
        return effect_of(text, "d")
    tables = tuple(Name("d", name) for name in text.split(",") if name)
    return Effect("", tables, changes=tuple(Change("UPDATE", table=table) for table in tables))


@pytest.mark.parametrize(
    ("transactions", "runs", "left"),
    [
        (["i", "m", "", "m", "m,i"], [("2:4", True), ("1:3:5", False)], "m"),
        (["m", "ALTER TABLE m ADD c INT", "i", "m"], [("1", True), ("2-3", False), ("4", True)], "m"),
        (["RENAME TABLE m TO x, i TO m, x TO i", "m", "i"], [("1-2", False), ("3", True)], "i"),
        (["ALTER TABLE m ENGINE = InnoDB, RENAME TO n", "n"], [("1", False), ("2", True)], "n"),
        (["CREATE TABLE IF NOT EXISTS m (a INT)", "DROP INDEX k ON m", "ALTER TABLE m DROP c"], [("1-3", False)], "m"),
        (["m", "TRUNCATE m", "m"], [("1", True), ("2-3", False)], ""),
        (["DROP DATABASE d", "m"], [("1-2", False)], ""),
    ],
)
def test_runs(monkeypatch, transactions, runs, left):
    effects = [(Interval(UUID, "", at, at), effect(text)) for at, text in enumerate(transactions, 1)]
    monkeypatch.setattr(lacking_rows, "effects_in", lambda *_: iter(effects))
    lacking = LackingRows({Name("d", "m")})
    found = lacking.runs(None, GTIDSet([gtid for gtid, _ in effects]))
    assert found == [(GTIDSet.parse(f"{UUID}:{numbers}"), forgives) for numbers, forgives in runs]
    assert lacking.names == {Name("d", name) for name in left}


def test_a_statement_that_reads_such_a_table_passes_the_lack_on(monkeypatch):
    gtid = Interval(UUID, "", 1, 1)
    monkeypatch.setattr(lacking_rows, "effects_in", lambda *_: [(gtid, effect("INSERT INTO i SELECT * FROM M"))])
    lacking = LackingRows({Name("d", "m")}, folds=True)
    assert lacking.runs(None, GTIDSet([gtid])) == [(GTIDSet([gtid]), False)]
    assert Name("d", "i") in lacking.names
