"""The table of requirements, and its evaluation.

A server that violates no row can be set up, take over as primary, follow any other member, and be rebuilt from it.
docs/reference/requirements.md is generated from this table."""

from __future__ import annotations

import functools
from collections.abc import Callable

from raftctl.cluster.state import Engine
from raftctl.mysql.requirements import access, data, equal, replication, server, settings
from raftctl.mysql.requirements.row import Others, Requirement, Section, Seen, Server, Violation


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
