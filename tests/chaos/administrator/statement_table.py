"""Administrative statements, in the order of the chapter "SQL Statements" of MySQL's manual.

No entry says what raftctl should do. A server that does not know a statement refuses it, and the run draws another.
`access.py` has the statements for raftctl's own accounts, and `variables.py` has SET."""

from __future__ import annotations

import dataclasses
from typing import Final

from tests.chaos.administrator.scene import ANYBODY, ONE, PRIMARY, REPLICAS


@dataclasses.dataclass(frozen=True)
class Statement:
    """`sql` and `undo`: statements of one session, with "; " between them.

    `statements.py` fills in the names in braces. A statement with `{marker}` inserts a row that counts as acknowledged.
    `EACH query` runs the statements that the query returns.
    `writes`: it needs super_read_only off, and sometimes runs with sql_log_bin = 0. `stays_open`: the session does not
    end. `destroys`: it destroys the member's copy of the rows. For the rest, see `Kind`."""

    sql: str
    undo: str = ""
    whom: tuple[str, ...] = ANYBODY
    writes: bool = False
    stays_open: bool = False
    destroys: bool = False
    lasting: bool = False
    engine: str = ""


def _write(sql: str, undo: str = "", whom: tuple[str, ...] = ANYBODY) -> Statement:
    return Statement(sql, undo, whom, writes=True, lasting=True)


def _held(sql: str) -> Statement:
    return Statement(sql, stays_open=True)


def _on_replica(sql: str, undo: str = "") -> Statement:
    return Statement(sql, undo, REPLICAS, lasting=True, engine="semi-sync")


def _while_stopped(change: str, back: str = "") -> Statement:
    return _on_replica(f"STOP REPLICA; {change}; START REPLICA", back and f"STOP REPLICA; {back}; START REPLICA")


def _source(option: str, back: str = "") -> Statement:
    return _while_stopped(f"CHANGE REPLICATION SOURCE TO {option}", back and f"CHANGE REPLICATION SOURCE TO {back}")


def _filter(name: str, value: str) -> Statement:
    return _while_stopped(f"CHANGE REPLICATION FILTER {name} = ({value})", f"CHANGE REPLICATION FILTER {name} = ()")


def _in_group(sql: str, undo: str = "", whom: tuple[str, ...] = ONE) -> Statement:
    return Statement(sql, undo, whom, lasting=True, engine="group")


def _plugin(name: str, library: str) -> Statement:
    return _write(f"INSTALL PLUGIN {name} SONAME '{library}.so'", f"UNINSTALL PLUGIN {name}")


def _without_plugin(name: str, library: str) -> Statement:
    return _write(f"UNINSTALL PLUGIN {name}", f"INSTALL PLUGIN {name} SONAME '{library}.so'")


def _component(name: str) -> Statement:
    return _write(f"INSTALL COMPONENT 'file://component_{name}'", f"UNINSTALL COMPONENT 'file://component_{name}'")


def _kill(what: str, where: str) -> Statement:
    sessions = f"information_schema.PROCESSLIST WHERE id <> CONNECTION_ID() AND {where}"
    return Statement(f"EACH SELECT CONCAT('KILL {what} ', id) FROM {sessions}")


_ROW: Final = "INSERT INTO {rows} VALUES ('{marker}')"
_EMPTY: Final = "BEGIN; COMMIT; SET gtid_next = 'AUTOMATIC'"
_XA: Final = "XA START 'x{n}'; INSERT INTO spare VALUES (NULL, 1); XA END 'x{n}'; XA PREPARE 'x{n}'"
_NEXT_NUMBER: Final = (
    "SET @own = GTID_SUBTRACT(@@gtid_executed, GTID_SUBTRACT(@@gtid_executed, '{primary_uuid}:1-999999999')); "
    "SET @next = CONCAT('{primary_uuid}:', REGEXP_SUBSTR(@own, '[0-9]+$') + 40)"
)
_MEMBER_ACTION: Final = "('mysql_disable_super_read_only_if_primary', 'AFTER_PRIMARY_ELECTION')"

SPARE_TABLES: Final = (
    "CREATE TABLE spare (id BIGINT AUTO_INCREMENT PRIMARY KEY, n INT) ENGINE=InnoDB",
    "INSERT INTO spare (n) VALUES (1), (2), (3)",
)

_DATA: Final = {
    "insert": _write(_ROW),
    "insert-unlogged": _write(f"SET sql_log_bin = 0; {_ROW}; {_ROW}"),
    "delete-unlogged": dataclasses.replace(_write("SET sql_log_bin = 0; DELETE FROM {rows} LIMIT 5"), destroys=True),
    "load-dump": _write(f"SET sql_log_bin = 0; SET GLOBAL gtid_purged = '+{{new_uuid}}:1-500'; {_ROW}; {_ROW}"),
    "insert-as-statement": _write(f"SET binlog_format = STATEMENT; {_ROW}; UPDATE spare SET n = RAND() * 9"),
    "add-column": _write("ALTER TABLE spare ADD c{n} INT NOT NULL FIRST; UPDATE spare SET n = n + 1"),
    "rename-table-unlogged": _write(
        "SET sql_log_bin = 0; RENAME TABLE {rows} TO aside", "RENAME TABLE aside TO {rows}", REPLICAS
    ),
    "read-only-schema": _write(
        "SET sql_log_bin = 0; ALTER SCHEMA {db} READ ONLY = 1", "ALTER SCHEMA {db} READ ONLY = 0", REPLICAS
    ),
    "myisam-table": _write("CREATE TABLE m{n} (id INT PRIMARY KEY) ENGINE=MyISAM; INSERT INTO m{n} VALUES (1)"),
    "memory-table": _write("CREATE TABLE h{n} (id INT PRIMARY KEY) ENGINE=MEMORY; INSERT INTO h{n} VALUES (1)"),
    "table-without-key": _write("CREATE TABLE k{n} (id INT); INSERT INTO k{n} VALUES (1)"),
    "untrusted-function": _write(
        "SET GLOBAL log_bin_trust_function_creators = ON; CREATE FUNCTION f{n}() RETURNS INT RETURN 1", whom=PRIMARY
    ),
    "event": _write(
        "CREATE EVENT e{n} ON SCHEDULE EVERY 1 SECOND DO INSERT INTO spare VALUES (NULL, 1)", "DROP EVENT e{n}"
    ),
    "tablespace": _write("CREATE TABLESPACE t{n} ADD DATAFILE 't{n}.ibd'; ALTER TABLE spare TABLESPACE t{n}"),
    "undo-tablespace": _write(
        "CREATE UNDO TABLESPACE u{n} ADD DATAFILE 'u{n}.ibu'; ALTER UNDO TABLESPACE innodb_undo_001 SET INACTIVE"
    ),
    "discard-tablespace": _write("ALTER TABLE spare DISCARD TABLESPACE", "DROP TABLE spare"),
    "empty-gtid-table": _write("SET sql_log_bin = 0; DELETE FROM mysql.gtid_executed"),
}

_LOCKS: Final = {
    "lock-instance": _held("LOCK INSTANCE FOR BACKUP"),
    "lock-tables-read": _held("LOCK TABLES {rows} READ"),
    "lock-system-table": _held("LOCK TABLES mysql.user READ, mysql.gtid_executed READ"),
    "open-snapshot": _held("START TRANSACTION WITH CONSISTENT SNAPSHOT; SELECT COUNT(*) FROM {rows}"),
    "open-row-locks": _held("BEGIN; SELECT COUNT(*) FROM {rows} FOR SHARE"),
    "open-handler": _held("HANDLER {rows} OPEN"),
    "own-gtid": _held(f"{_NEXT_NUMBER}; SET gtid_next = @next"),
    "redo-consumer": _held("DO innodb_redo_log_consumer_register()"),
    "xa-prepare": Statement(_XA, whom=PRIMARY, lasting=True),
    "xa-prepare-attached": Statement(
        f"SET xa_detach_on_prepare = OFF; {_XA}", whom=PRIMARY, stays_open=True, lasting=True
    ),
    "xa-commit": Statement(f"{_XA}; XA COMMIT 'x{{n}}'", whom=PRIMARY),
}

_REPLICATION: Final = {
    "purge-binary-logs": Statement("FLUSH BINARY LOGS; DO SLEEP(1); PURGE BINARY LOGS BEFORE NOW() + INTERVAL 1 DAY"),
    "purge-binary-logs-to": Statement("PURGE BINARY LOGS TO '{newest_log}'"),
    "reset-binary-logs": Statement("{reset_logs}", lasting=True),
    "gtid-purged-foreign": Statement("SET GLOBAL gtid_purged = '+{new_uuid}:1-500'", lasting=True),
    "gtid-purged-ahead": Statement(f"{_NEXT_NUMBER}; SET GLOBAL gtid_purged = CONCAT('+', @next)", lasting=True),
    "empty-transaction": _write(f"SET gtid_next = '{{new_uuid}}:1'; {_EMPTY}"),
    "tagged-gtid": _write(f"SET gtid_next = 'AUTOMATIC:by_hand'; {_ROW}"),
    "stop-replica": _on_replica("STOP REPLICA", "START REPLICA"),
    "stop-receiver": _on_replica("STOP REPLICA IO_THREAD", "START REPLICA"),
    "stop-applier": _on_replica("STOP REPLICA SQL_THREAD", "START REPLICA"),
    "start-until": _on_replica("STOP REPLICA; START REPLICA UNTIL SQL_AFTER_MTS_GAPS", "START REPLICA"),
    "start-replica": Statement("START REPLICA", whom=PRIMARY, lasting=True),
    "reset-replica": _on_replica("STOP REPLICA SQL_THREAD; DO SLEEP(1); STOP REPLICA; RESET REPLICA; START REPLICA"),
    "reset-replica-all": _on_replica("STOP REPLICA; RESET REPLICA ALL"),
    "source-other-member": _source("SOURCE_HOST = '{other}'"),
    "source-password": _source("SOURCE_PASSWORD = 'wrong'"),
    "source-user": _source("SOURCE_USER = 'nobody'"),
    "source-delay": _source("SOURCE_DELAY = 3600", "SOURCE_DELAY = 0"),
    "source-no-auto-position": _source("GTID_ONLY = 0, SOURCE_AUTO_POSITION = 0", "SOURCE_AUTO_POSITION = 1"),
    "source-no-tls": _source("SOURCE_SSL = 0", "SOURCE_SSL = 1"),
    "source-tls-version": _source("SOURCE_TLS_VERSION = 'TLSv1.2', SOURCE_SSL_CIPHER = 'none'", "SOURCE_SSL_CIPHER=''"),
    "source-heartbeat": _source("SOURCE_HEARTBEAT_PERIOD = 0", "SOURCE_HEARTBEAT_PERIOD = 1"),
    "source-retries": _source("SOURCE_RETRY_COUNT = 1, SOURCE_CONNECT_RETRY = 3600", "SOURCE_CONNECT_RETRY = 1"),
    "source-compression": _source("SOURCE_COMPRESSION_ALGORITHMS = 'zstd'"),
    "source-ignore-servers": _source("IGNORE_SERVER_IDS = (1, 2, 3)", "IGNORE_SERVER_IDS = ()"),
    "source-privilege-checks": _source("PRIVILEGE_CHECKS_USER = 'mysql.sys'@localhost", "PRIVILEGE_CHECKS_USER = NULL"),
    "source-row-format": _source("REQUIRE_ROW_FORMAT = 1, REQUIRE_TABLE_PRIMARY_KEY_CHECK = ON"),
    "source-auto-failover": _source("SOURCE_CONNECTION_AUTO_FAILOVER = 1", "SOURCE_CONNECTION_AUTO_FAILOVER = 0"),
    "second-channel": Statement(
        "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '{other}', SOURCE_USER = 'nobody' FOR CHANNEL 'extra'; "
        "START REPLICA FOR CHANNEL 'extra'",
        "STOP REPLICA FOR CHANNEL 'extra'; RESET REPLICA ALL FOR CHANNEL 'extra'",
        lasting=True,
    ),
    "filter-ignore-db": _filter("REPLICATE_IGNORE_DB", "{db}"),
    "filter-do-table": _filter("REPLICATE_DO_TABLE", "{db}.spare"),
    "filter-wild-ignore": _filter("REPLICATE_WILD_IGNORE_TABLE", "'other.%'"),
    "filter-rewrite": _filter("REPLICATE_REWRITE_DB", "({db}, elsewhere)"),
}

_GROUP: Final = {
    "stop-group": _in_group("STOP GROUP_REPLICATION", whom=ANYBODY),
    "restart-group": _in_group("STOP GROUP_REPLICATION; START GROUP_REPLICATION"),
    "bootstrap-group": _in_group(
        "STOP GROUP_REPLICATION; SET GLOBAL group_replication_bootstrap_group = ON; START GROUP_REPLICATION",
        "SET GLOBAL group_replication_bootstrap_group = OFF",
    ),
    "reset-group-channels": _in_group("STOP GROUP_REPLICATION; RESET REPLICA ALL"),
    "stop-group-applier": _in_group(
        "STOP REPLICA SQL_THREAD FOR CHANNEL 'group_replication_applier'",
        "START REPLICA SQL_THREAD FOR CHANNEL 'group_replication_applier'",
    ),
    "recovery-user": _in_group(
        "CHANGE REPLICATION SOURCE TO SOURCE_USER = 'nobody' FOR CHANNEL 'group_replication_recovery'", whom=ANYBODY
    ),
    "set-as-primary": _in_group("SELECT group_replication_set_as_primary('{other_uuid}')"),
    "multi-primary": _in_group(
        "SELECT group_replication_switch_to_multi_primary_mode()",
        "SELECT group_replication_switch_to_single_primary_mode()",
    ),
    "write-concurrency": _in_group("SELECT group_replication_set_write_concurrency(200)"),
    "communication-protocol": _in_group("SELECT group_replication_set_communication_protocol('8.0.16')"),
    "member-action": _in_group(
        f"SELECT group_replication_disable_member_action{_MEMBER_ACTION}",
        f"SELECT group_replication_enable_member_action{_MEMBER_ACTION}",
        PRIMARY,
    ),
    "reset-member-actions": _in_group("STOP GROUP_REPLICATION; SELECT group_replication_reset_member_actions()"),
}

_ACCOUNTS: Final = {
    "create-user": _write("CREATE USER u{n} IDENTIFIED BY RANDOM PASSWORD; GRANT SELECT ON *.* TO u{n}"),
    "anonymous-user": _write("CREATE USER ''@'{other}', ''@localhost", "DROP USER ''@'{other}', ''@localhost"),
    "mandatory-role": _write(
        "CREATE ROLE r{n}; SET GLOBAL mandatory_roles = 'r{n}'; SET DEFAULT ROLE ALL TO root@localhost",
        "SET GLOBAL mandatory_roles = ''",
    ),
    "partial-revoke": _write(
        "SET GLOBAL partial_revokes = ON; CREATE USER p{n}; GRANT SELECT ON *.* TO p{n}; "
        "REVOKE SELECT ON mysql.* FROM p{n}"
    ),
    "drop-session-user": _write("DROP USER 'mysql.session'@localhost"),
    "drop-infoschema-user": _write("DROP USER 'mysql.infoschema'@localhost"),
    "resource-group": _write(
        "CREATE RESOURCE GROUP g{n} TYPE = USER VCPU = 0 THREAD_PRIORITY = 19; "
        "EACH SELECT CONCAT('SET RESOURCE GROUP g{n} FOR ', THREAD_ID) FROM performance_schema.threads "
        "WHERE NAME = 'thread/sql/one_connection'",
        "DROP RESOURCE GROUP g{n} FORCE",
    ),
}

_MAINTENANCE: Final = {
    "analyze-table": Statement("ANALYZE TABLE {rows}; ANALYZE TABLE spare UPDATE HISTOGRAM ON n", writes=True),
    "check-table": Statement("CHECK TABLE {rows} EXTENDED; CHECKSUM TABLE {rows}"),
    "optimize-table": Statement("OPTIMIZE TABLE {rows}", writes=True),
    "repair-table": Statement("REPAIR TABLE spare", writes=True),
    "install-rewriter": _plugin("ddl_rewriter", "ddl_rewriter"),
    "install-connection-control": _plugin("connection_control", "connection_control"),
    "install-group-replication": _plugin("group_replication", "group_replication"),
    "install-validate-password": _component("validate_password"),
    "install-log-filter": _component("log_filter_dragnet"),
    "create-loadable-function": _write(
        "CREATE FUNCTION service_release_locks RETURNS INT SONAME 'locking_service.so'",
        "DROP FUNCTION service_release_locks",
    ),
    "uninstall-clone": _without_plugin("clone", "mysql_clone"),
    "uninstall-semi-sync-source": _without_plugin("rpl_semi_sync_source", "semisync_source"),
    "uninstall-semi-sync-replica": _without_plugin("rpl_semi_sync_replica", "semisync_replica"),
    "uninstall-group-replication": _without_plugin("group_replication", "group_replication"),
    "clone-local": Statement("CLONE LOCAL DATA DIRECTORY = '{scratch}/clone'", whom=ONE, lasting=True),
}

_OTHER: Final = {
    "flush-logs": Statement("FLUSH LOGS; FLUSH BINARY LOGS; FLUSH RELAY LOGS; FLUSH ENGINE LOGS, ERROR LOGS"),
    "flush-caches": Statement("FLUSH PRIVILEGES; FLUSH STATUS; FLUSH OPTIMIZER_COSTS; FLUSH USER_RESOURCES"),
    "flush-tables": Statement("FLUSH TABLES; CACHE INDEX spare IN default; LOAD INDEX INTO CACHE spare"),
    "flush-read-lock": _held("FLUSH TABLES WITH READ LOCK"),
    "flush-for-export": _held("FLUSH TABLES {rows} FOR EXPORT"),
    "kill-sessions": _kill("CONNECTION", "user NOT IN ('system user', 'event_scheduler')"),
    "kill-queries": _kill("QUERY", "TRUE"),
    "kill-system-threads": _kill("CONNECTION", "user IN ('system user', 'event_scheduler')"),
    "kill-dump-threads": _kill("CONNECTION", "command LIKE 'Binlog Dump%'"),
    "reset-persist": Statement("RESET PERSIST"),
    "persist-only-server-id": Statement("SET PERSIST_ONLY server_id = 1; RESTART", "RESET PERSIST", lasting=True),
    "persist-only-relay-log": Statement(
        "SET PERSIST_ONLY relay_log_recovery = ON, PERSIST_ONLY skip_replica_start = OFF", "RESET PERSIST"
    ),
    "instruments-off": Statement(
        "UPDATE performance_schema.setup_instruments SET ENABLED = 'NO'; "
        "UPDATE performance_schema.setup_consumers SET ENABLED = 'NO'",
        lasting=True,
    ),
    "disable-redo-log": Statement(
        "ALTER INSTANCE DISABLE INNODB REDO_LOG", "ALTER INSTANCE ENABLE INNODB REDO_LOG", REPLICAS, lasting=True
    ),
    "reload-tls": Statement("ALTER INSTANCE RELOAD TLS; ALTER INSTANCE RELOAD TLS FOR CHANNEL mysql_admin"),
    "tls-off": Statement(
        "SET GLOBAL tls_version = 'TLSv1.2', GLOBAL ssl_cipher = 'none', GLOBAL ssl_key = 'ca.pem'; "
        "ALTER INSTANCE RELOAD TLS NO ROLLBACK ON ERROR",
        "SET GLOBAL tls_version = DEFAULT, GLOBAL ssl_cipher = DEFAULT, GLOBAL ssl_key = 'server-key.pem'; "
        "ALTER INSTANCE RELOAD TLS",
        lasting=True,
    ),
    "rotate-keys": _write("ALTER INSTANCE ROTATE INNODB MASTER KEY; ALTER INSTANCE ROTATE BINLOG MASTER KEY"),
    "restart": Statement("RESTART"),
    "shutdown": Statement("SHUTDOWN"),
}

STATEMENTS: Final = _DATA | _LOCKS | _REPLICATION | _GROUP | _ACCOUNTS | _MAINTENANCE | _OTHER
