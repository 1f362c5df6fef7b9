"""Backups after the hosts have changed: the member with the keys is lost, or MySQL is upgraded. Needs `make older`."""

from __future__ import annotations

import json
import os
import signal
import tempfile
from pathlib import Path

import pytest

from raftctl.mysql.connection.client import Endpoint, connect
from raftctl.sandbox.base import Target
from raftctl.sandbox.cluster import Sandbox
from raftctl.sandbox.dba_files import OptionFile
from raftctl.secret import Secret
from raftctl.status.model import IssueCode
from tests.support.backups import answer, as_root, restored_into, sandbox_settings, wait_idle, write
from tests.support.stage import CALM, start_stage

pytestmark = [pytest.mark.mysql, pytest.mark.timeout(1200)]

OLD, NEW = (Path(__file__).resolve().parents[3] / "build" / f"mysql-{series}" for series in ("8.0", "8.4"))
TABLE = ("CREATE TABLE app.t (id INT PRIMARY KEY)", "INSERT INTO app.t VALUES (1)")
SECONDS = 400.0


@pytest.fixture
def shape(tmp_path, monkeypatch):
    assert all(prefix.exists() for prefix in (OLD, NEW)), "run `make older`"
    monkeypatch.setenv("PATH", f"{OLD}/bin", prepend=os.pathsep)
    settings = (*CALM, *sandbox_settings(tmp_path), "backup.verify_schedule=never")
    return {"namespaces": False, "nodes": 2, "witnesses": 1, "settings": settings}


def is_outdated(status):
    return IssueCode.BACKUP_OUTDATED in {issue.code for issue in status.issues}


def assert_warns_until_a_new_base(stage):
    before = stage.wait(is_outdated, "the base backup is outdated").backup.last_backup
    assert stage.raftctl("check", "backup").returncode == 1
    stage.wait(
        lambda now: now.backup.last_backup != before and not (now.backup.backing_up or now.backup.maintaining),
        "a new base backup",
        timeout=SECONDS,
    )
    assert stage.raftctl("check", "backup").returncode == 0


def assert_refused_before_writes_stop(stage, reason, *arguments):
    with as_root(stage, stage.status().primary) as session:  # a fence would end it
        done = stage.raftctl("restore", "--latest", *arguments, "--yes", "-o", "json", timeout=SECONDS)
        assert (done.returncode, f"({reason})" in done.stderr) == (1, True), done.stderr
        assert session.scalar("SELECT @@super_read_only") == 0


def assert_only_partly_restored_beside(stage, *arguments):
    with tempfile.TemporaryDirectory(dir=stage.sandbox.directory.parent, ignore_cleanup_errors=True) as into:
        done = stage.raftctl("restore", "--latest", *arguments, "--into", into, "-o", "json", timeout=SECONDS)
        try:
            result = json.loads(done.stdout)
            named = [text.partition(":")[0] for text in result["warnings"]]
            assert (done.returncode, sorted(named)) == (1, ["app.cards", "app.parts"]), done.stderr
            endpoint = Endpoint(user="root", password=Secret(""), unix_socket=result["socket"])
            with connect(endpoint, connect_timeout=30, timeout=30) as conn:
                assert conn.scalar("SELECT id FROM app.t") == 1
        finally:
            os.kill(int(Path(into, "mysqld.pid").read_text()), signal.SIGKILL)


def test_a_backup_whose_keys_are_lost_is_replaced_and_does_not_restore_the_cluster(shape):
    keyring = OptionFile("[mysqld]\nearly_plugin_load = keyring_file.so\n")
    with start_stage(**shape | {"nodes": 3, "witnesses": 0}, mysql_options=(keyring,)) as stage:
        write(
            stage,
            *TABLE,
            "CREATE TABLE app.cards (id INT PRIMARY KEY) ENCRYPTION = 'Y'",
            "CREATE TABLE app.parts (id INT PRIMARY KEY) ENCRYPTION = 'Y' PARTITION BY HASH (id) PARTITIONS 2",
            "INSERT INTO app.cards VALUES (7)",
        )
        answer(stage, "backup", "create")
        wait_idle(stage)
        lost = answer(stage, "backup", "list")["backups"][-1]
        stage.sandbox.kill(lost["member"], Target.HOST, restart=False)

        assert_warns_until_a_new_base(stage)
        assert_refused_before_writes_stop(stage, "unreadable-tables", "--backup", lost["id"])
        assert_only_partly_restored_beside(stage, "--backup", lost["id"])

        answer(stage, "restore", "--latest", "--yes")
        for name in {"db1", "db2", "db3"} - {lost["member"]}:
            with as_root(stage, name) as conn:
                assert conn.scalar("SELECT id FROM app.cards") == 7


def test_an_upgrade_is_followed_by_one_base_backup(shape, tmp_path, monkeypatch):
    def prepare(sandbox, member, distribution, usual=Sandbox._prepare):
        (tmp_path / member.name).symlink_to(OLD)
        return (str(tmp_path / member.name / "bin/mysqld"), *usual(sandbox, member, distribution)[1:])

    def upgrade(name):
        (tmp_path / name).unlink()
        (tmp_path / name).symlink_to(NEW)
        stage.sandbox.stop(name, Target.MYSQLD)
        stage.sandbox.start(name, Target.MYSQLD)
        stage.wait(
            lambda now: any(
                row.name == name and row.mysql and "8.4." in (row.mysql.version or "") for row in now.members
            ),
            f"{name} runs MySQL 8.4",
            timeout=SECONDS,
        )

    monkeypatch.setattr(Sandbox, "_prepare", prepare)
    with start_stage(**shape) as stage:
        primary = wait_idle(stage).primary
        (replica,) = {"db1", "db2"} - {primary}
        write(stage, "FLUSH HOSTS", *TABLE)  # a syntax error in MySQL 8.4
        stage.wait_equal(primary)

        upgrade(replica)
        stage.wait(lambda now: {issue.code for issue in now.issues} == {IssueCode.RESTORE_BLOCKED}, "a warning")
        assert stage.raftctl("check", "backup").returncode == 1
        assert_refused_before_writes_stop(stage, "no-rebuild")

        upgrade(primary)
        assert_warns_until_a_new_base(stage)
        assert restored_into(stage, "SELECT id FROM app.t", "--latest", "--on", replica) == {1}
        assert len(answer(stage, "backup", "list")["backups"]) == 2
