"""`raftctl checksum` on a cluster. The journeys also run it on a group."""

from __future__ import annotations

import json
from collections.abc import Callable

import pytest

from raftctl.checksum.limits import Limits
from raftctl.checksum.report import Report
from raftctl.checksum.run import compare_cluster
from raftctl.client.mysql_login import admin_endpoint, admin_secret, log_in
from raftctl.mysql.connection.client import Connection
from raftctl.sandbox.cluster import Target
from tests.support.stage import Stage

pytestmark = [pytest.mark.mysql, pytest.mark.netns]


def root_of(stage: Stage, member: str) -> Connection:
    inventory = stage.cluster.inventory
    return log_in(admin_endpoint(inventory.host(member), inventory.admin, admin_secret(inventory.admin)))


@pytest.fixture
def shop(stage: Stage) -> Stage:
    primary = stage.wait(lambda now: now.phase == "steady", "a primary").primary
    with root_of(stage, primary) as conn:
        conn.execute("DROP DATABASE IF EXISTS shop")
        stage.wait_healthy()  # what an earlier test has found ends with its table
        conn.execute("CREATE DATABASE shop")
        conn.execute("CREATE TABLE shop.orders (id INT PRIMARY KEY, total INT)")
        conn.execute(f"INSERT INTO shop.orders VALUES {', '.join(f'({n}, 0)' for n in range(3000))}")
    stage.wait_equal(primary)
    return stage


def spoil(stage: Stage, primary: str) -> None:
    with root_of(stage, primary) as conn:
        conn.execute("SET sql_log_bin = 0")
        conn.execute("UPDATE shop.orders SET total = 1 WHERE id = 2500")


def compare_despite(stage: Stage, event: Callable[[], object]) -> Report:
    """`event` happens after the first range."""
    calls = [lambda: None, event]
    return compare_cluster(stage.cluster, ["shop"], [], Limits(5.0, 90.0), lambda *_: calls and calls.pop(0)())


def test_equal_members_under_load_and_then_an_odd_primary(shop: Stage) -> None:
    with shop.writing() as writer:
        done = shop.raftctl("checksum", "--quiet")
    assert (done.returncode, done.stdout, done.stderr) == (0, "", "")
    shop.verify(writer)
    assert shop.raftctl("checksum", "shop.nothing").returncode == 2

    primary = shop.healthy_primary()
    spoil(shop, primary)
    before = shop.executed(primary)
    done = shop.raftctl("checksum", "shop", "-o", "json")
    [one] = json.loads(done.stdout)["differences"]
    assert (done.returncode, one["member"], one["table"], one["keys"]) == (1, primary, "shop.orders", ["id = 2500"])
    done = shop.raftctl("checksum", "--quiet", "shop.orders")
    assert (done.returncode, done.stdout.split()[:2]) == (1, [f"{primary}:", "shop.orders"])
    assert {shop.executed(name) for name in shop.sandbox.layout.names} == {before}


def test_after_a_failover_the_survivors_are_compared(shop: Stage) -> None:
    old = shop.healthy_primary()
    report = compare_despite(shop, lambda: shop.sandbox.kill(old, Target.HOST))
    assert [(gap.reason, gap.member) for gap in report.unsettled] == [("unreachable", old)]
    assert (report.result, report.rows, len(report.members)) == ("incomplete", 3000, 2)
    shop.sandbox.start(old, Target.HOST)
    shop.wait_healthy()


def test_after_a_switchover_the_cure_fits_the_new_primary(shop: Stage) -> None:
    """It is the last test: the cluster then rebuilds the outvoted member, and warns of the data that it keeps."""
    old = shop.healthy_primary()
    spoil(shop, old)
    report = compare_despite(shop, shop.switch_over)
    assert ([one.member for one in report.differences], report.unsettled) == ([old], ())
    assert report.primary == shop.status().primary != old
    assert report.cure[-1].endswith(f"run `raftctl member rebuild {old}`")
