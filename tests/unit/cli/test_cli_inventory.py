"""`raftctl inventory` shows what was understood."""

from __future__ import annotations

import json
import os
from pathlib import Path

import pytest
import yaml

from raftctl.inventory.load import load_inventory, parse_inventory, written_settings
from tests.support.program import run_program

INVENTORY = """\
orders:
  vars:
    ansible_ssh_common_args: -F {{ inventory_dir }}/config
    ansible_password: hunter2
    raftctl: {failover: {automatic: false}, hooks: {fence: /fence}, mysql: {port: 3307}}
  hosts:
    db1.example.com: {raftctl_address: 192.0.2.11, raftctl_zone: a, raftctl_priority: 5}
    db2: {ansible_host: 192.0.2.12, ansible_user: dba, ansible_port: 2222, ansible_ssh_private_key_file: /key}
    w1: {raftctl_role: witness}
"""


@pytest.fixture
def path(tmp_path: Path) -> Path:
    (tmp_path / "config").write_text(
        f"Host db1.*\n  HostName 192.0.2.1\n  IdentityFile /keys/%r\n"
        f"Host *\n  User ann\n  ProxyCommand touch {tmp_path}/ran\n"
    )
    (tmp_path / "hosts.yml").write_text(INVENTORY)
    return tmp_path / "hosts.yml"


def test_output_is_utf8_in_any_locale(path: Path) -> None:
    path.write_text(INVENTORY.replace("raftctl_zone: a", "raftctl_zone: Zürich"))
    environment = os.environ | {"LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0"}
    done = run_program("inventory", "-i", str(path), "-o", "json", env=environment, timeout=120)
    assert json.loads(done.stdout)["clusters"][0]["hosts"][0]["zone"] == "Zürich"


def test_json(path: Path) -> None:
    done = run_program("inventory", "-i", str(path), "-o", "json", timeout=120)
    assert done.returncode == 0, done.stderr
    (cluster,) = json.loads(done.stdout)["clusters"]
    assert (cluster["name"], cluster["settings"]["failover"]) == (
        "orders",
        {"automatic": False, "cooldown": "1m", "fast_catch_up": True, "when_slow": "switchover"},
    )
    assert [[host[key] for key in ("name", "address", "role", "zone", "priority")] for host in cluster["hosts"]] == [
        ["db1.example.com", "192.0.2.11", "data", "a", 5],
        ["db2", "192.0.2.12", "data", "", 0],
        ["w1", "w1", "witness", "", 0],
    ]
    assert [[host["ssh"][key] for key in ("host", "port", "user", "key_file")] for host in cluster["hosts"]] == [
        ["192.0.2.1", 22, "ann", "/keys/ann"],
        ["192.0.2.12", 2222, "dba", "/key"],
        ["w1", 22, "ann", None],
    ]
    assert not (path.parent / "ran").exists()


def test_the_table_and_its_warnings(path: Path) -> None:
    done = run_program("inventory", "-i", str(path), timeout=120)
    assert (done.returncode, "dba@192.0.2.12:2222" in done.stdout, "ansible_password" in done.stderr) == (0, True, True)
    assert "hunter2" not in done.stdout + done.stderr


@pytest.mark.parametrize("engine", ["semi-sync", "group"])
def test_the_shown_settings_can_be_written_into_the_inventory(path: Path, engine: str) -> None:
    path.write_text(INVENTORY.replace("raftctl: {", f"raftctl: {{engine: {engine}, "))
    cluster = load_inventory(path).cluster()
    document = yaml.safe_load(INVENTORY)
    document["orders"]["vars"] = {"raftctl": written_settings(cluster)}
    again = parse_inventory(yaml.safe_dump(document).encode()).cluster()
    assert (again.engine, again.settings, again.hooks) == (cluster.engine, cluster.settings, cluster.hooks)
    assert again.members() == cluster.members()
