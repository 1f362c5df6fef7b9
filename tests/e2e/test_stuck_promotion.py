"""Rules R17 and R18 on a real cluster: members that could not follow each other, and a promotion that cannot end."""

from __future__ import annotations

import contextlib
import subprocess
from pathlib import Path

from raftctl.planner.stalls import STALL_SECONDS
from raftctl.sandbox.cluster import Target
from tests.e2e.test_unlisted_faults import codes, roles, root, sql


def test_two_replicas_with_one_uuid_give_a_steady_claim(stage):
    _, (first, second) = roles(stage)
    identity = stage.data_directory(second) / "auto.cnf"
    own = identity.read_bytes()

    def restart_with(content):
        identity.write_bytes(content)
        stage.sandbox.kill(second, Target.MYSQLD)
        stage.sandbox.start(second, Target.MYSQLD)

    restart_with((stage.data_directory(first) / "auto.cnf").read_bytes())
    stage.wait(lambda s: "unfit" in codes(s) and second not in s.durability.sync_set, "the twin is unfit")
    with stage.writing() as writer:
        for _ in range(10):
            assert writer.wait_for(10, 60)
            status = stage.status()
            assert (status.failures_tolerated, "unfit" in codes(status)) == (0, True)
        restart_with(own)
    stage.verify(writer)


def test_the_old_primary_takes_over_from_a_replica_that_cannot_apply(stage):
    primary, replicas = roles(stage)
    trust = "SET GLOBAL log_bin_trust_function_creators = ON"
    with stage.writing() as writer:
        sql(stage, primary, trust, f"CREATE FUNCTION `{stage.database}`.one() RETURNS INT RETURN 1")
        stage.wait(lambda s: all(row.mysql.error for row in s.members if row.name in replicas), "both appliers stop")
        stage.sandbox.kill(primary, Target.HOST)
        stage.wait(lambda s: s.primary in replicas, "a replica is promoted")

        stage.sandbox.start(primary, Target.HOST)

        stage.wait(lambda s: s.primary == primary and s.epoch > 2, "the old primary takes over again")
        assert writer.wait_for(20, 60)
        for name in replicas:
            sql(stage, name, trust, "START REPLICA SQL_THREAD")
    stage.verify(writer)


def test_a_replica_behind_a_firewall_is_named_and_not_promoted(stage):
    primary, (first, second) = roles(stage)
    space, port = stage.sandbox.layout.network().namespace(first), str(stage.endpoint(first).port)

    def answers_from_the_port(verb):
        subprocess.run(
            ("ip", "-n", space, "rule", verb, "ipproto", "tcp", "sport", port, "blackhole"), check=True, timeout=10
        )

    with stage.writing() as writer:
        answers_from_the_port("add")
        try:
            warned = stage.wait(lambda s: ("path-fails", first) in {(i.code, i.member) for i in s.issues}, "a warning")
            assert warned.health == "degraded"
            stage.sandbox.kill(primary, Target.MYSQLD)
            # If only `first` has the last write, it is promoted, and gives way to the old primary.
            stage.wait(lambda s: s.epoch > warned.epoch and s.primary in (primary, second), "another primary")
            assert writer.wait_for(20, 60), stage.story()
        finally:
            answers_from_the_port("del")
    stage.verify(writer)


def test_a_global_read_lock_is_reported_and_causes_no_failover(stage):
    before = stage.wait_healthy()
    with stage.writing(patience=120.0) as writer, contextlib.closing(root(stage, before.primary)) as backup:
        backup.cursor().execute("FLUSH TABLES WITH READ LOCK")
        stage.wait(lambda s: s.health == "critical" and "writes-stalled" in codes(s), "the stall is shown")
        member = stage.cluster.inventory.members()[before.primary]
        stage.wait(lambda _: stage.cluster.ask(member, 5.0).report.stall.seconds > STALL_SECONDS + 3, "the deadline")
        backup.cursor().execute("UNLOCK TABLES")
        assert writer.wait_for(20, 60)
    assert (stage.wait_healthy().epoch, writer.errors) == (before.epoch, [])


def test_transactions_that_no_binary_log_has_are_kept_with_the_data_directory(stage):
    primary, _ = roles(stage)
    sql(stage, primary, f"CREATE TABLE `{stage.database}`.alone (id INT PRIMARY KEY, text TEXT)")
    stage.wait_equal(primary)
    stage.sandbox.kill(primary, Target.CONTROLLER, restart=False)
    stage.wait_new_primary(primary)
    sql(
        stage,
        primary,
        "SET GLOBAL rpl_semi_sync_source_enabled = OFF, GLOBAL offline_mode = OFF, GLOBAL super_read_only = OFF",
        f"INSERT INTO `{stage.database}`.alone VALUES (1, 'the only copy')",
        "SET GLOBAL super_read_only = ON",
        "FLUSH BINARY LOGS",
        "PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY",
    )
    stage.sandbox.start(primary, Target.CONTROLLER)

    status = stage.wait(lambda s: codes(s) == {"data-kept"}, "it is rebuilt, and its data are kept")

    (row,) = (row for row in status.members if row.name == primary)
    (kept,) = (one for one in row.mysql.kept if one.is_missed)
    assert kept.until is None
    assert any(b"the only copy" in file.read_bytes() for file in Path(kept.path).rglob("*") if file.is_file())
    subprocess.run(kept.remove, shell=True, check=True, timeout=60)
    stage.wait_healthy()
