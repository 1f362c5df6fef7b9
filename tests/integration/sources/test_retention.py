"""The retention of binary logs, on a MySQL that imitates the managed services. The account is the manual's."""

from __future__ import annotations

import dataclasses
import math
import re
import socket
from functools import partial
from pathlib import Path

import pytest

from raftctl.mysql.connection.client import connect
from raftctl.mysql.connection.variables import pairs
from raftctl.mysql.sources import retention
from raftctl.mysql.sources.copy_checks import CopyCheck
from raftctl.mysql.sources.retention import BYTES_PER_HOUR, Keeper, Retention
from tests.support.outside_source import PRIVILEGES, USER, outside_source

pytestmark = pytest.mark.mysql

MANUAL = Path(__file__).parents[3] / "docs/start/move-from-rds.md"
GRANT = re.search(r"(?m)^(GRANT .* TO) move;$", MANUAL.read_text())[1] + f" {USER}"
RDS = (
    "CREATE TABLE mysql.rds_configuration (name VARCHAR(100) PRIMARY KEY, value VARCHAR(100), description TEXT)",
    "INSERT INTO mysql.rds_configuration (name, value) VALUES ('source delay', 0), ('binlog retention hours', NULL)",
    "CREATE PROCEDURE mysql.rds_show_configuration() SELECT name, value, description FROM mysql.rds_configuration",
)
SHOW = "PROCEDURE mysql.rds_show_configuration"


@pytest.fixture(scope="module")
def started():
    with outside_source(is_8_0=True) as server:
        server.sql("CREATE DATABASE shop")
        yield server


@pytest.fixture
def source(started):
    started.sql(f"REVOKE {PRIVILEGES} ON *.* FROM {USER}", GRANT)
    yield started
    started.sql(
        "DROP TABLE IF EXISTS mysql.rds_configuration",
        "DROP PROCEDURE IF EXISTS mysql.rds_show_configuration",
        "SET GLOBAL binlog_expire_logs_seconds = DEFAULT",
    )


def read(source, **marks):
    """`marks`: read-only variables, as the service has them."""
    with connect(source.endpoint, connect_timeout=30, timeout=30) as conn:
        return retention.read(conn, pairs(conn, "SHOW GLOBAL VARIABLES") | marks)


def verdict(found, copied_hours=0):
    problems, warnings = retention.judge(found, copied_hours * BYTES_PER_HOUR)
    return ("refused" if problems else "warned" if warnings else "quiet"), " ".join(problems + warnings)


@pytest.mark.parametrize(("hours", "expected"), [(None, "refused"), (2, "warned"), (168, "quiet")])
def test_rds(source, hours, expected):
    source.sql(*RDS, f"UPDATE mysql.rds_configuration SET value = {hours or 'NULL'} WHERE name LIKE 'binlog%'")
    found = read(source, basedir="/rdsdbbin/mysql-8.0.40.R2/")
    assert found == Retention(Keeper.RDS, hours or 0)
    result, text = verdict(found)
    assert (result, "rds_set_configuration('binlog retention hours', 24)" in text) == (expected, expected != "quiet")


def test_the_check_of_a_copy_refuses_rds_without_a_retention(source):
    source.sql(*RDS)
    with connect(source.endpoint, connect_timeout=30, timeout=30) as there, source.root() as here:
        (problem,) = CopyCheck(there, here, ["shop"]).plan(["shop"]).problems
    assert "rds_set_configuration" in problem


def test_an_unreadable_retention_is_neither_judged_nor_advised(source):
    source.sql(*RDS, f"REVOKE SELECT ON *.* FROM {USER}")
    found = read(source, basedir="/rdsdbbin/mysql-8.0.40.R2/")
    result, text = verdict(found)
    assert (found, result) == (Retention(Keeper.RDS, None), "warned")
    assert re.findall(r"rds_\w+", text) == ["rds_show_configuration", "rds_configuration"]
    for grant in (f"EXECUTE ON {SHOW}", "SELECT ON mysql.rds_configuration"):
        source.sql(f"GRANT {grant} TO {USER}")
        assert read(source) == Retention(Keeper.RDS, 0)
        source.sql(f"REVOKE {grant} FROM {USER}")


@pytest.mark.parametrize(("seconds", "expected"), [(0, "refused"), (7200, "warned"), (604800, "warned")])
def test_azure(source, seconds, expected):
    source.sql(f"SET GLOBAL binlog_expire_logs_seconds = {seconds}")
    found = read(source, version="8.0.42-azure")
    assert (found, verdict(found)[0]) == (Retention(Keeper.AZURE, seconds / 3600), expected)
    assert "accelerated logs" in verdict(found)[1]  # with these, no value counts


def test_the_check_of_a_copy_refuses_azure_with_its_default(source):
    """The name only tells the service. The connection goes to the local server."""
    source.sql("SET GLOBAL binlog_expire_logs_seconds = 0")
    dial = partial(socket.create_connection, (source.endpoint.host, source.endpoint.port))
    endpoint = dataclasses.replace(source.endpoint, host="shop.mysql.database.azure.invalid", dial=dial)
    with connect(endpoint, connect_timeout=30, timeout=30) as there, source.root() as here:
        (problem,) = CopyCheck(there, here, ["shop"]).plan(["shop"]).problems
    assert re.findall(r"binlog_expire_logs_seconds to (\d+)", problem) == ["86400"]


def test_zero_means_for_ever_until_something_else_purges_the_logs(source):
    source.sql("SET GLOBAL binlog_expire_logs_seconds = 0")
    assert (read(source), verdict(read(source))[0]) == (Retention(Keeper.MYSQL, math.inf), "quiet")
    last = source.sql("FLUSH BINARY LOGS", "SHOW BINARY LOGS")[-1]["Log_name"]
    source.sql(f"PURGE BINARY LOGS TO '{last}'")
    assert (read(source), verdict(read(source))[0]) == (Retention(Keeper.UNKNOWN, None), "warned")


@pytest.mark.parametrize(
    ("host", "more", "keeper"),
    [
        ("db.example.com", {}, Keeper.MYSQL),
        ("shop.c1.eu-west-1.rds.amazonaws.com", {}, Keeper.RDS),
        ("shop.c1.eu-west-1.rds.amazonaws.com", {"aurora_version": "3.08.0"}, Keeper.AURORA),
        ("Shop.MySQL.database.azure.com.", {}, Keeper.AZURE),
        ("10.0.0.4", {"aad_auth_only": "OFF"}, Keeper.AZURE),
        ("shop-do-user-1.b.db.ondigitalocean.com", {}, Keeper.PROVIDER),
    ],
)
def test_a_service_is_known_by_its_name_or_its_variables(host, more, keeper):
    assert retention.keeper_of(host, {"basedir": "/usr/", "version": "8.0.42", **more}) is keeper


def test_no_advice_exceeds_what_rds_accepts():
    result, text = verdict(Retention(Keeper.RDS, 24), copied_hours=200)
    assert (result, re.findall(r"hours', (\d+)", text)) == ("refused", ["168"])
    assert [verdict(Retention(Keeper.RDS, 168), hours)[0] for hours in (100, 200)] == ["quiet", "warned"]
