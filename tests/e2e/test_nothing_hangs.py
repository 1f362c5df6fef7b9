"""Locks, prepared XA transactions and idle sessions stop no rebuild and no change of primary. Nothing loops."""

from __future__ import annotations

import contextlib
import dataclasses
from pathlib import Path

import pytest

from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Connection, connect
from raftctl.mysql.connection.errors import StatementTimeout
from raftctl.mysql.replication.semisync import flush_pending_acks
from raftctl.sandbox.cluster import Target
from raftctl.secret import Secret
from raftctl.status.model import ClusterStatus
from tests.support.as_root import codes, sql
from tests.support.sandboxes import mysqld_pid
from tests.support.stage import Stage, connect_soon
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns]


def roles(stage: Stage) -> tuple[str, str]:
    primary = stage.healthy_primary()
    return primary, next(name for name in stage.sandbox.layout.names if name != primary)


def own(stage: Stage, member: str) -> Connection:
    return connect(stage.own_endpoint(member), connect_timeout=10.0, timeout=30.0)


def dba(stage: Stage, member: str) -> Connection:
    root = dataclasses.replace(stage.own_endpoint(member), user="root", password=Secret(""))
    return connect(root, connect_timeout=10.0, timeout=30.0)


def test_a_prepared_xa_transaction_survives_a_rebuild_a_switchover_and_a_failover(stage: Stage) -> None:
    primary, replica = roles(stage)
    xid = "X'00ff27', 'branch', 7"
    with connect_soon(stage) as app:
        app.execute("CREATE TABLE paid (id INT PRIMARY KEY)")
        for statement in (f"XA START {xid}", "INSERT INTO paid VALUES (1)", f"XA END {xid}", f"XA PREPARE {xid}"):
            app.execute(statement)
    with dba(stage, primary) as on_donor, dba(stage, replica) as backup, dba(stage, replica) as reader:
        stage.wait_equal(primary)
        for conn in (on_donor, reader):
            conn.execute("BEGIN")
            conn.query(f"SELECT * FROM `{stage.database}`.paid")
        backup.execute("FLUSH TABLES WITH READ LOCK")
        backup.execute("LOCK INSTANCE FOR BACKUP")
        sql(stage, primary, "CREATE TABLE app.unapplied (id INT PRIMARY KEY)")  # so the replica's applier cannot end
        rebuilt = stage.raftctl("member", "rebuild", replica, "--yes", timeout=90)
        assert rebuilt.returncode == 0, (rebuilt.stderr, stage.story())
        on_donor.execute("COMMIT")  # the donor's sessions stay
    assert [entry.detail["count"] for entry in stage.wait_for_entries("xa-discarded", replica)] == [1]
    assert len(stage.wait_for_entries("rebuild-started", replica)) == 1
    stage.make_primary(replica)
    stage.sandbox.kill(replica, Target.MYSQLD)
    stage.wait_new_primary(replica)
    last = stage.healthy_primary()
    with connect_soon(stage) as app:
        app.execute(f"XA COMMIT {xid}")
    stage.wait_equal(last)
    for member in stage.sandbox.layout.names:
        with dba(stage, member) as conn:
            assert conn.query(f"SELECT id FROM `{stage.database}`.paid") == [{"id": 1}]


def test_idle_sessions_with_gtid_next_stop_neither_replication_nor_a_switchover(stage: Stage) -> None:
    primary, replica = roles(stage)
    with dba(stage, primary) as on_primary, dba(stage, replica) as on_replica, connect_soon(stage) as app:
        app.execute("CREATE TABLE numbered (id INT PRIMARY KEY)")
        stage.wait_equal(primary)
        uuid = app.scalar("SELECT @@server_uuid")
        following = stage.executed(primary).restrict(uuid).count() + 1
        on_replica.execute("SET gtid_next = %s", (f"{uuid}:{following}",))
        app.execute("INSERT INTO numbered VALUES (1)")
        stage.wait_equal(primary)
        assert on_replica.has_hung_up()
        on_primary.execute("SET gtid_next = %s", (f"{uuid}:{following + 1000}",))
        switched = stage.raftctl("switchover", "--to", replica, "--yes")
        assert switched.returncode == 0, (switched.stderr, stage.story())
        assert stage.healthy_primary() == replica


def test_a_demoted_primary_rejoins_although_raftctls_empty_transaction_waits(stage: Stage) -> None:
    primary, _ = roles(stage)
    before, pid = stage.history()[-1].index, mysqld_pid(stage.sandbox, primary)
    with own(stage, primary) as conn:
        stage.sandbox.partition([[primary]], one_way=False)
        try:
            with pytest.raises(StatementTimeout):
                flush_pending_acks(conn, timeout=0.5)
            wait_until(lambda: mysqld_pid(stage.sandbox, primary) != pid, what="fencing to end mysqld", timeout=60)
            stage.wait_new_primary(primary)
        finally:
            stage.sandbox.heal()
    stage.wait_equal(stage.healthy_primary())
    kinds = [entry.kind for entry in stage.history() if entry.index > before and entry.member == primary]
    assert 1 <= kinds.count("fenced") <= 3
    assert "rebuild-started" not in kinds


def test_status_shows_why_a_receiver_stops_again_and_again(stage: Stage) -> None:
    primary, replica = roles(stage)

    def shows_the_cause(status: ClusterStatus) -> bool:
        texts = [issue.text for issue in status.issues if issue.member == replica]
        return any("times in a row" in text and "max_allowed_packet" in text for text in texts)

    sql(stage, replica, "SET GLOBAL replica_max_allowed_packet = 1024", "STOP REPLICA IO_THREAD")
    try:
        sql(stage, primary, "CREATE TABLE app.wide (id INT PRIMARY KEY) SELECT 1 id, REPEAT('x', 1000000) b")
        stage.wait(shows_the_cause, "status to show MySQL's error", timeout=40)
    finally:
        sql(stage, replica, "SET GLOBAL replica_max_allowed_packet = DEFAULT")
    stage.wait_healthy()


def test_a_replica_with_the_primarys_server_id_is_unfit(stage: Stage) -> None:
    primary, replica = roles(stage)
    with own(stage, primary) as source, own(stage, replica) as conn:
        right = conn.scalar("SELECT @@server_id")
        conn.execute("SET GLOBAL server_id = %s", (source.scalar("SELECT @@server_id"),))
        try:
            conn.execute("STOP REPLICA IO_THREAD")
            stage.wait(lambda s: "unfit" in codes(s, replica), "status to name it", timeout=40)
        finally:
            conn.execute("SET GLOBAL server_id = %s", (right,))
    stage.wait_healthy()


def test_a_mysqld_starts_read_only_although_it_ended_with_the_opposite_persisted(stage: Stage) -> None:
    _, replica = roles(stage)
    pid = mysqld_pid(stage.sandbox, replica)
    with own(stage, replica) as conn:
        conn.execute("SET PERSIST max_connections = 321")
        stage.sandbox.freeze(replica, Target.CONTROLLER)
        conn.execute("SET PERSIST_ONLY read_only = OFF, super_read_only = OFF, skip_replica_start = OFF")
    stage.sandbox.kill(replica, Target.MYSQLD)
    stage.sandbox.thaw(replica, Target.CONTROLLER)

    def sources() -> dict[str, str] | None:
        with contextlib.suppress(MySQLError), own(stage, replica) as conn:
            rows = conn.query(
                "SELECT VARIABLE_NAME AS name, VARIABLE_SOURCE AS source FROM performance_schema.variables_info"
                " WHERE VARIABLE_NAME IN ('max_connections', 'skip_replica_start')"
            )
            return {row["name"]: row["source"] for row in rows}
        return None

    wait_until(lambda: mysqld_pid(stage.sandbox, replica) not in (None, pid), what="another mysqld", timeout=60)
    found = wait_until(sources, what="mysqld to answer", timeout=60)
    assert [name for name, source in found.items() if source == "PERSISTED"] == ["max_connections"]
    stage.wait_healthy()


def test_a_rebuild_works_after_a_power_cut_has_left_the_files_of_an_earlier_one(stage: Stage) -> None:
    replica = roles(stage)[1]
    with dba(stage, replica) as conn:
        datadir = Path(conn.scalar("SELECT @@GLOBAL.datadir"))
    for name in ("ibdata1", "mysql.ibd", "undo_001"):
        (datadir / f"{name}.#clone_save").write_bytes(b"from before the earlier CLONE")
    rebuilt = stage.raftctl("member", "rebuild", replica, "--yes", timeout=90)
    assert rebuilt.returncode == 0, (rebuilt.stderr, stage.story())
    stage.wait_healthy()
    assert list(datadir.glob("*.#clone*")) == []


def test_a_start_removes_the_copy_that_mysql_has_forgotten_in_a_power_cut(stage: Stage) -> None:
    replica = roles(stage)[1]
    forgotten = stage.data_directory(replica) / "mysql.ibd.#clone"
    forgotten.write_bytes(b"from an interrupted CLONE")
    stage.raftctl("member", "rebuild", replica, "--yes", "--timeout", "5s")
    stage.wait(lambda status: any("1086" in issue.text for issue in status.issues), "the CLONE finds the file")
    stage.sandbox.kill(replica, Target.MYSQLD)
    stage.wait_healthy()
    assert not forgotten.exists()
