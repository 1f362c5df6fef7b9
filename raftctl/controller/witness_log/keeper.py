"""The witness's end of rule R26: it takes the primary's stream, reports its log, and hands it out in a failover.

Two promises hold. What it has answered with Synced is in every later report, unless that says `forgot`. And once it
has shown `fenced_epoch`, it adds nothing to that log until the state lets a primary continue it.

One thread writes the log, in the order in which the event loop has checked the state. A second one stores checkpoints
and watches the file, so that no commit waits for that."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import logging
import math
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, Final

import msgspec

from raftctl.cluster.codec import pack, unpack
from raftctl.cluster.state import ClusterState
from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.process.tasks import in_own_thread, until, wait_for
from raftctl.controller.witness_log import room
from raftctl.controller.witness_log.disk_thread import DiskThread
from raftctl.controller.witness_log.log_file import BadRecords, Damage, Excerpt, stored_bytes, verify
from raftctl.controller.witness_log.messages import Fetch, More, Open, Record, Records, Refused, Synced, ToWitness
from raftctl.controller.witness_log.store import Kept, LogStore, shrink
from raftctl.planner.local.witness_log import LogName, accepts, current, is_fenced, name_of
from raftctl.raftnode.side_connection import AcceptedSide
from raftctl.reports.witness_log import WitnessLog

logger = logging.getLogger(__name__)

TEND_SECONDS: Final = 1.0
IDLE_SECONDS: Final = 5.0  # without a log, only the free space changes
COUNT_SECONDS: Final = 60.0  # between two counts of the clusters on this host
STATE_SECONDS: Final = 1.0  # a caller may have heard of a change of the state a little earlier
REQUEST_SECONDS: Final = 5.0
READ_SECONDS: Final = 60.0
MORE_SECONDS: Final = 600.0  # a member asks for more only when it has applied enough
SCRUB_BYTES: Final = 1 << 20
SCRUB_STEP_SECONDS: Final = 0.25
SCRUB_REST_SECONDS: Final = 30.0
SHRINK_STEP_SECONDS: Final = 0.05
SIDES_MAX: Final = 16  # this bounds the memory of fetches
_POLL_SECONDS: Final = 0.002  # a failover waits for this


class _Refusal(Exception):
    """The text is for the caller."""


class LogKeeper:
    """`directory`: the controller's state. `confirmed`: whether a majority has confirmed the state since the start."""

    what = "keeping the primary's log"

    def __init__(
        self,
        *,
        me: str,
        directory: Path,
        log: ClusterLog,
        confirmed: Callable[[], bool],
        report_now: Callable[[], None],
        clock: Callable[[], float],
    ) -> None:
        self._me, self._directory, self._log = me, directory, log
        self._confirmed, self._report_now, self._clock = confirmed, report_now, clock
        self._store = LogStore(directory, me)
        self._writer = DiskThread("witness-log", self._changed)
        self._checker = DiskThread("witness-mark", self._changed)
        self._is_running = False
        self._due = asyncio.Event()
        self._arrivals: asyncio.Queue[AcceptedSide] = asyncio.Queue()
        self._sides: set[AcceptedSide] = set()
        self._stream: tuple[AcceptedSide, LogName] | None = None
        self._is_receiving = False
        self._fetches: dict[AcceptedSide, tuple[LogName, int]] = {}  # with the store's generation
        self._last_write: asyncio.Future[Any] | None = None
        self._room: room.Room | None = None
        self._counted = (-math.inf, 1)  # when, and how many clusters
        self._overflow: tuple[LogName, int] | None = None  # the size that did not fit
        self._growth: tuple[LogName | None, room.Growth] = (None, room.Growth())
        self._scrubbed = -1  # the store's generation
        self._sweeping: asyncio.Task[None] | None = None
        self._shown: tuple[object, ...] | None = None
        self._logged_trouble = ""
        log.listen(self._state_changed)

    # --- what the controller asks ---------------------------------------------------------------------

    @property
    def report(self) -> WitnessLog | None:
        """None until the state is confirmed, the mark is durable and the log is scanned."""
        is_in_doubt = self._store.is_in_doubt  # first, because the writer stores its verdict before it ends the doubt
        if (kept := self._kept()) is None or self._room is None:
            return None
        name, size = kept.mark.name, self._store.size if kept.is_begun else 0
        failure, overflows = self._store.failure, bool(self._why_full())
        is_full = overflows or (failure is not None and failure.errno in (errno.ENOSPC, errno.EDQUOT))
        return WitnessLog(
            log=name.number if name else 0,
            start=kept.mark.start,
            logged=kept.extent.logged,
            forgot=kept.mark.forgot or (is_in_doubt and kept.is_begun),
            is_receiving=self._is_receiving,
            trouble=self._trouble(),
            is_full=is_full,
            size_bytes=size,
            room_bytes=0 if is_full else max(0, self._limit() - size),
            bytes_per_second=self._growth[1].bytes_per_second if self._growth[0] == name else 0.0,
        )

    @property
    def fenced_epoch(self) -> int:
        """The epoch of the failover for which `report` is final, else 0."""
        state = self._log.state
        if not is_fenced(state, self._me) or self._stream is not None or self._store.is_in_doubt:
            return 0
        is_writing = self._last_write is not None and not self._last_write.done()
        return 0 if is_writing or self._kept() is None else state.epoch

    def poke(self) -> None:
        self._due.set()

    def accepted(self, side: AcceptedSide) -> None:
        if not self._is_running or len(self._sides) >= SIDES_MAX:
            side.close()
            return
        self._sides.add(side)
        self._arrivals.put_nowait(side)

    async def run(self) -> None:
        """Errors of the disk become `trouble`, so this ends only when it is cancelled."""
        self._is_running = True
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._tend(tasks))
                while True:
                    tasks.create_task(self._serve(await self._arrivals.get()))
        finally:
            self._is_running = False
            for side in self._sides:
                side.close()
            self._writer.call(self._store.close).cancel()
            self._writer.stop()
            self._checker.stop()

    # --- what holds now -------------------------------------------------------------------------------

    def _kept(self) -> Kept | None:
        """Return what there is of the log that the state names, even before the writer has turned to that log."""
        kept = self._store.kept
        if kept is None or self._room is None or not self._is_running or not self._confirmed():
            return None
        mark = current(kept.mark, self._log.state, self._me)
        return kept if mark is kept.mark else Kept(mark)

    def _limit(self) -> int:
        return self._room.limit(self._log.state.settings.witness_max_log) if self._room else 0

    def _why_full(self) -> str:
        if self._overflow is None or self._room is None:
            return ""
        (name, needed), state = self._overflow, self._log.state
        if name != name_of(state, self._me) or needed <= self._limit():
            return ""
        return self._room.why_full(state.settings.witness_max_log, needed)

    def _trouble(self) -> str:
        if (failure := self._store.failure) is not None:
            return f"the witness cannot write to its disk: {failure.strerror or failure}"
        if self._store.is_in_doubt:
            return "the witness's log seems damaged, and is being checked"
        if self._writer.hangs or self._checker.hangs:
            return "the witness's disk has not answered for several seconds"
        return self._why_full()

    def _why_no_stream(self, peer: str, name: LogName) -> str:
        state = self._log.state
        if not self._confirmed() or name != name_of(state, self._me) or not accepts(state, self._me, peer, name.number):
            return f"the witness does not take log {name.number} from {peer}"
        return self._trouble()

    def _why_no_fetch(self, peer: str, name: LogName, generation: int) -> str:
        if peer not in self._log.state.data_members:
            return f"{peer} is no data member"
        if name != name_of(self._log.state, self._me) or not is_fenced(self._log.state, self._me):
            return f"the witness hands out log {name.number} only during a failover that needs it"
        if self._store.is_in_doubt or generation != self._store.generation:
            return "the witness's log seems damaged"
        return "" if self.fenced_epoch else "the witness's log is not final yet"

    def _state_changed(self, before: ClusterState, after: ClusterState) -> None:
        if name_of(before, self._me) != name_of(after, self._me):
            self.poke()
        self._changed()

    def _changed(self) -> None:
        """End the connections that may not go on, and report any news. This runs after every commit's sync."""
        if self._stream is not None and (why := self._why_no_stream(self._stream[0].peer, self._stream[1])):
            self._hang_up(self._stream[0], why)
        for side, (name, generation) in list(self._fetches.items()):
            if why := self._why_no_fetch(side.peer, name, generation):
                self._hang_up(side, why)
        if (trouble := self._trouble()) != self._logged_trouble:
            self._logged_trouble = trouble
            logger.warning("%s", trouble or "the witness can add to its log again")
        mark = kept.mark if (kept := self._kept()) else None
        shown = (mark.name, mark.forgot, self._is_receiving, trouble, self.fenced_epoch) if mark else None
        if shown != self._shown:
            self._shown = shown
            if self._store.is_in_doubt:
                self.poke()
            if self._is_running:
                self._report_now()

    def _hang_up(self, side: AcceptedSide, why: str = "") -> None:
        if why:
            side.send(pack(Refused(why)))
        side.close()
        self._fetches.pop(side, None)
        if self._stream is not None and self._stream[0] is side:
            self._stream, self._is_receiving = None, False

    # --- connections ----------------------------------------------------------------------------------

    async def _serve(self, side: AcceptedSide) -> None:
        why = ""
        try:
            async with asyncio.timeout(REQUEST_SECONDS):
                bodies = await side.receive()
            requests: list[ToWitness] = [unpack(body, ToWitness) for body in bodies]
            match requests:
                case [Open() as offer]:
                    await self._receive(side, offer)
                case [Fetch() as fetch, *mores] if all(isinstance(one, More) for one in mores):
                    await self._hand_out(side, fetch, asked=len(requests))
                case _:
                    why = "a connection begins with one Open or Fetch"
        except _Refusal as refusal:
            why = str(refusal)
        except (msgspec.DecodeError, BadRecords) as error:
            why = f"the witness cannot use this message: {error}"
            logger.warning("%s has sent a message that the witness cannot use: %s", side.peer, error)
        except ConnectionError, TimeoutError:
            pass
        except OSError as error:
            why = self._trouble() or f"the witness cannot read its log: {error.strerror}"
        finally:
            self._hang_up(side, why)
            self._sides.discard(side)
        self._changed()

    def _name(self, number: int) -> LogName:
        return LogName(self._log.state.incarnation, self._log.state.branch, number)

    async def _receive(self, side: AcceptedSide, offer: Open) -> None:
        def is_current() -> bool:
            return self._kept() is not None and self._log.state.version >= offer.version

        await until(is_current, timeout=STATE_SECONDS, every=_POLL_SECONDS)
        if not is_current():
            raise _Refusal("the witness has not caught up with the cluster's state")
        name = self._name(offer.log)
        if why := self._why_no_stream(side.peer, name):
            raise _Refusal(why)
        if self._stream is not None:
            self._hang_up(self._stream[0], "a later stream has replaced this one")
        self._stream, self._overflow = (side, name), None
        opened = await self._write(side, partial(self._store.begin, self._log.state, offer))
        if opened is None:
            raise _Refusal(f"the witness's log has transactions that {side.peer} lacks")
        self._is_receiving = True
        side.send(pack(opened))
        self._changed()
        count = 0
        while True:
            count += await self._append(side, name, await side.receive())
            side.send(pack(Synced(count)))

    async def _append(self, side: AcceptedSide, name: LogName, bodies: list[bytes]) -> int:
        records: list[Record] = [unpack(body, Record) for body in bodies]
        if (needed := self._store.size + stored_bytes(records)) > self._limit():
            self._overflow = (name, needed)
        await self._write(side, partial(self._store.append, records))
        return len(records)

    async def _write[T](self, side: AcceptedSide, work: Callable[[], T]) -> T:
        """Change the log for the stream `side`, which must be allowed both before and after.

        If the disk hangs, `_changed` ends the stream, so its caller does not wait for ever."""
        self._require_stream(side)
        self._last_write = done = self._writer.call(work)
        result = await done
        self._require_stream(side)
        return result

    def _require_stream(self, side: AcceptedSide) -> None:
        if self._stream is None or self._stream[0] is not side:
            raise ConnectionError("the stream has ended")
        if why := self._why_no_stream(side.peer, self._stream[1]):
            raise _Refusal(why)

    async def _hand_out(self, side: AcceptedSide, fetch: Fetch, *, asked: int) -> None:
        def why_not() -> str:
            return self._why_no_fetch(side.peer, self._name(fetch.log), self._store.generation)

        await until(lambda: not why_not(), timeout=STATE_SECONDS, every=10 * _POLL_SECONDS)
        generation, kept, name = self._store.generation, self._kept(), self._name(fetch.log)
        if (why := why_not()) or kept is None:
            raise _Refusal(why)
        self._fetches[side] = (name, generation)
        excerpt = Excerpt(self._store.path_of(name), kept.extent, fetch.has)
        while True:
            for _ in range(asked):
                async with asyncio.timeout(READ_SECONDS):
                    records = await self._read(generation, excerpt.next_page)
                if records is None:
                    raise _Refusal("the witness's log seems damaged")
                if side not in self._fetches:
                    return
                side.send(pack(Records(records)))
                if not records:
                    return
            async with asyncio.timeout(MORE_SECONDS):
                asked = len([unpack(body, More) for body in await side.receive()])

    async def _read[T](self, generation: int, work: Callable[[], T]) -> T | None:
        """Return None if `work` meets damage, which the writer then looks into. Raises OSError."""
        try:
            return await in_own_thread(work)
        except (Damage, FileNotFoundError) as error:
            self._store.doubt(generation, error.at if isinstance(error, Damage) else 0)
            self._changed()
            return None

    # --- in the background ----------------------------------------------------------------------------

    async def _tend(self, tasks: asyncio.TaskGroup) -> None:
        while True:
            self._due.clear()
            if self._confirmed():
                with contextlib.suppress(OSError):  # the store keeps it as `failure`
                    await self._tend_once(tasks)
                self._changed()
            is_idle = self._kept() is not None and name_of(self._log.state, self._me) is None and not self._trouble()
            await wait_for(self._due, IDLE_SECONDS if is_idle else TEND_SECONDS)

    async def _tend_once(self, tasks: asyncio.TaskGroup) -> None:
        store, state = self._store, self._log.state
        name = name_of(state, self._me)
        if turns := store.kept is None or store.kept.mark.name != name:
            await self._writer.call(partial(store.follow, state))
        await self._checker.call(partial(self._look, self._clock()))
        if self._growth[0] != name:
            self._growth = (name, room.Growth())
        self._growth[1].note(self._clock(), store.size)
        if store.failure is not None or store.is_in_doubt:
            await self._writer.call(store.mend)
        if not (turns and name):  # the Open of a new log is on its way, and must not wait for these syncs
            await self._checker.call(store.save)
        if store.size and self._scrubbed != store.generation:
            self._scrubbed = store.generation
            tasks.create_task(self._scrub(store.generation))
        if (self._sweeping is None or self._sweeping.done()) and (ended := await self._checker.call(store.leftovers)):
            self._sweeping = tasks.create_task(self._sweep(ended))

    def _look(self, now: float) -> None:
        """This runs in the second thread."""
        if now - self._counted[0] >= COUNT_SECONDS:
            self._counted = (now, room.count_clusters(self._directory))
        try:
            self._room = room.measure(self._directory, own_bytes=self._store.size, clusters=self._counted[1])
        except OSError as error:
            self._store.failure = error
        self._store.look()

    async def _scrub(self, generation: int) -> None:
        """Read the log again and again, so that damage shows while the primary can still fill it."""
        at = 0
        while (kept := self._store.kept) is not None and kept.mark.name and generation == self._store.generation:
            if at >= kept.extent.end:
                at = 0
                await asyncio.sleep(SCRUB_REST_SECONDS)
                continue
            step = partial(verify, self._store.path_of(kept.mark.name), at, kept.extent.end, SCRUB_BYTES)
            with contextlib.suppress(OSError):  # no sign of damage, so the same step is tried again
                at = await self._read(generation, step) or at
            await asyncio.sleep(SCRUB_STEP_SECONDS)

    async def _sweep(self, ended: list[Path]) -> None:
        has_failed = False
        for path in ended:
            try:
                while not await in_own_thread(partial(shrink, path)):  # noqa: ASYNC110 (the pause spares the disk)
                    await asyncio.sleep(SHRINK_STEP_SECONDS)
            except OSError as error:
                logger.warning("cannot delete %s, a log that has ended: %s", path, error)
                has_failed = True
        if has_failed:
            await asyncio.sleep(COUNT_SECONDS)
