"""Inventories that only Ansible can read: INI, group_vars, host_vars and Ansible Vault."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from raftctl.errors import UsageError
from raftctl.inventory.load import load_inventory

INI = """\
[orders]
db[1:2] ansible_user=dba ansible_become=no
db3 raftctl_role=witness

[east:children]
orders

[east:vars]
ansible_port=2222
"""


@pytest.fixture
def directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """An inventory as many teams have it, and the PATH of an operator with Ansible."""
    monkeypatch.setenv("PATH", f"{Path(sys.executable).parent}:{os.environ['PATH']}")
    (tmp_path / "group_vars").mkdir()
    (tmp_path / "host_vars").mkdir()
    (tmp_path / "hosts.ini").write_text(INI)
    (tmp_path / "group_vars" / "orders.yml").write_text("raftctl: {durability_policy: available}\n")
    (tmp_path / "host_vars" / "db2.yml").write_text("ansible_host: 192.0.2.12\nraftctl_priority: 5\n")
    return tmp_path


def encrypt(path: Path, password: Path) -> None:
    command = ["ansible-vault", "encrypt", "--vault-password-file", str(password), str(path)]
    subprocess.run(command, check=True, capture_output=True, timeout=60)


def test_variables_come_from_all_of_ansibles_files(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    password = directory / "password"
    password.write_text("opens the vault")
    encrypt(directory / "host_vars" / "db2.yml", password)
    with pytest.raises(UsageError, match="no vault secrets found") as refused:
        load_inventory(directory / "hosts.ini")
    assert "ANSIBLE_VAULT_PASSWORD_FILE" in refused.value.hint

    monkeypatch.setenv("ANSIBLE_VAULT_PASSWORD_FILE", str(password))
    cluster = load_inventory(directory / "hosts.ini").cluster("orders")
    db1, db2, db3 = cluster.hosts
    assert cluster.settings.durability_policy == "available"
    assert (db1.ssh.host, db1.ssh.user, db1.ssh.port, db1.ssh.become) == ("db1", "dba", 2222, False)
    assert (db2.ssh.host, db2.priority) == ("192.0.2.12", 5)
    assert not db3.has_mysql


def test_errors_have_the_same_paths_as_in_a_yaml_file(directory: Path) -> None:
    """Here the YAML file has group_vars beside it, so Ansible reads it."""
    path = directory / "inventory.yaml"
    path.write_text("orders: {hosts: {db1: {raftctl_role: master}, db2: }}")
    with pytest.raises(UsageError, match=r"^orders -> db1 -> raftctl_role: must be data, witness or async"):
        load_inventory(path)
    path.write_text("orders: {hosts: [db1]}")
    with pytest.raises(UsageError, match=r"Ansible cannot read /.+: .*'yaml' plugin: Invalid .hosts. entry"):
        load_inventory(path)


def test_without_ansible_such_an_inventory_is_refused(directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """To ignore group_vars would change settings without a word."""
    monkeypatch.setenv("PATH", "/nowhere")
    with pytest.raises(UsageError, match="only Ansible can read this inventory") as refused:
        load_inventory(directory / "hosts.ini")
    assert "install ansible-core" in refused.value.hint
