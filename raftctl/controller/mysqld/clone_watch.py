"""What a controller knows of a CLONE into its mysqld: how it advances, and whether its data are complete.

CLONE deletes the server's data before it copies. If the copy is interrupted, only another CLONE can repair the server.
After the copy, mysqld restarts and applies the donor's redo log. If this start is interrupted, the CLONE must also be
repeated, although MySQL reports "Completed". So the controller tracks each CLONE in a file."""

from __future__ import annotations

import contextlib
import enum
from pathlib import Path
from typing import Final

from raftctl.controller.mysqld.rebuild_pauses import RebuildPauses
from raftctl.errors import MySQLError
from raftctl.member_files import clone_mark
from raftctl.member_files.clone_mark import CloneMark
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.replication.clone import DROP_DATA, CloneProgress, clone_progress, forget_copied_channel
from raftctl.planner.local.waiting import Job

STALL_SECONDS: Final = 60.0  # limit for no progress in a stage that needs the donor: its host may be down
STALL_SECONDS_LOCAL: Final = 3600.0  # limit in other stages: deleting old data and syncing new data can take long
BLOCKED_SECONDS: Final = 1.0  # how long a CLONE may wait for locks on this server
BRIEF_SECONDS: Final = 15.0  # a refused attempt ends within this time, and a queued one is repeated
RESET_SECONDS: Final = 30.0
_CONNECT: Final = "CONNECT"  # stands for the time before MySQL's first stage
_WITH_DONOR: Final = frozenset({_CONNECT, "FILE COPY", "PAGE COPY", "REDO COPY"})


class ClonedData(enum.Enum):
    """The state of the data after a CLONE."""

    NONE = "none"  # no CLONE is pending
    INCOMPLETE = "incomplete"  # must be cloned again
    UNVERIFIED = "unverified"  # the server reports success, but InnoDB's error log was not checked yet
    COMPLETE = "complete"


class CloneWatch:
    """The state of a CLONE into this mysqld. `running`: MySQL is copying, or is about to.

    `donor` and `why` describe the last CLONE since the controller started. Times are seconds of one monotonic
    clock."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.running = False
        self.donor = ""
        self.why = ""
        self.began = 0.0
        self.pauses = RebuildPauses()
        self.replica_epoch = 0  # see `CloneMark`
        self.failures, self.error = 0, ""  # of the copies that had begun. The error is kept until one is complete
        self._queued_until = float("-inf")
        self._adopted = False  # an earlier process of the controller began the running CLONE
        self._sent = False  # before that, the transactions that only this member has are being saved
        self._progress: CloneProgress | None = None
        self._progress_at = 0.0
        self._mark = clone_mark.load(directory)

    @property
    def is_marked(self) -> bool:
        """Whether a CLONE began and is not known to be complete."""
        return self._load() is not None

    @property
    def is_sent(self) -> bool:
        """Whether the running attempt has come as far as the CLONE statement."""
        return self._sent

    @property
    def is_cleared(self) -> bool:
        """Whether an earlier CLONE was allowed to erase the present data."""
        return (mark := self._load()) is not None and mark.is_cleared

    def _load(self) -> CloneMark | None:
        """Read the marker file of an incomplete CLONE. On error, return the previous result."""
        with contextlib.suppress(OSError):
            self._mark = clone_mark.load(self._directory)
        return self._mark

    def _save(self, mark: CloneMark) -> None:
        clone_mark.save(self._directory, mark)
        self._mark = mark

    def begin(self, *, donor: str, why: str, now: float) -> None:
        """Record that a CLONE is being prepared. mysqld's data are not changed yet.

        If the previous CLONE has not been verified yet, treat it as failed. Raises OSError."""
        self.donor, self.why, self.began = donor, why, now
        self.replica_epoch = 0
        if self.is_cleared:
            self._save(CloneMark(donor))
        self.running, self._sent = True, False
        self.pauses.began(now)
        self._progress, self._progress_at = None, now

    def adopt(self, progress: CloneProgress | None, now: float) -> None:
        """Watch a CLONE that an earlier process of the controller began.

        MySQL continues that CLONE without the controller, and refuses to start a second CLONE."""
        runs = progress is not None and progress.state == "In Progress"
        if self._adopted:
            self.running = self._adopted = runs
        elif runs and not self.running and (mark := self._load()):
            self.running = self._adopted = self._sent = True
            self.replica_epoch = mark.replica_epoch
            if not self.donor:
                self.donor, self.why, self.began = mark.donor, "the controller has restarted meanwhile", now
            self._progress, self._progress_at = None, now

    def outlives_its_session(self) -> bool:
        """If MySQL has begun to copy, watch the CLONE like an adopted one from now on, and return True."""
        self._adopted = self._progress is not None
        return self._adopted

    def failed(self, now: float, *, is_queued: bool = False, writes_wait: bool = False) -> None:
        """Delay the next attempt. `is_queued`: the donor serves another member's CLONE."""
        if self._sent:
            self.pauses.copy_failed(now, is_queued=is_queued)
        else:
            self.pauses.refused(now, is_queued=is_queued, writes_wait=writes_wait)

    def lost(self, error: str, now: float, *, is_queued: bool = False) -> None:
        """Record that the copy must start over, if it had begun. One that `is_queued` only waits for its turn."""
        if is_queued:
            self._queued_until = now + BRIEF_SECONDS
        elif self._sent:
            self.failures, self.error = self.failures + 1, error

    def job(self, now: float) -> Job:
        """Some work shows no progress: saving transactions, dropping and syncing files, and another member's copy.

        Each has a limit of its own, such as that of `is_futile`."""
        progress = self._progress if self.running else None
        done = progress.bytes_done + progress.dropped_tables if progress else 0
        is_saving = self.running and not self._sent and now - self.began > BRIEF_SECONDS
        is_local = self.running and self._stage not in _WITH_DONOR
        return Job(done, is_saving or is_local or now < self._queued_until, self.failures, self.error)

    def sending(self, before: str) -> None:
        """Mark the data as incomplete. Call this just before sending CLONE. Raises OSError.

        `before`: the start time of the previous CLONE. raftctl uses it to ignore the result of that CLONE."""
        self._save(CloneMark(self.donor, before=before, replica_epoch=self.replica_epoch))
        self._sent = True
        self.pauses.copying(self.began)

    def clean_copy(self, conn: Connection, *, has_sources: bool) -> None:
        """Remove the channels that came with the donor's data, or else give the copy up. Raises MySQLError.

        Runs on the observer's thread, until the copy is verified."""
        if (mark := self._mark) is None or not (mark.replica_epoch or has_sources):
            return
        progress = clone_progress(conn)
        if progress is not None and progress.state == "Completed" and progress.began != mark.before:
            try:
                forget_copied_channel(conn, timeout=RESET_SECONDS, every=has_sources)
            except MySQLError:
                with contextlib.suppress(OSError):
                    self._save(CloneMark(mark.donor))
                raise

    def state(self, progress: CloneProgress | None, *, sound: bool | None) -> ClonedData:
        """Return the state of the data that the last CLONE has left on this mysqld.

        `sound` is True if InnoDB has found no damage, False if it has found damage, and None if that is unknown."""
        mark = self._load()
        if mark is None:
            return ClonedData.NONE
        ended = not self.running and progress is not None and progress.state == "Completed"
        if not ended or mark.before in (None, progress.began if progress else "") or mark.starts > 1 or sound is False:
            return ClonedData.INCOMPLETE
        return ClonedData.COMPLETE if sound else ClonedData.UNVERIFIED

    def completed(self) -> None:
        """Delete the file that marks the CLONE as incomplete. Raises OSError."""
        clone_mark.remove(self._directory)
        self._mark, self.error = None, ""
        self.pauses.reset()

    def is_futile(self, primary: str, progress: CloneProgress | None, now: float) -> str:
        """Return why the running CLONE should be ended, "" if it should continue."""
        if not self.running:
            return ""
        if primary not in ("", self.donor):
            return f"{primary} is the primary now"
        if not self._sent:
            self._progress_at = now
        elif progress is not None and progress.state == "In Progress" and progress != self._progress:
            self._progress, self._progress_at = progress, now
        limit = STALL_SECONDS if self._stage in _WITH_DONOR else STALL_SECONDS_LOCAL
        return f"no progress for {limit:g} s in the stage {self._stage}" if self.stalled_seconds(now) >= limit else ""

    @property
    def _stage(self) -> str:
        return self._progress.stage if self._progress else _CONNECT

    def stalled_seconds(self, now: float) -> float:
        """Return how long the running CLONE has made no progress, as far as `is_futile` has seen."""
        return now - self._progress_at if self.running and self._sent else 0.0

    def may_be_blocked(self, now: float) -> bool:
        """Whether the CLONE may be waiting for a lock on this server."""
        return self._stage in (_CONNECT, DROP_DATA) and self.stalled_seconds(now) >= BLOCKED_SECONDS
