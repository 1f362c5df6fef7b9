"""Bootstrap takes over the virtual IP of another tool, and its connections."""

from __future__ import annotations

import pytest

from raftctl.bootstrap.adoption import Adoption
from raftctl.bootstrap.checks.finding import failures
from raftctl.bootstrap.run import bootstrap, examine
from raftctl.errors import RaftctlError
from raftctl.inventory.load import load_inventory
from raftctl.sandbox.dba_files import OptionFile
from tests.support import hand_made, vip
from tests.support.namespaces import FOREVER, entries, ip
from tests.support.sandboxes import CALM_SETTINGS
from tests.support.stage import start_servers
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns]


def test_the_address_is_adopted_and_outlasts_a_failed_bootstrap(distribution, monkeypatch):
    shape = {"nodes": 2, "witnesses": 1, "namespaces": True, "vip": True, "settings": CALM_SETTINGS}
    with start_servers(OptionFile(hand_made.SEMI_SYNC), **shape) as sandbox:
        cluster, sql, address = (
            load_inventory(sandbox.inventory).cluster(),
            hand_made.sandbox_sql(sandbox),
            vip.address_of(sandbox),
        )
        hand_made.replicate(sql, "db2", ["db1"], host=cluster.host("db2").address, port=3306)
        for name in ("db1", "db2", "w1"):
            ip(vip.space(sandbox, name), f"address add {address}/32 dev eth0 label eth0:1")
        assert [(one.host, one.check) for one in failures(examine(cluster))] == [("db1", "vip"), ("sandbox", "vip")]
        for name in ("db1", "w1"):
            ip(vip.space(sandbox, name), f"address del {address}/32 dev eth0")

        def on_the_primary():
            return entries(vip.space(sandbox, "db2"))[address]

        def fail_late(adoption):
            wait_until(lambda: on_the_primary()["valid_life_time"] < FOREVER, what="the controller adopts the address")
            adoption._put_back(error := RaftctlError("writes do not resume"))
            raise error

        with hand_made.Shop(address, 3306).writing() as shop:
            with monkeypatch.context() as patch:
                patch.setattr(Adoption, "require_writes", fail_late)
                with pytest.raises(RaftctlError, match="writes do not resume"):
                    bootstrap(cluster)
            assert on_the_primary()["valid_life_time"] == FOREVER
            shop.wait_for_writes()
            assert bootstrap(cluster).primary == "db2"
            shop.wait_for_writes()
        assert (shop.connections, on_the_primary()["label"]) == (1, "eth0:1")
        assert on_the_primary()["valid_life_time"] < FOREVER
        assert [one.severity for one in examine(cluster) if one.check == "vip"] == ["pass", "pass"]
        shop.verify(sql, ["db1", "db2"])
