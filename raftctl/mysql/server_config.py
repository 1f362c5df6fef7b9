"""The settings that make a mysqld a safe cluster member, each with its reason.

This module does no I/O. The settings go into a separate option file that the server reads last (a `[mysqld]` section:
https://dev.mysql.com/doc/refman/8.4/en/option-files.html). The DBA still configures the data directory, memory, ports
and similar settings.
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

SEMI_SYNC_TIMEOUT_MS = 4_294_967_295  # the largest that MySQL accepts: 49 days
PLUGINS = {  # plugin name -> library file
    "rpl_semi_sync_source": "semisync_source.so",
    "rpl_semi_sync_replica": "semisync_replica.so",
    "clone": "mysql_clone.so",
}


class When(enum.StrEnum):
    """How a running server with another value gets a setting."""

    NEXT_START = "next start"  # it matters only while mysqld starts, or the controller switches it at run time
    ONLINE = "online"  # SET GLOBAL, in the order of the settings
    RESTART_LATER = "restart later"  # the cluster works without it, so the restart waits if it would stop writes
    RESTART_REPLICA = "restart of a replica"  # a primary does not need it
    RESTART = "restart"  # no member works without it


class Setting(NamedTuple):
    """A line of raftctl's option file. It replaces the DBA's value, with two exceptions.

    `is_default`: raftctl sets it only if the DBA has set nothing. `accepts`: raftctl sets it only if this function
    refuses the server's value. With both, either is a reason to set it.
    `outlives`: replication needs it, so it stays when raftctl is uninstalled."""

    name: str
    value: str
    why: str = ""
    when: When = When.NEXT_START
    is_default: bool = False
    accepts: Callable[[str], bool] | None = None
    outlives: bool = False

    @property
    def variable(self) -> str:
        return self.name.removeprefix("loose_")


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
    return [
        Setting(
            "server_id",
            str(server_id),
            "unique in the cluster: a server skips events with its own id",
            When.ONLINE,
            outlives=True,
        ),
        Setting("report_host", report_host, "SHOW REPLICAS on the source names this member", is_default=True),
        Setting("report_port", str(report_port), "and its port", is_default=True),
        Setting(
            "admin_address",
            "127.0.0.1",
            "the controller can connect when max_connections is reached",
            When.RESTART_LATER,
            is_default=True,
        ),
        Setting("admin_port", str(admin_port), is_default=True),
        Setting(
            "create_admin_listener_thread",
            "ON",
            "a login storm on the main port must not delay the controller",
            is_default=True,
        ),
        *_AFTER_A_START,
        *_BINARY_LOG,
        *_of_older_versions(version),
        *_REPLICATION,
        *_SEMI_SYNC,
        *engine_options,
    ]


_AFTER_A_START = (
    Setting("super_read_only", "ON", "mysqld starts read-only and waits for its controller (rule R8)"),
    Setting("read_only", "ON", "super_read_only implies it; set for tools that check only read_only"),
    Setting("skip_replica_start", "ON", "mysqld replicates only when its controller says so (rule R8)"),
)
_BINARY_LOG = (
    Setting("gtid_mode", "ON", "every transaction has an id and members can be compared", When.RESTART, outlives=True),
    Setting("enforce_gtid_consistency", "ON", "gtid_mode can be ON", When.RESTART, outlives=True),
    Setting("log_bin", "binlog", "replicas have a binary log to read, under a fixed name", When.RESTART, outlives=True),
    Setting("log_replica_updates", "ON", "a replica can become the source", When.RESTART_REPLICA, outlives=True),
    Setting("binlog_format", "ROW", "replicas get exactly the same rows as the primary", When.ONLINE),
    Setting("sync_binlog", "1", "an acknowledged write survives a crash of the machine (rule R2)", When.ONLINE),
    Setting("innodb_flush_log_at_trx_commit", "1", "InnoDB keeps every commit in a crash (rule R2)", When.ONLINE),
)
_REPLICATION = (
    Setting("relay_log", "relay-bin", "a fixed name: the default contains the host's", is_default=True, outlives=True),
    Setting("sync_relay_log", "1", "an acknowledged write survives a crash of the replica (rule R2)"),
    Setting("relay_log_recovery", "OFF", "a restart does not discard received transactions (rule R2)"),
    Setting("replica_parallel_workers", "16", "4 workers cannot keep up with 10 clients", When.ONLINE, is_default=True),
    Setting("replica_preserve_commit_order", "ON", "a replica's executed transactions have no gaps", When.ONLINE),
    Setting(
        "replica_net_timeout",
        "5",
        "a replica connects again if its source is silent for 5 seconds",
        When.ONLINE,
        is_default=True,
    ),
)
# With `loose_`, mysqld starts even if a plugin does not load. It is read-only then, and can be repaired.
_SEMI_SYNC = (
    # One line for each library: MySQL drops the rest of a list at the first plugin that is loaded already.
    *(Setting("plugin_load_add", library) for library in PLUGINS.values()),
    Setting("loose_rpl_semi_sync_source_enabled", "OFF", "ON only on the primary: a replica's applier would wait"),
    Setting("loose_rpl_semi_sync_source_wait_point", "AFTER_SYNC", "nobody reads data that may be lost (rule R2)"),
    Setting(
        "loose_rpl_semi_sync_source_timeout",
        str(SEMI_SYNC_TIMEOUT_MS),
        "never fall back to asynchronous replication (rule R2)",
    ),
    Setting("loose_rpl_semi_sync_source_wait_no_replica", "ON", "wait even if no replica is connected (rule R2)"),
    Setting(
        "loose_rpl_semi_sync_replica_enabled",
        "OFF",
        "after a start, mysqld acknowledges no writes until its controller allows that (rule R6)",
    ),
)


def _of_older_versions(version: tuple[int, int, int]) -> Iterable[Setting]:
    """The prefix `loose_` lets mysqld start with this file after an upgrade to a version without these settings."""
    if version < (8, 4, 0):  # since 8.4, MySQL always uses WRITESET
        why = "replicas apply in parallel"
        yield Setting("loose_binlog_transaction_dependency_tracking", "WRITESET", why, When.ONLINE, is_default=True)
    if version < (8, 0, 27):
        why = "replica_preserve_commit_order needs it before 8.0.27"
        yield Setting("loose_replica_parallel_type", "LOGICAL_CLOCK", why, When.ONLINE)


def render(settings: Iterable[Setting], overrides: Mapping[str, str] | None = None) -> str:
    """Return the text of an option file with a `[mysqld]` section.

    Each setting's `why` is written as a comment above the setting.
    An entry in `overrides` replaces the value of the setting with that name, or adds a new setting."""
    left = dict(overrides or {})
    lines = ["[mysqld]"]
    for setting in settings:
        if setting.why:
            lines.append(f"# {setting.why}")
        name = setting.name if setting.name in left else setting.variable
        lines.append(f"{setting.name} = {left.pop(name, setting.value)}")
    lines += [f"{name} = {value}" for name, value in left.items()]
    return "\n".join(lines) + "\n"
