"""Read the clocks of the members that have no connection to this controller.

A host whose clock is years off accepts no certificate, so its reports, which carry its clock, never arrive."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Collection
from functools import partial
from typing import Final

from raftctl.client.api import read_clock
from raftctl.cluster.state import Member
from raftctl.controller.process.tasks import Periodic, in_own_thread
from raftctl.reports.clocks import FAR_OFF_SECONDS

CHECK_SECONDS: Final = 5.0
READ_SECONDS: Final = 2.0


class DistantClocks(Periodic):
    """`unconnected` returns the members to ask. `now` tells the cluster's time, and `authority` is the CA's file."""

    what = "reading the clocks of unconnected members"
    pause_seconds = CHECK_SECONDS
    checks_at_start = True  # before a host that returns with a wrong clock reports a lost quorum

    def __init__(self, authority: str, unconnected: Callable[[], Collection[Member]], now: Callable[[], float]) -> None:
        super().__init__()
        self._authority = authority
        self._unconnected = unconnected
        self._now = now
        self.far_off: dict[str, float] = {}  # by member: how many seconds its clock is ahead

    def connected(self, name: str) -> None:
        """Forget this member's clock: its reports tell it from now on."""
        self.far_off = {other: seconds for other, seconds in self.far_off.items() if other != name}

    async def check(self) -> None:
        members = list(self._unconnected())
        reads = (in_own_thread(partial(read_clock, member, self._authority, READ_SECONDS)) for member in members)
        found = await asyncio.gather(*reads)
        own_error = time.time() - self._now()
        ahead = {one.name: read + own_error for one, read in zip(members, found, strict=True) if read is not None}
        self.far_off = {name: seconds for name, seconds in ahead.items() if abs(seconds) >= FAR_OFF_SECONDS}
