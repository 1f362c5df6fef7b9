"""A restore gives the cluster's rows in another time zone, and whichever settings the cluster has changed."""

from __future__ import annotations

import signal

import pytest

from raftctl.backup.restoring import restore
from raftctl.mysql import copies
from raftctl.mysql.connection import variables
from tests.support.backups import BackedUp
from tests.support.mysql_members import allow_writes, start_members

pytestmark = [pytest.mark.mysql]

NOONS = ["1988-07-01 12:00:00", "2030-01-01 12:00:00"]  # China had daylight saving time in 1988


@pytest.fixture
def one(mysqld_factory, tmp_path, monkeypatch):
    monkeypatch.setenv("TZ", "Asia/Shanghai")
    (member,) = start_members(mysqld_factory, "db1")
    monkeypatch.setenv("TZ", "UTC")
    with BackedUp(member, tmp_path) as made:
        made.back_up()
        yield made


def convert(one, table):
    rows = ", ".join(f"('{noon}')" for noon in NOONS)
    create, alter = f"CREATE TABLE t.{table} (at TIMESTAMP PRIMARY KEY)", f"ALTER TABLE t.{table} MODIFY at DATETIME"
    one.sql("SET time_zone = SYSTEM", create, f"INSERT INTO t.{table} VALUES {rows}", alter)
    one.archive()


def test_statement_is_replayed_in_the_zone_in_which_it_ran(one, monkeypatch):
    def noons(conn):
        return [row["at"] for row in conn.query("SELECT CONCAT(at) AS at FROM (TABLE t.east UNION ALL TABLE t.west) u")]

    convert(one, "east")
    with monkeypatch.context() as patch:
        patch.setenv("TZ", "EST5")
        one.member.server.restart(signal.SIGTERM)
    with one.member.admin() as conn:
        allow_writes(conn)
    convert(one, "west")
    assert (one.restored(noons), one.built.differences) == (2 * NOONS, ())

    monkeypatch.setattr(restore, "zone_values", lambda *_: [":/nowhere", "EST5"])
    assert (one.restored(noons), len(one.built.differences)) == (
        ["1988-06-30 22:00:00", "2029-12-31 23:00:00", *NOONS],
        1,
    )


def test_replay_follows_changed_settings_and_names_what_will_block_applications(one):
    def state(conn):
        grants = [variables.column(conn, f"SHOW GRANTS FOR {user}") for user in ("wild", "most", "brief")]
        return grants, conn.query("TABLE t.third"), list(copies.obstacles(conn))

    one.sql(
        *(
            "CREATE USER wild, most, brief, dba",
            "GRANT SELECT ON *.* TO wild, most, brief",
            "GRANT ALL ON `t%`.* TO wild",
        ),
        *("GRANT SELECT, INSERT ON t.* TO wild", "REVOKE SELECT ON t.* FROM wild", "GRANT SELECT ON u.* TO wild"),
        *("SET GLOBAL partial_revokes = ON", "REVOKE SELECT ON t.* FROM brief", "GRANT SELECT ON t.* TO brief"),
        *("SET GLOBAL partial_revokes = OFF, innodb_strict_mode = OFF", "SET innodb_strict_mode = OFF"),
        "CREATE TABLE t.lax (id INT PRIMARY KEY) KEY_BLOCK_SIZE = 3",
    )
    one.archive()
    one.sql("SET GLOBAL partial_revokes = ON, GLOBAL div_precision_increment = 20", "REVOKE SELECT ON t.* FROM most")
    one.sql(
        *("CREATE TABLE t.third (id INT PRIMARY KEY)", "INSERT INTO t.third VALUES (1)"),
        *("ALTER TABLE t.third ADD part DECIMAL(30, 25) AS (id / 3) STORED", "ALTER USER dba PASSWORD EXPIRE"),
        "ALTER TABLE t.lax DISCARD TABLESPACE",
        *("XA START 'order-7'", "INSERT INTO t.t VALUES (7, 7)", "XA END 'order-7'", "XA PREPARE 'order-7'"),
    )
    one.archive()
    with one.member.root() as conn:
        expected = state(conn)
    assert len(one.plan(accepts_differences=True).caveats) == 1  # the division may have had a session's precision
    assert one.restored(state, accepts_differences=True) == expected
    assert all(name in text for name, text in zip(("'order-7'", "t/lax", "'dba'"), expected[2], strict=True))


def test_recording_the_settings_leaves_nothing_in_the_error_log(one):
    before = one.member.server.error_log
    one.archive()
    assert one.member.server.error_log == before
