"""A cluster whose members have full host names fails over, locks the right account and switches back."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftctl.mysql.accounts import replication_user
from raftctl.mysql.connection.client import connect
from raftctl.sandbox import layout
from raftctl.sandbox.cluster import Target
from raftctl.sandbox.distribution import MySQLDistribution
from tests.support.stage import CALM, WAIT_SECONDS, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql]

NAMES = {
    "db1": ".".join(["DB1", *["a" * 63] * 3, "b" * 57]),  # 253 characters
    "db2": "mysql02.prod.example.com",
    "db3": "2001:db8::3",
}


def test_failover_and_switchover(distribution: MySQLDistribution, monkeypatch: pytest.MonkeyPatch) -> None:
    written = layout.inventory

    def renamed(directory: Path, planned: layout.Layout) -> str:
        """Only the inventory has the long names: the paths of unix sockets must stay short."""
        text = written(directory, planned)
        for short, name in NAMES.items():
            text = text.replace(f" {short}:\n", f" '{name}':\n")
        return text

    monkeypatch.setattr(layout, "inventory", renamed)
    with start_stage(namespaces=False, settings=CALM) as stage:

        def locked_at(member: str) -> list[str]:
            with connect(stage.own_endpoint(member), connect_timeout=10.0, timeout=10.0) as conn:
                rows = conn.query(
                    "SELECT user AS user FROM mysql.user WHERE account_locked = 'Y' AND host != 'localhost'"
                )
            return [row["user"] for row in rows]

        old = NAMES["db1"]
        stage.make_primary(old)
        with stage.writing() as writer:
            stage.sandbox.kill("db1", Target.MYSQLD, restart=False)
            new = stage.wait_new_primary(old).primary
            assert new
            assert locked_at(new) == [replication_user(old)]
            stage.sandbox.start("db1", Target.MYSQLD)
            stage.wait_healthy()
            assert locked_at(new) == []
            wait_until(
                lambda: stage.raftctl("switchover", "--to", "db1", "--yes").returncode == 0,
                what="a switchover by the short name",
                timeout=WAIT_SECONDS,
            )
        stage.verify(writer)
        assert stage.healthy_primary() == old
        shown = stage.raftctl("status", "-o", "wide")
        assert [name for name in NAMES.values() if name not in shown.stdout] == [], shown
        assert stage.raftctl("member", "set", "mysql02", "priority=5", "--yes").returncode == 0
