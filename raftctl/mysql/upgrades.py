"""What keeps a server from working with a later series of MySQL.

mysqld rejects an unknown option only after it has upgraded the data, which the old version then cannot open."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Sequence
from typing import Final, NamedTuple

from raftctl.advice import Advice, Verbatim
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.version import ServerVersion
from raftctl.mysql.option_files import Option, option
from raftctl.mysql.replication.existing_setup import RunState

# What `mysqld --verbose --help` lists in the LTS series before, and no longer in this one.
REMOVED: Final = {
    (8, 4): """
        abort_slave_event_count admin_ssl avoid_temporal_upgrade binlog_transaction_dependency_tracking
        character_set_client_handshake default_authentication_plugin disconnect_slave_event_count expire_logs_days
        group_replication_ip_whitelist group_replication_recovery_complete_at innodb keyring_file_data language
        log_bin_use_v1_row_events master_info_file master_info_repository new no_dd_upgrade old old_style_user_limits
        relay_log_info_file relay_log_info_repository show_old_temporals skip_host_cache slave_rows_search_algorithms
        ssl transaction_write_set_extraction""",
    (9, 7): """
        group_replication_allow_local_lower_version_join innodb_log_file_size innodb_log_files_in_group
        innodb_undo_tablespaces mysql_native_password mysql_native_password_proxy_users replica_parallel_type
        temptable_use_mmap""",
}
_INSTEAD: Final = {
    "default_authentication_plugin": "authentication_policy",
    "expire_logs_days": "binlog_expire_logs_seconds",
    "group_replication_ip_whitelist": "group_replication_ip_allowlist",
    "host_cache": "host_cache_size = 0",
    "innodb_log_file_size": "innodb_redo_log_capacity",
}
NATIVE: Final = "mysql_native_password"
_KEYRING_PLUGIN: Final = re.compile(r"\bkeyring_(file|encrypted_file|oci|vault)\.so")
_ACCOUNTS_SHOWN: Final = 10


class Obstacle(NamedTuple):
    name: str  # of the option or variable
    what: str
    fix: str


def native_accounts(conn: Connection) -> list[str]:
    """Return the accounts that log in with mysql_native_password. Needs the DBA's login."""
    query = "SELECT CONCAT(user, '@', host) AS name FROM mysql.user WHERE plugin = %s AND account_locked = 'N'"
    return sorted(row["name"] for row in conn.query(query, (NATIVE,)))


def obstacles(
    target: ServerVersion, state: RunState, options: Sequence[Option], loose: Collection[Option], native: Sequence[str]
) -> Iterator[Obstacle]:
    """`options`: those that `target` will read. `loose`: those of them with that prefix. `native`: accounts."""
    running, series = ServerVersion.parse(state.variables["version"]), f"MySQL {target.major}.{target.minor}"
    if running[:2] == target[:2]:
        return
    if not target.can_open(running):
        fix = "upgrade to each LTS series in turn: 8.0, 8.4, 9.7. There is no way back to an earlier one"
        yield Obstacle("version", f"{series} cannot open the data of {running}", fix)
        return
    if state.variables.get("innodb_fast_shutdown") == "2":
        what = f"with innodb_fast_shutdown = 2, a stop is like a crash, and {series} needs a clean one"
        yield Obstacle("innodb_fast_shutdown", what, Advice("run ", Verbatim("SET GLOBAL innodb_fast_shutdown = 1")))
    removed = {option(name, None).name for since, names in REMOVED.items() if target >= since for name in names.split()}
    for one in options:
        place = f"{one.path}, line {one.line}" if one.path else "mysqld's command line"
        if one.name in removed and one not in loose:
            yield Obstacle(one.name, f"{series} does not start with {one.name} ({place})", _fix("remove it", one.name))
        elif "plugin_load" in one.name and target >= (8, 4) and (plugin := _KEYRING_PLUGIN.search(one.value)):
            fix = "migrate the keys to a keyring component first"
            yield Obstacle(one.name, f"{series} does not have {plugin[0]} ({place})", fix)
    for name in sorted(state.persisted):
        if option(name, None).name in removed:
            what = f"{name} is persisted, and {series} does not know it"
            yield Obstacle(name, what, _fix(Advice("run ", Verbatim(f"RESET PERSIST {name}")), name))
    yield from _native_passwords(target, {one.name: one.value for one in options} | state.persisted, native)


def _fix(removal: str, name: str) -> str:
    return Advice(removal, f", and use {_INSTEAD[name]} instead") if name in _INSTEAD else removal


def _native_passwords(target: ServerVersion, values: dict[str, str], accounts: Sequence[str]) -> Iterator[Obstacle]:
    is_optional = target < (9, 0)
    if target < (8, 4) or (is_optional and values.get(NATIVE, "OFF").upper() not in ("OFF", "0", "FALSE")):
        return
    otherwise = f", or add `loose_{NATIVE} = ON` to the option file" if is_optional else ""
    if NATIVE in values.get("authentication_policy", ""):
        what = f"authentication_policy names {NATIVE}, which will not be loaded"
        yield Obstacle("authentication_policy", what, f"remove that setting{otherwise}")
    if accounts:
        names = ", ".join(accounts[:_ACCOUNTS_SHOWN]) + (", ..." if len(accounts) > _ACCOUNTS_SHOWN else "")
        fix = Advice(
            "run ",
            Verbatim("ALTER USER ... IDENTIFIED WITH caching_sha2_password BY ..."),
            f" on the primary{otherwise}",
        )
        yield Obstacle(NATIVE, f"accounts with {NATIVE} could no longer log in: {names}", fix)
