"""Read, check and set the variables that all members share. Each function raises MySQLError.

Manual: https://dev.mysql.com/doc/refman/8.4/en/persisted-system-variables.html"""

from __future__ import annotations

import contextlib
import difflib
import os
import re
import shutil
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Final

from raftctl.cluster.names import ADMIN_USER
from raftctl.cluster.settings.variables import canonical, is_name, is_secret, whole_number, why_refused
from raftctl.errors import MySQLError
from raftctl.mysql.binlog.statements import Statement
from raftctl.mysql.connection.client import Connection, Row
from raftctl.mysql.connection.variables import pairs
from raftctl.reports.variables import Variable

Value = int | float | str | None

SET_SECONDS: Final = 20.0
# Setting the first may change the second, or each limits the other.
COUPLED: Final = {
    "character_set_server": "collation_server",
    "max_join_size": "sql_big_selects",
    "innodb_io_capacity_max": "innodb_io_capacity",
    "innodb_max_dirty_pages_pct": "innodb_max_dirty_pages_pct_lwm",
}
# InnoDB resizes these in the background, and takes no other value meanwhile.
RESIZED: Final = ("innodb_buffer_pool_size", "innodb_redo_log_capacity")
_ALLOCATED: Final = ("innodb_buffer_pool_size", "innodb_log_buffer_size", "key_buffer_size")
_SHARE_MAX: Final = 0.9  # of the memory, or of the free disk space
_FLAG_SETS: Final = ("optimizer_switch", "optimizer_trace", "optimizer_trace_features")
_SWITCH: Final = {"1": "ON", "true": "ON", "on": "ON", "0": "OFF", "false": "OFF", "off": "OFF"}
_READ_ONLY: Final = 1238  # ER_INCORRECT_GLOBAL_LOCAL_VAR
_NEVER_RUNS: Final = (1064, 1115, 1193, 1273)  # wrong syntax; an unknown character set, variable or collation
_SOURCES: Final = {"COMPILED": "default", "COMMAND_LINE": "command line"}
# MySQL checks all assignments of a SET before it makes the first. So with this one at its end, a SET only checks.
_STOP: Final = "SESSION completion_type = 'raftctl only checks'"


class Refused(MySQLError):
    """This server does not take the value."""


def running(conn: Connection) -> dict[str, str]:
    return pairs(conn, "SELECT VARIABLE_NAME, IFNULL(VARIABLE_VALUE, '') FROM performance_schema.global_variables")


def persisted(conn: Connection) -> dict[str, str]:
    return pairs(conn, "SELECT VARIABLE_NAME, VARIABLE_VALUE FROM performance_schema.persisted_variables")


def with_sources(conn: Connection) -> dict[str, Variable]:
    """Return all global variables but secrets and old spellings."""
    rows = conn.query(
        "SELECT VARIABLE_NAME AS name, VARIABLE_SOURCE AS source, VARIABLE_PATH AS path, SET_USER AS user"
        " FROM performance_schema.variables_info"
    )
    values = {name: value for name, value in running(conn).items() if name == canonical(name) and not is_secret(name)}
    sources = {row["name"]: _source(conn, row) for row in rows if row["name"] in values}
    sources |= {name: "SET PERSIST" for name, value in persisted(conn).items() if values.get(name) == value}
    return {name: Variable(value, sources.get(name, "")) for name, value in values.items()}


def _source(conn: Connection, info: Row) -> str:
    """MySQL also records a SET SESSION as DYNAMIC, and then no longer knows where the global value came from."""
    if info["source"] != "DYNAMIC":
        return str(info["path"] or _SOURCES.get(info["source"], info["source"]))
    try:
        conn.execute(f"DO @@SESSION.{_quoted(info['name'])}")
    except MySQLError as error:
        if error.code != _READ_ONLY:  # here it means that the variable is only global
            raise
        return "raftctl" if info["user"] == ADMIN_USER else "SET GLOBAL"
    return "not recorded"


def snapshot(conn: Connection, name: str) -> dict[str, Value]:
    """Return what to assign, in this order, to undo a change of the variable."""
    names = filter(None, (name, COUPLED.get(name)))
    return {one: conn.scalar(f"SELECT @@GLOBAL.{_quoted(one)}") for one in names}


def in_order(names: Iterable[str]) -> list[str]:
    return sorted(names, key=lambda name: (name not in COUPLED, name))


def typed(name: str, text: str, like: Value) -> Value:
    """Convert `text` for a variable that has had the value `like`. The flags that it does not name are those."""
    if name in _FLAG_SETS and "default" not in text.lower().split(","):
        return ",".join({flag.partition("=")[0]: flag for flag in f"{like},{text}".lower().split(",")}.values())
    if not isinstance(like, int | float):
        return _SWITCH.get(text.lower(), text) if like in ("ON", "OFF") else text
    if (number := whole_number(text)) is not None:
        return number
    is_fraction = re.fullmatch(r"-?[0-9]{0,20}\.?[0-9]{1,20}(e-[0-9]{1,2})?", text)
    return float(text) if is_fraction else _SWITCH.get(text.lower(), text)


def is_same(one: Value, other: Value) -> bool:
    def plain(value: Value) -> str | None:
        text = re.sub(r"^([0-9]+\.[0-9]*?)0*$", r"\1", str(value).lower()).removesuffix(".")
        return None if value is None else _SWITCH.get(text, text)

    return plain(one) == plain(other)


def check(conn: Connection, name: str, text: str, known: Mapping[str, str]) -> bool:
    """Return whether the variable needs a restart. Changes nothing. `known`: from `running`. Raises Refused.

    Of such a variable, MySQL checks only the type."""
    if why := why_refused(name, text):
        raise Refused(f"{name} {why}")
    if name not in known:
        near = "".join(f"; did you mean {one}?" for one in difflib.get_close_matches(name, known, n=1, cutoff=0.8))
        raise Refused(f"MySQL {known['version']} has no global variable {name}{near}")
    like = snapshot(conn, name)[name]
    value = typed(name, text, like)
    if isinstance(value, int) and isinstance(like, int):
        _check_number(conn, name, value)
    if name == "init_connect":
        _check_statements(conn, text)
    error = _objection(conn, "GLOBAL", name, value)
    if needs_restart := error is not None and error.code == _READ_ONLY:
        error = _objection(conn, "PERSIST_ONLY", name, value)
        if known["persisted_globals_load"] == "OFF" or (error and error.code == _READ_ONLY):
            raise Refused(f"MySQL cannot persist {name}: only an option file can set it")
        if known[name] in ("ON", "OFF") and isinstance(like, int) and text.lower() not in _SWITCH:
            raise Refused(f"{name} must be ON or OFF")
    elif error is None:
        error = _objection(conn, "PERSIST", name, value)
    if error:
        raise error
    return needs_restart


def _check_number(conn: Connection, name: str, value: int) -> None:
    """MySQL would take the nearest limit instead, and try to allocate any size."""
    limits = "SELECT MIN_VALUE, MAX_VALUE FROM performance_schema.variables_info WHERE VARIABLE_NAME = %s"
    for row in conn.query(limits, (name,)):
        least, most = map(int, row.values())
        if least < most and not least <= value <= most:
            raise Refused(f"{name} must be from {least} to {most}")
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    if name in _ALLOCATED and value > _SHARE_MAX * memory:
        raise Refused(f"{name} would take more than {_SHARE_MAX:.0%} of the host's {memory >> 20} MiB of memory")


def as_shown(conn: Connection, name: str, text: str, known: Mapping[str, str]) -> str:
    """Return what `running` would show for this checked value, unless MySQL rounds it."""
    value = str(typed(name, text, snapshot(conn, name)[name]))
    return _SWITCH.get(value.lower(), value) if known[name] in ("ON", "OFF") else value


def lacks_room(name: str, shown: str, known: Mapping[str, str]) -> str:
    """InnoDB creates its whole redo log at once, and ends mysqld if that does not fit. Raises OSError."""
    if name != "innodb_redo_log_capacity" or not shown.isdigit():
        return ""
    directory = Path(known["datadir"], known["innodb_log_group_home_dir"], "#innodb_redo")
    more, free = int(shown) - int(known[name]), shutil.disk_usage(directory).free
    return (
        f"{name} needs {more >> 20} MiB more in {directory}, which has {free >> 20}" if more > _SHARE_MAX * free else ""
    )


def _check_statements(conn: Connection, text: str) -> None:
    """A mistake in init_connect shuts all applications out. raftctl's own login is exempt, and would not notice."""
    reader, start, parts = Statement(text, checks_versions=False), 0, []
    while not reader.has_ended:
        if reader.upcoming == ";":
            parts.append(reader.text[start : reader.offset])
            start = reader.offset + 1
        reader.skip()
    for part in (*parts, reader.text[start:]):
        try:
            conn.execute("PREPARE raftctl_check FROM %s", (part,))
        except MySQLError as error:
            if error.code in _NEVER_RUNS or not conn.is_open:
                raise Refused(f"init_connect would fail for each new connection: {error.full_text}") from None


def _objection(conn: Connection, scope: str, name: str, value: Value) -> Refused | None:
    try:
        assign(conn, scope, name, value, then=f", {_STOP}")
    except Refused as error:
        return None if "raftctl only checks" in str(error) else error
    raise MySQLError(f"{conn.endpoint}: MySQL has set {name}, which it should only check")


def try_out(conn: Connection, values: Mapping[str, str], log_in: Callable[[], Connection]) -> dict[str, str]:
    """Set checked variables, log in once more, and set them back. Return those of which MySQL made another value."""
    before = {name: snapshot(conn, name) for name in in_order(values) if name not in RESIZED}
    asked = {name: typed(name, values[name], old[name]) for name, old in before.items()}
    with contextlib.ExitStack() as undo:
        for name, value in asked.items():
            assign(conn, "GLOBAL", name, value)
            undo.callback(set_all, conn, before[name])
        if asked.keys() & COUPLED:
            set_all(conn, asked)
        with log_in() as another:
            made = running(another)
    return {name: made[name] for name, value in asked.items() if not is_same(value, made[name])}


def set_all(conn: Connection, values: Mapping[str, Value]) -> None:
    """Run SET GLOBAL. Coupled variables need a second round."""
    for name, value in [*values.items()] * (2 if values.keys() & COUPLED else 1):
        assign(conn, "GLOBAL", name, value)


def store(conn: Connection, name: str, value: Value) -> None:
    """Set the value for the next start. With None, that is the one from the option files."""
    if value is None:
        conn.execute(f"RESET PERSIST IF EXISTS {_quoted(name)}")
    else:
        assign(conn, "PERSIST_ONLY", name, value)


def assign(conn: Connection, scope: str, name: str, value: Value, *, then: str = "") -> None:
    try:
        conn.execute(f"SET {scope} {_quoted(name)} = %s{then}", (value,), timeout=SET_SECONDS)
    except MySQLError as error:
        if not conn.is_open:
            raise
        raise Refused(f"{name}: {error.full_text}", code=error.code) from None


def _quoted(name: str) -> str:
    if not is_name(name):
        raise Refused(f"{name!r} is not the name of a variable")
    return ".".join(f"`{part}`" for part in name.split("."))
