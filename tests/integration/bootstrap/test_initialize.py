"""The first log entry needs a moment without writes on the first primary."""

from __future__ import annotations

from typing import Any, cast

import pytest

from raftctl.bootstrap import formation
from raftctl.client.api import ApiClient
from raftctl.errors import RaftctlError, RefusedError
from raftctl.inventory.load import parse_inventory
from raftctl.mysql.observe.probe import observe
from tests.support.mysql_members import MySQLMember, start_members, values
from tests.support.mysqld import MySQLFactory
from tests.support.waiting import wait_until

pytestmark = pytest.mark.mysql

CLUSTER = parse_inventory(b"""
orders:
  vars: {raftctl: }
  hosts: {db1: {ansible_host: 192.0.2.1}, db2: {ansible_host: 192.0.2.2}, db3: {ansible_host: 192.0.2.3}}
""").cluster()
SETTING = "SELECT COUNT(*) FROM performance_schema.processlist WHERE INFO LIKE 'SET GLOBAL%'"


class Controllers:
    """Take the first log entry."""

    entries = 0

    def post(self, *_: Any) -> None:
        self.entries += 1


def initialize(db1: MySQLMember, controllers: Controllers) -> None:
    with db1.admin() as admin:
        endpoint = admin.endpoint
    api = cast(ApiClient, controllers)
    formation.initialize(api, CLUSTER, primary="db1", endpoint=endpoint, by="me", timeout=0.1)


def test_a_long_statement_does_not_make_the_server_read_only_later(mysqld_factory: MySQLFactory) -> None:
    (db1,) = start_members(mysqld_factory, "db1")
    controllers = Controllers()
    with db1.app() as batch, db1.root() as root:
        batch.execute("LOCK TABLES t.t WRITE")  # delays SET GLOBAL super_read_only like a running UPDATE
        with pytest.raises(RaftctlError) as caught:
            initialize(db1, controllers)
        batch.execute("UNLOCK TABLES")
        wait_until(lambda: not root.scalar(SETTING), what="no statement to change the server any more")
        assert observe(root).writable
        batch.execute("INSERT INTO t.t (v) VALUES (1)")
        assert (type(caught.value), controllers.entries) == (RefusedError, 0)

        initialize(db1, controllers)
        assert (observe(root).writable, controllers.entries) == (False, 1)
    assert values(db1) == [1]
