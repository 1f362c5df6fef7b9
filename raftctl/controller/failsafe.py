"""Gather the failsafe's proof (rule R14). The controller and the watchdog each do that. No heavy imports.

The controller keeps the terms in a file. So they also serve a process that starts while no majority answers."""

from __future__ import annotations

import dataclasses
import json
import logging
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from raftctl.controller.process import clock
from raftctl.errors import MySQLError
from raftctl.hosts import tcp_sockets
from raftctl.mysql.connection.client import Connection, Endpoint, connect
from raftctl.mysql.connection.sessions import WATCHER
from raftctl.mysql.observe.dump_threads import DumpThread, read_source
from raftctl.planner.primary.failsafe import Look, Permit, Quorum, Receiver, Terms

logger = logging.getLogger(__name__)

WHY: Final = "it has no lease, but stays writable while a majority of the members receives from it"
_CALL_SECONDS: Final = 1.0
_LOOK_SECONDS_MAX: Final = 0.25


def look_seconds(ttl: float) -> float:
    """Return the time between two looks. They begin when half of a lease of `ttl` seconds is left."""
    return min(ttl / 8, _LOOK_SECONDS_MAX)


class Failsafe:
    """`until`: the end of the permission, on `controller.process.clock`. Run the methods on `executor`: they block."""

    def __init__(self, endpoint: Endpoint, terms_file: Path, permit: Permit | None = None) -> None:
        self._permit = permit or Permit()
        self.executor = ThreadPoolExecutor(1, thread_name_prefix="failsafe")
        self._endpoint = dataclasses.replace(endpoint, program=WATCHER)
        self._file = terms_file
        self._conn: Connection | None = None
        self._error = ""

    @property
    def until(self) -> float:
        return self._permit.until

    def agree(self, terms: Terms | None) -> None:
        """Set the terms; None: this member gets no permission. Raises OSError."""
        if terms is None:
            self._permit.revoke()
            self._file.unlink(missing_ok=True)
        else:  # not synced: after a loss of power, mysqld starts read-only
            draft = self._file.with_suffix(".tmp")
            draft.write_text(json.dumps(terms))
            draft.replace(self._file)

    def look(self) -> None:
        """Look at the primary, and extend the permission if this look and the last one allow it."""
        if (terms := self._terms()) is None:
            return
        try:
            look = self._look()
        except (MySQLError, OSError) as error:
            if str(error) != self._error:
                logger.warning("the failsafe cannot tell who receives from this mysqld: %s", error)
            self._error = str(error)
            return
        self._permit.saw(terms, look)
        self._error = ""

    def _terms(self) -> Terms | None:
        try:
            seconds, *quorums = json.loads(self._file.read_bytes())
            return Terms(float(seconds), *(Quorum(tuple(servers), int(needed)) for servers, needed in quorums))
        except OSError, ValueError, TypeError:  # the controller writes the file anew when it has a majority
            return None

    def _look(self) -> Look:
        if self._conn is None or self._conn.has_hung_up():
            self._conn = connect(self._endpoint, connect_timeout=_CALL_SECONDS, timeout=_CALL_SECONDS)
        source = read_source(self._conn)
        at = clock.now()
        return Look(at, source.waits_for, [_receiver(thread, source.port) for thread in source.dump_threads])


def _receiver(thread: DumpThread, port: int) -> Receiver:
    found = tcp_sockets.confirmed(port=port, peer=thread.address, peer_port=thread.port) if thread.port else None
    connection, confirmed_bytes = found or (b"", 0)
    return Receiver(thread.server_uuid, thread.acknowledges, connection, confirmed_bytes)
