"""The end of a run: is the cluster healthy, and do all members have the same data?"""

from __future__ import annotations

import re
import time
from array import array
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

import msgspec

from raftctl.cluster.commands import Proof
from raftctl.cluster.events import Event
from raftctl.cluster.state import HistoryEntry
from raftctl.errors import MySQLError, RaftctlError
from raftctl.mysql.connection.client import Connection, Endpoint, connect
from raftctl.secret import Secret
from raftctl.status.model import ClusterStatus
from tests.chaos.checker import Final as Contents
from tests.chaos.checker import PrimaryPeriod, Sighting, Tables, check_tables
from tests.support.stage import Stage

EQUAL_SECONDS: Final = 120.0
CATCH_UP_SECONDS: Final = 10.0
STAND_INS: Final = "stand-ins of a witness"
RECOVERIES: Final = "recoveries with its log"
_POLL_SECONDS: Final = 0.2
_EXIT: Final = re.compile(r"^(\S+) (controller|mysqld|watchdog|flusher): ended with (-?\d+)$")
# a traceback, or the last words of a controller
_COMPLAINT: Final = re.compile(
    r"^(?:.*Traceback \(most recent call last\).*(?:\n .*)*|(?:error|raftctl: fatal): .*)", re.MULTILINE
)
_EXPECTED: Final = {
    **dict.fromkeys(("controller", "watchdog", "flusher"), frozenset({0, -9, -15})),
    "mysqld": {0, -9, 16},
}


def wait(probe: Callable[[], str], timeout: float) -> str:
    """Wait until `probe()` returns "".

    Returns "", or its last result after `timeout` seconds."""
    deadline = time.monotonic() + timeout
    while complaint := probe():
        if time.monotonic() > deadline:
            return complaint
        time.sleep(_POLL_SECONDS)
    return ""


def ill(stage: Stage, *, with_backups: bool = False) -> str:
    """Return why the cluster is not healthy, or ""."""
    status = stage.status()
    is_excused = status.issues and not status.availability_issues and not with_backups
    return "" if (status.health == "ok" or is_excused) and not status.paused else describe(status)


def describe(status: ClusterStatus) -> str:
    """Return the claims and issues of a status in one line."""
    issues = "".join(f"; {i.code} {i.member or 'cluster'}: {i.text}" for i in status.issues)
    zones = f", zones that can be lost: {','.join(losable_zones(status)) or 'none'}" if status.zones else ""
    return (
        f"primary {status.primary}, leader {status.leader}, sync set {','.join(status.durability.sync_set or ())},"
        f" health {status.health}, failures_tolerated {status.failures_tolerated},"
        f" at_risk {status.at_risk.transactions}{zones}{issues}"
    )


def losable_zones(status: ClusterStatus) -> list[str]:
    return [zone.name for zone in status.zones if zone.can_be_lost]


def unequal(stage: Stage) -> str:
    """Return which data member differs from the primary in its transactions, or ""."""
    status = stage.status()
    if not status.primary:
        return "there is no primary"
    try:
        wanted = stage.executed(status.primary)
        for name in data_members(stage):
            if (found := stage.executed(name)) != wanted:
                more, less = found - wanted or "nothing", wanted - found or "nothing"
                return f"{name} has {more} more and {less} less than the primary {status.primary}"
    except RaftctlError as error:
        return str(error)
    return ""


def different_rows(stage: Stage, large: Sequence[str] = ()) -> list[str]:
    """Compare all tables of the members, which have the same transactions. Raises RaftctlError.

    `large`: further tables, which are compared by their checksums."""
    names = data_members(stage)
    found = {name: {**tables(stage, name), **_checksums(stage, name, large)} for name in names}
    return check_tables(found, stage.status().primary or names[0])


def _checksums(stage: Stage, member: str, names: Sequence[str]) -> Tables:
    with _reading(stage, member) as conn:
        return {name: _rows(conn, f"CHECKSUM TABLE {name}") for name in names}


def tables(stage: Stage, member: str) -> Tables:
    with _reading(stage, member) as conn:
        return tables_of(conn)


def tables_of(conn: Connection) -> Tables:
    return {str(name): _rows(conn, f"SELECT * FROM `{name}`") for (name,) in _rows(conn, "SHOW TABLES")}


def sighting(stage: Stage, member: str, *, since: float) -> Sighting:
    """Read which writes a member has. Raises RaftctlError."""
    with _reading(stage, member) as conn:
        rows = _rows(conn, "SELECT number FROM appended UNION ALL SELECT number FROM ledger")
    return Sighting(member=member, since=since, numbers=array("q", (row[0] for row in rows)))


def sightings(stage: Stage) -> list[Sighting]:
    """Read each member that gets the primary's transactions in time. A later rebuild would hide missing rows."""
    since, primary = time.monotonic(), stage.status().primary
    if not primary:
        return []
    try:
        wanted = stage.executed(primary)

        def catches_up(name: str) -> bool:
            return not wait(lambda: "" if wanted <= stage.executed(name) else "behind", CATCH_UP_SECONDS)

        return [sighting(stage, name, since=since) for name in data_members(stage) if catches_up(name)]
    except RaftctlError:
        return []


def root_of(stage: Stage, member: str) -> Endpoint:
    return Endpoint(user="root", password=Secret(""), unix_socket=stage.own_endpoint(member).unix_socket)


def _reading(stage: Stage, member: str) -> Connection:
    conn = connect(root_of(stage, member), connect_timeout=10.0, timeout=60.0)
    conn.execute(f"USE `{stage.database}`")
    return conn


def data_members(stage: Stage) -> list[str]:
    layout = stage.sandbox.layout
    return [name for name in layout.names if not layout.member(name).witness]


def contents(stage: Stage) -> Contents:
    """Return the primary's data. Raises RaftctlError."""
    endpoint = stage.primary_endpoint()
    if endpoint is None:
        raise RaftctlError("there is no primary to read from")
    with connect(endpoint, connect_timeout=10.0, timeout=60.0) as conn:
        conn.execute(f"USE `{stage.database}`")
        return contents_of(conn)


def contents_of(conn: Connection) -> Contents:
    return Contents(
        appended=[row[0] for row in _rows(conn, "SELECT number FROM appended")],
        ledger=[(a, b, c, d) for a, b, c, d in _rows(conn, "SELECT number, payer, payee, amount FROM ledger")],
        balances={account: int(balance) for account, balance in _rows(conn, "SELECT id, balance FROM accounts")},
        registers={key: value for key, value in _rows(conn, "SELECT id, value FROM registers")},  # noqa: C416
        prepared=[row[0] for row in _rows(conn, "SELECT number FROM prepared")],
    )


def _rows(conn: Connection, statement: str) -> list[tuple[int, ...]]:
    return [tuple(row.values()) for row in conn.query(statement)]


class Historian:
    """Collects the cluster's history during the run, because the log keeps only the last entries."""

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self.entries: dict[int, HistoryEntry] = {}

    def look(self) -> None:
        """Add new entries, if a member answers."""
        try:
            self.entries |= {entry.index: entry for entry in self._stage.history()}
        except RaftctlError:
            return

    def in_order(self) -> list[HistoryEntry]:
        return [self.entries[index] for index in sorted(self.entries)]


def periods(history: Sequence[HistoryEntry], *, wall_ahead: float) -> list[PrimaryPeriod]:
    """Return who was primary in which epoch.

    `wall_ahead`: the wall clock minus the monotonic clock."""
    return [
        PrimaryPeriod(epoch=entry.epoch, member=entry.after, since=entry.at_ms / 1000 - wall_ahead)
        for entry in history
        if entry.after and (entry.after != entry.before or entry.kind == "init-cluster")
    ]


def copies(history: Sequence[HistoryEntry], *, wall_ahead: float) -> list[str]:
    """Return each CLONE that was begun, with its member, time and reason."""
    return [
        f"{entry.member} @{entry.at_ms / 1000 - wall_ahead:.3f}: {entry.why}"
        for entry in history
        if entry.kind == Event.REBUILD_STARTED
    ]


def witness_work(history: Sequence[HistoryEntry]) -> dict[str, int]:
    """Count how often a witness began to stand in, and the promotions that had its log as their proof."""
    promotions = [entry.detail for entry in history if entry.kind == Event.PROMOTE]
    begun = sum(entry.kind == Event.BEGIN_STAND_IN for entry in history)
    return {
        STAND_INS: begun + sum("witness" in detail for detail in promotions),
        RECOVERIES: sum(detail.get("proof") == Proof.WITNESS_FENCED for detail in promotions),
    }


def crashes(directory: Path, names: Sequence[str], *, has_jobs: bool = False) -> list[str]:
    """Return processes that ended by themselves, and the errors that ended them from raftctl's logs.

    `has_jobs`: backup jobs write to those logs too, and may end with an error."""
    found = []
    for name in names:
        log = directory / name / "log"
        for line in (log / "supervisor.log").read_text(errors="replace").splitlines():
            match = _EXIT.match(line)
            if match and int(match[3]) not in _EXPECTED[match[2]]:
                found.append(f"{name}: {line}")
        text = (log / "controller.log").read_text(errors="replace")
        complaints = (one for one in _COMPLAINT.findall(text) if not (has_jobs and one.startswith("error: ")))
        found += [f"{name}: in controller.log: {complaint}" for complaint in complaints]
        if (path := log / "flusher.log").exists():
            found += [f"{name}: in flusher.log: {one}" for one in _COMPLAINT.findall(path.read_text(errors="replace"))]
    return found


def snapshot(stage: Stage, path: Path) -> None:
    """Save everything that helps to explain an unhealthy cluster as a JSON file."""
    status = stage.status()
    found = {"status": msgspec.to_builtins(status, enc_hook=str), "processlist": {}, "replication": {}, "member": {}}
    for name in stage.sandbox.layout.names:
        member = stage.cluster.inventory.members()[name]
        try:
            found["member"][name] = stage.cluster.api.get(member, "/v1/member", 2.0, dict)
        except Exception as error:  # noqa: BLE001 (the report of a failure: whatever can be had)
            found["member"][name] = str(error)
    for name in data_members(stage):
        try:
            with connect(root_of(stage, name), timeout=3.0) as conn:
                found["processlist"][name] = conn.query(
                    "SELECT ID, USER, HOST, COMMAND, TIME, STATE, INFO FROM performance_schema.processlist"
                )
                found["replication"][name] = conn.query("SHOW REPLICA STATUS")
        except MySQLError as error:
            found["processlist"][name] = str(error)
    path.write_bytes(msgspec.json.format(msgspec.json.encode(found, enc_hook=str), indent=1))
