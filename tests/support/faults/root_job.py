"""A job that writes as root to one server, whatever its role is."""

from __future__ import annotations

import threading
from collections.abc import Callable

from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Connection


class RootJob:
    """Repeats `sql`, and connects again when its session ends. `errors`: the codes with which `sql` failed."""

    def __init__(self, login: Callable[[], Connection], sql: str, *, pause: float) -> None:
        self._login, self._sql, self._pause = login, sql, pause
        self.successes = 0
        self.errors: set[int] = set()
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def __enter__(self) -> RootJob:
        self._thread.start()
        return self

    def __exit__(self, *exc: object) -> None:
        self._stop.set()
        self._thread.join(60)

    def _run(self) -> None:
        while not self._stop.is_set():
            try:
                conn = self._login()
                conn.execute("SET SESSION transaction_read_only = DEFAULT")  # as in any client but raftctl's
            except MySQLError:
                self._stop.wait(0.1)
                continue
            with conn:
                while conn.is_open and not self._stop.wait(self._pause):
                    try:
                        conn.execute(self._sql)
                        self.successes += 1
                    except MySQLError as error:
                        self.errors.add(error.code)
