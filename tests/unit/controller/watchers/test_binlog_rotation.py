"""When a controller rotates its binary log."""

import collections
import os
from unittest import mock

import pytest
from msgspec.structs import replace

from raftctl.cluster.state import Engine, Phase
from raftctl.controller.watchers.binlogs import rotation as binlog_rotation
from raftctl.controller.watchers.binlogs.rotation import FILES_MAX, SHORT_BYTES, ActiveLog, BinlogRotationWatch, is_due
from raftctl.mysql.observe.files import ServerFiles
from tests.support.builders.planner_builders import a_report, a_source, a_state


@pytest.fixture(autouse=True)
def free(monkeypatch):
    monkeypatch.setattr(binlog_rotation, "bytes_free", made := mock.Mock(return_value=1 << 40))
    return made


def logs(directory, count, size):
    (directory / "b.index").write_text("".join(f"./b.{number}\n" for number in range(1, count + 1)))
    with (directory / f"b.{count}").open("wb") as file:
        file.truncate(size)
    return ServerFiles(str(directory), str(directory / "b.index"), "", os.geteuid())


def test_the_limit_applies_to_the_newest_file_and_grows_with_their_number(tmp_path):
    active = ActiveLog()
    steps = [(1, SHORT_BYTES - 1), (1, SHORT_BYTES), (2, 200), (768, 63 << 20), (768, 64 << 20), (0, 0)]
    assert [active.should_rotate(logs(tmp_path, *step)) for step in steps] == [False, True, False, False, True, False]


@pytest.mark.parametrize("gigabytes_a_day", [0.1, 1, 10, 30, 100, 300])
@pytest.mark.parametrize("at_first", [0, 30_000])
def test_the_number_of_files_is_bounded_however_much_is_written(gigabytes_a_day, at_first):
    """The logs are kept for 30 days, and MySQL itself rotates at 1 GB. Time passes in steps of 16 MB."""
    kept_steps = round(30 * gigabytes_a_day * 64)
    of_mysql = kept_steps // 64 + 1
    closed = collections.deque(number * kept_steps // 30_000 - kept_steps for number in range(at_first))
    size, most = 0, 0
    for step in range(2 * kept_steps):
        size += SHORT_BYTES
        if size >= 1 << 30 or is_due(size, len(closed) + 1):
            size = 0
            closed.append(step)
            while closed[0] < step - kept_steps:
                closed.popleft()
        most = max(most, len(closed))
    assert most <= max(at_first + 1, of_mysql + FILES_MAX)
    assert len(closed) <= max(of_mysql, FILES_MAX)


def test_no_file_is_begun_on_a_disk_that_is_nearly_full(tmp_path, free):
    free.return_value = 1 << 20
    assert not ActiveLog().should_rotate(logs(tmp_path, 1, SHORT_BYTES))


@pytest.mark.parametrize(
    ("state", "facts", "is_late", "rotations"),
    [
        ({}, {}, 0, 1),
        ({}, {}, 1, 0),
        ({"phase": Phase.PROMOTING}, {}, 0, 0),
        ({"engine": Engine.GROUP}, {}, 0, 0),
        ({"members": {}}, {}, 0, 0),
        ({}, {"commits_wait_seconds": 1.0}, 0, 0),
    ],
)
async def test_only_a_calm_candidate_rotates(tmp_path, monkeypatch, state, facts, is_late, rotations):
    context, mysqld = mock.Mock(me="db1"), mock.Mock(files=logs(tmp_path, 1, 840 << 20))
    context.log.state, report = replace(a_state(), **state), a_report("db1", state=a_state())
    mysqld.memory.report = replace(report, mysql=replace(report.mysql, **facts))
    mysqld.last_probe.observation = a_source()
    watch = BinlogRotationWatch(context, mysqld)
    watch._session = mock.Mock()
    watch._session.open().scalar.return_value = is_late
    monkeypatch.setattr(binlog_rotation, "observe", mock.Mock(return_value=a_source()))
    await watch.check()
    assert watch._session.open().execute.call_count == rotations
