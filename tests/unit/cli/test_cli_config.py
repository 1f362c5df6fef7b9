"""`config set` for `acknowledge_from` and for zones: the plan, the refusals, and the wait for the replicas."""

from __future__ import annotations

import json

import pytest

from raftctl.cluster.state import CLUSTER_VERSION, ChosenSettings
from raftctl.cluster.versions import NEEDS_RISE
from tests.support.builders.member_facts import cluster_state, healthy, replace, with_mysql, with_state

DISK = healthy()
SETTINGS = DISK["db1"].state.settings
MEMORY = with_state(DISK, settings=replace(SETTINGS, acknowledge_from="memory"))


def test_the_plan_and_status_show_the_setting(orders, raftctl):
    orders.serve(DISK)
    plan = json.loads(raftctl("config", "set", "acknowledge_from=memory", "--dry-run", "-o", "json").stdout)["plan"]
    assert plan[0] == "acknowledge_from: disk -> memory"
    assert orders.posts() == []
    assert json.loads(raftctl("status", "-o", "json").stdout)["durability"]["acknowledge_from"] == "disk"


def test_a_value_that_the_cluster_version_cannot_hold_is_refused_in_the_plan(orders, raftctl):
    orders.serve(with_state(DISK, cluster_version=2))
    done = raftctl("config", "set", "acknowledge_from=memory", "--dry-run")
    assert (done.returncode, NEEDS_RISE in " ".join(done.stderr.split()), orders.posts()) == (1, True, [])


@pytest.mark.parametrize(("version", "chosen"), [(CLUSTER_VERSION, [["when_slow"]]), (5, [])])
def test_a_value_that_a_person_sets_again_becomes_theirs(orders, raftctl, version, chosen):
    orders.serve(with_state(DISK, cluster_version=version))
    orders.everyone("POST /v1/settings", lambda _: (200, {"applied": True}))
    said = json.loads(raftctl("config", "set", "failover.when_slow=warn", "-o", "json").stdout)
    assert (said["changed"], [body["chosen"] for _, body in orders.posts()]) == (False, chosen)


@pytest.mark.parametrize("late", [[], ["db3"]])
def test_a_change_to_disk_waits_for_the_replicas_and_names_a_late_one(orders, raftctl, late):
    after = with_state(MEMORY, settings=SETTINGS, settings_number=1)
    for name in late:
        mysql = after[name].report.mysql
        unsynced = replace(mysql.observation, relay_log_synced=False)
        after[name] = with_mysql(after[name], replace(mysql, observation=unsynced))

    def accept(_):
        for name, facts in after.items():
            looks = iter([MEMORY[name]] * 2)
            orders.controllers[name].replies["GET /v1/member"] = lambda _, a=looks, b=facts: (200, next(a, b))
        return 200, {"applied": True}

    orders.serve(MEMORY)
    orders.everyone("POST /v1/settings", accept)
    done = raftctl("config", "set", "acknowledge_from=disk", "--yes", "--timeout", "3s", "-o", "json")
    assert (done.returncode, json.loads(done.stdout)["not_yet_synced"]) == (0, late)
    assert ("db3" in done.stderr) == bool(late)


@pytest.mark.parametrize(("setting", "late"), [("acknowledge_from=disk", ["db3"]), ("failover.automatic=true", [])])
def test_a_repeated_change_to_disk_looks_at_the_replicas_again(orders, raftctl, setting, late):
    now = with_state(DISK, chosen=ChosenSettings(("acknowledge_from", "failover_automatic")))
    mysql = now["db3"].report.mysql
    unsynced = replace(mysql.observation, relay_log_synced=False)
    orders.serve(now | {"db3": with_mysql(now["db3"], replace(mysql, observation=unsynced))})
    said = json.loads(raftctl("config", "set", setting, "--timeout", "2s", "-o", "json").stdout)
    assert (said["changed"], said["not_yet_synced"]) == (False, late)


def serve_zones(orders, zones="aabbc", **settings):
    """Only the log has these zones: the inventory has none."""
    state = cluster_state(data=("db1", "db2", "db3", "db4"), witnesses=("w1",), required_acks=2)
    members = {name: replace(one, zone=zone) for (name, one), zone in zip(state.members.items(), zones, strict=True)}
    state = replace(state, members=members, settings=replace(state.settings, **settings))
    orders.serve(healthy(state=state))
    orders.everyone("GET /v1/history", (200, []))
    orders.everyone("POST /v1/settings", (200, {"applied": True}))


ZONED = {"durability": "zone", "durability_policy": "available"}


@pytest.mark.parametrize(
    ("before", "words", "policy"),
    [
        ({}, "durability=zone", "strict"),
        ({}, "durability=zone durability_policy=available", "available"),
        (ZONED, "durability=all", "available"),
        ({"zones": "aabcc", "durability_policy": "available"}, "durability=zone", "available"),
    ],
)
def test_a_change_to_or_from_zone_keeps_the_policy(orders, raftctl, before, words, policy):
    serve_zones(orders, **before)
    said = json.loads(raftctl("config", "set", *words.split(), "--yes", "--timeout", "3s", "-o", "json").stdout)
    assert said["settings"]["durability_policy"] == policy
    assert said["waits_for"], "these controllers never apply the change"


@pytest.mark.parametrize(
    ("before", "change", "named"),
    [
        ({"zones": "aabbb"}, "durability=zone", "2+2+witness"),
        ({}, "failover.prefer_zone=c", "a, b"),
    ],
)
def test_what_the_members_cannot_give_is_refused(orders, raftctl, before, change, named):
    serve_zones(orders, **before)
    done = raftctl("config", "set", change, "--yes")
    assert (done.returncode, named in done.stderr, orders.posts()) == (1, True, [])
