"""The repository of an earlier release restores and goes on, and that release can still read it."""

from __future__ import annotations

import json

import pytest

from tests.compatibility.test_migrate_sandbox import made_by, up
from tests.support.backups import answer, restored_into, sandbox_settings, wait_idle, write
from tests.support.releases import Release
from tests.support.stage import CALM

pytestmark = [pytest.mark.mysql, pytest.mark.timeout(900), pytest.mark.usefixtures("distribution")]

IDS = "SELECT id FROM app.t"


@pytest.mark.parametrize(("version", "is_verified_when_made"), [("1.2.0", False), ("1.3.0", True), ("1.4.0", True)])
def test_backups_of_an_earlier_release_restore_whole_and_go_on(tmp_path, version, is_verified_when_made):
    release = Release(version, tmp_path)
    settings = (f"--set={one}" for one in (*CALM, *sandbox_settings(tmp_path, is_quick=False)))
    with made_by(release, "--nodes", "2", "--witnesses", "1", *settings) as stage:
        wait_idle(stage)
        write(stage, "CREATE TABLE app.t (id INT PRIMARY KEY)", "INSERT INTO app.t VALUES (1)")
        mistake = write(stage, "DELETE FROM app.t")
        assert restored_into(stage, IDS, "--before-gtid", str(mistake)) == {1}
        (old,) = answer(stage, "backup", "list")["backups"]
        assert old["verified"] is is_verified_when_made

        up(stage)
        write(stage, "INSERT INTO app.t VALUES (2)")
        answer(stage, "backup", "create", "--verify")
        listed = answer(stage, "backup", "list")
        assert (listed["backups"][0], len(listed["windows"])) == (old | {"verified": True}, 1)
        planning = "restore", "--latest", "--into", str(stage.sandbox.directory.parent / "old"), "--dry-run"
        assert json.loads(release.run("-i", str(stage.sandbox.inventory), *planning, "-o", "json"))["plan"]
