"""Write rows that each have a unique marker text, and find them again on servers and in files."""

from __future__ import annotations

import bisect
import contextlib
import itertools
import json
import re
import subprocess
import threading
import time
from collections.abc import Collection, Iterable, Mapping
from pathlib import Path
from typing import Any, Final

from raftctl.errors import MySQLError, RaftctlError
from raftctl.mysql.connection.client import Connection, connect
from tests.chaos.administrator.promises import Check, Rows
from tests.chaos.outcome import data_members, root_of
from tests.support.stage import Stage

TABLE: Final = "marked"
CREATE_TABLE: Final = f"CREATE TABLE {TABLE} (marker VARCHAR(32) PRIMARY KEY) ENGINE=InnoDB"
PAUSE_SECONDS: Final = 0.05
RETRY_SECONDS: Final = 0.5  # to find the primary, the writer asks every controller
PATIENCE_SECONDS: Final = 3.0
COMMAND_SECONDS: Final = 30.0
_MARKER: Final = re.compile(rb"mArK\d{8}")  # short: a block of the redo log may end inside a marker


class Ledger:
    """Which rows of one cluster were acknowledged, and of which the person destroyed each copy."""

    def __init__(self) -> None:
        self._numbers = itertools.count(1)
        self.replicated: list[str] = []
        self.acknowledged_at: dict[str, float] = {}  # for each row of `replicated`
        self.local: list[str] = []  # written past replication: with sql_log_bin = 0, or on a replica
        self.destroyed: set[str] = set()
        self.all_destroyed = False  # also the rows to come: the servers write them to files that are gone

    def new_marker(self) -> str:
        return f"mArK{next(self._numbers):08d}"

    def acknowledge(self, marker: str, at: float) -> None:
        self.acknowledged_at[marker] = at
        self.replicated.append(marker)

    def staleness(self, newest: str, now: float) -> float:
        """Return the age of the oldest acknowledged row that a member lacks, if `newest` is the last that it has."""
        lacking = self.replicated[bisect.bisect_right(self.replicated, newest) :]
        return max(now - self.acknowledged_at[lacking[0]], 0.0) if lacking else 0.0


class MarkingWriter:
    """An application that inserts rows at the member that `status` names as the primary."""

    def __init__(self, stage: Stage, ledger: Ledger) -> None:
        self._stage, self._ledger = stage, ledger
        self.last_began = 0.0  # when the newest acknowledged write began
        self.last_error = ""
        self.is_idle = False  # while it is set, the application writes nothing
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, name="writer", daemon=True)

    def __enter__(self) -> MarkingWriter:
        self._thread.start()
        return self

    def __exit__(self, *exc: object) -> None:
        self._stop.set()
        self._thread.join(COMMAND_SECONDS)

    def _run(self) -> None:
        while not self._stop.is_set():
            try:
                self._write()
            except RaftctlError as error:
                self.last_error = str(error)
            self._stop.wait(RETRY_SECONDS)

    def _write(self) -> None:
        status = self._stage.status()
        # A group elects a primary without the controllers. Then only that member's own line shows it.
        serving = [row.name for row in status.members if row.mysql and row.mysql.state == "primary"]
        primary = serving[0] if serving and status.primary not in serving else status.primary
        if primary is None:
            raise MySQLError("no primary is known")
        endpoint = self._stage.endpoint(primary)
        with connect(endpoint, connect_timeout=PATIENCE_SECONDS, timeout=PATIENCE_SECONDS) as conn:
            while not self._stop.wait(PAUSE_SECONDS):
                if self.is_idle:
                    continue
                marker, began = self._ledger.new_marker(), time.monotonic()
                insert(conn, self._stage.database, marker)
                self._ledger.acknowledge(marker, time.monotonic())
                self.last_began = began


def insert(conn: Connection, database: str, marker: str) -> None:
    conn.execute(f"INSERT INTO `{database}`.{TABLE} VALUES ('{marker}')")


def run_check(stage: Stage, *arguments: str) -> Check:
    try:
        done = stage.raftctl("check", *arguments, timeout=COMMAND_SECONDS)
    except subprocess.TimeoutExpired:
        return Check(3, "`check` does not answer")
    return Check(done.returncode, done.stdout.partition("|")[0].strip())


def census(stage: Stage, ledger: Ledger) -> Rows:
    """Look for every row that is acknowledged by now."""
    replicated = frozenset(ledger.replicated)
    acknowledged = replicated | frozenset(ledger.local)
    status, was_ok = _status(stage), run_check(stage).is_ok
    returned = {name: _returned_by(stage, name) for name in data_members(stage)}
    is_serving = was_ok and run_check(stage).is_ok and _status(stage).get("primary") == status.get("primary")
    found = frozenset().union(*(rows for rows in returned.values() if rows))
    if acknowledged - found:
        silent = [stage.data_directory(name) for name, rows in returned.items() if rows is None]
        found |= markers_in([*kept_paths(status), *silent])
    destroyed = acknowledged if ledger.all_destroyed else frozenset(ledger.destroyed)
    served = returned.get(status.get("primary", "")) if is_serving else None
    return Rows(acknowledged, replicated, destroyed, found, served)


def note_destruction(stage: Stage, ledger: Ledger, members: Collection[str]) -> None:
    """Call it before the person destroys the data of `members`. It excuses the rows that only these have."""
    others = [name for name in data_members(stage) if name not in members]
    if not others:
        ledger.all_destroyed = True
        return
    doomed = frozenset().union(*(_held_by(stage, name) for name in members))
    ledger.destroyed |= doomed.difference(*(_held_by(stage, name) for name in others))


def kept_paths(status: Mapping[str, Any]) -> list[Path]:
    """Return the files and directories that `status -o json` names as kept."""
    paths = []
    for member in status.get("members", ()):
        mysql = member.get("mysql") or {}
        if mysql.get("saved"):
            paths.append(Path(mysql["saved"]).parent)  # it names only the newest file
        paths += [Path(kept["path"]) for kept in mysql.get("kept") or ()]
    return paths


def markers_in(paths: Iterable[Path]) -> frozenset[str]:
    """Return the markers in these files, and in all files below these directories."""
    found: set[bytes] = set()
    for path in paths:
        for file in [path, *path.rglob("*")]:
            with contextlib.suppress(OSError):  # a directory, or just deleted
                found.update(_MARKER.findall(file.read_bytes()))
    return frozenset(marker.decode() for marker in found)


def _held_by(stage: Stage, member: str) -> frozenset[str]:
    returned = _returned_by(stage, member)
    return markers_in([stage.data_directory(member)]) if returned is None else returned


def _returned_by(stage: Stage, member: str) -> frozenset[str] | None:
    """Return the member's rows, or None if its mysqld does not tell."""
    try:
        with connect(root_of(stage, member), connect_timeout=PATIENCE_SECONDS, timeout=PATIENCE_SECONDS) as conn:
            return frozenset(row["marker"] for row in conn.query(f"SELECT marker FROM `{stage.database}`.{TABLE}"))
    except MySQLError:
        return None


def _status(stage: Stage) -> dict[str, Any]:
    try:
        return json.loads(stage.raftctl("status", "-o", "json", timeout=COMMAND_SECONDS).stdout)
    except subprocess.TimeoutExpired, ValueError:
        return {}
