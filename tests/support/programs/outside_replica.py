"""Somebody else's replica: a mysqld that is not a member, and reads a member's binary log.

It runs in this machine's network namespace. A sandbox's partitions drop only packets between members, so it stays
connected to its source, on whichever side that is."""

from __future__ import annotations

import contextlib
import itertools
from collections.abc import Iterator
from typing import Final

from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Connection, Endpoint, Row, connect
from raftctl.mysql.connection.errors import ConnectionLost
from raftctl.secret import Secret
from tests.support.mysqld import RunningMySQL, mysql_distribution, mysqld_maker
from tests.support.stage import Stage
from tests.support.waiting import wait_until

USER: Final = "reporting"
PASSWORD: Final = Secret("of-an-outsider-0")
CALL_SECONDS: Final = 30.0
CLONE_SECONDS: Final = 120.0
HOUR_SECONDS: Final = 3600
_SERVER_IDS: Final = itertools.count(1001)


class OutsideReplica:
    """`source`: the member that it was last pointed to. `server`: its process.

    Without `applies` it has no data and only receives, like a CDC reader. It then starts at its source's current
    position whenever it is pointed somewhere, so transactions that a failover has dropped never hinder it.
    Without `reconnects`, a lost connection stays lost until `point_to`."""

    def __init__(self, stage: Stage, server: RunningMySQL, *, semi_sync: bool, applies: bool, reconnects: bool) -> None:
        self._stage = stage
        self._applies = applies
        self._reconnects = reconnects
        self.server = server
        self.server_id = server.server_id
        self.semi_sync = semi_sync
        self.source = ""

    def connect(self) -> Connection:
        """Log in there as root."""
        root = Endpoint(user="root", password=Secret(""), unix_socket=str(self.server.socket))
        return connect(root, connect_timeout=CALL_SECONDS, timeout=CALL_SECONDS)

    def seed(self, member: str) -> None:
        """Replace its data with a CLONE of `member`."""
        donor = self._stage.endpoint(member)
        with self.connect() as conn:
            conn.execute("STOP REPLICA")
            conn.execute("SET GLOBAL super_read_only = OFF, GLOBAL clone_valid_donor_list = %s", (str(donor),))
            if self._stage.sandbox.layout.engine == "group":  # CLONE needs the donor's plugins
                conn.execute("INSTALL PLUGIN group_replication SONAME 'group_replication.so'")
            with contextlib.suppress(ConnectionLost):
                clone = "CLONE INSTANCE FROM %s@%s:%s IDENTIFIED BY %s REQUIRE SSL"
                conn.execute(clone, (USER, donor.host, donor.port, PASSWORD), timeout=CLONE_SECONDS)
        self.server.wait_exit()
        self.server.start()

    def point_to(self, member: str, *, semi_sync: bool | None = None, timeout: float = CALL_SECONDS) -> None:
        """Replicate from `member`, and wait until it is connected. `semi_sync`: None keeps it as it is."""
        source = self._stage.endpoint(member)
        self.source = member
        self.semi_sync = self.semi_sync if semi_sync is None else semi_sync
        with self.connect() as conn:
            conn.execute("STOP REPLICA")
            conn.execute("RESET REPLICA ALL FOR CHANNEL ''" if self._channel() else "DO 0")
            if not self._applies:
                conn.execute("RESET BINARY LOGS AND GTIDS" if _is_recent(conn) else "RESET MASTER")
                conn.execute("SET GLOBAL gtid_purged = %s", (str(self._stage.executed(member)),))
            conn.execute("SET GLOBAL rpl_semi_sync_replica_enabled = %s", (int(self.semi_sync),))
            conn.execute(
                "CHANGE REPLICATION SOURCE TO SOURCE_HOST = %s, SOURCE_PORT = %s, SOURCE_USER = %s,"
                " SOURCE_PASSWORD = %s, SOURCE_SSL = 1, SOURCE_AUTO_POSITION = 1, SOURCE_HEARTBEAT_PERIOD = 1,"
                " SOURCE_CONNECT_RETRY = %s, SOURCE_RETRY_COUNT = 100000 FOR CHANNEL ''",
                (source.host, source.port, USER, PASSWORD, 1 if self._reconnects else HOUR_SECONDS),
            )
            conn.execute(f"START REPLICA {'' if self._applies else 'IO_THREAD'} FOR CHANNEL ''")
        try:
            wait_until(self.is_connected, what=f"the outside replica reads from {member}", timeout=timeout)
        except AssertionError as error:
            raise AssertionError(f"{error}: {self._channel().get('Last_IO_Error')}") from None

    def is_connected(self) -> bool:
        """Whether its source has begun to send, and the connection still exists."""
        channel = self._channel()
        return channel.get("Replica_IO_Running") == "Yes" and bool(channel["Source_Log_File"])

    def received(self) -> GTIDSet:
        """Return the transactions that it has, applied or not."""
        channel = self._channel()
        return GTIDSet.parse(channel["Executed_Gtid_Set"]) | GTIDSet.parse(channel["Retrieved_Gtid_Set"])

    def stop(self) -> None:
        """STOP REPLICA. `point_to` starts it again."""
        with self.connect() as conn:
            conn.execute("STOP REPLICA")

    def freeze(self) -> None:
        """It stays connected, but acknowledges nothing. Only `thaw` works then."""
        self.server.freeze()

    def thaw(self) -> None:
        self.server.thaw()

    def _channel(self) -> Row:
        with self.connect() as conn:
            return next((row for row in conn.query("SHOW REPLICA STATUS") if not row["Channel_Name"]), {})


@contextlib.contextmanager
def outside_replica(
    stage: Stage, member: str | None, *, semi_sync: bool, applies: bool = True, reconnects: bool = True
) -> Iterator[OutsideReplica]:
    """Start a mysqld that replicates from `member` as USER, and kill it at the end. The cluster needs a primary.

    With None for `member`, it waits for `point_to`. The server dies with the thread that starts or seeds it."""
    primary = stage.wait(lambda status: status.primary, "a primary").primary
    assert primary
    donor = member or primary
    _make_account(stage, primary, donor)
    with mysqld_maker(mysql_distribution()) as make:
        # With the long timeout, it also stays connected to a frozen source.
        server = make("outsider", server_id=next(_SERVER_IDS), replica_net_timeout=HOUR_SECONDS, sync_relay_log=0)
        replica = OutsideReplica(stage, server, semi_sync=semi_sync, applies=applies, reconnects=reconnects)
        if applies and _has_purged(stage, donor):
            replica.seed(donor)
        if member:
            replica.point_to(member)
        yield replica


def _make_account(stage: Stage, primary: str, member: str) -> None:
    with connect(stage.own_endpoint(primary), connect_timeout=CALL_SECONDS, timeout=CALL_SECONDS) as conn:
        conn.execute("CREATE USER IF NOT EXISTS %s IDENTIFIED BY %s", (USER, PASSWORD))
        conn.execute("GRANT REPLICATION SLAVE, BACKUP_ADMIN ON *.* TO %s", (USER,))
    made = stage.executed(primary)

    def has_it() -> bool:
        with contextlib.suppress(MySQLError):
            return made <= stage.executed(member)
        return False

    wait_until(has_it, what=f"{member} has the outsider's account")


def _has_purged(stage: Stage, member: str) -> bool:
    """Whether the binary logs of `member` do not reach back to an empty server."""
    with connect(stage.own_endpoint(member), connect_timeout=CALL_SECONDS, timeout=CALL_SECONDS) as conn:
        return bool(conn.scalar("SELECT @@GLOBAL.gtid_purged"))


def _is_recent(conn: Connection) -> bool:
    return bool(conn.scalar("SELECT 0 /*!80200 + 1 */"))
