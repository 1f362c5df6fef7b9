"""`raftctl switchover --warm`."""

from __future__ import annotations

from raftctl.mysql.buffer_pool import Tablespace, translate
from tests.support.existing_group import root

HOT_PAGES, POOL_PAGES = 2200, 4096  # more than the 37 % that a full pool gives to a load
SHARES = "SELECT CONCAT(@@innodb_buffer_pool_dump_pct, ' ', @@innodb_old_blocks_pct)"
HOT_IN_POOL = """SELECT COUNT(*) FROM information_schema.INNODB_BUFFER_PAGE_LRU
WHERE SPACE = (SELECT SPACE FROM information_schema.INNODB_TABLESPACES WHERE NAME = 'warm/hot')"""


def test_a_dump_names_only_pages_that_the_candidate_has():
    source, target = {"a": Tablespace(5, 99), "b": Tablespace(6, 99)}, {"a": Tablespace(6, 10)}
    assert translate(b"5,9\n5,10\n6,1\n7,1\n5,x\n5,0\n", source, target) == b"6,9\n6,0\n"


def test_a_candidate_with_a_full_pool_and_other_tablespace_ids_gets_the_hot_pages(group):
    old = group.healthy_primary()
    new = next(name for name in group.sandbox.layout.names if name != old)

    with root(group.sandbox, old) as conn:
        conn.execute("CREATE DATABASE warm")
        for sql in ("SET sql_log_bin = 0", "CREATE TABLE warm.t (i INT)", "DROP TABLE warm.t", "SET sql_log_bin = 1"):
            conn.execute(sql)
        numbers = "WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 400)"
        for table, pages in (("hot", HOT_PAGES), ("other", POOL_PAGES)):
            conn.execute(f"CREATE TABLE warm.{table} (id INT PRIMARY KEY, pad VARBINARY(7000))")
            for first in range(0, 2 * pages, 400):
                conn.execute(f"INSERT INTO warm.{table} {numbers} SELECT {first} + i, REPEAT('x', 7000) FROM n")
    group.wait_equal(old)
    for name, table in ((old, "hot"), (new, "other")):
        with root(group.sandbox, name) as conn:
            conn.execute("SET GLOBAL innodb_old_blocks_time = 0")
            conn.execute("SET GLOBAL innodb_lru_scan_depth = 100")  # the default keeps a quarter of this pool free
            for _ in range(2):
                conn.scalar(f"SELECT SUM(LENGTH(pad)) FROM warm.{table}")
            assert round(conn.scalar(HOT_IN_POOL) / HOT_PAGES, 1) == (1 if name == old else 0)
            conn.execute("SET GLOBAL innodb_old_blocks_time = DEFAULT, GLOBAL innodb_old_blocks_pct = 36")
    group.wait_healthy()

    obstacle = group.data_directory(new) / "ib_buffer_pool.incomplete"
    obstacle.mkdir()
    failed = group.raftctl("switchover", "--to", new, "--warm", "--yes")
    obstacle.rmdir()
    assert failed.returncode != 0
    assert obstacle.name in failed.stderr
    assert group.healthy_primary() == old

    done = group.raftctl("switchover", "--to", new, "--warm", "--yes")
    assert done.returncode == 0, done.stderr
    assert group.healthy_primary() == new
    with root(group.sandbox, old) as former, root(group.sandbox, new) as conn:
        assert conn.scalar(HOT_IN_POOL) > 0.9 * HOT_PAGES
        assert former.scalar(SHARES) == conn.scalar(SHARES) == "25 36"
        conn.execute("DROP DATABASE warm")
