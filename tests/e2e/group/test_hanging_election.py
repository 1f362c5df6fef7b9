"""Rule R18: a thread of MySQL stops while the group changes its primary. Writes go on without a person."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support.as_root import codes, roles, root, sql
from tests.support.faults.frozen_thread import frozen
from tests.support.stage import CALM, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns, pytest.mark.timeout(900)]

GROUP = ("engine=group", "group.consistency=BEFORE_ON_PRIMARY_FAILOVER", *CALM)
RECOVERY_SECONDS = 240


def thread_of(stage, member, like):
    """Wait for the thread whose name or state ends like this, and return its id in the operating system."""
    matches = f"NAME LIKE '%{like}' OR PROCESSLIST_STATE LIKE '%{like}'"
    find = f"SELECT THREAD_OS_ID FROM performance_schema.threads WHERE {matches}"
    return int(wait_until(lambda: sql(stage, member, find), what=like, timeout=30)[0][0])


def assert_recovers(stage, writer, problem, *, restarted):
    stage.wait(lambda s: problem in codes(s), f"status to report {problem}")
    assert writer.wait_for(20, RECOVERY_SECONDS), stage.story()
    stage.wait_for_entries("mysqld-killed", restarted)


def test_the_old_primary_refuses_all_statements_and_is_never_replaced(distribution):
    with start_stage(settings=GROUP) as stage, ThreadPoolExecutor(1) as pool:
        old, (target, _) = roles(stage)
        with stage.writing() as writer, root(stage, old) as client:
            for statement in ("CREATE TABLE {}.t (n SERIAL)", "BEGIN", "INSERT INTO {}.t VALUES (1)"):
                client.query(statement.format(stage.database))  # MySQL waits for it, which gives time for the fault
            pool.submit(sql, stage, target, "SELECT group_replication_set_as_primary(@@server_uuid, 10)")
            with frozen(thread_of(stage, old, "pending transactions to finish")):
                assert_recovers(stage, writer, "writes-stalled", restarted=old)
        stage.verify(writer)


def test_the_new_primary_holds_its_clients_for_a_member_that_never_answers(distribution):
    with start_stage(settings=GROUP) as stage:
        _, (target, third) = roles(stage)
        with stage.writing() as writer, frozen(thread_of(stage, third, "handler_read_only_mode")):
            stage.raftctl("switchover", "--to", target, "--yes")
            assert_recovers(stage, writer, "writes-stalled", restarted=target)
        stage.verify(writer)


def test_with_two_data_hosts_the_new_primary_never_opens(distribution):
    """raftctl gives the switchover up, but MySQL does not. The old primary refuses writes without being read-only."""
    with start_stage(nodes=2, witnesses=1, settings=GROUP) as stage:
        old = stage.healthy_primary()
        (target,) = {"db1", "db2"} - {old}
        with stage.writing() as writer, frozen(thread_of(stage, target, "applier_module_receiver")):
            assert stage.raftctl("switchover", "--to", target, "--yes").returncode == 1
            assert_recovers(stage, writer, "primary-not-writable", restarted=target)
        stage.verify(writer)
