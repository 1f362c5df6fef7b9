"""The search reads what real servers log."""

from __future__ import annotations

import itertools
import tracemalloc

import pytest

from raftctl.backup.restoring.search import Find
from raftctl.cli.views.backups import not_searched
from raftctl.errors import RefusedError
from raftctl.mysql.binlog import row_counts, transaction_effects, zstd
from raftctl.mysql.binlog.statement_effects import parse_table
from raftctl.mysql.binlog.transaction_effects import HEAD_BYTES
from tests.support.backups import BackedUp, silent
from tests.support.mysql_members import start_members

pytestmark = [pytest.mark.mysql]

COMPRESSED = "SET binlog_transaction_compression = ON"


def test_every_way_to_change_a_table_is_found(mysqld_factory, tmp_path, monkeypatch, distribution):
    with BackedUp(start_members(mysqld_factory, "db1")[0], tmp_path) as one:

        def find(table="", limit=100, **conditions):
            return Find(limit=limit, table=parse_table(table), **conditions).run(one.site, silent)

        def found(*arguments, **conditions):
            return [match.gtid for match in find(*arguments, **conditions).matches]

        def sql(*statements):
            return str(one.sql(*statements))

        one.sql("CREATE TABLE t.big (id INT PRIMARY KEY AUTO_INCREMENT, b LONGBLOB)", "CREATE TABLE t.T LIKE t.t")
        one.sql("CREATE TRIGGER t.g AFTER INSERT ON t.T FOR EACH ROW DELETE FROM t.t WHERE id < 0")
        one.archive()

        # Alone in its segment: a search for DDL skips segments without statements.
        copied = sql(COMPRESSED, "CREATE TABLE t.copy (PRIMARY KEY (id)) SELECT 1 AS id")
        one.archive()
        assert found(only_ddl=True) == [copied]
        assert found("T.COPY") == [copied], "no base backup tells yet whether the server keeps the case of names"

        one.back_up()
        monkeypatch.setattr("raftctl.backup.saving.archiver.SEGMENT_BYTES", 1)
        big = ["INSERT INTO t.big (b) VALUES (REPEAT(RANDOM_BYTES(1024), 20000))"] * 3
        noise = "INSERT INTO t.big (b) SELECT RANDOM_BYTES(1024) FROM information_schema.COLLATIONS a, "
        noise += "information_schema.COLLATIONS b LIMIT 6000"
        rows = [
            sql("INSERT INTO t.t (v) VALUES (1)"),
            sql(COMPRESSED, "BEGIN", *big, noise, "UPDATE t.t SET v = 2", "COMMIT"),
            sql("BEGIN", big[0], "SAVEPOINT s", "UPDATE t.t SET v = 3", "COMMIT"),
            sql("SET binlog_format = STATEMENT", "USE t", "UPDATE t SET v = 4"),
            sql("XA START 'x'", "UPDATE t.t SET v = 5", "XA END 'x'", "XA COMMIT 'x' ONE PHASE"),
        ]
        one.sql("INSERT INTO t.T (v) VALUES (1)", "SET GLOBAL binlog_checksum = NONE")
        tagged = ["SET gtid_next = 'AUTOMATIC:job'"] if distribution.version >= (8, 3, 0) else []
        rows.append(sql(*tagged, COMPRESSED, "DELETE FROM t.t"))
        one.archive()
        # The client sends the two bytes of é, which are two letters in latin1.
        odd = [
            sql("SET NAMES latin1", f"{verb} TABLE t.`é` {rest}")
            for verb, rest in (("CREATE", "LIKE t.t"), ("DROP", ""))
        ]
        account = sql("CREATE USER u IDENTIFIED BY 'secret'")
        ddl = [
            sql("USE t", "/* a */ TRUNCATE /*!99999 big */ /*!80027 t */"),
            sql("CREATE INDEX i ON t.t (v)"),
            sql("DROP TABLE t.big, t.t"),
            sql("RENAME TABLE t.T TO t.t"),
            sql("DROP DATABASE t"),
        ]
        one.sql("FLUSH OPTIMIZER_COSTS")
        one.archive()

        tracemalloc.start()
        try:
            matches = find("t.t").matches
            assert tracemalloc.get_traced_memory()[1] < 40 << 20
        finally:
            tracemalloc.stop()
        assert [match.gtid for match in matches] == rows + ddl
        assert (matches[1].summary, matches[1].bytes < 10 << 20) == ("INSERT t.big; UPDATE t.t", True)
        assert [match.rows for match in matches[:6]] == [1, 1, 1, None, 1, 1]
        assert [match.rows for match in find("t.big", min_rows=2).matches] == [6003, None, None]
        assert found("t.t", since=matches[3].time, until=matches[6].time) == (rows + ddl)[3:7]
        assert found("t.Ã©") == [*odd, ddl[-1]]
        summaries = {match.gtid: match.summary for match in find(only_ddl=True).matches}
        assert list(summaries) == [copied, *odd, account, *ddl]
        assert summaries[account] == "CREATE USER 'u'@'%' ..."
        newest = find("t.t", limit=6)
        assert (newest.matches, newest.has_more) == (matches[-6:], True)

        assert not find("t.t").partly_read, "large rows hide no table"
        one.sql("CREATE DATABASE u", "CREATE TABLE u.a (id INT PRIMARY KEY)")
        padding = f"/* {'x' * HEAD_BYTES} */"
        inserted = one.sql("SET binlog_format = STATEMENT", f"INSERT INTO u.a {padding} VALUES (1)")
        renamed = one.sql(f"RENAME TABLE u.a {padding} TO u.b")
        one.archive()
        assert find("u.b").partly_read == inserted | renamed
        hidden = find("u.b", only_ddl=True)
        assert (hidden.matches, hidden.partly_read) == ([], renamed)
        assert any(str(renamed) in text for text in not_searched(hidden, is_complete=True))

        monkeypatch.setattr(zstd, "LIBRARY", "libmissing.so")
        with pytest.raises(RefusedError) as refused:
            find("t.t")
        assert refused.value.reason == "no-zstd"


VALUES = {
    **dict.fromkeys(("TINYINT", "SMALLINT", "MEDIUMINT", "BIGINT", "FLOAT", "DOUBLE", "YEAR", "ENUM('a')"), "1"),
    **dict.fromkeys(("BIT(1)", "BIT(16)", "BIT(63)", "DECIMAL(65, 30)", "DECIMAL(9)", "DECIMAL(12, 5)"), "1"),
    **{f"{kind}({digits})": "NOW(6)" for kind in ("TIME", "DATETIME", "TIMESTAMP") for digits in (0, 1, 4, 6)},
    **dict.fromkeys(("CHAR(63)", "CHAR(64)", "CHAR(255)", "BINARY(9)", "VARBINARY(255)", "VARCHAR(64)"), "n"),
    **dict.fromkeys(("TINYTEXT", "BLOB", "MEDIUMTEXT", "LONGBLOB"), "REPEAT('x', n)"),
    f"SET({', '.join(repr(f's{n}') for n in range(40))})": "n",
    f"ENUM({', '.join(repr(f'e{n}') for n in range(300))})": "n",
    "DATE": "CURDATE()",
    "GEOMETRY": "POINT(n, 1)",
    "CHAR(0)": "''",
}


def numbers(last):
    return f"(WITH RECURSIVE s (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s WHERE n < {last}) SELECT n FROM s) AS s"


def test_rows_of_every_type_and_format_are_counted(mysqld_factory, tmp_path, distribution):
    types = [*VALUES.items(), *[("JSON", "JSON_ARRAY(n)")] * 7]
    types += [("VECTOR(2)", "TO_VECTOR('[1, 2]')")] * (distribution.version >= (9, 0, 0))
    columns = ", ".join(f"c{at} {kind}" for at, (kind, _) in enumerate(types))
    values = ", ".join(f"IF(n MOD {at + 2}, {value}, NULL)" for at, (_, value) in enumerate(types))
    arrays = (f"KEY ((CAST(j->'$.k' AS {kind} ARRAY)))" for kind in ("UNSIGNED", "CHAR(9)", "DECIMAL(5, 2)"))
    hidden = f"g INT AS (id + 1) INVISIBLE, KEY ((id * 2)), {', '.join(arrays)}, KEY ((CAST(j->'$.t' AS TIME ARRAY)))"
    document = "JSON_OBJECT('a', 1, 'b', REPEAT('x', 99))"
    with BackedUp(start_members(mysqld_factory, "db1")[0], tmp_path) as one:
        one.sql(
            f"CREATE TABLE t.a (id INT PRIMARY KEY, j JSON, {columns}, {hidden})",
            f"CREATE TABLE t.b (id INT PRIMARY KEY, j JSON, {columns}, ninth JSON INVISIBLE)",
        )
        one.archive()
        ways = list(itertools.product("ab", ("FULL", "MINIMAL", "NOBLOB"), ("", "PARTIAL_JSON"), (0, 1)))
        for table, image, options, compresses in ways:
            one.sql(
                f"SET binlog_row_image = {image}, binlog_row_value_options = '{options}'",
                f"SET binlog_transaction_compression = {compresses}",
                f"INSERT INTO t.{table} SELECT n, {document}, {values} FROM {numbers(120)}",
                f"UPDATE t.{table} SET j = JSON_SET(j, IF(id MOD 3, '$.a', '$.c'), 2) WHERE id <= 77",
                f"DELETE FROM t.{table}",
            )
        one.sql(
            "CREATE TABLE t.c (id INT PRIMARY KEY DEFAULT 1)", "SET binlog_row_image = MINIMAL", "INSERT t.c VALUES ()"
        )
        one.archive()
        matches = Find(limit=100, min_rows=1).run(one.site, silent).matches
    expected = [("INSERT", 120), ("UPDATE", 77), ("DELETE", 120)] * len(ways)
    assert [(match.kind, match.rows) for match in matches] == [*expected, ("INSERT", 1)]


def test_the_latest_removal_is_told_from_ordinary_writes(mysqld_factory, tmp_path, monkeypatch):
    with BackedUp(start_members(mysqld_factory, "db1")[0], tmp_path) as one:

        def find(limit=100, **conditions):
            one.archive()
            return Find(limit=limit, table=parse_table("t.p"), **conditions).run(one.site, silent)

        parts = "PARTITION low VALUES LESS THAN (10), PARTITION high VALUES LESS THAN MAXVALUE"
        one.sql(f"CREATE TABLE t.p (id INT PRIMARY KEY) PARTITION BY RANGE (id) ({parts})")
        one.archive()
        emptied = str(one.sql("TRUNCATE t.p"))
        one.sql(f"INSERT t.p SELECT n FROM {numbers(999)}", f"INSERT t.t (v) SELECT n FROM {numbers(999)}")
        dropped = str(one.sql("ALTER TABLE t.p DROP PARTITION low"))
        one.sql("DELETE FROM t.p WHERE id = 10")
        assert find().likely_mistake.gtid == dropped

        deleted = str(one.sql(COMPRESSED, "DELETE FROM t.p WHERE id >= 100"))
        one.sql("BEGIN", "DELETE FROM t.t", "INSERT t.p VALUES (1)", "COMMIT", *["DELETE FROM t.p LIMIT 3"] * 20)
        assert find().likely_mistake.gtid == deleted
        assert [match.gtid for match in find(only_removals=True, min_rows=901).matches] == [emptied, dropped]

        counted = []

        def count_rows(*event):
            counted.append(row_counts.count_rows(*event))
            return counted[-1]

        monkeypatch.setattr(transaction_effects, "count_rows", count_rows)
        assert [match.gtid for match in find(only_removals=True, min_rows=900).matches] == [emptied, dropped, deleted]
        assert find(limit=2).has_more
        assert counted == [900, 3, 3], "only what is shown is counted, and only once"
