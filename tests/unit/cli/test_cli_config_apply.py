"""`config apply`, and the commands for the settings, restarts and backups of several clusters."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml
from typer.testing import CliRunner

from raftctl.bootstrap.existing_cluster import unapplied_settings
from raftctl.cli.main import app
from raftctl.errors import HostError, RefusedError
from raftctl.inventory.differences import differing_settings, listed_settings
from raftctl.inventory.load import changed_settings, parse_inventory
from raftctl.operations.restart import RollingRestart
from raftctl.operations.waiting_writes import WRITES_WOULD_WAIT, require_no_wait
from raftctl.reports.facts import MySQLState
from raftctl.runner.steps import Step, operation
from raftctl.status.model import WitnessLogRow
from tests.support.builders.fake_fleet import FakeFleet, fake_fleet
from tests.support.builders.member_facts import (
    cluster_state,
    healthy,
    healthy_group,
    replace,
    replica_mysqld,
    status_of,
    with_mysql,
    with_mysql_state,
    with_state,
)
from tests.support.builders.settings import some_settings

SETTINGS = cluster_state().settings
STORE = "POST /v1/settings"
COOLDOWN = {"failover": {"cooldown": "7s"}}


def inventory(section: str, db2: str = ""):
    text = f"orders:\n  vars:\n    raftctl: {section}\n  hosts: {{db1: , db2: {{{db2}}}, db3: }}"
    return parse_inventory(text.encode()).cluster()


# --- what differs -------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("section", "changed"),
    [
        ("{}", {}),
        ("{failover: {cooldown: 300s}, mysqld: {a-b: 1, c: }}", {}),
        ("{mysqld: {a_b: 2, c: unset, d: unset, e: 3}}", {"mysqld": {"a_b": "2", "e": "3"}}),
        ("{vip: {address: none}}", {"vip_address": "", "vip_interface": ""}),
        ("{raft: {election_timeout: 800ms, heartbeat_interval: 300ms}}", {"election_timeout": 0.8}),
    ],
)
def test_only_what_the_inventory_names_changes_and_then_nothing_differs(section, changed):
    own = {"failover_cooldown": 300.0, "vip_address": "192.0.2.50/24", "vip_interface": "eth1"}
    running = some_settings(**own, mysqld={"a_b": "1", "c": "2"}, election_timeout=1.0, heartbeat_interval=0.3)
    cluster = inventory(section)
    after = changed_settings(cluster, running, listed_settings(cluster))
    assert after == replace(running, **changed)
    assert (bool(differing_settings(cluster, running)), differing_settings(cluster, after)) == (bool(changed), [])


def test_bootstrap_names_the_command_for_each_difference():
    cluster = inventory("{mysqld: {max_connections: 500}}", db2="raftctl_zone: east 1, raftctl_priority: 0")
    assert [(one.what.split()[0], one.fix) for one in unapplied_settings(cluster, cluster_state())] == [
        ("mysqld.max_connections", "run `raftctl config apply`"),
        ("db2's", "run `raftctl member set db2 'zone=east 1'`"),
    ]


# --- writes must not wait -----------------------------------------------------------------------------


def without(*names: str, answers=None, **settings):
    """Return the answers of a cluster with these settings, in which the mysqlds of `names` are down."""
    answers = answers or healthy()
    answers = with_state(answers, settings=replace(answers["db1"].state.settings, **settings))
    return answers | {name: with_mysql_state(answers[name], MySQLState.DOWN) for name in names}


def would_wait(answers, log=None, **settings) -> bool:
    state = answers["db1"].state
    now = replace(status_of(members=state.members, answers=answers), witness_log=log)
    try:
        require_no_wait(now, state, replace(state.settings, **settings))
    except RefusedError as error:
        return error.reason == WRITES_WOULD_WAIT
    return False


AVAILABLE, STRICT = {"durability_policy": "available"}, {"durability_policy": "strict"}


@pytest.mark.parametrize(
    ("down", "running", "wanted", "waits"),
    [
        ((), AVAILABLE, STRICT | {"durability": "all"}, False),
        (("db3",), AVAILABLE, STRICT, False),
        (("db2", "db3"), AVAILABLE, STRICT, True),
        (("db2", "db3"), {"durability": "async"}, {"durability": "majority"}, True),
        (("db3",), {}, {"durability": "all"}, True),
        (("db2", "db3"), {}, {"durability": "all"}, True),
        (("db3",), AVAILABLE, {"durability": "all"}, False),
        (("db2", "db3"), {}, AVAILABLE, False),
        (("db2", "db3"), {}, {"failover_cooldown": 1.0}, False),
    ],
)
def test_a_change_is_refused_if_commits_would_wait_because_of_it(down, running, wanted, waits):
    assert would_wait(without(*down, **running), **wanted) == waits


def test_a_group_needs_a_majority_for_strict():
    answers = [without(*down, answers=healthy_group(), **AVAILABLE) for down in (("db3",), ("db2", "db3"))]
    assert [would_wait(one, **STRICT) for one in answers] == [False, True]


@pytest.mark.parametrize(("received", "waits"), [(20, True), (100, False)])
def test_a_lag_counts_only_if_the_replica_has_not_received_it(received, waits):
    answers = without("db2", durability="async")
    answers["db3"] = with_mysql(answers["db3"], replica_mysqld(name="db3", executed=10, received=received, lag=60.0))
    assert would_wait(answers, durability="majority") == waits


def test_a_witness_counts_once_it_acknowledges_and_keeps_the_space_for_its_log():
    pair = healthy(state=cluster_state(data=("db1", "db2"), witnesses=("w1",)))
    assert would_wait(without("db2", answers=pair, **AVAILABLE), WitnessLogRow("w1"), **STRICT)
    log = WitnessLogRow("w1", stands_in=True, acknowledges=True, size_bytes=500)
    answers = without("db2", answers=pair, witness_max_log=9000)
    assert not would_wait(answers, log, durability="all")
    assert [would_wait(answers, log, witness_max_log=limit) for limit in (0, 400, 8000)] == [True, True, False]


# --- the commands -------------------------------------------------------------------------------------


@pytest.fixture
def fleet(tmp_path: Path) -> Iterator[FakeFleet]:
    with fake_fleet(tmp_path) as made:
        for name in ("a", "b", "c"):
            made.add(name)
            made.everyone(name, STORE, (200, {"applied": True}))
        yield made


def write(fleet: FakeFleet, clusters: str, section: dict) -> None:
    for name in clusters:
        fleet.groups[name]["vars"]["raftctl"] = section


def stored(fleet: FakeFleet) -> dict[str, dict]:
    requests = ((name, one.requests) for name, controllers in fleet.controllers.items() for one in controllers)
    return {name: body["settings"] for name, own in requests for key, body in own if key == STORE}


def listed(done, *fields: str) -> list[tuple[object, ...]]:
    return [tuple(one.get(field) for field in ("cluster", *fields)) for one in json.loads(done.stdout)]


def test_apply_shows_its_plan_asks_and_changes_only_that(fleet):
    write(fleet, "a", COOLDOWN | {"durability": "majority"})
    (step,) = json.loads(fleet.raftctl("config", "apply", "-c", "a", "--dry-run", "-o", "json").stdout)["plan"]
    assert step.startswith("failover.cooldown: ")
    assert (fleet.raftctl("config", "apply", "-c", "a").returncode, fleet.posts()) == (2, {})
    assert fleet.raftctl("config", "apply", "-c", "a", "--yes").returncode == 0
    assert some_settings(**stored(fleet)["a"]) == replace(SETTINGS, failover_cooldown=7.0)


def test_apply_does_not_undo_the_setting_of_an_emergency_but_set_may(fleet):
    fleet.add("d", without("db2", "db3", **AVAILABLE))
    fleet.everyone("d", STORE, (200, {"applied": True}))
    write(fleet, "d", STRICT)
    done = fleet.raftctl("config", "apply", "-c", "d", "--yes")
    assert (done.returncode, WRITES_WOULD_WAIT in done.stderr, fleet.posts()) == (1, True, {})
    assert fleet.raftctl("config", "set", "durability_policy=strict", "-c", "d", "--yes").returncode == 0


def test_status_names_apply_and_stays_healthy(fleet):
    write(fleet, "ac", COOLDOWN)
    assert listed(fleet.raftctl("status", "-o", "json"), "health", "inventory_differs") == [
        ("a", "ok", ["failover.cooldown"]),
        ("b", "ok", []),
        ("c", "ok", ["failover.cooldown"]),
    ]
    assert "`raftctl config apply --dry-run -c a,c`" in fleet.raftctl("status").stdout
    fleet.add("d", without("db3"))
    write(fleet, "d", COOLDOWN)
    for command, name in (("status", "a"), ("status", "d"), ("config show", "a")):
        assert f"`raftctl config apply --dry-run -c {name}`" in fleet.raftctl(*command.split(), "-c", name).stdout


def test_apply_leaves_out_a_dead_cluster_and_one_that_matches(fleet):
    fleet.add_stopped("dead")
    write(fleet, "ac", COOLDOWN)
    done = fleet.raftctl("config", "apply", "-c", "dead,a,b,c", "--yes", "-o", "json")
    states = [("dead", "failed", None), ("a", "done", True), ("b", "done", False), ("c", "done", True)]
    assert (done.returncode, listed(done, "state", "changed"), list(stored(fleet))) == (3, states, ["a", "c"])


def test_set_stops_at_a_change_that_fails(fleet):
    fleet.everyone("b", STORE, (409, {"reason": "no", "text": "refused"}))
    done = fleet.raftctl("config", "set", "failover.cooldown=7s", "-c", "*", "--yes", "-o", "json")
    assert (done.returncode, listed(done, "state")) == (1, [("a", "done"), ("b", "failed"), ("c", "not-tried")])
    assert stored(fleet)["a"]["failover_cooldown"] == 7


def test_settings_that_somebody_changes_after_the_plan_are_not_overwritten(fleet):
    def change_the_next(_):
        for one in fleet.controllers["b"]:
            facts = json.loads(one.replies["GET /v1/member"][1])
            facts["state"]["settings_number"] = 9
            one.replies["GET /v1/member"] = (200, facts)
        return 200, {"applied": True}

    fleet.everyone("a", STORE, change_the_next)
    write(fleet, "ab", COOLDOWN)
    done = fleet.raftctl("config", "apply", "-c", "a,b", "--yes")
    assert (done.returncode, "(stale)" in done.stderr, list(stored(fleet))) == (1, True, ["a"])


def test_several_clusters_get_no_common_vip(fleet):
    assert fleet.raftctl("config", "set", "vip.address=192.0.2.50/24", "-c", "*", "--yes").returncode == 2
    assert fleet.posts() == {}


def test_show_puts_the_clusters_side_by_side(fleet):
    fleet.add("d", with_state(healthy(), settings=replace(SETTINGS, durability="all", mysqld={"back_log": "9"})))
    fleet.add_stopped("dead")
    done = fleet.raftctl("config", "show", "-c", "*")
    rows = [text.split() for text in done.stdout.splitlines()]
    assert (done.returncode, rows[2:4]) == (3, [["durability", "majority", "a,", "b,", "c"], ["all", "d"]])
    assert ["acknowledge_from", "disk", "all"] in rows
    assert rows[-2:] == [["mysqld.back_log", "unset", "a,", "b,", "c"], ["9", "d"]]
    first, dead = yaml.safe_load(fleet.raftctl("config", "show", "-c", "a,dead", "-o", "yaml").stdout)
    alone = json.loads(fleet.raftctl("config", "show", "-c", "a", "-o", "json").stdout)
    assert (first, bool(dead["error"])) == ({"cluster": "a", "error": None, **alone}, True)


def test_restart_stops_at_a_failure_and_continues_without_those_that_are_done(fleet, monkeypatch):
    restarted = []

    def prepare(rolling, *_, **__):
        def restart():
            restarted.append(name)
            if name == "c":
                raise HostError("mysqld has not come back")

        if (name := rolling._cluster.name) == "a":
            raise RefusedError("not healthy", reason="not-healthy")
        rolling.primary, rolling.left = "db1", ["db2"]
        return [Step(restart, plan=["restart db2"])]

    fleet.add("d")
    monkeypatch.setattr(RollingRestart, "prepare", prepare)
    monkeypatch.setattr("raftctl.cli.commands.restart.operation", lambda *_, **__: operation(None, "", dry_run=True))
    command = ["-i", str(fleet.inventory()), "restart", "-c", "*", "-o", "json"]
    assert (CliRunner().invoke(app, command).exception.exit_code, restarted) == (2, []), "nobody has confirmed it"
    done = CliRunner().invoke(app, [*command, "--yes"])
    assert listed(done, "state") == [("a", "failed"), ("b", "done"), ("c", "failed"), ("d", "not-tried")]
    assert (restarted, done.exception.hint.endswith("-c a,c,d restart`")) == (["b", "c"], True)


def test_restart_of_what_is_pending_may_have_nothing_to_do(fleet):
    done = fleet.raftctl("restart", "--pending", "-c", "a,b", "-o", "json")
    assert (done.returncode, listed(done, "state", "restarted")) == (0, [("a", "done", []), ("b", "done", [])])
