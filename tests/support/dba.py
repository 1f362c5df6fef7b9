"""A DBA with many privileges, whose sessions raftctl does not count as its own."""

from __future__ import annotations

import dataclasses

from raftctl.cluster.gtid import GTIDSet
from raftctl.mysql.connection.client import Endpoint, connect
from raftctl.secret import Secret
from tests.support.stage import Stage
from tests.support.waiting import wait_until

_PASSWORD = Secret("of-a-test-0")
_PRIVILEGES = (
    "BACKUP_ADMIN",
    "CONNECTION_ADMIN",
    "PERSIST_RO_VARIABLES_ADMIN",
    "RELOAD",
    "SYSTEM_VARIABLES_ADMIN",
)


def dba_of(stage: Stage, member: str) -> Endpoint:
    """Return a login on `member` that offline mode does not end.

    It may back up, lock tables and set system variables."""
    made = make_dba(stage)
    wait_until(lambda: made <= stage.executed(member), what=f"{member} has the account")
    return dba_login(stage, member)


def dba_login(stage: Stage, member: str) -> Endpoint:
    """Return the login of an account that the member already has."""
    return dataclasses.replace(stage.own_endpoint(member), user="dba", password=_PASSWORD)


def make_dba(stage: Stage) -> GTIDSet:
    """Create the account on the primary. Returns the transactions that created it."""
    primary = stage.wait(lambda s: s.primary, "a primary").primary
    assert primary
    with connect(stage.own_endpoint(primary), connect_timeout=10.0, timeout=30.0) as conn:
        conn.execute("CREATE USER IF NOT EXISTS dba IDENTIFIED BY %s", (_PASSWORD,))
        conn.execute(f"GRANT {', '.join(_PRIVILEGES)} ON *.* TO dba")
        return GTIDSet.parse(conn.scalar("SELECT @@GLOBAL.gtid_executed"))
