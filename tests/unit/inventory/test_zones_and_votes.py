"""Zones and votes in the inventory: any layout loads, but a new cluster needs one that suits its settings."""

from __future__ import annotations

import json

import pytest

from raftctl.errors import UsageError
from raftctl.inventory.load import parse_inventory
from raftctl.inventory.relations import require_layout

WITNESS = {"raftctl_role": "witness", "raftctl_zone": "c"}
READER = {"raftctl_role": "async", "raftctl_vote": False}
ZONE = {"durability": "zone"}


def cluster(zones, settings, **others):
    hosts = {f"db{number}": {"raftctl_zone": zone} for number, zone in enumerate(zones)} | others
    return parse_inventory(json.dumps({"orders": {"vars": {"raftctl": settings}, "hosts": hosts}}).encode()).cluster()


@pytest.mark.parametrize(
    ("zones", "settings", "others", "policy"),
    [
        ("abc", ZONE, {"r1": READER}, "strict"),
        ("aabb", ZONE, {"w1": WITNESS}, "strict"),
        ("aabb", ZONE | {"durability_policy": "available"}, {"w1": WITNESS}, "available"),
        ("aabb", {}, {"w1": WITNESS, "w2": WITNESS | {"raftctl_vote": False}}, "strict"),
    ],
)
def test_usual_layouts_and_their_policy(zones, settings, others, policy):
    require_layout(found := cluster(zones, settings, **others))
    assert found.settings.durability_policy == policy


@pytest.mark.parametrize(
    ("zones", "settings", "where"),
    [("aab", ZONE, "durability"), ("abc", {"failover": {"prefer_zone": "d"}}, "prefer_zone"), ("ab", {}, "2 voters")],
)
def test_only_a_new_cluster_is_refused(zones, settings, where):
    found = cluster(zones, settings, r1=READER | {"raftctl_zone": "d"})
    with pytest.raises(UsageError, match=where):
        require_layout(found)


def test_a_data_member_votes():
    with pytest.raises(UsageError, match="db9 -> raftctl_vote"):
        cluster("abc", {}, db9={"raftctl_vote": False})
