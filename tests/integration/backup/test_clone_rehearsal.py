"""A restore learns before its point of no return whether MySQL would refuse the CLONE."""

from __future__ import annotations

import pytest

from raftctl.errors import MySQLError
from raftctl.mysql.replication.clone import check_clone
from tests.support.mysql_members import executed, start_members

pytestmark = pytest.mark.mysql


def test_a_rehearsal_compares_the_servers_and_changes_nothing(mysqld_factory):
    db1, db2 = start_members(mysqld_factory, "db1", "db2")
    with db2.admin() as recipient, db1.root() as donor:
        recipient.execute("STOP REPLICA")
        before = executed(db2)
        donor.execute("CREATE DATABASE only_there")
        check_clone(recipient, db1.as_source_of(db2), timeout=60)
        donor.execute("SET GLOBAL character_set_server = latin1")
        with pytest.raises(MySQLError) as refused:
            check_clone(recipient, db1.as_source_of(db2), timeout=60)
    assert refused.value.code == 3868  # ER_CLONE_CONFIG
    assert executed(db2) == before
