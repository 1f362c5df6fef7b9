"""The commands on a member's host: without an inventory, by the controller's configuration and certificate."""

from __future__ import annotations

import contextlib
import json
import os
from pathlib import Path

import pytest
import yaml

from raftctl.cli.options import Options
from raftctl.client import lookup
from raftctl.errors import UsageError
from raftctl.member_files import config as controller
from raftctl.web.board import Board
from tests.support.builders.fake_controllers import FakeCluster
from tests.support.builders.member_facts import healthy
from tests.support.waiting import wait_until


@pytest.fixture
def configuration(orders: FakeCluster) -> Path:
    """Return the controller's configuration on db2, whose files `orders` has written for the fake controller."""
    orders.serve(healthy())
    hosts = yaml.safe_load(orders.inventory.read_text())["all"]["children"]["orders"]["hosts"]
    own = orders.directory / "db2"
    peers = {
        name: {
            "name": name,
            "role": "data",
            "raft": f"127.0.0.1:{host['raftctl_raft_port']}",
            "api": f"127.0.0.1:{host['raftctl_api_port']}",
            "mysql": f"127.0.0.1:{host['raftctl_mysql_port']}",
        }
        for name, host in hosts.items()
    }
    path = own / "controller.yaml"
    path.write_text(
        yaml.safe_dump(
            {
                "cluster": "orders",
                "cluster_id": "1",
                "node": "db2",
                "directory": str(own / "state"),
                "raft": {"listen": peers["db2"]["raft"]},
                "api": {"listen": peers["db2"]["api"]}
                | {
                    name: str(own / file)
                    for name, file in [("ca", "ca.crt"), ("cert", "node.crt"), ("key", "node.key")]
                },
                "peers": peers,
                "services": {"kind": "systemd"},
            }
        )
    )
    controller.load(path)
    return path


def test_reading_needs_nothing_else(configuration, raftctl):
    found = json.loads(raftctl("-i", str(configuration), "status", "-o", "json").stdout)
    assert (found["cluster"], found["health"]) == ("orders", "ok")
    assert {member["via"] for member in found["members"]} == {"api"}
    assert raftctl("-i", str(configuration), "check").returncode == 0


def test_the_web_page_needs_nothing_else(configuration):
    with contextlib.closing(Board(Options(inventory=configuration, timeout=30))) as board:
        shown = wait_until(lambda: board.page("", "").shown, what="the page has a status")
    assert (shown.health, shown.flags) == ("ok", "")


@pytest.mark.parametrize(
    "command", [["switchover", "--yes"], ["pause"], ["config", "set", "durability=all"], ["bootstrap"], ["doctor"]]
)
def test_a_change_says_where_the_administrators_certificate_is(orders, configuration, raftctl, command):
    done = raftctl("-i", str(configuration), *command)
    assert done.returncode == 2
    assert "the administrator's certificate" in done.stderr
    assert "hint: run it on the machine where you ran `raftctl bootstrap`" in done.stderr
    assert orders.posts() == []


@pytest.fixture
def here(configuration, tmp_path, monkeypatch):
    """The current directory on db2. Only the controller's unit says where its configuration is."""
    unit = tmp_path / "raftctl-controller.service"
    unit.write_text(f"[Service]\nExecStart=/opt/raftctl/raftctl controller run --config {configuration}\n")
    monkeypatch.setattr(lookup, "UNIT", unit)
    monkeypatch.delenv("RAFTCTL_INVENTORY", raising=False)
    monkeypatch.setenv("HOME", str(tmp_path))
    directory = tmp_path / "here"
    directory.mkdir(mode=0o755)
    monkeypatch.chdir(directory)
    return directory


def test_the_unit_says_where_the_configuration_is(here):
    assert lookup.known_cluster(Options()).name == "orders"


@pytest.mark.parametrize("how", ["his directory", "his file", "a directory for all", "a file for all"])
def test_root_ignores_an_inventory_that_another_user_can_change(here, monkeypatch, capsys, how):
    """It could name a ProxyCommand, which would run as root."""
    inventory = here / "inventory.yaml"
    inventory.write_text("all: {children: {billing: {vars: {raftctl: {}}, hosts: {db1: {}, db2: {}, db3: {}}}}}")
    inventory.chmod(0o644)
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setenv("SUDO_UID", str(os.getuid()))
    monkeypatch.setenv("SUDO_GID", str(os.getgid()))
    assert lookup.known_cluster(Options()).name == "billing"
    assert capsys.readouterr().err == ""
    changed = here if "directory" in how else inventory
    if "for all" in how:
        changed.chmod(0o777)
    elif os.getuid() == 0:
        os.chown(changed, 12345, 12345)
    else:
        monkeypatch.delenv("SUDO_UID")
    usual = here.parent / ".config/raftctl/inventory.yaml"
    usual.parent.mkdir(parents=True)
    usual.write_text(inventory.read_text().replace("billing", "stock"))
    assert lookup.known_cluster(Options()).name == "orders"
    assert "-i inventory.yaml" in capsys.readouterr().err
    assert lookup.known_cluster(Options(inventory=Path("inventory.yaml"))).name == "billing"
    monkeypatch.setattr(lookup, "UNIT", here / "none")  # as on the operator's machine
    with pytest.raises(UsageError, match="another user could have changed it"):  # not stock, which nobody asked for
        lookup.known_cluster(Options())
