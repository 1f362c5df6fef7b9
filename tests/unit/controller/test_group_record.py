"""What a controller keeps on disk about the MySQL groups that its mysqld was in."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

from raftctl.cluster.group_view import GroupView
from raftctl.controller.mysqld.group_record import FILE, GroupRecordFile
from raftctl.planner.group.record import Entry, Foreign, GroupRecord
from raftctl.planner.memory import ProbeResult
from tests.support.planner_builders import a_report, a_source, a_state

RECORD = GroupRecord("one", 100, 200, Entry.JOIN, Foreign("uuid", 200, ""), whole_in="")


def read(directory: Path, cluster_id: str, *, write: GroupRecord | None = None) -> GroupRecord:
    context = cast(Any, SimpleNamespace(directory=directory, cluster_id=cluster_id))
    return GroupRecordFile(context).change(lambda record: write or record)


def test_the_next_controller_of_the_same_cluster_knows_a_second_group(tmp_path: Path) -> None:
    read(tmp_path, "one", write=RECORD)
    assert read(tmp_path, "one") == RECORD
    assert read(tmp_path, "another") == GroupRecord("another")


def test_no_writes_are_held_while_a_leader_of_the_last_release_would_admit_nobody(tmp_path: Path) -> None:
    state = a_state()
    reports = {"db2": a_report("db2", state=state), "db3": a_report("db3", state=state, long_names=True)}
    context = SimpleNamespace(directory=tmp_path, cluster_id="", me="db1", log=SimpleNamespace(state=state))
    context.reports = lambda: reports
    file, probe = GroupRecordFile(cast(Any, context)), ProbeResult(1, a_source(group=GroupView("db1")))
    file.change(lambda _: GroupRecord(whole_in=state.branch))
    for leader, holds in (("db2", False), ("db3", True), ("", True)):
        context.leader = lambda name=leader: name
        seen = file.judged(probe, confirmed=True, may_hold_writes=file.may_hold_writes()).observation
        assert seen
        assert seen.group
        assert seen.group.was_whole == holds


def test_a_file_that_is_damaged_or_cannot_be_written_stops_nothing(tmp_path: Path) -> None:
    (tmp_path / FILE).write_text("{")
    assert read(tmp_path, "one") == GroupRecord("one")
    assert read(tmp_path / "missing", "one", write=RECORD) == RECORD
