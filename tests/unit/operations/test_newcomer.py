"""A host that was a member before, and is added again."""

from __future__ import annotations

import stat
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftctl.bootstrap import set_up
from raftctl.controller import kept_files
from raftctl.controller.mysqld_unit.pre_start_protocol import SAVED
from raftctl.hosts.local import LocalHost
from raftctl.hosts.services import Unit
from raftctl.member_files import clone_mark
from raftctl.member_files.layout import HostLayout


def replace_services(monkeypatch: pytest.MonkeyPatch) -> list[Unit]:
    """Give the host services that do not run. Return the units that are unmasked later."""
    unmasked: list[Unit] = []
    services = SimpleNamespace(stop=lambda *_, **__: None, unmask=lambda unit, **_: unmasked.append(unit))
    monkeypatch.setattr(set_up, "services_of", lambda _: services)
    monkeypatch.setattr(set_up, "stop_jobs", lambda _: None)
    return unmasked


def test_only_what_describes_mysqlds_data_is_kept(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """If its last CLONE did not finish, the new member must be rebuilt: its data are incomplete."""
    state = Path(HostLayout(str(tmp_path)).state)
    (state / SAVED).mkdir(parents=True)
    copy = kept_files.KeptCopy(str(state / kept_files.DIRECTORY / "data"), 1, "it has rows that the primary lacks")
    Path(copy.path, "shop").mkdir(parents=True)
    kept_files.record(state, copy)
    (state / "raft").mkdir()
    (state / "lease").touch()
    clone_mark.save(state, clone_mark.CloneMark("db1"))
    monkeypatch.setattr(set_up, "reach", lambda _: LocalHost("db4"))
    unmasked = replace_services(monkeypatch)
    set_up.remove_old_controller(SimpleNamespace(directory=str(tmp_path), has_mysql=True))
    assert unmasked == [Unit.CONTROLLER], "an interrupted `force-members` may have masked it"
    assert sorted(path.name for path in state.iterdir()) == sorted([SAVED, kept_files.DIRECTORY, clone_mark.FILE])
    assert (kept_files.recorded(state), Path(copy.path, "shop").is_dir()) == ([copy], True)
    assert clone_mark.load(state) == clone_mark.CloneMark(donor="", is_cleared=False)


def test_others_cannot_read_the_directory_of_a_new_host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(set_up, "reach", lambda _: LocalHost("db4"))
    replace_services(monkeypatch)
    host = SimpleNamespace(directory=str(tmp_path / "raftctl"), has_mysql=True)
    set_up.remove_old_controller(host)
    assert stat.S_IMODE((tmp_path / "raftctl").stat().st_mode) == 0o700


def test_an_undo_stops_a_unit_between_two_processes_before_its_files_go(tmp_path, monkeypatch):
    config, stops = Path(HostLayout(str(tmp_path)).config), []
    config.touch()
    monkeypatch.setattr(set_up, "reach", lambda _: LocalHost("db4"))
    monkeypatch.setattr(set_up.system, "remove", lambda *_: None)
    unmasked = replace_services(monkeypatch)
    set_up.services_of(None).stop = lambda unit, **_: stops.append((unit, config.exists()))
    set_up.uninstall(SimpleNamespace(host=SimpleNamespace(directory=str(tmp_path), has_mysql=True), system=None))
    assert stops[1:3] == [(Unit.WATCHDOG, True), (Unit.CONTROLLER, True)]
    assert (config.exists(), unmasked) == (False, [])
