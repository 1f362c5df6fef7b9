"""Copies of transactions that a rebuild removes."""

from __future__ import annotations

import io
import os
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftctl.cluster.gtid import GTIDSet, Interval
from raftctl.mysql.binlog.reader import MAGIC, BinlogError
from raftctl.mysql.binlog.saved import newest, save_transactions, saved_in
from raftctl.mysql.binlog.unacknowledged import last_binlog, plan_cut, save
from raftctl.mysql.observe.files import ServerFiles
from tests.support.builders import binlog_files as made

A, B = "aaaaaaaa-0000-0000-0000-000000000000", "bbbbbbbb-0000-0000-0000-000000000000"


def gtid(source: str, number: int) -> Interval:
    return Interval(source, "", number, number)


def server(directory: Path) -> ServerFiles:
    """A server with two binary log files.

    A:1-4 are in both, B:1 is in the first and B:2 in the second."""
    first = [gtid(A, 1), gtid(B, 1), gtid(A, 2)]
    files = made.data_directory(directory, b"")
    old = made.binlog(GTIDSet(), map(made.transaction, first), in_use=False)
    (directory / "binlog.000001").write_bytes(old)
    new = made.binlog(GTIDSet(first), map(made.transaction, [gtid(A, 3), gtid(B, 2), gtid(A, 4)]))
    (directory / "binlog.000002").write_bytes(new)
    return files


def test_errant_transactions_are_copied_from_all_files(tmp_path: Path) -> None:
    errant = GTIDSet.parse(f"{B}:1-2")
    saved = save_transactions(server(tmp_path / "data"), errant, tmp_path / "saved")
    assert saved.gtids == errant
    copied = [made.transaction(gtid(B, number)) for number in (1, 2)]
    assert Path(saved.path).read_bytes() == MAGIC + made.description(in_use=False) + b"".join(copied)
    assert Path(saved.path).stat().st_mode & 0o077 == 0
    assert newest(tmp_path / "saved") == saved.path
    (tmp_path / "saved" / "damaged").write_bytes(b"no binary log")
    assert saved_in(tmp_path / "saved") == errant


def test_purged_transactions_are_left_out_of_the_copy(tmp_path: Path) -> None:
    files = server(tmp_path / "data")
    Path(files.binlog_index).write_text("./binlog.000002\n")
    saved = save_transactions(files, GTIDSet.parse(f"{B}:1-2"), tmp_path / "saved")
    assert saved.gtids == GTIDSet.parse(f"{B}:2")


def test_a_later_copy_replaces_no_earlier_one(tmp_path: Path) -> None:
    files = server(tmp_path / "data")
    save_transactions(files, GTIDSet.parse(f"{B}:1-2"), tmp_path / "saved")
    Path(files.binlog_index).write_text("./binlog.000002\n")
    save_transactions(files, GTIDSet.parse(f"{B}:1-2"), tmp_path / "saved")
    assert saved_in(tmp_path / "saved") == GTIDSet.parse(f"{B}:1-2")


def test_no_copy_is_made_if_all_transactions_are_purged(tmp_path: Path) -> None:
    """`status` continues to name the latest copy."""
    files = server(tmp_path / "data")
    saved = save_transactions(files, GTIDSet.parse(f"{B}:2"), tmp_path / "saved")
    Path(files.binlog_index).write_text("./binlog.000002\n")
    with pytest.raises(BinlogError, match=f"{B}:1"):
        save_transactions(files, GTIDSet.parse(f"{B}:1"), tmp_path / "saved")
    assert [str(path) for path in (tmp_path / "saved").iterdir()] == [saved.path]


def test_many_small_transactions_do_not_fill_the_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """mysqld may need the rest. A copy that would be too large leaves no file."""
    errant = [gtid(B, number) for number in range(1, 1001)]
    files = made.data_directory(tmp_path / "data", made.binlog(GTIDSet(), map(made.transaction, errant)))
    Path(files.binlog_index).write_text("./binlog.000002\n")
    size, largest = Path(files.datadir, "binlog.000002").stat().st_size, 0

    def of_a_small_disk(descriptor: int) -> SimpleNamespace:
        nonlocal largest
        largest = max(largest, os.fstat(descriptor).st_size)
        return SimpleNamespace(f_bavail=free - os.fstat(descriptor).st_size, f_frsize=1)

    monkeypatch.setattr(os, "fstatvfs", of_a_small_disk)
    free = size + size // 2
    with pytest.raises(OSError, match="no room"):
        save_transactions(files, GTIDSet(errant), tmp_path / "saved")
    assert largest <= free / 2 + io.DEFAULT_BUFFER_SIZE
    assert list((tmp_path / "saved").iterdir()) == []
    free = 3 * size
    assert save_transactions(files, GTIDSet(errant), tmp_path / "saved").gtids == GTIDSet(errant)


def test_an_empty_directory_has_no_newest_copy(tmp_path: Path) -> None:
    assert newest(tmp_path / "saved") == ""
    assert saved_in(tmp_path / "saved") == GTIDSet()


def test_what_the_pre_start_check_saved_is_known(tmp_path: Path) -> None:
    """InnoDB may have committed it already. Then a rebuild removes it, and need not save it again."""
    files = server(tmp_path / "data")
    with last_binlog(files) as binlog:
        save(binlog, plan_cut(binlog, GTIDSet.parse(f"{A}:1-3,{B}:1-2")), tmp_path / "saved")
    assert saved_in(tmp_path / "saved") == GTIDSet.parse(f"{A}:4")
