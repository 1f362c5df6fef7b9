"""Members change, and two of three hosts are lost, over SSH and with systemd."""

from __future__ import annotations

import pytest

from tests.support.hosts.container_hosts import ContainerHosts
from tests.support.stage import Stage

pytestmark = [pytest.mark.docker, pytest.mark.timeout(1200)]

MEMBERS = ("db1", "db2", "db3")


def test_a_lost_host_is_replaced_and_the_primary_leaves_under_load(hosts: ContainerHosts, orders: Stage) -> None:
    before = orders.status()
    with orders.writing() as writer:
        # A host is lost for good; a new one takes its name and its address.
        lost = next(name for name in MEMBERS if name not in (before.primary, before.leader))
        hosts.remove(lost)
        hosts.raftctl("member", "remove", lost, "--yes")
        assert orders.status().quorum.voters == 2
        hosts.add(lost)
        hosts.wait_for_units(lost, "mysql")
        hosts.raftctl("member", "add", lost, "--yes")
        assert orders.wait_healthy().quorum.voters == 3
        assert writer.wait_for(20, 60), orders.story()

        # The primary is removed: it switches over first. It returns with the data that it has.
        old = orders.healthy_primary()
        hosts.raftctl("member", "remove", old, "--yes")
        assert hosts.sql(old, "SELECT @@GLOBAL.super_read_only") == "1"
        assert hosts.main_pid(old, "raftctl-controller") == "0"
        assert writer.wait_for(20, 60), orders.story()
        hosts.raftctl("member", "add", old, "--yes")
        assert orders.wait_healthy().quorum.voters == 3
        assert writer.wait_for(20, 60), orders.story()
    orders.verify(writer)


def test_one_host_continues_when_two_are_lost(hosts: ContainerHosts, orders: Stage) -> None:
    """One lost host is off. On the other only the controller is gone: its mysqld is fenced first."""
    survivor, before = orders.healthy_primary(), orders.status().incarnation
    dark, answers = (name for name in MEMBERS if name != survivor)
    assert before
    with orders.writing() as writer:
        hosts.cut_power(dark)
        hosts.sh(answers, "systemctl stop raftctl-controller")
        orders.wait(lambda s: not s.quorum.ok, "the quorum is lost")
        mysqld = hosts.main_pid(answers, "mysql")
        refused = hosts.attempt("force-members", survivor, "--confirm", "orders")
        assert (refused.returncode, "excluded-answers" in refused.stderr) == (1, True), refused
        assert hosts.main_pid(answers, "mysql") == mysqld, "a refusal changes nothing"
        hosts.raftctl("force-members", survivor, "--fence", "--confirm", "orders")
        assert hosts.main_pid(answers, "mysql") != mysqld
        assert writer.wait_for(20, 60), orders.story()
        hosts.power_on(dark)  # with the old log and the old vote
        orders.wait(lambda s: s.health == "ok" and s.quorum.voters == 3, "healthy, with three votes", timeout=180)
        assert not any(orders.takes_a_write(name) for name in (dark, answers))
    status = orders.status()
    assert (status.primary, status.incarnation) == (survivor, before + 1)
    orders.verify(writer)
