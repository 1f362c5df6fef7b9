"""A restore is refused while the old data exist, if a member's mysqld would not start on the restored ones."""

from __future__ import annotations

import time

import pytest

from raftctl.backup.storage.catalog import timestamp
from tests.support.backups import answer, as_root, sandbox_settings, wait_idle, write
from tests.support.outside_source import load_zones
from tests.support.sandboxes import mysqld_socket
from tests.support.stage import CALM, start_stage

pytestmark = [pytest.mark.mysql, pytest.mark.timeout(1200)]

# Each needs something that the data get only after the backup: a time zone, and a component.
NEEDING = {"default-time-zone = UTC": "time zone", "validate_password.length = 4": "validate_password.length"}


def test_an_option_that_needs_later_data_refuses_the_restore(tmp_path):
    settings = (*CALM, *sandbox_settings(tmp_path), "backup.verify_schedule=never")
    with start_stage(namespaces=False, nodes=2, witnesses=1, settings=settings) as stage:
        write(stage, "CREATE TABLE app.t (id INT PRIMARY KEY)", "INSERT INTO app.t VALUES (1)")
        answer(stage, "backup", "create")
        primary = wait_idle(stage).primary
        restore = "restore", "--to-time", timestamp(time.time()), "--yes", "-o", "json"
        (replica,) = {"db1", "db2"} - {primary}
        load_zones(mysqld_socket(stage.sandbox, primary), "UTC")
        write(stage, "INSERT INTO app.t VALUES (2)")
        outside = tmp_path / "outside"
        paths = f"[mysqld]\ngeneral_log = ON\ngeneral_log_file = {outside}\npid_file = {outside}\n"

        for member, (line, cause) in zip((primary, replica), NEEDING.items(), strict=True):
            (file := stage.sandbox.directory / member / "conf.d/dba.cnf").write_text(f"{paths}{line}\n")
            with as_root(stage, primary) as session:  # a fence would end it
                done = stage.raftctl(*restore, timeout=400)
                assert (done.returncode, "(options)" in done.stderr) == (1, True), done.stderr
                assert (cause in done.stderr, f"options of {member} " in done.stderr) == (True, True), done.stderr
                assert session.scalar("SELECT COUNT(*) FROM app.t") == 2
            file.unlink()
        assert not outside.exists()

        file.write_text("[mysqld]\nloose-validate_password.length = 4\n")
        done = stage.raftctl(*restore, timeout=600)
        assert done.returncode == 0, done.stderr
        with as_root(stage, stage.healthy_primary()) as session:
            assert session.scalar("SELECT COUNT(*) FROM app.t") == 1
