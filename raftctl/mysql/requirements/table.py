"""The table of requirements, and its evaluation.

A server that violates no row can be set up, take over as primary, follow any other member, and be rebuilt from it.
docs/reference/requirements.md is generated from this table."""

from __future__ import annotations

import functools
from collections.abc import Callable
from typing import Final

from raftctl.cluster.fitness import Violated
from raftctl.cluster.state import Engine
from raftctl.mysql.requirements import access, data, equal, replication, server, settings
from raftctl.mysql.requirements.row import Others, Requirement, Section, Seen, Server, Violation
from raftctl.mysql.server_config import When

UNFIT: Final = frozenset(
    {
        *("innodb-writable", "read-only-transactions", "redo-log", "networking"),
        *("same-table-name-case", "unique-server-id"),
    }
)


@functools.cache
def sections(engine: Engine) -> tuple[Section, ...]:
    """Return the rows that apply to an engine, by subject."""
    every = (server.ROWS, access.ROWS, replication.ROWS, data.ROWS, equal.ROWS, settings.rows(engine))
    return tuple(Section(one.title, [row for row in one.rows if row.engine in (None, engine)]) for one in every)


def requirements(engine: Engine) -> list[Requirement]:
    return [row for section in sections(engine) for row in section.rows]


def violations(
    subject: Server, others: Others, *, only: Callable[[Requirement], bool] | None = None
) -> list[Violation]:
    """Return the rows that `subject` violates. `only` selects the rows to judge.

    Of a server that raftctl does not support, only the version is judged: its variables mean other things."""
    found = []
    others = others._replace(servers=[other for other in others.servers if other.version is not None])
    for row in filter(only, requirements(subject.profile.engine)):
        if subject.version is None and row.name != server.VERSION:
            continue
        if seen := row.judge(subject, others):
            what, fix = seen if isinstance(seen, Seen) else (seen, row.fix)
            found.append(Violation(subject.name, row, what, fix))
    return found


# The table of requirements, as a running controller evaluates it for its own mysqld. It judges the rows whose facts are
# cheap to read. `raftctl doctor` judges all of them. Filters have a history, so `data_record.py` judges them.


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
