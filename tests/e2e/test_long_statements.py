"""Writes do not wait for a replica's long statement while another member could take them (rule R18).

The ALTER TABLE is quick on the primary, whose table is empty, and takes the replicas far longer than the test."""

from __future__ import annotations

import time

import pytest

from raftctl.cluster.events import Event
from raftctl.sandbox.cluster import Target
from tests.support.hand_made import sandbox_sql
from tests.support.stage import CALM, WAIT_SECONDS, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns, pytest.mark.independent]

STATEMENT = "ALTER TABLE on shop.orders"


def begin_long_statement(stage, primary):
    sql = sandbox_sql(stage.sandbox)
    sql(
        primary,
        "CREATE DATABASE shop; USE shop; CREATE TABLE orders (id SERIAL, n INT); INSERT INTO orders (n) VALUES (1);"
        + "INSERT INTO orders (n) SELECT n FROM orders;" * 16,
    )
    stage.wait_equal(primary)
    slow = "h CHAR(64) AS (SHA2(REPEAT(n, 4000000), 256)) STORED"
    sql(primary, f"USE shop; SET sql_log_bin = 0; TRUNCATE orders; SET sql_log_bin = 1; ALTER TABLE orders ADD {slow}")
    replicas = [row.name for row in stage.status().members if row.mysql and row.name != primary]
    stage.wait(
        lambda status: {row.mysql.long_statement for row in status.members if row.name in replicas} == {STATEMENT},
        "the statement is named",
    )
    return replicas


@pytest.mark.parametrize(("nodes", "policy"), [(2, "strict"), (2, "available"), (3, "strict")])
def test_a_primary_that_is_rebooted_takes_over_again(distribution, nodes, policy, record_property):
    settings = (*CALM, "failover.max_outage=5s", f"durability_policy={policy}")
    with start_stage(nodes=nodes, witnesses=3 - nodes, settings=settings) as stage:
        primary = stage.healthy_primary()
        with stage.writing() as writer:
            replicas = begin_long_statement(stage, primary)
            stage.wait(lambda s: any(STATEMENT in one.text for one in s.issues), "status names the statement")
            assert STATEMENT in " ".join(stage.raftctl("explain", primary).stdout.split())
            refused = stage.raftctl("switchover", "--yes")
            assert (refused.returncode != 0, STATEMENT in " ".join(refused.stderr.split())) == (True, True), refused

            stage.sandbox.stop(primary, Target.HOST)
            stage.wait(lambda status: status.primary in replicas, "a replica is promoted")
            stage.sandbox.start(primary, Target.HOST)
            stage.wait(lambda s: any(r.name == primary and r.mysql.state != "down" for r in s.members), "it is back")
            back = time.monotonic()
            wait_until(lambda: stage.takes_a_write(primary), what="it takes writes", timeout=WAIT_SECONDS)
            record_property("seconds", round(time.monotonic() - back, 1))
            assert writer.wait_for(20, WAIT_SECONDS), stage.story()
        tally = writer.tally(stage.endpoint(primary))
        assert (tally.lost, tally.twice) == (0, 0)
        stage.wait(lambda s: set(s.durability.sync_set) == {primary, *replicas}, "all are in the sync set")
        assert {row.mysql.long_statement for row in stage.status().members if row.name in replicas} == {STATEMENT}
        harm = [one for one in stage.history() if one.kind in (Event.FENCED, Event.REBUILD_STARTED)]
        assert not [one for one in harm if one.member in replicas or one.kind == Event.REBUILD_STARTED], stage.story()
        for name in replicas:
            stage.sandbox.kill(name, Target.HOST)
