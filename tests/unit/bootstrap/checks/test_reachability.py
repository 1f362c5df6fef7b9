"""What `doctor` and `member add` find out about the network between the hosts."""

from __future__ import annotations

import socket
from pathlib import Path
from unittest.mock import Mock

import pytest

from raftctl.bootstrap.checks import reachability
from raftctl.bootstrap.checks.finding import Severity
from raftctl.bootstrap.checks.host_facts import HostFacts
from raftctl.errors import HostError
from raftctl.inventory.load import parse_inventory
from raftctl.member_files.addresses import FILE, ProvenAddresses
from raftctl.member_files.layout import HostLayout


def test_the_error_of_a_host_is_its_finding(monkeypatch):
    cluster = parse_inventory(b"orders: {vars: {raftctl: {}, ansible_connection: local}, hosts: db1}").cluster()
    monkeypatch.setattr(reachability, "run_python", Mock(side_effect=HostError("db1: cause")))
    (found,) = reachability.check_reachability(cluster, {})
    assert (found.host, found.severity, found.what) == ("db1", Severity.FAIL, "cause")


@pytest.mark.parametrize(
    ("stored", "expected"),
    [
        (ProvenAddresses({"localhost": "127.0.0.1"}), [Severity.PASS]),
        (ProvenAddresses({"localhost": "127.0.0.9"}), [Severity.FAIL]),
        (ProvenAddresses({"localhost": "127.0.0.1"}, of_mysqld={"localhost": "127.0.0.9"}), [Severity.FAIL]),
        (ProvenAddresses(), []),
    ],
)
def test_doctor_calls_the_address_that_replication_uses_and_not_the_name(tmp_path, stored, expected):
    with socket.create_server(("127.0.0.1", 0)) as mysqld:
        db1 = f"{{ansible_host: 127.0.0.2, raftctl_dir: {tmp_path}/db1, raftctl_mysql_socket: /none}}"
        db2 = f"{{ansible_host: localhost, raftctl_dir: {tmp_path}/db2, raftctl_mysql_port: {mysqld.getsockname()[1]}}}"
        text = f"orders: {{vars: {{raftctl: {{}}, ansible_connection: local}}, hosts: {{db1: {db1}, db2: {db2}}}}}"
        cluster = parse_inventory(text.encode()).cluster()
        (state := Path(HostLayout(f"{tmp_path}/db1").state)).mkdir(parents=True)
        FILE.save(state, stored)
        facts = {name: HostFacts(name=name, state=Mock(), config=Mock()) for name in ("db1", "db2")}
        found = reachability.check_replication_addresses(cluster, facts)
    assert [(one.host, one.severity) for one in found] == [("db1", severity) for severity in expected]


@pytest.mark.parametrize(("ipv6_names", "is_refused"), [((), False), (("db2",), True), (("db1", "db2"), False)])
def test_a_host_with_only_ipv6_cannot_join_controllers_that_listen_on_ipv4(ipv6_names, is_refused):
    cluster = parse_inventory(b"orders: {vars: {raftctl: {}}, hosts: {db1: {}, db2: {}}}").cluster()
    found = reachability.check_family_of_newcomer(cluster, HostFacts(name="db2", ipv6_names=ipv6_names))
    assert [one.severity for one in found] == [Severity.FAIL] * is_refused
