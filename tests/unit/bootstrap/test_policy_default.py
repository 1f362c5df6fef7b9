"""`strict` is the default where it costs no writes. Other new clusters must choose, and running ones are not moved."""

from __future__ import annotations

import json

import pytest
from msgspec.structs import replace

from raftctl.bootstrap import run
from raftctl.bootstrap.safer_defaults import RANKINGS, moves, why_no_stand_in
from raftctl.cluster.state import ChosenSettings, Engine
from raftctl.errors import UsageError
from raftctl.inventory.load import load_inventory, parse_inventory
from raftctl.inventory.relations import lacks_policy
from raftctl.reports.witness_log import WitnessLog
from raftctl.sandbox.cluster import open_or_plan
from raftctl.sandbox.layout import Shape
from tests.support.builders.member_facts import cluster_state, healthy

HOSTS = {
    "d": {},
    "w": {"raftctl_role": "witness"},
    "W": {"raftctl_role": "witness", "raftctl_vote": False},
    "a": {"raftctl_role": "async"},
}
GROUP, ZONE = {"engine": "group"}, {"durability": "zone"}
PAIR = cluster_state(data=("db1", "db2"), witnesses=("w1",), policy="available")


def inventory(roles, settings, zones="", path="inventory.yaml"):
    hosts = {f"h{n}": HOSTS[role] | ({"raftctl_zone": zones[n]} if zones else {}) for n, role in enumerate(roles)}
    text = json.dumps({"orders": {"vars": {"raftctl": settings}, "hosts": hosts}})
    return parse_inventory(text.encode(), path).cluster()


@pytest.mark.parametrize(
    ("roles", "settings", "zones", "must_choose"),
    [
        ("d", {}, "", False),
        ("ddd", {}, "", False),
        ("ddw", {}, "", False),
        ("dda", {}, "", True),
        ("ddaW", {}, "", True),
        ("dda", {"durability": "async"}, "", False),
        ("ddd", {"durability": "all"}, "", True),
        ("dddww", {"durability": "all"}, "", False),
        ("ddd", GROUP, "", False),
        ("ddw", GROUP, "", True),
        ("dda", GROUP, "", True),
        ("ddd", ZONE, "abc", False),
        ("ddddw", ZONE, "aabbc", False),
        ("dddda", ZONE, "aabbc", True),
        ("dddwa", ZONE, "aabbc", True),
    ],
)
def test_only_a_layout_without_help_must_choose(roles, settings, zones, must_choose):
    cluster = inventory(roles, settings, zones)
    assert (cluster.settings.durability_policy, lacks_policy(cluster)) == ("strict", must_choose)
    assert not lacks_policy(inventory(roles, settings | {"durability_policy": "strict"}, zones))


def test_bootstrap_explains_both_choices_before_it_asks_a_host(tmp_path):
    with pytest.raises(UsageError, match="durability_policy") as refused:
        run.begin(inventory("ddw", GROUP, path=tmp_path / "inventory.yaml"), dry_run=True)
    assert all(word in refused.value.hint for word in ("strict", "available"))


@pytest.mark.parametrize(
    ("shape", "named"),
    [
        (Shape(2, 1), None),
        (Shape(2, 1, settings=GROUP), "available"),
        (Shape(2, 1, settings=GROUP | {"durability_policy": "strict"}), "strict"),
        (Shape(settings={"durability": "all"}), "strict"),
    ],
)
def test_a_sandbox_chooses_for_such_a_layout(tmp_path_factory, shape, named):
    directory = tmp_path_factory.mktemp("s")
    open_or_plan(directory, shape)
    (again := open_or_plan(directory, shape)).write_inventory()
    assert load_inventory(again.inventory).cluster().named_settings.get("durability_policy") == named


@pytest.mark.parametrize(
    ("state", "named", "is_moved"),
    [
        (PAIR, {}, True),
        (replace(PAIR, cluster_version=5), {}, True),
        (cluster_state(policy="available"), {}, True),
        (PAIR, {"durability_policy": "available"}, False),
        (replace(PAIR, chosen=ChosenSettings(("durability_policy",))), {}, False),
        (replace(PAIR, engine=Engine.GROUP), {}, False),
        (cluster_state(data=("db1", "db2"), policy="available"), {}, False),
        (cluster_state(data=("db1", "db2"), engine=Engine.GROUP), {}, False),
    ],
)
def test_a_running_cluster_moves_if_it_has_help_and_nobody_has_chosen(state, named, is_moved):
    assert [move.new for move in moves(state, named, RANKINGS)] == ["strict"] * is_moved


@pytest.mark.parametrize(
    ("member", "change"),
    [
        ("w1", {"witness_log": None}),
        ("w1", {"witness_log": WitnessLog(trouble="its disk is full")}),
        ("db2", {"log_key": ""}),
        ("db2", {"log_key": "another"}),
    ],
)
def test_the_move_of_a_pair_waits_for_its_witness_and_one_key(member, change):
    reports = {name: replace(one.report, log_key="key") for name, one in healthy(state=PAIR).items()}
    assert not why_no_stand_in(PAIR, reports)
    assert why_no_stand_in(PAIR, reports | {member: replace(reports[member], **change)})
    assert why_no_stand_in(PAIR, {name: report for name, report in reports.items() if name != member})
    assert not why_no_stand_in(cluster_state(witnesses=("w1",), policy="available"), {})
