"""The settings that make a mysqld a safe cluster member, each with its reason.

This module does no I/O. The settings go into a separate option file that the server reads last (a `[mysqld]` section:
https://dev.mysql.com/doc/refman/8.4/en/option-files.html). The DBA still configures the data directory, memory, ports
and similar settings.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

SEMI_SYNC_TIMEOUT_MS = 4_294_967_295  # the largest that MySQL accepts: 49 days
PLUGINS = {  # plugin name -> library file
    "rpl_semi_sync_source": "semisync_source.so",
    "rpl_semi_sync_replica": "semisync_replica.so",
    "clone": "mysql_clone.so",
}


class Setting(NamedTuple):
    name: str
    value: str
    why: str = ""


def member_settings(
    *,
    version: tuple[int, int, int],
    server_id: int,
    report_host: str,
    report_port: int,
    admin_port: int,
    engine_options: Iterable[Setting] = (),
) -> list[Setting]:
    """Return the settings with which every data member's mysqld must start.

    `server_id` must be unique in the cluster. Other members reach this server at `report_host` and `report_port`.
    `admin_port` is an extra port on loopback that still accepts connections when `max_connections` is reached.
    `engine_options` come from the engine's profile.
    """
    settings = [
        Setting("server_id", str(server_id), "unique in the cluster: a server skips events with its own id"),
        Setting("report_host", report_host, "SHOW REPLICAS on the source names this member"),
        Setting("report_port", str(report_port), "and its port"),
        Setting("admin_address", "127.0.0.1", "the controller can connect when max_connections is reached"),
        Setting("admin_port", str(admin_port)),
        Setting("create_admin_listener_thread", "ON", "a login storm on the main port must not delay the controller"),
        # after a start
        Setting("super_read_only", "ON", "mysqld starts read-only and waits for its controller (rule R8)"),
        Setting("read_only", "ON", "super_read_only implies it; set for tools that check only read_only"),
        Setting("skip_replica_start", "ON", "mysqld replicates only when its controller says so (rule R8)"),
        # GTIDs and binary log
        Setting("gtid_mode", "ON", "every transaction has an id and members can be compared exactly"),
        Setting("enforce_gtid_consistency", "ON", "gtid_mode can be ON"),
        Setting("log_bin", "binlog", "replicas have a binary log to read, whose name does not depend on the host's"),
        Setting("log_replica_updates", "ON", "a replica can become the source of the others"),
        Setting("binlog_format", "ROW", "replicas get exactly the same rows as the primary"),
        Setting("sync_binlog", "1", "an acknowledged write survives a crash of the machine (rule R2)"),
        Setting("innodb_flush_log_at_trx_commit", "1", "InnoDB keeps every commit in a crash of the machine (rule R2)"),
        Setting("binlog_expire_logs_seconds", "604800", "a member that was away for a week still catches up"),
        # replication
        Setting("relay_log", "relay-bin", "a fixed name: the default contains the host's name"),
        Setting("sync_relay_log", "1", "an acknowledged write survives a crash of the replica (rule R2)"),
        Setting("relay_log_recovery", "OFF", "a restart does not discard received transactions (rule R2)"),
        Setting("replica_parallel_workers", "16", "4 workers cannot keep up with 10 clients that write"),
        Setting("replica_preserve_commit_order", "ON", "a replica's executed transactions have no gaps"),
        Setting("replica_net_timeout", "5", "a replica connects again if its source is silent for 5 seconds"),
        # semi-sync
        Setting(
            "plugin_load_add", ";".join(PLUGINS.values()), "loaded at every start, before the settings below are read"
        ),
        Setting("rpl_semi_sync_source_enabled", "OFF", "ON only on the primary: on a replica the applier would wait"),
        Setting("rpl_semi_sync_source_wait_point", "AFTER_SYNC", "nobody reads data that may still be lost (rule R2)"),
        Setting(
            "rpl_semi_sync_source_timeout",
            str(SEMI_SYNC_TIMEOUT_MS),
            "never fall back to asynchronous replication (rule R2)",
        ),
        Setting("rpl_semi_sync_source_wait_no_replica", "ON", "wait even if no replica is connected (rule R2)"),
        Setting(
            "rpl_semi_sync_replica_enabled",
            "OFF",
            "after a start, mysqld acknowledges no writes until its controller allows that (rule R6)",
        ),
        *engine_options,
    ]
    # The prefix `loose_` lets mysqld start with this file after an upgrade to a version without these settings.
    if version < (8, 4, 0):  # since 8.4, MySQL always uses WRITESET
        why = "replicas apply in parallel"
        settings.append(Setting("loose_binlog_transaction_dependency_tracking", "WRITESET", why))
    if version < (8, 0, 27):
        why = "replica_preserve_commit_order needs it before 8.0.27"
        settings.append(Setting("loose_replica_parallel_type", "LOGICAL_CLOCK", why))
    return settings


def render(settings: Iterable[Setting], overrides: Mapping[str, str] | None = None) -> str:
    """Return the text of an option file with a `[mysqld]` section.

    Each setting's `why` is written as a comment above the setting.
    An entry in `overrides` replaces the value of the setting with that name, or adds a new setting."""
    left = dict(overrides or {})
    lines = ["[mysqld]"]
    for setting in settings:
        if setting.why:
            lines.append(f"# {setting.why}")
        lines.append(f"{setting.name} = {left.pop(setting.name, setting.value)}")
    lines += [f"{name} = {value}" for name, value in left.items()]
    return "\n".join(lines) + "\n"
