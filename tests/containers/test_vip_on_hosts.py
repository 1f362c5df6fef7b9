"""The virtual IP works from inside the units' restrictions, with a package's mysqld that listens only on loopback."""

from __future__ import annotations

import pytest
import yaml

from tests.support import vip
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
