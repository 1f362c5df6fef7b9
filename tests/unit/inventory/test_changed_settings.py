"""Changed settings of a running cluster are checked like an inventory."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from raftctl.cluster.state import Engine, Settings
from raftctl.errors import UsageError
from raftctl.inventory.load import as_written, changed_settings, load_inventory
from raftctl.inventory.model import ClusterInventory

INVENTORY = """\
all:
  children:
    orders:
      vars:
        raftctl: {durability: all, raft: {election_timeout: 2s}, failover: {automatic: false}}
      hosts: {db1: {ansible_host: 192.0.2.1}, db2: {ansible_host: 192.0.2.2}, db3: {ansible_host: 192.0.2.3}}
"""
GROUP = INVENTORY.replace("durability: all", "engine: group")
RUNNING = Settings(durability="majority", failover_cooldown=30.0, election_timeout=0.5)


@pytest.fixture
def inventory(tmp_path: Path) -> Path:
    path = tmp_path / "inventory.yaml"
    path.write_text(INVENTORY)
    return path


def orders(path: Path) -> ClusterInventory:
    return load_inventory(path).cluster()


def changed(path: Path, **changes: Any) -> Settings:
    return changed_settings(orders(path), RUNNING, {name.replace("__", "."): value for name, value in changes.items()})


def test_settings_that_are_not_named_keep_their_running_value(inventory: Path) -> None:
    """They do not take the inventory's value."""

    assert changed(inventory) == RUNNING
    after = changed(inventory, durability=2, failover__automatic=False)
    assert (after.durability, after.failover_automatic) == ("2", False)
    assert (after.failover_cooldown, after.election_timeout) == (30.0, 0.5)


def test_the_grace_of_a_switchover_has_limits(inventory):
    assert [changed(inventory, switchover__grace=text).switchover_grace for text in ("0s", "10m")] == [0, 600]
    for wrong in ("11m", "-1s", "soon"):
        with pytest.raises(UsageError):
            changed(inventory, switchover__grace=wrong)


@pytest.mark.parametrize(
    ("name", "field", "right", "wrong"),
    [
        ("failover.max_outage", "max_outage", {"500ms": 0.5, "2m": 120}, ("0s", 5, "soon")),
        ("rebuild.max_bandwidth", "rebuild_max_bandwidth", {"1.5G": 1536, "8 MiB/s": 8}, ("0M", 9, "9Mb", "1025G")),
    ],
)
def test_a_limit_is_set_kept_and_removed(inventory, name, field, right, wrong):
    for text, value in right.items():
        limited = changed(inventory, **{name: text})
        assert getattr(limited, field) == value
        assert changed_settings(orders(inventory), limited, {}) == limited
        assert changed_settings(orders(inventory), limited, {name: "none"}) == RUNNING
    for text in wrong:
        with pytest.raises(UsageError):
            changed(inventory, **{name: text})


@pytest.mark.parametrize(
    ("text", "size", "shown"),
    [("20G", 20 << 30, "20G"), ("1.5 GiB", 3 << 29, "1536M"), ("2t", 2 << 40, "2T"), ("1001B", 1001, "1001B")],
)
def test_the_witnesss_limit_is_set_shown_kept_and_removed(inventory, text, size, shown):
    limited = changed(inventory, witness__max_log=text)
    assert (limited.witness_max_log, as_written(limited)["witness.max_log"]) == (size, shown)
    assert changed_settings(orders(inventory), limited, {}) == limited
    assert changed_settings(orders(inventory), limited, {"witness.max_log": "auto"}) == RUNNING


@pytest.mark.parametrize("wrong", [20, 0, "0G", "-1G", "20Gb", "none", False, "50%", "4194304T", "0.1B", ["1G"]])
def test_a_limit_that_is_no_size_is_refused_with_examples(inventory, wrong):
    with pytest.raises(UsageError, match="witness -> max_log") as refused:
        changed(inventory, witness__max_log=wrong)
    assert "auto" in refused.value.hint


def test_a_group_has_no_witnesss_log(inventory):
    inventory.write_text(GROUP)
    assert "witness.max_log" not in as_written(RUNNING, Engine.GROUP)
    with pytest.raises(UsageError, match="keeps no log"):
        changed(inventory, witness__max_log="1G")


@pytest.mark.parametrize(("heartbeat", "after"), [(0.3, 0.09), (0.05, 0.05)])
def test_only_a_default_heartbeat_follows_the_election_timeout(inventory: Path, heartbeat: float, after: float) -> None:
    found = changed_settings(
        orders(inventory), Settings(heartbeat_interval=heartbeat), {"raft.election_timeout": "300ms"}
    )
    assert (found.election_timeout, found.heartbeat_interval) == pytest.approx((0.3, after))


def test_settings_are_shown_as_in_the_inventory(inventory: Path) -> None:
    written = as_written(RUNNING)
    assert written == {
        "durability": "majority",
        "acknowledge_from": "disk",
        "durability_policy": "strict",
        "failover.automatic": True,
        "failover.cooldown": "30s",
        "failover.prefer_zone": None,
        "failover.max_outage": None,
        "failover.fast_catch_up": True,
        "failover.when_slow": "switchover",
        "switchover.grace": "3s",
        "rebuild.max_bandwidth": None,
        "witness.max_log": "auto",
        "checksum.schedule": "weekly",
        "checksum.ignore": None,
        "raft.election_timeout": "500ms",
        "raft.heartbeat_interval": "300ms",
        "vip.address": None,
        "vip.interface": None,
    }
    assert changed_settings(orders(inventory), Settings(election_timeout=0.5), written) == RUNNING


def test_a_mysql_group_has_settings_of_its_own(inventory: Path) -> None:
    inventory.write_text(GROUP)
    after = changed(inventory, group__member_expel_timeout=30, group__consistency="AFTER")
    assert (after.group_member_expel_timeout, after.group_consistency) == (30, "AFTER")
    written = as_written(after, Engine.GROUP)
    assert (written["group.member_expel_timeout"], written["group.exit_state_action"]) == (30, "OFFLINE_MODE")
    assert changed_settings(orders(inventory), after, written) == after


@pytest.mark.parametrize(
    ("name", "complaint", "hint"),
    [
        ("group.bootstrap_group", "second group", "`raftctl bootstrap` creates the group"),
        ("group_replication_force_members", "two groups", "`raftctl force-members`"),
        ("group.member_weight", "comes from raftctl_priority", "`raftctl member set"),
        ("group.group_name", "cannot change while the group exists", "before `raftctl bootstrap`"),
        ("group.consistancy", "is not a setting that can change while the cluster runs", "group.consistency"),
    ],
)
def test_a_refused_setting_names_the_command_that_does_it_safely(
    inventory: Path, name: str, complaint: str, hint: str
) -> None:
    inventory.write_text(GROUP)
    with pytest.raises(UsageError, match=complaint) as caught:
        changed(inventory, **{name: "1"})
    assert hint in caught.value.hint


@pytest.mark.parametrize(
    ("changes", "complaint"),
    [
        ({"durability": "both"}, "orders -> raftctl -> durability: must be majority"),
        ({"durability": 3}, "must be at most 2, the number of data members"),
        ({"durability_policy": "lax"}, "must be strict or available"),
        ({"failover__cooldown": "soon"}, "orders -> raftctl -> failover -> cooldown"),
        ({"failover__automatic": "perhaps"}, "orders -> raftctl -> failover -> automatic"),
        ({"raft__log_batch_size": 5}, "is not a setting that can change while the cluster runs"),
        ({"raft__election_timeout": "200ms"}, "must be below election_timeout"),
        ({"durabilty": "all"}, "is not a setting that can change while the cluster runs"),
    ],
)
def test_faults_carry_their_path(inventory: Path, changes: dict[str, Any], complaint: str) -> None:
    with pytest.raises(UsageError, match=complaint):
        changed(inventory, **changes)
