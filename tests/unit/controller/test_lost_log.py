"""A controller whose log was deleted does not start with an empty one."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftctl.errors import CorruptLogError
from raftctl.member_files.incarnation import OWNER_FILE, LogOwner, log_directory, remember_log, require_log
from raftctl.raftnode.wal import FILE_NAME, Wal

MINE = LogOwner(incarnation=1, uid="a1")


def begin_log(directory: Path, owner: LogOwner) -> Path:
    """Create a log as a controller's first start does, and return its file."""
    require_log(directory, owner)
    log = log_directory(directory, owner.incarnation)
    wal, _ = Wal.open(log, cluster_id="c1", node_id="db1")
    wal.close()
    remember_log(directory, owner)
    return log / FILE_NAME


def may_start(directory: Path, owner: LogOwner) -> bool:
    try:
        require_log(directory, owner)
    except CorruptLogError:
        return False
    return True


def test_first_and_later_starts(tmp_path: Path) -> None:
    begin_log(tmp_path, MINE)
    assert may_start(tmp_path, MINE)


@pytest.mark.parametrize("what", ["file", "directory"])
def test_a_deleted_log_is_an_error(tmp_path: Path, what: str) -> None:
    log = begin_log(tmp_path, MINE)
    log.unlink()
    if what == "directory":
        for file in log.parent.iterdir():
            file.unlink()
        log.parent.rmdir()
    with pytest.raises(CorruptLogError, match="is missing") as caught:
        require_log(tmp_path, MINE)
    assert "member remove" in caught.value.hint


def test_a_host_that_was_added_again_may_start_without_a_log(tmp_path: Path) -> None:
    begin_log(tmp_path, MINE).unlink()
    assert not may_start(tmp_path, MINE)
    assert may_start(tmp_path, LogOwner(incarnation=1, uid="b2"))


def test_a_later_incarnation_has_its_own_log(tmp_path: Path) -> None:
    begin_log(tmp_path, MINE)
    later = LogOwner(incarnation=2, uid="a1")
    begin_log(tmp_path, later).unlink()
    with pytest.raises(CorruptLogError):
        require_log(tmp_path, later)


def test_a_damaged_mark_does_not_prevent_the_start(tmp_path: Path) -> None:
    (tmp_path / OWNER_FILE).write_bytes(b"{")
    assert may_start(tmp_path, MINE)
    begin_log(tmp_path, MINE).unlink()
    assert not may_start(tmp_path, MINE), "the start has repaired the mark"
