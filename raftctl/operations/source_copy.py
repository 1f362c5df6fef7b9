"""Copy databases from an outside MySQL: its rows as they are stored, piped into mysql on the primary's host.

The load goes through the binary log. It uses the DBA's login, because raftctl's own account may not touch tables. To a
fence or a switchover it is thus an ordinary client, whose end makes the copy fail."""

from __future__ import annotations

import contextlib
import json
import socket
from collections.abc import Callable
from functools import partial
from typing import Any, Final, NamedTuple

from raftctl.advice import Advice, Verbatim
from raftctl.bootstrap.checks.script import run_python
from raftctl.client.cluster import Cluster
from raftctl.client.mysql_login import admin_endpoint, admin_secret, log_in
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import SourceLogin
from raftctl.errors import HostError, MySQLError, RaftctlError
from raftctl.hosts.programs import program_source
from raftctl.hosts.reach import located, reach
from raftctl.inventory.model import ADMIN_PASSWORD_VARIABLE, InventoryHost
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.connection.errors import AccessDenied
from raftctl.mysql.connection.variables import gtid_executed, read
from raftctl.mysql.full_texts import of_client
from raftctl.mysql.sources import copy_load, copy_tables, large_values
from raftctl.mysql.sources.copy_checks import SYSTEM_DATABASES, CopyCheck, existing, measured
from raftctl.mysql.sources.copy_checks import CopyPlan as CopyPlan  # noqa: PLC0414 (offered here, too)
from raftctl.mysql.sources.copy_snapshot import (
    HOLD_SECONDS,
    SchemaObject,
    SourceBusy,
    changes,
    definitions,
    objects,
    sessions_since,
    writes_paused,
)
from raftctl.mysql.sources.differences import listed
from raftctl.mysql.sources.login import connect_to_source
from raftctl.mysql.sources.zones import loaded_in_local_time
from raftctl.mysql.table_definitions import TableName
from raftctl.secret import Secret
from raftctl.sizes import size_text
from raftctl.waiting import ANSWER_SECONDS, Deadline, Patience, in_background

SNAPSHOT_SECONDS: Final = 60.0
LOAD_SECONDS: Final = Patience(600.0)
_PAUSE_SECONDS: Final = 2.0  # between two attempts to lock, so that the source's clients catch up
_STALL_SECONDS: Final = Patience(5.0)
_LINE_SECONDS: Final = 30.0  # between two lines of progress; a terminal shows the figures in between, too
_CALL_SECONDS: Final = 100.0
_PIPE: Final = program_source("pipe_dump")
_AGAIN: Final = "run the command again; it starts the copy afresh"


class Copied(NamedTuple):
    """`snapshot`: the source's GTID set that the copy has. `executed`: the primary's set after the load."""

    snapshot: GTIDSet
    executed: GTIDSet


class _Snapshot(NamedTuple):
    gtids: GTIDSet
    definitions: dict[str, object]
    objects: set[SchemaObject]
    events: list[copy_load.SourceEvent]


def _tables(found: set[SchemaObject]) -> list[TableName]:
    return sorted(TableName(one.database, one.name) for one in found if one.kind == "BASE TABLE")


class SourceCopy:
    """`replaces`: the databases of an interrupted copy, which `run` drops. The methods raise RaftctlError."""

    def __init__(
        self,
        cluster: Cluster,
        primary: str,
        login: SourceLogin,
        password: Secret,
        databases: tuple[str, ...],
        *,
        replaces: tuple[str, ...],
    ) -> None:
        self._cluster, self._login, self._password = cluster, login, password
        self._databases = tuple(dict.fromkeys(databases))
        self._replaces = tuple(name for name in replaces if name.lower() not in SYSTEM_DATABASES)
        self._host = located(cluster.inventory.host(primary))
        self._machine, self._mysqld = reach(self._host), (self._host.mysql_socket, self._host.mysql_service)
        self._admin, self._admin_password = cluster.inventory.admin, admin_secret(cluster.inventory.admin)
        self._open = contextlib.ExitStack()
        self._expected_bytes = 0
        self._limits: dict[str, int] = {}

    def __enter__(self) -> SourceCopy:
        return self

    def __exit__(self, *exc_info: object) -> None:
        self._open.close()

    def check(self) -> CopyPlan:
        """Find what would fail. Changes nothing."""
        members = self._cluster.inventory.members()
        rooms = {name: in_background(partial(self._room, name)) for name, one in members.items() if one.mysql}
        with self._source() as source, self._member(self._host) as here:
            plan = CopyCheck(source, here, self._databases).plan(self._replaces)
        for program in run_python(self._machine, _PIPE, ["find", *self._mysqld], list[str]):
            plan.problems.append(
                f"{self._host.name} runs the copy, but has no {program} of MySQL 8.0 or later. "
                "Install MySQL's client programs there, in root's PATH"
            )
        self._expected_bytes, needed = plan.row_bytes, plan.bytes + plan.row_bytes
        need = f"the tables and their binary logs need about {size_text(needed)}"
        for name, room in rooms.items():
            try:
                if room.result() < needed:
                    plan.problems.append(
                        f"{name} has {size_text(room.result())} of free disk, but {need}. Make room there"
                    )
            except RaftctlError as error:
                plan.warnings.append(f"the free disk of {name} is unknown ({error}). Check it: {need}")
        return plan

    def run(self, progress: Callable[[str], None]) -> Copied:
        """Make the copy. After an error, the databases may exist in part."""
        with self._member(self._host) as here:
            if self._replaces:
                progress("dropping the interrupted copy")
            copy_load.remove_earlier_copy(here, self._replaces, timeout=LOAD_SECONDS)
            if taken := existing(here, self._databases):
                raise RaftctlError(f"the database {listed(taken)} exists here already", hint="drop it, or leave it out")
            inventory = self._cluster.inventory
            hosts = [inventory.host(name) for name, one in inventory.members().items() if one.mysql]
            self._limits = large_values.limits(here, [partial(self._member, host) for host in hosts])
        with self._source() as source:
            is_local = loaded_in_local_time(source, self._databases)
        with self._open:
            pipe, snapshot = self._start_dump(progress)
            try:
                with self._source() as source:
                    for table in _tables(snapshot.objects):
                        self._ask(pipe, json.dumps(copy_tables.table_order(source, table, is_local=is_local(table))))
                self._load(pipe, progress)
            except RaftctlError:
                pipe.close()
                with contextlib.suppress(MySQLError):
                    self._require_same_schema(snapshot)  # the clients' own errors do not name this cause
                raise
        self._require_same_schema(snapshot)
        with self._member(self._host) as here:
            if differing := listed(map(str, objects(here, self._databases) ^ snapshot.objects)):
                raise RaftctlError(f"only one of the source and its copy has {differing}", hint=_AGAIN)
            copy_load.create_events(here, snapshot.events)
            return Copied(snapshot.gtids, gtid_executed(here))

    def _start_dump(self, progress: Callable[[str], None]) -> tuple[socket.socket, _Snapshot]:
        progress("taking a snapshot of the source")
        for attempt, _ in enumerate(Deadline(SNAPSHOT_SECONDS).tries(_PAUSE_SECONDS)):
            try:
                return self._try_snapshot(insists=attempt % 2 == 1)
            except SourceBusy as error:
                self._open.close()
                progress(f"waiting for a snapshot of the source: {error}")
                last = error
        hint = "end its long transactions (see information_schema.INNODB_TRX and XA RECOVER), and run the command again"
        raise RaftctlError(f"the source gave no snapshot within {SNAPSHOT_SECONDS:g} s", causes=[last], hint=hint)

    def _try_snapshot(self, *, insists: bool) -> tuple[socket.socket, _Snapshot]:
        databases = self._databases
        with self._source() as source:
            before = definitions(source, databases)  # first, so that a table that is not locked counts as a change
            found, events = objects(source, databases), copy_load.read_events(source, databases)
            created = "".join(copy_tables.create_database(source, name) for name in databases)
            order = {
                "read": copy_load.read_order(self._login, self._password),
                "snapshot": copy_load.SNAPSHOT,
                "snapshot_seconds": HOLD_SECONDS,
                "after_table": copy_load.AFTER_TABLE,
                "dumps": copy_load.dump_orders(self._login, self._password, databases, _tables(found)),
                "load": copy_load.load_order(self._admin.user, self._admin_password, self._host.mysql_socket),
                "limits": self._limits,
                "first": copy_load.FIRST_STATEMENTS + created,
            }
            what = "cannot start the copy"
            pipe = self._machine.dial_script(_PIPE, "copy", *self._mysqld, what=what, timeout=_CALL_SECONDS)
            self._open.enter_context(pipe).settimeout(_CALL_SECONDS)
            with writes_paused(locker := self._source(), source, found, insists=insists) as gtids:
                if not self._ask(pipe, json.dumps(order))["has_snapshot"]:
                    raise SourceBusy(f"the reader did not begin within {HOLD_SECONDS} s")
                if not sessions_since(locker):
                    raise SourceBusy("the reader has reached another server than the lock, as behind a load balancer")
            if (found, events) != (objects(source, databases), copy_load.read_events(source, databases)):
                raise SourceBusy("its schema is changing")
        return pipe, _Snapshot(gtids, before, found, events)

    def _load(self, pipe: socket.socket, progress: Callable[[str], None]) -> None:
        deadline, stall, line = Deadline(LOAD_SECONDS), Deadline(_STALL_SECONDS), Deadline(0)
        while not (report := self._ask(pipe))["is_done"]:
            done, expected = report["bytes"], self._expected_bytes
            text = f"copied {size_text(done)}" + (f" of about {size_text(expected)}" if done < expected else "")
            progress(text if (is_due := line.has_passed) else f"waiting: {text}")
            if is_due:
                line.restart(_LINE_SECONDS)
            deadline.note(done)
            stall.note(done)
            if deadline.has_passed:
                hint = Advice(
                    "see ", Verbatim("SHOW PROCESSLIST"), f" on the source and on {self._host.name}, then {_AGAIN}"
                )
                raise RaftctlError(f"the copy has not finished after {deadline}", hint=hint)
            if stall.has_passed:
                if self._cluster.status().primary not in (None, self._host.name):
                    raise RaftctlError(f"{self._host.name} lost its role as the primary during the copy", hint=_AGAIN)
                stall.renew()

    def _require_same_schema(self, snapshot: _Snapshot) -> None:
        with self._source() as source:
            now = definitions(source, self._databases)
        if changed := listed(changes(snapshot.definitions, now)):
            hint = f"pause schema changes on the source, and {_AGAIN}"
            raise RaftctlError(f"the source's schema has changed during the copy ({changed})", hint=hint)

    def _ask(self, pipe: socket.socket, line: str = "") -> dict[str, Any]:
        """Send a line to pipe_dump.py, and return its report."""
        try:
            pipe.sendall(f"{line}\n".encode())
            with pipe.makefile("rb") as lines:
                report: dict[str, Any] = json.loads(lines.readline())
        except OSError, ValueError:
            raise HostError(f"{self._host.name}: the copy has ended or does not answer", hint=_AGAIN) from None
        if report["error"]:
            hint = f"remove the cause, and {_AGAIN}"
            raise RaftctlError(f"the copy to {self._host.name} failed", causes=[of_client(report["error"])], hint=hint)
        return report

    def _source(self) -> Connection:
        conn = connect_to_source(self._login, self._password, timeout=ANSWER_SECONDS, host=self._machine)
        conn.timeout = _CALL_SECONDS
        return conn

    def _member(self, host: InventoryHost) -> Connection:
        try:
            conn = log_in(admin_endpoint(host, self._admin, self._admin_password))
        except AccessDenied as error:
            hint = (
                f"a copy needs the DBA's login, as bootstrap does: set mysql.admin_user and {ADMIN_PASSWORD_VARIABLE}"
            )
            raise MySQLError(f"{host.name}: {error}", code=error.code, hint=hint) from None
        conn.timeout = _CALL_SECONDS
        return conn

    def _room(self, name: str) -> int:
        """Return the free bytes in the member's data directory, once the interrupted copy is dropped."""
        host = self._cluster.inventory.host(name)
        with self._member(host) as conn:
            datadir, freed = read(conn, "datadir"), measured(conn, self._replaces).bytes if self._replaces else 0
        found = run_python(reach(host), program_source("measure_host"), [datadir], dict[str, Any])
        return int(found["spaces"][0]["free_bytes"]) + freed
