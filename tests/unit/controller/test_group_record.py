"""What a controller keeps on disk about the MySQL groups that its mysqld was in."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast

import msgspec
import pytest
from msgspec.structs import replace

from raftctl.cluster.state import ClusterState
from raftctl.controller.mysqld.group_actions import FILE, GroupRecordFile
from raftctl.controller.mysqld_unit import pre_start_protocol
from raftctl.mysql.connection.admin_port import FILES
from raftctl.mysql.observe.files import ServerFiles
from raftctl.planner.group.record import Entry, Foreign, GroupRecord, bootstrapped
from raftctl.planner.local import actions as do
from raftctl.planner.local.circumstances import ProbeResult
from raftctl.planner.local.stalls import CLOSED_SECONDS
from raftctl.reports.group_view import GroupView
from tests.support.builders.settings import some_settings
from tests.unit.planner.group.test_group_habits import ALONE, CLOSED, PAUSED, STATE, Controller, a_group, seen_in

RECORD = GroupRecord("one", 100, 200, Entry.JOIN, Foreign("uuid", 200, ""), whole_in="")


def read(directory: Path, cluster_id: str, *, write: GroupRecord | None = None) -> GroupRecord:
    context = cast(Any, SimpleNamespace(directory=directory, cluster_id=cluster_id))
    return GroupRecordFile(context).change(lambda record: write or record)


def test_the_next_controller_of_the_same_cluster_knows_a_second_group(tmp_path: Path) -> None:
    read(tmp_path, "one", write=RECORD)
    assert read(tmp_path, "one") == RECORD
    assert read(tmp_path, "another") == GroupRecord("another")


def test_a_file_that_is_damaged_or_cannot_be_written_stops_nothing(tmp_path: Path) -> None:
    (tmp_path / FILE.name).write_text("{")
    assert read(tmp_path, "one") == GroupRecord("one")
    assert read(tmp_path / "missing", "one", write=RECORD) == RECORD


class Process:
    """One run of db1's controller. Only its directory outlasts it."""

    def __init__(self, directory: Path, state: ClusterState = STATE) -> None:
        context = SimpleNamespace(directory=directory, cluster_id="one", me="db1", log=SimpleNamespace(state=state))
        self.file, self._controller = GroupRecordFile(cast(Any, context)), Controller("db1", state)

    def sees(self, group: GroupView, now: float, **changes: Any) -> tuple[do.Action, ...]:
        probe = self.file.judged(ProbeResult(1, seen_in(group, **changes)), confirmed=True)
        assert probe.observation
        return self._controller.sees(probe.observation, now)


# --- held writes ------------------------------------------------------------------------------------

WHOLE, TWO = a_group("db1"), a_group("db1", ("db1", "db2"))
OPENS = (do.EnableWrites(0),)
BY_HAND = pytest.mark.parametrize(
    "state", [PAUSED, replace(STATE, settings=some_settings(failover_automatic=False))], ids=["paused", "off"]
)


def holding(directory: Path, state: ClusterState) -> Process:
    db1 = Process(directory, state)
    db1.sees(WHOLE, 0.0)
    assert db1.sees(ALONE, 0.0) == (do.HoldWrites(),)
    return db1


@BY_HAND
def test_writes_go_on_as_soon_as_a_member_is_back(state: ClusterState, tmp_path: Path) -> None:
    db1 = holding(tmp_path, state)
    assert db1.sees(ALONE, 1.0, **CLOSED, offline_mode=True) == (do.DisableOfflineMode(),)
    assert db1.sees(ALONE, 100.0, **CLOSED) == ()
    assert db1.sees(TWO, 101.0, **CLOSED) == OPENS


@BY_HAND
def test_the_next_controller_ends_the_hold(state: ClusterState, tmp_path: Path) -> None:
    holding(tmp_path, state)
    db1 = Process(tmp_path, state)
    db1.sees(ALONE, 0.0, **CLOSED)
    db1.sees(TWO, 1.0, **CLOSED)
    assert db1.sees(TWO, CLOSED_SECONDS, **CLOSED) == OPENS


@BY_HAND
def test_the_hold_of_a_stopping_member_ends_although_the_group_never_got_too_small(
    state: ClusterState, tmp_path: Path
) -> None:
    db1 = Process(tmp_path, state)
    db1.sees(TWO, 0.0)
    assert db1.sees(replace(TWO, was_held=True), 1.0, **CLOSED) == (), "the member has not left yet"
    replaced = a_group("db1", ("db1", "db3"), was_held=True)
    assert db1.sees(replaced, 1.0 + CLOSED_SECONDS, **CLOSED) == OPENS


@BY_HAND
@pytest.mark.parametrize("restarts", [False, True])
def test_a_primary_that_a_person_has_closed_stays_closed(state: ClusterState, restarts: bool, tmp_path: Path) -> None:
    db1 = holding(tmp_path, state)  # an earlier hold, which has ended
    db1.sees(WHOLE, 0.0)
    for number, group in enumerate((WHOLE, ALONE, ALONE, WHOLE, WHOLE)):
        db1 = Process(tmp_path, state) if restarts and number == 1 else db1
        assert db1.sees(group, number * CLOSED_SECONDS, **CLOSED) == ()


# --- a rollback -------------------------------------------------------------------------------------


@pytest.mark.parametrize("rolled_back", [True, False])
@pytest.mark.parametrize("runs", [True, False], ids=["it is alone in that group", "only the error log shows it"])
def test_a_group_that_release_1_0_has_bootstrapped_is_no_second_group(
    rolled_back: bool, runs: bool, tmp_path: Path
) -> None:
    files = ServerFiles("/data", "/data/binlog.index", "/data/ibdata1", owner=0)
    Process(tmp_path).sees(WHOLE, 0.0)
    pre_start_protocol.remember(tmp_path, files)
    if rolled_back:
        (tmp_path / FILES).write_bytes(msgspec.json.encode(files))
    Process(tmp_path)  # it ends before mysqld is in a group
    pre_start_protocol.remember(tmp_path, files)

    db1, later = Process(tmp_path), 10**18
    if runs:
        db1.sees(replace(ALONE, view_id=f"{later}:1"), 0.0)
    record = db1.file.change(lambda record: bootstrapped(record, "db1", later))
    assert (record.foreign is None, record.whole_in) == (rolled_back, STATE.branch)
