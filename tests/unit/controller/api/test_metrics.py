"""`GET /metrics`: dashboards and alerts depend on these names, on every member."""

from __future__ import annotations

import dataclasses
import math

import pytest
from prometheus_client.parser import text_string_to_metric_families

from raftctl.controller.api.metrics import Sample, render
from raftctl.reports.facts import VipReport
from raftctl.reports.group_view import GroupMember, GroupState, GroupView

NAMES = {
    "raftctl_current_term",
    "raftctl_state",
    "raftctl_leader",
    "raftctl_election_count",
    "raftctl_log_index",
    "raftctl_active_nodes",
    "raftctl_primary",
    "raftctl_replicas",
    "raftctl_semi_sync_enabled",
    "raftctl_replication_lag_seconds",
}
STATES = (GroupState.ONLINE, GroupState.ONLINE, GroupState.UNREACHABLE)
REPLICA = Sample(
    term=3,
    role="follower",
    leader="db1",
    elections=2,
    log_index=40,
    controllers=3,
    epoch=1,
    primary="db1",
    replicas=2,
    semi_sync=True,
    lag_seconds=1.5,
)


def samples(sample: Sample) -> dict[str, float]:
    families = text_string_to_metric_families(render(sample).decode())
    return {found.name: found.value for family in families for found in family.samples}


@pytest.mark.parametrize(
    "sample",
    [
        REPLICA,
        dataclasses.replace(REPLICA, role="leader", writable=True, lag_seconds=0.0),
        dataclasses.replace(REPLICA, leader="", primary="", semi_sync=False, lag_seconds=None),
    ],
    ids=["replica", "primary", "witness without a leader"],
)
def test_every_member_has_every_metric(sample: Sample) -> None:
    assert set(samples(sample)) >= NAMES


def test_the_vip_has_metrics_only_if_there_is_one() -> None:
    found = samples(dataclasses.replace(REPLICA, vip=VipReport("192.0.2.50/24", problem="no interface")))
    assert (found["raftctl_vip_held"], found["raftctl_vip_ready"]) == (0, 0)
    assert samples(dataclasses.replace(REPLICA, vip=VipReport("192.0.2.50/24", True)))["raftctl_vip_held"] == 1
    assert "raftctl_vip_held" not in samples(REPLICA)


def test_values() -> None:
    found = samples(REPLICA)
    assert (found["raftctl_election_count"], found["raftctl_replication_lag_seconds"]) == (2, 1.5)
    assert (found["raftctl_semi_sync_enabled"], found["raftctl_writable"]) == (1, 0)


def test_a_member_of_a_mysql_group() -> None:
    members = tuple(GroupMember(f"u{i}", f"db{i}:3306", state, is_primary=i == 1) for i, state in enumerate(STATES, 1))
    group = GroupView("u2", members=members, certifier_queue=3, applier_queue=4, conflicts=5)
    found = samples(dataclasses.replace(REPLICA, group=group))
    assert {name: value for name, value in found.items() if name.startswith("raftctl_group_")} == {
        "raftctl_group_state": 1,
        "raftctl_group_members": 3,
        "raftctl_group_reachable_members": 2,
        "raftctl_group_certifier_queue": 3,
        "raftctl_group_applier_queue": 4,
        "raftctl_group_conflicts": 5,
    }


def test_an_unknown_lag_is_not_zero() -> None:
    assert math.isnan(samples(dataclasses.replace(REPLICA, lag_seconds=None))["raftctl_replication_lag_seconds"])
