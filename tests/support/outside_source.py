"""A MySQL server outside the cluster, with an account like the one that RDS gives."""

from __future__ import annotations

import contextlib
import dataclasses
import os
import subprocess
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
from raftctl.sandbox.distribution import find_or_fetch
from raftctl.sandbox.mysqld import write_private
from raftctl.sandbox.network import LOOPBACK
from raftctl.secret import Secret
from tests.support.hosts.layouts import mysql_8_0
from tests.support.mysql_series import NEW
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
    sandbox: AnySandbox | None = None, *, is_8_0: bool = False, series: str = "", **options: Any
) -> Iterator[OutsideSource]:
    """Start a writable server without transactions, which the running `sandbox` can reach.

    `series`: see `of_series`. `options`: for mysqld."""
    network = sandbox.layout.network() if sandbox else None
    address = network.outside_address if network else LOOPBACK
    own = {"server_id": SERVER_ID, "bind_address": address, "read_only": "OFF", "super_read_only": "OFF"}
    with of_series("8.0" if is_8_0 else series):
        distribution = find_or_fetch() if is_8_0 or series else mysql_distribution()
    with mysqld_maker(distribution) as make:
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


@contextlib.contextmanager
def of_series(series: str) -> Iterator[None]:
    """Let the servers that are chosen meanwhile be of MySQL "8.0", "8.4" or "9". "": of the series under test."""
    path = os.environ["PATH"].split(os.pathsep)
    if series == "9":  # the one that a sandbox fetches
        path = [directory for directory in path if not Path(directory, "mysqld").exists()]
    elif series:
        prefix = mysql_8_0() if series == "8.0" else NEW
        if prefix is None or not prefix.exists():
            pytest.skip(f"MySQL {series} is missing: run `make older`")
        path.insert(0, f"{prefix}/bin")
    with mock.patch.dict(os.environ, PATH=os.pathsep.join(path)):
        if series:
            if not ".".join(map(str, (found := find_or_fetch()).version)).startswith(series):
                pytest.skip(f"the MySQL of this machine is not of the series {series}: {found.origin}")
            os.environ["RAFTCTL_TEST_MYSQL"] = series
        yield


def load_zones(server: RunningMySQL | Path, *names: str) -> None:
    """Load these time zones as a DBA would, through a server or its socket."""
    client = find_or_fetch().client_argv
    program = [*client[:-1], str(Path(client[-1]).with_name("mysql_tzinfo_to_sql"))]
    socket = server if isinstance(server, Path) else server.socket
    for name in names:
        statements = subprocess.check_output([*program, f"/usr/share/zoneinfo/{name}", name], timeout=60)
        login = ("--no-defaults", "--user=root", f"--socket={socket}", "mysql")
        subprocess.run([*client, *login], input=statements, timeout=120, check=True)
