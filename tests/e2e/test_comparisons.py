"""Rule R27 on real clusters: the members' GTIDs are equal, their rows are not, and the cluster notices by itself."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest

from raftctl.errors import MySQLError
from raftctl.sandbox.cluster import Target
from raftctl.sandbox.distribution import MySQLDistribution
from raftctl.status.model import ClusterStatus
from tests.e2e.operations.test_checksum import root_of
from tests.support.hand_made import sandbox_sql
from tests.support.stage import CALM, Stage, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns]

SECRET = "k3y-of-a-customer"


@pytest.fixture
def stage(distribution: MySQLDistribution) -> Iterator[Stage]:
    with start_stage(settings=("failover.cooldown=1s", *CALM)) as made:
        made.make_primary("db1")
        yield made


def sql(stage: Stage, member: str, text: str) -> str:
    return sandbox_sql(stage.sandbox)(member, text)


def unlogged(stage: Stage, member: str, text: str) -> None:
    with root_of(stage, member) as conn:
        is_replica = conn.scalar("SELECT @@super_read_only")
        conn.execute("SET sql_log_bin = 0")
        while True:  # the controller turns it on again
            conn.execute("SET GLOBAL super_read_only = OFF")
            try:
                conn.execute(text)
                break
            except MySQLError as error:
                if error.code != 1290:
                    raise
        if is_replica:
            conn.execute("SET GLOBAL super_read_only = ON")


def make_shop(stage: Stage, primary: str) -> None:
    values = ", ".join(f"('{SECRET}-{n}', {n})" for n in range(1000))
    sql(stage, primary, "DROP DATABASE IF EXISTS shop; CREATE DATABASE shop")
    sql(stage, primary, "CREATE TABLE shop.orders (code VARCHAR(40) PRIMARY KEY, total INT)")
    sql(stage, primary, f"INSERT INTO shop.orders VALUES {values}")
    stage.wait_equal(primary)


def differing(status: ClusterStatus) -> set[str]:
    return {issue.member for issue in status.issues if issue.code == "data-differs"}


def wait_for_differing(stage: Stage, *members: str) -> ClusterStatus:
    return stage.wait(lambda s: differing(s) == set(members), f"exactly {members} differ", timeout=180)


def configure(stage: Stage, *changes: str) -> None:
    done = stage.raftctl("config", "set", *changes, "--yes")
    assert done.returncode == 0, done


def takes_reads(stage: Stage, member: str) -> bool:
    return (
        stage.cluster.api.call(stage.cluster.inventory.members()[member], "GET", "/replica", timeout=10.0).status == 200
    )


def switch_to(stage: Stage, member: str) -> None:
    """`Stage.make_primary` would wait until no member differs."""
    wait_until(lambda: stage.raftctl("switchover", "--to", member, "--yes").returncode == 0, what=member, timeout=120)


def rebuilt(stage: Stage) -> list[str]:
    return [entry.member for entry in stage.history() if entry.kind == "begin-rebuild"]


def test_rows_that_each_member_has_numbered_in_its_own_way_are_found_and_repaired(stage: Stage) -> None:
    sql(stage, "db1", "CREATE DATABASE shop; CREATE TABLE shop.customers (name VARCHAR(20))")
    with root_of(stage, "db1") as first, root_of(stage, "db1") as second:
        first.execute("BEGIN")
        first.execute("INSERT INTO shop.customers VALUES ('ann')")
        second.execute("INSERT INTO shop.customers VALUES ('bob')")
        stage.wait_equal("db1")
        first.execute("COMMIT")
    assert stage.raftctl("pause", "--yes").returncode == 0
    sql(stage, "db1", "ALTER TABLE shop.customers ADD id INT AUTO_INCREMENT PRIMARY KEY")
    status = wait_for_differing(stage, "db2", "db3")
    assert status.comparison.differing == dict.fromkeys(("db2", "db3"), ("shop.customers",))
    assert stage.raftctl("check").returncode != 0
    wait_until(lambda: not takes_reads(stage, "db2") and not takes_reads(stage, "db3"), what="no replica takes reads")
    assert rebuilt(stage) == []

    with stage.writing() as writer:
        assert stage.raftctl("resume", "--yes").returncode == 0
        stage.wait(lambda s: not s.issues and not s.comparison.due, "both are rebuilt", timeout=400)
    stage.verify(writer)
    assert sorted(rebuilt(stage)) == ["db2", "db3"]
    sql(stage, "db1", "DELETE FROM shop.customers WHERE id = 1")
    stage.sandbox.kill("db1", Target.HOST)
    primary = stage.wait_new_primary("db1").primary
    assert sql(stage, primary, "SELECT GROUP_CONCAT(name, id) FROM shop.customers") == "bob2"


def test_scheduled_comparisons_call_nothing_different_under_load_and_find_a_lost_row(either: Stage) -> None:
    stage, primary = either, either.healthy_primary()
    make_shop(stage, primary)
    with stage.writing() as writer:
        configure(stage, "checksum.schedule=2s")
        first = stage.wait(lambda s: bool(s.comparison.last_equal), "all tables are equal", timeout=120)
        stage.switch_over()
        stage.wait(lambda s: s.comparison.last_equal > first.comparison.last_equal, "and again", timeout=120)
        assert not [entry for entry in stage.history() if entry.kind == "compared" and "differs" in entry.why]

        primary = stage.healthy_primary()
        odd = next(name for name in ("db2", "db3") if name != primary)
        unlogged(stage, odd, f"UPDATE shop.orders SET total = -1 WHERE code = '{SECRET}-500'")
        wait_until(lambda: rebuilt(stage) == [odd], what="its rebuild begins", timeout=180)
        stage.wait(lambda s: not s.issues and not s.comparison.differing, "it is rebuilt", timeout=400)
        configure(stage, "checksum.schedule=never")
    stage.verify(writer)
    assert sql(stage, odd, "SELECT MIN(total) FROM shop.orders") == "0"
    assert stage.wait_for_entries("data-kept", odd)
    told = stage.raftctl("status", "-o", "json").stdout + stage.raftctl("history", "-o", "json").stdout
    logs = b"".join(path.read_bytes() for path in stage.cluster.inventory.path.parent.rglob("raft.wal"))
    assert b"shop.orders" in logs
    assert not [form for form in (SECRET, SECRET.encode().hex().upper()) if form in told or form.encode() in logs]


def test_old_drift_on_every_replica_costs_no_reads_and_no_failover(stage: Stage) -> None:
    make_shop(stage, "db1")
    unlogged(stage, "db1", "INSERT INTO shop.orders VALUES ('only-here', 7)")
    assert stage.raftctl("checksum", "shop").returncode == 1
    status = wait_for_differing(stage, "db2", "db3")
    assert all(row.in_sync_set for row in status.members)
    assert [takes_reads(stage, name) for name in ("db2", "db3")] == [True, True]

    stage.sandbox.kill("db1", Target.HOST)
    primary = stage.wait_new_primary("db1").primary
    assert stage.takes_a_write(primary)
    assert "shop.orders" in [entry.why for entry in stage.history() if entry.kind == "promote"][-1]
    stage.sandbox.start("db1", Target.HOST)
    wait_for_differing(stage, "db1")
    stage.wait(lambda s: [i.code for i in s.issues] == ["data-differs"] and not s.comparison.due, "it is back")
    assert stage.raftctl("checksum", "shop").returncode == 1  # the other replica agrees with the new primary
    assert not takes_reads(stage, "db1")

    switch_to(stage, "db1")
    assert sql(stage, "db1", "SELECT COUNT(*) FROM shop.orders") == "1001"
    assert rebuilt(stage) == []
    configure(stage, "checksum.ignore=shop")
    wait_for_differing(stage)
    assert json.loads(stage.raftctl("checksum", "-o", "json").stdout)["result"] == "equal"


def test_a_rolling_schema_change_is_named_and_left_alone(stage: Stage) -> None:
    make_shop(stage, "db1")
    change = "ALTER TABLE shop.orders ADD note TEXT"
    with stage.writing():
        unlogged(stage, "db2", change)
        wait_for_differing(stage, "db2")
        assert takes_reads(stage, "db2")
        unlogged(stage, "db3", change)
        wait_for_differing(stage, "db2", "db3")
        switch_to(stage, "db2")
        wait_for_differing(stage, "db1")
        unlogged(stage, "db1", change)
        wait_for_differing(stage)
    assert rebuilt(stage) == []


def test_a_finding_follows_a_renamed_table_and_ends_with_a_dropped_one(stage: Stage) -> None:
    make_shop(stage, "db1")
    unlogged(stage, "db1", "DELETE FROM shop.orders LIMIT 1")
    assert stage.raftctl("checksum", "shop").returncode == 1
    sql(stage, "db1", "RENAME TABLE shop.orders TO shop.old")
    stage.wait(lambda s: s.comparison.differing == dict.fromkeys(("db2", "db3"), ("shop.old",)), "the new name")
    sql(stage, "db1", "DROP TABLE shop.old")
    wait_for_differing(stage)
    assert rebuilt(stage) == []


def test_a_replica_with_wrong_rows_acknowledges_only_when_the_other_one_is_lost(stage: Stage) -> None:
    make_shop(stage, "db1")
    assert stage.raftctl("member", "drain", "db2", "--yes").returncode == 0  # so raftctl does not rebuild it
    unlogged(stage, "db2", "DELETE FROM shop.orders LIMIT 100")
    assert stage.raftctl("checksum", "shop").returncode == 1
    with stage.writing(patience=30.0) as writer:
        status = stage.wait(lambda s: s.durability.sync_set == ("db1", "db3") and len(s.issues) == 1, "it stands by")
        assert (differing(status), status.failures_tolerated) == ({"db2"}, 1)
        stage.sandbox.kill("db3", Target.HOST)
        stage.wait(lambda s: s.durability.sync_set == ("db1", "db2"), "it takes the other one's place")
        assert stage.takes_a_write("db1")
        stage.sandbox.start("db3", Target.HOST)
        stage.wait(lambda s: s.durability.sync_set == ("db1", "db3"), "it stands by again")
        assert stage.raftctl("member", "undrain", "db2", "--yes").returncode == 0
    stage.verify(writer)
