"""The controller's connection to its watchdog process.

The controller tells the watchdog how long mysqld may stay writable, and restarts a silent watchdog.
If the watchdog has made mysqld read-only or killed it, the controller records that in the history."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import logging
import socket
import time
from collections.abc import Callable
from typing import Final

from raftctl.cluster.events import Event
from raftctl.controller.coordination.history import History
from raftctl.controller.process.tasks import rest
from raftctl.controller.watchdog.protocol import (
    DATAGRAM_BYTES_MAX,
    FailsafeProof,
    Renewal,
    WatchdogAnswer,
    WatchdogFiles,
    decode,
    encode,
    take_fencings,
)
from raftctl.errors import HostError
from raftctl.hosts.services import ServiceManager, Unit, UnitRestarter

logger = logging.getLogger(__name__)

RENEW_SECONDS: Final = 0.25
SILENCE_SECONDS: Final = 3.0  # a watchdog that does not answer for this long counts as hung
AWAY_SECONDS: Final = 1.0  # a longer gap between two renewals means that this process was paused
CALL_SECONDS: Final = 2.0


@dataclasses.dataclass(kw_only=True)
class WatchdogLink:
    """Regularly tells the watchdog how long mysqld may stay writable, and receives the answers.

    `renewal()` creates the next message. `secrets` is the hash of the watchdog's `secrets.json`, "" if unknown.
    `proven(until)` gets the end of the watchdog's own permit (rule R14)."""

    files: WatchdogFiles
    services: ServiceManager
    renewal: Callable[[], Renewal]
    history: History
    proven: Callable[[float], None] = lambda _: None
    clock: Callable[[], float] = time.monotonic

    def __post_init__(self) -> None:
        self._restarter = UnitRestarter(self.services, Unit.WATCHDOG)
        self._heard = self.clock()
        self._pid: int | None = None
        self.secrets = ""
        self._lost = False
        self._restarting: asyncio.Task[None] | None = None
        self._socket = _bind(self.files)

    async def run(self) -> None:
        loop = asyncio.get_running_loop()
        loop.add_reader(self._socket.fileno(), self._answered)
        before = self.clock() - AWAY_SECONDS
        try:
            while True:
                now = self.clock()
                if now - before > AWAY_SECONDS:
                    self._heard = now  # this process was paused, so the watchdog may have answered
                self.renew()
                if int(now) != int(before):  # once a second
                    self._take_fencings()
                before = now
                if self.clock() - self._heard >= SILENCE_SECONDS and self._restarting is None:
                    self._restarting = loop.create_task(self._restart_watchdog())
                await rest(RENEW_SECONDS)
        finally:
            loop.remove_reader(self._socket.fileno())

    def renew(self) -> None:
        """Tell the watchdog now how long mysqld may stay writable."""
        with contextlib.suppress(OSError):  # the watchdog is down or hangs; `run` notices that
            self._socket.sendto(encode(self.renewal()), str(self.files.watchdog_socket))

    def _answered(self) -> None:
        """Read all that waits: after a pause of this process, only the last proof may still hold."""
        with contextlib.suppress(BlockingIOError):
            while True:
                self._read(self._socket.recv(DATAGRAM_BYTES_MAX))

    def _read(self, datagram: bytes) -> None:
        with contextlib.suppress(ValueError):
            self.proven(decode(datagram, FailsafeProof).until)
        with contextlib.suppress(ValueError):
            answer = decode(datagram, WatchdogAnswer)
            self.secrets = answer.secrets
            self._is_alive(answer.pid)

    def _is_alive(self, pid: int) -> None:
        before, self._pid = self._pid, pid
        self._heard = self.clock()
        if before not in (None, pid):
            self.history.add(Event.WATCHDOG_RESTARTED, f"watchdog process {pid} has replaced process {before}")
        elif self._lost:
            self.history.add(Event.WATCHDOG_BACK, f"watchdog process {pid} answers again")
        self._lost = False

    async def _restart_watchdog(self) -> None:
        self.secrets = ""
        try:
            found = await asyncio.to_thread(self._restarter.restart, silent_pid=self._pid, timeout=CALL_SECONDS)
            logger.warning("the watchdog %s", f"{found}; started it again" if found else "does not answer yet")
        except HostError as error:
            if not self._lost:
                logger.warning("cannot restart the watchdog: %s", error)
                why = f"cannot restart the watchdog, which fences mysqld if this controller hangs: {error}"
                self.history.add(Event.WATCHDOG_DOWN, why)
            self._lost = True
        finally:
            self._heard = self.clock()  # gives the watchdog time to start
            self._restarting = None

    def _take_fencings(self) -> None:
        try:
            for noted in take_fencings(self.files):
                self.history.add(Event(noted["kind"]), str(noted["why"]), detail=dict(noted["detail"]))
        except (OSError, ValueError, KeyError, TypeError) as error:
            logger.warning("cannot read %s: %s", self.files.fencings, error)


def _bind(files: WatchdogFiles) -> socket.socket:
    files.controller_socket.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    files.controller_socket.unlink(missing_ok=True)
    answers = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    answers.setblocking(False)
    answers.bind(str(files.controller_socket))
    return answers
