"""Before the rise, a leader of either release goes on with the notifications where the other one has stopped."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from raftctl.cluster import commands as c
from raftctl.cluster.codec import pack
from raftctl.cluster.events import Event
from raftctl.cluster.history import ENTRY_BYTES_MAX, HISTORY_LIMIT
from raftctl.cluster.state import CLUSTER_VERSION, Bookmark, ToldIssue
from raftctl.migrations.log import edge, phrases
from tests.support.builders.instant_log import InstantLog
from tests.support.builders.planner_builders import a_state
from tests.support.releases import Release

MANY = tuple(ToldIssue("member-unreachable", f"db{number}", 5) for number in range(200))
TOLD = Bookmark(index=7, serial=3, at_ms=9, problems=MANY)
MARKS = {"mail": TOLD, "chat": Bookmark(index=2, serial=1, at_ms=4), "hook": TOLD}
NOTE = c.NoteDeliveries(member="db1", marks=MARKS, why="sent to mail")

# It reads the marks of a snapshot, lets each receiver get one more message, and stores that as its notifier does.
_AS_LEADER = """
import sys
from msgspec.structs import replace
from raftctl.cluster.apply import apply
from raftctl.cluster.commands import Record
from raftctl.cluster.versions import read_snapshot, wrap
from raftctl.notifications.occurrences import as_detail, stored_marks
state = read_snapshot(sys.stdin.buffer.read())
marks = stored_marks(state.history, ["mail", "chat", "hook"], 0)
detail = as_detail({name: replace(mark, serial=mark.serial + 1) for name, mark in marks.items()})
state, _ = apply(state, Record(kind="notified", member="db2", epoch=1, detail=detail), 2)
sys.stdout.buffer.write(wrap(state, 5))
"""


def test_1_5_0_reads_todays_marks_and_the_other_way_round(tmp_path: Path) -> None:
    log = InstantLog(a_state(cluster_version=5))
    assert log.append(NOTE).applied
    assert len(pack(log.state.history[-1])) > ENTRY_BYTES_MAX
    command, environment = [sys.executable, "-c", _AS_LEADER], Release("1.5.0", tmp_path).environment
    given = edge.write_snapshot(log.state)
    theirs = subprocess.check_output(command, env=environment, cwd=tmp_path, input=given, timeout=240)
    found = edge.read_snapshot(theirs).notified
    assert {name: (mark.index, mark.serial, mark.problems) for name, mark in found.items()} == {
        name: (mark.index, mark.serial + 1, mark.problems) for name, mark in MARKS.items()
    }


@pytest.mark.parametrize("version", [2, 5])
def test_the_marks_outlast_the_history_and_the_rise(version: int) -> None:
    log = InstantLog(a_state(cluster_version=version))
    log.append(NOTE)
    for _ in range(HISTORY_LIMIT):
        log.append(c.Record(kind=Event.HOOK, member="db1", epoch=1))
    assert log.append(c.RaiseVersion(version=CLUSTER_VERSION, program="test")).applied
    assert log.state.notified == MARKS


def test_an_unreadable_mark_costs_only_its_receiver() -> None:
    log = InstantLog(a_state(cluster_version=5))
    detail = phrases.as_detail({"mail": TOLD}) | {"chat": "unreadable", "hook": 1}
    log.append(c.Record(kind=Event.NOTIFIED, member="db1", epoch=1, detail=detail))
    assert log.state.notified == {"mail": TOLD}
