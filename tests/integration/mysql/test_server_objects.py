"""What `read_objects` sees on each series of MySQL, and with which privileges."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator

import pytest

from raftctl.errors import MySQLError
from raftctl.mysql.accounts import ADMIN_USER, create_admin
from raftctl.mysql.connection.client import connect
from raftctl.mysql.observe.server_facts import mysql_facts
from raftctl.mysql.observe.server_objects import read_objects
from raftctl.reports.server_objects import Kind, ServerObjects, missing
from raftctl.secret import Secret
from tests.support.outside_source import OutsideSource, load_zones, of_series, outside_source

pytestmark = pytest.mark.mysql

OWN_PASSWORD, REMOTE_PASSWORD = Secret("Own-pa55word"), "remote-secret"
QUERY_TIMEOUT = 3024
CREATE = (
    "INSTALL COMPONENT 'file://component_query_attributes', 'file://component_log_sink_json'",
    "INSTALL PLUGIN mysql_no_login SONAME 'mysql_no_login.so'",
    "INSTALL PLUGIN group_replication SONAME 'group_replication.so'",
    "CREATE FUNCTION service_release_locks RETURNS INT SONAME 'locking_service.so'",
    f"CREATE SERVER Billing FOREIGN DATA WRAPPER mysql OPTIONS (USER 'u', PASSWORD '{REMOTE_PASSWORD}')",
    "CREATE RESOURCE GROUP Batch TYPE = USER",
)
REMOVE = (
    "UNINSTALL COMPONENT 'file://component_query_attributes'",
    "UNINSTALL PLUGIN mysql_no_login",
    "DROP FUNCTION service_release_locks",
)


@pytest.fixture(scope="module", params=["8.0", "8.4", "9"])
def server(request: pytest.FixtureRequest) -> Iterator[OutsideSource]:
    with outside_source(series=request.param) as started, of_series(request.param):
        with started.root() as conn:
            create_admin(conn, OWN_PASSWORD)
        yield started


def as_controller(server: OutsideSource) -> ServerObjects:
    with server.root() as root:
        endpoint = dataclasses.replace(root.endpoint, user=ADMIN_USER, password=OWN_PASSWORD)
    with connect(endpoint, connect_timeout=30.0, timeout=30.0) as conn:
        return read_objects(conn)


def test_what_an_application_can_use_is_found_and_its_statement_creates_it(server: OutsideSource) -> None:
    bare = as_controller(server)
    server.sql(*CREATE)
    load_zones(server.server, "UTC")
    full = as_controller(server)
    lacking = missing(bare, {"db1": full}, settled=["db1"])
    assert [(one.kind, one.name) for one in lacking] == [
        (Kind.COMPONENT, "component_query_attributes"),
        (Kind.PLUGIN, "mysql_no_login"),
        (Kind.FUNCTION, "service_release_locks"),
        (Kind.SERVER, "billing"),
        (Kind.RESOURCE_GROUP, "batch"),
        (Kind.TIME_ZONES, ""),
    ]
    assert full.found[Kind.PROVIDED_FUNCTION].keys() == {"mysql_query_attribute_string"}
    assert REMOTE_PASSWORD not in repr(full)
    server.sql(*REMOVE, *(one.statement for one in lacking if one.statement))
    assert as_controller(server) == full


def test_what_the_account_may_not_see_is_unknown(server: OutsideSource) -> None:
    assert as_controller(server).found.keys() == set(Kind)
    server.sql(f"REVOKE SELECT, RESOURCE_GROUP_USER ON *.* FROM {ADMIN_USER}@localhost")
    assert as_controller(server).found.keys() == {Kind.PLUGIN, Kind.FUNCTION, Kind.PROVIDED_FUNCTION}
    with server.root() as conn:
        create_admin(conn, OWN_PASSWORD)
    assert as_controller(server).found.keys() == set(Kind)


def test_mysqld_ends_a_read_that_waits_for_a_lock(server: OutsideSource) -> None:
    with server.root() as locker, server.root() as conn:
        locker.execute("LOCK TABLES mysql.time_zone_name WRITE")
        with pytest.raises(MySQLError) as failed:
            read_objects(conn)
        assert failed.value.code == QUERY_TIMEOUT
        assert mysql_facts(conn, is_admin=True, own_account=True).objects is None
