"""Run `after_promote` and `after_demote` on this host, one at a time. `planner.local.role_hooks` says when.

Nothing in a change of primary waits for them. A file remembers what is due, so a hook is not missed if the controller
or the host dies. It runs a second time if its result was lost."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import logging
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

import msgspec

from raftctl.cluster.events import Event
from raftctl.cluster.state import ClusterState
from raftctl.controller.coordination.history import History
from raftctl.controller.coordination.hooks import Hooks, run_name
from raftctl.controller.process.tasks import wait_for
from raftctl.durable_file import write_durably
from raftctl.formats import from_stored, to_stored
from raftctl.hosts.hook_launcher import Outcome
from raftctl.planner.local import role_hooks as rules
from raftctl.planner.local.role_hooks import AFTER_DEMOTE, AFTER_PROMOTE, RoleRecord, Standing

logger = logging.getLogger(__name__)

FILE: Final = "hooks.json"
LOOK_SECONDS: Final = 0.5  # changes of the state and of mysqld end the pause at once
SUCCESSOR_SECONDS: Final = 2.0  # `after_demote` waits this long to learn who takes over
SAVE_SECONDS: Final = 1.0  # a stalled disk delays a hook no longer
RETRY_SECONDS: Final = 5.0
STOP_SECONDS: Final = 8.0  # systemd gives the controller 15 s to stop
HISTORY_SECONDS: Final = 0.5
_POLL_SECONDS: Final = 0.05


@dataclasses.dataclass(kw_only=True)
class RoleHooks:
    """`is_current()` is False while a starting controller replays old log entries."""

    hooks: Hooks
    history: History
    directory: Path
    cluster_id: str
    state: Callable[[], ClusterState]
    is_current: Callable[[], bool]
    standing: Callable[[], Standing]

    def __post_init__(self) -> None:
        self._is_used = any(event in self.hooks.programs for event in (AFTER_PROMOTE, AFTER_DEMOTE))
        self._record = self._read() if self._is_used else None
        self._wake = asyncio.Event()
        self._saving = ThreadPoolExecutor(1, thread_name_prefix="hooks")
        self._saved: asyncio.Future[None] | None = None

    def state_changed(self, before: ClusterState, _: ClusterState) -> None:
        self._begin_record(before)
        self.look()

    def look(self) -> None:
        """Note what mysqld does now. Call it after each change: a short time without writes counts, too."""
        self._begin_record(self.state())
        if self._record is not None:
            self._keep(rules.observed(self._record, self.standing()))
            self._wake.set()

    async def run(self) -> None:
        if self._record is not None and self._record.running:
            self._ended(await self.hooks.collect(self._record.run_name))
        while self._is_used:
            if event := self._due():
                await self._run(event)
            else:
                self._wake.clear()
                await wait_for(self._wake, LOOK_SECONDS)

    async def leave(self) -> None:
        """Before the controller stops: let the hooks end, and their results reach the history."""
        if self._is_busy() and await self.finished(STOP_SECONDS):
            await asyncio.sleep(HISTORY_SECONDS)

    async def finished(self, seconds: float) -> bool:
        """Wait until no hook runs or is due. Return False if that takes longer than `seconds`."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while self._is_busy():  # noqa: ASYNC110
                    await asyncio.sleep(_POLL_SECONDS)
                return True
        return False

    def _is_busy(self) -> bool:
        return bool(self._due() or (self._record is not None and self._record.running))

    def _due(self) -> str | None:
        self.look()
        return rules.due(self._record, self.state(), self.standing()) if self._record is not None else None

    async def _run(self, event: str) -> None:
        is_set = event in self.hooks.programs
        state = await self._after_demotion() if event == AFTER_DEMOTE and is_set else self.state()
        assert self._record is not None
        record = rules.begun(self._record, event, run_name(event), state.epoch)
        if not is_set:
            self._keep(rules.ended(record, has_run=True))
            return
        self._keep(record)
        assert self._saved is not None
        await asyncio.wait([self._saved], timeout=SAVE_SECONDS)
        if event == AFTER_PROMOTE and self.standing() is not Standing.OPEN:
            self._ended(None)
            return
        outcome = await self.hooks.run(event, state, {}, name=record.run_name)
        self._ended(outcome, state.epoch)
        if not outcome.began:
            await asyncio.sleep(RETRY_SECONDS)

    async def _after_demotion(self) -> ClusterState:
        """Return the state as `after_demote` is told it: with the successor as the primary, or with none."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(SUCCESSOR_SECONDS):
                while not self._successor() and self.standing() is not Standing.OPEN:
                    self._wake.clear()
                    await wait_for(self._wake, _POLL_SECONDS)
        return msgspec.structs.replace(self.state(), primary=self._successor(), previous_primary=self.hooks.me)

    def _successor(self) -> str:
        primary = self.state().primary
        return primary if self.is_current() and primary != self.hooks.me else ""

    def _ended(self, outcome: Outcome | None, epoch: int | None = None) -> None:
        assert self._record is not None
        if outcome is not None:
            self.history.add(Event.HOOK, f"{self._record.running}: {outcome.text}", epoch=epoch)
        self._keep(rules.ended(self._record, has_run=outcome is not None and outcome.began))

    # --- the file --------------------------------------------------------------------------------------

    def _begin_record(self, state: ClusterState) -> None:
        if self._record is None and self._is_used and self.is_current():
            self._keep(rules.first_record(self.cluster_id, state, self.hooks.me))

    def _read(self) -> RoleRecord | None:
        path = self.directory / FILE
        try:
            stored = from_stored(path.read_bytes(), RoleRecord, name=str(path))
        except (OSError, msgspec.DecodeError):  # the file is missing or damaged
            return None
        return stored if stored.cluster_id == self.cluster_id else None

    def _keep(self, record: RoleRecord) -> None:
        if record != self._record:
            self._record = record
            self._saved = asyncio.get_running_loop().run_in_executor(self._saving, self._write, record)

    def _write(self, record: RoleRecord) -> None:
        try:
            write_durably(self.directory / FILE, to_stored(record))
        except OSError as error:  # the record lasts until the controller ends
            logger.warning("cannot write %s: %s", self.directory / FILE, error.strerror)
