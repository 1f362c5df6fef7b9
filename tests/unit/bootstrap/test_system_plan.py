"""The plan for a host with systemd, also after an interrupted bootstrap."""

from __future__ import annotations

from pathlib import Path

import msgspec
import pytest

from raftctl.bootstrap.install import runtime, units
from raftctl.bootstrap.install.system import Platform, SystemPlan, plan_system
from raftctl.hosts.base import Host
from raftctl.hosts.local import LocalHost
from raftctl.hosts.services import CONTROLLER_UNIT, UNIT_DIRECTORY, WATCHDOG_UNIT
from raftctl.inventory.load import parse_inventory
from raftctl.inventory.model import InventoryHost
from raftctl.member_files.layout import HostLayout

INVENTORY = b"orders: {vars: {raftctl: {}}, hosts: {db1: {ansible_host: 192.0.2.1}}}"


@pytest.fixture
def host() -> InventoryHost:
    return parse_inventory(INVENTORY).cluster().host("db1")


class Disk(LocalHost):
    """A host whose files are in the directory `root`."""

    def __init__(self, root: Path) -> None:
        super().__init__("db1")
        self._root = root

    def read_file(self, path: str) -> bytes | None:
        return super().read_file(f"{self._root}{path}")

    def write_file(self, path: str, data: bytes, *, mode: int) -> None:
        super().make_dir(f"{self._root}{Path(path).parent}", mode=0o755)
        super().write_file(f"{self._root}{path}", data, mode=mode)


@pytest.fixture
def disk(tmp_path: Path) -> Disk:
    return Disk(tmp_path)


def platform(**changes: object) -> Platform:
    found = Platform(python=(3, 15), machine="x86_64", release="", mysqld_unit="loaded", option_directory="/etc/my.d")
    return msgspec.structs.replace(found, **changes)


def plan(host: InventoryHost, disk: Host, found: Platform) -> SystemPlan:
    return plan_system(host, disk, found)


def finished(found: Platform) -> Platform:
    release = runtime.release(found.target)
    return msgspec.structs.replace(found, release=release, enabled=(CONTROLLER_UNIT, WATCHDOG_UNIT))


def write(disk: Disk, wanted: SystemPlan) -> None:
    for file in wanted.files:
        disk.write_file(file.path, file.data, mode=file.mode)


def test_a_new_host_needs_everything(host: InventoryHost, disk: Disk) -> None:
    fresh = plan(host, disk, platform())
    assert fresh.target == platform().target
    assert len(fresh.files) == 4
    assert (fresh.reload, fresh.enable) == (True, (CONTROLLER_UNIT, WATCHDOG_UNIT))


def test_mysqld_starts_again_after_a_clone_and_after_a_failed_start(host: InventoryHost) -> None:
    """Also with a unit that somebody else wrote. Oracle's one has RestartPreventExitStatus=1."""
    drop_in = units.mysqld_drop_in(HostLayout(host.directory), "raftctl").splitlines()
    assert {"Environment=MYSQLD_PARENT_PID=1", "Restart=on-failure", "RestartPreventExitStatus="} <= {*drop_in}


def test_a_complete_host_needs_nothing(host: InventoryHost, disk: Disk) -> None:
    write(disk, plan(host, disk, platform()))
    again = plan(host, disk, finished(platform()))
    assert again == SystemPlan()
    assert again.changes == []


def test_written_units_are_reloaded_and_enabled(host: InventoryHost, disk: Disk) -> None:
    write(disk, plan(host, disk, platform()))
    found = msgspec.structs.replace(finished(platform()), enabled=(CONTROLLER_UNIT,), outdated=("mysql.service",))
    again = plan(host, disk, found)
    assert (again.files, again.reload, again.enable) == ((), True, (WATCHDOG_UNIT,))
    assert again.changes == ["systemd units reloaded", "enabled at boot: raftctl-watchdog.service"]
    assert not again.replaces_controller


def test_a_changed_unit_means_that_the_running_controller_is_outdated(host: InventoryHost, disk: Disk) -> None:
    write(disk, plan(host, disk, platform()))
    disk.write_file(f"{UNIT_DIRECTORY}/{CONTROLLER_UNIT}", b"[Service]\n", mode=0o644)
    assert plan(host, disk, finished(platform())).replaces_controller
