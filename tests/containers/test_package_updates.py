"""The distribution's own package scripts restart MySQL, as `unattended-upgrades` lets them: no copy, no lost write."""

from __future__ import annotations

import contextlib
from concurrent.futures import ThreadPoolExecutor

import pytest

pytestmark = [pytest.mark.docker, pytest.mark.timeout(1200)]

UPDATE = "DEBIAN_FRONTEND=noninteractive dpkg-reconfigure mysql-server"  # runs the scripts of an update, offline
CRASH = "kill -KILL $(systemctl show --property MainPID --value mysql)"


def roles(stage):
    primary = stage.healthy_primary()
    return sorted(stage.cluster.inventory.members(), key=lambda name: name != primary)


@contextlib.contextmanager
def unharmed(stage):
    count = len(stage.history())
    with stage.writing() as writer:
        yield
        stage.wait(lambda now: now.health == "ok" and not now.issues, "no warning is left", timeout=300)
        assert writer.wait_for(20, 120), stage.story()
    stage.verify(writer)
    kinds = {entry.kind for entry in stage.history()[count:]}
    assert not {"rebuild-started", "data-kept", "errant-transactions"} & kinds, stage.story()


@pytest.mark.parametrize("command", [UPDATE, f"{CRASH}; {UPDATE}"], ids=["running", "crashed"])
@pytest.mark.parametrize("role", [1, 0], ids=["replica", "primary"])
def test_an_update_on_one_host(hosts, orders, role, command):
    with unharmed(orders):
        hosts.sh(roles(orders)[role], command, timeout=600)


def test_an_update_on_all_hosts(hosts, orders):
    """The worst order: the primary stops while its commits wait for the replicas, and these return first."""
    primary, *replicas = roles(orders)
    with unharmed(orders), ThreadPoolExecutor() as pool:
        updates = [pool.submit(hosts.sh, name, UPDATE, timeout=600) for name in replicas]
        orders.wait(lambda now: all(row.mysql.state != "replica" for row in now.members), "both replicas are down")
        hosts.sh(primary, UPDATE, timeout=600)
        for update in updates:
            update.result()
