"""The virtual IP works from inside the units' restrictions, with a package's mysqld that listens only on loopback."""

from __future__ import annotations

import pytest
import yaml

from raftctl.mysql.client import connect
from tests.support import vip
from tests.support.container_hosts import container_hosts

pytestmark = [pytest.mark.docker, pytest.mark.timeout(1200)]

MEMBERS = ("db1", "db2", "db3")
ADDRESS = "10.213.97.10"


def test_it_moves_and_stays_after_uninstall(tmp_path):
    with container_hosts(tmp_path, subnet="10.213.97") as hosts:
        inventory = yaml.safe_load(hosts.inventory.read_text())
        inventory["orders"]["vars"]["raftctl"]["vip"] = {"address": f"{ADDRESS}/29"}
        hosts.inventory.write_text(yaml.safe_dump(inventory))
        hosts.wait_for_mysqld(*MEMBERS)
        hosts.raftctl("bootstrap", "--yes")
        hosts.create_application()
        stage = hosts.stage()
        new = next(name for name in MEMBERS if name != stage.healthy_primary())
        with vip.session(stage, ADDRESS) as idle:
            stage.make_primary(new)
            vip.wait_until_ended(idle)
        with connect(vip.endpoint(stage, ADDRESS), connect_timeout=20.0, timeout=20.0) as conn:
            hosts.play("uninstall.yml", uninstall_confirm="orders")
            assert conn.scalar("SELECT @@hostname") == new
        holders = [name for name in MEMBERS if f" {ADDRESS}\n" in hosts.sh(name, "cat /proc/net/fib_trie")]
        assert holders == [new]
