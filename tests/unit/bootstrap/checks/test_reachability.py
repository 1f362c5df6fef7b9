"""A host that cannot run the check is a finding like any other."""

from __future__ import annotations

from unittest.mock import Mock

from raftctl.bootstrap.checks import reachability
from raftctl.bootstrap.checks.finding import Severity
from raftctl.errors import HostError
from raftctl.inventory.load import parse_inventory


def test_the_error_of_a_host_is_its_finding(monkeypatch):
    cluster = parse_inventory(b"orders: {vars: {raftctl: {}, ansible_connection: local}, hosts: db1}").cluster()
    monkeypatch.setattr(reachability, "run_python", Mock(side_effect=HostError("db1: cause")))
    (found,) = reachability.check_reachability(cluster, {})
    assert (found.host, found.severity, found.what) == ("db1", Severity.FAIL, "cause")
