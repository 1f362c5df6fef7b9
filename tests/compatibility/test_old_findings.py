"""What 1.5.0 has found out about a source holds through the upgrade, the way back and the rise (rule R22)."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from raftctl.cluster.state import CLUSTER_VERSION
from raftctl.sandbox.cluster import Target
from raftctl.status.model import ClusterStatus
from tests.support.moves import Move
from tests.support.old_clusters import TODAY, sandbox_of
from tests.support.outside_source import outside_source
from tests.support.sources import create_ledger, lost_afterwards, set_account, wait_followed
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.timeout(1200), pytest.mark.usefixtures("distribution")]

MEMBERS = ("db1", "db2", "db3")
FILES = ("source-comparisons.json", "source-histories.json")


def all_work(now: ClusterStatus) -> bool:
    return now.quorum.ok and not now.availability_issues


def test_the_findings_of_1_5_0_end_in_the_log_and_the_source_stays_stopped(tmp_path: Path) -> None:
    with sandbox_of("1.5.0", tmp_path, settings=("failover.when_slow=warn",)) as old, outside_source() as source:
        stage, move = old.stage, Move(old.stage, source)

        def files() -> list[str]:
            return sorted(file.name for file in stage.sandbox.directory.rglob("source-*.json") if file.name in FILES)

        def insert(rows: int, value: int) -> None:
            source.sql(*[f"INSERT INTO shop.t (v) VALUES ({value})"] * rows)

        def wait_until_refused() -> None:
            stage.wait(lambda now: all_work(now) and "history" in (now.sources[0].error or ""), "the change is named")
            assert move.here("SELECT MAX(v) FROM shop.t") == "1"

        def switch_over() -> None:
            move.run("switchover --yes")
            wait_until_refused()

        create_ledger(source, "shop")
        source.sql("ALTER DATABASE shop CHARSET utf8mb4")
        insert(1, 0)
        with lost_afterwards(source):
            old.run("source", "add", "old", "--defaults-file", str(source.defaults_file), "--copy", "shop", "--yes")
            insert(20, 1)
            wait_followed(stage, source)
            move.here("DELETE FROM shop.t WHERE v = 0")
            compare = ("checksum", "--source", "old", "--max-read", "30s", "-o", "json")
            assert json.loads(old.release.attempt("-i", str(stage.sandbox.inventory), *compare).stdout)["differences"]
        set_account(source, "UNLOCK")
        wait_until_refused()
        insert(20, 2)
        (*_, newest) = source.sql("FLUSH BINARY LOGS", "SHOW BINARY LOGS")
        source.sql(f"PURGE BINARY LOGS TO '{newest['Log_name']}'")  # now only the members know
        insert(10, 2)
        wait_until(lambda: files() == sorted(FILES * len(MEMBERS)), what="each member has both files")

        old.upgrade(keep_way_back=True)
        switch_over()
        old.install(old.release.tree)
        old.run("bootstrap", "--yes")
        assert set(stage.versions().values()) == {"1.5.0"}
        wait_until_refused()

        old.install(TODAY)
        move.run("bootstrap --yes")
        wait_until(lambda: not files(), what="the files are gone")
        for name in MEMBERS:
            stage.sandbox.kill(name, Target.CONTROLLER, restart=False)
        for name in MEMBERS:
            stage.sandbox.start(name, Target.CONTROLLER)
        wait_until_refused()
        switch_over()
        for state in map(stage.state_on, MEMBERS):
            found = state["findings"]["old"]
            assert (state["cluster_version"], bool(found["changed"])) == (CLUSTER_VERSION, True)
            assert found["compared"]["differing"] == ["shop.t"]
        assert files() == []
