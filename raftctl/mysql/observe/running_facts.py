"""What a running controller reads about its server's fitness: settings, filters, engines and reports of damage.

All of it is cheap, and changes nothing."""

from __future__ import annotations

import json
from typing import Final

import msgspec

from raftctl.host_port import join_address
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.observe.server_facts import ServerFacts, bare_facts, filter_texts, split_rules
from raftctl.mysql.replication.replica import replica_status
from raftctl.mysql.sources.threads import IS_SOURCE
from raftctl.reports.error_texts import damage
from raftctl.reports.observation import MySQLObservation, OtherChannel, ReplicationOptions

IDEMPOTENT: Final = "replica_exec_mode = IDEMPOTENT"
LOSSY: Final = "replica_type_conversions = ALL_LOSSY"

_FILTERS: Final = "SELECT JSON_ARRAYAGG(JSON_ARRAY(FILTER_NAME, FILTER_RULE)) FROM performance_schema"
_REPLICATION_OPTIONS: Final = f"""SELECT JSON_OBJECT(
  'global', ({_FILTERS}.replication_applier_global_filters),
  'own', ({_FILTERS}.replication_applier_filters WHERE CHANNEL_NAME = ''),
  'mode', @@GLOBAL.replica_exec_mode,
  'skipped', @@GLOBAL.replica_skip_errors,
  'conversions', @@GLOBAL.replica_type_conversions,
  'delay', (SELECT DESIRED_DELAY FROM performance_schema.replication_applier_configuration WHERE CHANNEL_NAME = ''),
  'remaining', (SELECT REMAINING_DELAY FROM performance_schema.replication_applier_status WHERE CHANNEL_NAME = ''),
  'channels', (SELECT JSON_ARRAYAGG(JSON_ARRAY(CHANNEL_NAME, HOST, PORT, receiver.SERVICE_STATE, applier.SERVICE_STATE))
    FROM performance_schema.replication_connection_configuration
    JOIN performance_schema.replication_connection_status AS receiver USING (CHANNEL_NAME)
    JOIN performance_schema.replication_applier_status AS applier USING (CHANNEL_NAME)
    WHERE CHANNEL_NAME <> '' AND LEFT(CHANNEL_NAME, 18) <> 'group_replication_'
      AND NOT {IS_SOURCE}))"""  # noqa: S608 (only constants)
_SETTINGS: Final = """SELECT JSON_OBJECT(
  'variables', (SELECT JSON_OBJECTAGG(LOWER(VARIABLE_NAME), IFNULL(VARIABLE_VALUE, ''))
                FROM performance_schema.global_variables),
  'redo', (SELECT VARIABLE_VALUE FROM performance_schema.session_status
           WHERE VARIABLE_NAME = 'Innodb_redo_log_enabled'))"""

# The table also holds messages from earlier starts, so skip those before the last "mysqld ... starting as process"
# (MY-010116). If the table is full, that message may be gone; then all rows are from this start. LOGGED is the table's
# key and always grows, even if the clock is set back (measured). PRIO excludes failures of IMPORT TABLESPACE, which are
# only warnings. Two codes report damage without the word "corrupt": a page that is newer than the redo log
# (ER_IB_MSG_146), and a redo log that ends before the newest page (ER_IB_MSG_737).
# Manual: https://dev.mysql.com/doc/refman/8.4/en/performance-schema-error-log-table.html
_CORRUPTION = """
SELECT ERROR_CODE AS code, DATA AS text FROM performance_schema.error_log
WHERE SUBSYSTEM = 'InnoDB' AND PRIO = 'Error'
  AND (ERROR_CODE IN ('MY-011971', 'MY-012562') OR DATA LIKE '%%corrupt%%')
  AND LOGGED >= COALESCE((SELECT MAX(LOGGED) FROM performance_schema.error_log WHERE ERROR_CODE = 'MY-010116'), 0)
ORDER BY LOGGED LIMIT 1
"""


def with_replication_options(conn: Connection, seen: MySQLObservation) -> MySQLObservation:
    """Add the replication filters, the delay and the named channels, in one round trip without locks.

    Call it after `observe`: then no transaction of `seen` was applied under a filter that is set only later."""
    found = json.loads(conn.scalar(_REPLICATION_OPTIONS))
    filters = filter_texts(split_rules([*(found["global"] or ()), *(found["own"] or ())]))
    if found["mode"] == "IDEMPOTENT":
        filters.add(IDEMPOTENT)
    if found["skipped"] not in (None, "", "OFF"):
        filters.add(f"replica_skip_errors = {found['skipped']}")
    if "ALL_LOSSY" in (found["conversions"] or "").split(","):
        filters.add(LOSSY)
    channels = (
        OtherChannel(name, join_address(host, port), runs=set(threads) != {"OFF"})
        for name, host, port, *threads in sorted(found["channels"] or ())
    )
    options, channel = ReplicationOptions(tuple(sorted(filters)), found["delay"] or 0, tuple(channels)), seen.channel
    if channel is not None and options.delay_seconds and found["remaining"] is not None:
        # While the applier waits for the delay, no other table shows the transaction that is next.
        lag = max(channel.apply_lag_seconds or 0.0, float(options.delay_seconds - found["remaining"]))
        channel = msgspec.structs.replace(channel, apply_lag_seconds=lag)
    return msgspec.structs.replace(seen, by_hand=options, channel=channel)


def read_settings(conn: Connection) -> ServerFacts:
    """Read the global variables, and whether InnoDB has its redo log."""
    found = json.loads(conn.scalar(_SETTINGS))
    facts = bare_facts(found["variables"]["version"], found["variables"])
    return msgspec.structs.replace(facts, has_redo_log=found["redo"] != "OFF")


def ignored_server_ids(conn: Connection) -> set[str]:
    """Return IGNORE_SERVER_IDS as filters. MySQL 8.3 and later refuse it together with GTIDs."""
    ids = replica_status(conn).get("Replicate_Ignore_Server_Ids")
    return {f"IGNORE_SERVER_IDS = {ids}"} if ids else set()


def read_only_schemas(conn: Connection) -> int:
    """Count them. The applier writes there all the same, so only a promotion would show the difference."""
    return int(conn.scalar("SELECT COUNT(*) FROM information_schema.SCHEMATA_EXTENSIONS WHERE OPTIONS = 'READ ONLY=1'"))


def completed_clone(conn: Connection) -> str:
    """Return when the CLONE began from which this server has its data.

    It is "" if there is none, and from a base backup until mysqld restarts: MySQL shows only the last CLONE."""
    began = "SELECT CAST(BEGIN_TIME AS CHAR) FROM performance_schema.clone_status WHERE STATE = 'Completed'"
    return str(conn.scalar(f"{began} AND DESTINATION = 'LOCAL INSTANCE'") or "")


def innodb_corruption(conn: Connection) -> str:
    """Return InnoDB's first report of damaged data since mysqld's start, else "".

    This reads only the error log, so it finds only damage that some query has already hit. Raises MySQLError."""
    rows = conn.query(_CORRUPTION)
    return damage(rows[0]["code"], str(rows[0]["text"])) if rows else ""
