"""The watchdog's part in the virtual IP: it keeps or releases the address while the controller does not."""

from __future__ import annotations

import contextlib
import dataclasses
import logging
import threading
import time
from typing import Final, Protocol

from raftctl.cluster.settings.vip import GROUP_SECONDS, LIFETIME_SECONDS_MIN, Claim
from raftctl.controller.process import clock
from raftctl.controller.vip.files import Note, VipFiles
from raftctl.controller.vip.holder import CALL_SECONDS, TEND_SECONDS, Holder
from raftctl.errors import MySQLError
from raftctl.hosts import addresses, tcp_sockets
from raftctl.mysql.connection.client import Connection, Endpoint, connect
from raftctl.mysql.connection.errors import ServerGone
from raftctl.mysql.connection.sessions import WATCHER
from raftctl.mysql.observe.serving import Serving, read_serving

logger = logging.getLogger(__name__)

SILENT_SECONDS: Final = 0.75  # the controller speaks four times a second
_IDLE_SECONDS: Final = 1.0
_LINGER_SECONDS: Final = 1.0  # the watchdog cannot learn of a successor


def claim_of(note: Note, serving: Serving | None, seconds: float, *, is_dead: bool = False) -> Claim:
    """`serving`: None if mysqld gives no answer. `seconds`: the rest of its permission to write."""
    claim = Claim(linger_seconds=_LINGER_SECONDS, is_dead=is_dead, may_open=True)
    if serving is None:  # it may still serve clients
        return claim if is_dead else claim._replace(seconds=seconds)
    if not serving.is_writable:
        return claim
    if not note.is_group:
        return claim._replace(seconds=seconds, is_open=note.is_holder)
    if not serving.leads_group or (serving.is_one_of_several and not note.is_holder):
        return claim
    return claim._replace(seconds=GROUP_SECONDS, is_open=True, announces=not serving.is_one_of_several)


class Times(Protocol):
    def permitted_until(self) -> float:
        """Return the end of the lease or the failsafe."""

    def heard_at(self) -> float:
        """Return when the controller last spoke."""

    def holds_connections(self) -> None:
        """Note that the silent controller may still let new connections wait (`hosts/syn_hold.py`)."""


class WatchdogVip:
    def __init__(self, endpoint: Endpoint, files: VipFiles, mysql_port: int) -> None:
        self._mysql_port = mysql_port
        self._endpoint = dataclasses.replace(endpoint, program=WATCHER)
        self._files = files
        self._holder = Holder(endpoint, files)
        self._conn: Connection | None = None
        self._group_until = 0.0

    def start(self, times: Times) -> None:
        """Work in a thread of its own, so that fencing never waits for it."""
        threading.Thread(target=self._run, args=(times,), name="vip", daemon=True).start()

    def _run(self, times: Times) -> None:
        while True:
            try:
                time.sleep(self._tend(times))
            except Exception:  # the VIP must not cost the host its watchdog
                logger.exception("cannot look after the VIP")
                time.sleep(_IDLE_SECONDS)

    def _tend(self, times: Times) -> float:
        if (note := self._files.note()) is None:
            return _IDLE_SECONDS
        if clock.now() - times.heard_at() >= SILENT_SECONDS:
            with contextlib.suppress(OSError):
                if note.vip.ip in tcp_sockets.listeners(self._mysql_port):  # a SynHold
                    times.holds_connections()
            return self._holder.tend(note.vip, self._claim(note, times))
        # A controller that crashes again and again speaks, but may never get as far as the address.
        self._group_until = clock.now() + GROUP_SECONDS
        lifetimes = [one.seconds for one in addresses.assigned(note.vip.ip) if one.address.ip == note.vip.ip]
        runs_out = any(seconds is not None and seconds < LIFETIME_SECONDS_MIN for seconds in lifetimes)
        if runs_out and (claim := self._claim(note, times)).seconds:
            self._holder.tend(note.vip, claim._replace(is_open=False))
        return TEND_SECONDS

    def _claim(self, note: Note, times: Times) -> Claim:
        serving, is_dead = None, False
        try:
            if self._conn is None or self._conn.has_hung_up():
                self._conn = connect(self._endpoint, connect_timeout=CALL_SECONDS, timeout=CALL_SECONDS)
            serving = read_serving(self._conn)
        except MySQLError as error:
            is_dead = isinstance(error, ServerGone)
        until = self._group_until if note.is_group else times.permitted_until()
        claim = claim_of(note, serving, max(0.0, until - clock.now()), is_dead=is_dead)
        if serving is not None:
            self._group_until = clock.now() + claim.seconds
        return claim
