"""Neither an upgrade nor a new member stops writes because of the replicas' filters."""

from __future__ import annotations

from typing import Any

import pytest

from raftctl.bootstrap.checks.finding import Severity
from raftctl.bootstrap.checks.host_facts import HostFacts
from raftctl.inventory.load import parse_inventory
from raftctl.migrations.ignored_filters import check_filters
from raftctl.mysql.requirements.row import Others
from raftctl.mysql.requirements.table import violations
from tests.support.builders.planner_builders import a_state
from tests.support.builders.requirement_cases import a_server
from tests.support.builders.settings import some_settings

CLUSTER = parse_inventory(b"""
orders:
  vars: {raftctl: }
  hosts:
    db1: {ansible_host: 192.0.2.1}
    db2: {ansible_host: 192.0.2.2}
    db3: {ansible_host: 192.0.2.3}
""").cluster()
FILTER = {"replication_filters": (("replicate_ignore_db", "app"),)}
LOSSY = {"replica_type_conversions": "ALL_LOSSY,ALL_NON_LOSSY"}
SKIPPING = {"replica_skip_errors": "1062"}


@pytest.mark.parametrize(
    ("changes", "numbers", "policy", "severities"),
    [
        (FILTER, (2, 3), "strict", [Severity.FAIL]),
        (LOSSY, (2, 3), "strict", [Severity.FAIL]),
        (SKIPPING, (1, 2, 3), "strict", [Severity.FAIL]),
        (FILTER, (2, 3), "available", [Severity.WARN]),
        (FILTER, (3,), "strict", [Severity.WARN]),
        (FILTER, (1, 2, 3), "strict", []),
        (FILTER, (1,), "strict", []),
    ],
)
def test_an_upgrade_is_refused_if_writes_would_stop(
    changes: dict[str, Any], numbers: tuple[int, ...], policy: str, severities: list[Severity]
) -> None:
    servers = [a_server(number, **(changes if number in numbers else {})) for number in (1, 2, 3)]
    facts = {server.name: HostFacts(name=server.name, mysql=server.facts) for server in servers}
    found = check_filters(CLUSTER, facts, a_state(settings=some_settings(durability_policy=policy)))
    assert [finding.severity for finding in found] == severities


def test_a_new_data_member_needs_the_common_filter() -> None:
    def rows(*members: dict[str, Any], **own: Any) -> list[str]:
        others = Others([a_server(number, is_set_up=True, **one) for number, one in enumerate(members, 1)])
        return [found.requirement.name for found in violations(a_server(4, **own), others)]

    assert rows(FILTER, FILTER) == ["own-filters"]
    assert rows(FILTER, FILTER, **FILTER) == ["common-filters"]
    assert rows(FILTER, {}) == rows(FILTER) == []
