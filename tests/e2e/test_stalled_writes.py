"""Rule R18 on real clusters: writes that do not finish are critical, and a primary that works is left alone."""

from __future__ import annotations

import contextlib
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pymysql
import pytest

from raftctl.client.cluster import PATIENT_SECONDS
from raftctl.controller.mysqld.observer import PROBE_SECONDS
from raftctl.mysql.connection.client import connect
from raftctl.mysql.connection.errors import StatementTimeout
from raftctl.planner.local.stalls import STALL_SECONDS
from raftctl.sandbox.cluster import Target
from raftctl.sandbox.dba_files import OptionFile
from tests.support.as_root import codes, holding, roles, root, sql
from tests.support.faults.frozen_thread import frozen
from tests.support.stage import CALM, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns]

LONG_SECONDS = STALL_SECONDS + 5  # also longer than the time between two rehearsals
COSTLY = "SHA2(REPEAT(id, 200000), 512) <> ''"


def stays(stage, before, *, without=("writes-stalled", "path-fails")):
    until = time.monotonic() + LONG_SECONDS
    while time.monotonic() < until:
        status = stage.cluster.status(PATIENT_SECONDS)  # the default of 1 s is too short beside a busy mysqld
        assert (status.primary, status.epoch) == (before.primary, before.epoch), stage.story()
        assert not codes(status) & set(without), status.issues
        time.sleep(1)


def in_background(stage, member, *statements):
    def run():
        with contextlib.suppress(pymysql.MySQLError):
            sql(stage, member, *statements)

    threading.Thread(target=run, daemon=True).start()


def numbers(count):
    return (
        f"WITH RECURSIVE n (id) AS (SELECT 100000 UNION ALL SELECT id + 1 FROM n LIMIT {count}) "
        "SELECT /*+ SET_VAR(cte_max_recursion_depth = 1000000) */ id FROM n"
    )


@contextlib.contextmanager
def full_redo_log(stage, member, primary):
    """A backup program that has stalled keeps InnoDB from reusing the redo log."""
    table = f"`{stage.database}`.large"
    sql(stage, primary, f"CREATE TABLE IF NOT EXISTS {table} (id SERIAL PRIMARY KEY, b LONGBLOB)")
    sql(stage, member, "SET GLOBAL innodb_redo_log_capacity = 8388608")
    with holding(stage, member, "DO innodb_redo_log_consumer_register()"):
        in_background(stage, primary, *[f"INSERT INTO {table} (b) VALUES (REPEAT('x', 1000000))"] * 40)
        yield


def test_an_idle_cluster_writes_no_transaction_also_under_backup_locks(either):
    primary, (first, second) = roles(either)
    before, executed = either.status(), either.executed(primary)
    with (
        holding(either, primary, "LOCK INSTANCE FOR BACKUP"),
        holding(either, first, "FLUSH TABLES WITH READ LOCK"),
    ):
        stays(either, before)
    assert [either.executed(name) for name in (primary, first, second)] == [executed] * 3


@pytest.mark.only_engine("semi-sync")
def test_a_long_alter_table_is_no_stall(either):
    before, table = either.wait_healthy(), f"`{either.database}`.altered"
    fill = f"INSERT INTO {table} {numbers(100_000)}"
    sql(
        either,
        before.primary,
        f"CREATE TABLE {table} (id INT PRIMARY KEY)",
        "SET cte_max_recursion_depth = 1000000",
        fill,
    )
    with root(either, before.primary) as conn, ThreadPoolExecutor() as pool:
        alter = pool.submit(conn.cursor().execute, f"ALTER TABLE {table} ADD CHECK ({COSTLY})")
        try:
            stays(either, before)
            assert not alter.done()
        finally:
            sql(either, before.primary, f"KILL QUERY {conn.thread_id()}")


@pytest.mark.only_engine("semi-sync")
def test_an_overloaded_primary_is_not_replaced(either):
    """Its clients queue for InnoDB, and so does raftctl's test."""
    before, table, done = either.wait_healthy(), f"`{either.database}`.busy", threading.Event()
    sql(either, before.primary, f"CREATE TABLE {table} (id SERIAL PRIMARY KEY)", f"INSERT INTO {table} VALUES (1)")

    def client():
        while not done.is_set():
            sql(either, before.primary, f"SELECT SLEEP(0.1) FROM {table} LIMIT 1", f"INSERT INTO {table} VALUES ()")

    sql(either, before.primary, "SET GLOBAL innodb_thread_concurrency = 1")
    with ThreadPoolExecutor(60) as pool:
        clients = [pool.submit(client) for _ in range(60)]
        try:
            stays(either, before, without=["writes-stalled"])
        finally:
            done.set()
            sql(either, before.primary, "SET GLOBAL innodb_thread_concurrency = 0")
    assert [one.exception() for one in clients] == [None] * 60


def test_a_new_primary_may_apply_a_large_transaction_for_long(either):
    """Only the replicas have the costly constraint. In a group, the old primary returns while they work.

    With semi-sync it would then take over again, which `test_long_statements.py` shows."""
    primary, replicas = roles(either)
    table = f"`{either.database}`.applied"
    sql(either, primary, f"CREATE TABLE {table} (id INT PRIMARY KEY)")
    either.wait_equal(primary)
    # The members keep their different constraints, which the cluster's comparison would report.
    assert either.raftctl("config", "set", f"checksum.ignore={either.database}.applied", "--yes").returncode == 0
    for name in replicas:
        slow = f"ALTER TABLE {table} ADD CHECK ({COSTLY})"
        sql(either, name, "SET sql_log_bin = 0", "SET GLOBAL super_read_only = OFF", slow)
    began = time.monotonic()
    sql(either, primary, f"SELECT SUM({COSTLY}) FROM ({numbers(200)}) AS sample")
    rows = int(200 * (LONG_SECONDS + 15) / (time.monotonic() - began))
    before = either.wait_healthy()

    sql(either, primary, "SET cte_max_recursion_depth = 1000000", f"INSERT INTO {table} {numbers(rows)}")
    either.sandbox.kill(primary, Target.HOST)
    either.wait(lambda s: s.quorum.ok and s.leader != primary, "the others have a leader")
    wait_until(lambda: elected(either, replicas), what="a replica is chosen", timeout=60)
    if before.group_mode is None:
        either.wait(lambda s: any(row.mysql and row.mysql.writable for row in s.members), "it opens", timeout=400)
    either.sandbox.start(primary, Target.HOST)

    after = either.wait(lambda s: s.health == "ok", "all have applied it", timeout=400)
    # A replica that has applied it sooner takes over.
    later = [one for one in either.history() if one.epoch == before.epoch + 2 and one.member in replicas]
    was_faster = any(one.detail.get("cause") == "promotion-stuck" for one in later)
    assert (after.primary in replicas, after.epoch) == (True, before.epoch + 1 + was_faster), either.story()
    assert sql(either, after.primary, f"SELECT COUNT(*) FROM {table}") == ((rows,),)


def elected(stage, names):
    status = stage.status()
    groups = [row.mysql.group for row in status.members if row.name in names]
    return status.primary in names or any(group and group.role == "primary" for group in groups)


@pytest.mark.parametrize(
    "lock",
    [
        "FLUSH TABLES WITH READ LOCK",
        pytest.param("LOCK TABLES app.raftctl_written READ", marks=pytest.mark.only_engine("semi-sync")),
    ],
)
def test_a_lock_that_stops_all_writes_is_critical_and_causes_no_failover(either, lock):
    before = either.wait_healthy()
    member = either.cluster.inventory.members()[before.primary]
    with either.writing(patience=120.0) as writer:
        with holding(either, before.primary, lock):
            in_background(either, before.primary, b"delete FROM app.raftctl_written WHERE _binary'\xff\xfe' = ''")
            either.wait(lambda s: s.health == "critical" and "writes-stalled" in codes(s), "the stall is shown")
            either.wait(lambda _: either.cluster.ask(member, 5.0).report.stall.seconds > LONG_SECONDS, "the deadline")
        assert writer.wait_for(20, 60)
    assert (either.wait_healthy().epoch, writer.errors) == (before.epoch, [])


@pytest.mark.only_engine("semi-sync")
def test_a_primary_that_refuses_writes_is_critical(either):
    before = either.wait_healthy()
    sql(either, before.primary, "SET GLOBAL transaction_read_only = ON")
    either.wait(lambda s: s.health == "critical" and "writes-stalled" in codes(s), "the refusal is shown")
    sql(either, before.primary, "SET GLOBAL transaction_read_only = OFF")
    assert either.wait_healthy().epoch == before.epoch


def test_a_primary_whose_commits_hang_is_critical(either):
    """The thread that syncs the binary log for all others stands still."""
    before, table = either.wait_healthy(), f"`{either.database}`.hanging"
    leader = "SELECT THREAD_OS_ID FROM performance_schema.threads WHERE PROCESSLIST_INFO LIKE 'INSERT%'"
    sql(either, before.primary, f"CREATE TABLE {table} (id SERIAL PRIMARY KEY)")
    sql(either, before.primary, "SET GLOBAL binlog_group_commit_sync_delay = 1000000")
    in_background(either, before.primary, *[f"INSERT INTO {table} VALUES ()"] * 5)
    wait_until(lambda: sql(either, before.primary, f"SELECT id FROM {table}"), what="the first commit", timeout=30)
    time.sleep(0.3)  # into the delay of the second one, which no table shows
    with frozen(sql(either, before.primary, leader)[0][0]):
        either.wait(lambda s: s.health == "critical" and "writes-stalled" in codes(s), "the stall is shown")
    sql(either, before.primary, "SET GLOBAL binlog_group_commit_sync_delay = 0")
    assert either.wait_healthy().epoch == before.epoch


@pytest.mark.only_engine("semi-sync")
@pytest.mark.parametrize("remedy", ["failover", "restart"])
def test_writes_go_on_after_a_primary_has_stopped_reading_acknowledgements(either, remedy):
    """MySQL's thread can loop for ever on a closed TLS connection. No dump thread ends then, so a lockout fails.

    While the replica that is locked out stays away, no failover is safe. New clients keep coming meanwhile."""
    primary, (first, _) = roles(either)
    table = f"`{either.database}`.unread"
    sql(either, primary, f"CREATE TABLE IF NOT EXISTS {table} (id SERIAL PRIMARY KEY)")

    def writes_go_on(status):
        in_background(either, primary, f"INSERT INTO {table} VALUES ()")
        return status.primary and either.takes_a_write(status.primary)

    receiver = "SELECT THREAD_OS_ID FROM performance_schema.threads WHERE NAME = 'thread/semisync/Ack_receiver'"
    with frozen(sql(either, primary, receiver)[0][0]):
        either.sandbox.kill(first, Target.MYSQLD, restart=False)
        either.wait(lambda s: "action-failing" in codes(s, primary), "the lockout fails")
        if remedy == "failover":
            either.sandbox.start(first, Target.MYSQLD)
        assert not either.takes_a_write(primary)
        after = either.wait(writes_go_on, "writes go on", timeout=180)
    assert (after.primary == primary) == (remedy == "restart"), either.story()
    if remedy == "restart":
        either.sandbox.start(first, Target.MYSQLD)
    either.wait_equal(either.healthy_primary())


def test_a_primary_whose_redo_log_is_full_is_critical_and_then_replaced(either):
    """In a group, a failover would kill mysqld. So raftctl first ends its sessions, and that frees the redo log."""
    primary, _ = roles(either)
    with either.writing() as writer, full_redo_log(either, primary, primary):
        stalled = either.wait(lambda s: "writes-stalled" in codes(s), "the stall is shown")
        assert (stalled.health, stalled.failures_tolerated) == ("critical", 0)
        if stalled.group_mode is None:
            either.wait_new_primary(primary)
        else:
            assert either.wait_for_entries("sessions-ended", primary)
            assert either.wait_healthy().epoch == stalled.epoch
        assert writer.wait_for(20, 60)
    either.verify(writer)


def test_a_replica_whose_redo_log_is_full_is_named_and_writes_go_on_elsewhere(either):
    primary, (first, second) = roles(either)
    with either.writing() as writer, full_redo_log(either, first, primary):
        either.wait(lambda s: {"path-fails", "mysqld-unresponsive"} & codes(s, first), "its write or its probe hangs")
        either.sandbox.kill(primary, Target.MYSQLD)
        assert writer.wait_for(20, 120), either.story()
        assert either.status().primary in (primary, second)
    either.verify(writer)


def test_a_saturated_thread_pool_causes_no_failover(distribution):
    if distribution.version < (9, 7):
        pytest.skip("this MySQL has no thread pool")
    pool = "plugin_load_add = thread_pool.so\nthread_pool_size = 1\nthread_pool_max_transactions_limit = 0\n"
    with start_stage(settings=CALM, mysql_options=(OptionFile(f"[mysqld]\n{pool}"),)) as stage:
        before = stage.wait_healthy()
        assert sql(stage, before.primary, "SELECT @@thread_handling") == (("loaded-dynamically",),)
        with connect(stage.endpoint(before.primary), connect_timeout=30) as client:
            limits = "thread_pool_query_threads_per_group = 1, GLOBAL thread_pool_max_active_query_threads = 1"
            busy = "SELECT /*+ MAX_EXECUTION_TIME(60000) */ BENCHMARK(10000000000, SHA2('x', 512))"
            in_background(stage, before.primary, f"SET GLOBAL thread_pool_stall_limit = 600, GLOBAL {limits}", busy)
            stage.wait(lambda s: "path-fails" in codes(s, before.primary), "new sessions queue")
            stays(stage, before, without=["mysqld-unresponsive"])
            with pytest.raises(StatementTimeout):  # as a probe at this port would
                client.execute("DO 1", timeout=PROBE_SECONDS)


def test_commits_that_fill_a_thread_pool_go_on_when_the_only_replica_dies(distribution, record_property):
    """The pool admits one more statement every 6 s. So an action that queues behind the clients would wait minutes."""
    if distribution.version < (9, 7):
        pytest.skip("this MySQL has no thread pool")
    pool = "plugin_load_add = thread_pool.so\nthread_pool_size = 1\nthread_pool_max_transactions_limit = 0\n"
    options = (OptionFile(f"[mysqld]\n{pool}"),)
    settings = (*CALM, "durability_policy=available")
    with start_stage(nodes=2, witnesses=1, settings=settings, mysql_options=options) as stage:
        before = stage.wait_healthy()
        primary, replica = before.primary, "db2" if before.primary == "db1" else "db1"
        table = f"`{stage.database}`.pooled"
        with contextlib.ExitStack() as stack:
            clients = [stack.enter_context(connect(stage.endpoint(primary), connect_timeout=30)) for _ in range(40)]
            clients[0].execute(f"CREATE TABLE {table} (id INT PRIMARY KEY)", timeout=60)
            limits = "thread_pool_query_threads_per_group = 1, GLOBAL thread_pool_max_active_query_threads = 1"
            sql(stage, primary, f"SET GLOBAL thread_pool_stall_limit = 600, GLOBAL {limits}")
            stage.sandbox.kill(replica, Target.HOST)
            began, insert = time.monotonic(), f"INSERT INTO {table} VALUES (%s)"
            with ThreadPoolExecutor(len(clients)) as threads:
                written = threads.map(lambda one: one.execute(insert, (one.thread_id,), timeout=60), clients)
                assert sum(written) == len(clients)
            record_property("pause_seconds", time.monotonic() - began)
        after = stage.cluster.status(PATIENT_SECONDS)
        assert (after.primary, after.epoch, after.durability.required_acks) == (primary, before.epoch, 0)
