"""The hosts may only append to the repository, and `backup expire` runs on the administrator's machine."""

from __future__ import annotations

import json
import subprocess

import pytest
from msgspec.structs import replace

from raftctl.backup.saving import archiver, maintenance
from raftctl.backup.storage.stored import Segment
from raftctl.mysql.erasing import NOTHING, clear
from raftctl.secret import Secret
from tests.support.backups import PASSWORD, BackedUp, silent
from tests.support.mysql_members import start_members
from tests.support.program import run_program
from tests.support.programs.rclone import append_only
from tests.support.stored import put, repository_in
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql]


@pytest.fixture
def one(mysqld_factory, tmp_path):
    member = start_members(mysqld_factory, "db1")[0]
    with BackedUp(member, tmp_path) as made, append_only(tmp_path / "repository") as address:
        made.address, made.told = address, {}
        made.repository.restic = repository_in(tmp_path, repository=Secret(address)).restic
        made.tell = made.told.update
        yield made


def expire(one, keep, *options):
    home = one.directory
    for name, text in {"password": PASSWORD, "admin.env": f"RESTIC_REPOSITORY={home}/repository"}.items():
        (home / name).touch(0o600)
        (home / name).write_text(text)
    backup = {"repository": one.address, "password_file": str(home / "password"), "keep": keep}
    host = {"ansible_host": "127.0.0.1", "raftctl_dir": f"{home}/gone", "raftctl_services": f"{home}/gone/s.sock"}
    cluster = {"vars": {"ansible_connection": "local", "raftctl": {"backup": backup}}, "hosts": {"db1": host}}
    (home / "inventory.yaml").write_text(json.dumps({"all": {"children": {"orders": cluster}}}))
    done = run_program("backup", "expire", "-i", f"{home}/inventory.yaml", "-o", "json", *options, timeout=300)
    return json.loads(done.stdout) if done.returncode == 0 else done.stderr


def test_backups_go_on_and_only_the_administrator_removes_them(one, tmp_path, monkeypatch):
    monkeypatch.setattr(archiver, "SUPERSEDED_MAX", 1)
    older = one.back_up()
    for number in (1, 2):
        one.sql(f"INSERT INTO t.t (v) VALUES ({number})")
        one.archive()
    one.back_up()
    one.sql("INSERT INTO t.t (v) VALUES (3)")
    one.archive()
    files, own = set(tmp_path.glob("repository/**/" + "?" * 64)), f"--env-file={tmp_path}/admin.env"
    maintenance.maintain(one.site, one, silent)
    assert one.told["is_maintaining"] is False
    assert "(append-only)" in expire(one, "14d", "--yes")
    assert expire(one, "14d", own, "--dry-run")["plan"]
    assert set(tmp_path.glob("repository/**/" + "?" * 64)) == files

    (real,) = one.repository.catalog().segments(older.history)
    forged = put(one.repository, replace(real, snapshot="", serial=99), bytes(real.bytes))
    assert expire(one, "14d", own, "--yes")["suspect_snapshots"] == [forged.snapshot]
    assert sum(isinstance(it, Segment) and it.bytes > 0 for it in one.repository.catalog().stored) == 4
    repository_in(tmp_path).forget([forged], clear(NOTHING), patience_seconds=60.0)
    done = expire(one, "14d", own, "--yes", "--repair")
    assert (done["removed_snapshots"], done["removed_backups"], done["suspect_snapshots"]) == (1, [], [])

    one.archive()
    assert expire(one, "1s", f"--repository={tmp_path}/repository", "--yes")["removed_backups"] == [older.copy[:8]]
    assert one.restored(lambda conn: conn.scalar("SELECT COUNT(*) FROM t.t")) == 3


def test_maintenance_stays_due_while_another_cluster_stores_a_backup(one, tmp_path, monkeypatch):
    monkeypatch.setattr(maintenance, "LOCK_SECONDS", 0.1)
    one.archive()
    start = repository_in(tmp_path, cluster="other").restic.start
    with start("backup", "--stdin", stdin=subprocess.PIPE, stdout=subprocess.DEVNULL) as other, other.process.stdin:
        wait_until(lambda: list(tmp_path.glob("repository/locks/" + "?" * 64)), what="its lock")
        maintenance.maintain(one.site, one, silent)
    assert one.told == {"is_maintaining": True}
