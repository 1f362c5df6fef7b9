"""Rule R15: the copy of a data directory, and its removal."""

from __future__ import annotations

import asyncio
import itertools
import os
import time
from types import SimpleNamespace

import pytest

from raftctl.controller import kept_files
from raftctl.controller.coordination.cluster_clock import ClusterClock
from raftctl.controller.kept_files import COVERED, REQUEST, KeptCopy, Request
from raftctl.controller.watchers.data.kept_data import KeptDataWatch
from raftctl.mysql import erasing
from raftctl.mysql.observe.files import ServerFiles
from tests.support.builders.planner_builders import gtids


def copy_of(tmp_path, *outside):
    state, data = tmp_path / "state", tmp_path / "data"
    state.mkdir()
    (data / "app").mkdir(parents=True, exist_ok=True)
    (data / "app" / "t.ibd").write_text("rows")
    files = ServerFiles(str(data), str(data / "binlog.index"), str(data / "ibdata1"), os.geteuid())
    target = state / "kept" / "1-data"
    request = Request(
        KeptCopy(str(target), 4, "a test"), tuple(kept_files.names_in(files)), tuple(map(str, outside)), ""
    )
    REQUEST.save(state, request)
    kept_files.carry_out(state, files, request, is_cancelled=lambda: False)
    return state, target


def test_a_copy_has_the_files_from_other_disks_too(tmp_path):
    undo = tmp_path / "-other disk" / "undo_001"
    undo.parent.mkdir()
    undo.write_text("undo")
    state, target = copy_of(tmp_path, undo)
    assert (target / "app" / "t.ibd").read_text() == "rows"
    assert (target / kept_files.ELSEWHERE / undo.relative_to("/")).read_text() == "undo"
    assert ([one.path for one in kept_files.recorded(state)], (state / REQUEST.name).exists()) == ([str(target)], False)


def test_a_copy_that_fails_leaves_nothing_and_allows_no_clone(tmp_path):
    (tmp_path / "gone.ibd").symlink_to("nowhere")
    state, target = copy_of(tmp_path, tmp_path / "gone.ibd")
    assert "gone.ibd" in REQUEST.load(state).error
    assert (target.exists(), (state / COVERED.name).exists(), kept_files.recorded(state)) == (False, False, [])


def test_removing_a_copy_follows_no_link(tmp_path):
    (tmp_path / "precious" / "1-data").mkdir(parents=True)
    (tmp_path / kept_files.IN_DATADIR).symlink_to(tmp_path / "precious")
    with pytest.raises(NotADirectoryError):
        erasing.delete_copy(tmp_path / kept_files.IN_DATADIR / "1-data", erasing.clear(erasing.NOTHING))
    assert (tmp_path / "precious" / "1-data").exists()


def a_keeper(directory, wall):
    history, log = SimpleNamespace(add=lambda *_: None), SimpleNamespace(wall=wall)
    return KeptDataWatch(SimpleNamespace(directory=directory, history=history, log=log, clock=time.monotonic), None)


@pytest.mark.parametrize(("copied", "is_covered"), [("", False), ("A:1-5,B:1", False), ("A:1-5,B:1-2", True)])
def test_an_errant_transaction_that_no_copy_has_proves_a_write_even_after_it_is_mended(tmp_path, copied, is_covered):
    keeper, errant = a_keeper(tmp_path, ClusterClock()), SimpleNamespace(known=gtids("B:1-2"))
    COVERED.save(tmp_path, kept_files.Covered(executed=str(gtids(copied))))
    assert (keeper.covered(errant.known) is not None) == is_covered
    seen = SimpleNamespace(super_read_only=True, offline_mode=False, gtid_executed=gtids("A:1-9,B:1-2"))
    keeper._mysqld = SimpleNamespace(last_probe=SimpleNamespace(observation=seen, session=0), watcher=lambda _: errant)
    keeper.decided()
    assert (keeper.covered(gtids("")) is not None) == is_covered
    assert a_keeper(tmp_path, ClusterClock()).was_written() != is_covered


def test_neither_a_clone_nor_a_copy_from_before_the_controllers_start_covers_unlogged_rows(tmp_path):
    COVERED.save(tmp_path, kept_files.Covered())
    keeper = a_keeper(tmp_path, ClusterClock())
    assert keeper.covered(gtids("")) is None
    COVERED.save(tmp_path, kept_files.Covered())
    (tmp_path / kept_files.WRITTEN).touch()
    keeper.cloned()
    assert (keeper.covered(gtids("")), keeper.was_written()) == (None, False)


@pytest.mark.parametrize(
    ("executed", "copied", "stays"), [("C:1-8", "", True), ("C:1-9", "", False), ("C:1-9", "C:1-9", True)]
)
async def test_a_sources_backlog_is_kept_until_it_is_applied(tmp_path, executed, copied, stays):
    (path := tmp_path / "kept" / "backlog").mkdir(parents=True)
    kept_files.record(tmp_path, KeptCopy(str(path), 1, "a test", backlog=str(gtids("C:5-9"))))
    keeper, seen = a_keeper(tmp_path, ClusterClock()), SimpleNamespace(gtid_executed=gtids(executed))
    keeper._mysqld = SimpleNamespace(last_probe=SimpleNamespace(observation=seen), confirmed=True)
    keeper._context.log.state = SimpleNamespace(copied_gtids=gtids(copied))
    await keeper.check()
    assert (path.exists(), keeper.backlog) == (stays, gtids("C:5-9" if stays else ""))


@pytest.mark.parametrize(
    ("older_until", "newer_until", "newer", "stays"),
    [
        (0, 0, "C:5-12", False),
        (0, 0, "C:5-9", False),
        (1 << 33, 0, "C:5-12", False),
        (1 << 33, 1 << 34, "C:5-12", False),
        (0, 1 << 34, "C:5-12", True),
        (0, 0, "C:6-12", True),
    ],
)
async def test_a_backlogs_copy_gives_way_to_a_later_one_that_stays_as_long(
    tmp_path, older_until, newer_until, newer, stays
):
    for name, until, backlog in (("1", older_until, "C:5-9"), ("2", newer_until, newer)):
        (path := tmp_path / "kept" / name).mkdir(parents=True)
        kept_files.record(tmp_path, KeptCopy(str(path), 1, name, until, is_needed=True, backlog=str(gtids(backlog))))
    keeper = a_keeper(tmp_path, ClusterClock())
    keeper._mysqld = SimpleNamespace(last_probe=SimpleNamespace(observation=None))
    await keeper.check()
    assert [one.why for one in keeper.kept] == ["1"] * stays + ["2"]


async def test_a_backlogs_copy_outlasts_a_full_disk_although_the_source_has_answered(tmp_path, monkeypatch):
    (log := tmp_path / "relay.1").touch()
    keeper, logs = a_keeper(tmp_path, ClusterClock()), SimpleNamespace(listed_files=lambda: [log], owner=os.geteuid())
    keeper._mysqld = SimpleNamespace(last_probe=SimpleNamespace(observation=None))
    keeper.keep_backlog(logs, "old", gtids("C:5-9"), "a test", is_precaution=True)
    monkeypatch.setattr(kept_files, "is_crowded", lambda *_: True)
    await keeper.check()
    keeper.clone_needs_room(False)
    assert kept_files.backlog_in(tmp_path) == gtids("C:5-9")


async def test_no_copy_expires_before_the_clock_was_compared(tmp_path, monkeypatch):
    monkeypatch.setattr(kept_files, "is_crowded", lambda *_: False)
    (path := tmp_path / "kept" / "old").mkdir(parents=True)
    kept_files.record(tmp_path, KeptCopy(str(path), 1, "old", 1))
    await a_keeper(tmp_path, ClusterClock("db1", lambda: ("db1", "db2"))).check()
    assert path.exists()


@pytest.mark.parametrize(("is_crowded", "left"), [(False, ["needed", "only", "recent"]), (True, ["needed", "only"])])
async def test_only_a_precaution_gives_way_to_time_or_a_full_disk(tmp_path, monkeypatch, is_crowded, left):
    monkeypatch.setattr(kept_files, "is_crowded", lambda *_: is_crowded)
    soon = int(time.time()) + 3600
    for name, until in {"old": 1, "needed, but old": 1, "needed": soon, "only": 0, "recent": soon}.items():
        (tmp_path / "kept" / name).mkdir(parents=True)
        kept_files.record(tmp_path, KeptCopy(str(tmp_path / "kept" / name), 1, name, until, is_needed="needed" in name))
    keeper = a_keeper(tmp_path, ClusterClock())
    running = asyncio.create_task(keeper.run())
    async with asyncio.timeout(30):
        while not keeper.kept:  # noqa: ASYNC110
            await asyncio.sleep(0.01)
    running.cancel()
    assert [one.why for one in keeper.kept] == left
    assert sorted(path.name for path in (tmp_path / "kept").iterdir() if path.is_dir()) == left


@pytest.mark.parametrize("grows", [True, False])
def test_a_slow_copy_goes_on_while_it_grows(tmp_path, monkeypatch, grows):
    sizes = itertools.count(1, int(grows))
    monkeypatch.setattr(kept_files, "STALL_SECONDS", 0.2)
    monkeypatch.setattr(kept_files, "_COPY", ("sh", "-c", 'sleep 1.5; exec cp -R "$@"', "sh"))
    monkeypatch.setattr(kept_files, "size_of", lambda _: next(sizes))
    _, target = copy_of(tmp_path)
    assert (target / "app" / "t.ibd").exists() == grows
