"""Backups of a cluster whose primary's clock is wrong, or was for a while.

In a sandbox, the jobs of a command inherit that command's clock, so the tests shift it too."""

from __future__ import annotations

import datetime as dt
import time

import pytest

from raftctl.backup.storage.catalog import timestamp
from raftctl.status.model import IssueCode
from tests.support.backups import answer, restored_into, sandbox_settings, wait_idle, write
from tests.support.faults.wrong_clock import Clocks
from tests.support.stage import CALM, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.timeout(1200)]

DAY = 86400


@pytest.fixture(scope="module")
def clocks(tmp_path_factory):
    return Clocks(tmp_path_factory.mktemp("clocks"))


@pytest.fixture(scope="module")
def stage(distribution, clocks, tmp_path_factory):
    backups = sandbox_settings(tmp_path_factory.mktemp("backups"))
    settings = (*CALM, *backups, "backup.verify_schedule=never")
    with clocks.installed(), start_stage(namespaces=False, nodes=2, witnesses=1, settings=settings) as made:
        wait_idle(made)
        write(made, "CREATE TABLE app.t (id INT PRIMARY KEY)")
        yield made


def wait_named(stage, *members):
    stage.wait(
        lambda now: tuple(issue.member for issue in now.issues if issue.code is IssueCode.CLOCK_WRONG) == members,
        f"the wrong clocks are {members}",
    )


def insert(stage, number):
    """Return a time between this commit and the next. A corrected stamp is not exact."""
    write(stage, f"INSERT INTO app.t VALUES ({number})")
    moment = time.time() + 0.5
    wait_until(lambda: time.time() > moment + 0.5, what="that time has passed")
    return timestamp(moment)


def test_a_restore_to_a_time_has_the_rows_of_that_time(stage, clocks):
    primary = stage.healthy_primary()
    insert(stage, 1)
    with clocks.ahead(primary, DAY):
        wait_named(stage, primary)
        insert(stage, 2)
    wait_named(stage)
    after_the_jump = insert(stage, 3)
    with clocks.ahead(primary, -90):
        wait_named(stage, primary)
        while_behind = insert(stage, 4)
        insert(stage, 5)
    wait_named(stage)
    insert(stage, 6)
    assert restored_into(stage, "SELECT id FROM app.t", "--to-time", after_the_jump) == {1, 2, 3}
    assert restored_into(stage, "SELECT id FROM app.t", "--to-time", while_behind) == {1, 2, 3, 4}


def test_a_clock_that_is_far_ahead_neither_dates_nor_expires_a_backup(stage, clocks):
    (replica,) = {"db1", "db2"} - {wait_idle(stage).primary}
    before = answer(stage, "backup", "list")["backups"]
    with clocks.ahead(replica, 20 * DAY):
        wait_named(stage, replica)
        clocks.answer_from_ahead(20 * DAY, stage.sandbox.inventory, "backup", "create")
    assert dt.datetime.fromisoformat(wait_idle(stage).backup.last_backup).timestamp() <= time.time()
    expired = clocks.answer_from_ahead(100 * DAY, stage.sandbox.inventory, "backup", "expire", "--yes")
    assert expired["removed_backups"] == []
    assert len(answer(stage, "backup", "list")["backups"]) > len(before)


def test_a_cluster_that_is_restored_under_a_wrong_clock_can_be_restored_again(stage, clocks):
    primary = wait_idle(stage).primary
    with clocks.ahead(primary, DAY):
        wait_named(stage, primary)
        good = insert(stage, 11)
        insert(stage, 12)
        clocks.answer_from_ahead(DAY, stage.sandbox.inventory, "restore", "--to-time", good, "--yes")
    wait_idle(stage)
    later = insert(stage, 13)
    insert(stage, 14)
    assert restored_into(stage, "SELECT id FROM app.t WHERE id > 10", "--to-time", later) == {11, 13}
    assert restored_into(stage, "SELECT id FROM app.t WHERE id > 10", "--latest") == {11, 13, 14}
