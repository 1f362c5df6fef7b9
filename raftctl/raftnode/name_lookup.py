"""Resolve the host names of peers in the background, because DNS may be slow."""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import socket
import threading
from concurrent.futures import Future
from typing import Final

LOOKUP_SECONDS: Final = 30.0  # if the first name server is down, glibc asks the second one after 5 s


class PeerAddress:
    """Finds the IP address of a peer, whose `host` is a host name or an IP address.

    A name resolves only to IPv4, because a controller that is configured with a name listens only on IPv4."""

    def __init__(self, host: str) -> None:
        self._host = host
        self._running: Future[None] | None = None
        self._found = ""
        with contextlib.suppress(ValueError):
            self._found = str(ipaddress.ip_address(host))
        self._is_name = not self._found

    async def get(self) -> str:
        """Return the last known address, and look the name up again in the background.

        Waits for the lookup only if no address is known yet. Raises OSError or UnicodeError."""
        if self._is_name and (self._running is None or self._running.done()):
            self._running = Future()
            self._running.set_running_or_notify_cancel()  # so that a cancelled caller does not cancel this future
            # A daemon thread, because asyncio's own threads would keep the process from ending.
            try:
                threading.Thread(target=self._look_up, args=(self._running,), daemon=True, name="name-lookup").start()
            except RuntimeError as error:  # the host is out of threads
                self._running.set_exception(OSError(str(error)))
        if not self._found and self._running is not None:
            async with asyncio.timeout(LOOKUP_SECONDS):
                await asyncio.wrap_future(self._running)
        return self._found

    def _look_up(self, running: Future[None]) -> None:
        try:
            found = socket.getaddrinfo(self._host, None, socket.AF_INET, socket.SOCK_STREAM)
            self._found = str(found[0][4][0])
            running.set_result(None)
        except (OSError, UnicodeError) as error:
            running.set_exception(error)
