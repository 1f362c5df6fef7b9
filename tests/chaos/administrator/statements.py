"""Run the administrative statements of `statement_table` as MySQL's root."""

from __future__ import annotations

import contextlib
import functools
import uuid
from typing import Final

from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Connection
from tests.chaos.administrator.rows import TABLE
from tests.chaos.administrator.scene import Kind, Refused, Scene
from tests.chaos.administrator.statement_table import STATEMENTS, Statement

UNLOGGED: Final = "SET sql_log_bin = 0"
_ONLY_PREPARES: Final = frozenset({UNLOGGED, "STOP REPLICA", "START REPLICA"})
_NO_SUCH_THREAD: Final = 1094


def kinds() -> list[Kind]:
    return [
        Kind(f"statement:{name}", functools.partial(_act, one), one.whom, one.lasting, one.engine)
        for name, one in STATEMENTS.items()
    ]


def _act(statement: Statement, scene: Scene) -> None:
    if statement.destroys:
        scene.destroys(scene.targets)
    # The primary comes last: what it logs would otherwise reach a replica before the person does.
    members = sorted(scene.targets, key=lambda name: name == scene.primary)
    if not sum(_run_on(statement, scene, member) for member in members):
        raise Refused("MySQL accepted no statement")


def _run_on(statement: Statement, scene: Scene, member: str) -> bool:
    """Run all statements, also after an error, like `mysql --force`. Returns whether any had an effect."""
    with contextlib.ExitStack() as session:
        try:
            conn = session.enter_context(scene.root(member))
            conn.execute(f"USE `{scene.stage.database}`")
            words = _words(scene, conn, member)
        except MySQLError as error:
            scene.say(f"{member}: {error}")
            return False
        # Several servers that each log the same change would only conflict with each other.
        is_unlogged = len(scene.targets) > 1 or scene.draws("unlogged").random() < 0.3
        if statement.writes and is_unlogged:
            _run(scene, conn, member, UNLOGGED, words, writes=False)
        parts = statement.sql.split("; ")
        done = [sql for sql in parts if _run(scene, conn, member, sql, words, writes=statement.writes)]
        if done and statement.undo:
            is_replicated = statement.writes and member == scene.primary and not is_unlogged
            for name in scene.members if is_replicated and "INSTALL" not in statement.undo else [member]:
                scene.to_undo(functools.partial(_undo, statement, scene, name, words))
        if statement.stays_open:
            scene.to_undo(scene.sessions.enter_context(session.pop_all()).close)
        return bool(set(done) - _ONLY_PREPARES) or len(done) == len(parts)


def _run(scene: Scene, conn: Connection, member: str, sql: str, words: dict[str, str], *, writes: bool) -> bool:
    if not conn.is_open:
        return False
    marker = scene.ledger.new_marker()
    text = sql.format(marker=marker, **words)
    try:
        if text.startswith("EACH "):
            _run_each(conn, text.removeprefix("EACH "))
        elif writes and not text.startswith("SET "):
            scene.write(conn, text)
        else:
            conn.execute(text)
    except MySQLError as error:
        scene.say(f"{member}: {text}: {error}")
        return not conn.is_open  # it still runs, or has ended the session
    scene.say(f"{member}: {text}")
    if "{marker}" in sql:
        scene.ledger.local.append(marker)
    return True


def _run_each(conn: Connection, query: str) -> None:
    for row in conn.query(query):
        try:
            conn.execute(next(iter(row.values())))
        except MySQLError as error:
            if error.code != _NO_SUCH_THREAD:
                raise


def _undo(statement: Statement, scene: Scene, member: str, words: dict[str, str]) -> None:
    is_primary = scene.stage.status().primary == member
    with scene.root(member) as conn:
        conn.execute(f"USE `{scene.stage.database}`")
        if statement.writes:
            conn.execute(UNLOGGED)
        for sql in statement.undo.split("; "):
            if not (is_primary and sql.startswith("START REPLICA")):
                _run(scene, conn, member, sql, words, writes=statement.writes)


def _words(scene: Scene, conn: Connection, member: str) -> dict[str, str]:
    """Return what the names in braces stand for. Every address and path is inside the sandbox."""
    version = tuple(int(part) for part in conn.scalar("SELECT VERSION()").split("-")[0].split("."))
    other = scene.other_than(member)
    with scene.root(other) as there:
        other_uuid = there.scalar("SELECT @@server_uuid")
    return {
        "db": scene.stage.database,
        "rows": TABLE,
        "n": f"{scene.seed}_{member}",
        "scratch": str(scene.scratch(member)),
        "other": scene.stage.endpoint(other).host,
        "other_uuid": other_uuid,
        "new_uuid": str(uuid.UUID(int=scene.draws("uuid").getrandbits(128))),
        "primary_uuid": _source_of_writes(scene),
        "newest_log": conn.query("SHOW BINARY LOGS")[-1]["Log_name"],
        "reset_logs": "RESET BINARY LOGS AND GTIDS" if version >= (8, 2) else "RESET MASTER",
    }


def _source_of_writes(scene: Scene) -> str:
    """Return the UUID in the GTIDs of the primary's transactions."""
    with scene.root(scene.primary) as conn:
        group = conn.query("SHOW GLOBAL VARIABLES LIKE 'group_replication_group_name'")
        return (group and group[0]["Value"]) or conn.scalar("SELECT @@server_uuid")
