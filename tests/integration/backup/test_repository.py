"""Real restic: locks that a dead host has left, a repository that hangs, and other people's snapshots."""

from __future__ import annotations

import os
import subprocess

import pytest
from msgspec.structs import replace

from raftctl.backup.storage import repository as module
from raftctl.backup.storage.repository import Repository
from raftctl.backup.storage.restic import RepositoryError
from raftctl.backup.storage.stored import BackupHistory
from raftctl.cluster.gtid import GTIDSet
from raftctl.secret import Secret
from raftctl.waiting import Patience
from tests.support.backups import settings_in

ONE = BackupHistory(history="one", began=1.0)


@pytest.fixture
def repository(tmp_path):
    made = Repository(settings_in(tmp_path), tmp_path)
    made.restic.create()
    return made


def reason_of(call, *arguments):
    with pytest.raises(RepositoryError) as failed:
        call(*arguments)
    return failed.value.reason


def test_each_cluster_sees_only_its_own_and_thousands_of_uuids_fit(repository, tmp_path):
    gtids = GTIDSet.parse(",".join(f"{number:08x}-0000-0000-0000-000000000000:1-9" for number in range(5000)))
    repository.put(replace(ONE, gtids=gtids))
    Repository(replace(settings_in(tmp_path), cluster="orders2"), tmp_path).put(replace(ONE, history="two"))
    assert [one.gtids for one in repository.catalog().stored] == [gtids]


def test_failures_are_told_apart(repository, tmp_path):
    def other(**changes):
        return Repository(replace(settings_in(tmp_path), **changes), tmp_path)

    assert reason_of(other(password=Secret("wrong")).catalog) == "wrong-password"
    assert reason_of(other(repository=Secret(str(tmp_path / "unmounted"))).put, ONE) == "no-repository"
    assert not (tmp_path / "unmounted").exists()
    assert repository.catalog().is_whole
    (tmp_path / "repository/snapshots" / ("1" * 64)).write_bytes(bytes(100))
    assert not repository.catalog().is_whole
    os.mkfifo(tmp_path / "repository/snapshots" / ("0" * 64))
    repository.restic.stall_seconds = 2.0
    assert reason_of(repository.catalog) == "stalled"


# After 0.19.1, restic's `snapshots` returns the first error of a snapshot, of which earlier releases only warn.
STRICT_RESTIC = """#!/bin/sh
case "$*" in *"snapshots --json"*) ;; *) exec {restic} "$@" ;; esac
{restic} "$@" > output 2> errors
status=$?
if grep -m 1 -o 'failed to load snapshot.*' errors >&2; then echo >> failures; exit 1; fi
cat output; cat errors >&2; exit $status
"""


def test_unreadable_snapshots_hide_no_other_from_a_restic_that_fails_on_them(repository, tmp_path, monkeypatch):
    monkeypatch.setattr(module, "_AT_ONCE", 3)
    for name in ("one", "two"):
        repository.put(replace(ONE, history=name))
    Repository(replace(settings_in(tmp_path), cluster="orders2"), tmp_path).put(replace(ONE, history="foreign"))
    for digit in "1e":
        (tmp_path / "repository/snapshots" / (digit * 64)).write_bytes(bytes(100))
    (strict := tmp_path / "strict").write_text(STRICT_RESTIC.format(restic=settings_in(tmp_path).restic))
    strict.chmod(0o755)
    catalog = Repository(replace(settings_in(tmp_path), restic=str(strict)), tmp_path).catalog()
    assert (sorted(one.history for one in catalog.stored), catalog.is_whole) == (["one", "two"], False)
    assert (tmp_path / "failures").exists()


def test_exclusive_lock_is_respected_until_its_holder_is_dead(repository, tmp_path, monkeypatch):
    trap = tmp_path / "repository/snapshots" / ("0" * 64)
    os.mkfifo(trap)
    with repository.restic.start("--no-cache", "prune", stdout=subprocess.DEVNULL) as prune, trap.open("wb"):
        trap.unlink()
        (lock,) = (tmp_path / "repository/locks").iterdir()
        monkeypatch.setattr(module, "LOCK_SECONDS", Patience(3.0))
        assert reason_of(repository.put, ONE) == "locked"
        assert repository.catalog().stored == [], "a reader does not wait"
        prune.process.kill()
        prune.process.wait()
    assert lock.exists()
    monkeypatch.undo()
    repository.put(ONE)
    assert list(repository.catalog().histories) == ["one"]
