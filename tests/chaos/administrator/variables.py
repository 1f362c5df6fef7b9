"""Change dynamic variables. The running server says which exist, and which values they take."""

from __future__ import annotations

import functools
import random
import re
from collections.abc import Sequence
from typing import Final

from raftctl.errors import MySQLError
from raftctl.hosts.services import Unit
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.errors import ServerGone
from tests.chaos.administrator.scene import Kind, Refused, Scene

PREFIX: Final = "variable:"
PERSIST_SHARE: Final = 0.3
_NOT_GLOBAL_OR_READ_ONLY: Final = (1228, 1238)
_NUMBER: Final = re.compile(r"-?\d+(\.\d+)?")

# Nothing is left out because it is dangerous for the cluster, only because it is for the machine of the test.
_LEFT_OUT: Final = {"debug": "it can crash or stop the server on purpose"}
_TEXTS_LEFT_OUT: Final = {
    r"(file|filename|dirs?|path|_ca|cert|_key|crl|_data)$": "a path: mysqld could touch files outside the sandbox",
    r"address|seeds|members|endpoint|(donor_|allow|white)list|host|proxy": "mysqld could contact another address",
}
# Large values of these take memory, disk, threads or processor time. They grow to twice their value at most.
_COSTLY: Final = re.compile(
    r"size|buffer|cache|capacity|_mem|_ram|mmap|autoextend|threads|workers|concurrency|connections|spin|rounds|depth"
)


def dynamic_variables(conn: Connection) -> list[str]:
    """Return the variables that SET GLOBAL accepts and that are safe for this machine. Changes none."""
    rows = conn.query("SELECT VARIABLE_NAME name, VARIABLE_VALUE value FROM performance_schema.global_variables")
    names = [row["name"] for row in rows if not why_left_out(row["name"], row["value"] or "")]
    return sorted(name for name in names if _is_dynamic(conn, name))


def why_left_out(name: str, value: str) -> str:
    is_text = value not in ("ON", "OFF") and not _NUMBER.fullmatch(value)
    reasons = _LEFT_OUT | (_TEXTS_LEFT_OUT if is_text else {})
    return next((reason for pattern, reason in reasons.items() if re.search(pattern, name)), "")


def _is_dynamic(conn: Connection, name: str) -> bool:
    """MySQL checks the assignments in order and makes none if one is wrong, as the second is."""
    try:
        conn.execute(f"SET GLOBAL {name} = DEFAULT, GLOBAL sync_binlog = 'no number'")
    except MySQLError as error:
        return error.code not in _NOT_GLOBAL_OR_READ_ONLY
    raise AssertionError("MySQL has accepted a text for sync_binlog")


def candidates(name: str, value: str, least: str, most: str, draws: random.Random) -> list[str]:
    """Return SQL literals to try in this order, until one changes the variable."""
    if value in ("ON", "OFF"):  # perhaps an enumeration with further values
        return draws.sample(["0", "1", "2", "3"], 4)
    if _NUMBER.fullmatch(value):
        now = int(float(value))
        limits = [least, str(2 * now) if _COSTLY.search(name) else most]
        return [*draws.sample(limits, 2), str(now + 1), str(now // 2)]
    # An enumeration takes the number of a value, and a set takes a bit mask.
    numbers = [str(number) for number in (0, 1, 2, 3, 4, 8, 1 << draws.randrange(4, 22))]
    part = draws.choice(value.split(","))
    toggled = part.replace("=on", "=off") if "=on" in part else part.replace("=off", "=on")
    texts = [_quoted(text) for text in ("", toggled, "nonsense", "SET autocommit = 0")]
    return draws.sample(numbers + texts, len(numbers + texts))


def kind_of(names: Sequence[str]) -> Kind:
    return Kind(PREFIX + ",".join(names), functools.partial(_change_all, names))


def _change_all(names: Sequence[str], scene: Scene) -> None:
    changed: set[str] = set()
    for member in scene.targets:
        try:
            with scene.root(member) as conn:  # one session: a change may prevent the next login
                changed.update(name for name in names if _change(scene, conn, member, name))
        except MySQLError as error:
            scene.say(f"{member}: {error}")
    scene.without_effect += [PREFIX + name for name in names if name not in changed]
    if not scene.can_undo:
        raise Refused("no value was accepted")


def _change(scene: Scene, conn: Connection, member: str, name: str) -> bool:
    """The value depends only on the seed and the name, so a replay with fewer variables sets the same one."""
    draws, before = scene.draws(name), _value(conn, name)
    if before is None or why_left_out(name, before):
        return False
    scope = "PERSIST" if draws.random() < PERSIST_SHARE else "GLOBAL"
    limits = conn.query(f"SELECT * FROM performance_schema.variables_info WHERE VARIABLE_NAME = '{name}'")[0]
    refusal = "no other value"
    for literal in candidates(name, before, limits["MIN_VALUE"], limits["MAX_VALUE"], draws):
        try:
            conn.execute(f"SET GLOBAL {name} = {literal}")
            if (after := _value(conn, name)) == before:
                continue
        except MySQLError as error:
            if conn.is_open:
                refusal = str(error)
                continue
            after = "unknown: the session has ended"
        scene.to_undo(functools.partial(_restore, scene, member, name, before))
        scene.say(f"{member}: SET {scope} {name} = {literal}  ({before[:40]!r} -> {str(after)[:40]!r})")
        if scope == "PERSIST" and conn.is_open:
            _persist(scene, conn, name, literal)
        return True
    scene.say(f"{member}: {name} stays: {refusal}")
    return False


def _persist(scene: Scene, conn: Connection, name: str, literal: str) -> None:
    try:
        conn.execute(f"SET PERSIST {name} = {literal}")
    except MySQLError as error:
        scene.say(f"not persisted: {error}")


def _restore(scene: Scene, member: str, name: str, before: str) -> None:
    """Set the earlier value, unless a restart or the controller has set another since: the role may have changed."""
    try:
        conn = scene.root(member)
    except MySQLError as error:
        (scene.stage.data_directory(member) / "mysqld-auto.cnf").unlink(missing_ok=True)  # it may prevent the start
        if not isinstance(error, ServerGone):  # the person has locked themselves out
            scene.restart(member, Unit.MYSQLD)
        raise
    with conn:
        user = conn.scalar(f"SELECT SET_USER FROM performance_schema.variables_info WHERE VARIABLE_NAME = '{name}'")
        conn.execute(f"RESET PERSIST IF EXISTS {name}")
        if user == "root" and _value(conn, name) != before:
            literal = before if _NUMBER.fullmatch(before) else _quoted(before) if before else "DEFAULT"
            conn.execute(f"SET GLOBAL {name} = {literal}")


def _value(conn: Connection, name: str) -> str | None:
    rows = conn.query(
        f"SELECT VARIABLE_VALUE v FROM performance_schema.global_variables WHERE VARIABLE_NAME = '{name}'"
    )
    return rows[0]["v"] or "" if rows else None


def _quoted(text: str) -> str:
    return "'" + text.replace("\\", "\\\\").replace("'", "''") + "'"
