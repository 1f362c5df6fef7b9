"""What a controller keeps on disk about the MySQL groups that its mysqld was in."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

from raftctl.controller.mysqld.group_record import FILE, GroupRecordFile
from raftctl.planner.group.record import Entry, Foreign, GroupRecord

RECORD = GroupRecord("one", 100, 200, Entry.JOIN, Foreign("uuid", 200, ""), whole_in="")


def read(directory: Path, cluster_id: str, *, write: GroupRecord | None = None) -> GroupRecord:
    context = cast(Any, SimpleNamespace(directory=directory, cluster_id=cluster_id))
    return GroupRecordFile(context).change(lambda record: write or record)


def test_the_next_controller_of_the_same_cluster_knows_a_second_group(tmp_path: Path) -> None:
    read(tmp_path, "one", write=RECORD)
    assert read(tmp_path, "one") == RECORD
    assert read(tmp_path, "another") == GroupRecord("another")


def test_a_file_that_is_damaged_or_cannot_be_written_stops_nothing(tmp_path: Path) -> None:
    (tmp_path / FILE).write_text("{")
    assert read(tmp_path, "one") == GroupRecord("one")
    assert read(tmp_path / "missing", "one", write=RECORD) == RECORD
