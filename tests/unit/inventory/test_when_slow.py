"""The setting `failover.when_slow`."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.bootstrap.existing_cluster import unapplied_settings
from raftctl.cluster.state import ClusterState
from raftctl.errors import UsageError
from raftctl.inventory.load import as_written, changed_settings, load_inventory
from tests.support.builders.instant_log import InstantLog


@pytest.fixture(params=["semi-sync", "group"])
def inventory(tmp_path, request):
    def read(failover=""):
        path, settings = tmp_path / "inventory.yaml", f"engine: {request.param}, failover: {{{failover}}}"
        path.write_text(f"orders: {{vars: {{raftctl: {{{settings}}}}}, hosts: {{'db[1:3]': }}}}")
        return load_inventory(path).cluster()

    return read


def test_a_new_cluster_switches_over_unless_the_inventory_says_otherwise(inventory):
    assert [inventory(text).settings.when_slow for text in ("", "when_slow: warn")] == ["switchover", "warn"]
    with pytest.raises(UsageError, match="failover -> when_slow"):
        inventory("when_slow: kill")


@pytest.mark.parametrize(("has", "other"), [("warn", "switchover"), ("switchover", "warn")])
def test_a_running_cluster_keeps_its_value_until_it_is_set(inventory, has, other):
    for written, warnings in (("", 0), (f"when_slow: {other}", 1)):
        cluster = inventory(written)
        running = replace(cluster.settings, when_slow=has)
        assert len(unapplied_settings(cluster, ClusterState(settings=running, members=cluster.members()))) == warnings
        assert changed_settings(cluster, running, {"failover.cooldown": "5s"}).when_slow == has
        changed = changed_settings(cluster, running, {"failover.when_slow": other})
        assert changed.when_slow == other
        assert changed_settings(cluster, changed, as_written(running, cluster.engine)) == running


def test_the_log_takes_only_a_known_value():
    log = InstantLog()
    assert (log.set(when_slow="kill").reason, log.state.settings.when_slow) == ("invalid-settings", "warn")
    log.change(when_slow="switchover")
    assert log.state.settings.when_slow == "switchover"
