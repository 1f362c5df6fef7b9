"""Rule R25 on a real cluster: a failover beside replicas that have all GTIDs, but not all rows."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from raftctl.sandbox.cluster import Target
from raftctl.sandbox.distribution import MySQLDistribution
from tests.support.hand_made import sandbox_sql
from tests.support.stage import CALM, Stage, start_stage

pytestmark = [pytest.mark.mysql, pytest.mark.netns]

SPOF = "single-point-of-failure"


@pytest.fixture
def stage(distribution: MySQLDistribution) -> Iterator[Stage]:
    with start_stage(settings=CALM) as made:
        made.make_primary("db1")
        sandbox_sql(made.sandbox)("db1", f"CREATE TABLE `{made.database}`.t (id INT PRIMARY KEY)")
        made.wait(lambda s: all(row.mysql and row.mysql.gtid_executed for row in s.members), "all have applied it")
        yield made


def skip_the_first_row(stage: Stage, *members: str) -> None:
    sql = sandbox_sql(stage.sandbox)
    source = sql("db1", "SELECT @@server_uuid")
    skipped = f"{source}:{stage.executed('db1').restrict(source).count() + 1000}"
    for name in members:
        sql(name, f"SET GLOBAL gtid_purged = '+{skipped}'")
    sql("db1", f"SET gtid_next = '{skipped}'; INSERT INTO `{stage.database}`.t VALUES (1)")
    stage.wait(lambda s: {i.member for i in s.issues if i.code == "rows-missing"} == set(members), "they are named")


def rows(stage: Stage, member: str) -> str:
    return sandbox_sql(stage.sandbox)(member, f"SELECT GROUP_CONCAT(id ORDER BY id) FROM `{stage.database}`.t")


def test_a_whole_replica_gets_the_last_write_from_one_that_lacks_rows(stage: Stage) -> None:
    skip_the_first_row(stage, "db2")
    stage.wait_equal("db1")
    stage.lose_packets("db3", 1.0, peer="db1")
    sandbox_sql(stage.sandbox)("db1", f"INSERT INTO `{stage.database}`.t VALUES (2)")
    stage.sandbox.kill("db1", Target.HOST)
    assert stage.wait_new_primary("db1").primary == "db3", stage.story()
    assert rows(stage, "db3") == "1,2"
    assert stage.takes_a_write("db3")
    assert "db2" not in [entry.member for entry in stage.history() if entry.kind == "promote"]


def test_only_a_person_promotes_a_replica_that_lacks_rows(stage: Stage) -> None:
    skip_the_first_row(stage, "db2", "db3")
    stage.wait(lambda s: SPOF in {i.code for i in s.issues}, "status warns beforehand")
    stage.sandbox.kill("db1", Target.HOST)
    stage.wait(
        lambda s: any("--accept-data-loss" in issue.text for issue in s.issues if issue.code != SPOF), "it waits"
    )
    refused = stage.raftctl("failover", "--yes")
    assert refused.returncode != 0
    assert "--accept-data-loss" in refused.stderr
    accepted = stage.raftctl("failover", "--accept-data-loss", "--yes")
    assert accepted.returncode == 0, accepted
    assert stage.takes_a_write(str(stage.wait_new_primary("db1").primary))
    assert [entry.detail.get("lacks_rows") for entry in stage.history() if entry.kind == "promote"][-1] is True
