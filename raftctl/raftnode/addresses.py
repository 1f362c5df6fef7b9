"""Where the members are, also while the name service is silent or wrong.

A name resolves only to IPv4, because a controller that is configured with a name listens only on IPv4."""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import socket
import threading
import time
from collections.abc import Mapping
from concurrent.futures import Future
from typing import Final

LOOKUP_SECONDS: Final = 30.0  # if the first name server is down, glibc asks the second one after 5 s
MOVE_SECONDS: Final = 30.0  # a member that is away for less is expected back at its address, whatever DNS says now


class HostAddress:
    """The IP address of `host`, which is a name or an IP address.

    `answer`: what the name service said last. `error`: why its last lookup failed, "" if it did not.
    `proven`: the name's only address, once a handshake has found the member there. It outranks a later answer, because
    a copy of a machine may register the same name. A name with several addresses has none: mysqld may listen on
    another one than the controller.
    `copies`: where another machine has called in this member's name beside it. The member never moves there."""

    def __init__(self, host: str, proven: str = "") -> None:
        self.host, self.error = host, ""
        self.proven = self._reached = proven
        self.answer: tuple[str, ...] = ()
        with contextlib.suppress(ValueError):
            self.answer = (str(ipaddress.ip_address(host)),)
        self.is_name = not self.answer
        self._lookup: Future[None] | None = None
        self._unanswered_since: float | None = None
        self._left_at = time.monotonic()
        self.copies: set[str] = set()

    def is_usual(self, ip: str) -> bool:
        return ip == self.proven if self.proven else ip in self.answer

    async def candidates(self) -> list[str]:
        """Return the addresses to try, in this order. Waits for the name service only if none is known.

        Raises TimeoutError."""
        self.look_up()
        if not (self.proven or self.answer) and self._lookup is not None:
            async with asyncio.timeout(LOOKUP_SECONDS):
                await asyncio.wrap_future(self._lookup)
        if not self.proven:
            return list(self.answer[:1])
        may_have_moved = self.proven not in self.answer and time.monotonic() - self._left_at >= MOVE_SECONDS
        new = [ip for ip in self.answer[:1] if ip not in self.copies]
        return [self.proven, *new] if may_have_moved else [self.proven]

    def reached(self, ip: str) -> None:
        """Record that a handshake has found the member at `ip`."""
        self._reached = ip
        self._settle()

    def left(self) -> None:
        """Record that the connection to the member has ended."""
        self._left_at = time.monotonic()

    @property
    def unanswered_seconds(self) -> float:
        """How long lookups have hung or failed."""
        since = self._unanswered_since
        return 0.0 if since is None else time.monotonic() - since

    def look_up(self) -> None:
        """Ask the name service in the background, unless a lookup runs."""
        if not self.is_name or (self._lookup is not None and not self._lookup.done()):
            return
        self._unanswered_since = self._unanswered_since or time.monotonic()
        self._lookup = Future()
        self._lookup.set_running_or_notify_cancel()  # so that a cancelled caller does not cancel this future
        try:  # a daemon thread, because asyncio's own threads would keep the process from ending
            threading.Thread(target=self._ask, args=(self._lookup,), daemon=True, name="name-lookup").start()
        except RuntimeError as error:  # the host is out of threads
            self.error = str(error)
            self._lookup.set_result(None)

    def _ask(self, lookup: Future[None]) -> None:
        try:
            found = socket.getaddrinfo(self.host, None, socket.AF_INET, socket.SOCK_STREAM)
        except (OSError, UnicodeError) as error:  # UnicodeError: the name is invalid
            self.error = str(getattr(error, "strerror", None) or error)
        else:
            self.answer = tuple(dict.fromkeys(str(way[4][0]) for way in found))
            self.error, self._unanswered_since = "", None
            self._settle()
        lookup.set_result(None)

    def _settle(self) -> None:
        if self.is_name and self._reached != self.proven:
            self.proven = self._reached if self.answer == (self._reached,) else ""


class AddressBook:
    """A HostAddress for each host. `proven`: what an earlier process knew. Any thread may read."""

    def __init__(self, proven: Mapping[str, str] | None = None) -> None:
        self._hosts = {host: HostAddress(host, ip) for host, ip in (proven or {}).items()}

    def of(self, host: str) -> HostAddress:
        return self._hosts.get(host) or self._hosts.setdefault(host, HostAddress(host))

    def forget(self, host: str) -> None:
        """Drop the address of a member that is gone. Its successor may have the same name."""
        self._hosts.pop(host, None)

    def locate(self, address: str) -> tuple[str, int]:
        """Split `host:port`, and replace a name by its proven address."""
        host, _, port = address.rpartition(":")
        found = self.of(host.strip("[]"))
        return found.proven or found.host, int(port)
