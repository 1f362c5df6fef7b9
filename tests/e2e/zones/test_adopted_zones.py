"""Servers in use become a cluster with `durability: zone` and a member without a vote; a restore keeps both."""

from __future__ import annotations

import pytest

from raftctl.cli.confirmation import parse_settings
from raftctl.cli.options import Options
from raftctl.client.cluster import open_cluster
from raftctl.host_port import split_address
from raftctl.inventory.load import load_inventory
from tests.support.backups import sandbox_settings
from tests.support.hand_made import replicate, sandbox_sql
from tests.support.stage import CALM, run_raftctl, start_servers


@pytest.mark.timeout(900)
def test_adoption_and_restore_end_with_the_right_votes_and_acknowledgers(tmp_path):
    settings = parse_settings(("durability=zone", *CALM, *sandbox_settings(tmp_path)))
    shape = {"nodes": 3, "witnesses": 2, "non_voters": 1, "zones": ("a", "a", "b", "b", "c", "far")}
    with start_servers(namespaces=False, settings=settings, **shape) as sandbox:
        sql = sandbox_sql(sandbox)
        host, port = split_address(load_inventory(sandbox.inventory).cluster().members()["db1"].mysql)
        replicate(sql, "db1", ("db2", "db3", "r1"), host=host, port=port, semi_sync="")
        for command in (("bootstrap",), ("backup", "create"), ("restore", "--latest")):
            done = run_raftctl(sandbox, *command, "--yes", timeout=400)
            assert done.returncode == 0, done.stderr
            rows = open_cluster(Options(inventory=sandbox.inventory)).status().members
            assert [row.name for row in rows if row.passive] == ["db2"]
            assert [row.name for row in rows if row.vote != "voter"] == ["r1"]
        assert sql("r1", "SELECT id FROM shop.orders") == "-1"
