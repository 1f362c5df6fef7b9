"""Draw a DBA's servers from a seed: their option files, and what ran on them before raftctl.

The settings are common in vendors' samples, Ansible roles, templates for MHA, and tuning guides. Their memory sizes are
scaled down for three servers on one machine."""

from __future__ import annotations

import enum
import random
from collections.abc import Callable
from dataclasses import dataclass

from raftctl.cluster.state import Engine
from raftctl.sandbox.dba_files import OptionFile

NAMES = ("db1", "db2", "db3")
Options = list[tuple[str, str]]  # name and value; the value of a bare option is ""


def _table(text: str) -> dict[str, list[str]]:
    """Read lines of the form `name = one value | another`."""
    rows = (line.partition("=") for line in text.strip().splitlines())
    return {name.strip(): [value.strip() for value in values.split("|")] for name, _, values in rows}


# One member may have another value than the rest.
_TUNING = _table("""
max_connections = 60 | 500 | 2000
max_user_connections = 40 | 400
max_connect_errors = 10 | 1000000
back_log = 50 | 1024
wait_timeout = 20 | 600
interactive_timeout = 20 | 600
connect_timeout = 5 | 60
net_read_timeout = 10 | 120
net_write_timeout = 10 | 120
lock_wait_timeout = 5 | 3600
max_execution_time = 3000 | 60000
max_allowed_packet = 1M | 16M | 1G
thread_cache_size = 0 | 64
thread_stack = 256K | 512K
table_open_cache = 256 | 1024
table_open_cache_instances = 1 | 8
sort_buffer_size = 64K | 4M
join_buffer_size = 128K | 4M
read_rnd_buffer_size = 256K | 4M
key_buffer_size = 8M | 32M
tmp_table_size = 16M | 64M
max_heap_table_size = 16M | 64M
group_concat_max_len = 1024 | 102400
internal_tmp_mem_storage_engine = MEMORY | TempTable
optimizer_switch = index_merge=off | derived_merge=off,mrr_cost_based=off
information_schema_stats_expiry = 0 | 3600
query_cache_size = 0 | 16M
event_scheduler = 0 | 1
local_infile = 0 | 1
slow_query_log = 1 | ON
slow_query_log_file = /var/log/mysql/slow.log | slow.log
long_query_time = 0.1 | 2
log_queries_not_using_indexes = 0 | 1
log_slow_admin_statements = 0 | 1
log_slow_replica_statements = 0 | 1
log_output = FILE | TABLE | FILE,TABLE
log_timestamps = SYSTEM | UTC
log_error_verbosity = 1 | 3
innodb_buffer_pool_size = 48M | 128M
innodb_buffer_pool_dump_at_shutdown = 0 | 1
innodb_log_buffer_size = 8M | 16M
innodb_log_file_size = 24M | 48M
innodb_log_files_in_group = 2 | 3
innodb_flush_log_at_trx_commit = 0 | 1 | 2
innodb_flush_method = O_DIRECT | fsync
innodb_flush_neighbors = 0 | 1
innodb_doublewrite = 0 | 1
innodb_io_capacity = 200 | 2000
innodb_read_io_threads = 2 | 8
innodb_purge_threads = 1 | 4
innodb_thread_concurrency = 0 | 8
innodb_max_dirty_pages_pct = 50 | 75
innodb_adaptive_hash_index = 0 | 1
innodb_lock_wait_timeout = 5 | 120
innodb_rollback_on_timeout = 0 | 1
innodb_print_all_deadlocks = 0 | 1
innodb_autoinc_lock_mode = 1 | 2
innodb_fast_shutdown = 0 | 1
innodb_temp_data_file_path = ibtmp1:12M:autoextend:max:1G | ibtmp1:16M:autoextend
log_bin = mysql-bin | /data/binlog/mysql-bin | /var/log/mysql/mysql-bin.log
relay_log = relay-log | /data/relay/mysql-relay-bin
sync_binlog = 0 | 1 | 1000
binlog_format = row | MIXED | STATEMENT
binlog_row_image = FULL | minimal
binlog_row_metadata = FULL | MINIMAL
binlog_rows_query_log_events = 0 | 1
binlog_checksum = NONE | CRC32
binlog_cache_size = 64K | 4M
binlog_transaction_compression = OFF | ON
binlog_group_commit_sync_delay = 0 | 1000
binlog_transaction_dependency_tracking = COMMIT_ORDER | WRITESET
binlog_expire_logs_seconds = 0 | 259200 | 2592000
max_binlog_size = 100M | 1G
relay_log_purge = 0 | 1
relay_log_recovery = 0 | 1
sync_relay_log = 0 | 10000
sync_source_info = 1 | 10000
replica_parallel_workers = 0 | 4 | 8
replica_parallel_type = LOGICAL_CLOCK
replica_preserve_commit_order = 0 | 1
replica_net_timeout = 10 | 60 | 3600
replica_transaction_retries = 10 | 128
replica_compressed_protocol = 0 | 1
replica_skip_errors = OFF | 1062 | ddl_exist_errors
slave_rows_search_algorithms = INDEX_SCAN,HASH_SCAN
skip_replica_start = | 1
log_replica_updates = | 1 | 0
auto_increment_increment = 1 | 2
auto_increment_offset = 1 | 2
""")
# All members have the same value.
_POLICY = _table("""
sql_mode = TRADITIONAL | ANSI | NO_ENGINE_SUBSTITUTION | STRICT_TRANS_TABLES,NO_BACKSLASH_ESCAPES,ANSI_QUOTES
transaction_isolation = READ-COMMITTED | REPEATABLE-READ
autocommit = 0 | 1
default_time_zone = +08:00 | +00:00
init_connect = SET NAMES utf8mb4 | SET autocommit=0
explicit_defaults_for_timestamp = 0 | 1
character_set_server = utf8mb4 | utf8mb3 | latin1
character_set_client_handshake = FALSE
default_storage_engine = InnoDB
disabled_storage_engines = MyISAM,BLACKHOLE,FEDERATED,ARCHIVE,MEMORY
sql_require_primary_key = ON
sql_generate_invisible_primary_key = ON
log_bin_trust_function_creators = 1
innodb_file_per_table = | 1 | 0
innodb_strict_mode = 0 | 1
skip_external_locking =
skip_name_resolve =
symbolic_links = 0
secure_file_priv = NULL | /var/lib/mysql-files
require_secure_transport = ON
tls_version = TLSv1.2 | TLSv1.2,TLSv1.3
default_password_lifetime = 0 | 90
password_history = 5
partial_revokes = ON
replicate_wild_ignore_table = performance_schema.% | sys.%
myisam_recover_options = BACKUP,FORCE
performance_schema_instrument = memory/%=COUNTED | %=OFF
""")
# Each of these needs a data directory of its own, so each server also generates its own certificates.
_AT_INITIALIZE = _table("""
lower_case_table_names = 1
innodb_data_file_path = ibdata1:32M:autoextend
innodb_undo_directory = /data/undo
""")
# On one member only, these are a reason for `doctor` to fail.
_OBSTACLES = _table("""
lower_case_table_names = 1
innodb_page_size = 8192
character_set_server = gbk
replicate_do_db = shop
binlog_ignore_db = mysql
skip_networking =
innodb_force_recovery = 1
""")
_OLD_NAMES = {"replica": "slave", "source": "master"}
_OTHER_PROGRAMS = """\
[client]
port = 3306
default-character-set = utf8mb4

[mysqldump]
quick
max_allowed_packet = 512M

[mysqld-5.7]
query_cache_type = 1
"""


class Past(enum.StrEnum):
    EMPTY = "three empty servers"
    ONE_IN_USE = "one server in use"
    REPLICATION = "hand-made replication"


@dataclass(frozen=True)
class Drawn:
    """`semi_sync`: how the DBA's plugin calls the primary; "" if there is no plugin."""

    seed: int
    engine: Engine
    past: Past
    primary: str
    semi_sync: str
    has_obstacle: bool
    options: dict[str, Options]  # by member; "" stands for all
    files: tuple[OptionFile, ...]

    def names(self, member: str) -> set[str]:
        return {name for name, _ in self.options[""] + self.options[member]}

    @property
    def has_own_certificates(self) -> bool:
        """The sandbox also initializes anew if passwords expire, because root's is as old as its cached data."""
        common = dict(self.options[""])
        return bool(common.keys() & _AT_INITIALIZE) or common.get("default_password_lifetime", "0") != "0"

    def __str__(self) -> str:
        head = f"seed {self.seed}: engine {self.engine}, {self.past}, primary {self.primary}"
        return "\n".join([head, *(f"--- for {file.member or 'all members'}\n{file.text}" for file in self.files)])


def draw(seed: int, version: tuple[int, int, int], knows: Callable[[str], bool]) -> Drawn:
    """`knows`: whether this version of mysqld has an option.

    Each setting has its own random numbers, so a new line in the tables changes nothing else in any seed."""

    def dice(subject: str) -> random.Random:
        return random.Random(f"{seed}/{subject}")

    def some(table: dict[str, list[str]], share: float, salt: str = "") -> Options:
        rolls = {name: dice(salt + name) for name in table}
        return [(name, roll.choice(table[name])) for name, roll in rolls.items() if roll.random() < share]

    engine = Engine.GROUP if dice("engine").random() < 0.3 else Engine.SEMI_SYNC
    past = dice("past").choice([*Past, Past.REPLICATION])
    primary, odd_one = dice("primary").choice(NAMES), dice("odd one").choice(NAMES)
    common = dict(some(_TUNING, 0.6) + some(_POLICY, 0.5) + some(_AT_INITIALIZE, 0.15))
    own: dict[str, Options] = {name: [("server_id", str(330600 + n))] for n, name in enumerate(NAMES)}
    may_differ = {name: values for name, values in _TUNING.items() if name != "max_allowed_packet"}  # `cannot-serve`
    own[odd_one] += some(may_differ, dice("differs").choice([0, 0.1]), "own ")
    if has_obstacle := dice("obstacle").random() < 0.15:
        name = dice("which obstacle").choice(sorted(_OBSTACLES))
        past = Past.EMPTY  # replication would not run
        common.pop(name, None)
        own[odd_one].append((name, _OBSTACLES[name][0]))
    formats = {common.get("binlog_format"), dict(own[odd_one]).get("binlog_format")}
    if "STATEMENT" in formats and past is not Past.EMPTY:
        common.pop("transaction_isolation", None)  # with READ-COMMITTED, InnoDB would have refused all writes
    repository = dice("repository").choice(["TABLE"] * 5 + ["FILE"])
    common |= dict.fromkeys(("master_info_repository", "relay_log_info_repository"), repository)
    has_obstacle |= repository == "FILE" and past is Past.REPLICATION and knows("master_info_repository")
    if past is not Past.EMPTY or dice("gtids").random() < 0.5:
        common |= {"gtid_mode": "ON", "enforce_gtid_consistency": "true"}
    semi_sync = ""
    if past is Past.REPLICATION:
        for name in set(NAMES) - {primary}:
            own[name] += some({"read_only": ["", "1"], "super_read_only": ["1"]}, 0.5)
        semi_sync = dice("semi-sync").choice(["", "source", "master" if version < (8, 4, 0) else "source"])
    options = {"": [*common.items(), *_semi_sync_options(semi_sync, dice("plugins"))], **own}
    files = tuple(OptionFile(_text(found, version, knows, dice), member) for member, found in options.items())
    return Drawn(seed, engine, past, primary, semi_sync, has_obstacle, options, files)


def _semi_sync_options(source: str, roll: random.Random) -> Options:
    if not source:
        return []
    replica = "replica" if source == "source" else "slave"
    plugins = ";".join(f"rpl_semi_sync_{role}=semisync_{role}.so" for role in (source, replica))
    return [
        (roll.choice(["plugin_load", "plugin_load_add"]), plugins),
        (f"rpl_semi_sync_{replica}_enabled", "1"),
        (f"rpl_semi_sync_{source}_timeout", roll.choice(["1000", "10000"])),
        (f"rpl_semi_sync_{source}_wait_point", roll.choice(["AFTER_SYNC", "AFTER_COMMIT"])),
    ]


def _text(
    options: Options, version: tuple[int, int, int], knows: Callable[[str], bool], dice: Callable[[str], random.Random]
) -> str:
    """Write an option file in all the styles that mysqld reads. An option that it lacks gets the prefix `loose`."""
    groups: dict[str, list[str]] = {"mysqld": [], "server": [], f"mysqld-{version[0]}.{version[1]}": []}
    for name, value in options:
        roll, is_of_plugin = dice(f"style of {name}"), name.startswith("rpl_semi_sync")
        old = "_".join(_OLD_NAMES.get(word, word) for word in name.split("_"))
        spelled = old if roll.random() < 0.5 and knows(old) else name
        if (roll.random() < 0.1 or not (knows(spelled) or is_of_plugin)) and not name.startswith("plugin_load"):
            spelled = f"loose_{spelled}"
        line = spelled.replace("_", roll.choice("__-"))
        if value:
            quote = roll.choice("'\"" if " " in value else ["", "", "", "'", '"'])
            line += roll.choice(["=", " = ", "\t\t= "]) + quote + value + quote
        above = roll.choice([""] * 8 + [f"#{name} = 0\n", "; 性能优化\n"])
        group = roll.choices(list(groups), weights=[8, 1, 1])[0]
        groups[group].append(above + line + roll.choice([""] * 5 + ["  # as on the old server"]))
    return "".join(f"[{group}]\n" + "\n".join([*lines, "\n"]) for group, lines in groups.items()) + _OTHER_PROGRAMS
