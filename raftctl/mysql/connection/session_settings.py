"""What every session of raftctl sets at its start, so that no global default changes what its statements do.

The other session variables do not affect these statements, or only their speed. `max_allowed_packet` and
`max_user_connections` cannot be set for a session; for the second, see `accounts.lift_limits`."""

from __future__ import annotations

from typing import Final

_YEAR_SECONDS: Final = 31_536_000  # the longest timeout that MySQL accepts
_UNLIMITED: Final = 2**64 - 1
LOCK_WAIT_SECONDS: Final = _YEAR_SECONDS  # each call has its own deadline
WAIT_SECONDS: Final = _YEAR_SECONDS
COLLATION: Final = "utf8mb4_0900_ai_ci"

_ALWAYS: Final = {
    # MySQL's greeting says "autocommit" even if it is off globally, so PyMySQL would not turn it on.
    "autocommit": "ON",
    "completion_type": "'NO_CHAIN'",
    "transaction_isolation": "'REPEATABLE-READ'",
    "transaction_read_only": "OFF",
    "sql_mode": "'STRICT_TRANS_TABLES,NO_ENGINE_SUBSTITUTION'",
    "sql_auto_is_null": "OFF",
    "sql_safe_updates": "OFF",
    "time_zone": "'+00:00'",
    "lc_messages": "'en_US'",
    # whole answers
    "sql_select_limit": _UNLIMITED,
    "max_join_size": _UNLIMITED,
    "sql_big_selects": "ON",
    "group_concat_max_len": 1 << 20,
    "max_sort_length": 1024,
    "sort_buffer_size": 1 << 18,
    # no needless temporary table: the disk may be full
    "big_tables": "OFF",
    "sql_buffer_result": "OFF",
    "max_execution_time": 0,
    "lock_wait_timeout": LOCK_WAIT_SECONDS,
    "innodb_lock_wait_timeout": 50,
    "net_read_timeout": 30,
    "net_write_timeout": 60,
    "long_query_time": _YEAR_SECONDS,  # a statement that waits on purpose is no slow query
    "wait_timeout": WAIT_SECONDS,  # a closed idle connection would look as if mysqld had died
}

BASIC: Final = "SET SESSION " + ", ".join(f"{name} = {value}" for name, value in _ALWAYS.items())
"""For a server that does not know a variable of COMPLETE. A failed login would make fencing kill it."""

COMPLETE: Final = (
    f"{BASIC}, terminology_use_previous = 'NONE'"  # the names of replication threads; deprecated
    " /*!80030 , show_gipk_in_create_table_and_information_schema = ON */"  # a generated primary key is a key, too
)

OF_CONTROLLER: Final = f"{COMPLETE}, min_examined_row_limit = {_UNLIMITED}"
"""Keeps the probes out of the slow log under `log_queries_not_using_indexes`. The other accounts may not set this."""
