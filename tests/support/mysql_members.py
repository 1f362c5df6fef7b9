"""Real, replicating servers with the cluster's accounts, but without controllers."""

from __future__ import annotations

import os
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

from raftctl.cluster.names import ADMIN_USER, REPLICATION_USERS_LIKE
from raftctl.mysql.accounts import REPLICATION_USER_PREFIX, create_admin, keep_accounts, remote_users, replication_user
from raftctl.mysql.connection.client import Connection, Endpoint, connect
from raftctl.mysql.connection.errors import StatementTimeout
from raftctl.mysql.connection.sessions import sessions_of
from raftctl.mysql.replication.replica import Source, point_to, receiver_state, start_applier, start_receiver
from raftctl.mysql.replication.semisync import become_replica, become_source
from raftctl.secret import Secret
from tests.support.mysqld import MySQLFactory, RunningMySQL
from tests.support.waiting import wait_until

PASSWORD = Secret('it\'s a \\ 100% "secret"')
DEADLINE_S = 60.0


class MySQLMember:
    """A server. `admin()` connects as its controller does, `app()` as an application."""

    def __init__(self, name: str, server: RunningMySQL) -> None:
        self.name = name
        self.server = server

    def root(self) -> Connection:
        return self._connect("root", Secret(""))

    def admin(self) -> Connection:
        return self._connect(ADMIN_USER, PASSWORD)

    def app(self) -> Connection:
        return self._connect("app", PASSWORD)

    def as_source_of(self, member: MySQLMember, *, authority: str = "") -> Source:
        return Source(
            host=self.server.address,
            port=self.server.port,
            user=replication_user(member.name),
            password=PASSWORD,
            authority=authority,
        )

    def _connect(self, user: str, password: Secret) -> Connection:
        endpoint = Endpoint(user=user, password=password, unix_socket=str(self.server.socket))
        return connect(endpoint, connect_timeout=DEADLINE_S, timeout=DEADLINE_S)


def start_members(make: MySQLFactory, *names: str, required_acks: int = 0) -> list[MySQLMember]:
    """Start servers that replicate from the first one.

    The first is writable and has an empty table `t.t (id, v)`."""
    members = [MySQLMember(name, make(name)) for name in names]
    for member in members:
        with member.root() as root:
            create_admin(root, PASSWORD)
            keep_accounts(root, dict.fromkeys(remote_users(dict.fromkeys(names, "")), PASSWORD), timeout=DEADLINE_S)
    primary, *replicas = members
    with primary.admin() as admin:
        allow_writes(admin)
    with primary.root() as root:
        root.execute("CREATE DATABASE t")
        new_table(root)
        root.execute("CREATE USER app IDENTIFIED BY %s", (PASSWORD,))
        root.execute("GRANT ALL ON t.* TO app")
    for replica in replicas:
        follow(replica, primary)
    if required_acks:
        with primary.admin() as admin:
            wait_for_acks(admin, required_acks)
    return members


def new_table(root: Connection) -> None:
    """Replace `t.t` by an empty table."""
    root.execute("DROP TABLE IF EXISTS t.t")
    root.execute("CREATE TABLE t.t (id INT PRIMARY KEY AUTO_INCREMENT, v INT)")


def wait_for_acks(conn: Connection, acks: int) -> None:
    become_source(conn, acks, spare=sessions_of(conn, conn.endpoint.user), timeout=DEADLINE_S)


def follow(replica: MySQLMember, source: MySQLMember) -> None:
    with replica.admin() as admin:
        point_to(admin, source.as_source_of(replica), timeout=DEADLINE_S)
        become_replica(admin, acknowledging=True, timeout=DEADLINE_S)
        start_receiver(admin, timeout=DEADLINE_S)
        start_applier(admin, timeout=DEADLINE_S)
        wait_receiving(admin)


def wait_receiving(conn: Connection) -> None:
    wait_until(lambda: receiver_state(conn) == "ON", what="the receiver to connect", timeout=DEADLINE_S)


def wait_until_alone(conn: Connection) -> None:
    """A session ends a little after its client has closed it."""
    others = "SELECT COUNT(*) FROM performance_schema.processlist WHERE COMMAND <> 'Daemon' AND ID <> CONNECTION_ID()"
    wait_until(lambda: conn.scalar(others) == 0, what="the other sessions to end", timeout=DEADLINE_S)


def allow_writes(conn: Connection) -> None:
    conn.execute("SET GLOBAL read_only = OFF")  # also ends super_read_only
    conn.execute("SET GLOBAL offline_mode = OFF")


def locked_out(conn: Connection) -> frozenset[str]:
    """Return the members whose account is locked here and has no session."""
    rows = conn.query(
        "SELECT user AS user FROM mysql.user WHERE account_locked = 'Y' AND user LIKE %s"
        " AND user NOT IN (SELECT USER FROM performance_schema.processlist WHERE USER IS NOT NULL)",
        (REPLICATION_USERS_LIKE,),
    )
    return frozenset(row["user"].removeprefix(REPLICATION_USER_PREFIX) for row in rows)


def executed(member: MySQLMember) -> str:
    with member.admin() as admin:
        return str(admin.scalar("SELECT @@GLOBAL.gtid_executed"))


def values(member: MySQLMember) -> list[int]:
    """Return the values in table t, in the order of writing."""
    with member.root() as root:
        return [row["v"] for row in root.query("SELECT v FROM t.t ORDER BY id")]


def wait_for_stuck_account_statement(conn: Connection) -> None:
    """Wait until an account statement waits for its acknowledgement.

    It first owns a GTID. When it waits, reading the privilege tables hangs. Do not use `conn` afterwards."""
    wait_until(lambda: conn.scalar("SELECT @@GLOBAL.gtid_owned"), what="the statement to own a GTID")
    wait_until(lambda: _hangs(conn), what="the statement to wait")


def _hangs(conn: Connection) -> bool:
    try:
        conn.scalar("SELECT COUNT(*) FROM performance_schema.global_variables", timeout=0.3)
    except StatementTimeout:
        return True
    return False


class Writers:
    """Clients that write in the background, each in its own session."""

    def __init__(self) -> None:
        self._threads = ThreadPoolExecutor(max_workers=8)
        self._connections: list[Connection] = []

    def write(self, member: MySQLMember, value: int) -> Future[int]:
        return self.execute(member.app(), f"INSERT INTO t.t (v) VALUES ({value:d})")

    def execute(self, conn: Connection, sql: str) -> Future[int]:
        """Return a future. Its exception is the error that the client got."""
        self._connections.append(conn)
        return self._threads.submit(conn.execute, sql, timeout=10 * DEADLINE_S)

    def close(self) -> None:
        """Do not wait for the threads: each ends when its server answers or ends."""
        self._threads.shutdown(wait=False, cancel_futures=True)


def lose_the_end(member: MySQLMember, relay_log: Path, *, zeros: bool) -> None:
    """Lose several transactions at the end of the file, as in a power failure. The cut is inside one of them.

    With `zeros`, its new size reached the disk, but not the content."""
    member.server.kill()
    size = relay_log.stat().st_size
    os.truncate(relay_log, size - 2000)
    if zeros:
        os.truncate(relay_log, size)
    member.server.start()
