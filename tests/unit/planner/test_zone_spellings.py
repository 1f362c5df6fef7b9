"""One place under two names must not count as two zones. A cluster that has such names goes on working."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.cluster.request_bodies import AddRequest, SetRequest
from raftctl.cluster.settings.zones import why_ambiguous
from raftctl.errors import UsageError
from raftctl.inventory.load import parse_inventory
from raftctl.inventory.relations import require_layout
from raftctl.planner.refusal import Reason
from raftctl.planner.requests import plan_request
from raftctl.planner.settings.zone_settings import refuse_zones
from tests.support.builders.planner_builders import a_member, a_state, a_view


def in_zones(*zones):
    state = a_state()
    members = {one.name: replace(one, zone=zone) for one, zone in zip(state.members.values(), zones, strict=True)}
    return replace(state, members=members)


def refusals(state, request):
    plan = plan_request(state, a_view(state), request)
    return [refusal.reason for refusal in plan] if isinstance(plan, list) else []


@pytest.mark.parametrize("other", ["DC1", "dc-1", "dc_1", "DC 1", "dc01", "\uff44\uff43\uff11"])
def test_names_that_differ_only_in_their_spelling_are_ambiguous(other):
    assert why_ambiguous(["dc1"], [other, "dc2"])


@pytest.mark.parametrize(
    "zones", [("dc1", "dc10", ""), ("1-11", "11-1"), ("eu-1a", "eu-1b"), ("a", "a"), ("北京", "上海")]
)
def test_other_names_are_not(zones):
    assert why_ambiguous(zones, zones) == ""


def test_a_new_cluster_is_refused_but_its_inventory_loads():
    hosts = "db1: {raftctl_zone: DC1}, db2: {raftctl_zone: dc1}, db3: {raftctl_zone: dc2}"
    cluster = parse_inventory(
        f"orders: {{vars: {{raftctl: {{durability: zone}}}}, hosts: {{{hosts}}}}}".encode()
    ).cluster()
    with pytest.raises(UsageError, match="raftctl_zone"):
        require_layout(cluster)


def test_no_member_brings_a_second_spelling():
    state = in_zones("dc1", "dc2", "dc3")
    assert refusals(state, SetRequest(name="db2", zone="DC1")) == [Reason.INVALID_MEMBER]
    assert refusals(state, AddRequest(member=replace(a_member("db4"), zone="DC1", uid="new"))) == [
        Reason.INVALID_MEMBER
    ]
    assert refusals(state, SetRequest(name="db1", zone="DC1")) == []


def test_a_cluster_with_two_spellings_can_change_and_be_repaired_but_not_get_zone_durability():
    state = in_zones("DC1", "dc1", "dc2")
    assert refusals(state, SetRequest(name="db1", priority=5)) == []
    assert refusals(state, SetRequest(name="db1", zone="dc1")) == []
    wanted = replace(state.settings, durability="zone")
    assert [refusal.reason for refusal in refuse_zones(state, wanted)] == [Reason.INVALID_SETTINGS]
    assert refuse_zones(replace(state, settings=wanted), replace(wanted, failover_cooldown=5.0)) == []
