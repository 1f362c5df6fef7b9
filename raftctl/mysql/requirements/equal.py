"""Rows on what must be equal, or unique, among the members.

Any member can become the primary, and then the source and the CLONE donor of all others. A difference is reported on
the servers that differ from the model (see `_model`), so that the DBA changes the right ones."""

from __future__ import annotations

import functools
import re
from collections.abc import Callable, Mapping
from typing import Final

from raftctl.advice import Advice, Verbatim
from raftctl.cluster.state import Engine, MemberRole
from raftctl.mysql.replication.existing_setup import LIBRARIES
from raftctl.mysql.requirements.row import REFUSE, REPAIR, WARN, Others, Section, Seen, Server
from raftctl.reports.server_objects import Kind, fix, lack, missing

ROWS: Final = Section("Equal or unique on all members")

_Read = Callable[[Server], object]
_UNITS: Final = {"": 1, "K": 1 << 10, "M": 1 << 20, "G": 1 << 30, "T": 1 << 40}
_SIZE: Final = re.compile(r":(\d+)([KMGT]?)", re.IGNORECASE)
_KINDS_THAT_DATA_NEED: Final = frozenset({"STORAGE ENGINE", "AUTHENTICATION", "FTPARSER"})


def _model(server: Server, others: Others, read: _Read) -> Server:
    """Return the server whose value counts: a running member, one with data, the primary, or one of the majority."""
    every = [server, *others.servers]

    def rank(one: Server) -> tuple[bool, bool, bool, int, str]:
        agreeing = sum(read(other) == read(one) for other in every)
        return not one.is_set_up, one.facts.unused, not one.is_in_use, -agreeing, one.name

    return min(every, key=rank)


def _differences(server: Server, others: Others, defaults: Mapping[str, str]) -> str | None:
    """Compare variables. `defaults` has the value of each for a server that lacks the variable."""
    found = []
    for name, default in defaults.items():
        read = functools.partial(_comparable, name, default)
        model = _model(server, others, read)
        if read(model) != read(server):
            ours, theirs = (one.value(name, default) or "empty" for one in (server, model))
            found.append(f"{name} is {ours}, but {theirs} on {model.name}")
    return "; ".join(found) or None


def _comparable(name: str, default: str, server: Server) -> object:
    value = server.value(name, default)
    if name == _SYSTEM_ZONE and value in ("GMT", "UCT"):
        value = "UTC"
    if name == "innodb_data_file_path":  # the names of the files may differ
        files = [_SIZE.search(file) for file in value.split(";")]
        return [int(size[1]) * _UNITS[size[2].upper()] for size in files if size], "autoextend" in value.lower()
    return sorted(value.lower().replace("utf8mb3", "utf8").replace(" ", "").split(","))


def _equal(*names: str, **defaults: str) -> Callable[[Server, Others], str | None]:
    return lambda server, others: _differences(server, others, dict.fromkeys(names, "") | defaults)


ROWS.row(
    "same-table-name-case",
    REFUSE,
    "settings",
    compares=True,
    violated_if="`lower_case_table_names` differs",
    why="replication does not find tables, and after a CLONE mysqld does not start",
    fix="set the same value, and initialize this server's data directory again: MySQL cannot change it later",
)(_equal("lower_case_table_names"))

ROWS.row(
    "same-page-size",
    REFUSE,
    "settings",
    compares=True,
    violated_if="`innodb_page_size` differs",
    why="CLONE refuses to copy between the two",
    fix="set the same value, and initialize this server's data directory again: MySQL cannot change it later",
)(_equal("innodb_page_size"))

ROWS.row(
    "same-system-tablespace",
    REFUSE,
    "settings",
    compares=True,
    violated_if="`innodb_data_file_path` differs in the number or sizes of its files",
    why="CLONE fails, or mysqld does not start after it",
    fix="if only the size of the last, auto-extending file differs, set the smallest size on all members and restart "
    "them. Otherwise set the same value, and initialize this server's data directory again",
)(_equal("innodb_data_file_path"))

ROWS.row(
    "same-character-set",
    REFUSE,
    "settings",
    compares=True,
    violated_if="`character_set_server`, `collation_server` or `character_set_filesystem` differs",
    why="CLONE refuses to copy between the two",
    fix=Advice(
        "set the same values: with `raftctl config set mysqld.NAME=VALUE` in a cluster, with ",
        Verbatim("SET PERSIST"),
        " on a server that is no member yet. Existing tables do not change",
    ),
)(_equal("character_set_server", "collation_server", "character_set_filesystem"))

ROWS.row(
    "same-platform",
    REFUSE,
    "version",
    compares=True,
    violated_if="`version_compile_os` or `version_compile_machine` differs",
    why="CLONE refuses to copy between the two",
    fix="use the same architecture and the same kind of MySQL package on all members",
)(_equal("version_compile_os", "version_compile_machine"))

ROWS.row(
    "same-group-settings",
    REFUSE,
    "settings",
    engine=Engine.GROUP,
    compares=True,
    violated_if="`default_table_encryption`, `transaction_write_set_extraction`, or the group's "
    "`gtid_assignment_block_size`, `view_change_uuid` or `paxos_single_leader` differs",
    why="the group refuses such a member",
    fix="set the same value in the option file, with the prefix `loose_`, and restart mysqld with the plugin loaded",
)(
    _equal(
        default_table_encryption="OFF",
        transaction_write_set_extraction="XXHASH64",
        group_replication_gtid_assignment_block_size="1000000",
        group_replication_view_change_uuid="AUTOMATIC",
        group_replication_paxos_single_leader="OFF",
    )
)

ROWS.row(
    "same-ddl-rules",
    WARN,
    "settings",
    compares=True,
    violated_if="`disabled_storage_engines`, `innodb_strict_mode`, `innodb_default_row_format`, "
    "`log_bin_trust_function_creators`, `partial_revokes` or `max_binlog_cache_size` differs",
    why="a statement that succeeds on one member can stop replication on the other",
    fix="set the same value on all members",
)(
    _equal(
        "disabled_storage_engines",
        "innodb_strict_mode",
        "innodb_default_row_format",
        "log_bin_trust_function_creators",
        "partial_revokes",
        "max_binlog_cache_size",
    )
)

SESSION_DEFAULTS: Final = (
    "sql_mode",
    "time_zone",
    "transaction_isolation",
    "autocommit",
    "explicit_defaults_for_timestamp",
)
_FOR_APPLICATIONS: Final = _equal(*SESSION_DEFAULTS)
_SYSTEM_ZONE: Final = "system_time_zone"


@ROWS.row(
    "same-session-defaults",
    WARN,
    "settings",
    compares=True,
    violated_if="`sql_mode`, `time_zone`, `transaction_isolation`, `autocommit` or `explicit_defaults_for_timestamp` "
    "differs between data members, or `system_time_zone` where `time_zone` is SYSTEM",
    why="applications get other results after a change of primary",
    fix=Advice(
        "set the same value on all data members: with `raftctl config set mysqld.NAME=VALUE` in a cluster, with ",
        Verbatim("SET PERSIST"),
        " on a server that is no member yet. Give the hosts one time zone, or set `time_zone`",
    ),
    refuses_new=True,
)
def _same_session_defaults(server: Server, others: Others) -> str | None:
    if server.role is not MemberRole.DATA:
        return None
    candidates = [other for other in others.servers if other.role is MemberRole.DATA]
    found = _FOR_APPLICATIONS(server, Others(candidates))
    if found or not _uses_system_zone(server):
        return found
    return _equal(_SYSTEM_ZONE)(server, Others(list(filter(_uses_system_zone, candidates))))


def _uses_system_zone(server: Server) -> bool:
    return server.value("time_zone").upper() == "SYSTEM" and bool(server.value(_SYSTEM_ZONE))


@ROWS.row(
    "same-version",
    WARN,
    "version",
    compares=True,
    violated_if="another member runs a newer series, or before 8.0.37 any newer version",
    why="CLONE needs the same version, and a replica must not be of an older series than its source",
    fix="upgrade it with playbooks/upgrade.yml",
)
def _same_version(server: Server, others: Others) -> str | None:
    """Only a warning, because versions differ during every rolling upgrade."""
    newest = max((server, *others.servers), key=lambda one: one.version or ())
    if server.version is None or newest.version is None or server.version.can_clone(newest.version):
        return None
    return f"MySQL {server.facts.version} is older than {newest.name}'s {newest.facts.version}"


@ROWS.row(
    "version-for-seeding",
    REFUSE,
    "version",
    compares=True,
    violated_if="a new, empty server cannot CLONE from the primary, because their versions differ",
    why="CLONE cannot copy the data to this server",
    fix="install the primary's version of MySQL here",
)
def _version_for_seeding(server: Server, others: Others) -> str | None:
    if server.is_set_up or not server.facts.unused or server.version is None:
        return None
    with_data = [other for other in others.servers if other.is_set_up or not other.facts.unused]
    donors = [other for other in with_data if other.is_in_use] or with_data
    if not donors or any(donor.version and server.version.can_clone(donor.version) for donor in donors):
        return None
    return f"it runs MySQL {server.facts.version}, but {donors[0].name} runs {donors[0].facts.version}"


@ROWS.row(
    "donor-plugins",
    REFUSE,
    "plugins",
    compares=True,
    violated_if="a plugin is active on another member, and its library is not in this server's `plugin_dir`",
    why="CLONE refuses to copy from that member",
    fix=Advice("install the library here, or run ", Verbatim("UNINSTALL PLUGIN"), " there"),
)
def _donor_plugins(server: Server, others: Others) -> str | None:
    files = server.facts.plugin_files
    for other in others.servers:
        for name, plugin in _lacking_plugins(server, other):
            if plugin and files is not None and plugin not in files:
                return f"{other.name} has the plugin {name}, but {server.value('plugin_dir')} lacks {plugin}"
    return None


def _lacking_plugins(server: Server, other: Server) -> list[tuple[str, str]]:
    """Return name and library of the DBA's plugins that are active only on `other`. Built-in ones have no library."""
    names = other.facts.plugin_details.keys() - server.facts.plugins - LIBRARIES.keys()  # raftctl loads those itself
    return [(name, other.facts.plugin_details[name].library) for name in sorted(names)]


@ROWS.row(
    "same-plugins",
    WARN,
    "plugins",
    compares=True,
    violated_if="an authentication plugin, storage engine or full-text parser is active only on other members",
    why="accounts and tables that use it do not work here",
    fix="activate the same plugins on all members",
)
def _same_plugins(server: Server, others: Others) -> str | None:
    for other in others.servers:
        lacking = [
            name
            for name, library in _lacking_plugins(server, other)
            if other.facts.plugin_details[name].kind in _KINDS_THAT_DATA_NEED
            and not (library and server.facts.unused)  # CLONE brings what INSTALL PLUGIN has registered
        ]
        if lacking:
            return f"{', '.join(lacking)}: active on {other.name}, but not here"
    return None


@ROWS.row(
    "same-objects",
    WARN,
    "plugins",
    compares=True,
    violated_if="a component, loadable function, server definition, resource group or the time zones are only on "
    "other data members",
    why="statements that use it fail here",
    fix="install it here too, or remove it there",
)
def _same_objects(server: Server, others: Others) -> Seen | None:
    """Two members are compared by `status`, which knows their lag. A CLONE replaces all that an unused server has."""

    def counts(one: Server) -> bool:
        return one.is_set_up or not one.facts.unused

    owners = {
        other.name: other.facts.objects
        for other in others.servers
        if other.facts.objects and other.role is MemberRole.DATA and counts(other)
        if not (server.is_set_up and other.is_set_up)
    }
    if server.facts.objects is None or not counts(server):
        return None
    found = [one for one in missing(server.facts.objects, owners, settled=owners) if one.kind is not Kind.PLUGIN]
    if not found:
        return None
    step = fix(server.name, found, is_read_only=server.is_on("super_read_only"))
    is_left_open = server.is_on("super_read_only") and not server.is_set_up
    return Seen(f"it {lack(found)}", f"{step}. Then turn super_read_only on again" if is_left_open else step)


def _twin(server: Server, others: Others, variable: str) -> str | None:
    """Of two servers with the same value, report the one that is not the model."""
    twins = [other for other in others.servers if other.value(variable) == server.value(variable)]
    model = _model(server, Others(twins), lambda _: None)
    return None if model is server else f"{model.name} also has the {variable} {server.value(variable)}"


@ROWS.row(
    "unique-uuid",
    REFUSE,
    "identity",
    compares=True,
    violated_if="another member has the same `server_uuid`",
    why="the two cannot replicate from each other",
    fix="delete auto.cnf in this host's data directory and restart mysqld",
)
def _unique_uuid(server: Server, others: Others) -> str | None:
    return _twin(server, others, "server_uuid")


@ROWS.row(
    "unique-server-id",
    REPAIR,
    "identity",
    compares=True,
    violated_if="another member has the same `server_id`",
    why="a replica skips events that carry its own id",
    fix="set another `server_id` in the option file, then restart mysqld",
)
def _unique_server_id(server: Server, others: Others) -> str | None:
    return _twin(server, others, "server_id")
