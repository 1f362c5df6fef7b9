"""What backup jobs, their controller and the other members tell each other. Points in time are Unix seconds."""

from __future__ import annotations

import enum
from typing import Final

import msgspec

from raftctl.cluster.comparisons import WrongData
from raftctl.cluster.gtid import GTIDSet
from raftctl.reports.clocks import ClockError


class Lineage(msgspec.Struct, frozen=True, kw_only=True):
    """While this stays the same, a committed GTID names one transaction. After a loss, MySQL uses numbers again.

    `founded`: when the Raft log began. `loss_epoch`: the last failover that was allowed to lose writes. Both are 0 if
    the cluster's state does not know them."""

    cluster_id: str
    founded: int = 0
    branch: str = ""
    loss_epoch: int = 0

    def is_same_cluster(self, stored: Lineage) -> bool:
        return self.cluster_id == stored.cluster_id and self.founded in (0, stored.founded)

    def continues(self, stored: Lineage) -> bool:
        return self.is_same_cluster(stored) and self.branch == stored.branch and self.loss_epoch <= stored.loss_epoch


class Schedule(msgspec.Struct, frozen=True):
    """Something is due every `period_seconds`, counted from `offset_seconds` after 1970 began in UTC."""

    period_seconds: float = 86400.0
    offset_seconds: float = 7200.0

    def next_after(self, time: float) -> float:
        return time - (time - self.offset_seconds) % self.period_seconds + self.period_seconds


WEEKLY: Final = Schedule(7 * 86400.0, 3 * 86400.0 + 7200.0)  # Sunday at 02:00, together with a daily base backup


class VerificationResult(enum.StrEnum):
    """How a verification has ended. The repository stores these values."""

    PASSED = "passed"
    SKIPPED = "skipped"  # it could not run, so it says nothing about the backups
    DIFFERENT = "different"  # the restored rows are not those of the next base backup
    FAILED = "failed"  # all could be read, but the replay has stopped, or mysqld does not start
    DAMAGED = "damaged"  # the repository cannot deliver what it has stored
    IRREPARABLE = "irreparable"  # not even a new base backup can be read back

    @property
    def is_failure(self) -> bool:
        return self not in (VerificationResult.PASSED, VerificationResult.SKIPPED)

    @property
    def is_damage(self) -> bool:
        return self in (VerificationResult.DAMAGED, VerificationResult.IRREPARABLE)


class Hazard(enum.StrEnum):
    """Why a replay cannot repeat a transaction, or may give other rows. The repository stores these values."""

    IMPORT = "import"
    INCIDENT = "incident"
    TABLESPACE_FILE = "tablespace-file"
    ENGINE = "engine"
    NUMBERING = "numbering"
    EXPRESSION = "expression"
    STATEMENT = "statement"

    @property
    def stops_replay(self) -> bool:
        """Whether the log lacks the rows, so that no option of a restore helps."""
        return self in (Hazard.IMPORT, Hazard.INCIDENT)

    @property
    def text(self) -> str:
        return _HAZARDS[self]


_HAZARDS: Final = {
    Hazard.IMPORT: "an IMPORT TABLESPACE, whose rows are not in the binary log",
    Hazard.INCIDENT: "an incident, which stands for changes that MySQL could not log",
    Hazard.TABLESPACE_FILE: "a CREATE TABLESPACE in a directory that a restored copy does not have",
    Hazard.ENGINE: "DDL for a storage engine that a restored copy may not have",
    Hazard.NUMBERING: "an ALTER TABLE with AUTO_INCREMENT, which a replay may number in another order",
    Hazard.EXPRESSION: "an ALTER TABLE that fills a column from an expression, which may give other values in a replay",
    Hazard.STATEMENT: "a change of rows that is logged as a statement, which may give other rows in a replay",
}


class Question(msgspec.Struct, frozen=True):
    """What the last verification wants to know: has `member` the primary's rows in these `tables`, or else in all?

    A comparison of all tables answers that if it has begun after `since`."""

    serial: int
    member: str
    since: float
    tables: tuple[str, ...] = ()


class Verified(msgspec.Struct, frozen=True, kw_only=True):
    """What the verifications have shown so far. `serial` is the number of the last one.

    `passed_at`, `seconds`: when a restore last worked, and gave the rows of the cluster; and how long it took.
    `outcome`, `why`: of the last one. Only one that compares rows can turn it back to PASSED.
    `is_unfinished`: a later one has begun. `due_at`: when a base backup is to start for the next; None for never."""

    serial: int = 0
    passed_at: float | None = None
    seconds: float | None = None
    outcome: VerificationResult = VerificationResult.PASSED
    why: str = ""
    is_unfinished: bool = False
    due_at: float | None = None
    question: Question | None = None

    def is_due(self, now: float) -> bool:
        return self.due_at is not None and now >= self.due_at

    @property
    def is_owed(self) -> bool:
        """Whether every base backup is followed by a verification, whatever the schedule says."""
        return self.outcome is not VerificationResult.PASSED or self.is_unfinished


class BaseOrigin(msgspec.Struct, frozen=True, kw_only=True):
    """Where a base backup was made, which decides who can restore it. See `backup/storage/stored.py: Base`."""

    mysql: str
    primary_mysql: str = ""
    key_holder: str = ""
    server_uuid: str = ""
    lacks_rows: bool = False  # of tables outside InnoDB, which a new base backup would have


class Summary(msgspec.Struct, frozen=True, kw_only=True):
    """The repository, as the archiver has last seen it.

    `archived`: the transactions that the archiver no longer needs from any binary log.
    `complete_to`: all that was committed before this time is among them.
    `last_backup`: when the newest base backup that a restore can use was finished.
    `reaches_back`: every point from this time on can be restored. None if not even the newest can.
    `has_gap`: transactions are missing between the newest base backup and the end of the archive.
    `needs_base`: a base backup is due whatever the schedule says.
    `is_expiry_overdue`: it still has what should have been removed days ago.
    `history`: the one that the cluster continues. `rebuilt`: that of the newest base backup, None if unknown.
    `origin`: likewise. `missed`: the first tables whose rows it has failed to get.
    `hazard`: the first one in the archive after it. `retry_at`: when a base backup is due for either reason."""

    archived: GTIDSet
    complete_to: float
    last_backup: float | None = None
    reaches_back: float | None = None
    has_gap: bool = False
    needs_base: bool = False
    is_expiry_overdue: bool = False
    history: str = ""
    rebuilt: float | None = None
    verified: Verified = Verified()
    origin: BaseOrigin | None = None
    missed: tuple[str, ...] = ()
    retry_at: float | None = None
    hazard: Hazard | None = None

    def is_base_due(self, schedule: Schedule, now: float) -> bool:
        is_scheduled = self.last_backup is None or now >= schedule.next_after(self.last_backup)
        is_retried = self.retry_at is not None and now >= self.retry_at
        return self.needs_base or is_scheduled or is_retried or self.verified.is_due(now)

    def misses(self, rebuilt: float) -> bool:
        """Whether no base backup has the rows that the rebuild of that time may have brought."""
        return bool(rebuilt) and self.rebuilt not in (None, rebuilt)


class Duty(enum.StrEnum):
    ARCHIVE = "archive"
    BASE = "base"  # a base backup and a verification if they are due, and then the repository's maintenance


class JobStatus(msgspec.Struct, frozen=True, kw_only=True):
    """`error`: why its last attempt failed, with what to do; "" if it did not.

    `lacks`: transactions that are not archived, and that this member's binary log cannot deliver.
    `is_foreign`: the repository has the backups of an earlier cluster of this name, so nothing is written to it.
    `is_maintaining`: it locks the repository, so the archive waits. If it no longer runs, the maintenance is still
    due, and `error` is about that.
    `changed_at`: when it last changed which base backups the repository has."""

    runs: bool = False
    error: str = ""
    lacks: GTIDSet = GTIDSet()
    is_foreign: bool = False
    is_maintaining: bool = False
    is_verifying: bool = False
    changed_at: float = 0.0
    ended_at: float = 0.0


class BackupReport(msgspec.Struct, frozen=True, kw_only=True):
    """The part of a member's report about backups. Each member passes on the last `summary` that it has heard of.

    `now`: the cluster's time. `since`: when its controller began to look after backups.
    `caught_up_at`: when it last saw that all of the primary's transactions were archived.
    `failed`: how its last base jobs ended, at most two, unless one has succeeded since.
    `rebuilt_member`, `rebuilt_at`: of the last `member rebuild`."""

    now: float
    since: float
    schedule: Schedule
    interval_seconds: float
    summary: Summary | None = None
    archive: JobStatus = JobStatus()
    base: JobStatus = JobStatus()
    caught_up_at: float = 0.0
    failed: tuple[JobStatus, ...] = ()
    rebuilt_member: str = ""
    rebuilt_at: float = 0.0


class Order(msgspec.Struct, frozen=True, kw_only=True):
    """What a controller tells its jobs (`planner/backup_duties.py`).

    `executed`: the primary's transactions; None while no primary takes writes. `kept`: those that no failover can cut.
    `duties`: the jobs that should run here. `may_copy`: a CLONE from this mysqld is in nobody's way.
    `base_runs_elsewhere`: another member reports a base job. Members with different news can both start one.
    `lost`: what no member can archive. `changes` differs when a base backup came or went, or a person waits.
    `survived`: what the new primary had after each accepted loss of writes, by epoch.
    `rebuilt`: when the last `member rebuild` ended, 0 if there was none. It may have spread rows that are in no binary
    log. `covers_rebuild`: a base backup of this member counts as having them.
    `unrestorable`: the origin of the newest base backup, if today's members cannot restore it.
    `primary_mysql`: the primary's version, "" if it is unknown.
    `booted`: the cluster's time at this host's uptime 0. `wrong_clocks`: the seconds by which each is ahead now.
    `clock_errors`: the primary's, since this controller's start.
    `can_be_compared`: the cluster compares this member with the primary. `answered`: the serial of the last `Question`
    for it that a comparison has dealt with. `proven`, by server UUID, and `wrong`: as in `Comparisons`.
    `served`: the tables in which an earlier primary had other rows. `promoted`: when it was replaced."""

    lineage: Lineage
    epoch: int
    executed: GTIDSet | None = None
    kept: GTIDSet = GTIDSet()
    is_primary: bool = False
    duties: frozenset[Duty] = frozenset()
    may_copy: bool = False
    base_runs_elsewhere: bool = False
    lost: GTIDSet = GTIDSet()
    changes: float = 0.0
    required: GTIDSet = GTIDSet()  # as in the cluster state: at first, what the cluster was founded with
    survived: dict[int, GTIDSet] = {}
    rebuilt: float = 0.0
    covers_rebuild: bool = True
    unrestorable: BaseOrigin | None = None
    primary_mysql: str = ""
    summary: Summary | None = None
    booted: float | None = None
    wrong_clocks: dict[str, float] = {}
    clock_errors: tuple[ClockError, ...] = ()
    can_be_compared: bool = False
    answered: int = 0
    proven: dict[str, float] = {}
    wrong: dict[str, WrongData] = {}
    served: tuple[str, ...] = ()
    promoted: float = 0.0

    def owes_base(self, summary: Summary) -> bool:
        """Whether a base backup of this member is due whatever the schedule says. `summary` may be newer than this."""
        is_unrestorable = self.unrestorable is not None and self.unrestorable == summary.origin
        return is_unrestorable or (self.covers_rebuild and summary.misses(self.rebuilt))


class SideServer(msgspec.Struct, frozen=True):
    """A mysqld that `restore --into` has started in `directory`, on a member's host."""

    directory: str
    pid: int
