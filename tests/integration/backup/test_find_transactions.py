"""The search reads what real servers log."""

from __future__ import annotations

import tracemalloc

import pytest

from raftctl.backup.search import Find
from raftctl.cli.views.backups import not_searched
from raftctl.errors import RefusedError
from raftctl.mysql.binlog import zstd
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
        monkeypatch.setattr("raftctl.backup.archiver.SEGMENT_BYTES", 1)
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
