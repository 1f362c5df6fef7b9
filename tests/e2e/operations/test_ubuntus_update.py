"""Ubuntu's package alters root in a mysqld of its own. That costs no copy, and the cluster can still fail over."""

from __future__ import annotations

import pytest

from raftctl.sandbox.base import Target
from tests.support.faults.packages import run_own_mysqld
from tests.support.sandboxes import query

pytestmark = [pytest.mark.mysql, pytest.mark.netns]  # as root, who can still log in afterwards

AT_INSTALLATION = "INSTALL PLUGIN auth_socket SONAME 'auth_socket.so'"
AT_EACH_UPDATE = "ALTER USER 'root'@'localhost' IDENTIFIED WITH 'auth_socket'"
PLUGIN = "SELECT plugin FROM mysql.user WHERE user = 'root' AND host = 'localhost'"


def test_both_replicas_are_updated_and_then_the_primary_dies(either):
    primary = either.healthy_primary()
    with either.writing() as writer:
        for member in sorted(set(either.sandbox.layout.names) - {primary}):
            either.sandbox.stop(member, Target.MYSQLD)
            run_own_mysqld(either, member, AT_INSTALLATION, AT_EACH_UPDATE)
            either.sandbox.start(member, Target.MYSQLD)
            assert either.wait_for_entries("errant-repaired", member)[-1].detail["count"] == 1
            assert either.healthy_primary() == primary
            assert query(either.sandbox, member, PLUGIN) == "auth_socket"
        either.sandbox.kill(primary, Target.MYSQLD, restart=False)
        either.wait_new_primary(primary)
        assert writer.wait_for(20, 60)
        either.sandbox.start(primary, Target.MYSQLD)
        either.wait_healthy()
    either.verify(writer)
    assert not {"rebuild-started", "errant-transactions"} & {entry.kind for entry in either.history()}, either.story()
