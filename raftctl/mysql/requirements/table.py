"""The table of requirements, and its evaluation.

A server that violates no row can be set up, take over as primary, follow any other member, and be rebuilt from it.
docs/reference/requirements.md is generated from this table."""

from __future__ import annotations

import dataclasses
import functools
from collections.abc import Callable, Mapping
from typing import Final

from msgspec.structs import replace

from raftctl.advice import Advice
from raftctl.cluster.names import RELAXED
from raftctl.cluster.state import Engine
from raftctl.mysql.connection.version import MINIMUM
from raftctl.mysql.kept_settings import FSYNCS
from raftctl.mysql.profile import profile_for
from raftctl.mysql.requirements import access, data, equal, replication, server
from raftctl.mysql.requirements.row import (
    NOT_PROMOTABLE,
    REFUSE,
    REPAIR,
    RUN_BOOTSTRAP,
    Others,
    Requirement,
    Section,
    Seen,
    Server,
    Violation,
)
from raftctl.mysql.server_config import Setting, When, member_settings
from raftctl.reports.facts import Violated

CAN_WAIT: Final = (When.RESTART_LATER, When.RESTART_REPLICA)  # the cluster works until mysqld's next start

# Other rows judge the first two. For the rest, every running value can be right: the controller switches them.
_NO_ROW: Final = frozenset(
    {
        "server_id",
        "plugin_load_add",
        "read_only",
        "rpl_semi_sync_source_enabled",
        "rpl_semi_sync_replica_enabled",
        "group_replication_start_on_boot",
    }
)
_DIFFER_BY_MEMBER: Final = frozenset({"report_host", "report_port"})
# read_only = OFF also turns super_read_only off.
_ALSO_SWITCHED_BY: Final = {"super_read_only": "read_only"}
_WORDS: Final = {"1": "ON", "0": "OFF"}


@functools.cache
def sections(engine: Engine) -> tuple[Section, ...]:
    """Return the rows that apply to an engine, by subject."""
    every = (server.ROWS, access.ROWS, replication.ROWS, data.ROWS, equal.ROWS, _setting_rows(engine))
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
            found.append(Violation(subject.name, row, *(seen if isinstance(seen, Seen) else Seen(seen, row.fix))))
    return found


# --- in a running controller --------------------------------------------------------------------------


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
    *(*equal.SESSION_DEFAULTS, "system_time_zone"),
)
"""The variables of the other members that these rows need."""


def is_watched(row: Requirement) -> bool:
    return row.name in UNFIT | NOTICED or row.when is When.ONLINE


def described(violation: Violation) -> Violated:
    return Violated(violation.requirement.name, Advice(f"{violation.text}. To fix it: ", violation.fix))


def judge_running(server: Server, others: Others) -> tuple[Violated, ...]:
    """Judge the rows whose facts are cheap to read. `raftctl doctor` judges all of them.

    Filters have a history, so `data_record.py` judges them."""
    return tuple(map(described, violations(server, others, only=is_watched)))


def caused_by(server: Server, variables: Mapping[str, str]) -> list[Violation]:
    """Return what `server` would newly violate with these values. All members get them, so nothing is compared."""
    changed = dataclasses.replace(
        server, facts=replace(server.facts, variables={**server.facts.variables, **variables})
    )
    before, after = (
        violations(one, Others(are_all=False), only=lambda row: not row.compares) for one in (server, changed)
    )
    return [violation for violation in after if violation not in before]


def is_proven_harm(violation: Violation) -> bool:
    """Whether to refuse a new value for this, and not only to warn.

    A running applier keeps its default engine. So after a change, members create the same table with different ones."""
    row = violation.requirement
    return row.consequence in (REFUSE, NOT_PROMOTABLE) or row.name == "default-engine"


# --- settings that bootstrap repairs ------------------------------------------------------------------


def _setting_rows(engine: Engine) -> Section:
    """`server_config.py` and the engine's profile define them."""
    every = member_settings(
        version=MINIMUM,
        server_id=1,
        report_host="",
        report_port=0,
        admin_port=0,
        engine_options=profile_for(engine).options,
    )
    last = {setting.variable: setting for setting in every if setting.variable not in _NO_ROW | _DIFFER_BY_MEMBER}
    needed = [setting for setting in last.values() if setting.accepts or not setting.is_default]
    return Section("Settings that bootstrap repairs", [_row(setting) for setting in needed])


def _row(setting: Setting) -> Requirement:
    return Requirement(
        name=setting.variable,
        check="settings",
        consequence=REPAIR,
        violated_if=setting.accepts.refuses if setting.accepts else f"not `{_expected(setting)}`",
        why=f"so that {setting.why}",
        fix=RUN_BOOTSTRAP,
        judge=functools.partial(_judge, setting),
        when=setting.when,
    )


def _judge(setting: Setting, server: Server, _: Others) -> Seen | None:
    name = setting.variable
    if name not in server.facts.variables and (setting.accepts or setting.name != name):
        return None  # this version or distribution does not have it
    if name.startswith("performance_schema_") and server.value("performance_schema") == "OFF":
        return None  # then all sizes read 0
    if name in FSYNCS and _catches_up(server):
        return None
    actual, expected = server.value(name), _expected(setting)
    if setting.when is When.NEXT_START:
        if name not in server.options and not _shows_start_value(name, server):
            return None
        actual = server.options.get(name, actual)
    if setting.accepts(actual) if setting.accepts else _is_same(actual, expected):
        return None
    is_pending = setting.when in CAN_WAIT and _is_same(server.options.get(name, ""), expected)
    fix = "restart mysqld: its option file has the right value" if is_pending else RUN_BOOTSTRAP
    return Seen(f"{name} is {actual or 'not set'}, but must be {expected}", fix, needs_only_restart=is_pending)


def _catches_up(server: Server) -> bool:
    """Whether its controller has turned the fsyncs off, and will turn them on again (rule R21)."""
    is_relaxed = {f"{name} = {server.value(name)}" for name in FSYNCS} == set(RELAXED)
    return is_relaxed and server.facts.own_account and server.value("super_read_only") == "ON"


def _shows_start_value(name: str, server: Server) -> bool:
    """Whether the running value says what mysqld will start with."""
    if server.facts.group is not None:
        return False  # a running group is adopted without a restart
    if name == "super_read_only" and server.is_in_use:
        return False
    return not {name, _ALSO_SWITCHED_BY.get(name)} & server.facts.dynamic


def _expected(setting: Setting) -> str:
    return "ON" if setting.name == "log_bin" else setting.value  # the variable is a switch, the option a file name


def _is_same(actual: str, expected: str) -> bool:
    if expected in _WORDS.values():
        return _WORDS.get(actual, actual.upper()) == expected
    return actual.upper() == expected.upper()
