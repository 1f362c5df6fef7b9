"""Keep what only this member may have before it is erased, and delete such copies in time (rule R15)."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import os
import shlex
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftctl import presence
from raftctl.advice import Verbatim
from raftctl.cluster.events import Event
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.rules.maintenance import utc
from raftctl.controller import kept_files
from raftctl.controller.kept_files import COVERED, REQUEST, KeptCopy, Request
from raftctl.controller.mysqld_unit import pre_start_protocol
from raftctl.controller.watchers.base import Watcher
from raftctl.controller.watchers.data.errant import ErrantWatch
from raftctl.mysql import erasing
from raftctl.mysql.connection.client import Connection, connect
from raftctl.mysql.connection.sessions import WATCHER
from raftctl.mysql.observe.files import ServerFiles, innodb_paths
from raftctl.mysql.replication import relay_log
from raftctl.reports.facts import Kept, MemberReport, MySQLState

KEEP_SECONDS: Final = 7 * 24 * 3600  # for a copy that is only a precaution
CHECK_SECONDS: Final = 2.0
EMPTY_CHECK_SECONDS: Final = 30.0
_CALL_SECONDS: Final = 10.0


class Room(NamedTuple):
    """`is_freed`: a copy was deleted. Else `removal` says how a person removes those in the way, "" if none is."""

    is_freed: bool
    removal: str = ""


class KeptDataWatch(Watcher):
    """`kept` lists what is on this host now. The methods without `async` block, except `decided`."""

    what = "looking after kept data"
    pause_seconds = EMPTY_CHECK_SECONDS
    checks_at_start = True
    expected = (OSError,)

    def set_up(self) -> None:
        self._directory = self._context.directory
        self._session = 0
        self._read_clock()
        self._is_uncovered = False  # the file COVERED is known to be gone
        self._errant = GTIDSet()  # those that `decided` has weighed
        self.kept: tuple[Kept, ...] = ()
        self.note = ""  # what the pre-start check does now
        self.copied_bytes = 0  # by that check, as far as `note` tells
        self.backlog = GTIDSet()  # the sources' transactions that the kept relay logs have
        with contextlib.suppress(OSError):
            self._uncover()  # nobody has watched mysqld while no controller ran

    def _read_clock(self) -> None:
        """Only the event loop may ask for the cluster's time. The threads count on from here."""
        wall = self._context.log.wall
        self._booted, self._knows_time = wall.now() - self._context.clock(), wall.is_settled()

    def _now(self) -> float:
        return self._booted + self._context.clock()

    # --- before a CLONE --------------------------------------------------------------------------------

    def decided(self) -> None:
        """Notice when somebody could write to mysqld: a write with `sql_log_bin = 0` leaves no other trace."""
        seen, session = self._mysqld.last_probe.observation, self._mysqld.last_probe.session
        if not self._knows_time:
            self._read_clock()
        if seen is None:
            return
        if session != self._session:
            self._session, self._is_uncovered, self.note = session, False, ""
            self.poke()
        errant = self._mysqld.watcher(ErrantWatch).known & seen.gtid_executed  # a person may mend them before a rebuild
        is_writable = not (seen.super_read_only or seen.offline_mode)
        with contextlib.suppress(OSError):
            is_opened = is_writable and seen.channel is not None and self._is_replica()
            has_written = bool(errant) and errant != self._errant and self.covered(errant) is None
            if is_opened or has_written:
                (self._directory / kept_files.WRITTEN).touch(mode=0o600)
            if has_written or (is_writable and not self._is_uncovered):
                self._uncover()
            self._errant = errant

    def _is_replica(self) -> bool:
        return self._mysqld.confirmed and self._context.log.state.primary not in ("", self._context.me)

    def _uncover(self) -> None:
        (self._directory / COVERED.name).unlink(missing_ok=True)
        self._is_uncovered = True

    def covered(self, errant: GTIDSet) -> GTIDSet | None:
        """Return the transactions in the last copy. None if there is none, or somebody could write since.

        An `errant` transaction from after that copy proves a write. A CLONE covers nothing: a DBA can open a replica,
        write and close it between two probes."""
        covered = COVERED.load(self._directory)
        if covered is None or not errant <= GTIDSet.parse(covered.executed or covered.gtids):
            return None
        return GTIDSet.parse(covered.gtids)

    def was_written(self) -> bool:
        """Whether somebody is known to have written to this replica, or to have opened it, since its last CLONE."""
        return presence.exists(self._directory / kept_files.WRITTEN)

    def cloned(self) -> None:
        """Record that the data are a fresh copy of another member's."""
        with contextlib.suppress(OSError):
            self._uncover()
            (self._directory / kept_files.WRITTEN).unlink(missing_ok=True)

    def request(
        self, gtids: GTIDSet, why: str, *, is_precaution: bool, is_missed: bool, is_needed: bool = False
    ) -> None:
        """Ask the pre-start check to copy the data directory at mysqld's next start. Raises OSError, MySQLError."""
        if earlier := REQUEST.load(self._directory):
            self.withdraw()
            raise OSError(earlier.error or "mysqld has started without raftctl's pre-start check")
        inside, outside, size, place = self._lay_out(with_logs=not is_precaution)
        until = int(self._now()) + KEEP_SECONDS if is_precaution else 0
        copy = KeptCopy(str(place / _name("data", self._now())), size, why, until, is_missed, is_needed)
        secured = "" if is_precaution else str(gtids)  # a precaution may be deleted at any time
        REQUEST.save(self._directory, Request(copy, inside, tuple(map(str, outside)), secured, executed=str(gtids)))
        self.note = _copies(copy)

    def require_room(self, report: MemberReport) -> None:
        """Raise OSError if a rebuild would wait for room to keep this member's data. Raises MySQLError too."""
        seen, is_written = report.observation, report.errant or report.differs or self.was_written()
        if seen is not None and is_written and self.covered(report.errant) is None:
            self._lay_out(with_logs=bool(report.errant & seen.gtid_purged or report.fitness.surplus))

    def _lay_out(self, *, with_logs: bool) -> tuple[tuple[str, ...], list[Path], int, Path]:
        """Return what `_paths` does, the size of a copy, and a directory that has room for it."""
        files = pre_start_protocol.remembered(self._directory)
        if files is None:
            raise FileNotFoundError(f"the location of mysqld's files is not recorded in {self._directory}")
        inside, outside = self._paths(files, with_logs=with_logs)
        size = kept_files.size_of([*(Path(files.datadir, name) for name in inside), *outside])
        place = kept_files.choose_place(self._directory, Path(files.datadir), size)
        if place is None:
            raise OSError(f"neither {self._directory} nor {files.datadir} has room for {size >> 20} MiB and a reserve")
        return inside, outside, size, place

    def withdraw(self) -> None:
        self.note = ""
        (self._directory / REQUEST.name).unlink(missing_ok=True)

    def _paths(self, files: ServerFiles, *, with_logs: bool) -> tuple[tuple[str, ...], list[Path]]:
        """Return the names in the data directory, and the paths outside it, that a copy needs."""
        endpoint = dataclasses.replace(self._context.endpoint, program=WATCHER)
        with connect(endpoint, timeout=_CALL_SECONDS) as conn:
            innodb, relay_logs = innodb_paths(conn), relay_log.locate(conn).files()
        index = Path(files.binlog_index)
        logs = [*relay_logs, *(p for p in index.parent.iterdir() if p.stem == index.stem and p.suffix[1:].isdigit())]
        datadir = Path(files.datadir)
        # mysqld does not start with an index whose binary logs are missing.
        left_out = set() if with_logs else {log.name for log in (*logs, index) if log.parent == datadir}
        wanted = {Path(os.path.normpath(path)) for path in (*innodb, *(logs if with_logs else ()))}
        inside = tuple(name for name in kept_files.names_in(files) if name not in left_out)
        return inside, sorted(path for path in wanted if not path.is_relative_to(datadir))

    def clone_needs_room(self, writes_wait: bool) -> Room:
        """Delete one copy that is only a precaution: that may be enough. Raises OSError.

        COVERED stays, because a new copy would take the same room again."""
        left = []
        for copy in sorted(self._beside_data(), key=lambda copy: copy.is_needed):
            try:
                clearance = erasing.clear_copy(until=copy.until, now=0, is_spare=writes_wait or not copy.is_needed)
            except erasing.OnlyCopy:
                left.append(_removal(Path(copy.path)))
            else:
                self._remove(copy, clearance, "the rebuild needs the room")
                return Room(is_freed=True)
        return Room(is_freed=False, removal="; ".join(left))

    def _beside_data(self) -> list[KeptCopy]:
        """Return the copies on the data directory's disk, oldest first. If that is unknown, any may be."""
        copies = [copy for copy in kept_files.recorded(self._directory) if presence.exists(Path(copy.path))]
        if (files := pre_start_protocol.remembered(self._directory)) is None:
            return copies
        device = Path(files.datadir).stat().st_dev
        return [copy for copy in copies if Path(copy.path).stat().st_dev == device]

    # --- before the relay log is discarded -------------------------------------------------------------

    def keep_relay_log(self, conn: Connection, why: str, *, is_missed: bool) -> None:
        """Raises OSError, MySQLError."""
        logs = relay_log.locate(conn)
        self._keep_logs(logs.files(), logs.owner, KeptCopy(self._place("relay-log"), 0, why, is_missed=is_missed))

    def keep_backlog(
        self, logs: relay_log.RelayLogs, channel: str, backlog: GTIDSet, why: str, *, is_precaution: bool
    ) -> None:
        """Copy the relay log of a source's `channel`. Raises OSError.

        Even a precaution is needed: the source that answers now may be gone when the disk gets full."""
        until = int(self._now()) + KEEP_SECONDS if is_precaution else 0
        place = self._place(f"{channel}-relay-log")
        copy = KeptCopy(place, 0, why, until, is_missed=not is_precaution, is_needed=True, backlog=str(backlog))
        self._keep_logs(logs.listed_files(), logs.owner, copy)

    def _place(self, what: str) -> str:
        return str(self._directory / kept_files.DIRECTORY / _name(what, self._now()))

    def _keep_logs(self, files: Sequence[Path], owner: int | None, copy: KeptCopy) -> None:
        size = kept_files.size_of(files)
        if kept_files.spare_bytes(self._directory, size) < size:
            raise OSError(f"{self._directory} has no room for {size >> 20} MiB of relay log and a reserve")
        kept_files.copy_logs(files, Path(copy.path), owner=owner)
        kept_files.record(self._directory, replace(copy, bytes=size))

    # --- afterwards ------------------------------------------------------------------------------------

    async def check(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._read_clock()
        self.kept = await asyncio.to_thread(self._review)
        self.backlog = await asyncio.to_thread(kept_files.backlog_in, self._directory)
        if self.note and self._mysqld.last_probe.state is MySQLState.DOWN:
            note = await asyncio.to_thread(self._progress)
            self.note = note if self._mysqld.last_probe.observation is None else ""
        self.pause_seconds = CHECK_SECONDS if self.kept or self.note else EMPTY_CHECK_SECONDS

    def _progress(self) -> str:
        """Say how far the pre-start check is with the requested copy, "" if there is none."""
        request = REQUEST.load(self._directory)
        if request is None or request.error:
            return ""
        self.copied_bytes = kept_files.size_of([Path(request.copy.path)])
        return f"{_copies(request.copy)}: {self.copied_bytes >> 20} MiB are done"

    def _review(self) -> tuple[Kept, ...]:
        kept, copies = [], kept_files.recorded(self._directory)
        for at, copy in enumerate(copies):
            path = Path(copy.path)
            if not presence.exists(path):
                kept_files.record_of(self._directory, copy).unlink(missing_ok=True)
            elif not self._is_removed(copy, copies[at + 1 :]):
                until = utc(1000 * copy.until) if copy.until else None
                kept.append(Kept(copy.path, copy.bytes, copy.why, _removal(path), until, copy.is_missed))
        saved = self._directory / pre_start_protocol.SAVED
        if size := kept_files.size_of([saved]):
            kept.append(Kept(str(saved), size, "transactions that raftctl has removed", _removal(saved)))
        return tuple(kept)

    def _is_removed(self, copy: KeptCopy, later: Sequence[KeptCopy]) -> bool:
        """Delete the copy if the gate allows that."""
        with contextlib.suppress(erasing.OnlyCopy):
            if copy.backlog:
                lasting = kept_files.backlog_of(one for one in later if not one.until or 0 < copy.until <= one.until)
                clearance = erasing.clear(GTIDSet.parse(copy.backlog), elsewhere=self._applied() | lasting)
                self._remove(copy, clearance, "its transactions are applied, or in a later copy")
                return True
        now = self._now() if self._knows_time else 0
        is_spare = not copy.is_needed and kept_files.is_crowded(Path(copy.path), copy.bytes)
        with contextlib.suppress(erasing.OnlyCopy):
            clearance = erasing.clear_copy(until=copy.until, now=now, is_spare=is_spare)
            self._remove(copy, clearance, "its time is over" if now >= copy.until else "the disk is getting full")
            return True
        return False

    def _applied(self) -> GTIDSet:
        """A copy of a source records its GTIDs, but brings only some databases."""
        seen = self._mysqld.last_probe.observation
        if seen is None or not self._mysqld.confirmed:
            return GTIDSet()
        return seen.gtid_executed - self._context.log.state.copied_gtids

    def _remove(self, copy: KeptCopy, clearance: erasing.Clearance, why: str) -> None:
        erasing.delete_copy(Path(copy.path), clearance)
        kept_files.record_of(self._directory, copy).unlink(missing_ok=True)
        self._loop.call_soon_threadsafe(self._context.history.add, Event.KEPT_DATA_REMOVED, f"{copy.path}: {why}")


def _copies(copy: KeptCopy) -> str:
    return f"copies its data directory ({copy.bytes >> 20} MiB) to {copy.path} before the rebuild"


def _name(what: str, now: float) -> str:
    return f"{time.strftime('%Y%m%d-%H%M%S', time.gmtime(now))}.{int(now % 1 * 1000):03d}-{what}"


def _removal(path: Path) -> str:
    return Verbatim(f"rm -r {shlex.quote(str(path))}")
