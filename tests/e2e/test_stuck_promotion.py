"""Rules R17 and R18 on a real cluster: members that could not follow each other, and a promotion that cannot end."""

from __future__ import annotations

from raftctl.sandbox.cluster import Target
from tests.e2e.test_unlisted_faults import codes, roles, sql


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
