"""A MySQL group as a DBA sets it up with MySQL's manual, on the servers of a sandbox without controllers."""

from __future__ import annotations

import contextlib
import dataclasses
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

from raftctl.cli.options import Options
from raftctl.client.cluster import open_cluster
from raftctl.mysql.connection.client import Connection, Endpoint, connect, unverified_tls
from raftctl.mysql.group.plugin import read_view
from raftctl.reports.group_view import GroupState
from raftctl.sandbox.cluster import AnySandbox, exclusive, open_or_plan
from raftctl.sandbox.layout import Shape
from raftctl.secret import Secret
from tests.support.cluster_logs import watched_sandbox
from tests.support.stage import Stage
from tests.support.waiting import wait_until

GROUP_NAME = "8a94f357-aab4-11f0-9a3c-02fc00000001"
PASSWORD = "of the DBA"
XCOM_PORT = 33061
_SECONDS = 60.0
_APP = Endpoint(user="app", password=Secret(PASSWORD), tls=unverified_tls())


@contextlib.contextmanager
def existing_group(*, stack: str, nodes: int = 3, expel_timeout: int = 0) -> Iterator[AnySandbox]:
    """Start a group with an application's database `app`. Remove everything at the end.

    With an `expel_timeout` above 0, MySQL looks for members to expel only every 15 seconds."""
    parent = Path(tempfile.mkdtemp(prefix="rc-"))  # a unix socket's path must stay short
    sandbox = None
    try:
        with watched_sandbox(parent / "s"):
            with exclusive(parent / "s"):
                sandbox = open_or_plan(parent / "s", Shape(nodes, 0, True, {"engine": "group"}, ""))
                sandbox.write_inventory()
                sandbox.start_all()
            for name in sandbox.layout.names:
                _start_member(sandbox, name, stack, expel_timeout, founds=name == sandbox.layout.names[0])
            yield sandbox
    finally:
        if sandbox is not None:
            sandbox.down(purge=True)
        shutil.rmtree(parent, ignore_errors=True)


def root(sandbox: AnySandbox, name: str) -> Connection:
    """Log in as the DBA."""
    socket = sandbox.layout.place(sandbox.directory, sandbox.layout.member(name)).socket
    return connect(
        Endpoint(user="root", password=Secret(""), unix_socket=str(socket)), connect_timeout=10.0, timeout=_SECONDS
    )


def application(sandbox: AnySandbox, name: str) -> Endpoint:
    """Return how the application logs in to a member."""
    place = sandbox.layout.place(sandbox.directory, sandbox.layout.member(name))
    return dataclasses.replace(_APP, host=place.address, port=place.port)


def _start_member(sandbox: AnySandbox, name: str, stack: str, expel_timeout: int, *, founds: bool) -> None:
    places = [sandbox.layout.place(sandbox.directory, member) for member in sandbox.layout.members]
    ports = {place.address: place.port if stack == "MYSQL" else XCOM_PORT for place in places}
    own = sandbox.layout.place(sandbox.directory, sandbox.layout.member(name)).address
    settings = {
        "group_name": GROUP_NAME,
        "communication_stack": stack,
        "local_address": f"{own}:{ports[own]}",
        "group_seeds": ",".join(f"{address}:{port}" for address, port in ports.items()),
        "recovery_get_public_key": "ON",
        "start_on_boot": "ON",
        "member_expel_timeout": expel_timeout,
    }
    with root(sandbox, name) as conn:
        conn.execute("SET GLOBAL super_read_only = OFF")
        conn.execute("SET SESSION sql_log_bin = 0")
        conn.execute("CREATE USER rpl_user@'%%' IDENTIFIED BY %s", (PASSWORD,))
        privileges = "REPLICATION SLAVE, CONNECTION_ADMIN, BACKUP_ADMIN, GROUP_REPLICATION_STREAM"
        conn.execute(f"GRANT {privileges} ON *.* TO rpl_user@'%'")
        conn.execute("SET SESSION sql_log_bin = 1")
        conn.execute(
            "CHANGE REPLICATION SOURCE TO SOURCE_USER = 'rpl_user', SOURCE_PASSWORD = %s"
            " FOR CHANNEL 'group_replication_recovery'",
            (PASSWORD,),
        )
        for setting, value in settings.items():
            conn.execute(f"SET PERSIST group_replication_{setting} = %s", (value,))
        if founds:
            conn.execute("SET GLOBAL group_replication_bootstrap_group = ON")
        conn.execute("START GROUP_REPLICATION")
        conn.execute("SET GLOBAL group_replication_bootstrap_group = OFF")
        if founds:
            conn.execute("CREATE DATABASE app")
            conn.execute("CREATE USER app@'%%' IDENTIFIED BY %s", (PASSWORD,))
            conn.execute("GRANT ALL ON app.* TO app@'%'")
        wait_until(lambda: read_view(conn).state is GroupState.ONLINE, what=f"{name} to be online")


def stage_on(sandbox: AnySandbox) -> Stage:
    """Return the stage for an adopted group."""
    return Stage(sandbox, open_cluster(Options(inventory=sandbox.inventory)), "app", _APP)
