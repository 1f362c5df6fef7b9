"""The virtual IP works from inside the units' restrictions, with a package's mysqld that listens only on loopback."""

from __future__ import annotations

import pytest
import yaml

from tests.support import vip
from tests.support.drivers.run import run_driver
from tests.support.hosts.container_hosts import container_hosts

pytestmark = [pytest.mark.docker, pytest.mark.timeout(1200)]

FIRST, SECOND = "10.213.97.13", "10.213.97.14"


def test_it_is_taken_changed_and_left_by_uninstall(tmp_path):
    with container_hosts(tmp_path, subnet="10.213.97", names=["db1"]) as hosts:
        inventory = yaml.safe_load(hosts.inventory.read_text())
        inventory["orders"]["vars"]["raftctl"]["vip"] = {"address": f"{FIRST}/29"}
        hosts.inventory.write_text(yaml.safe_dump(inventory))
        hosts.wait_for_mysqld("db1")
        hosts.raftctl("bootstrap", "--yes")
        hosts.create_application()
        stage = hosts.stage()
        with vip.session(stage, FIRST) as idle:
            hosts.raftctl("config", "set", f"vip.address={SECOND}/29", "--yes")
            vip.wait_until_ended(idle)
        with vip.session(stage, SECOND) as conn:
            hosts.play("uninstall.yml", uninstall_confirm="orders")
            assert conn.scalar("SELECT SLEEP(15)") == 0  # longer than the lifetime that the address had


def test_requests_get_no_error_in_a_warm_switchover(tmp_path):
    with container_hosts(tmp_path, subnet="10.213.97") as hosts:
        inventory = yaml.safe_load(hosts.inventory.read_text())
        inventory["orders"]["vars"]["raftctl"]["vip"] = {"address": f"{SECOND}/29"}
        hosts.inventory.write_text(yaml.safe_dump(inventory))
        for name in ("db1", "db2", "db3"):
            hosts.wait_for_mysqld(name)
        hosts.raftctl("bootstrap", "--yes")
        hosts.create_application()
        stage = hosts.stage()
        with run_driver("php", vip.endpoint(stage, SECOND), stage.database, think_ms=300) as load:
            hosts.raftctl("switchover", "--warm", "--yes")
            load.wait_for_all(other_than=load.commits()[0].server)
        assert load.errors() == []
