"""A job's connection to the controller of its host: it sends a line with a `Message`, and gets one with an `Order`."""

from __future__ import annotations

import contextlib
import socket
import threading
from pathlib import Path
from typing import Any, Final

import msgspec

from raftctl.backup.job_clock import cluster_time
from raftctl.cluster.codec import from_json, to_json
from raftctl.errors import RaftctlError, RefusedError
from raftctl.reports.backups import Duty, JobStatus, Order, Summary
from raftctl.waiting import Deadline

SOCKET: Final = "backup.sock"
LINE_BYTES_MAX: Final = 16 << 20
BEAT_SECONDS: Final = 1.0
_ANSWER_SECONDS: Final = 5.0


class Message(msgspec.Struct, frozen=True):
    """A job without a `duty` only asks."""

    duty: Duty | None
    status: JobStatus
    summary: Summary | None = None


class Link:
    """Reports in the background during a `with` block, also to a controller that has restarted meanwhile."""

    def __init__(self, directory: str, duty: Duty | None) -> None:
        self.summary: Summary | None = None
        self.status = JobStatus(runs=True)
        self._booted: float | None = None
        self.has_lost_controller = False  # at any time. The next one may be of another release
        self._path, self._duty = str(Path(directory, SOCKET)), duty
        self._socket: socket.socket | None = None
        self._turn, self._ends = threading.Lock(), threading.Event()

    def __enter__(self) -> Link:
        threading.Thread(target=self._beat, daemon=True).start()
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        self._ends.set()
        if isinstance(error, Exception):
            self.failed(error)
        self.tell(runs=False)
        self._close()

    def tell(self, **changes: Any) -> None:
        self.status = msgspec.structs.replace(self.status, **changes)
        self.ask()

    def failed(self, error: Exception, **changes: Any) -> None:
        hint = error.hint if isinstance(error, RaftctlError) else ""
        self.tell(error="; ".join(filter(None, [str(error)[:800] or type(error).__name__, hint])), **changes)

    def ask(self) -> Order | None:
        """Return None if the controller does not answer."""
        with self._turn:
            with contextlib.suppress(OSError, msgspec.DecodeError):
                if self._socket is None:
                    self._socket = socket.socket(socket.AF_UNIX)
                    self._socket.settimeout(_ANSWER_SECONDS)
                    self._socket.connect(self._path)
                self._socket.sendall(to_json(Message(self._duty, self.status, self.summary)) + b"\n")
                with self._socket.makefile("rb") as answers:
                    order: Order = from_json(answers.readline(LINE_BYTES_MAX), Order)
                if order.booted is not None:
                    self._booted = order.booted
                return order
            self._close()
            self.has_lost_controller = True
            return None

    def now(self) -> float:
        """Return the cluster's time, also while the controller restarts."""
        self.ask()
        return cluster_time(self._booted)

    def with_primary(self, seconds: float) -> Order:
        """Wait until a primary takes writes. Raises RefusedError."""
        for _ in Deadline(seconds).tries():
            if (order := self.ask()) and order.executed is not None:
                return order
        if order is None:
            text = "the controller of this host does not answer, or has no settings for backups"
            raise RefusedError(text, reason="no-controller", hint="see `raftctl status`, or run `raftctl bootstrap`")
        raise RefusedError("no primary takes writes", reason="no-primary", hint="see `raftctl status`")

    def _beat(self) -> None:
        self.ask()
        while not self._ends.wait(BEAT_SECONDS):
            self.ask()

    def _close(self) -> None:
        if self._socket is not None:
            self._socket.close()
            self._socket = None
