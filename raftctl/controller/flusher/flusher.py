"""The flusher's process. Standard library only, and no password.

It listens on loopback for each possible source, so a failover needs no message to it. It fails closed: while it is
dead or frozen, the replica acknowledges nothing. Its controller then connects the replica directly."""

from __future__ import annotations

import contextlib
import encodings.idna  # noqa: F401 (sockets import it late, when an upgrade may have removed the file)
import json
import logging
import os
import selectors
import socket
import sys
import threading
from typing import Final, NoReturn

from raftctl import presence
from raftctl.controller.flusher.connection import Connection
from raftctl.controller.flusher.protocol import PROGRAM, Answer, FlusherFiles, Orders, Question, Source, read_orders
from raftctl.controller.flusher.relay_tail import RelayTail
from raftctl.controller.process.log_lines import log_to_stderr
from raftctl.hosts import tcp_sockets
from raftctl.mysql.replication.flusher_address import PORT, address_for
from raftctl.timed_waits import guard_timed_waits

logger = logging.getLogger(__name__)

CONNECTIONS_MAX: Final = 16  # the receiver has one, and those that it has given up end within seconds
_QUESTION_SECONDS: Final = 1.0


class Flusher:
    """Raises OSError if it cannot read its orders, or listen for its controller."""

    def __init__(self, files: FlusherFiles) -> None:
        self._files = files
        self._place = read_orders(files).place
        self._has_failed = presence.exists(files.failed)
        self._error = ""
        self._connections: set[Connection] = set()
        self._sources: list[Source] = []
        self._selector = selectors.DefaultSelector()
        self._follow_orders()
        self._control = socket.socket(socket.AF_UNIX)
        files.socket.unlink(missing_ok=True)
        self._control.bind(str(files.socket))
        self._control.listen()
        self._selector.register(self._control, selectors.EVENT_READ, (self._control, None))

    def run(self) -> NoReturn:
        while True:
            for key, _ in self._selector.select():
                listener, source = key.data
                with contextlib.suppress(ConnectionError, TimeoutError, BlockingIOError):
                    peer, _ = listener.accept()
                    if source is None:
                        self._answer(peer)
                    else:
                        self._admit(peer, source)

    def _answer(self, controller: socket.socket) -> None:
        with controller:
            controller.settimeout(_QUESTION_SECONDS)
            if controller.recv(64) == Question.HANG_UP.encode():
                self._hang_up()
            else:
                self._follow_orders()
            answer = Answer(PROGRAM, Orders(self._place, tuple(self._sources)), self._has_failed, self._error)
            controller.sendall(json.dumps(answer).encode() + b"\n")

    def _follow_orders(self) -> None:
        """A source stays until this process ends: the channel may still name a member's former address."""
        try:
            orders = read_orders(self._files)
        except OSError as error:
            self._note(str(error))
            return
        if orders.place != self._place:
            self._place = orders.place
            self._hang_up()
        for source in orders.sources:
            if source not in self._sources:
                self._listen(source)

    def _listen(self, source: Source) -> None:
        address = address_for(str(self._files.directory), *source)
        try:
            listener = socket.create_server((address, PORT))
        except OSError as error:
            self._note(f"cannot listen on {address}:{PORT}: {os.strerror(error.errno or 0)}")
            return
        listener.setblocking(False)
        self._selector.register(listener, selectors.EVENT_READ, (listener, source))
        self._sources.append(source)

    def _admit(self, receiver: socket.socket, source: Source) -> None:
        connection = Connection(receiver, source, RelayTail(self._place, self._fail))
        self._connections.add(connection)  # first: a sync may be failing in another thread
        if self._has_failed or len(self._connections) > CONNECTIONS_MAX or self._is_stranger(receiver):
            self._connections.discard(connection)
            receiver.close()
            return
        threading.Thread(target=self._serve, args=(connection,), daemon=True).start()

    def _is_stranger(self, peer: socket.socket) -> bool:
        """Other users of this host must not use up the connections. The source itself checks who logs in."""
        try:
            return tcp_sockets.local_peer_user(peer) != self._place.owner
        except OSError:  # a kernel without sock_diag(7)
            return False

    def _serve(self, connection: Connection) -> None:
        try:
            connection.run()
        except OSError as error:
            self._note(f"cannot sync the relay log: {error}" if error.errno else str(error))
        finally:
            self._connections.discard(connection)

    def _fail(self) -> None:
        """Pass nothing, also after a restart, until the controller has replaced the relay log and removed the file."""
        self._has_failed = True
        self._hang_up()
        with contextlib.suppress(OSError):  # then the controller learns it from the answer
            self._files.failed.touch()

    def _hang_up(self) -> None:
        for connection in list(self._connections):
            connection.hang_up()

    def _note(self, error: str) -> None:
        if error != self._error:
            logger.warning("%s", error)
        self._error = error


def main(node: str, directory: str) -> NoReturn:
    os.umask(0o077)
    log_to_stderr(f"flusher of {node}:")
    try:
        Flusher(FlusherFiles(directory)).run()
    except OSError as error:
        logger.error("%s", error)
        sys.exit(1)


if __name__ == "__main__":
    guard_timed_waits()
    main(*sys.argv[1:])
