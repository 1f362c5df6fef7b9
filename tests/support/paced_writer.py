"""A writer that leaves the processors to the cluster while a test needs no writes."""

from __future__ import annotations

import math
import time
from collections.abc import Callable

from raftctl.mysql.connection.client import Endpoint
from raftctl.sandbox.writer import Writer

BUSY_PAUSE_SECONDS = 0.003  # a write is under way most of the time
CALM_PAUSE_SECONDS = 0.03
SLOW_PAUSE_SECONDS = 0.12  # in a long operation: at the calm pace, writes double what an idle cluster costs
BUSY_SECONDS = 1.5
CALM_SECONDS = 10.0
RETRY_SECONDS = 0.3  # to find the primary, it asks every controller


class PacedWriter(Writer):
    """Writes without a break while a test waits for rows and shortly after: then it causes its fault."""

    def __init__(self, primary: Callable[[], Endpoint | None], *, database: str, patience: float) -> None:
        super().__init__(primary, database=database, patience=patience, pause=BUSY_PAUSE_SECONDS, retry=RETRY_SECONDS)
        self._busy_until = math.inf

    def wait_for(self, count: int, timeout: float) -> bool:
        self._busy_until = math.inf
        try:
            return super().wait_for(count, timeout)
        finally:
            self._busy_until = time.monotonic() + BUSY_SECONDS

    def _acknowledge(self, number: int) -> None:
        super()._acknowledge(number)
        since = time.monotonic() - self._busy_until
        calm = CALM_PAUSE_SECONDS if since < CALM_SECONDS else SLOW_PAUSE_SECONDS
        self._pause = BUSY_PAUSE_SECONDS if since < 0 else calm
