"""A chaos run in production shape: the data and the load of the benchmark, and replicas that fall far behind."""

from __future__ import annotations

import contextlib
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

from raftctl.errors import MySQLError, RefusedError
from raftctl.mysql.connection.client import Connection, connect
from raftctl.waiting import Deadline
from tests.bench.aged import BULK
from tests.bench.choices import Choices
from tests.bench.production import load
from tests.chaos import outcome
from tests.support.stage import Stage

RATE: Final = 30  # updates a second, beside the run's own clients
BACKLOG_MIN, BACKLOG_MAX = 2000, 4000
WRITE_SECONDS: Final = 45.0
RELAX_SECONDS: Final = 6.0  # for a member to begin a catch-up without fsyncs; it need not
CATCH_UP_SECONDS: Final = 60.0
CAUGHT_UP: Final = 50  # transactions
POLL_SECONDS: Final = 0.05
CALL_SECONDS: Final = 2.0
SCAN_SECONDS: Final = 120.0
BACKLOGS: Final = "backlogs"

# Each transaction adds a row, and counts it in the first. So they apply one by one, and a skipped one leaves a trace.
_COUNTED_ROW: Final = f"INSERT INTO {BULK}.counter VALUES (1, 0), (NULL, 0) ON DUPLICATE KEY UPDATE n = n + 1"
_MISSING: Final = f"SELECT SUM(n) + 1 - COUNT(*) FROM {BULK}.counter"
_IS_RELAXED: Final = "SELECT @@GLOBAL.sync_binlog != 1 OR @@GLOBAL.innodb_flush_log_at_trx_commit != 1"


def _root(stage: Stage, member: str, timeout: float = CALL_SECONDS) -> Connection:
    return connect(outcome.root_of(stage, member), connect_timeout=timeout, timeout=timeout)


def prepare(stage: Stage) -> None:
    """Create the tables of the load, and write the large binary log."""
    primary = stage.healthy_primary()
    with _root(stage, primary, SCAN_SECONDS) as conn:
        load.prepare(conn)
        load.write_log(conn, Choices().log_megabytes)
    stage.wait_equal(primary)
    for name in outcome.data_members(stage):
        with _root(stage, name, SCAN_SECONDS) as conn:
            conn.execute("FLUSH LOCAL RELAY LOGS")  # each power cut reads them


def steady(stage: Stage) -> contextlib.AbstractContextManager[None]:
    return load.steady([stage.endpoint(name) for name in outcome.data_members(stage)], RATE)


def skipped_rows(stage: Stage) -> Iterator[str]:
    """Name the members that have skipped a part of a backlog. A later rebuild would hide that."""
    for name in outcome.data_members(stage):
        with contextlib.suppress(MySQLError), _root(stage, name) as conn:
            if missing := conn.scalar(_MISSING):
                yield f"{name} lacks {missing} rows of the backlogs that it has applied @{time.monotonic():.3f}"


class Backlogs:
    """`done` counts BACKLOGS, their transactions, and what the victims of the power cuts were doing."""

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self._behind: Sequence[str] = ()
        self.done: Counter[str] = Counter()

    def build(self, draw: float, *, everywhere: bool) -> str:
        """Hold the appliers of one or all replicas while the primary writes. Raises RaftctlError."""
        stage, self._behind = self._stage, ()
        if not (primary := stage.status().primary):
            raise RefusedError("there is no primary", reason="no-primary")
        names = [name for name in outcome.data_members(stage) if name != primary]
        names = names if everywhere else [names[int(draw * 100) % len(names)]]
        with contextlib.ExitStack() as stack:
            held = {name: stack.enter_context(_root(stage, name, WRITE_SECONDS)) for name in names}
            for conn in held.values():
                conn.execute(load.HOLD_APPLIER)
            writer = stack.enter_context(connect(stage.endpoint(primary), connect_timeout=CALL_SECONDS))
            until = time.monotonic() + WRITE_SECONDS
            for _ in range(round(BACKLOG_MIN + draw * (BACKLOG_MAX - BACKLOG_MIN))):
                if time.monotonic() > until:
                    break
                writer.execute(_COUNTED_ROW)
            behind = {name: load.backlog(conn) for name, conn in held.items()}
        self._behind = names
        self.done.update({BACKLOGS: 1, "their transactions": max(behind.values())})
        return ", ".join(f"{name} is {count} transactions behind" for name, count in behind.items())

    def await_victim(self, draw: float, *, has_caught_up: bool) -> str:
        """Return a member amid its catch-up, or right after it. One that skips fsyncs comes first.

        Raises RaftctlError."""
        if not self._behind:
            raise RefusedError("no replica is behind", reason="nothing-to-do")
        with contextlib.ExitStack() as stack:
            conns = {name: stack.enter_context(_root(self._stage, name)) for name in self._behind}
            relaxed: list[str] = []
            for _ in Deadline(RELAX_SECONDS).tries(POLL_SECONDS):
                relaxed = [name for name, conn in conns.items() if conn.scalar(_IS_RELAXED)]
                if relaxed or min(map(load.backlog, conns.values())) < BACKLOG_MIN / 2:
                    break
            victim = (relaxed or self._behind)[0]
            conn = conns[victim]
            goal = max(CAUGHT_UP, 0 if has_caught_up else load.backlog(conn) * (0.3 + 0.6 * draw))
            for _ in Deadline(CATCH_UP_SECONDS).tries(POLL_SECONDS):
                left, is_relaxed = load.backlog(conn), conn.scalar(_IS_RELAXED)
                if left <= goal and not (has_caught_up and is_relaxed):
                    break
        settings = "relaxed" if is_relaxed else "durable again" if relaxed else "durable"
        self.done[f"cuts {'during' if left > CAUGHT_UP else 'after'} a catch-up ({settings})"] += 1
        return victim
