"""For how long a source keeps its binary logs, and whether that is enough for a copy. Only reads.

A managed service purges the logs itself, so binlog_expire_logs_seconds may mean something else there, or nothing."""

from __future__ import annotations

import enum
import math
from collections.abc import Mapping
from typing import Final, NamedTuple

from raftctl.advice import Advice, Verbatim, filled
from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Connection, Row

BYTES_PER_HOUR: Final = 10 << 30  # a slow load
_ADVISED_HOURS_MIN: Final = 24
_RDS_SETTING: Final = "binlog retention hours"
# The table needs only SELECT. The procedure needs EXECUTE, which an account may have in its place.
_RDS_QUERIES: Final = (
    "SELECT name, value FROM mysql.rds_configuration",
    Verbatim("CALL mysql.rds_show_configuration()"),
)
_HOSTS_WITH_OWN_PERIOD: Final = (".db.ondigitalocean.com", ".aivencloud.com")


class Keeper(enum.Enum):
    """Who purges the logs."""

    MYSQL = enum.auto()
    RDS = enum.auto()
    AURORA = enum.auto()
    AZURE = enum.auto()
    PROVIDER = enum.auto()  # its setting is not visible in SQL
    UNKNOWN = enum.auto()  # MySQL purges nothing, and yet logs are gone


class Retention(NamedTuple):
    """`hours` is None if it cannot be read, and infinite if nothing purges the logs."""

    keeper: Keeper
    hours: float | None


_HOURS_MAX: Final = {Keeper.RDS: 168, Keeper.AURORA: 2160}
_SET_ON_RDS: Final = Advice(
    "Run ", Verbatim(f"CALL mysql.rds_set_configuration('{_RDS_SETTING}', {{hours}})"), " there"
)
_ACCELERATED: Final = "Azure ignores binlog_expire_logs_seconds while accelerated logs are on, so see that they are off"
_HOW_TO_SET: Final = {
    Keeper.MYSQL: "Set binlog_expire_logs_seconds there to {seconds} or more",
    Keeper.RDS: _SET_ON_RDS,
    Keeper.AURORA: _SET_ON_RDS,
    Keeper.AZURE: "On Azure, 0 purges them at once. Set the server parameter binlog_expire_logs_seconds to {seconds}. "
    + _ACCELERATED,
}
_LOOK_ON_RDS: Final = Advice(
    "Run ",
    Verbatim("CALL mysql.rds_show_configuration()"),
    f" there as the master user, and look at '{_RDS_SETTING}': NULL means none. Or grant ",
    Verbatim("SELECT ON mysql.rds_configuration"),
    " to the source's account",
)
_HOW_TO_LOOK: Final = {
    Keeper.RDS: _LOOK_ON_RDS,
    Keeper.AURORA: _LOOK_ON_RDS,
    Keeper.PROVIDER: "Look at binlog_retention_period in the provider's settings of this database",
    Keeper.UNKNOWN: (
        "MySQL is set to keep them for ever, but SHOW BINARY LOGS lacks the first ones. "
        "Look for a job that purges them, or for the provider's setting"
    ),
}


def read(conn: Connection, variables: Mapping[str, str]) -> Retention:
    """`variables`: the source's global ones. Raises MySQLError."""
    keeper = keeper_of(conn.endpoint.host or "", variables)
    for sql in _RDS_QUERIES:
        for row in _if_allowed(conn, sql):
            if row.get("name") == _RDS_SETTING:
                return Retention(Keeper.AURORA if keeper is Keeper.AURORA else Keeper.RDS, float(row["value"] or 0))
    seconds = int(variables.get("binlog_expire_logs_seconds", 0))
    if keeper is Keeper.AZURE:
        return Retention(keeper, seconds / 3600)  # unless it has accelerated logs, which SQL does not show
    if keeper is not Keeper.MYSQL:
        return Retention(keeper, None)
    seconds = seconds or 86400 * int(variables.get("expire_logs_days", 0))
    if seconds and variables.get("binlog_expire_logs_auto_purge") != "OFF":
        return Retention(keeper, seconds / 3600)
    logs = _if_allowed(conn, "SHOW BINARY LOGS")
    if logs and not logs[0]["Log_name"].endswith(".000001"):
        return Retention(Keeper.UNKNOWN, None)
    return Retention(keeper, math.inf)


def keeper_of(host: str, variables: Mapping[str, str]) -> Keeper:
    """A private name or a proxy hides the service's domain, so the server's own marks count too."""
    host = host.lower().rstrip(".")
    if "aurora_version" in variables:
        return Keeper.AURORA
    if "rdsdb" in variables["basedir"] or host.endswith(".rds.amazonaws.com"):
        return Keeper.RDS
    if "azure" in variables["version"] or "aad_auth_only" in variables or ".mysql.database." in host:
        return Keeper.AZURE
    return Keeper.PROVIDER if host.endswith(_HOSTS_WITH_OWN_PERIOD) else Keeper.MYSQL


def judge(found: Retention, copied_bytes: int) -> tuple[list[str], list[str]]:
    """Return what forbids a copy of this size, and the warnings."""
    needed = max(1.0, copied_bytes / BYTES_PER_HOUR)
    lasts = f"its logs must last until the cluster has caught up, which may take {needed:.0f} h"
    if found.hours is None:
        return [], [
            Advice(f"raftctl cannot read the source's binary log retention, and {lasts}. ", _HOW_TO_LOOK[found.keeper])
        ]
    text = f"the source's binary log retention is {found.hours:.4g} h, but {lasts}"
    advised = min(max(_ADVISED_HOURS_MIN, round(3 * needed)), _HOURS_MAX.get(found.keeper, math.inf))
    if found.hours < advised:
        text = Advice(f"{text}. ", filled(_HOW_TO_SET[found.keeper], hours=str(advised), seconds=str(advised * 3600)))
        return ([text], []) if found.hours < needed else ([], [text])
    if found.hours < needed:
        return [], [f"{text}. The service allows no more, so load a backup if the copy turns out too slow"]
    return [], [_ACCELERATED] if found.keeper is Keeper.AZURE else []


def _if_allowed(conn: Connection, sql: str) -> list[Row]:
    try:
        return conn.query(sql)
    except MySQLError:
        if not conn.is_open:
            raise
        return []
