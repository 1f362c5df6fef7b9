"""Write to a replica by mistake, as a DBA with all privileges can."""

from __future__ import annotations

from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import connect
from tests.support.stage import Stage
from tests.support.waiting import wait_until

_USER = "made_by_mistake"


def write_errant(stage: Stage, member: str) -> GTIDSet:
    """Write to a replica, and return the transaction."""
    uuid, before = _written(stage, member)
    create_user(stage, member, _USER, log=True)
    return (_written(stage, member)[1] - before).restrict(uuid)


def undo_errant(stage: Stage, member: str) -> None:
    """Undo the write without another errant transaction."""
    _insist(stage, member, "DROP USER %s@'localhost'", _USER, log=False, exists=False)


def create_user(stage: Stage, member: str, name: str, *, log: bool) -> None:
    """Create a user on a replica. `log`: as a transaction."""
    _insist(stage, member, "CREATE USER %s@'localhost' ACCOUNT LOCK", name, log=log, exists=True)


def _insist(stage: Stage, member: str, statement: str, name: str, *, log: bool, exists: bool) -> None:
    """Write to a replica once, before the controller makes it read-only.

    The controller may kill the mysqld for that. So look for the user again after each failure."""

    def attempt() -> bool:
        try:
            with connect(stage.own_endpoint(member), connect_timeout=10.0, timeout=10.0) as conn:
                if conn.scalar("SELECT COUNT(*) FROM mysql.user WHERE user = %s", (name,)) == exists:
                    return True
                conn.execute("SET SESSION sql_log_bin = %s", (int(log),))
                conn.execute("SET GLOBAL super_read_only = OFF")
                conn.execute(statement, (name,))
                conn.execute("SET GLOBAL super_read_only = ON")
        except MySQLError:
            return False
        return True

    wait_until(attempt, what=f"{statement} on {member}")


def _written(stage: Stage, member: str) -> tuple[str, GTIDSet]:
    """Return the server's UUID and its transactions. Waits while the mysqld restarts."""

    def attempt() -> tuple[str, GTIDSet] | None:
        try:
            with connect(stage.own_endpoint(member), connect_timeout=10.0, timeout=10.0) as conn:
                return conn.scalar("SELECT @@server_uuid"), GTIDSet.parse(conn.scalar("SELECT @@GLOBAL.gtid_executed"))
        except MySQLError:
            return None

    return wait_until(attempt, what=f"the transactions of {member}")
