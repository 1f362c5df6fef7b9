"""Rows on the server itself: its version, its plugins, and the mode in which it runs."""

from __future__ import annotations

from typing import Final

from raftctl.advice import Advice, Verbatim
from raftctl.cluster.state import Engine
from raftctl.errors import MySQLError
from raftctl.mysql.connection.version import ServerVersion
from raftctl.mysql.replication.existing_setup import FORMER_PLUGINS
from raftctl.mysql.requirements.row import REFUSE, REPAIR, RUN_BOOTSTRAP, WARN, Others, Section, Seen, Server
from raftctl.mysql.server_config import PLUGINS

ROWS: Final = Section("The server")
VERSION: Final = "supported-version"

_BACKGROUND_THREADS: Final = 100


@ROWS.row(
    VERSION,
    REFUSE,
    "version",
    violated_if="the server is MariaDB, or older than 8.0.26 (with `engine: group`, 8.0.27)",
    why="raftctl uses statements, plugins and GTIDs that it lacks",
    fix="upgrade to a supported version of MySQL or Percona Server",
)
def _version(server: Server, _: Others) -> Seen | None:
    try:
        version = ServerVersion.parse(server.facts.version)
    except MySQLError as error:
        return Seen(str(error), error.hint)
    profile = server.profile
    if version >= profile.minimum_version:
        return None
    fix = f"upgrade to {profile.minimum_version} or later, which has {profile.minimum_version_has}"
    return Seen(f"MySQL {server.facts.version} is too old for `engine: {profile.engine}`", fix)


@ROWS.row(
    "galera",
    REFUSE,
    "version",
    violated_if="`wsrep_provider` names a library, as in Percona XtraDB Cluster",
    why="Galera would replicate and choose writers beside raftctl",
    fix="move the data to MySQL or Percona Server",
)
def _galera(server: Server, _: Others) -> str | None:
    provider = server.value("wsrep_provider")
    return None if provider in ("", "none") else f"wsrep_provider is {provider}"


@ROWS.row(
    "group-member",
    REFUSE,
    "data",
    engine=Engine.SEMI_SYNC,
    violated_if="Group Replication runs",
    why="the group would choose primaries beside raftctl",
    fix=Advice("set `engine: group` in the inventory, or run ", Verbatim("STOP GROUP_REPLICATION")),
)
def _group_member(server: Server, _: Others) -> str | None:
    return None if server.facts.group is None else "mysqld is a member of a MySQL group"


def _unloaded(server: Server) -> dict[str, str]:
    """Return {plugin: library} for the needed plugins that are not active.

    Members of an adopted group load the semi-sync plugins only at their next start, and work without them."""
    optional = PLUGINS if server.facts.group is not None else {}
    present = server.facts.plugins | optional.keys()
    return {name: library for name, library in server.profile.plugins.items() if name not in present}


@ROWS.row(
    "plugin-libraries",
    REFUSE,
    "plugins",
    violated_if="`plugin_dir` lacks the library of semi-sync, of CLONE or, with `engine: group`, of Group Replication",
    why="raftctl cannot load its plugins",
    fix="install the complete MySQL server package, or correct `plugin_dir`",
)
def _plugin_libraries(server: Server, _: Others) -> str | None:
    files = server.facts.plugin_files
    missing = [library for library in _unloaded(server).values() if files is not None and library not in files]
    return f"{server.value('plugin_dir')} lacks {', '.join(missing)}" if missing else None


@ROWS.row(
    "plugins-enabled",
    REFUSE,
    "plugins",
    violated_if="one of these plugins is DISABLED",
    why="an option turns it off, or it failed to start",
    fix="remove options such as `clone = OFF`, see mysqld's error log, and restart mysqld",
)
def _plugins_enabled(server: Server, _: Others) -> str | None:
    disabled = sorted(server.facts.disabled_plugins & _unloaded(server).keys())
    return f"disabled: {', '.join(disabled)}" if disabled else None


@ROWS.row(
    "plugins-loaded",
    REPAIR,
    "plugins",
    violated_if="one of these plugins is not active",
    why="acknowledgements and rebuilds need these plugins",
    fix=RUN_BOOTSTRAP,
)
def _plugins_loaded(server: Server, _: Others) -> str | None:
    return f"not loaded: {', '.join(missing)}" if (missing := _unloaded(server)) else None


@ROWS.row(
    "old-semi-sync-plugins",
    REPAIR,
    "plugins",
    violated_if="`rpl_semi_sync_master` or `rpl_semi_sync_slave` is active",
    why="the old semi-sync plugins prevent the new ones from loading",
    fix=RUN_BOOTSTRAP,
)
def _old_plugins(server: Server, _: Others) -> str | None:
    return ", ".join(sorted(FORMER_PLUGINS.keys() & server.facts.plugins)) or None


@ROWS.row(
    "innodb-writable",
    REFUSE,
    "settings",
    violated_if="`innodb_force_recovery` is not 0, or `innodb_read_only` is ON",
    why="InnoDB refuses all writes, also those of replication",
    fix="remove the option and restart mysqld. If the data are damaged, restore them first",
)
def _innodb_writable(server: Server, _: Others) -> str | None:
    if level := server.number("innodb_force_recovery"):
        return f"innodb_force_recovery is {level}"
    return "innodb_read_only is ON" if server.is_on("innodb_read_only") else None


@ROWS.row(
    "read-only-transactions",
    REFUSE,
    "settings",
    violated_if="`transaction_read_only` is ON globally",
    why="replication cannot store its state, and the CLONE plugin does not start",
    fix="remove the option and restart mysqld. `super_read_only` protects a replica",
)
def _read_only_transactions(server: Server, _: Others) -> str | None:
    return "transaction_read_only is ON" if server.is_on("transaction_read_only") else None


@ROWS.row(
    "redo-log",
    REFUSE,
    "settings",
    violated_if="the status variable `Innodb_redo_log_enabled` is OFF",
    why="a crash destroys the instance, and CLONE refuses it",
    fix=Advice("run ", Verbatim("ALTER INSTANCE ENABLE INNODB REDO_LOG")),
)
def _redo_log(server: Server, _: Others) -> str | None:
    return None if server.facts.has_redo_log else "InnoDB's redo log is disabled"


@ROWS.row(
    "thread-handling",
    REFUSE,
    "settings",
    violated_if="`thread_handling` is `no-threads`",
    why="mysqld serves only one connection at a time",
    fix="remove `thread_handling` from the option file and restart mysqld",
)
def _thread_handling(server: Server, _: Others) -> str | None:
    return "thread_handling is no-threads" if server.value("thread_handling") == "no-threads" else None


@ROWS.row(
    "offline-mode",
    REFUSE,
    "settings",
    violated_if="`offline_mode` is ON before raftctl manages the server",
    why="somebody has closed this server, and replicas cannot connect to it",
    fix=Advice("run ", Verbatim("SET GLOBAL offline_mode = OFF"), ", and remove it from the option file"),
)
def _offline_mode(server: Server, _: Others) -> str | None:
    is_fenced = server.is_set_up or server.was_removed or server.facts.own_account
    return "offline_mode is ON" if server.is_on("offline_mode") and not is_fenced else None


@ROWS.row(
    "sessions-visible",
    WARN,
    "settings",
    violated_if="`performance_schema_max_thread_instances` leaves no room for `max_connections` sessions",
    why="raftctl cannot end sessions that performance_schema does not show",
    fix="remove `performance_schema_max_thread_instances` from the option file and restart mysqld",
)
def _sessions_visible(server: Server, _: Others) -> str | None:
    limit, sessions = server.number("performance_schema_max_thread_instances"), server.number("max_connections")
    if 0 < limit < sessions + _BACKGROUND_THREADS:
        return f"performance_schema_max_thread_instances is {limit}, and max_connections {sessions}"
    return None


@ROWS.row(
    "transactions-visible",
    WARN,
    "settings",
    violated_if="performance_schema does not record each session's current transaction, or its pings",
    why="a switchover may close a session that has just begun a transaction, so applications get more errors",
    fix="enable these in `setup_consumers` and `setup_instruments`, and remove the options that turn them off",
)
def _transactions_visible(server: Server, _: Others) -> str | None:
    return f"off in performance_schema: {', '.join(off)}" if (off := server.facts.not_recorded) else None


@ROWS.row(
    "file-io-visible",
    WARN,
    "settings",
    violated_if="performance_schema does not count the I/O of the data files, the redo log or the binary log",
    why="raftctl cannot tell a slow disk from a busy one, so it neither reports one nor hands over from it",
    fix="enable `wait/io/file/%` in `setup_instruments`, and remove the options that turn it off",
)
def _file_io_visible(server: Server, _: Others) -> str | None:
    return f"off in performance_schema: {', '.join(off)}" if (off := server.facts.not_measured) else None


@ROWS.row(
    "init-file",
    WARN,
    "settings",
    violated_if="`init_file` is set",
    why="mysqld runs it before it becomes read-only, so a write in it is an errant transaction",
    fix=Advice(
        "if the file writes, begin it with ",
        Verbatim("SET sql_log_bin = 0"),
        ". It must not start replication or change `read_only`",
    ),
)
def _init_file(server: Server, _: Others) -> str | None:
    return f"init_file is {file}" if (file := server.value("init_file")) else None


@ROWS.row(
    "crash-like-shutdown",
    WARN,
    "settings",
    violated_if="`innodb_fast_shutdown` is 2",
    why="every start needs crash recovery, and a newer MySQL refuses to start on such data",
    fix="set `innodb_fast_shutdown = 1`",
)
def _fast_shutdown(server: Server, _: Others) -> str | None:
    return "innodb_fast_shutdown is 2" if server.value("innodb_fast_shutdown") == "2" else None


@ROWS.row(
    "persisted-settings",
    WARN,
    "settings",
    engine=Engine.GROUP,
    violated_if="`persisted_globals_load` is OFF",
    why="raftctl stores the group's settings with SET PERSIST, and mysqld forgets them at a restart",
    fix="remove `persisted_globals_load` from the option file, or keep the group's settings there",
)
def _persisted_settings(server: Server, _: Others) -> str | None:
    return "persisted_globals_load is OFF" if server.value("persisted_globals_load") == "OFF" else None
