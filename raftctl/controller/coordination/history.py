"""This controller's history entries, which wait here until a leader accepts them.

The history keeps a limited number of entries. So an entry that repeats is written less and less often, and says how
often it has occurred. Entries about removed data are never merged, unless they are equal."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import re
import time
from collections import deque
from collections.abc import Awaitable, Callable, Mapping
from typing import Final

import msgspec

from raftctl.backoff import doubled
from raftctl.cluster.commands import Record
from raftctl.cluster.events import Event, Severity
from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.coordination.messages import NO_QUORUM, MemberRequest, OperationResult, WriteHistory
from raftctl.controller.process.tasks import wait_for
from raftctl.planner.local import actions as do
from raftctl.planner.local.proofs import Answer

ENTRIES_MAX: Final = 200  # the oldest are dropped; they are in this host's log file too
RETRY_SECONDS: Final = 1.0
FREE_REPEATS: Final = 5  # so many equal entries are written at once
HOLD_SECONDS: Final = 30.0  # the time until the next one is written; it doubles with each
HOLD_SECONDS_MAX: Final = 600.0  # so a warning that repeats without end makes about 150 entries a day
INFO_HOLD_SECONDS_MAX: Final = 3600.0
FORGET_SECONDS: Final = 1800.0  # after this time without it, an entry counts as new
NAMES_MAX: Final = 20  # of the entries that one entry stands for
LAST_WRITE_SECONDS: Final = 1.0  # a controller that stops waits this long for the leader to take the held entries
_NO_DETAIL: Final[Mapping[str, str | int | float | bool]] = {}
_NUMBER: Final = re.compile(r"\b[0-9]+(-[0-9]+)?\b")  # counts, durations and GTID ranges, but not the 2 in "db2"
# Accounts, files and IP addresses. A match begins only where a word does: a GTID set with gaps is one very long word.
_NAME: Final = re.compile(r"(?<![^\s,;()])[^\s,;()]*(?:[@/]|[0-9]\.[0-9]+\.[0-9])[^\s,;()]*")
_ABOUT_REMOVED_DATA: Final = frozenset(
    {
        Event.ERRANT_SAVED,
        Event.ERRANT_NOT_SAVED,
        Event.DATA_KEPT,
        Event.KEPT_DATA_REMOVED,
        Event.UNACKNOWLEDGED_REMOVED,
        Event.TABLES_EMPTIED,
        Event.XA_DISCARDED,
        Event.DATA_DAMAGED,
    }
)


@dataclasses.dataclass
class _Repeated:
    """Entries that differ only in their numbers.

    `held` is the latest one, if it is not written yet. `names` are from all that are not written yet."""

    count: int = 0
    last_at: float = 0.0
    due_at: float = float("-inf")
    holds: int = 0
    held: Record | None = None
    names: list[str] = dataclasses.field(default_factory=list)

    def hold(self, record: Record, now: float) -> None:
        self.count, self.last_at, self.held = self.count + 1, now, record
        self.names = list(dict.fromkeys([*self.names, *_NAME.findall(record.why)]))[:NAMES_MAX]

    def release(self, now: float) -> Record:
        assert self.held is not None
        record, names, event = self.held, self.names, Event(self.held.kind)
        self.held, self.names = None, []
        if self.count >= FREE_REPEATS:
            longest = INFO_HOLD_SECONDS_MAX if event.severity is Severity.INFO else HOLD_SECONDS_MAX
            self.due_at, self.holds = now + doubled(HOLD_SECONDS, self.holds, most=longest), self.holds + 1
        if self.count <= FREE_REPEATS:
            return record
        others = ", ".join(name for name in names if name not in _NAME.findall(record.why))
        why = f"{record.why or event.meaning} ({self.count} times so far{f'; also {others}' if others else ''})"
        return msgspec.structs.replace(record, why=why, detail=record.detail | {"repeated": self.count})


class History:
    """Sends entries for `raftctl history` to the leader. `waiting` is the queue of unsent entries."""

    def __init__(self, me: str, log: ClusterLog, *, clock: Callable[[], float] = time.monotonic) -> None:
        self._me = me
        self._log = log
        self._clock = clock
        self._repeated: dict[tuple[str, str, int, str], _Repeated] = {}
        self._added = asyncio.Event()
        self.waiting: deque[Record] = deque(maxlen=ENTRIES_MAX)

    def add(
        self,
        kind: Event,
        why: str,
        *,
        epoch: int | None = None,
        member: str = "",
        detail: Mapping[str, str | int | float | bool] = _NO_DETAIL,
    ) -> None:
        """Add an entry. By default it is about this member in the current epoch."""
        epoch = self._log.state.epoch if epoch is None else epoch
        record = Record(kind=kind, member=member or self._me, epoch=epoch, why=why, detail=dict(detail))
        self.release()
        text = f"{why} {record.detail}" if kind in _ABOUT_REMOVED_DATA else _NUMBER.sub("", why)
        self._repeated.setdefault((kind, record.member, epoch, text), _Repeated()).hold(record, self._clock())
        self.release()
        self._added.set()

    def release(self) -> None:
        """Move the entries that are due to `waiting`."""
        now = self._clock()
        for key, repeated in list(self._repeated.items()):
            is_over = now - repeated.last_at >= FORGET_SECONDS
            if repeated.held is not None and (now >= repeated.due_at or is_over):
                self.waiting.append(repeated.release(now))
            if is_over:
                del self._repeated[key]

    async def write(self, ask: Callable[[MemberRequest], Awaitable[OperationResult]]) -> None:
        """Send the entries to the leader with `ask`. Never returns. If it is cancelled, it sends the held entries."""
        try:
            while True:
                await self._send(ask)
                self._added.clear()
                await wait_for(self._added, HOLD_SECONDS if self._repeated else None)
                self.release()
        except asyncio.CancelledError:
            if held := [r.release(self._clock()) for r in self._repeated.values() if r.held is not None]:
                self.waiting.extend(held)
                with contextlib.suppress(Exception):  # no failure may replace the cancellation
                    await asyncio.wait_for(self._send(ask), LAST_WRITE_SECONDS)
            raise

    async def _send(self, ask: Callable[[MemberRequest], Awaitable[OperationResult]]) -> None:
        while self.waiting:
            request = WriteHistory(self.waiting.popleft())
            while (await ask(request)).reason == NO_QUORUM:  # noqa: ASYNC110 (no event to wait for)
                await asyncio.sleep(RETRY_SECONDS)


def entry_for(action: do.Action, answer: Answer) -> tuple[Event, str] | None:  # noqa: C901 (a flat table)
    """Return the kind and text of an action's history entry. None if it needs none.

    The action has succeeded, and the entry may claim no more than that. What should follow from it, such as a replica
    that receives again, is written by whoever observes it."""
    names = ", ".join(answer) if isinstance(answer, tuple) else ""
    match action:
        case do.ClearDelay(seconds):
            return Event.DELAY_REMOVED, f"SOURCE_DELAY was {seconds} s: only a member with the role async keeps a delay"
        case do.DiscardRelayLog():
            return Event.RELAY_LOG_DISCARDED, "it must fetch what it lacks from the primary again"
        case do.CaughtUp():
            return Event.CAUGHT_UP, "it had lost power or data, and has all acknowledged writes again"
        case do.SkipFsyncs():
            return Event.FAST_CATCH_UP, "applies its backlog without fsyncs"
        case do.EnableWrites():
            return Event.OPENED, ""
        case do.KeepSettings():
            return Event.SETTINGS_RESTORED, f"{'; '.join(action.found)}: acknowledged writes depend on these settings"
        case do.RaiseAcks(acks):
            return Event.OUTSIDER_COUNTED, f"an outsider uses semi-sync, so commits wait for {acks} acknowledgements"
        case do.DisconnectReaders():
            return Event.OUTSIDER_DISCONNECTED, "commits waited for an outsider that did not acknowledge them"
        case do.CheckAccounts() if names:
            return Event.ACCOUNTS_MISSING, f"{names}: not found; raftctl will create them again"
        case do.RepairAccounts() if names:
            return Event.ACCOUNTS_MISSING, f"{names}: created again"
        case do.RepairAccounts(members, own):
            whose = ", ".join([*(["the controller"] if own else []), *members])
            return Event.ACCOUNTS_REPAIRED, f"set up the account of {whose} again, which had failed in a rehearsal"
        case do.RefuseClients(is_cut_off=True):
            return Event.FENCED, "it is cut off from the group's majority, and refuses applications until it is back"
        case do.HoldWrites():
            return Event.WRITES_HELD, "the group has too few members for `durability_policy: strict`"
        case do.UnlockAccounts() if names:
            return Event.SESSIONS_ENDED, f"sessions of users {names} kept this server from accepting a group member"
        case do.FreeApplier() | do.FreeAccounts() | do.FreeWriters() | do.EndTransactions() if names:
            return Event.SESSIONS_ENDED, f"sessions of users {names} blocked a change of primary or of the sync set"
        case do.EndSessions() if names:
            return Event.SESSIONS_ENDED, f"mysqld hung, and the sessions of users {names} may have held it up"
        case do.FreeGTIDs() if names:
            return Event.SESSIONS_ENDED, f"idle sessions of users {names} had set gtid_next, which blocked replication"
        case do.EndQueries() if names:
            return Event.QUERIES_ENDED, f"queries by users {names} blocked a change of primary or of the sync set"
    return None
