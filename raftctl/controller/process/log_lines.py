"""Write log lines to stderr without ever blocking.

The controller must renew leases and fence mysqld even if journald or a disk hangs. Line breaks are escaped,
so nobody can forge a line. Only the logger STRANGERS (clients without a certificate) has a rate limit.
Import only the standard library here, because the watchdog uses this module."""

from __future__ import annotations

import atexit
import logging
import os
import queue
import threading
import time
from typing import Any, Final

from raftctl.escaping import printable

STRANGERS: Final = "raftctl.strangers"  # the logger for messages that any client can cause
STRANGERS_LINES_MAX: Final = 20  # in STRANGERS_SECONDS; further lines are only counted
STRANGERS_SECONDS: Final = 60.0
LINES_MAX: Final = 10_000
_STDERR: Final = 2
LAST_SECONDS: Final = 1.0  # to write the remaining lines when the process ends


class LogLines(logging.Handler):
    """A log handler that writes to stderr from a separate thread.

    Its queue holds up to LINES_MAX lines. If the queue is full, new lines are dropped and counted."""

    def __init__(self) -> None:
        super().__init__()
        self._lines: queue.Queue[str | None] = queue.Queue(LINES_MAX)
        self.missing = 0
        self._strangers = _Allowance()
        self._thread = threading.Thread(target=self._write_all, name="log", daemon=True)
        self._thread.start()

    def emit(self, record: logging.LogRecord) -> None:
        if record.name == STRANGERS and not self._strangers.take():
            return
        try:
            self._lines.put_nowait(self.format(record))
        except queue.Full:
            self.missing += 1

    def finish(self) -> None:
        """Write the remaining lines, for LAST_SECONDS at most."""
        try:
            self._lines.put_nowait(None)
        except queue.Full:
            return
        self._thread.join(LAST_SECONDS)

    def _write_all(self) -> None:
        line: str | None = ""
        while line is not None:
            line = self._next()
            try:
                if line:
                    _write(line)
                if self.missing and self._lines.empty():
                    _write(f"{self.missing} lines could not be written")
                    self.missing = 0
                if left_out := self._strangers.left_out():
                    _write(f"{left_out} lines about clients without a certificate were left out")
            except OSError:  # journald restarts, or the disk is full
                self.missing += 1

    def _next(self) -> str | None:
        """Wait for the next line. Return "" on timeout. Return None when logging has finished."""
        try:
            return self._lines.get(timeout=STRANGERS_SECONDS)
        except queue.Empty:
            return ""


class _Allowance:
    """The rate limit for log lines about clients without a certificate."""

    def __init__(self) -> None:
        self._began = -STRANGERS_SECONDS
        self._lines = 0

    def take(self) -> bool:
        """Count one more line, and return whether it may be written."""
        if time.monotonic() - self._began >= STRANGERS_SECONDS and self._lines <= STRANGERS_LINES_MAX:
            self._began, self._lines = time.monotonic(), 0
        self._lines += 1
        return self._lines <= STRANGERS_LINES_MAX

    def left_out(self) -> int:
        """Once the rate limit's period is over, return and reset the count of dropped lines."""
        left_out = self._lines - STRANGERS_LINES_MAX
        if left_out <= 0 or time.monotonic() - self._began < STRANGERS_SECONDS:
            return 0
        self._lines = 0
        return left_out


class OneLine(logging.Formatter):
    """Escapes line breaks and control characters in a record, and indents tracebacks."""

    def formatMessage(self, record: logging.LogRecord) -> str:  # noqa: N802
        return printable(super().formatMessage(record))

    def formatException(self, ei: Any) -> str:  # noqa: N802
        return "\n".join(f"    {printable(line)}" for line in super().formatException(ei).split("\n"))


def _write(line: str) -> None:
    data = f"{line}\n".encode(errors="replace")
    while data:
        data = data[os.write(_STDERR, data) :]


def log_to_stderr(who: str) -> None:
    """Let `logging` write to stderr, each line with the time and `who`."""
    lines = LogLines()
    lines.setFormatter(OneLine(f"%(asctime)s {who} %(message)s"))
    logging.basicConfig(handlers=[lines], level=logging.INFO)
    atexit.register(lines.finish)
