"""Decide whether a CLONE into this mysqld is complete, must be repeated, or hangs.

CLONE deletes the server's data before it copies. If the copy is interrupted, only another CLONE can
repair the server.

After the copy, mysqld restarts and applies the donor's redo log. If this start is interrupted, the CLONE
must also be repeated, although MySQL reports "Completed". So the controller tracks each CLONE in a file."""

from __future__ import annotations

import contextlib
import enum
from pathlib import Path
from typing import Final

import msgspec

from raftctl.member_files import clone_mark
from raftctl.member_files.clone_mark import Mark
from raftctl.mysql.replication.clone import DROP_DATA, CloneProgress

STALL_SECONDS: Final = 60.0  # limit for no progress in a stage that needs the donor: its host may be down
STALL_SECONDS_LOCAL: Final = 3600.0  # limit in other stages: deleting old data and syncing new data can take long
BLOCKED_SECONDS: Final = 1.0  # how long a CLONE may wait for locks on this server
RETRY_SECONDS: Final = 5.0  # doubles after each failed attempt
RETRY_SECONDS_MAX: Final = 300.0
_CONNECT: Final = "CONNECT"  # stands for the time before MySQL's first stage
_WITH_DONOR: Final = frozenset({_CONNECT, "FILE COPY", "PAGE COPY", "REDO COPY"})


class Copy(enum.Enum):
    """The state of the data after a CLONE."""

    NONE = "none"  # no CLONE is pending
    INCOMPLETE = "incomplete"  # must be cloned again
    UNVERIFIED = "unverified"  # the server reports success, but InnoDB's error log was not checked yet
    COMPLETE = "complete"


class CloneWatch:
    """The state of a CLONE into this mysqld. `running`: MySQL is copying, or is about to.

    `donor` and `why` describe the last CLONE since the controller started. `not_before` is the earliest time for
    another attempt. Times are seconds of one monotonic clock."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.running = False
        self.donor = ""
        self.why = ""
        self.began = 0.0
        self.not_before = 0.0
        self._attempts = 0
        self._adopted = False  # an earlier process of the controller began the running CLONE
        self._sent = False  # before that, the transactions that only this member has are being saved
        self._progress: CloneProgress | None = None
        self._progress_at = 0.0
        self._mark = clone_mark.load(directory)

    @property
    def is_marked(self) -> bool:
        """Whether a CLONE began and is not known to be complete."""
        return self._load() is not None

    def _load(self) -> Mark | None:
        """Read the marker file of an incomplete CLONE. On error, return the previous result."""
        with contextlib.suppress(OSError):
            self._mark = clone_mark.load(self._directory)
        return self._mark

    def _save(self, mark: Mark) -> None:
        clone_mark.save(self._directory, mark)
        self._mark = mark

    def begin(self, *, donor: str, why: str, now: float) -> None:
        """Record that a CLONE is being prepared. mysqld's data are not changed yet.

        If the previous CLONE has not been verified yet, treat it as failed. Raises OSError."""
        self.donor, self.why, self.began = donor, why, now
        if self.is_marked:
            self._save(Mark(donor))
        self.running, self._sent = True, False
        self._attempts += 1
        self.failed(now)
        self._progress, self._progress_at = None, now

    def adopt(self, progress: CloneProgress | None, now: float) -> None:
        """Watch a CLONE that an earlier process of the controller began.

        MySQL continues that CLONE without the controller, and refuses to start a second CLONE."""
        runs = progress is not None and progress.state == "In Progress"
        if self._adopted:
            self.running = self._adopted = runs
        elif runs and not self.running and (mark := self._load()):
            self.running = self._adopted = self._sent = True
            if not self.donor:
                self.donor, self.why, self.began = mark.donor, "the controller has restarted meanwhile", now
            self._progress, self._progress_at = None, now

    def failed(self, now: float) -> None:
        """Delay the next attempt, longer each time."""
        self.not_before = now + min(RETRY_SECONDS * 2 ** min(self._attempts - 1, 16), RETRY_SECONDS_MAX)

    def postponed(self) -> None:
        """Record that this attempt has only prepared the next one, which need not wait."""
        self.not_before = 0.0 if self._attempts == 1 else self.not_before

    def sending(self, before: str) -> None:
        """Mark the data as incomplete. Call this just before sending CLONE. Raises OSError.

        `before`: the start time of the previous CLONE. raftctl uses it to ignore the result of that CLONE."""
        mark = self._load() or Mark(self.donor)
        self._save(msgspec.structs.replace(mark, before=before, starts=0))
        self._sent = True

    def state(self, progress: CloneProgress | None, *, sound: bool | None) -> Copy:
        """Return the state of the data that the last CLONE has left on this mysqld.

        `sound` is True if InnoDB has found no damage, False if it has found damage, and None if that is unknown."""
        mark = self._load()
        if mark is None:
            return Copy.NONE
        ended = not self.running and progress is not None and progress.state == "Completed"
        if not ended or mark.before in (None, progress.began if progress else "") or mark.starts > 1 or sound is False:
            return Copy.INCOMPLETE
        return Copy.COMPLETE if sound else Copy.UNVERIFIED

    def completed(self) -> None:
        """Delete the file that marks the CLONE as incomplete. Raises OSError."""
        clone_mark.remove(self._directory)
        self._attempts, self.not_before = 0, 0.0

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
