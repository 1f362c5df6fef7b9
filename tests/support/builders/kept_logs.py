"""States, records and a running keeper for the tests of a witness's log. The log starts after A:1-10."""

from __future__ import annotations

import asyncio
import contextlib
import time
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState, MemberRole, Phase, StandIn
from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.witness_log.keeper import LogKeeper
from raftctl.controller.witness_log.messages import Kind, Open, Record
from tests.support.builders.planner_builders import a_member, a_state, gtids
from tests.support.waiting import until

WITNESS = "w1"
NO_LOG = a_state(members=[a_member("db1"), a_member("db2"), a_member(WITNESS, role=MemberRole.WITNESS)])
STANDING_IN = replace(NO_LOG, version=11, stand_in=StandIn(WITNESS, log=11))
FAILING_OVER = replace(STANDING_IN, version=12, phase=Phase.FAILOVER, epoch=2, primary="", previous_primary="db1")
NEXT_LOG = replace(STANDING_IN, version=13, epoch=2, primary="db2", stand_in=StandIn(WITNESS, log=13))
START = gtids("A:1-10")


def up_to(number: int) -> GTIDSet:
    """The log's transactions up to this one."""
    return gtids(f"A:11-{number}") if number > 10 else GTIDSet()


def an_open(*, has: int = 9999, **changes: Any) -> Open:
    return replace(Open(log=11, version=11, start=START, purged=GTIDSet(), has=START | up_to(has)), **changes)


def description(text: bytes = b"format") -> Record:
    return Record(Kind.DESCRIPTION, "", text)


def piece(size: int = 5) -> Record:
    return Record(Kind.PIECE, "", b"p" * size)


def whole(number: int, size: int = 5) -> Record:
    return Record(Kind.WHOLE, str(up_to(number)), b"w" * size)


def flip(path: Path, at: int) -> None:
    """Change one bit of a file in place."""
    with path.open("r+b") as file:
        file.seek(at)
        byte = file.read(1)[0]
        file.seek(at)
        file.write(bytes([byte ^ 1]))


class Witness:
    """A keeper in `directory`. `shown`: its report and its fenced epoch at each `report_now`."""

    def __init__(self, directory: Path, state: ClusterState, *, confirmed: bool = True) -> None:
        self.confirmed = confirmed
        self.shown: list[Any] = []
        self.log = ClusterLog()
        self.log.state = state
        self.keeper = LogKeeper(
            me=WITNESS,
            directory=directory,
            log=self.log,
            confirmed=lambda: self.confirmed,
            report_now=lambda: self.shown.append((self.keeper.report, self.keeper.fenced_epoch)),
            clock=time.monotonic,
        )
        self._task = asyncio.create_task(self.keeper.run())

    @property
    def report(self) -> Any:
        return self.keeper.report

    def become(self, state: ClusterState) -> None:
        self.log._become(state)

    async def ready(self) -> Witness:
        await until(lambda: self.report is not None or self._task.done())
        return self

    async def stop(self) -> None:
        """Raises what has ended the keeper, if that was a bug."""
        self._task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await self._task
        await until(lambda: not self.keeper._writer._thread.is_alive() and not self.keeper._checker._thread.is_alive())
