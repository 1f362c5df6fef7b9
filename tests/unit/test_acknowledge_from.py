"""The setting `acknowledge_from`: in the inventory and in the log."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.bootstrap.existing_cluster import unapplied_settings
from raftctl.cluster import commands as c
from raftctl.cluster.apply import apply
from raftctl.cluster.codec import to_json
from raftctl.cluster.state import ClusterState, Engine, Phase, Settings
from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.coordination.messages import OperationResult
from raftctl.controller.node import Node
from raftctl.errors import UsageError
from raftctl.inventory.load import changed_settings, load_inventory, written_settings
from tests.support.builders.api_server import api
from tests.support.builders.instant_log import InstantLog
from tests.support.builders.planner_builders import a_change, a_state, an_init

MEMORY = Settings(acknowledge_from="memory")


@pytest.fixture
def inventory(tmp_path):
    def read(settings):
        path = tmp_path / "inventory.yaml"
        path.write_text(f"orders: {{vars: {{raftctl: {{{settings}}}}}, hosts: {{'db[1:3]': }}}}")
        return load_inventory(path).cluster()

    return read


@pytest.mark.parametrize(
    ("written", "shown"),
    [
        ("", "disk"),
        ("acknowledge_from: memory", "memory"),
        ("engine: group", None),
        ("engine: group, acknowledge_from: memory", None),
        ("durability: async", "disk"),
        ("durability: async, acknowledge_from: memory", "memory"),
    ],
)
def test_a_new_cluster_begins_with_the_value_that_is_shown(inventory, written, shown):
    cluster = inventory(f"failover: {{when_slow: warn}}, {written}")
    assert written_settings(cluster).get("acknowledge_from") == shown
    state, outcome = apply(ClusterState(), replace(an_init(), settings=cluster.settings), 1)
    assert (outcome.applied, state.settings) == (True, cluster.settings)


@pytest.mark.parametrize("written", ["acknowledge_from: ram", "engine: group, acknowledge_from: disk"])
def test_a_value_that_cannot_hold_is_refused(inventory, written):
    with pytest.raises(UsageError, match="raftctl -> acknowledge_from"):
        inventory(written)


@pytest.mark.parametrize("running", ["disk", "memory"])
@pytest.mark.parametrize("durability", ["majority", "async"])
def test_a_running_cluster_keeps_its_value(inventory, running, durability):
    cluster, settings = (
        inventory(f"durability: {durability}"),
        Settings(durability=durability, acknowledge_from=running),
    )
    assert unapplied_settings(cluster, ClusterState(settings=settings, members=cluster.members())) == []
    for change in ({"failover.cooldown": "5s"}, {"durability": "all"}, {"durability": "async"}):
        assert changed_settings(cluster, settings, change).acknowledge_from == running


def test_a_value_that_the_inventory_names_is_compared(inventory):
    cluster = inventory("acknowledge_from: memory")
    (line,) = unapplied_settings(
        cluster, ClusterState(settings=Settings(acknowledge_from="disk"), members=cluster.members())
    )
    assert (line.what.startswith("acknowledge_from is disk"), line.fix) == (True, "run `raftctl config apply`")


def test_a_change_to_memory_outlasts_a_restart_and_can_be_taken_back():
    log, restarted = InstantLog(), ClusterLog()
    log.change(acknowledge_from="memory")
    restarted.load_snapshot(log.take_snapshot())
    assert (restarted.state, log.state.settings.acknowledge_from) == (log.state, "memory")
    log.change(acknowledge_from="disk")
    assert log.state.settings.acknowledge_from == "disk"


@pytest.mark.parametrize(
    ("state", "changes", "reason"),
    [
        (a_state(), {"acknowledge_from": "ram"}, "invalid-settings"),
        (a_state(), {"durability": "7"}, "invalid-settings"),
        (replace(a_state(), engine=Engine.GROUP), {}, "invalid-settings"),
        (a_change(Phase.FAILOVER), {}, "wrong-phase"),
    ],
)
def test_a_change_that_fails_leaves_the_state_as_it_was(state, changes, reason):
    log = InstantLog(state)
    assert log.set(**{"acknowledge_from": "memory"} | changes).reason == reason
    assert log.state == state


def test_force_members_keeps_the_setting():
    state = a_state(settings=MEMORY)
    force = c.ForceMembers(
        incarnation=2, survivors=("db2",), learners=(), target="db2", target_gtids=state.required_gtids
    )
    state, _ = apply(state, force, 1)
    assert (state.incarnation, state.settings) == (2, MEMORY)


@pytest.mark.parametrize(("named", "expected"), [({}, "memory"), ({"acknowledge_from": "disk"}, "disk")])
async def test_a_client_that_does_not_know_the_setting_does_not_reset_it(tmp_path, monkeypatch, named, expected):
    committed = []

    async def find_leader(node):
        return node.name

    async def commit(_node, command):
        committed.append(command)
        return OperationResult(applied=True)

    monkeypatch.setattr(Node, "find_leader", find_leader)
    monkeypatch.setattr(Node, "commit", commit)
    monkeypatch.setattr(Node, "state", replace(a_state(settings=MEMORY), settings_number=4))
    body = {"replaces": 4, "settings": {"failover_cooldown": 5.0} | named}
    async with api(tmp_path) as ask, ask("POST", "/v1/settings", data=to_json(body)) as answer:
        assert answer.status == 200
    assert [(one.replaces, one.settings) for one in committed] == [
        (4, Settings(failover_cooldown=5.0, acknowledge_from=expected))
    ]
