"""A replica without a controller connects directly again, and keeps its relay log (rules R5, R13)."""

from __future__ import annotations

import dataclasses

import pytest

from raftctl.mysql.connection.errors import NotApplied
from raftctl.mysql.observe.probe import observe
from raftctl.mysql.observe.server_facts import mysql_facts
from raftctl.mysql.replication import relay_log, replica
from raftctl.mysql.replication.flusher_address import address_for
from tests.support.mysql_members import DEADLINE_S, start_members, values
from tests.support.waiting import wait_until

pytestmark = pytest.mark.mysql


def test_the_backlog_stays_whatever_the_applier_does(mysqld_factory, tmp_path):
    db1, db2 = start_members(mysqld_factory, "db1", "db2")
    source = db1.as_source_of(db2)
    true_source = (source.host, source.port)
    absent_flusher = dataclasses.replace(source, flusher=address_for(str(tmp_path), *true_source))
    with db1.root() as primary, db2.admin() as admin, db2.root() as dba:

        def behind_flusher(statement):
            """Return the backlog: this statement, which waits for the DBA's lock."""
            replica.wait_applied(admin, observe(primary).gtid_executed, timeout=DEADLINE_S)
            dba.execute("LOCK TABLES t.t READ")
            primary.execute(statement)
            backlog = wait_until(lambda: replica.unapplied(admin), what="a backlog")
            replica.point_receiver_to(admin, absent_flusher, timeout=DEADLINE_S)
            relay_log.sync_each_event(admin, on=False, timeout=DEADLINE_S)
            return backlog

        def leave():
            replica.leave_flusher(admin, timeout=DEADLINE_S)
            status = replica.replica_status(admin)
            assert (status["Source_Host"], status["Source_Port"], status["Source_public_key_path"]) == (
                *true_source,
                "",
            )
            assert (status["Auto_Position"], observe(admin).relay_log_synced) == (1, True)
            return replica.receiver_state(admin) != "OFF", replica.applier_state(admin) == "ON"

        backlog = behind_flusher("INSERT INTO t.t VALUES (1, 1)")
        (channel,) = mysql_facts(admin, is_admin=False, own_account=True).channels
        assert (channel.source_host, channel.source_port) == true_source
        assert (leave(), replica.unapplied(admin)) == ((False, True), backlog)
        dba.execute("UNLOCK TABLES")
        replica.start_receiver(admin, timeout=DEADLINE_S)

        replica.wait_applied(admin, backlog, timeout=DEADLINE_S)
        replica.set_delay(admin, 3600, timeout=DEADLINE_S)
        backlog = behind_flusher("INSERT INTO t.t VALUES (2, 2)")
        admin.execute("STOP REPLICA SQL_THREAD")
        dba.execute("UNLOCK TABLES")
        assert (leave(), replica.unapplied(admin)) == ((False, False), backlog)
        replica.start_receiver(admin, timeout=DEADLINE_S)
        replica.clear_delay(admin, timeout=DEADLINE_S)

        dba.execute("SET sql_log_bin = 0")
        dba.execute("SET GLOBAL super_read_only = OFF")
        dba.execute("INSERT INTO t.t VALUES (3, 0)")
        backlog = behind_flusher("INSERT INTO t.t VALUES (3, 3)")
        replica.start_receiver(admin, timeout=DEADLINE_S)
        dba.execute("UNLOCK TABLES")
        wait_until(lambda: replica.applier_state(admin) == "OFF", what="the duplicate key")
        with pytest.raises(NotApplied):
            leave()
        seen = observe(admin)
        assert (seen.backlog, seen.uses_flusher, seen.receiver_runs) == (backlog, True, True)

        dba.execute("DELETE FROM t.t WHERE id = 3")
        replica.start_applier(admin, timeout=DEADLINE_S)
        assert leave() == leave() == (True, True)
        primary.execute("INSERT INTO t.t VALUES (4, 4)")
        wait_until(lambda: values(db2) == [1, 2, 3, 4], what="direct replication with the same login")
