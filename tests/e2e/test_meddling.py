"""A DBA changes what raftctl depends on. raftctl restores it and reports it."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence

import pytest

from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import MySQLError
from raftctl.mysql.accounts import drop_remote_account, replication_user
from raftctl.mysql.connection.client import connect
from raftctl.mysql.observe.probe import observe
from raftctl.sandbox.cluster import Target
from raftctl.status.entry import Case
from tests.support.advised import commands_in, status_text
from tests.support.as_root import sql
from tests.support.dba import dba_of
from tests.support.programs.recovery_page import in_shell, on_member, recipe
from tests.support.stage import Stage, connect_soon
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns]

WORKERS = """
SELECT PROCESSLIST_ID AS id FROM performance_schema.threads
JOIN performance_schema.replication_applier_status_by_worker USING (THREAD_ID)
"""


def by_role(stage: Stage) -> list[str]:
    """Return the primary of the healthy cluster, then the replicas."""
    status = stage.wait_healthy()
    return sorted((row.name for row in status.members), key=lambda name: name != status.primary)


def meddle(stage: Stage, member: str, statements: Sequence[str]) -> None:
    with connect(dba_of(stage, member), connect_timeout=10.0, timeout=30.0) as dba:
        for statement in statements:
            dba.execute(statement)


def restored(stage: Stage, member: str) -> list[str]:
    return [e.why for e in stage.history() if e.kind == "settings-restored" and e.member == member]


def test_settings_for_a_faster_load_are_put_back_and_told(stage: Stage) -> None:
    primary, replica, *_ = by_role(stage)
    with stage.writing() as writer:
        for member in (primary, replica):
            meddle(stage, member, ["SET GLOBAL sync_binlog = 0, GLOBAL innodb_flush_log_at_trx_commit = 2"])
        meddle(stage, primary, ["SET GLOBAL rpl_semi_sync_source_enabled = OFF"])
        wait_until(
            lambda: (
                "commits waited for 0" in " ".join(restored(stage, primary))
                and "innodb_flush" in " ".join(restored(stage, primary))
                and "innodb_flush" in " ".join(restored(stage, replica))
            ),
            what="the history tells of it",
        )
        for member in (primary, replica):
            with connect(stage.own_endpoint(member), connect_timeout=10.0, timeout=30.0) as conn:
                assert observe(conn).changed_settings == ()
            told = " ".join(restored(stage, member))
            assert "sync_binlog = 0" in told
            assert "innodb_flush_log_at_trx_commit = 2" in told
        stage.wait_healthy()
        assert writer.wait_for(20, 60)
    stage.verify(writer)


def test_a_server_that_was_told_to_start_writable_does_not(stage: Stage) -> None:
    """SET PERSIST overrides every option file and the controller's own settings."""
    _, replica, *_ = by_role(stage)
    persist = ["SET PERSIST_ONLY read_only = OFF", "SET PERSIST_ONLY super_read_only = OFF"]
    meddle(stage, replica, persist)
    wait_until(
        lambda: "super_read_only was persisted" in " ".join(restored(stage, replica)), what="the history tells of it"
    )
    fenced = len([e for e in stage.history() if e.kind == "fenced" and e.member == replica])
    stage.sandbox.kill(replica, Target.MYSQLD)
    stage.wait_healthy()
    assert len([e for e in stage.history() if e.kind == "fenced" and e.member == replica]) == fenced


def wait_for_accounts(stage: Stage) -> None:
    """Wait until each member has all replication accounts. The cluster is healthy a little earlier."""
    members, count = by_role(stage), "SELECT COUNT(*) FROM mysql.user WHERE user LIKE 'raftctl_repl%'"
    stage.wait(lambda _: all(sql(stage, name, count) == ((len(members),),) for name in members), "all accounts")


def test_replication_accounts_that_somebody_dropped_are_made_again(stage: Stage) -> None:
    """The statement replicates, so no member has the accounts any more. Without the pause, a failover may be first."""
    primary, *replicas = by_role(stage)
    assert stage.raftctl("pause", "--yes").returncode == 0
    with stage.writing() as writer:
        with connect(stage.own_endpoint(primary), connect_timeout=10.0, timeout=30.0) as conn:
            conn.execute(f"DROP USER {', '.join(map(replication_user, replicas))}")
        for replica in replicas:
            with connect(stage.own_endpoint(replica), connect_timeout=10.0, timeout=30.0) as conn:
                conn.execute("STOP REPLICA IO_THREAD")
        wait_until(
            lambda: any(e.kind == "accounts-missing" and e.member == primary for e in stage.history()),
            what="they are missed",
            timeout=120,
        )
        assert writer.wait_for(20, 60)
        assert stage.raftctl("resume", "--yes").returncode == 0
        wait_for_accounts(stage)
        stage.wait_healthy()
        assert writer.wait_for(20, 60)
    stage.verify(writer)


def test_the_primary_dies_before_it_misses_its_replication_accounts(stage: Stage) -> None:
    """Its successor cannot lock an account that does not exist, and must accept writes anyway."""
    primary, *replicas = by_role(stage)
    with stage.writing() as writer:
        with connect(stage.own_endpoint(primary), connect_timeout=10.0, timeout=30.0) as conn:
            conn.execute(f"DROP USER {', '.join(map(replication_user, (primary, *replicas)))}")
        stage.sandbox.kill(primary, Target.MYSQLD)
        stage.wait_new_primary(primary)
        assert writer.wait_for(20, 90), stage.story()
        wait_for_accounts(stage)
        stage.wait_healthy()
    stage.verify(writer)


def test_accounts_are_made_while_a_replica_applies_a_long_statement(stage: Stage) -> None:
    """super_read_only stays off until the statement ends. A restart of mysqld would begin the statement again."""
    primary, replica, *_ = by_role(stage)
    account, exists = replication_user(primary), "SELECT COUNT(*) FROM mysql.user WHERE user = %s"
    as_owner(stage, primary, [f"GRANT SYSTEM_VARIABLES_ADMIN ON *.* TO {stage.login.user}"])
    with (
        connect(stage.own_endpoint(replica), connect_timeout=10.0, timeout=30.0) as there,
        connect(stage.endpoint(primary), connect_timeout=10.0, timeout=30.0) as conn,
    ):
        drop_remote_account(there, account)
        conn.execute(f"CREATE TABLE {stage.database}.slow (n INT)")
        conn.execute("SET SESSION binlog_format = STATEMENT")
        me = conn.scalar("SELECT @@server_id")
        conn.execute(f"INSERT INTO {stage.database}.slow SELECT IF(@@server_id = {me}, 0, SLEEP(15))")
        stage.sandbox.kill(replica, Target.CONTROLLER)  # the next one checks the accounts at once
        stage.sandbox.start(replica, Target.CONTROLLER)
        wait_until(lambda: there.scalar(exists, (account,)) == 1, what="the account is made again", timeout=60)
        stage.wait_equal(primary)
        assert not there.has_hung_up(), stage.story()
        conn.execute(f"DROP TABLE {stage.database}.slow")
    stage.wait_healthy()
    as_owner(stage, primary, [f"REVOKE SYSTEM_VARIABLES_ADMIN ON *.* FROM {stage.login.user}"])


def test_an_applier_that_somebody_killed_is_started_again(stage: Stage) -> None:
    _, replica, *_ = by_role(stage)
    with stage.writing() as writer:
        assert writer.wait_for(20, 60)
        with connect(stage.own_endpoint(replica), connect_timeout=10.0, timeout=30.0) as conn:

            def killed() -> bool:
                for row in conn.query(WORKERS):
                    with contextlib.suppress(MySQLError):  # the first one that ends takes the others with it
                        conn.execute(f"KILL {row['id']}")
                channel = observe(conn).channel
                return channel is not None and channel.applier_error_code != 0 and not channel.applier_running

            wait_until(killed, what="the applier stops with an error")
        stage.wait_healthy()
        assert writer.wait_for(20, 60)
    stage.verify(writer)


def test_a_primary_whose_gtids_were_reset_is_replaced(stage: Stage) -> None:
    """It no longer knows which transactions it has. The others do.

    In its first epoch, the cluster requires none."""
    with stage.writing() as writer:
        pass  # writes that replicas receive after the reset could have the numbers of earlier ones
    stage.switch_over()
    primary, *_ = by_role(stage)
    meddle(stage, primary, ["RESET BINARY LOGS AND GTIDS"])
    stage.wait_new_primary(primary)
    stage.verify(writer)


def test_replicas_that_can_apply_nothing_more_do_not_replace_the_primary(stage: Stage) -> None:
    """A DBA made a row and a table without the binary log, and an application changed both.

    No replica could ever accept writes. So the cluster waits for the primary, or until somebody helps a replica."""
    primary, *replicas = by_role(stage)
    epoch = stage.status().epoch
    as_owner(stage, primary, [f"GRANT SYSTEM_VARIABLES_ADMIN ON *.* TO {stage.login.user}"])
    with connect(stage.endpoint(primary), connect_timeout=10.0, timeout=30.0) as conn:
        conn.execute(f"CREATE TABLE {stage.database}.apart (id INT PRIMARY KEY, n INT)")
        conn.execute("SET SESSION sql_log_bin = 0")
        conn.execute(f"INSERT INTO {stage.database}.apart VALUES (1, 1)")
        conn.execute(f"CREATE TABLE {stage.database}.unlogged (id INT PRIMARY KEY)")
        conn.execute("SET SESSION sql_log_bin = 1")
        conn.execute(f"UPDATE {stage.database}.apart SET n = 2")
        before = stage.executed(primary)
        conn.execute(f"INSERT INTO {stage.database}.unlogged VALUES (1)")
        hopeless = stage.executed(primary) - before
    why = "cannot apply the received transactions"
    wait_until(lambda: why in stage.raftctl("explain", primary).stdout, what="the leader knows it", timeout=30)
    stage.sandbox.kill(primary, Target.MYSQLD, restart=False)
    stage.wait(lambda s: any(why in i.text for i in s.issues), "status says why it waits")
    stage.wait(lambda s: {i.member for i in s.issues if i.case is Case.NO_DONOR} == set(replicas), "both are named")
    for printed in (status_text(stage), status_text(stage, "--all")):
        assert "docs/operate/recovery.md" in printed
        assert [one for one in commands_in(printed) if one.startswith(("failover", "member rebuild"))] == [], printed
    assert stage.status().epoch == epoch
    for member in replicas:
        on_member(stage, member, recipe("IDEMPOTENT"))
    for member in replicas:
        wait_until(lambda m=member: has_stopped_after(stage, m, before), what=f"{member} stops again", timeout=60)
        on_member(stage, member, recipe("gtid_next", {"GTID": hopeless}))
    new = stage.wait_new_primary(primary).primary
    assert new
    for member in replicas:
        on_member(stage, member, recipe("STRICT"))
    stage.sandbox.start(primary, Target.MYSQLD)
    stage.wait_healthy()
    rows = f"SELECT n FROM {stage.database}.apart"
    assert (sql(stage, primary, rows), sql(stage, new, rows)) == (((2,),), ())
    in_shell(stage, recipe("checksum"), exit_code=1)
    in_shell(stage, recipe("member rebuild", {"NAME": primary}))
    stage.wait_healthy()
    in_shell(stage, recipe("checksum"))
    with connect(stage.endpoint(new), connect_timeout=10.0, timeout=30.0) as conn:
        conn.execute(f"DROP TABLE {stage.database}.apart")
    as_owner(stage, new, [f"REVOKE SYSTEM_VARIABLES_ADMIN ON *.* FROM {stage.login.user}"])


def has_stopped_after(stage: Stage, member: str, applied: GTIDSet) -> bool:
    with connect(stage.own_endpoint(member), connect_timeout=10.0, timeout=30.0) as conn:
        seen = observe(conn)
    return applied <= seen.gtid_executed and not seen.channel.applier_running


def as_owner(stage: Stage, member: str, statements: Sequence[str]) -> None:
    with connect(stage.own_endpoint(member), connect_timeout=10.0, timeout=30.0) as conn:
        for statement in statements:
            conn.execute(statement)


def test_autocommit_off_and_an_auditing_init_connect_survive_a_failover_and_a_switchover(stage: Stage) -> None:
    """Only the application may write to the audit table, so init_connect fails for every other account."""
    members = by_role(stage)
    audit = f"`{stage.database}`.logins"
    with connect_soon(stage) as app:
        app.execute(f"CREATE TABLE {audit} (id SERIAL PRIMARY KEY, who VARCHAR(300))")
    settings = ["SET PERSIST autocommit = OFF", f"SET PERSIST init_connect = 'INSERT INTO {audit} (who) SELECT USER()'"]
    with stage.writing() as writer:
        for member in members:
            meddle(stage, member, settings)
        stage.sandbox.kill(members[0], Target.MYSQLD)
        stage.wait_new_primary(members[0])
        assert writer.wait_for(20, 60), stage.story()
        stage.sandbox.start(members[0], Target.MYSQLD)
        stage.make_primary(members[0])
        assert writer.wait_for(20, 60), stage.story()
    stage.verify(writer)
    with connect_soon(stage) as app:
        assert {row["who"].partition("@")[0] for row in app.query("SELECT who FROM logins")} == {stage.login.user}
    defaults = ["SET GLOBAL autocommit = ON, GLOBAL init_connect = ''", "RESET PERSIST autocommit"]
    for member in members:
        meddle(stage, member, [*defaults, "RESET PERSIST init_connect"])
