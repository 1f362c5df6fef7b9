"""For each row of the table of requirements, a server that violates it."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from typing import Any, NamedTuple

import msgspec

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import Engine
from raftctl.mysql.observe.server_facts import Plugin, ReplicationChannel, ServerFacts, UserTables
from raftctl.mysql.profile import profile_for
from raftctl.mysql.requirements.row import Others, Server
from raftctl.mysql.requirements.table import violations
from raftctl.reports.group_view import GroupView
from raftctl.reports.observation import Reader
from raftctl.reports.router_metadata import Unsupported
from raftctl.reports.server_objects import Kind, ServerObjects
from tests.support.builders.bootstrap_builders import a_mysql_facts
from tests.support.builders.server_certificates import generated

GTIDS = GTIDSet.parse("3e11fa47-71ca-11e1-9e33-c80aa9429562:1-5")
GROUP = Engine.GROUP


def a_server(number: int, engine: Engine = Engine.SEMI_SYNC, **changes: Any) -> Server:
    """Return a server in good order. Each change names a field of Server, a field of ServerFacts, or a variable."""
    profile = profile_for(engine)
    own = {field.name: changes.pop(field.name) for field in dataclasses.fields(Server) if field.name in changes}
    fields = {name: changes.pop(name) for name in ServerFacts.__struct_fields__ if name in changes}
    if "server_uuid" in fields:
        changes["server_uuid"] = fields["server_uuid"]
    facts = a_mysql_facts(number, **{"plugins": frozenset(profile.plugins)} | fields)
    facts = msgspec.structs.replace(facts, variables=facts.variables | {"datadir": "/var/lib/mysql/"} | changes)
    return Server(
        name=f"db{number}", facts=facts, profile=profile, **{"address": f"192.0.2.{number}", "port": 3306} | own
    )


class Case(NamedTuple):
    """db2 has the changes `own`, db1 has `other`. `also`: further rows that db2 then violates."""

    row: str
    own: dict[str, Any]
    other: dict[str, Any] = {}  # noqa: RUF012
    engine: Engine = Engine.SEMI_SYNC
    also: tuple[str, ...] = ()


def violated(case: Case, change: Callable[[Server], Server] = lambda server: server) -> list[str]:
    own, other = change(a_server(2, case.engine, **case.own)), change(a_server(1, case.engine, **case.other))
    return [found.requirement.name for found in violations(own, Others([other]))]


_WRONG_SETTINGS = {
    "admin_address": "",
    "super_read_only": "OFF",
    "skip_replica_start": "OFF",
    "gtid_mode": "OFF",
    "enforce_gtid_consistency": "WARN",
    "log_bin": "OFF",
    "log_replica_updates": "OFF",
    "binlog_format": "MIXED",
    "sync_binlog": "0",
    "innodb_flush_log_at_trx_commit": "2",
    "transaction_write_set_extraction": "OFF",
    "master_info_repository": "FILE",
    "relay_log_info_repository": "FILE",
    "replica_parallel_type": "DATABASE",
    "sync_relay_log": "10000",
    "relay_log_recovery": "ON",
    "replica_preserve_commit_order": "OFF",
    "binlog_error_action": "IGNORE_ERROR",
    "binlog_order_commits": "OFF",
    "binlog_skip_flush_commands": "ON",
    "innodb_flush_method": "nosync",
    "max_allowed_packet": "1048576",
    "replica_exec_mode": "IDEMPOTENT",
    "replica_skip_errors": "1062",
    "performance_schema": "OFF",
    "performance_schema_max_thread_instances": "0",
    "performance_schema_max_thread_classes": "0",
    "performance_schema_max_stage_classes": "0",
    "performance_schema_session_connect_attrs_size": "0",
    "performance_schema_max_metadata_locks": "0",
    "performance_schema_instrument": "wait/lock/metadata/sql/mdl=OFF",
    "performance_schema_consumer_global_instrumentation": "OFF",
    "rpl_semi_sync_source_wait_point": "AFTER_COMMIT",
    "rpl_semi_sync_source_timeout": "10000",
    "rpl_semi_sync_source_wait_no_replica": "OFF",
}
_FILTER = {"replication_filters": (("replicate_wild_ignore_table", "app.%"),)}
_OUTSIDER = Reader(9, "repl", "192.0.2.9", "uuid-9", 9)
_ACKNOWLEDGING = Reader(9, "repl", "192.0.2.9", "uuid-9", 9, acknowledges=True)
_MEMBER = Reader(1, "repl", "192.0.2.1", "uuid-1", 1, acknowledges=True)
_NO_CLONE = frozenset({"rpl_semi_sync_source", "rpl_semi_sync_replica"})
_CONTROL = {"connection_control_failed_connections_threshold": "3", "connection_control_max_connection_delay": "9000"}
_VERIFYING = {
    "group": GroupView("uuid-1"),
    "group_replication_communication_stack": "MYSQL",
    "group_replication_ssl_mode": "VERIFY_CA",
}

CASES = [
    *(Case(name, {name: value}) for name, value in _WRONG_SETTINGS.items()),
    Case("supported-version", {"version": "8.0.25"}),
    Case("supported-version", {"version": "8.0.26"}, {"version": "8.0.26"}, GROUP),
    Case("galera", {"wsrep_provider": "/usr/lib/galera4/libgalera_smm.so"}),
    Case("group-member", {"group": GroupView("uuid-2")}),
    Case("plugin-libraries", {"plugins": _NO_CLONE, "plugin_files": frozenset()}, also=("plugins-loaded",)),
    Case("plugins-enabled", {"plugins": _NO_CLONE, "disabled_plugins": frozenset({"clone"})}, also=("plugins-loaded",)),
    Case("own-filters", {"replication_filters": None, "options": {"replicate_do_db": "app"}}),
    Case("plugins-loaded", {"plugins": _NO_CLONE, "plugin_files": frozenset({"mysql_clone.so"})}),
    Case("old-semi-sync-plugins", {"plugins": frozenset({"clone", "rpl_semi_sync_slave"})}, also=("plugins-loaded",)),
    Case("innodb-writable", {"innodb_force_recovery": "1"}),
    Case("innodb-writable", {"innodb_read_only": "ON"}),
    Case("read-only-transactions", {"transaction_read_only": "ON"}),
    Case("redo-log", {"has_redo_log": False}),
    Case("thread-handling", {"thread_handling": "no-threads"}),
    Case("offline-mode", {"offline_mode": "ON"}),
    Case("sessions-visible", {"performance_schema_max_thread_instances": "1000", "max_connections": "2000"}),
    Case("file-io-visible", {"not_measured": ("wait/io/file/sql/binlog",)}),
    Case("transactions-visible", {"not_recorded": ("events_transactions_current",)}),
    Case("init-file", {"init_file": "/etc/mysql/init.sql"}),
    Case("crash-like-shutdown", {"innodb_fast_shutdown": "2"}),
    Case("persisted-settings", {"persisted_globals_load": "OFF"}, engine=GROUP),
    Case("grant-tables", {"has_grant_tables": False, "skip_networking": "ON"}),
    Case("networking", {"skip_networking": "ON", "port": 0}),
    Case("port", {"port": 3307}),
    Case("loopback-only", {"bind_address": "127.0.0.1,::1"}),
    Case("bound-address", {"bind_address": "127.0.0.1,198.51.100.2"}),
    Case("ipv6-address", {"address": "2001:db8::2"}),
    Case("proxy-protocol", {"proxy_protocol_networks": "*"}),
    Case("proxy-protocol", {"proxy_protocol_networks": "::1, 192.0.2.0/24"}),
    Case("tls", {"tls": False, "verifiable": False, "tls_version": ""}),
    Case("certificate", {"verifiable": False}),
    Case("group-verification", {"certificate": generated()}, {"certificate": generated()}, GROUP),
    Case("certificate-for-group", {"certificate": generated()}, {"certificate": generated(), **_VERIFYING}, GROUP),
    Case("common-tls-version", {"tls_version": "TLSv1.2"}, {"tls_version": "TLSv1.3"}),
    Case("admin-address", {"admin_address": "192.0.2.2"}),
    Case("dba-privileges", {"missing_privileges": ("CLONE_ADMIN",)}),
    Case("anonymous-accounts", {"anonymous_hosts": ("192.0.2.%",)}),
    Case("anonymous-accounts", {"anonymous_hosts": ("localhost",), "address": "127.0.0.1"}),
    Case("mandatory-roles", {"exempting_roles": ("ops",)}),
    Case("password-format", {"caching_sha2_password_enforce_storage_format": "ON"}),
    Case("login-delay", _CONTROL),
    Case("host-blocking", {"max_connect_errors": "10", "host_cache_size": "279"}),
    Case("clients-without-tls", {"users_without_tls": ("app",)}),
    Case("slow-password-hash", {"caching_sha2_password_digest_rounds": "500000"}),
    Case(
        "replica-state-in-files",
        {"relay_log_info_repository": "FILE", "channels": (ReplicationChannel("", "h", 1),)},
        also=("relay_log_info_repository",),
    ),
    Case("gtids-in-use", {"gtid_mode": "OFF", "tables": UserTables(1)}, also=("gtid_mode",)),
    Case("gtids-in-use", {"gtid_mode": "OFF", "channels": (ReplicationChannel("", "h", 1),)}, also=("gtid_mode",)),
    Case("other-channels", {"channels": (ReplicationChannel("reports", "h", 1),)}),
    Case("delayed-replica", {"channels": (ReplicationChannel("", "h", 1, 3600),)}),
    Case("own-filters", _FILTER),
    Case("own-filters", {"binlog_filters": (("binlog_do_db", "sys"),)}),
    Case("own-filters", _FILTER, _FILTER, GROUP),
    Case("common-filters", _FILTER, _FILTER),
    Case("init-replica", {"init_replica": "SET @a = 1; INSERT INTO audit.starts VALUES (NOW())"}),
    Case("outside-semi-sync-replicas", {"readers": (_MEMBER, _ACKNOWLEDGING)}),
    Case("outside-replicas", {"readers": (_MEMBER, _OUTSIDER)}),
    Case("binlog-encryption", {"binlog_encryption": "ON"}),
    Case("binlog-retention", {"binlog_expire_logs_seconds": "600"}),
    Case("relay-log-purge", {"relay_log_purge": "OFF"}),
    Case("relay-log-space", {"relay_log_space_limit": "1073741824"}),
    Case("replica-timeout", {"replica_net_timeout": "3600"}),
    Case("replica-packet-size", {"replica_max_allowed_packet": "4194304"}),
    Case("innodb-tables", {"tables": UserTables(2, not_innodb=("app.old",))}),
    Case("tables-for-group", {"tables": UserTables(2, without_key=("app.log",))}, engine=GROUP),
    Case("tables-in-group", {"tables": UserTables(2, not_innodb=("app.old",)), "is_set_up": True}, engine=GROUP),
    Case("default-engine", {"default_storage_engine": "MyISAM"}),
    Case("scheduled-events", {"event_scheduler": "DISABLED"}, {"enabled_events": ("app.purge",)}),
    Case("router-without-group", {"has_router_metadata": True}),
    Case("router-metadata", {"unsupported_metadata": Unsupported.CLUSTER_SET}, engine=GROUP),
    Case("prepared-xa", {"prepared_xa": 1}),
    Case("tablespace-directories", {"innodb_directories": "/srv/col"}, {"outside_directories": ("/srv/cold/app",)}),
    Case("keyring", {}, {"has_encrypted_tablespaces": True}),
    Case("keyring", {}, {"innodb_redo_log_encrypt": "ON"}),
    Case("same-table-name-case", {"lower_case_table_names": "0"}, {"lower_case_table_names": "1"}),
    Case("same-page-size", {"innodb_page_size": "8192"}, {"innodb_page_size": "16384"}),
    Case(
        "same-system-tablespace",
        {"innodb_data_file_path": "ibdata1:1G:autoextend"},
        {"innodb_data_file_path": "ibdata1:12M:autoextend"},
    ),
    Case("same-character-set", {"collation_server": "utf8mb4_bin"}, {"collation_server": "utf8mb4_0900_ai_ci"}),
    Case("same-platform", {"version_compile_machine": "aarch64"}, {"version_compile_machine": "x86_64"}),
    Case("same-group-settings", {}, {"group_replication_gtid_assignment_block_size": "1"}, GROUP),
    Case("same-ddl-rules", {"disabled_storage_engines": "MyISAM"}),
    Case("same-session-defaults", {"time_zone": "+08:00"}, {"time_zone": "SYSTEM"}),
    Case("same-version", {"version": "8.0.36"}, {"version": "8.0.37"}),
    Case("version-for-seeding", {"version": "9.7.4", "unused": True}),
    Case("donor-plugins", {"plugin_files": frozenset()}, {"plugin_details": {"audit": Plugin("AUDIT", "audit.so")}}),
    Case("same-plugins", {}, {"plugin_details": {"mysql_native_password": Plugin("AUTHENTICATION")}}),
    Case(
        "same-objects",
        {"objects": ServerObjects((9, 7, 0), {Kind.COMPONENT: {}})},
        {"objects": ServerObjects((9, 7, 0), {Kind.COMPONENT: {"component_classic_hashing": ""}})},
    ),
    Case("unique-uuid", {"server_uuid": "uuid-1"}),
    Case("unique-server-id", {"server_id": "1"}),
]
