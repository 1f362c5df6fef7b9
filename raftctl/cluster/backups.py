"""What backup jobs, their controller and the other members tell each other. Points in time are Unix seconds."""

from __future__ import annotations

import enum

import msgspec

from raftctl.cluster.gtid import GTIDSet


class Lineage(msgspec.Struct, frozen=True, kw_only=True):
    """While this stays the same, a committed GTID names one transaction. After a loss, MySQL uses numbers again.

    `founded`: when the Raft log began. `loss_epoch`: the last failover that was allowed to lose writes. Both come from
    the cluster's history, and are 0 once their entry has left it."""

    cluster_id: str
    founded: int = 0
    branch: str = ""
    loss_epoch: int = 0

    def is_same_cluster(self, stored: Lineage) -> bool:
        return self.cluster_id == stored.cluster_id and self.founded in (0, stored.founded)

    def continues(self, stored: Lineage) -> bool:
        return self.is_same_cluster(stored) and self.branch == stored.branch and self.loss_epoch <= stored.loss_epoch


class Schedule(msgspec.Struct, frozen=True):
    """A base backup is due every `period_seconds`, counted from `offset_seconds` after 1970 began in UTC."""

    period_seconds: float = 86400.0
    offset_seconds: float = 7200.0

    def next_after(self, time: float) -> float:
        return time - (time - self.offset_seconds) % self.period_seconds + self.period_seconds


class Summary(msgspec.Struct, frozen=True, kw_only=True):
    """The repository, as the archiver has last seen it.

    `archived`: the transactions that the archiver no longer needs from any binary log.
    `complete_to`: all that was committed before this time is among them.
    `last_backup`: when the newest base backup that a restore can use was finished.
    `reaches_back`: every point from this time on can be restored. None if not even the newest can.
    `has_gap`: transactions are missing between the newest base backup and the end of the archive.
    `needs_base`: a base backup is due whatever the schedule says.
    `is_expiry_overdue`: it still has what should have been removed days ago."""

    archived: GTIDSet
    complete_to: float
    last_backup: float | None = None
    reaches_back: float | None = None
    has_gap: bool = False
    needs_base: bool = False
    is_expiry_overdue: bool = False

    def is_base_due(self, schedule: Schedule, now: float) -> bool:
        return self.needs_base or self.last_backup is None or now >= schedule.next_after(self.last_backup)


class Duty(enum.StrEnum):
    ARCHIVE = "archive"
    BASE = "base"  # a base backup if one is due, and then the repository's maintenance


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
    changed_at: float = 0.0
    ended_at: float = 0.0


class BackupReport(msgspec.Struct, frozen=True, kw_only=True):
    """The part of a member's report about backups. Each member passes on the last `summary` that it has heard of.

    `now`: its clock. `since`: when its controller began to look after backups.
    `caught_up_at`: when it last saw that all of the primary's transactions were archived.
    `failed`: how its last base jobs ended, at most two, unless one has succeeded since."""

    now: float
    since: float
    schedule: Schedule
    interval_seconds: float
    summary: Summary | None = None
    archive: JobStatus = JobStatus()
    base: JobStatus = JobStatus()
    caught_up_at: float = 0.0
    failed: tuple[JobStatus, ...] = ()


class Order(msgspec.Struct, frozen=True, kw_only=True):
    """What a controller tells its jobs (`planner/backup_duties.py`).

    `executed`: the primary's transactions; None while no primary takes writes. `kept`: those that no failover can cut.
    `duties`: the jobs that should run here. `may_copy`: a CLONE from this mysqld is in nobody's way.
    `lost`: what no member can archive. `changes` differs when a base backup came or went, or a person waits.
    `survived`: what the new primary had after each accepted loss of writes, by epoch."""

    lineage: Lineage
    epoch: int
    executed: GTIDSet | None = None
    kept: GTIDSet = GTIDSet()
    is_primary: bool = False
    duties: frozenset[Duty] = frozenset()
    may_copy: bool = False
    lost: GTIDSet = GTIDSet()
    changes: float = 0.0
    required: GTIDSet = GTIDSet()  # as in the cluster state: at first, what the cluster was founded with
    survived: dict[int, GTIDSet] = {}
    summary: Summary | None = None
