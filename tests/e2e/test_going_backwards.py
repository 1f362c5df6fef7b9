"""Rule R16 on a real cluster: members that hold less than they did, or than the primary."""

from __future__ import annotations

from functools import partial
from pathlib import Path

import pymysql
import pytest

from raftctl.mysql.connection.version import ServerVersion
from raftctl.sandbox.cluster import Target
from tests.support.as_root import codes, roles, sql
from tests.support.programs.recovery_page import in_shell, recipe
from tests.support.waiting import wait_until


def test_a_replica_whose_gtids_were_reset_is_rebuilt_and_applies_nothing_twice(stage, distribution):
    _, (first, _) = roles(stage)
    with stage.writing() as writer:
        stage.wait(lambda s: all(row.mysql.gtid_executed for row in s.members), "the controllers see transactions")
        sql(stage, first, ServerVersion(*distribution.version).reset_binary_logs)
        stage.wait_for_entries("rebuilt", first)
        stage.make_primary(first)
    stage.verify(writer)


def test_a_replica_that_claims_transactions_is_named_but_not_one_that_purges_its_logs(stage):
    primary, (first, second) = roles(stage)
    ((source,),) = sql(stage, primary, "SELECT @@server_uuid")
    with stage.writing() as writer:
        sql(stage, second, *["FLUSH BINARY LOGS", "PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY"] * 20)
        assert writer.wait_for(100, 60)
    ahead = stage.executed(primary).restrict(source).count() + 5
    sql(stage, first, f"SET GLOBAL gtid_purged = '+{source}:{ahead}'")
    with stage.writing() as writer:
        status = stage.wait(lambda s: "rows-missing" in codes(s, first), "it is named")
        assert "rows-missing" not in codes(status, second)
        done = stage.raftctl("member", "rebuild", first, "--yes")
        assert done.returncode == 0, done
    stage.verify(writer)


def has_its_relay_logs(stage, member):
    directory = stage.data_directory(member)
    try:
        return all((directory / name).exists() for name in (directory / "relay-bin.index").read_text().split())
    except FileNotFoundError:
        return member == stage.status().primary


@pytest.mark.parametrize(("files", "has_time"), [("relay-bin.*", True), ("relay-bin.0*", False)])
def test_deleted_relay_logs_are_replaced_and_stop_no_failover(stage, files, has_time):
    primary, replicas = roles(stage)
    with stage.writing() as writer:
        for path in [path for name in replicas for path in stage.data_directory(name).glob(files)]:
            path.unlink()
        if has_time:
            indexes = [stage.data_directory(name) / "relay-bin.index" for name in replicas]
            stage.wait(lambda _: all(index.exists() for index in indexes), "both have a new relay log")
            stage.wait_healthy()
        stage.sandbox.kill(primary, Target.HOST)
        stage.wait_new_primary(primary)
        assert writer.wait_for(20, 60), stage.story()
        stage.sandbox.start(primary, Target.HOST)
        stage.wait(lambda _: all(has_its_relay_logs(stage, name) for name in replicas), "no relay log is missing")
    stage.verify(writer)


def resets_its_relay_log(stage, name):
    """The controller may start the receiver again between the two statements."""
    try:
        sql(stage, name, "STOP REPLICA", "RESET REPLICA")
    except pymysql.OperationalError as error:
        if error.args[0] != 3081:  # ER_REPLICA_CHANNEL_MUST_STOP
            raise
        return False
    return True


def test_a_failover_after_a_reset_of_the_relay_logs_needs_the_flag(stage):
    primary, replicas = roles(stage)
    with stage.writing() as writer:
        assert stage.raftctl("pause").returncode == 0
        for name in replicas:
            sql(stage, name, "STOP REPLICA SQL_THREAD")
        assert writer.wait_for(100, 60)
        stage.sandbox.kill(primary, Target.HOST)
    for name in replicas:
        wait_until(partial(resets_its_relay_log, stage, name), what=f"{name} has reset its relay log")
    stage.wait(lambda s: s.quorum.ok and {"acknowledgements-forgotten", "held-back"} <= codes(s), "the loss is shown")

    refused = stage.raftctl("failover", "--yes")
    assert (refused.returncode != 0, stage.status().primary) == (True, primary), refused
    assert "--accept-data-loss" in refused.stderr

    in_shell(stage, recipe("--accept-data-loss"))
    stage.raftctl("resume")
    stage.sandbox.start(primary, Target.HOST)
    stage.wait_healthy()

    # The old primary had the only copy of these writes.
    def copies(status):
        (row,) = (row for row in status.members if row.name == primary)
        return {Path(one.path).name.rpartition("-")[2]: Path(one.path) for one in row.mysql.kept}

    kept = copies(stage.wait(lambda s: {"data", "transactions"} <= copies(s).keys(), "the kept data are listed"))
    assert (kept["data"] / stage.database / "raftctl_written.ibd").exists()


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
