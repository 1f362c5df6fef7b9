"""Rule R18: a thread of MySQL stops while the group changes its primary. Writes go on without a person."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest

from raftctl.planner.local.stalls import STALLED_GROUP_SECONDS
from tests.support.as_root import codes, roles, root, sql
from tests.support.faults.frozen_thread import frozen, frozen_asleep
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


def stalled_seconds(stage, member):
    stall = stage.cluster.ask(stage.cluster.inventory.members()[member], 5.0).report.stall
    return stall.seconds if stall else 0


def assert_recovers(stage, writer, problem, *, restarted):
    stage.wait(lambda s: problem in codes(s), f"status to report {problem}")
    assert writer.wait_for(20, RECOVERY_SECONDS), stage.story()
    stage.wait_for_entries("mysqld-killed", restarted)


def test_the_old_primary_is_spared_while_a_transaction_has_time_and_restarts_if_the_change_then_hangs(distribution):
    with start_stage(settings=GROUP) as stage, ThreadPoolExecutor(1) as pool:
        old, (target, _) = roles(stage)
        with stage.writing() as writer, root(stage, old) as client:
            for statement in ("CREATE TABLE {}.t (n SERIAL)", "BEGIN", "INSERT INTO {}.t VALUES (1)"):
                client.query(statement.format(stage.database))
            pool.submit(sql, stage, target, "SELECT group_replication_set_as_primary(@@server_uuid, 600)")
            with frozen_asleep(thread_of(stage, old, "pending transactions to finish")):
                wait_until(
                    lambda: stalled_seconds(stage, old) > STALLED_GROUP_SECONDS + 5, what="a long wait", timeout=150
                )
                client.commit()
                assert_recovers(stage, writer, "writes-stalled", restarted=old)
            assert sql(stage, target, f"SELECT n FROM {stage.database}.t") == ((1,),)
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
