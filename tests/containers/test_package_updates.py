"""The distribution's own package scripts restart MySQL, as `unattended-upgrades` lets them.

No acknowledged write is lost, and no member is copied without need."""

from __future__ import annotations

import contextlib
import shlex
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftctl.sandbox.writer import TABLE

pytestmark = [pytest.mark.docker, pytest.mark.timeout(1200)]

UPDATE = "DEBIAN_FRONTEND=noninteractive dpkg-reconfigure mysql-server"  # runs the scripts of an update, offline
CRASH = "kill -KILL $(systemctl show --property MainPID --value mysql)"
UNTIL_A_COMMIT_WAITS = "timeout 30 sh -c \"until mysql -e 'SHOW PROCESSLIST' | grep -q 'semi-sync ACK'; do :; done\""
REBUILD = {"rebuild-started", "data-kept"}
HARM = {*REBUILD, "errant-transactions"}


def roles(stage):
    primary = stage.healthy_primary()
    return sorted(stage.cluster.inventory.members(), key=lambda name: name != primary)


@contextlib.contextmanager
def no_write_lost(stage):
    """Yield a list that afterwards holds the new entries of the history."""
    count, entries = len(stage.history()), []
    with stage.writing() as writer:
        yield entries
        stage.wait(lambda now: now.health == "ok" and not now.issues, "no warning is left", timeout=300)
        assert writer.wait_for(20, 120), stage.story()
    stage.verify(writer)
    entries.extend(stage.history()[count:])


def harm_in(entries):
    return {(entry.kind, entry.member) for entry in entries if entry.kind in HARM}


@contextlib.contextmanager
def unharmed(stage):
    with no_write_lost(stage) as entries:
        yield
    assert not harm_in(entries), stage.story()


def a_row_was_saved(hosts, name, entries):
    """Whether the member had a row of the writer that the new primary lacked, judged by the saved binary log."""
    files = [entry.detail["saved"] for entry in entries if (entry.kind, entry.member) == ("errant-saved", name)]
    return any(hosts.sh(name, f"grep -rl {TABLE} {shlex.quote(file)} || true").strip() for file in files)


@pytest.mark.parametrize(
    ("role", "command"),
    [(1, UPDATE), (1, f"{CRASH}; {UPDATE}"), (0, UPDATE)],
    ids=["replica-running", "replica-crashed", "primary-running"],
)
def test_an_update_on_one_host(hosts, orders, role, command):
    with unharmed(orders):
        hosts.sh(roles(orders)[role], command, timeout=600)


def test_an_update_of_a_crashed_primary(hosts, orders):
    """The crash may hit a write that no replica has yet. Only that is a reason for a copy: see the next test."""
    primary = orders.healthy_primary()
    with no_write_lost(orders) as entries:
        hosts.sh(primary, f"{CRASH}; {UPDATE}", timeout=600)
    expected = {(kind, primary) for kind in REBUILD} if a_row_was_saved(hosts, primary, entries) else set()
    assert harm_in(entries) == expected, orders.story()


def test_an_unacknowledged_write_that_the_package_commits_is_saved_before_the_rebuild(hosts, orders):
    """The package's own mysqld recovers from the crash, so the pre-start check has nothing left to cut."""
    primary, *replicas = roles(orders)
    routes = [f"blackhole {hosts.address(name)}" for name in replicas]
    with no_write_lost(orders) as entries:
        try:
            cut_off = "; ".join(f"ip route add {route}" for route in routes)
            hosts.sh(primary, f"{cut_off}; {UNTIL_A_COMMIT_WAITS}; {CRASH}; {UPDATE}", timeout=600)
            orders.wait_new_primary(primary)
        finally:
            hosts.sh(primary, "; ".join(f"ip route del {route}" for route in routes))
    assert a_row_was_saved(hosts, primary, entries)
    assert harm_in(entries) == {(kind, primary) for kind in REBUILD}, orders.story()


def test_an_update_on_all_hosts(hosts, orders):
    """The worst order: the primary stops while its commits wait for the replicas, and these return first."""
    primary, *replicas = roles(orders)
    with unharmed(orders), ThreadPoolExecutor() as pool:
        updates = [pool.submit(hosts.sh, name, UPDATE, timeout=600) for name in replicas]
        orders.wait(lambda now: all(row.mysql.state != "replica" for row in now.members), "both replicas are down")
        hosts.sh(primary, UPDATE, timeout=600)
        for update in updates:
            update.result()
