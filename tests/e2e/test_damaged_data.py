"""Damaged, incomplete or missing data are replaced automatically, under load."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from raftctl.member_files import clone_mark
from raftctl.mysql.connection.client import connect
from raftctl.sandbox.cluster import Target
from raftctl.sandbox.distribution import MySQLDistribution
from tests.integration.unacknowledged.test_cut_on_mysqld import assert_mysqlbinlog_reads
from tests.support.faults.damage import age_last_page, has_pages
from tests.support.faults.errant import write_errant
from tests.support.stage import Stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns]


def a_replica(stage: Stage) -> str:
    status = stage.wait_healthy()
    return next(m for m in stage.sandbox.layout.names if m not in (status.primary, status.leader))


def kinds(stage: Stage, member: str) -> list[str]:
    return [entry.kind for entry in stage.history() if entry.member == member]


def test_a_replica_whose_innodb_reports_damage_is_rebuilt(stage: Stage) -> None:
    replica = a_replica(stage)
    with stage.writing() as writer:
        with connect(stage.own_endpoint(replica), connect_timeout=10.0, timeout=10.0) as conn:
            conn.execute("SET GLOBAL innodb_max_dirty_pages_pct = 0")  # have it write its pages
        table = stage.data_directory(replica) / stage.database / "raftctl_written.ibd"
        wait_until(lambda: has_pages(table), what="the table is on disk", timeout=60)
        stage.sandbox.kill(replica, Target.MYSQLD, restart=False)
        age_last_page(table)
        stage.sandbox.start(replica, Target.MYSQLD)
        wait_until(lambda: "rebuilt" in kinds(stage, replica), what=f"{replica} is rebuilt", timeout=120)
        assert kinds(stage, replica).index("data-damaged") < kinds(stage, replica).index("begin-rebuild")
        assert writer.wait_for(20, 60)
        status = stage.wait_healthy()
        assert replica in (status.durability.sync_set or ())
    stage.verify(writer)


def test_a_copy_whose_first_start_is_interrupted_is_made_again(stage: Stage, distribution: MySQLDistribution) -> None:
    """Transactions that the rebuild deletes are saved first."""
    replica = a_replica(stage)
    errant = write_errant(stage, replica)
    begun = kinds(stage, replica).count("rebuild-started")
    directory = stage.sandbox.directory / replica / "state"  # the controller's own
    with stage.writing() as writer:
        command = ThreadPoolExecutor(1).submit(stage.raftctl, "member", "rebuild", replica, "--yes", timeout=180.0)
        wait_until(lambda: starts(directory) == 1, what="mysqld starts on the copy", timeout=60, pause_max=0.005)
        stage.sandbox.kill(replica, Target.MYSQLD)
        done = command.result()
        assert done.returncode == 0, done
        assert kinds(stage, replica).count("rebuild-started") == begun + 2
        status = stage.wait_healthy()
        (saved,) = [entry for entry in stage.history() if entry.kind == "errant-saved"]
        assert (saved.member, saved.detail["gtids"]) == (replica, str(errant))
        assert [m.mysql.saved for m in status.members if m.name == replica and m.mysql] == [saved.detail["saved"]]
        assert_mysqlbinlog_reads(distribution, Path(str(saved.detail["saved"])), errant)
    stage.verify(writer)


def starts(directory: Path) -> int:
    mark = clone_mark.load(directory)
    return mark.starts if mark else 0
