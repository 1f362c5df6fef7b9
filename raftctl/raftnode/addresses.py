"""Where the members are, also while the name service is silent or wrong.

A name's IPv4 addresses come first, because controllers listen on IPv6 only if a member's name has no others."""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import socket
import threading
import time
from collections.abc import Mapping
from concurrent.futures import Future
from functools import partial
from typing import Final

LOOKUP_SECONDS: Final = 30.0  # if the first name server is down, glibc asks the second one after 5 s
MOVE_SECONDS: Final = 30.0  # a member that is away for less is expected back at its address, whatever DNS says now
_ANY_PORT: Final = 9


class HostAddress:
    """The IP address of `host`, which is a name or an IP address.

    `answer`: what the name service said last. `error`: why its last lookup failed, "" if it did not.
    `proven`: the name's only address, once a handshake has found the member there. It outranks a later answer, because
    a copy of a machine may register the same name. A name with several addresses has none: mysqld may listen on
    another one than the controller.
    `copies`: where another machine has called in this member's name beside it. No wait moves the member there.
    `former`: the proven address before the name last moved within one machine.
    `mysqld_lags`: mysqld is still called at `former`, because it may not listen at the new address yet.
    `with_ipv6`: this controller listens on IPv6, so names without an IPv4 address are to be expected."""

    def __init__(self, host: str, proven: str = "", *, with_ipv6: bool = False) -> None:
        self._with_ipv6 = with_ipv6
        self.former, self.mysqld_lags = "", False
        self._is_same_machine = False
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

    @property
    def elsewhere(self) -> tuple[str, ...]:
        """The name's addresses, if the proven one is no longer among them."""
        answer = self.answer
        return answer if self.proven and self.proven not in answer else ()

    @property
    def current(self) -> str:
        """Where the member's controller is: the proven address, or else the host as it is written."""
        return self.proven or self.host

    @property
    def of_mysqld(self) -> str:
        """Where replication calls the member's mysqld."""
        return self.former if self.mysqld_lags else self.current

    async def candidates(self) -> list[str]:
        """Return the addresses to try, in this order. Waits for the name service only if none is known.

        Raises TimeoutError."""
        self.look_up()
        if not (self.proven or self.answer) and self._lookup is not None:
            async with asyncio.timeout(LOOKUP_SECONDS):
                await asyncio.wrap_future(self._lookup)
        if not self.proven:
            return list(self.answer[:1])
        may_have_moved = time.monotonic() - self._left_at >= MOVE_SECONDS
        new = [ip for ip in self.elsewhere[:1] if ip not in self.copies]
        return [self.proven, *new] if may_have_moved else [self.proven]

    def reached(self, ip: str, *, is_same_machine: bool = False) -> None:
        """Record that a handshake has found the member at `ip`. `is_same_machine`: as at the proven address."""
        self._reached, self._is_same_machine = ip, is_same_machine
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
            found = _resolve(self.host, with_ipv6=self._with_ipv6)
        except (OSError, UnicodeError) as error:  # UnicodeError: the name is invalid
            self.error = str(getattr(error, "strerror", None) or error)
        else:
            self.answer = found
            self.error, self._unanswered_since = "", None
            self._settle()
        lookup.set_result(None)

    def _settle(self) -> None:
        if not self.is_name or self._reached == self.proven:
            return
        if self._is_same_machine and self.answer == (self.proven,):
            return  # a caller's name server is ahead of this host's, or behind it
        proven = self._reached if self.answer == (self._reached,) else ""
        if proven == self.proven:
            return
        if self._is_same_machine:
            self.former = self.former if self.mysqld_lags else self.proven
            self.mysqld_lags = self.former not in ("", proven)
        else:  # a mysqld that still runs at an earlier address is not the member's
            self.mysqld_lags, self.former = False, ""
        self.proven = proven


def _resolve(name: str, *, with_ipv6: bool) -> tuple[str, ...]:
    """Return the name's IPv4 addresses, or its IPv6 addresses if this host can use only those. Raises OSError."""
    if with_ipv6:  # asked for IPv4 alone, glibc skips an IPv6 line of /etc/hosts and depends on a name server
        found = _addresses_of(name, socket.AF_UNSPEC)
        if all(":" in ip for ip in found):
            return found
    try:
        ipv4 = _addresses_of(name, socket.AF_INET)
    except socket.gaierror as error:
        if error.errno == socket.EAI_AGAIN:  # no name server answers, so the name may well have an IPv4 address
            raise
        return _addresses_of(name, socket.AF_INET6)
    if not _has_route(ipv4[0], socket.AF_INET):
        with contextlib.suppress(socket.gaierror):
            ipv6 = _addresses_of(name, socket.AF_INET6)
            return ipv6 if _has_route(ipv6[0], socket.AF_INET6) else ipv4
    return ipv4


def _addresses_of(name: str, family: socket.AddressFamily) -> tuple[str, ...]:
    return tuple(dict.fromkeys(str(way[4][0]) for way in socket.getaddrinfo(name, None, family, socket.SOCK_STREAM)))


def _has_route(ip: str, family: socket.AddressFamily) -> bool:
    """Connecting a UDP socket sends nothing."""
    with contextlib.suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as probe:
        probe.connect((ip, _ANY_PORT))
        return True
    return False


class AddressBook:
    """A HostAddress for each host. `proven`: what an earlier process knew. Any thread may read."""

    def __init__(self, proven: Mapping[str, str] | None = None, *, with_ipv6: bool = False) -> None:
        self._new = partial(HostAddress, with_ipv6=with_ipv6)
        self._hosts = {host: self._new(host, ip) for host, ip in (proven or {}).items()}

    def of(self, host: str) -> HostAddress:
        return self._hosts.get(host) or self._hosts.setdefault(host, self._new(host))

    def forget(self, host: str) -> None:
        """Drop the address of a member that is gone. Its successor may have the same name."""
        self._hosts.pop(host, None)

    def locate(self, address: str) -> tuple[str, int]:
        """Split `host:port`, and replace a name by the proven address that replication uses."""
        host, _, port = address.rpartition(":")
        return self.of(host.strip("[]")).of_mysqld, int(port)

    def locate_controller(self, address: str) -> tuple[str, int]:
        """Like `locate`, for a controller. It follows a name earlier than replication does."""
        host, _, port = address.rpartition(":")
        return self.of(host.strip("[]")).current, int(port)
