"""The facts about a host whose files cannot all be read."""

from __future__ import annotations

from pathlib import Path

from raftctl.bootstrap.checks.host_facts import gather_facts
from raftctl.inventory.load import parse_inventory
from raftctl.member_files.config import Secrets, dump
from raftctl.secret import Secret
from tests.support.builders.bootstrap_builders import configuration


def test_an_unreadable_certificate_is_an_error_and_does_not_count_as_missing(tmp_path: Path) -> None:
    """Otherwise bootstrap would replace it."""
    (tmp_path / "controller.yaml").write_bytes(dump(configuration()))
    (tmp_path / "tls" / "node.crt").mkdir(parents=True)
    cluster = parse_inventory(
        f"""
orders:
  vars: {{raftctl: , ansible_connection: local, ansible_host: 127.0.0.1}}
  hosts: {{db1: {{raftctl_dir: {tmp_path}, raftctl_services: {tmp_path}/s, raftctl_mysql_socket: {tmp_path}/m}}}}
""".encode()
    ).cluster()
    found = gather_facts(cluster, cluster.host("db1"), Secrets(cluster_id="abc", mysql_key=Secret("k")), Secret(""))
    assert found.config is None
    assert found.config_error == f"cannot read {tmp_path}/tls/node.crt: Is a directory"
