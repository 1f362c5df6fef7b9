"""Rule R24: follow a connected peer's name to another address, but only to one of the same machine.

The proof is a random nonce: it is handed to the process at the new address, and the member is asked for it. A copy of a
running machine shares the process's id, but not what the process has heard since.

The member is asked at its proven address. Only if it does not answer there, as after that address was removed, is it
asked at the far end of this controller's connection to it."""

from __future__ import annotations

import asyncio
import dataclasses
import secrets
import time
from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple

from raftctl.backoff import Backoff
from raftctl.raftnode import addresses
from raftctl.raftnode.addresses import HostAddress

FOLLOW_SECONDS: Final = 0.5  # between two looks at whether the name has moved
FOLLOW_SECONDS_MAX: Final = 10.0  # while the name leads to another machine, or to none


@dataclasses.dataclass(frozen=True, eq=False)
class Link:
    """One connection to the peer. `began_at_address`: `host` was the peer's proven address when it opened."""

    host: str
    instance: bytes
    began_at_address: bool


class Reply(NamedTuple):
    """Which process has answered, and the nonce that it had before."""

    instance: bytes
    nonce: bytes


@dataclasses.dataclass(kw_only=True)
class NameFollower:
    """`link()`: the present connection, None without one or while no call has found the peer at its address.

    `swap(host, nonce)` hands a nonce to the peer at `host`, and returns None if it does not answer there.
    `dead_link_seconds`: a connection ends within this time after its far end has lost its address."""

    ip: HostAddress
    link: Callable[[], Link | None]
    swap: Callable[[str, bytes], Awaitable[Reply | None]]
    dead_link_seconds: float
    _silent_since: float | None = None  # at the proven address, while the name leads elsewhere

    async def run(self) -> None:
        backoff = Backoff(FOLLOW_SECONDS, FOLLOW_SECONDS_MAX)
        while True:
            if not await self.look():
                backoff.reset()
            await asyncio.sleep(backoff.failed())

    async def look(self) -> bool:
        """Follow the name if that is safe. Return whether it has taken a call to find out."""
        before = link, proven, new = self._situation()
        if link is None or not new:
            self._silent_since = None
            return False
        if all([await self._is_same_machine(link, proven, host) for host in new]) and self._situation() == before:
            # A link from the new address itself may be a copy's, so mysqld must not be looked for at the old one.
            self.ip.reached(new[0], is_same_machine=link.began_at_address or link.host not in new)
            self._silent_since = None
        return True

    def _situation(self) -> tuple[Link | None, str, tuple[str, ...]]:
        return self.link(), self.ip.proven, self.ip.elsewhere

    async def _is_same_machine(self, link: Link, proven: str, new: str) -> bool:
        nonce = secrets.token_bytes(16)
        is_delivered = await self.swap(new, nonce) is not None
        if (at_address := await self.swap(proven, b"")) is not None:
            self._silent_since = None
            return at_address.nonce == nonce
        self._silent_since = self._silent_since or time.monotonic()
        has_long_been_silent = time.monotonic() - self._silent_since >= addresses.MOVE_SECONDS
        may_ask_link = link.began_at_address or (has_long_been_silent and new not in self.ip.copies)
        return is_delivered and may_ask_link and await self._has_reached(link, nonce)

    async def _has_reached(self, link: Link, nonce: bytes) -> bool:
        """The answer counts only if the connection outlasts it: a copy may just have got the address of its far end."""
        if await self.swap(link.host, b"") != Reply(link.instance, nonce):
            return False
        await asyncio.sleep(self.dead_link_seconds)
        return self.link() is link
