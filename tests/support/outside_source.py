"""A MySQL server outside the cluster, with an account like the one that RDS gives."""

from __future__ import annotations

import contextlib
import dataclasses
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from raftctl.cluster.gtid import GTIDSet
from raftctl.mysql.connection.client import Connection, Endpoint, Row, connect, unverified_tls
from raftctl.mysql.connection.variables import gtid_executed
from raftctl.mysql.option_files import quoted
from raftctl.sandbox.cluster import AnySandbox
from raftctl.sandbox.distribution import MySQLDistribution, find_or_fetch
from raftctl.sandbox.mysqld import write_private
from raftctl.sandbox.network import LOOPBACK
from raftctl.secret import Secret
from tests.support.hosts.layouts import mysql_8_0
from tests.support.mysqld import RunningMySQL, mysql_distribution, mysqld_maker

USER, PASSWORD = "mover", "m0ve #it'\\\"out"
SERVER_ID = 4711
# Without RELOAD: RDS grants it, but refuses the global read lock.
PRIVILEGES = """SELECT, INSERT, UPDATE, DELETE, CREATE, DROP, PROCESS, REFERENCES, INDEX, ALTER, SHOW DATABASES,
CREATE TEMPORARY TABLES, LOCK TABLES, EXECUTE, REPLICATION SLAVE, REPLICATION CLIENT, CREATE VIEW, SHOW VIEW,
CREATE ROUTINE, ALTER ROUTINE, CREATE USER, EVENT, TRIGGER"""


@dataclasses.dataclass(frozen=True)
class OutsideSource:
    """`server` has pid, kill, start, freeze and thaw. `endpoint` and `defaults_file` have the account's login."""

    server: RunningMySQL
    endpoint: Endpoint
    defaults_file: Path

    @property
    def authority(self) -> Path:
        return self.server.datadir / "ca.pem"

    def root(self) -> Connection:
        endpoint = Endpoint(user="root", password=Secret(""), unix_socket=str(self.server.socket))
        return connect(endpoint, connect_timeout=30.0, timeout=120.0)

    def sql(self, *statements: str) -> list[Row]:
        """Run them as root in one session, and return the rows of the last one."""
        with self.root() as conn:
            return [conn.query(statement) for statement in statements][-1]

    def executed(self) -> GTIDSet:
        with self.root() as conn:
            return gtid_executed(conn)


@contextlib.contextmanager
def outside_source(
    sandbox: AnySandbox | None = None, *, is_8_0: bool = False, **options: Any
) -> Iterator[OutsideSource]:
    """Start a writable server without transactions, which the running `sandbox` can reach. `options`: for mysqld."""
    network = sandbox.layout.network() if sandbox else None
    address = network.outside_address if network else LOOPBACK
    own = {"server_id": SERVER_ID, "bind_address": address, "read_only": "OFF", "super_read_only": "OFF"}
    with mysqld_maker(_distribution_8_0() if is_8_0 else mysql_distribution()) as make:
        server = make("source", **own | options)
        endpoint = Endpoint(user=USER, password=Secret(PASSWORD), host=address, port=server.port, tls=unverified_tls())
        source = OutsideSource(server, endpoint, server.datadir.with_name("source.cnf"))
        login = f"[client]\nhost={address}\nport={server.port}\nuser={USER}\npassword={quoted(PASSWORD)}\n"
        write_private(source.defaults_file, login)
        with source.root() as conn:
            conn.execute("SET sql_log_bin = 0")
            conn.execute("CREATE USER %s IDENTIFIED BY %s REQUIRE SSL", (USER, PASSWORD))
            conn.execute(f"GRANT {PRIVILEGES} ON *.* TO {USER} WITH GRANT OPTION")
        yield source


def _distribution_8_0() -> MySQLDistribution:
    if (prefix := mysql_8_0()) is None:
        pytest.skip("MySQL 8.0 is missing: run `make older`")
    with mock.patch.dict(os.environ, PATH=f"{prefix}/bin:{os.environ['PATH']}"):
        found = find_or_fetch()
    assert found.version[:2] == (8, 0), found.origin
    return found
