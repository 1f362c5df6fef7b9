"""No change of primary finds a long binary log to read through."""

import contextlib
import shutil
import subprocess
import threading

import pymysql
import pytest

from raftctl.controller.watchers.binlogs.rotation import SHORT_BYTES
from raftctl.sandbox.cluster import Target
from tests.support.as_root import codes, roles, sql
from tests.support.stage import CALM
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns]
SETTINGS = (*CALM, "failover.cooldown=1s")
MEGABYTE = "INSERT INTO app.wide (v) VALUES " + ",".join(["(REPEAT('x', 2100))"] * 500)


def sizes(stage, member):
    return [row[1] for row in sql(stage, member, "SHOW BINARY LOGS")]


def test_a_long_file_is_rotated_on_every_member_without_a_further_write(stage):
    old, names = stage.healthy_primary(), stage.sandbox.layout.names
    table = "CREATE TABLE app.wide (id SERIAL PRIMARY KEY, v TEXT)"
    sql(stage, old, table, "BEGIN", *[MEGABYTE] * (2 * SHORT_BYTES >> 20), "COMMIT")
    written = stage.executed(old)
    stage.wait_equal(old)

    wait_until(lambda: all(sizes(stage, name)[-1] < 1000 for name in names), what="empty active files", timeout=60)

    for name in names:
        assert sizes(stage, name)[-2] > 2 * SHORT_BYTES
        assert sql(stage, name, "SELECT @@max_binlog_size") == ((1 << 30,),)
        assert stage.executed(name) == written
    assert "path-fails" not in codes(stage.status())
    with stage.writing() as writer:
        stage.sandbox.kill(old, Target.MYSQLD)
        stage.wait_new_primary(old)
        assert writer.wait_for(20, 60)
        stage.switch_over()
    stage.verify(writer)
    assert "accounts-repaired" not in {entry.kind for entry in stage.history()}


@pytest.mark.skipif(not shutil.which("nft"), reason="no nftables")
def test_a_rotation_that_waits_for_a_lost_acknowledgement_does_not_stop_writes_for_good(stage):
    old, replicas = roles(stage)
    sql(stage, old, "CREATE TABLE app.one (id INT PRIMARY KEY)")
    stage.wait_equal(old)

    # TCP's own acknowledgements are shorter, and must pass: without them, the primary would soon stop sending.
    rule = f"tcp dport {stage.endpoint(old).port} meta length > 80 drop"
    losing = f"table inet replies {{ chain out {{ type filter hook output priority 0; {rule}; }}; }}"

    def on_replicas(script):
        for space in map(stage.sandbox.layout.network().namespace, replicas):
            subprocess.run(("ip", "netns", "exec", space, "nft", script), check=True, timeout=10)

    def run(statement):
        with contextlib.suppress(pymysql.MySQLError):
            sql(stage, old, statement)

    def sessions(condition):
        return sql(stage, old, f"SELECT ID FROM performance_schema.processlist WHERE {condition}")

    on_replicas(f"add {losing}")
    try:
        threading.Thread(target=run, args=("INSERT INTO app.one VALUES (1)",), daemon=True).start()
        wait_until(lambda: all(sql(stage, name, "TABLE app.one") for name in replicas), what="the row on the replicas")
        threading.Thread(target=run, args=("FLUSH LOCAL BINARY LOGS",), daemon=True).start()
        wait_until(lambda: sessions("INFO LIKE 'FLUSH LOCAL BINARY%'"), what="a rotation that waits")
        readers = {session for (session,) in sessions("COMMAND LIKE 'Binlog Dump%'")}
        for session in readers:
            run(f"KILL {session}")
        wait_until(lambda: not any(sessions(f"ID = {one}") for one in readers), what="the end of the connections")
    finally:
        on_replicas("delete table inet replies")

    new = stage.wait_new_primary(old).primary
    assert sql(stage, new, "INSERT INTO app.one VALUES (2)", "TABLE app.one") == ((1,), (2,))
    stage.wait_healthy()
