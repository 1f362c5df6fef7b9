"""A restore of the cluster gives every member the rows of the tables outside InnoDB (rule R19)."""

from __future__ import annotations

import pytest

from tests.support import other_engines
from tests.support.backups import answer, sandbox_settings, wait_idle, write
from tests.support.stage import CALM, start_stage

pytestmark = [pytest.mark.mysql, pytest.mark.timeout(1500), pytest.mark.usefixtures("distribution")]


def test_undoing_another_tables_drop_keeps_their_rows(tmp_path):
    with start_stage(namespaces=False, settings=(*CALM, *sandbox_settings(tmp_path))) as stage:
        sandbox, primary = stage.sandbox, wait_idle(stage).primary
        other_engines.create(sandbox, primary)
        write(stage, "CREATE TABLE app.t (id INT PRIMARY KEY)")
        with other_engines.writing(sandbox, primary):
            made = answer(stage, "backup", "create", "--verify")
        assert (made["verified"], made["warnings"]) == (True, [])
        expected, drop = other_engines.rows(sandbox, primary), write(stage, "DROP TABLE app.t")

        answer(stage, "restore", "--before-gtid", str(drop), "--yes")
        for host in stage.cluster.inventory.hosts:
            assert other_engines.rows(sandbox, host.name) == expected, host.name
        stage.switch_over()
