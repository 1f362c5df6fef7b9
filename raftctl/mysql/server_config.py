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


class Accepts(NamedTuple):
    """Decides whether a server's value will do. `refuses` names the other values, for the reference page."""

    refuses: str
    test: Callable[[str], bool]

    def __call__(self, value: str) -> bool:
        return self.test(value)


def _only(value: str) -> Accepts:
    return Accepts(f"not `{value}`", lambda found: found.upper() == value.upper())


def _all_but(*values: str) -> Accepts:
    return Accepts(" or ".join(f"`{value}`" for value in values), lambda found: found not in values)


def _at_least(least: int) -> Accepts:
    """performance_schema shows -1 for a size that grows as needed."""
    return Accepts(f"0 to {least - 1}", lambda found: not found.isdigit() or int(found) >= least)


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
    accepts: Accepts | None = None
    outlives: bool = False

    @property
    def variable(self) -> str:
        return self.name.removeprefix("loose_")

    @property
    def is_correction(self) -> bool:
        """Whether a server with MySQL's defaults does not get it."""
        return self.accepts is not None and not self.is_default


def correction(name: str, value: str, why: str, when: When, accepts: Accepts | None = None) -> Setting:
    """Return a setting that only replaces a harmful value. By default, every other value is harmful."""
    return Setting(name, value, why, when, accepts=accepts or _only(value))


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
            accepts=Accepts("not set", bool),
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
        *_CORRECTIONS,
        *_PERFORMANCE_SCHEMA,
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
    Setting("sync_relay_log", "1", "a replica starts safe; only its controller lowers this (rules R2, R13)"),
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
_CORRECTIONS = (
    correction("binlog_error_action", "ABORT_SERVER", "mysqld commits nothing that it cannot log", When.ONLINE),
    correction("binlog_order_commits", "ON", "transactions commit in the order of the binary log", When.ONLINE),
    correction("loose_binlog_skip_flush_commands", "OFF", "Percona Server logs raftctl's empty commits", When.ONLINE),
    correction(
        "innodb_flush_method",
        "fsync",
        "InnoDB's writes reach the disk (rule R2)",
        When.RESTART,
        _all_but("nosync", "littlesync"),
    ),
    correction("max_allowed_packet", str(64 << 20), "CLONE works", When.ONLINE, _at_least(2 << 20)),
    correction("replica_exec_mode", "STRICT", "a replica whose rows differ stops and is not promoted", When.ONLINE),
    correction("replica_skip_errors", "OFF", "a replica has the rows of all its GTIDs", When.RESTART_REPLICA),
)


def _size(name: str, value: int, least: int, why: str, when: When) -> Setting:
    return correction(f"performance_schema_{name}", str(value), why, when, _at_least(least))


_FINDS_SESSIONS = "raftctl finds every session that it must end (rules R6, R8)"
_FINDS_LOCKS = "raftctl finds the clients that block a change of primary"
METADATA_LOCKS = "wait/lock/metadata/sql/mdl"  # the instrument
_PERFORMANCE_SCHEMA = (
    correction("performance_schema", "ON", "raftctl sees sessions, locks and replication threads", When.RESTART),
    _size("max_thread_instances", -1, 1000, _FINDS_SESSIONS, When.RESTART),
    _size("max_thread_classes", 100, 80, _FINDS_SESSIONS, When.RESTART),
    _size("max_stage_classes", 175, 150, "raftctl sees what a session waits for", When.RESTART_LATER),
    _size("session_connect_attrs_size", 512, 256, "raftctl recognizes its watchdog's sessions", When.RESTART_LATER),
    _size("max_metadata_locks", -1, 10_000, _FINDS_LOCKS, When.RESTART_LATER),
    # These two options have no variable. `server_facts.global_variables` reads their effect.
    correction("performance_schema_instrument", f"{METADATA_LOCKS}=ON", _FINDS_LOCKS, When.RESTART_LATER),
    correction("performance_schema_consumer_global_instrumentation", "ON", _FINDS_LOCKS, When.RESTART_LATER),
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
        "replication never becomes asynchronous (rule R2)",
    ),
    Setting("loose_rpl_semi_sync_source_wait_no_replica", "ON", "commits wait even without a replica (rule R2)"),
    Setting(
        "loose_rpl_semi_sync_replica_enabled",
        "OFF",
        "after a start, mysqld acknowledges no writes until its controller allows that (rule R6)",
    ),
)


def _of_older_versions(version: tuple[int, int, int]) -> Iterable[Setting]:
    """The prefix `loose_` lets mysqld start with this file after an upgrade to a version without these settings."""
    if version < (8, 3, 0):
        why = "replicas can apply in parallel, and a group can find conflicts"
        yield correction("loose_transaction_write_set_extraction", "XXHASH64", why, When.ONLINE, _all_but("OFF"))
        yield from info_repositories(When.RESTART_REPLICA)
    if version < (8, 4, 0):  # since 8.4, MySQL always uses WRITESET
        why = "replicas apply in parallel"
        yield Setting("loose_binlog_transaction_dependency_tracking", "WRITESET", why, When.ONLINE, is_default=True)
    if version < (9, 5, 0):
        why = "replica_preserve_commit_order works"
        parallel = correction("loose_replica_parallel_type", "LOGICAL_CLOCK", why, When.ONLINE)
        yield parallel._replace(is_default=version < (8, 0, 27))  # MySQL's default was DATABASE


def info_repositories(when: When) -> list[Setting]:
    """Before 8.3, a replica can keep its state in files. mysqld moves it to the tables when it starts."""
    why = "the state of replication survives a crash"
    return [correction(f"loose_{log}_info_repository", "TABLE", why, when) for log in ("master", "relay_log")]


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
