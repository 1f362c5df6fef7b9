"""Real restic: damage is told from other failures and repaired, and `prune` does not look like damage."""

from __future__ import annotations

import contextlib
import os
import random
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftctl.backup.storage.restic import RESTIC_ADVISED, RepositoryError
from raftctl.backup.storage.stored import BackupHistory, Base, Copy, Segment
from raftctl.mysql.erasing import NOTHING, clear
from raftctl.secret import Secret
from tests.support.backups import silent
from tests.support.programs.rclone import append_only
from tests.support.stored import put, put_base, read, repository_in

DATA = random.Random(1).randbytes(4 << 20)


def reason_of(call, *arguments, **options):
    with pytest.raises(RepositoryError) as failed:
        call(*arguments, **options)
    return failed.value.reason


def by_size(directory, pattern="data/*/*"):
    return sorted((directory / "repository").glob(pattern), key=lambda path: path.stat().st_size)


def flip(path):
    data = bytearray(path.read_bytes())
    data[40] ^= 7
    path.chmod(0o600)
    path.write_bytes(data)


def truncate(path):
    path.chmod(0o600)
    os.truncate(path, path.stat().st_size // 2)


def base_of(repository, data):
    return Base(history="one", copy=put(repository, Copy(at=1.0), data).snapshot, at=1.0, finished=1.0)


@pytest.mark.parametrize(
    ("harm", "part"),
    [(flip, "data"), (truncate, "data"), (os.unlink, "data"), (flip, "tree"), (flip, "index"), (os.unlink, "index")],
)
def test_the_same_data_can_be_stored_again_after_a_repair(tmp_path, harm, part):
    repository = repository_in(tmp_path)
    old = base_of(repository, DATA)
    harm(by_size(tmp_path, "index/*" if part == "index" else "data/*/*")[-1 if part == "data" else 0])
    assert reason_of(read, repository, old) == "damaged"
    if harm is flip and part != "index" and repository.restic.version() < RESTIC_ADVISED:
        assert reason_of(repository.repair) == "irreparable"
        return
    repository.repair()
    new = base_of(repository, DATA)
    assert read(repository, new if part == "tree" else old) == DATA


def test_what_is_lost_goes_only_once_a_later_base_is_whole(tmp_path):
    repository = repository_in(tmp_path)
    repository.put(BackupHistory(history="one", began=1.0))
    segment = put(repository, Segment(history="one", name="a", to=2.0, bytes=3), b"log")
    old = base_of(repository, DATA)
    for pack in by_size(tmp_path):
        pack.unlink()
    assert reason_of(list, repository.fetch([segment])) == "damaged"
    repository.repair()
    assert reason_of(repository.prune, patience_seconds=60.0) == "damaged"
    assert len(repository.catalog().stored) == 3
    put_base(repository, b"other data", 3.0)
    repository.prune(patience_seconds=60.0)
    assert sorted(type(one).__name__ for one in repository.catalog().stored) == ["BackupHistory", "Base", "Copy"]
    assert reason_of(read, repository, old) == "damaged"
    (tmp_path / "repository").rename(tmp_path / "unmounted")
    assert reason_of(read, repository, old) == "no-repository"


def test_a_host_that_may_only_append_can_neither_forget_nor_repair(tmp_path):
    copy = put(repository_in(tmp_path), Copy(at=1.0), DATA)
    by_size(tmp_path)[-1].unlink()
    with append_only(tmp_path / "repository") as address:
        repository = repository_in(tmp_path, repository=Secret(address))
        assert reason_of(repository.forget, [copy], clear(NOTHING), patience_seconds=0.0) == "append-only"
        assert reason_of(repository.repair) == "irreparable"
    assert by_size(tmp_path, "locks/*") == []


@pytest.mark.parametrize("can_lock", [True, False])
def test_a_base_is_read_although_somebody_prunes(tmp_path, can_lock):
    repository, dice = repository_in(tmp_path), random.Random(2)
    parts = [dice.randbytes(6 << 20) for _ in range(12)]
    unwanted = put(repository, Copy(at=0.0), b"".join(parts))
    base = base_of(repository, data := b"".join(parts[::2]))
    repository.forget([unwanted], clear(NOTHING), patience_seconds=0.0)
    locks, attempts = tmp_path / "repository/locks", []
    if not can_lock:  # no mode would keep root out
        locks.rmdir()
        locks.touch()

    def receive(pipe):
        with pipe:
            if not (first := pipe.read(1)):
                return
            if can_lock:
                assert reason_of(repository.prune, patience_seconds=0.0) == "locked"
            elif not attempts:
                locks.unlink()
                locks.mkdir()
                repository.restic.run("prune", "prune", "--max-unused=0")
            attempts.append(first + pipe.read() == data)

    @contextlib.contextmanager
    def sink():
        out, into = os.pipe()
        with ThreadPoolExecutor(1) as thread, os.fdopen(into, "wb") as pipe:
            received = thread.submit(receive, os.fdopen(out, "rb"))
            yield pipe
        received.result()

    repository.read_base(base, sink, silent)
    assert attempts == ([True] if can_lock else [False, True])
