"""Which tables and members `checksum` compares, and what it advises."""

from __future__ import annotations

import re
from types import SimpleNamespace

import pytest

from raftctl.checksum.report import Difference, Kind, cure
from raftctl.checksum.run import choose_members, choose_tables
from raftctl.errors import MySQLError, UsageError
from raftctl.mysql.checksum import Order
from raftctl.mysql.table_definitions import Column, TableName
from raftctl.status.model import MemberRow, MySQLRow, RaftRow

AB, AC, DOTTED = TABLES = [TableName("a", "b"), TableName("a", "c"), TableName("a.b", "`")]
SCHEMAS = ["a", "a.b", "empty"]


@pytest.mark.parametrize(
    ("patterns", "chosen"),
    [([], TABLES), (["a", "a.c"], [AB, AC]), (["`a`.b"], [AB]), ([str(DOTTED)], [DOTTED]), (["empty"], [])],
)
def test_names_choose_tables(patterns: list[str], chosen: list[TableName]) -> None:
    assert choose_tables(patterns, SCHEMAS, TABLES) == chosen


@pytest.mark.parametrize("pattern", ["", "x", "a.", "a.x", "a.%", "mysql", "mysql.user"])
def test_a_name_that_fits_nothing_is_refused(pattern: str) -> None:
    with pytest.raises(UsageError):
        choose_tables(["a", pattern], SCHEMAS, TABLES)


def test_witnesses_and_delayed_or_excluded_members_are_left_out() -> None:
    servers = [(f"db{n}", "data", MySQLRow("")) for n in (1, 2, 3)]
    servers += [("late", "async", MySQLRow("", delay_seconds=60)), ("w1", "witness", None)]
    rows = [MemberRow(name, role, "", "", None, RaftRow(), mysql) for name, role, mysql in servers]
    now = SimpleNamespace(cluster="orders", primary="db1", members=rows)
    names, skipped = choose_members(now, ["db3"])
    assert names == ["db1", "db2"]
    assert [(gap.member, gap.reason) for gap in skipped] == [("db3", "excluded"), ("late", "delayed")]
    for excluded in (["db1"], ["db9"], ["db2", "db3"]):
        with pytest.raises(UsageError):
            choose_members(now, excluded)


@pytest.mark.parametrize(
    ("members", "odd", "ways"),
    [
        ("db1 db2 db3", "", []),
        ("db1 db2 db3", "db3", [["rebuild db3"]]),
        ("db1 db2 db3", "db1", [["rebuild db2", "rebuild db3"], ["--to db2", "rebuild db1"]]),
        ("db1 db2 db3", "db1 db2", [["rebuild db2", "rebuild db3"], ["--to db3", "rebuild db1", "rebuild db2"]]),
        ("db1 db2", "db2", [["rebuild db2"], ["--to db2", "rebuild db1"]]),
    ],
)
def test_the_cure_doubts_a_primary_that_nobody_confirms(members: str, odd: str, ways: list[list[str]]) -> None:
    lines = cure([Difference(name, "a.b", Kind.ROWS_DIFFER) for name in odd.split()], "db1", members.split())
    assert [re.findall(r"`raftctl \w+ (.*?)`", line) for line in lines[1:]] == ways


@pytest.mark.parametrize("kind", ["int", "date", "varchar"])
def test_a_key_from_a_member_cannot_become_sql(kind: str) -> None:
    order = Order("PRIMARY", (Column("k", kind, kind, "", nullable=False),), (False,))
    with pytest.raises(MySQLError):
        order.among([("1' OR '1",)])
