"""The watchdog process: stops writes to mysqld (fencing) if the controller cannot.

A primary may accept writes only while it has a lease (rule R7). Several times a second, the controller tells the
watchdog how much of the lease is left. If the controller is silent for a third of a lease, the watchdog restarts it.
When the lease expires, the watchdog fences a writable mysqld. If the controller is still alive, the watchdog first
waits some seconds, so that the controller can do the fencing itself. While enough members receive from the primary,
the failsafe stands in for the lease (rule R14).

The watchdog uses only the standard library and PyMySQL. So it is small, and a hung controller cannot block it."""

from __future__ import annotations

import contextlib
import ctypes
import json
import logging
import os
import socket
import sys
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from raftctl import presence
from raftctl.cluster.events import Event
from raftctl.cluster.names import ADMIN_USER
from raftctl.controller.failsafe import WHY, Failsafe, look_seconds
from raftctl.controller.fencing import Fenced, FencingEscalation, belongs_in_history, own_endpoint
from raftctl.controller.process import clock
from raftctl.controller.process.log_lines import log_to_stderr
from raftctl.controller.vip.files import VipFiles
from raftctl.controller.vip.in_watchdog import WatchdogVip
from raftctl.controller.watchdog.protocol import (
    DATAGRAM_BYTES_MAX,
    FailsafeProof,
    Renewal,
    WatchdogAnswer,
    WatchdogFiles,
    decode,
    encode,
    note,
    note_fencing,
)
from raftctl.durable_file import write_durably
from raftctl.errors import HostError, MySQLError
from raftctl.hosts.services import ServiceManager, Unit, UnitRestarter, local_services
from raftctl.mysql import kept_settings
from raftctl.mysql.connection.client import connect
from raftctl.mysql.connection.sessions import WATCHER
from raftctl.secret import Secret, derive_password, fingerprint
from raftctl.timed_waits import guard_timed_waits

logger = logging.getLogger(__name__)

TICK_SECONDS: Final = 0.1
SILENT_SECONDS_MIN: Final = 1.0  # never restart a controller after a shorter silence
SPEAKS_SECONDS: Final = 1.0  # a controller that sent a renewal within this time is working
OWN_ESCALATION_SECONDS: Final = 3.0  # extra time for a working controller to fence mysqld itself
AWAY_SECONDS: Final = 1.0  # a longer gap between two ticks means that this process was paused
RETRY_SECONDS: Final = 0.5
FILE_RETRY_SECONDS: Final = 5.0
ANSWER_INTERVAL_SECONDS: Final = 0.9  # minimum time between two answers: not every renewal needs one
PREPARE_SECONDS: Final = 1.0  # between two checks of the escalation's connection
CALL_SECONDS: Final = 2.0
WATCH_SECONDS: Final = 1.0  # between two looks at `secrets.json`
USUAL_LEASE_SECONDS: Final = 4.0
_MCL_CURRENT, _MCL_FUTURE, _MCL_ONFAULT = 1, 2, 4  # <bits/mman-linux.h>


class WatchdogPassword:
    """The password of the MySQL account `user`.

    A separate thread reads `secrets.json`, so that a hanging disk cannot delay fencing. If the file is
    unusable, the last password stays in use. Without a password, the watchdog must fence with SIGKILL."""

    def __init__(self, path: Path, user: str) -> None:
        self._path = path
        self._user = user
        self._stamp, self._known = (0, 0), (Secret(""), "")
        self._complaint = self._refresh()
        if self._complaint:
            logger.error("cannot log in to mysqld yet: cannot read %s (%s)", path, self._complaint)

    def current(self) -> Secret:
        return self._known[0]

    @property
    def secrets(self) -> str:
        """The fingerprint of the secrets file that contains the password, "" if unknown."""
        return self._known[1]

    def watch(self) -> None:
        """Start the thread that reads `secrets.json` again whenever the file changes."""
        threading.Thread(target=self._watch, name="password", daemon=True).start()

    def _watch(self) -> None:
        while True:
            time.sleep(WATCH_SECONDS)
            before, self._complaint = self._complaint, self._refresh()
            if self._complaint not in ("", before):
                logger.warning("the current password stays in use: cannot read %s (%s)", self._path, self._complaint)

    def _refresh(self) -> str:
        """Read the file if it has changed. Return the kind of error, "" if there is none."""
        try:
            found = self._path.stat()  # stat before reading, so that a change in between is noticed next time
            if (stamp := (found.st_ino, found.st_mtime_ns)) != self._stamp:
                self._stamp, self._known = stamp, self._read()
                logger.info("loaded the secrets file (fingerprint %s)", self.secrets)
        except (OSError, ValueError) as error:
            return getattr(error, "strerror", "") or "the file is damaged"  # str(error) could contain a secret
        return ""

    def _read(self) -> tuple[Secret, str]:
        data = self._path.read_bytes()
        document = json.loads(data)
        key = document.get("mysql_key") if isinstance(document, dict) else None
        if not isinstance(key, str):
            raise ValueError("the secrets file lacks the entry mysql_key")
        return derive_password(Secret(key), self._user), fingerprint(data)


class Watch:
    """Decides when to restart the controller and when to fence mysqld.

    Times are in seconds, from `controller.process.clock`. `remembered_ttl` is the saved lease duration, or 0.
    A new watchdog waits `remembered_ttl` before it fences, because the primary may still hold a lease."""

    def __init__(self, *, remembered_ttl: float, now: float) -> None:
        self.ttl = remembered_ttl
        self.pid: int | None = None
        self.writable = True
        self._until = now + remembered_ttl
        self._heard = now
        self._leaving = self._holds = False
        self._next_restart = now
        self._next_fencing = now
        self._next_look = now
        self._back_at: float | None = None  # the end of a pause, until the controller has spoken since
        self._was_queued = False  # the last renewal had to wait, so later ones may have found the queue full
        self.failsafe_until = float("-inf")

    def heard(self, renewal: Renewal, now: float) -> None:
        """Record a lease renewal. The lease counts from when the renewal was sent, not received."""
        sent = min(renewal.sent, now)
        self.pid, self.writable, self._leaving = renewal.pid, renewal.writable, renewal.leaving
        self._heard, self._holds = max(self._heard, sent), False
        self._was_queued = now - sent >= TICK_SECONDS
        if renewal.leaving or (self._back_at is not None and sent >= self._back_at):
            self._back_at = None
        if renewal.ttl:
            if renewal.ttl < self.ttl:  # the election timeout was lowered
                self._until = min(self._until, sent + renewal.ttl)
            self.ttl = renewal.ttl
        if renewal.ttl and renewal.seconds > 0:
            self._until = max(self._until, sent + min(renewal.seconds, renewal.ttl))

    def restart_is_due(self, now: float) -> bool:
        """Whether the controller has been silent for too long."""
        silence = now - self._heard
        silent = silence >= max(self.ttl / 3, SILENT_SECONDS_MIN)
        return bool(self.ttl or self._holds) and silent and not self._leaving and now >= self._next_restart

    def restart_tried(self, now: float) -> None:
        self._next_restart = now + max(self.ttl, SILENT_SECONDS_MIN)

    def fencing_is_due(self, now: float) -> bool:
        """Whether it is time to fence mysqld. Does not check whether mysqld is writable."""
        grace = OWN_ESCALATION_SECONDS if now - self._heard < SPEAKS_SECONDS else 0.0
        return bool(self.ttl) and now >= max(self._until + grace, self.failsafe_until, self._next_fencing)

    def may_be_writable(self, now: float) -> bool:
        """Whether a mysqld that does not answer counts as writable.

        While the watchdog is paused, its socket's queue fills, and the renewal that announces a lease can get lost.
        If the controller stays silent until such a lease has ended, its last known word no longer counts.
        Nothing gets lost if the controller was paused too, as on a frozen host."""
        may_have_missed_a_lease = self._was_queued and self._back_at is not None and now >= self._back_at + self.ttl
        return self.writable or may_have_missed_a_lease

    def look_is_due(self, now: float) -> bool:
        """Whether the lease runs low, so that the failsafe should gather its proof."""
        may_serve = self.writable or self._back_at is not None
        return bool(self.ttl) and may_serve and now >= max(self._until - self.ttl / 2, self._next_look)

    def looked(self, now: float) -> None:
        self._next_look = now + look_seconds(self.ttl)

    def is_failsafe(self, now: float) -> bool:
        """Whether only the failsafe keeps mysqld writable."""
        return self._until <= now < self.failsafe_until

    def permitted_until(self) -> float:
        return max(self._until, self.failsafe_until)

    def heard_at(self) -> float:
        return self._heard

    def holds_connections(self) -> None:
        self._holds = True

    def fencing_tried(self, now: float) -> None:
        self._next_fencing = now + RETRY_SECONDS

    def fenced(self, since: float) -> None:
        """Record that mysqld is fenced. `since` is the time when the fencing began.

        The watchdog then assumes that mysqld is read-only, even if mysqld does not answer. Exception: a message that
        the controller sent after `since` overrides this assumption."""
        if self._heard < since:
            self.writable, self._back_at = False, None

    def was_away(self, now: float) -> None:
        """Record that the watchdog was paused, perhaps together with the whole host.

        This delays a restart of the controller. It does not delay fencing, because the lease may have expired."""
        self._next_restart = max(self._next_restart, now + SILENT_SECONDS_MIN)
        if self._back_at is None and not self._leaving:
            self._back_at = now

    def why(self, now: float) -> str:
        return f"the permission to accept writes expired; the controller last reported {now - self._heard:.1f} s ago"


@dataclass(kw_only=True)
class Watchdog:
    """The watchdog's main loop: receives the controller's messages and checks the time.

    The loop must never hang. It uses other threads to fence mysqld, call the service manager and write files."""

    node: str
    files: WatchdogFiles
    escalation: FencingEscalation
    failsafe: Failsafe
    services: ServiceManager
    password: WatchdogPassword

    def __post_init__(self) -> None:
        self._restarter = UnitRestarter(self.services, Unit.CONTROLLER)
        self._restarting = ThreadPoolExecutor(1, thread_name_prefix="restarter")
        self._writer = ThreadPoolExecutor(1, thread_name_prefix="files")
        self._watch = Watch(remembered_ttl=recall(self.files), now=clock.now())
        self._remembered = self._watch.ttl
        self._busy: dict[str, Future[None]] = {}
        self._failures = 0  # failed fencing attempts in a row
        self._next_preparation = 0.0
        self._next_answer = 0.0
        self._was_failsafe = False
        self._shared_until = float("-inf")
        self._sharing = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        self._socket = _bind(self.files.watchdog_socket)

    def run(self, vip: WatchdogVip) -> None:
        """Watch mysqld and its controller. Never returns."""
        vip.start(self._watch)
        known = f"a lease lasts {self._watch.ttl:g} s" if self._watch.ttl else "there is no cluster yet"
        logger.info("watching mysqld of %s; %s", self.node, known)
        before = clock.now()
        while True:
            self._listen()
            now = clock.now()
            if now - before > AWAY_SECONDS:
                self._watch.was_away(now)
            before = now
            self._act(now)

    def _act(self, now: float) -> None:
        watch = self._watch
        self._keep_failsafe(now)
        if self._is_free("escalation"):
            if watch.fencing_is_due(now):
                watch.fencing_tried(now)
                self._busy["escalation"] = self.escalation.executor.submit(
                    self._fence, now, watch.why(now), watch.may_be_writable(now)
                )
            elif watch.ttl and now >= self._next_preparation:
                self._next_preparation = now + PREPARE_SECONDS
                self._busy["escalation"] = self.escalation.executor.submit(self.escalation.prepare)
        if self._is_free("restarter") and watch.restart_is_due(now):
            watch.restart_tried(now)
            self._busy["restarter"] = self._restarting.submit(self._restart_controller, watch.pid)
            self._writer.submit(self._resume_fsyncs)
        if self._is_free("files") and watch.ttl != self._remembered:
            self._busy["files"] = self._writer.submit(self._remember, watch.ttl)

    def _is_free(self, worker: str) -> bool:
        """Whether the worker's last task has ended.

        Re-raises any exception of the task except OSError. The process then ends."""
        last = self._busy.get(worker)
        if last is None:
            return True
        if not last.done():
            return False
        del self._busy[worker]
        try:
            last.result()
        except OSError as error:  # no free descriptor or no space: the task is repeated
            logger.warning("a background task (%s) failed and will be retried: %s", worker, error)
        return True

    # --- the controller --------------------------------------------------------------------------------

    def _listen(self) -> None:
        """Read the controller's messages. Wait up to TICK_SECONDS if there are none."""
        with contextlib.suppress(TimeoutError):
            while True:
                datagram, sender = self._socket.recvfrom(DATAGRAM_BYTES_MAX)
                try:
                    renewal = decode(datagram, Renewal)
                except ValueError as error:
                    logger.warning("ignored an invalid message: %s", error)
                    continue
                self._watch.heard(renewal, clock.now())
                if clock.now() >= self._next_answer:
                    self._next_answer = clock.now() + ANSWER_INTERVAL_SECONDS
                    self._answer(sender)
                if clock.now() - renewal.sent < TICK_SECONDS:
                    return  # no newer renewal is waiting

    def _answer(self, sender: str) -> None:
        if sender:
            with contextlib.suppress(OSError):  # the controller is down or hangs; `Watch` notices that
                answer = WatchdogAnswer(pid=os.getpid(), secrets=self.password.secrets)
                self._socket.sendto(encode(answer), socket.MSG_DONTWAIT, sender)

    def _remember(self, ttl: float) -> None:
        try:
            write_durably(self.files.memory, json.dumps({"ttl": ttl}).encode())
        except OSError as error:  # a full disk: only the next watchdog process needs the file
            logger.warning("cannot write %s: %s", self.files.memory, error.strerror)
            time.sleep(FILE_RETRY_SECONDS)
        else:
            self._remembered = ttl

    def _restart_controller(self, silent_pid: int | None) -> None:
        try:
            found = self._restarter.restart(silent_pid=silent_pid, timeout=CALL_SECONDS)
        except HostError as error:
            logger.warning("the controller does not answer, and cannot be restarted: %s", error)
            return
        if found:
            logger.warning("the controller %s; started it again", found)

    # --- mysqld ----------------------------------------------------------------------------------------

    def _resume_fsyncs(self) -> None:
        """End a catch-up without fsyncs that no controller watches (rule R21). The next one removes the mark."""
        try:
            if presence.exists(self.files.relaxed):
                with connect(self.escalation.endpoint, connect_timeout=CALL_SECONDS, timeout=CALL_SECONDS) as conn:
                    kept_settings.resume_fsyncs(conn, timeout=CALL_SECONDS)
        except (MySQLError, OSError) as error:
            logger.warning("cannot make mysqld sync its commits again: %s", error)

    def _keep_failsafe(self, now: float) -> None:
        watch = self._watch
        if self._is_free("failsafe") and watch.look_is_due(now):
            watch.looked(now)
            self._busy["failsafe"] = self.failsafe.executor.submit(self.failsafe.look)
        watch.failsafe_until = self.failsafe.until
        self._share_proof(watch.failsafe_until)
        if watch.is_failsafe(now) and not self._was_failsafe:
            self._writer.submit(self._note_failsafe)
        self._was_failsafe = watch.is_failsafe(now)

    def _share_proof(self, until: float) -> None:
        if until != self._shared_until:
            with contextlib.suppress(OSError):  # the controller is down or hangs: the next tick tries again
                self._sharing.sendto(encode(FailsafeProof(until=until)), str(self.files.controller_socket))
                self._shared_until = until

    def _note_failsafe(self) -> None:
        logger.warning("failsafe: %s", WHY)
        with contextlib.suppress(OSError):  # a full disk: only the history entry is lost
            note(self.files, Event.FAILSAFE, f"{WHY} (by the watchdog)", {"program": "watchdog"})

    def _fence(self, now: float, why: str, writable_if_silent: bool) -> None:
        if not self.escalation.is_writable(if_silent=writable_if_silent):
            return
        logger.warning("fencing mysqld: %s", why)
        fenced = self.escalation.run()
        logger.warning("%s", fenced)
        if fenced.fenced:
            self._watch.fenced(now)
        self._failures = 0 if fenced.fenced else self._failures + 1
        if belongs_in_history(self._failures):
            self._writer.submit(self._note, why, fenced)

    def _note(self, why: str, fenced: Fenced) -> None:
        try:
            note_fencing(self.files, by="watchdog", why=why, fenced=fenced)
        except OSError as error:  # a full disk: mysqld is fenced, only the history entry is lost
            logger.warning("cannot write in %s: %s", self.files.memory.parent, error.strerror)


def _bind(path: Path) -> socket.socket:
    path.unlink(missing_ok=True)
    listening = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    listening.bind(str(path))
    listening.settimeout(TICK_SECONDS)
    return listening


def recall(files: WatchdogFiles) -> float:
    """Return the lease duration in seconds, as saved by the previous watchdog process.

    Return 0.0 if `watchdog.json` does not exist, and USUAL_LEASE_SECONDS if it is unreadable or damaged."""
    try:
        return float(json.loads(files.memory.read_text())["ttl"])
    except FileNotFoundError:
        return 0.0
    except OSError, ValueError, KeyError, TypeError:
        return USUAL_LEASE_SECONDS


# --- the process ----------------------------------------------------------------------------------------


def stay_in_memory() -> None:
    """Prevent the system from swapping this process out (mlockall(2)), if permitted.

    The watchdog must be able to fence mysqld even while the disk hangs."""
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.mlockall(_MCL_CURRENT | _MCL_FUTURE | _MCL_ONFAULT):
        logger.info("cannot lock memory, so this process may be swapped out: %s", os.strerror(ctypes.get_errno()))


@dataclass(frozen=True, kw_only=True)
class WatchdogSettings:
    """The watchdog's settings. `ps` shows them, so they must not contain secrets."""

    node: str
    directory: str
    secrets_file: str
    mysql_socket: str
    mysql_port: int
    services_socket: str
    mysqld_unit: str


def main(settings: WatchdogSettings) -> None:
    """Run the watchdog until it is killed. Raises OSError if it cannot listen."""
    os.umask(0o077)
    log_to_stderr(f"watchdog of {settings.node}:")
    stay_in_memory()
    password = WatchdogPassword(Path(settings.secrets_file), ADMIN_USER)
    password.watch()
    endpoint = own_endpoint(
        password.current,
        socket=settings.mysql_socket,
        port=settings.mysql_port,
        directory=settings.directory,
        unit=settings.mysqld_unit,
        program=WATCHER,
    )
    services = local_services(socket_path=settings.services_socket, mysqld_unit=settings.mysqld_unit)
    files = WatchdogFiles(settings.directory)
    escalation = FencingEscalation(endpoint=endpoint, services=services)
    failsafe = Failsafe(endpoint, files.failsafe)
    Watchdog(
        node=settings.node, files=files, escalation=escalation, failsafe=failsafe, services=services, password=password
    ).run(WatchdogVip(endpoint, VipFiles(settings.directory), settings.mysql_port))


if __name__ == "__main__":
    guard_timed_waits()
    main(WatchdogSettings(**json.loads(sys.argv[1])))
