"""A rebuild and a new member get the rows of the tables outside InnoDB."""

from __future__ import annotations

import pytest

from raftctl.controller.watchers.data import emptied
from raftctl.sandbox.base import Target
from raftctl.status.model import IssueCode
from tests.support import other_engines
from tests.support.advised import follow
from tests.support.hand_made import sandbox_sql
from tests.support.stage import CALM, start_stage


def run(stage, *arguments):
    done = stage.raftctl(*arguments, "--yes", timeout=300)
    assert done.returncode == 0, (done.stdout, done.stderr, stage.story())


def wait_for_copy(stage, member):
    """Make the member lose its GTIDs, so that raftctl rebuilds it by itself."""
    before = sum(entry.kind == "rebuilt" for entry in stage.history())
    stage.sandbox.kill(member, Target.CONTROLLER, restart=False)  # it would start replication in between
    sandbox_sql(stage.sandbox)(member, "STOP REPLICA; RESET BINARY LOGS AND GTIDS; RESET REPLICA ALL")
    stage.sandbox.start(member, Target.CONTROLLER)
    stage.wait(lambda _: sum(entry.kind == "rebuilt" for entry in stage.history()) > before, "a rebuild", 90)
    stage.wait(lambda s: {issue.code for issue in s.issues} <= {"data-kept"}, "the member is whole", 90)


def test_a_primary_that_an_old_copy_has_left_short_gets_them_back(stage):
    sandbox, holder = stage.sandbox, stage.healthy_primary()
    sql, short = sandbox_sql(sandbox), next(name for name in sandbox.layout.names if name != holder)
    other_engines.create(sandbox, holder)
    run(stage, "member", "rebuild", short)
    stage.make_primary(short)
    sql(short, "SET sql_log_bin = 0; TRUNCATE legacy.keyed")
    stage.stop_controller_for_upgrade(short)
    (sandbox.directory / short / "state" / emptied.FILE.name).unlink()
    sandbox.start(short, Target.CONTROLLER)
    follow(stage, IssueCode.ROWS_MISSING, "switchover --to *", member=short, until=lambda s: s.primary != short)
    stage.wait(lambda s: (IssueCode.ROWS_MISSING, short) in {(i.code, i.member) for i in s.issues}, "it stays named")
    run(stage, "member", "rebuild", short)
    assert other_engines.counts(sandbox, short) == {other_engines.ROWS}
    sql(stage.healthy_primary(), "DROP DATABASE legacy")


def test_a_failover_after_each_replica_was_rebuilt_loses_no_row(stage):
    sandbox, primary = stage.sandbox, stage.healthy_primary()
    first, second = (name for name in sandbox.layout.names if name != primary)
    other_engines.create(sandbox, primary)
    run(stage, "member", "rebuild", first)
    assert other_engines.counts(sandbox, first) == {other_engines.ROWS}, "the command waits for the rows"
    with other_engines.writing(sandbox, primary):
        run(stage, "member", "rebuild", second)
        stage.wait_healthy()
    stage.wait_equal(primary)
    written = other_engines.rows(sandbox, primary)
    with other_engines.root(sandbox, second) as conn:
        logged = conn.query("SHOW BINLOG EVENTS")
        changes = sum(event["Event_type"] in ("Write_rows", "Update_rows") for event in logged)
        assert changes == sum(event["Event_type"] == "Gtid" for event in logged), "it has no GTID without its change"
    for name in (first, second):
        assert other_engines.rows(sandbox, name) == written
        with other_engines.root(sandbox, name) as conn:
            assert conn.scalar("SELECT @@replica_exec_mode") == "STRICT"
    assert not {"unfit", "tables-emptied"} & {entry.kind for entry in stage.history()}
    sandbox.kill(primary, Target.MYSQLD, restart=False)
    assert other_engines.rows(sandbox, stage.wait_new_primary(primary).primary) == written


def test_a_delayed_replica_gets_them_and_keeps_its_delay(distribution):
    with start_stage(settings=CALM) as stage:
        sandbox, primary = stage.sandbox, stage.healthy_primary()
        delayed = next(name for name in sandbox.layout.names if name != primary)
        other_engines.create(sandbox, primary)
        run(stage, "member", "set", delayed, "role=async")
        run(stage, "pause")
        sandbox_sql(sandbox)(delayed, "STOP REPLICA; CHANGE REPLICATION SOURCE TO SOURCE_DELAY = 3600; START REPLICA")
        run(stage, "resume")
        with other_engines.writing(sandbox, primary):
            run(stage, "member", "rebuild", delayed)
        assert min(other_engines.counts(sandbox, delayed)) > other_engines.ROWS
        with other_engines.root(sandbox, delayed) as conn:
            assert conn.query("SHOW REPLICA STATUS")[0]["SQL_Delay"] == 3600


@pytest.mark.parametrize("witnesses", [0, 1], ids=["writes wait", "a witness stands in"])
def test_an_automatic_rebuild_of_a_needed_replica_brings_them(distribution, witnesses):
    settings = (*CALM, "durability=all", "durability_policy=strict")
    with start_stage(nodes=3 - witnesses, witnesses=witnesses, settings=settings) as stage:
        sandbox, replica = stage.sandbox, stage.healthy_primary()
        primary = next(row.name for row in stage.status().members if row.mysql and row.name != replica)
        other_engines.create(sandbox, replica)
        stage.make_primary(primary)  # now the log says what a member has at least
        wait_for_copy(stage, replica)
        stage.wait_equal(primary)
        assert other_engines.rows(sandbox, replica) == other_engines.rows(sandbox, primary)
        assert other_engines.counts(sandbox, replica) == {other_engines.ROWS}


def test_a_member_of_a_group_gets_them(group):
    """A group refuses writes to such a table, but it may have rows from before."""
    sandbox, primary = group.sandbox, group.healthy_primary()
    sql, other = sandbox_sql(sandbox), next(name for name in sandbox.layout.names if name != primary)
    sql(primary, "CREATE DATABASE legacy; CREATE TABLE legacy.t (id INT PRIMARY KEY); INSERT INTO legacy.t VALUES (7)")
    sql(primary, "ALTER TABLE legacy.t ENGINE=MyISAM")
    run(group, "member", "rebuild", other)
    assert sql(other, "SELECT id FROM legacy.t") == "7"
    run(group, "member", "remove", other)
    run(group, "member", "add", other)
    assert sql(other, "SELECT id FROM legacy.t") == "7"
    sql(primary, "DROP DATABASE legacy")
    group.wait_healthy()
