"""The SQL of backups: copy a member's data directory, and work on a server that runs on such a copy.

All raises MySQLError. https://dev.mysql.com/doc/refman/8.4/en/clone-plugin-local.html"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Final, NamedTuple

from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import MySQLError
from raftctl.mysql import full_texts
from raftctl.mysql.accounts import NO_EXPIRY_OR_HISTORY, stored_form
from raftctl.mysql.connection import variables
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.errors import AccessDenied
from raftctl.mysql.connection.sessions import end_sessions
from raftctl.mysql.connection.watching import scan
from raftctl.mysql.erasing import NOTHING, clear, erase
from raftctl.mysql.replication.clone import xid_of
from raftctl.mysql.table_definitions import WITHOUT_DURABLE_ROWS, quoted
from raftctl.reports.error_numbers import FULL_TEXT
from raftctl.reports.error_texts import applier_failure, without_data
from raftctl.secret import Secret
from raftctl.waiting import WATCHED_SECONDS

RESTORE_USER: Final = "raftctl_restore"  # exists only on a copy, and only while raftctl works on it
CHANNEL: Final = "restore"
WITHOUT_CHANNELS: Final = "--server-id=0"  # without an id, mysqld opens no replication channel
LONG_SECONDS: Final = 48 * 3600.0  # for one statement that reads all the data
NO_TABLESPACE: Final = 1814  # ER_TABLESPACE_DISCARDED

_OF_THE_FILES: Final = ("lower_case_table_names", "innodb_page_size", "innodb_data_file_path")
# These decide the result of a statement that is logged as text, and the binary log does not have them.
_OF_STATEMENTS: Final = (
    *("character_set_server", "collation_server", "partial_revokes", "innodb_default_row_format"),
    *("innodb_file_per_table", "innodb_strict_mode", "default_storage_engine", "ngram_token_size"),
    *("innodb_ft_min_token_size", "innodb_ft_max_token_size", "innodb_ft_enable_stopword"),
    *("restrict_fk_on_non_standard_key", "automatic_sp_privileges", "innodb_native_foreign_keys"),
    *("div_precision_increment", "default_week_format", "block_encryption_mode", "group_concat_max_len"),
)
# A replay must accept whatever the primary has accepted, also under a setting that one session had for a moment.
WITHOUT_LIMITS: Final = (
    *("--log-bin-trust-function-creators=ON", "--partial-revokes=ON", "--innodb-strict-mode=OFF"),
    *("--loose-restrict-fk-on-non-standard-key=OFF", "--replica-type-conversions=ALL_NON_LOSSY"),
    *("--max-heap-table-size=16G", "--max-points-in-geometry=1048576", "--max-sp-recursion-depth=255"),
    *("--cte-max-recursion-depth=4294967295", "--regexp-time-limit=0", "--thread-stack=8M"),
    *(  # of the component and of the plugin. An applier checks the empty password of a new account
        f"--loose-validate_password{joint}{name}=0"
        for joint in "._"
        for name in ("number_count", "special_char_count", "mixed_case_count", "length", "policy")
    ),
)
_OF_THE_HOST: Final = (
    *("basedir", "plugin_dir", "lc_messages_dir", "character_sets_dir", "innodb_use_native_aio", "mecab_rc_file"),
    *("keyring_vault_config", "keyring_okv_conf_dir"),
)
_VARIABLES: Final = "SELECT VARIABLE_NAME, VARIABLE_VALUE FROM performance_schema.global_variables"
_PLUGINS: Final = """SELECT PLUGIN_LIBRARY, PLUGIN_TYPE FROM information_schema.PLUGINS
WHERE PLUGIN_STATUS = 'ACTIVE' AND PLUGIN_LIBRARY IS NOT NULL"""
_TABLES: Final = """
SELECT TABLE_SCHEMA AS db, TABLE_NAME AS name, ENGINE AS engine FROM information_schema.TABLES
WHERE TABLE_TYPE = 'BASE TABLE' AND TABLE_SCHEMA <> 'performance_schema' AND (TABLE_SCHEMA, ENGINE) <> ('mysql', 'CSV')
"""
_DISCARDED: Final = "SELECT NAME FROM information_schema.INNODB_TABLESPACES WHERE STATE = 'discarded'"
_EXPIRED: Final = """SELECT CONCAT(QUOTE(User), '@', QUOTE(Host)) FROM mysql.user WHERE account_locked = 'N'
AND (password_expired = 'Y' OR password_last_changed + INTERVAL NULLIF(password_lifetime, 0) DAY < NOW())"""
_NAMED: Final = 10
_APPLIER_ERRORS: Final = """
SELECT LAST_ERROR_NUMBER AS code, LAST_ERROR_MESSAGE AS text
FROM performance_schema.replication_applier_status_by_worker WHERE LAST_ERROR_NUMBER
UNION ALL
SELECT LAST_ERROR_NUMBER, LAST_ERROR_MESSAGE
FROM performance_schema.replication_applier_status_by_coordinator WHERE LAST_ERROR_NUMBER
"""


class Keyring(NamedTuple):
    """A member's keyring. `plugin` is "" for a component. `file` is "" if a key server has the keys."""

    plugin: str
    file: str
    datadir: str
    plugin_dir: str


class Setup(NamedTuple):
    """The options that another mysqld needs for a copy of this server's `data`, and on its `host`."""

    data: tuple[str, ...]
    host: tuple[str, ...]
    keyring: Keyring | None


class Table(NamedTuple):
    db: str
    name: str
    engine: str

    def __str__(self) -> str:
        return f"{self.db}.{self.name}"

    @property
    def keeps_rows(self) -> bool:
        """Whether it has rows of its own that outlast a restart."""
        return self.engine.upper() not in WITHOUT_DURABLE_ROWS


def _options(values: Mapping[str, str], names: Iterable[str]) -> list[str]:
    return [f"--loose-{name}={values[name]}" for name in names if values.get(name)]


def statement_options(conn: Connection) -> tuple[str, ...]:
    """Return the part of `Setup.data` that may change in the life of a data directory."""
    values, plugins = variables.pairs(conn, _VARIABLES), variables.pairs(conn, _PLUGINS)
    # mysqld does not start with a named zone that its tables lack, and they may have been loaded after the base backup.
    zone = [f"--default-time-zone={values['time_zone']}"] if re.fullmatch(r"SYSTEM|[-+].*", values["time_zone"]) else []
    loaded = [f"--plugin-load-add={name}" for name, kind in plugins.items() if kind in ("FTPARSER", "AUTHENTICATION")]
    return (*_options(values, _OF_STATEMENTS), *zone, *loaded)


def read_setup(conn: Connection) -> Setup:
    """Call it seldom: a server without a keyring logs a warning each time."""
    values, plugins = variables.pairs(conn, _VARIABLES), variables.pairs(conn, _PLUGINS)
    # CLONE puts all files into one directory. With the member's paths, the other mysqld would write to its files.
    values["innodb_data_file_path"] = re.sub(r"[^;]*/", "", values["innodb_data_file_path"])
    data = [*_options(values, _OF_THE_FILES), f"--default-time-zone={values['time_zone']}", *statement_options(conn)]
    component = variables.pairs(
        conn, "SELECT STATUS_KEY, STATUS_VALUE FROM performance_schema.keyring_component_status"
    )
    plugin = next((name for name, kind in plugins.items() if kind == "KEYRING"), "")
    file = values.get("keyring_file_data") or component.get("Data_file", "")
    keyring = Keyring(plugin, file, values["datadir"], values["plugin_dir"]) if plugin or component else None
    return Setup(tuple(dict.fromkeys(data)), tuple(_options(values, _OF_THE_HOST)), keyring)


def zone_offsets(conn: Connection) -> str:
    """Return a hash of how the system's time zone converts times, in the winters and summers of many years."""
    days = (f"{year}-{month}-15" for year in range(1971, 2038, 3) for month in (1, 7))
    converted = ", ".join(f"TO_SECONDS(CONVERT_TZ('{day}', '+00:00', 'SYSTEM'))" for day in days)
    return str(conn.scalar(f"SELECT CRC32(CONCAT_WS(',', {converted}))"))


def components(conn: Connection) -> list[str]:
    """Return their URNs in the order of installation; none if this account may not read them."""
    try:
        rows = conn.query("SELECT component_urn AS urn FROM mysql.component ORDER BY component_id")
    except AccessDenied:
        return []
    return [row["urn"] for row in rows]


def encrypts_logs(conn: Connection) -> bool:
    """Ask the member: a copy needs the keys of its redo and undo logs, but does not show that."""
    return bool(conn.scalar("SELECT @@innodb_redo_log_encrypt OR @@innodb_undo_log_encrypt"))


def encrypts_binlog(conn: Connection) -> bool:
    return bool(conn.scalar("SELECT @@binlog_encryption"))


def clone_into(conn: Connection, directory: Path) -> None:
    conn.execute("CLONE LOCAL DATA DIRECTORY = %s", (str(directory),), timeout=WATCHED_SECONDS)


def cloned_bytes(conn: Connection) -> int:
    return int(conn.scalar("SELECT SUM(DATA) FROM performance_schema.clone_progress") or 0)


def end_own_clones(conn: Connection) -> None:
    """End each `clone_into` of this account."""
    sql = "SELECT ID FROM performance_schema.processlist WHERE USER = %s AND INFO LIKE 'CLONE LOCAL%%'"

    def running() -> frozenset[int]:
        return frozenset(row["ID"] for row in conn.query(sql, (conn.endpoint.user,)))

    end_sessions(conn, running, timeout=conn.timeout)


# --- on the copy --------------------------------------------------------------------------------------


def forget_source(conn: Connection) -> None:
    """Remove the member's replication channels, with their password and the names of its relay logs."""
    for table in ("slave_master_info", "slave_relay_log_info", "slave_worker_info"):
        conn.execute(f"TRUNCATE TABLE mysql.{table}")


def tables(conn: Connection) -> list[Table]:
    return [Table(**row) for row in conn.query(_TABLES, timeout=LONG_SECONDS)]


def tables_outside_innodb(conn: Connection) -> list[Table]:
    """Ask a member or a copy. It gives up soon on a server that hangs."""
    return [Table(**row) for row in scan(conn, f"{_TABLES} AND ENGINE <> 'InnoDB'")]


def add_components(conn: Connection, urns: Iterable[str]) -> list[str]:
    """Install those that the copy lacks, because MySQL does not log that. Return those that it cannot load."""
    installed, failed = components(conn), []
    for urn in (urn for urn in urns if urn not in installed):
        try:
            conn.execute("INSTALL COMPONENT %s", (urn,))
        except MySQLError:
            if not conn.is_open:
                raise
            failed.append(urn)
    return failed


def folds_names(conn: Connection) -> bool:
    return bool(conn.scalar("SELECT @@lower_case_table_names"))


def needs_keys(conn: Connection) -> bool:
    sql = "SELECT COUNT(*) FROM information_schema.INNODB_TABLESPACES WHERE ENCRYPTION = 'Y'"
    return bool(conn.scalar(sql, timeout=LONG_SECONDS))


def why_unreadable(conn: Connection, table: Table) -> str:
    """Open the table with all its partitions, and read one row. Return MySQL's error, "" if there is none.

    A discarded tablespace is no fault of the copy: the cluster had none either, and `obstacles` names it."""
    try:
        conn.query(f"SELECT 1 FROM {quoted(table.db)}.{quoted(table.name)} LIMIT 1")  # noqa: S608 (quoted)
    except MySQLError as error:
        if not conn.is_open:
            raise
        if error.code != NO_TABLESPACE:
            return str(error).removeprefix(f"{conn.endpoint}: ")
    return ""


def check_table(conn: Connection, table: Table) -> None:
    """Read all pages of all its indexes."""
    name = ".".join(map(quoted, table[:2]))
    rows = conn.query(f"CHECK TABLE {name} QUICK", timeout=WATCHED_SECONDS)
    texts = [row["Msg_text"] for row in rows]
    if texts[-1] != "OK" and not any("discarded" in text for text in texts):
        full_texts.keep("; ".join(texts))
        raise MySQLError(f"the table {table} is damaged: {'; '.join(map(without_data, texts))}")


def repair_table(conn: Connection, table: Table) -> None:
    """Keep what can be read of a table outside InnoDB."""
    conn.query(f"REPAIR TABLE {quoted(table.db)}.{quoted(table.name)}", timeout=WATCHED_SECONDS)


def obstacles(conn: Connection) -> Iterator[str]:
    """Describe what in these data will block an application, and what to do about it."""
    if prepared := [xid_of(row) for row in conn.query("XA RECOVER CONVERT XID")]:
        yield (
            f"prepared XA transactions hold their row locks, and their changes are not visible: {some_of(prepared)}. "
            "End each with XA COMMIT or XA ROLLBACK, as its transaction manager has decided"
        )
    if discarded := [row["NAME"] for row in conn.query(_DISCARDED, timeout=LONG_SECONDS)]:
        yield f"tables without a tablespace cannot be used: {some_of(discarded)}. Import it, or drop them"
    if expired := list(variables.column(conn, _EXPIRED)):
        yield f"the passwords of these accounts have expired: {some_of(expired)}. Set new ones with ALTER USER"


def some_of(names: list[str]) -> str:
    return "; ".join(names[:_NAMED]) + (f"; and {len(names) - _NAMED} more" if names[_NAMED:] else "")


def account_statements(password: Secret) -> str:
    """Return the content of an `init_file` that lets raftctl in, whatever accounts the copy has."""
    account = f"{RESTORE_USER}@localhost"
    login = f"IDENTIFIED WITH caching_sha2_password AS '{stored_form(password).reveal()}' {NO_EXPIRY_OR_HISTORY}"
    grant = f"GRANT ALL ON *.* TO {account} WITH GRANT OPTION"
    return f"DROP USER IF EXISTS {account};\nCREATE USER {account} {login};\n{grant};\n"


def drop_account(conn: Connection) -> None:
    conn.execute(f"DROP USER IF EXISTS {RESTORE_USER}@localhost")


def begin_replay(conn: Connection, relay_log: str, *, forgives: bool) -> None:
    """Apply a relay log. The index of CHANNEL must list it. No receiver starts, so the host is only a name.

    `forgives`: a row that is missing, or is there already, does not stop it."""
    conn.execute("SET GLOBAL replica_exec_mode = %s", ("IDEMPOTENT" if forgives else "STRICT",))
    source = "SOURCE_HOST = 'archive.invalid', SOURCE_AUTO_POSITION = 0, RELAY_LOG_FILE = %s, RELAY_LOG_POS = 4"
    conn.execute(f"CHANGE REPLICATION SOURCE TO {source} FOR CHANNEL %s", (f"./{relay_log}", CHANNEL))
    conn.execute("START REPLICA SQL_THREAD FOR CHANNEL %s", (CHANNEL,))


def left_to_replay(conn: Connection, gtids: GTIDSet, *, wait_seconds: float) -> GTIDSet:
    """Raises MySQLError if the applier has stopped."""
    conn.execute("DO WAIT_FOR_EXECUTED_GTID_SET(%s, %s)", (str(gtids), wait_seconds))
    if conn.scalar("SELECT SERVICE_STATE FROM performance_schema.replication_applier_status") != "ON":
        for row in conn.query(_APPLIER_ERRORS):
            full_texts.keep(row["text"])  # the copy goes, with its error log
            raise MySQLError(f"the replay has stopped: {applier_failure(row['code'], row['text'])}; {FULL_TEXT}")
        raise MySQLError("the replay has stopped: MySQL gives no reason")
    return gtids - variables.gtid_executed(conn)


def end_replay(conn: Connection) -> None:
    """Remove the channel and its relay log, which the repository has."""
    conn.execute("STOP REPLICA FOR CHANNEL %s", (CHANNEL,))
    erase(conn, clear(NOTHING), "RESET REPLICA ALL FOR CHANNEL %s", (CHANNEL,))
