"""The table of requirements, as a running controller evaluates it for its own mysqld.

It judges the rows whose facts are cheap to read. `raftctl doctor` judges all of them. Filters have a history, so
`data_record.py` judges them."""

from __future__ import annotations

from typing import Final

from raftctl.cluster.fitness import Violated
from raftctl.mysql.requirements.row import Others, Requirement, Server, Violation
from raftctl.mysql.requirements.table import violations
from raftctl.mysql.server_config import When

UNFIT: Final = frozenset(
    {
        *("innodb-writable", "read-only-transactions", "redo-log", "networking"),
        *("same-table-name-case", "unique-server-id"),
    }
)
"""A server that violates one of these rows could not take over, or could not follow another member."""

NOTICED: Final = frozenset(
    {
        *("other-channels", "init-replica", "innodb-tables", "default-engine", "binlog-retention", "relay-log-space"),
        *("same-page-size", "same-character-set", "same-session-defaults", "replica-packet-size", "password-format"),
    }
)
"""`status` shows these rows, and the settings that can be changed online. The cluster still counts as healthy."""

COMPARED: Final = (
    *("server_id", "lower_case_table_names", "innodb_page_size", "max_allowed_packet"),
    *("character_set_server", "collation_server", "character_set_filesystem"),
    *("sql_mode", "time_zone", "transaction_isolation", "autocommit", "explicit_defaults_for_timestamp"),
)
"""The variables of the other members that these rows need."""


def is_watched(row: Requirement) -> bool:
    return row.name in UNFIT | NOTICED or row.when is When.ONLINE


def described(violation: Violation) -> Violated:
    return Violated(violation.requirement.name, f"{violation.text}. To fix it: {violation.fix}")


def judge_running(server: Server, others: Others) -> tuple[Violated, ...]:
    return tuple(map(described, violations(server, others, only=is_watched)))
