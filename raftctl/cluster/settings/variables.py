"""The MySQL variables that all members share (`mysqld.NAME`), and which are allowed.

The log has each value as the administrator wrote it. Only a server knows its type, and what MySQL makes of it."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

PREFIX: Final = "mysqld."
UNSET: Final = "unset"  # `none` and `default` are values of some variables
COUNT_MAX: Final = 200
LENGTH_MAX: Final = 1024  # performance_schema shows no more

_NAME: Final = re.compile(r"[a-z][a-z0-9_]{0,63}(\.[a-z][a-z0-9_]{0,63})?")
_SIZE: Final = re.compile(r"([-+]?[0-9]{1,20})([KMGTPE]?)", re.IGNORECASE)
_RENAMED: Final = {
    "default_time_zone": "time_zone",
    "master_verify_checksum": "source_verify_checksum",
    "sync_master_info": "sync_source_info",
}
_CONFIDENTIAL: Final = r".*((?<!_expired)_password|_pwd|_token|_auth|_headers|_role_id)|.*secret.*"
OF_ONE_HOST: Final = (
    r"server_(id|uuid)|hostname|report_.*|(mysqlx_|admin_)?(port|socket|(bind_)?address)|gtid_(executed|owned|purged)"
)
_GROUP_TUNING: Final = r"flow_control_(?!mode)|transaction_size_limit|message_cache_size|compression_threshold|poll_"
_REFUSED: Final = {
    r"mysql_native_password": "is an option, which only an option file can set",
    r"log_raw": "would write the passwords of replication into the general log",
    _CONFIDENTIAL: "is a secret, and every viewer can read the cluster's settings",
    OF_ONE_HOST: "differs from member to member",
    r"(super_|transaction_)?read_only|offline_mode|rpl_semi_sync_.*|gtid_mode|enforce_gtid_consistency"
    r"|sync_(binlog|relay_log)|innodb_flush_log_at_trx_commit|log_(bin|replica_updates)|relay_log(_recovery)?"
    r"|binlog_(format|error_action|order_commits|skip_flush_commands|expire_logs_auto_purge)|skip_replica_start"
    r"|replica_(preserve_commit_order|exec_mode|skip_errors|parallel_type)|.*_info_repository|plugin_load.*"
    r"|transaction_write_set_extraction|create_admin_listener_thread|clone_(valid_donor_list|ssl_.*)"
    r"|performance_schema(_max_(thread_.*|stage_classes|metadata_locks)|_session_connect_attrs_size)?"
    rf"|group_replication_(?!{_GROUP_TUNING}).*": "is managed by raftctl",
    r"clone_max_network_bandwidth": "is managed by raftctl, as rebuild.max_bandwidth",
    r"(admin_)?(ssl_(?!session)|tls_).*|skip_networking|init_replica|rbr_exec_mode|server_id_bits"
    r"|innodb_(force_recovery|read_only)|caching_sha2_password_(enforce_storage_format|digest_rounds)"
    r"|debug": "could lock raftctl out or break replication, on all members at once",
    r"sql_replica_skip_counter|innodb_.*_(now|abort)|innodb_monitor_reset.*": "is a command, not a setting",
}
# With less, or with these values, raftctl's sessions, replication or CLONE fail, or acknowledged writes are not safe.
_LEAST: Final = {
    "max_connections": 30,
    "max_connect_errors": 10,
    "max_allowed_packet": 2 << 20,
    "replica_max_allowed_packet": 1 << 30,
    "max_binlog_cache_size": 16 << 20,
    "max_binlog_stmt_cache_size": 16 << 20,
    "thread_stack": 256 << 10,
}
_HARMFUL: Final = {
    "innodb_flush_method": r"^(n|l|[0-9])",  # nosync and littlesync; at its start, mysqld also takes abbreviations
    "thread_handling": r"^(n|[0-9])",  # no-threads
    "disabled_storage_engines": r"inno|performance_schema",
    "replica_type_conversions": r"all_lossy",
    "protocol_compression_algorithms": r"^(?!.*uncompressed)",
}


def canonical(name: str) -> str:
    """Return the one spelling of a variable that the log has."""
    name = name.strip().lower().replace("-", "_").replace("slave", "replica")
    return _RENAMED.get(name, name)


def whole_number(text: str) -> int | None:
    """Read a number as my.cnf has it, such as 2G. None if it is none."""
    size = _SIZE.fullmatch(text)
    return int(size[1]) << 10 * " KMGTPE".index(size[2].upper() or " ") if size else None


def is_name(name: str) -> bool:
    return _NAME.fullmatch(name) is not None


def is_secret(name: str) -> bool:
    return re.fullmatch(_CONFIDENTIAL, name) is not None


def why_refused(name: str, value: str) -> str:
    """Return why no cluster may have this, as the rest of a sentence that begins with the name. "" if it may."""
    if not is_name(name) or name != canonical(name):
        return "is not the name of a MySQL variable"
    if why := next((why for names, why in _REFUSED.items() if re.fullmatch(names, name)), ""):
        return why
    if len(value) > LENGTH_MAX or not value.isprintable():
        return f"must be one line of at most {LENGTH_MAX} characters"
    if name in _LEAST and (whole_number(value) or 0) < _LEAST[name]:
        return f"must be a number of at least {_LEAST[name]}, which raftctl and replication need"
    if name in _HARMFUL and re.search(_HARMFUL[name], value.strip().lower()):
        return f"must not be {value!r}: raftctl or replication would not work safely"
    return ""


def changes(before: Mapping[str, str], after: Mapping[str, str]) -> dict[str, str]:
    """Return {`mysqld.NAME`: `OLD -> NEW`}."""
    names = sorted(name for name in {*before, *after} if before.get(name) != after.get(name))
    return {PREFIX + name: " -> ".join(one.get(name, UNSET) or "''" for one in (before, after)) for name in names}
