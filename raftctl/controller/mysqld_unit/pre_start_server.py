"""Answer `raftctl controller pre-start`, which asks before each start whether mysqld may start (rule R9)."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import logging
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Final

import msgspec

from raftctl.cluster.codec import from_json, to_json
from raftctl.cluster.events import Event
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState
from raftctl.controller.coordination.history import History
from raftctl.controller.mysqld_unit.pre_start_protocol import (
    LINE_BYTES_MAX,
    AddHistory,
    Compared,
    MayCut,
    MayStart,
    PreStartAnswer,
    Question,
    Starts,
    how_to_skip,
)
from raftctl.errors import MySQLError
from raftctl.planner.engines import rules_for
from raftctl.planner.plans import Compare, Start, Wait
from raftctl.planner.view import ClusterView

logger = logging.getLogger(__name__)

READ_SECONDS: Final = 2.0
NO_QUORUM: Final = Wait("a majority of the controllers must first confirm which member is the primary")


@dataclasses.dataclass
class _StartAttempt:
    """One attempt to start mysqld.

    `waited`: how long a majority of the controllers has been confirming `epoch`. Gaps do not count.
    `confirmed_at`: the last confirmation, None after a gap."""

    waited: float = 0.0
    confirmed_at: float | None = None
    epoch: int | None = None


@dataclasses.dataclass(kw_only=True)
class PreStartServer:
    """Tells mysqld's pre-start check whether mysqld may start, or why mysqld must wait.

    It uses these callbacks:
    - `current` returns the cluster state after a majority has confirmed it, or raises TimeoutError.
    - `view` returns the members' reports.
    - `held_by` returns the GTID set of a member, or raises MySQLError.
    - `note` records why mysqld waits ("" if it does not).
    - `starts` tells the controller that mysqld wants to start, and whether mysqld will be read-only."""

    me: str
    current: Callable[[float], Awaitable[ClusterState]]
    view: Callable[[], ClusterView]
    held_by: Callable[[str], Awaitable[GTIDSet]]
    history: History
    note: Callable[[str], None]
    starts: Callable[[bool], None]
    _last_entry: AddHistory | None = dataclasses.field(default=None, init=False)
    _advice: str = dataclasses.field(default="", init=False)

    @contextlib.asynccontextmanager
    async def listening(self, path: Path) -> AsyncIterator[None]:
        """Answer on the unix socket `path`. Its directory must be closed to other users."""
        self._advice = how_to_skip(path.parent)
        server = await asyncio.start_unix_server(self._serve, path, limit=LINE_BYTES_MAX)
        try:
            yield
        finally:
            server.close()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve one connection, which belongs to one start of mysqld."""
        attempt = _StartAttempt()
        try:
            while line := await reader.readline():
                answer = await self._answer(from_json(line, Question), attempt)
                writer.write(to_json(answer) + b"\n")
                await writer.drain()
        except (OSError, ValueError, msgspec.DecodeError) as error:
            logger.warning("the connection to mysqld's pre-start check failed: %s", error)
        finally:
            self.note("")
            writer.close()

    async def _answer(self, question: Question, attempt: _StartAttempt) -> PreStartAnswer:
        match question:
            case AddHistory(kind, why, detail):
                if question != self._last_entry:  # systemd may start a failing mysqld several times a second
                    self._last_entry = question
                    self.history.add(Event(kind), why, detail=detail)
                return Start("recorded")
            case Starts(read_only):
                self.starts(read_only)
                return Start("noted")
            case MayCut(epoch):
                return await self._may_cut(epoch)
            case MayStart(read_only):
                answer = await self._may_start(attempt)
                self.starts(read_only)
                self.note(f"mysqld waits to start: {answer.why}. {self._advice}" if isinstance(answer, Wait) else "")
                return answer

    async def _may_start(self, attempt: _StartAttempt) -> PreStartAnswer:
        try:
            state = await self.current(READ_SECONDS)
        except TimeoutError:
            attempt.confirmed_at = None
            return NO_QUORUM
        now = asyncio.get_running_loop().time()
        if attempt.epoch != state.epoch:
            attempt.epoch, attempt.waited = state.epoch, 0.0
        elif attempt.confirmed_at is not None:
            attempt.waited += now - attempt.confirmed_at
        attempt.confirmed_at = now
        verdict = rules_for(state.engine).decide_start(state, self.me, self.view(), waited=attempt.waited)
        if isinstance(verdict, Wait):
            return Wait(verdict.why, is_confirmed=True)
        if not isinstance(verdict, Compare):
            return verdict
        try:
            held = await self.held_by(verdict.primary) if verdict.held is None else verdict.held
        except MySQLError as error:
            return Wait(f"cannot get the primary's transactions ({error})", is_confirmed=True)
        again = held - state.required_gtids if state.sources and state.previous_primary == self.me else GTIDSet()
        # During a promotion, the primary may not have applied all its required GTIDs yet.
        return Compared(
            primary=verdict.primary,
            epoch=state.epoch,
            held=held | state.required_gtids,
            fetched_again=again,
            only_own=verdict.held is not None and not state.sources,
        )

    async def _may_cut(self, epoch: int) -> PreStartAnswer:
        try:
            state = await self.current(READ_SECONDS)
        except TimeoutError:
            return NO_QUORUM
        if state.epoch != epoch or state.last_primary == self.me or self.me in state.sync_set:
            return Wait("the primary changed")
        return Start(f"no other member has been promoted in epoch {epoch}")
