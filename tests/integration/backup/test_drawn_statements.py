"""A time that is listed as restorable has the cluster's rows, whatever ran before it (rule R19).

`RAFTCTL_STATEMENT_SEEDS=7,8` chooses other seeds."""

from __future__ import annotations

import contextlib
import io
import os

import pytest

from raftctl.backup.restoring.search import listing_of
from raftctl.errors import MySQLError
from raftctl.mysql import copies
from raftctl.mysql.binlog.segments import copy_from_server
from raftctl.mysql.connection import variables
from tests.support.backups import BackedUp, silent
from tests.support.drawn_statements import TABLES, cases
from tests.support.drawn_tables import LENIENT, Tables
from tests.support.mysql_members import start_members

pytestmark = [pytest.mark.mysql, pytest.mark.timeout(900)]

SEEDS = [int(seed) for seed in os.environ.get("RAFTCTL_STATEMENT_SEEDS", "1,2").split(",")]
COLUMNS = """SELECT COLUMN_NAME, COLUMN_TYPE, COLLATION_NAME, COLUMN_DEFAULT, IS_NULLABLE, EXTRA
FROM information_schema.COLUMNS WHERE TABLE_SCHEMA = %s AND TABLE_NAME = %s ORDER BY ORDINAL_POSITION"""


def run(one, database, case):
    """Return its GTIDs. The rows of `keyless` are logged, and replayed, in another order than they are stored."""
    before = one.ask().executed
    one.sql(f"CREATE DATABASE {database}", f"USE {database}", *TABLES)
    with one.member.root() as slow:
        slow.execute("BEGIN")
        slow.execute(f"INSERT INTO {database}.keyless VALUES (1)")
        one.sql(f"USE {database}", "INSERT INTO keyless VALUES (2)", "CREATE VIEW barrier AS SELECT 1")
        slow.execute("COMMIT")
    with contextlib.suppress(MySQLError):  # MySQL refuses some statements under some settings
        one.sql(f"USE {database}", *case.statements)
    return one.ask().executed - before


def has_hazard(one, gtids):
    known = one.ask().executed - gtids
    with one.member.admin() as conn:
        copied = copy_from_server(
            conn, io.BytesIO(), known=known, wanted=gtids, start=None, limit_bytes=1 << 30, tick=silent
        )
    return bool(copied.hazards)


def contents(conn):
    """CHECKSUM TABLE reads the stored rows, and shares no code with raftctl's verification."""
    return {
        table: (conn.query(f"CHECKSUM TABLE {table}"), conn.query(COLUMNS, table[:2]))
        for table in copies.tables(conn)
        if table.db.startswith("case")
    }


@pytest.mark.parametrize("seed", SEEDS)
def test_whatever_leaves_the_present_restorable_is_restored_exactly(mysqld_factory, tmp_path, seed):
    """A first run shows which cases would cost a base backup. The others run again after one, and are replayed."""
    (member,) = start_members(mysqld_factory, "db1")
    with BackedUp(member, tmp_path) as one:
        one.sql("SET GLOBAL sync_binlog = 0, GLOBAL innodb_flush_log_at_trx_commit = 2")
        drawn, repeatable = list(cases(seed)), []
        for case in drawn:
            if not has_hazard(one, run(one, "trial", case)):
                repeatable.append(case)
            one.sql("DROP DATABASE trial")
        assert [case for case in drawn if case.is_ordinary and case not in repeatable] == []

        one.back_up()
        for number, case in enumerate(repeatable):
            run(one, f"case{number}", case)
        with member.root() as conn:
            tables = Tables(seed, list(variables.column(conn, "SHOW CHARACTER SET")))
        statements = (text for number in range(10) for text in tables.statements(f"cases.t{number}", rows=10))
        one.sql(LENIENT, "CREATE DATABASE cases", *statements)
        one.archive()
        (window,) = listing_of(one.repository.catalog()).windows
        with member.root() as conn:
            expected = contents(conn)
        restored = one.restored(contents, time=window.last)

    differing = {table.db for table in expected.keys() | restored.keys() if expected.get(table) != restored.get(table)}
    assert [case for number, case in enumerate(repeatable) if f"case{number}" in differing] == []
    assert (differing, one.built.differences) == (set(), ())
    assert len(expected) > 2 * len(repeatable) > len(drawn) / 2
