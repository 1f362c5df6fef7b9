"""Copy what the cluster has committed from this member's binary log to the repository (rule R19)."""

from __future__ import annotations

import contextlib
import hashlib
import itertools
import logging
import secrets
import time
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import IO, Final

from msgspec.structs import replace

from raftctl.backoff import Backoff
from raftctl.backup.job_clock import cluster_time
from raftctl.backup.link import Link
from raftctl.backup.programs import require_room
from raftctl.backup.saving import server_settings
from raftctl.backup.site import Site
from raftctl.backup.storage.catalog import Catalog, ForeignRepository
from raftctl.backup.storage.commit_times import NOTICE_SECONDS
from raftctl.backup.storage.expiry import clearance, is_overdue
from raftctl.backup.storage.restic import RepositoryError
from raftctl.backup.storage.sealed_file import empty, feeding, sealed_file
from raftctl.backup.storage.stored import BackupHistory, Segment, Unrepeatable
from raftctl.backup.storage.verdicts import verdicts
from raftctl.cluster.gtid import GTIDSet
from raftctl.errors import RaftctlError, RefusedError
from raftctl.mysql import copies
from raftctl.mysql.binlog.events import MalformedEvent
from raftctl.mysql.binlog.search import Position
from raftctl.mysql.binlog.segments import Copied, copy_from_server
from raftctl.mysql.connection import variables
from raftctl.mysql.erasing import OnlyCopy
from raftctl.reports.backups import Duty, Order
from raftctl.waiting import Deadline

logger = logging.getLogger(__name__)

SEGMENT_BYTES: Final = 64 << 20  # a segment grows up to this size, since restic hashes all of it each time
SEGMENT_SECONDS: Final = 6 * 3600.0
ROUND_BYTES: Final = 256 << 20
RELOAD_ROUNDS: Final = 10  # somebody may have deleted snapshots
SUPERSEDED_MAX: Final = 60
UNREPEATABLE_MAX: Final = 8  # of one hazard in a segment, since each is a tag
APPEND_ONLY_SECONDS: Final = 86400.0  # until it tries again to delete, after the repository has refused that
GIVE_UP_SECONDS: Final = 300.0  # for a member that has the missing binary logs to archive them
_KEPT_SECONDS: Final = 2.0  # until the reports have caught up with a commit
_IDLE_SECONDS: Final = 3.0
_POLL_SECONDS: Final = 0.25


class LacksLogs(RefusedError):
    def __init__(self, gtids: GTIDSet) -> None:
        super().__init__(
            f"its binary log lacks {gtids.count()} transactions that are not archived", reason="lacks-logs"
        )
        self.gtids = gtids


def joined(known: Iterable[Unrepeatable], new: Iterable[Unrepeatable]) -> tuple[Unrepeatable, ...]:
    """Append `new`. Once a hazard has too many entries, its last one grows instead."""
    found = list(known)
    for one in new:
        same = [at for at, other in enumerate(found) if other.hazard is one.hazard]
        if len(same) < UNREPEATABLE_MAX:
            found.append(one)
        else:
            found[same[-1]] = replace(found[same[-1]], last=one.last)
    return tuple(found)


class Archiver:
    """Remembers only what saves time. After an error, `close` it: the next one begins with what the repository has."""

    def __init__(self, site: Site) -> None:
        self._site, self._repository = site, site.repository
        self.catalog: Catalog = self._repository.catalog()
        self.history: BackupHistory | None = None
        self._segment: Segment | None = None
        self._file: IO[bytes] = sealed_file(site.scratch)
        self._opened_at = 0.0  # how far the archive had come before `_segment`
        self._closes = Deadline(0.0)
        self._may_forget = Deadline(0.0)
        self._position: tuple[object, Position | None] = None, None  # valid for one mysqld process

    def close(self) -> None:
        with contextlib.suppress(OSError):
            self._file.close()

    def reload(self) -> None:
        self.catalog = self._repository.catalog()
        superseded = self.catalog.superseded(self.history.history) if self.history else []
        if len(superseded) >= SUPERSEDED_MAX and self._may_forget.has_passed:
            try:
                self._repository.forget(superseded, clearance(self.catalog, superseded), patience_seconds=0.0)
            except OnlyCopy:  # a later snapshot lacks what they have, and the archive must go on
                self._may_forget.restart(APPEND_ONLY_SECONDS)
            except RepositoryError as error:  # if it lasts, expiry becomes overdue
                self._may_forget.restart(APPEND_ONLY_SECONDS if error.reason == "append-only" else 0.0)

    def archive(self, order: Order, *, at: float | None, skips: bool = False) -> bool:
        """Store the next part of `order.kept`. Return whether that was all that this member has of it.

        `at`: a time before which nothing else was committed. `skips`: leave a gap for all that is purged here, instead
        of raising LacksLogs. Raises RaftctlError and OSError."""
        history = self.history = self._history_for(order, at or cluster_time(order.booted))
        archived = self.catalog.archived(history.history)
        settings = server_settings.record(self._site, self.catalog).name
        with self._site.connect() as conn:
            executed, lacks = variables.gtid_executed(conn), (variables.gtid_purged(conn) & order.kept) - archived
            is_encrypted = copies.encrypts_binlog(conn)
        while True:
            if not (skips or lacks <= order.lost):
                raise LacksLogs(lacks)
            segment = self._segment_after(history, archived | lacks, settings)
            wanted = (order.kept & executed) - archived - lacks
            copied = self._copy((archived | lacks) & executed, wanted) if wanted else Copied()
            if copied.is_full or copied.gtids == wanted:
                break
            lacks |= wanted - copied.gtids  # MySQL does not know of this hole in its log
        is_complete = at is not None and not copied.is_full and order.kept <= executed
        now = cluster_time(order.booted)
        errors = tuple(error for error in order.clock_errors if error.until >= self._opened_at - NOTICE_SECONDS)
        offsets = [0.0, *(error.ahead_seconds for error in errors if error.until >= segment.to - NOTICE_SECONDS)]
        earliest, latest = (copied.time - max(offsets), copied.time - min(offsets)) if copied.gtids else (0.0, 0.0)
        unrepeatable = [
            Unrepeatable(hazard, GTIDSet([first]), GTIDSet([last]), segment.to if any(offsets) else min(stamp, now))
            for hazard, (first, last, stamp) in copied.hazards.items()
        ]
        segment = replace(
            segment,
            snapshot="",
            serial=segment.serial + 1,
            epoch=order.epoch,
            gtids=segment.gtids | copied.gtids,
            to=round(at if at and is_complete else max(min(earliest, now), segment.to), 6),
            last=max(min(latest, now + _KEPT_SECONDS), segment.last),
            clock_errors=errors,
            bytes=self._file.tell(),
            statements=segment.statements + copied.statements,
            rebuilt=order.rebuilt or segment.rebuilt,
            is_encrypted=is_encrypted or segment.is_encrypted,
            unrepeatable=joined(segment.unrepeatable, unrepeatable),
        )
        self._store(segment)
        return not copied.is_full

    def _history_for(self, order: Order, now: float) -> BackupHistory:
        if not self.catalog.history_for(order, now).snapshot and self.history is not None:
            self.reload()
        history = self.catalog.history_for(order, round(now, 6))
        if not history.snapshot:
            logger.info("the archive begins the history %s", history.history)
            self.catalog.add(history := self._repository.put(history))
        return history

    def _segment_after(self, history: BackupHistory, archived: GTIDSet, settings: str) -> Segment:
        """Return the open segment if it ends with `archived` and has these settings, or else a new one."""
        segment, before = self._segment, archived - history.gtids
        if segment is None or (segment.history, segment.before | segment.gtids) != (history.history, before):
            self._position = None, None
        elif segment.bytes < SEGMENT_BYTES and not self._closes.has_passed and segment.settings == settings:
            return segment
        empty(self._file)
        self._closes.restart(SEGMENT_SECONDS)
        name, to = secrets.token_hex(8), self.catalog.complete_to(history.history)
        self._opened_at = to
        return Segment(
            history=history.history,
            name=name,
            member=self._site.member.node,
            position=archived.count(),
            before=before,
            to=to,
            settings=settings,
            keep=self._site.settings.keep_seconds,
        )

    def _copy(self, known: GTIDSet, wanted: GTIDSet) -> Copied:
        has_room = partial(require_room, self._site.scratch)
        has_room()
        with self._site.connect() as conn:
            process = conn.server_pid(), variables.read(conn, "server_uuid"), (purged := variables.gtid_purged(conn))
            start = self._position[1] if self._position[0] == process else None
            try:
                copied = copy_from_server(
                    conn,
                    self._file,
                    known=known | (purged - wanted),
                    wanted=wanted,
                    start=start,
                    limit_bytes=ROUND_BYTES,
                    tick=has_room,
                )
            except MalformedEvent as error:
                raise RaftctlError("its binary log is damaged", causes=[error], hint="check its disk") from None
        self._position = process, copied.position
        return copied

    def _store(self, segment: Segment) -> None:
        """Also without new transactions: that proves the repository, and moves the end of what can be restored."""
        self._file.seek(0)
        digest = hashlib.sha256()
        while data := self._file.read(1 << 20):
            digest.update(data)
        segment = replace(segment, sha256=digest.hexdigest())
        with feeding(self._file) as pump:
            self._segment = self._repository.put(segment, pump.end if segment.bytes else None, pump.check)
        self.catalog.add(self._segment)


def archive_continuously(site: Site, link: Link, is_outdated: Callable[[], bool]) -> None:
    """Return when this member no longer has that duty. Errors go to the controller."""
    interval = site.settings.archive_interval_seconds
    pauses, patience = Backoff(1.0, min(interval, 30.0)), Deadline(GIVE_UP_SECONDS)
    while True:
        try:
            with contextlib.closing(Archiver(site)) as archiver:
                for _ in _rounds(archiver, site, link, lambda: bool(link.status.lacks) and patience.has_passed):
                    pauses.reset()
                    if is_outdated():
                        break
            return
        except (RaftctlError, OSError) as error:
            if not link.status.error:
                logger.warning("cannot archive: %s", error)
            lacks = error.gtids if isinstance(error, LacksLogs) else GTIDSet()
            if not link.status.lacks or link.status.lacks - lacks:  # another member makes progress
                patience.restart(GIVE_UP_SECONDS)
            link.failed(error, lacks=lacks, is_foreign=isinstance(error, ForeignRepository))
        if _on_duty(link, Deadline(min(pauses.failed(), 5.0 if lacks else interval))) is None or is_outdated():
            return


def _rounds(archiver: Archiver, site: Site, link: Link, skips: Callable[[], bool]) -> Iterator[None]:
    """Yield after each round. Rounds begin early enough that a commit is in the repository within the interval."""
    due, last, interval = Deadline(0.0), None, site.settings.archive_interval_seconds
    judged, overdue = None, False
    for number in itertools.count():
        if (order := _on_duty(link, due, last)) is None:
            return
        began = time.monotonic()
        if last and (number % RELOAD_ROUNDS == 0 or (order.changes, order.epoch) != (last.changes, last.epoch)):
            archiver.reload()
        last = order
        order, at = _sample(site, link)
        if order is None:
            continue
        is_all = archiver.archive(order, at=at, skips=skips())
        assert archiver.history is not None
        for verdict in list(verdicts(archiver.catalog, archiver.history.history, order, link.now())):
            archiver.catalog.add(site.repository.put(verdict))
        summary = archiver.catalog.summary(archiver.history.history, site.settings.verify_schedule, now=link.now())
        if archiver.catalog is not judged:  # it was loaded anew
            judged = archiver.catalog
            overdue = is_overdue(archiver.catalog, archiver.history.history, site.settings, link.now())
        link.summary = replace(summary, is_expiry_overdue=overdue)
        link.tell(error="", lacks=GTIDSet(), is_foreign=False)
        yield
        took = time.monotonic() - began
        due.restart(max(0.9 * interval - 2 * took, 0.2 * interval) if is_all else 0.0)


def _on_duty(link: Link, due: Deadline, last: Order | None = None) -> Order | None:
    """Wait until `due`, or until the base backups have changed since `last`. None if the duty ends."""
    idle = Deadline(_IDLE_SECONDS)
    while not idle.has_passed:
        if (order := link.ask()) and Duty.ARCHIVE in order.duties:
            if due.has_passed or (last and (order.changes, order.wrong) != (last.changes, last.wrong)):
                return order
            idle.restart(_IDLE_SECONDS)
        time.sleep(min(max(due.left, _POLL_SECONDS), 1.0))
    return None


def _sample(site: Site, link: Link) -> tuple[Order | None, float | None]:
    """Return an order, and a time before which only its transactions were committed. The reports are a little late."""
    at = link.now()
    with site.connect() as conn:
        executed = variables.gtid_executed(conn)
    for _ in Deadline(_KEPT_SECONDS).tries():
        order = link.ask()
        if order is None or order.executed is None or Duty.ARCHIVE not in order.duties:
            return None, None
        if not order.is_primary:
            return order, at - _KEPT_SECONDS if order.kept == order.executed else None
        if executed <= order.kept:
            return order, at
    return order, None
