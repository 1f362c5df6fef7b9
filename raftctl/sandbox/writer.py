"""A client that writes numbered rows and finds lost ones."""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Callable
from typing import Final

import msgspec

from raftctl import waiting
from raftctl.errors import MySQLError
from raftctl.mysql import application
from raftctl.mysql.connection.client import Connection, Endpoint, connect

CALL_SECONDS: Final = 2.0
RETRY_SECONDS: Final = 0.05
TABLE: Final = "raftctl_written"


class Tally(msgspec.Struct, frozen=True):
    """The result of a Writer's run, as counts.

    `lost`: acknowledged rows that are missing. `twice`: rows that exist more than once. `unsure_present`: rows that
    exist although their write failed; a commit can take effect even if the client gets an error."""

    acknowledged: int
    lost: int
    twice: int
    unsure_present: int
    errors: int


class Writer:
    """Inserts the rows 1, 2, 3, ... from a thread, each in its own transaction.

    `primary` returns the server to write to, or None if unknown. The writer abandons a write after `patience` seconds.
    It waits `pause` seconds between writes. After an error, it waits `retry` seconds and calls `primary` again."""

    def __init__(
        self,
        primary: Callable[[], Endpoint | None],
        *,
        database: str,
        patience: float = CALL_SECONDS,
        pause: float = 0.0,
        retry: float = RETRY_SECONDS,
    ) -> None:
        self._primary = primary
        self._patience = patience
        self._pause = pause
        self._retry = retry
        self._table = f"`{database}`.`{TABLE}`"
        self.acknowledged: list[int] = []
        self.errors: list[str] = []
        self._last_acknowledged = time.monotonic()
        self.longest_pause = 0.0
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, name="writer", daemon=True)

    def start(self, timeout: float) -> None:
        """Create the table and start writing.

        Raises MySQLError if there is no primary within `timeout` seconds."""

        def create_table() -> None:
            with self._connect() as conn:
                application.create_table(conn, self._table)

        waiting.retry(create_table, MySQLError, timeout=timeout, every=RETRY_SECONDS)
        self._last_acknowledged = time.monotonic()
        self._thread.start()

    def stop(self) -> None:
        """Stop after the current write."""
        self._stop.set()
        self._thread.join(2 * self._patience + CALL_SECONDS)

    def wait_for(self, count: int, timeout: float) -> bool:
        """Wait until `count` more rows are acknowledged, and return True.

        Returns False if no row is acknowledged for `timeout` seconds. Each new row restarts this timeout."""
        before = seen = len(self.acknowledged)
        for deadline in waiting.Deadline(timeout).tries(0.005):
            if len(self.acknowledged) > seen:
                seen = len(self.acknowledged)
                deadline.restart(timeout)
            if seen >= before + count:
                return True
        return False

    def tally(self, endpoint: Endpoint) -> Tally:
        """Compare the acknowledged rows with those on the server at `endpoint`.

        Call it after `stop`."""
        with connect(endpoint, connect_timeout=10.0, timeout=60.0) as conn:
            copies = application.count_copies(conn, self._table)
        acknowledged = set(self.acknowledged)
        return Tally(
            acknowledged=len(acknowledged),
            lost=len(acknowledged - copies.keys()),
            twice=sum(count > 1 for count in copies.values()),
            unsure_present=len(copies.keys() - acknowledged),
            errors=len(self.errors),
        )

    def _connect(self) -> Connection:
        endpoint = self._primary()
        if endpoint is None:
            raise MySQLError("no primary is known")
        return connect(endpoint, connect_timeout=CALL_SECONDS, timeout=self._patience)

    def _run(self) -> None:
        number = 0
        conn: Connection | None = None
        with contextlib.ExitStack() as close:
            while not self._stop.is_set():
                number += 1  # never write a number twice: a failed write may have taken effect
                try:
                    if conn is None:
                        conn = close.enter_context(self._connect())
                    application.insert(conn, self._table, number)
                except MySQLError as error:
                    self.errors.append(str(error))
                    close.close()
                    conn = None
                    self._stop.wait(self._retry)
                    continue
                self._acknowledge(number)
                self._stop.wait(self._pause)

    def _acknowledge(self, number: int) -> None:
        now = time.monotonic()
        self.longest_pause = max(self.longest_pause, now - self._last_acknowledged)
        self._last_acknowledged = now
        self.acknowledged.append(number)
