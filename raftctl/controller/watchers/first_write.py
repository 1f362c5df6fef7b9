"""Record a new primary's first write in `raftctl history`. The outage ends then."""

from __future__ import annotations

import asyncio
import contextlib
from dataclasses import replace
from functools import partial
from typing import Final

from raftctl.cluster.events import Event
from raftctl.cluster.observation import MySQLObservation
from raftctl.controller.mysqld.context import MysqldContext
from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import connect
from raftctl.mysql.connection.sessions import WATCHER
from raftctl.mysql.replication.replica import wait_applied

WAIT_SECONDS: Final = 10.0  # if no application writes in this time, the history gets no entry
_SLICE_SECONDS: Final = 0.25  # short, because a controller that stops must wait for the running statement
_CALL_SECONDS: Final = 2.0


async def record_first_write(context: MysqldContext, seen: MySQLObservation, epoch: int) -> None:
    """Wait for the first commit, and record it.

    `seen` is the server's state before it became writable."""
    first, until = seen.holds.next_of(seen.server_uuid), context.clock() + WAIT_SECONDS
    dial = partial(connect, replace(context.endpoint, program=WATCHER), connect_timeout=_CALL_SECONDS)
    with contextlib.suppress(MySQLError), await asyncio.to_thread(dial, timeout=_CALL_SECONDS) as conn:
        while context.clock() < until and context.log.state.epoch == epoch:
            if await asyncio.to_thread(wait_applied, conn, first, timeout=_SLICE_SECONDS):
                context.history.add(Event.FIRST_WRITE, "", epoch=epoch)
                return
