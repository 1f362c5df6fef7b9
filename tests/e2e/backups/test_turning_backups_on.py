"""Backups are turned on and off in a running sandbox. In between, it is repaired without its repository."""

from __future__ import annotations

import contextlib
import json
from pathlib import Path

import pytest

from raftctl.sandbox.cluster import open_sandbox
from tests.support.program import run_program
from tests.support.stage import CALM, start_stage
from tests.support.waiting import wait_until


def has_job(sandbox):
    for pid in (pid for name in sandbox.layout.names for pid in sandbox.host(name).pids()):
        with contextlib.suppress(OSError):
            if b"controller\0backup-" in Path(f"/proc/{pid}/cmdline").read_bytes():
                return True
    return False


@pytest.mark.timeout(900)
def test_on_down_and_off(tmp_path):
    for name in ("right", "wrong"):
        (tmp_path / name).touch(0o600)
        (tmp_path / name).write_text(name)
    with start_stage(namespaces=False, nodes=2, witnesses=1, settings=CALM) as stage:
        directory, repository = stage.sandbox.directory, tmp_path / "the #1"

        def up(*settings, status=0):
            flags = [f"--set=backup.{setting}" for setting in settings]
            done = run_program("sandbox", "up", str(directory), *flags, cwd=tmp_path, timeout=300)
            assert done.returncode == status, done.stderr
            return done.stderr

        def holders():
            files = [file for file in directory.glob("*/backup.json") if b'"right"' in file.read_bytes()]
            assert all(file.stat().st_mode & 0o777 == 0o600 for file in files)
            return sorted(file.parent.name for file in files)

        with stage.writing(patience=60) as writer:
            up(f"repository={repository.name}", "password_file=right")
        stage.verify(writer)
        assert writer.errors == []
        stage.wait(lambda status: status.backup and status.backup.last_backup, "a base backup", timeout=300)
        assert has_job(stage.sandbox)
        up("password_file=wrong", status=1)
        assert holders() == ["db1", "db2"]
        assert json.loads(stage.raftctl("bootstrap", "--yes", "-o", "json").stdout)["changed"] == []

        stage.sandbox.shut_down()
        repository.rename(tmp_path / "away")
        assert str(repository) in up()
        assert stage.raftctl("doctor").returncode == 1
        stage.sandbox.layout = open_sandbox(directory).layout
        new = stage.sandbox.add(witness=False)
        added = stage.raftctl("member", "add", new, "--yes", timeout=300)
        assert added.returncode == 0, added.stderr
        assert (holders(), repository.exists()) == (["db1", "db2", new], False)

        (tmp_path / "away").rename(repository)
        up("repository=none")
        assert (holders(), stage.wait_healthy().backup) == ([], None)
        wait_until(lambda: not has_job(stage.sandbox), what="the jobs have ended", timeout=180)
        removed = stage.raftctl("member", "remove", new, "--yes")
        assert (removed.returncode, (directory / new / "backup.json").exists()) == (0, False), removed.stderr
