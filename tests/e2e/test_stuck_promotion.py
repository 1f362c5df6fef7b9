"""Rules R17 and R18 on a real cluster: members that could not follow each other, and a promotion that cannot end."""

from __future__ import annotations

from raftctl.sandbox.cluster import Target
from tests.support.as_root import codes, firewall, roles, sql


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


def test_writes_resume_after_a_restart_of_the_primary_although_all_replicas_have_errant_transactions(stage):
    primary, replicas = roles(stage)
    with stage.writing() as writer:
        for name in replicas:
            sql(stage, name, "SET GLOBAL gtid_purged = '+dddddddd-0000-0000-0000-000000000000:1-5'")
        stage.wait(lambda s: all("errant-transactions" in codes(s, name) for name in replicas), "both are named")
        stage.sandbox.kill(primary, Target.MYSQLD)

        assert writer.wait_for(20, 90), stage.story()
        needed = stage.status().durability.sync_set
        for name in sorted(replicas, key=lambda name: name in needed):
            done = stage.raftctl("member", "rebuild", name, "--yes")
            assert done.returncode == 0, done
    stage.verify(writer)


def test_a_replica_behind_a_firewall_is_named_and_not_promoted(stage):
    primary, (first, second) = roles(stage)
    with stage.writing() as writer, firewall(stage, first):
        warned = stage.wait(lambda s: "path-fails" in codes(s, first), "a warning")
        assert warned.health == "degraded"
        stage.sandbox.kill(primary, Target.MYSQLD)
        # If only `first` has the last write, it is promoted, and gives way to the old primary.
        stage.wait(lambda s: s.epoch > warned.epoch and s.primary in (primary, second), "another primary")
        assert writer.wait_for(20, 60), stage.story()
    stage.verify(writer)
