"""Which of a server's options another mysqld may take over, without touching that server or its neighbours. No I/O.

The patterns match the names of `option_files.Option`."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import Final

from raftctl.cluster.settings.variables import is_secret
from raftctl.mysql.option_files import Option, of_argument

OF_THE_PROCESS: Final = re.compile(
    r"datadir|basedir|plugin_dir|lc_messages_dir|language|character_sets_dir|pid_file|log_error|console"
    r"|user|chroot|daemonize|initialize(_insecure)?|validate_config|help|version|keyring_migration_\w+|mysqlx"
)
ADDRESSES: Final = re.compile(
    r"(\w+_)?(host|port|socket|address|url|endpoints?|seeds|force_members|allowlist|whitelist|donor_list|connectstring)"
)
INPUTS: Final = re.compile(r"(\w+_)?ssl_(ca|capath|cert|key|crl|crlpath)|\w+_key_path|init_file|ft_stopword_file")
DIRECTORIES: Final = re.compile(r"\w*(dir|directory|directories)|secure_file_priv")

_FILES: Final = re.compile(
    r"(no_)?defaults.*|login_path|\w+_file_path|log_(?!bin_trust).*|general_log.*|slow_query_log.*"
    r"|early_plugin_load|keyring.*|innodb_\w*encrypt\w*|default_table_encryption|(audit_log|syseventlog).*"
)
_NETWORK: Final = re.compile(r"(admin_|mysqlx_).*|ssl.*|tls_.*|require_secure_transport|telemetry.*|ndb.*|wsrep.*")
_REPLICATION_AND_EVENTS: Final = re.compile(
    r"server_id.*|(skip_|init_)?replica.*|source_.*|relay_log.*|(max_|sync_)?binlog.*|(enforce_)?gtid_.*|rpl_.*"
    r"|group_replication.*|event_scheduler"
)
# These would keep raftctl from working on that mysqld, or change how it leaves its files.
_MODES: Final = re.compile(
    r"\w*read_only|offline_mode|skip_grant_tables|upgrade|innodb_(force_recovery|fast_shutdown)"
    r"|authentication_policy|thread_(handling|pool.*)"
)
# The server needs its host's memory, descriptors and slots for asynchronous I/O itself.
_RESOURCES: Final = re.compile(
    r"innodb_(buffer_pool.*|dedicated_server|log_.*|redo_log_capacity|numa_interleave|\w+_io_threads)"
    r"|(\w+\.)?key_buffer_size|large_pages|memlock|performance_schema.*|max_connections"
    r"|table_\w+_cache.*|open_files_limit"
)
_STAYING: Final = (
    *(OF_THE_PROCESS, ADDRESSES, INPUTS, DIRECTORIES),
    *(_FILES, _NETWORK, _REPLICATION_AND_EVENTS, _MODES, _RESOURCES),
)
_LOADING: Final = ("plugin_load", "plugin_load_add")
_NO_PATHS: Final = ("default_time_zone", "ft_boolean_syntax")


def portable(arguments: Iterable[str]) -> Iterator[str]:
    """Yield those of mysqld's arguments that another mysqld may take. They keep their spelling, such as `loose`."""
    for argument in arguments:
        option = of_argument(argument)
        if option.name in _LOADING:  # the other mysqld gets a copy of the keyring instead
            if plugins := ";".join(one for one in re.split("[;:]", option.value) if "keyring" not in one):
                yield f"{argument.partition('=')[0]}={plugins}"
        elif not _stays(option):
            yield argument


def for_other_host(arguments: Sequence[str], libraries: Collection[str]) -> tuple[str, ...]:
    """Return the portable arguments for a host that has these plugin `libraries`.

    If it lacks a plugin, its mysqld cannot know that plugin's options, so unknown ones must not stop it."""
    found = tuple(portable(arguments))
    loading = (one.value for one in map(of_argument, found) if one.name in _LOADING)
    if all(name in libraries for value in loading for name in re.findall(r"[\w.-]+\.so", value)):
        return found
    return tuple(re.sub(r"^--(loose[-_])?", "--loose-", argument) for argument in found)


def _stays(option: Option) -> bool:
    """A plugin or a fork may have any name for a path, so the value counts too."""
    is_path = "/" in option.value and option.name not in _NO_PATHS
    return is_path or is_secret(option.name) or any(kind.fullmatch(option.name) for kind in _STAYING)
