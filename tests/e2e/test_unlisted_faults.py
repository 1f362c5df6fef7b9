"""Rules R15 to R18 on a real cluster: faults for which raftctl has no special case."""

from __future__ import annotations

import contextlib
import threading
from pathlib import Path

import pymysql

from raftctl.sandbox.cluster import Target
from tests.support.waiting import wait_until


def root(stage, member):
    socket = stage.sandbox.directory / member / "run" / "mysqld.sock"
    return pymysql.connect(unix_socket=str(socket), user="root", autocommit=True, read_timeout=120)


def sql(stage, member, *statements):
    with root(stage, member) as conn, conn.cursor() as cursor:
        for statement in statements:
            cursor.execute(statement)
        return cursor.fetchall()


def roles(stage):
    primary = stage.healthy_primary()
    return primary, [name for name in stage.sandbox.layout.names if name != primary]


def codes(status):
    return {issue.code for issue in status.issues}


def test_a_broken_account_on_the_next_primary_is_repaired(stage):
    _, (first, second) = roles(stage)
    change = f"ALTER USER raftctl_repl_{second} IDENTIFIED BY 'other' ACCOUNT LOCK"
    sql(stage, first, "SET GLOBAL super_read_only = OFF", "SET sql_log_bin = 0", change)

    stage.wait_for_entries("accounts-repaired", first)

    with stage.writing() as writer:
        stage.make_primary(first)
        assert writer.wait_for(20, 60)
    stage.verify(writer)
    assert stage.status().outsiders == ()


def test_the_probe_uses_the_administrative_port(stage):
    primary, _ = roles(stage)
    sessions = "SELECT COUNT(*) FROM performance_schema.processlist WHERE USER = 'raftctl' AND HOST LIKE '127.0.0.1:%'"
    for member in stage.sandbox.layout.names:
        wait_until(lambda member=member: sql(stage, member, sessions)[0][0], what="a session there", timeout=30)
    assert stage.healthy_primary() == primary


def test_a_failover_after_a_reset_of_the_relay_logs_needs_the_flag(stage):
    primary, replicas = roles(stage)
    with stage.writing() as writer:
        assert stage.raftctl("pause").returncode == 0
        for name in replicas:
            sql(stage, name, "STOP REPLICA SQL_THREAD")
        assert writer.wait_for(100, 60)
        stage.sandbox.kill(primary, Target.HOST)
    for name in replicas:
        sql(stage, name, "STOP REPLICA", "RESET REPLICA")
    stage.wait(lambda s: s.quorum.ok and {"acknowledgements-forgotten", "held-back"} <= codes(s), "the loss is shown")

    refused = stage.raftctl("failover", "--yes")
    assert (refused.returncode != 0, stage.status().primary) == (True, primary), refused
    assert "--accept-data-loss" in refused.stderr

    accepted = stage.raftctl("failover", "--accept-data-loss", "--yes")
    assert accepted.returncode == 0, accepted
    stage.raftctl("resume")
    stage.sandbox.start(primary, Target.HOST)
    stage.wait_healthy()

    # The old primary had the only copy of these writes.
    def copies(status):
        (row,) = (row for row in status.members if row.name == primary)
        return {Path(one.path).name.rpartition("-")[2]: Path(one.path) for one in row.mysql.kept}

    kept = copies(stage.wait(lambda s: {"data", "transactions"} <= copies(s).keys(), "the kept data are listed"))
    assert (kept["data"] / stage.database / "raftctl_written.ibd").exists()


def test_a_primary_whose_redo_log_is_full_is_critical_and_then_replaced(stage):
    primary, _ = roles(stage)
    table = f"`{stage.database}`.large"
    sql(stage, primary, f"CREATE TABLE {table} (id SERIAL PRIMARY KEY, b LONGBLOB)")

    def fill():
        with contextlib.suppress(pymysql.MySQLError):
            sql(stage, primary, *[f"INSERT INTO {table} (b) VALUES (REPEAT('x', 1000000))"] * 200)

    with stage.writing() as writer, contextlib.closing(root(stage, primary)) as backup:
        sql(stage, primary, "SET GLOBAL innodb_redo_log_capacity = 8388608")
        backup.cursor().execute("DO innodb_redo_log_consumer_register()")
        threading.Thread(target=fill, daemon=True).start()

        stalled = stage.wait(lambda s: "writes-stalled" in codes(s), "the stall is shown")
        assert (stalled.health, stalled.failures_tolerated) == ("critical", 0)
        stage.wait_new_primary(primary)
        assert writer.wait_for(20, 60)
    stage.verify(writer)


def test_rows_of_a_dump_are_critical_and_survive_a_crash_of_the_primary(stage):
    primary, _ = roles(stage)
    table = f"`{stage.database}`.dumped"
    purged = "SET GLOBAL gtid_purged = '+dddddddd-0000-0000-0000-000000000000:1-500'"
    sql(stage, primary, "SET sql_log_bin = 0", purged, f"CREATE TABLE {table} (id INT PRIMARY KEY) SELECT 7 AS id")

    status = stage.wait(lambda s: "data-not-replicated" in codes(s), "the dump is shown")
    assert (status.health, status.at_risk.transactions, status.failures_tolerated) == ("critical", 500, 0)

    stage.sandbox.kill(primary, Target.MYSQLD)
    stage.sandbox.start(primary, Target.MYSQLD)
    stage.wait(lambda s: s.health == "ok", "the replicas are rebuilt", timeout=180)
    for member in stage.sandbox.layout.names:
        assert sql(stage, member, f"SELECT id FROM {table}") == ((7,),)
