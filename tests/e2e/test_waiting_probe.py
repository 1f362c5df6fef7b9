"""A GRANT hangs with the lock on the privileges, so raftctl's probe and all logins wait (rule R18)."""

from __future__ import annotations

import contextlib

from raftctl.sandbox.cluster import Target
from raftctl.waiting import in_background
from tests.support.as_root import codes, root, sql
from tests.support.faults.frozen_thread import frozen
from tests.support.heavy_work import interventions
from tests.support.waiting import wait_until

OWN_THREAD = "SELECT THREAD_OS_ID FROM performance_schema.threads WHERE PROCESSLIST_ID = CONNECTION_ID()"


@contextlib.contextmanager
def hanging_grant(stage, primary):
    """The delay of the group commit leaves a second in which to stop its thread."""
    sql(stage, primary, "CREATE USER IF NOT EXISTS u", "SET GLOBAL binlog_group_commit_sync_delay = 1000000")
    granting, looking = root(stage, primary).cursor(), root(stage, primary).cursor()
    granting.execute(OWN_THREAD)
    (thread,) = granting.fetchone()
    grant = in_background(lambda: granting.execute("GRANT SELECT ON d.* TO u"))
    wait_until(lambda: looking.execute("SELECT 1 WHERE @@GLOBAL.gtid_owned <> ''"), what="it commits", timeout=30)
    with frozen(thread):
        yield grant


def test_a_controller_that_starts_beside_a_busy_primary_leaves_it_alone(stage):
    primary = stage.healthy_primary()
    with hanging_grant(stage, primary) as grant:
        stage.wait(lambda s: "member-busy" in codes(s, primary), "it is reported")
        stage.sandbox.kill(primary, Target.CONTROLLER)
        stage.sandbox.start(primary, Target.CONTROLLER)
        stage.wait(lambda s: {"member-busy", "mysqld-unknown"} <= codes(s, primary), "the next controller agrees")
    assert grant.result(60) == 0
    assert (stage.healthy_primary(), interventions(stage.history())) == (primary, [])


def test_a_primary_whose_threads_run_in_vain_is_replaced(stage):
    primary = stage.healthy_primary()
    with hanging_grant(stage, primary) as grant:
        stage.wait_new_primary(primary)
        assert grant.exception(60).args[0] == 2013
    stage.wait_equal(stage.healthy_primary())


def test_a_new_controller_does_not_expose_the_record_of_mysqlds_files_to_a_power_cut(stage):
    primary = stage.healthy_primary()
    record = stage.sandbox.directory / primary / "state" / "mysqld.json"
    written = record.stat().st_mtime_ns
    stage.sandbox.kill(primary, Target.CONTROLLER)
    stage.sandbox.start(primary, Target.CONTROLLER)
    stage.wait_healthy()
    assert record.stat().st_mtime_ns == written
