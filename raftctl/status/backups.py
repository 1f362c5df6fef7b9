"""Describe the backups from the members' reports, and find their problems. Points in time are Unix seconds.

The archiver stores a snapshot in each interval, even without commits. So the age of the last one shows every way in
which it can fail, also a repository that hangs without an error. The time is the cluster's, never this machine's."""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import Final

import msgspec

from raftctl.cluster.rules.maintenance import utc
from raftctl.cluster.state import ClusterState
from raftctl.planner.backup_duties import (
    Unrestorable,
    base_member,
    committed,
    last_rebuild,
    newest_summary,
    series_of,
    why_unrestorable,
)
from raftctl.reports.backups import Question, Summary, VerificationResult, Verified
from raftctl.status.evidence import Evidence
from raftctl.status.model import BackupRow, Issue, IssueCode

SLACK_SECONDS: Final = 30.0  # on top of two intervals
MAINTENANCE_SECONDS: Final = 1800.0
FOREIGN_SECONDS: Final = 600.0  # to begin the restore for which a new cluster was set up
NO_MEMBER_SECONDS: Final = 3600.0
OVERDUE_SECONDS: Final = 86400.0
_UNRESTORABLE: Final = {
    Unrestorable.KEY_HOLDER_LOST: "needs the keyring of {0.key_holder}, which does not answer",
    Unrestorable.KEY_HOLDER_REPLACED: "needs the keyring that {0.key_holder} had before it was rebuilt or replaced",
    Unrestorable.KEY_HOLDER_ASYNC: "needs the keyring of {0.key_holder}, which cannot become the primary",
    Unrestorable.OTHER_SERIES: "is from MySQL {0.mysql}, and another series would have to restore it",
    Unrestorable.LOG_OF_OTHER_SERIES: "needs binary logs of MySQL {0.primary_mysql}, whose series no member runs",
    Unrestorable.LACKS_ROWS: "lacks the rows of tables that do not use InnoDB",
}


def judge_backups(evidence: Evidence) -> tuple[BackupRow | None, tuple[Issue, ...]]:
    if evidence.state is None or not any(one.report.backup for one in evidence.peers.values()):
        return None, ()
    backups = _Backups(evidence, evidence.state)
    row = backups.row()
    return row, tuple(backups.issues(row))


def _utc(time: float) -> str:
    return utc(int(time * 1000))


class _Backups:
    def __init__(self, evidence: Evidence, state: ClusterState) -> None:
        names = sorted(evidence.peers, key=lambda name: (name != state.primary, name))
        self._state, self._primary = state, evidence.observation(state.primary)
        self._reports = {name: evidence.peers[name].report for name in names}
        self._told = {name: report.backup for name, report in self._reports.items() if report.backup}
        self._archiver = next((n for n, one in self._told.items() if one.archive.runs and not one.archive.error), None)
        self._main = self._told[self._archiver or next(iter(self._told))]
        self._now, self._summary = self._main.now, newest_summary(self._reports)
        self._committed = committed(state, self._reports)
        self._since = self._now - max(one.now - one.since for one in self._told.values())

    def row(self) -> BackupRow:
        told = self._told.items()
        is_foreign = any(one.archive.is_foreign for _, one in told)
        summary = None if is_foreign else self._summary
        first = math.ceil(summary.reaches_back) if summary and summary.reaches_back else None
        verified = summary.verified if summary else Verified()
        return BackupRow(
            last_backup=_utc(summary.last_backup) if summary and summary.last_backup else None,
            archive_lag_seconds=self._lag_seconds(summary) if summary else None,
            restorable_from=_utc(first) if first else None,
            restorable_to=_utc(max(first, summary.complete_to)) if summary and first else None,
            archiver=self._archiver,
            error=next((f"{name}: {one.archive.error}" for name, one in told if one.archive.error), None),
            backing_up=next((name for name, one in told if one.base.runs and not one.base.is_maintaining), None),
            maintaining=next((name for name, one in told if one.base.runs and one.base.is_maintaining), None),
            foreign_repository=is_foreign,
            last_verified=_utc(verified.passed_at) if verified.passed_at else None,
            verify_seconds=verified.seconds,
            verifying=next((name for name, one in told if one.base.runs and one.base.is_verifying), None),
        )

    def _lag_seconds(self, summary: Summary) -> float:
        """If nobody knows what the primary has, assume that it has commits which are not archived."""
        executed = self._primary.gtid_executed if self._primary else self._committed
        if executed is not None and executed <= summary.archived:
            return 0.0
        return round(max(self._now - max(summary.complete_to, self._main.caught_up_at), 0.0), 3)

    def issues(self, row: BackupRow) -> Iterator[Issue]:
        """The issues name no member: the duties move, and the problem stays the same."""
        summary = self._summary
        if row.foreign_repository:
            if self._now - self._since > FOREIGN_SECONDS:
                text = "nothing is backed up: the repository has the backups of an earlier cluster of this name"
                yield Issue(IssueCode.FOREIGN_REPOSITORY, None, text)
            return
        if summary and summary.has_gap:
            text = "the archive has a gap: no restore reaches the present until there is a new base backup"
            yield Issue(IssueCode.ARCHIVE_GAP, None, text)
        if summary:
            yield from self._restorability(summary, row)
        if self._is_stalled(row):  # the other jobs then fail too, usually for the same reason
            what = f"is stalled at {_utc(summary.complete_to)}" if summary else "is stalled"
            why = "the repository is slow or does not answer" if row.archiver else "no member archives"
            why = f"the repository's maintenance on {row.maintaining} does not end" if row.maintaining else why
            yield Issue(IssueCode.ARCHIVE_STALLED, None, f"the archive of the binary logs {what}: {row.error or why}")
            return
        if summary and (why := self._why_overdue(summary, row)):
            yield Issue(IssueCode.BACKUP_OVERDUE, None, f"a base backup is overdue: {why}")
        if errors := self._errors(of_maintenance=True):
            yield Issue(IssueCode.BACKUP_MAINTENANCE_FAILING, None, f"the repository's maintenance {errors[-1]}")
        elif summary and summary.is_expiry_overdue:
            text = "the repository still has backups that expired days ago: it is append-only, or was always locked"
            yield Issue(IssueCode.BACKUP_MAINTENANCE_FAILING, None, text)

    def _why_outdated(self, summary: Summary) -> str:
        if summary.origin and (case := why_unrestorable(summary.origin, self._state, self._reports)):
            return f"a restore may fail: the newest base backup {_UNRESTORABLE[case].format(summary.origin)}"
        if summary.hazard:
            return f"the present is not restorable until the next base backup: the archive has {summary.hazard.text}"
        rebuilt, at = last_rebuild(self._state)
        if summary.misses(at):
            return (
                f"{rebuilt} was rebuilt, and no base backup has yet the rows that it may have got without a binary log"
            )
        if summary.missed:
            return f"the newest base backup lacks the rows of tables such as {', '.join(summary.missed)}"
        return ""

    def _restorability(self, summary: Summary, row: BackupRow) -> Iterator[Issue]:
        verified = summary.verified
        if text := self._why_outdated(summary):
            yield Issue(IssueCode.BACKUP_OUTDATED, None, text)
        versions = sorted({seen.version for report in self._reports.values() if (seen := report.observation)})
        if len(set(map(series_of, versions))) > 1:
            text = f"only `restore --into` works while the members run MySQL {' and '.join(versions)}"
            yield Issue(IssueCode.RESTORE_BLOCKED, None, text)
        if verified.outcome is VerificationResult.IRREPARABLE:
            yield Issue(IssueCode.REPOSITORY_DAMAGED, None, f"a new base backup cannot be read back: {verified.why}")
        elif verified.outcome.is_failure:
            yield Issue(IssueCode.VERIFICATION_FAILED, None, f"the backups are in doubt: {verified.why}")
        elif verified.outcome is VerificationResult.SKIPPED or (
            verified.is_unfinished and not (row.backing_up or row.maintaining)
        ):
            why = verified.why or "its job has ended without a result"
            yield Issue(IssueCode.VERIFICATION_SKIPPED, None, f"the backups could not be verified: {why}")
        elif name := self._unproven(verified.question):
            why = f"{name} makes them, and the last comparison has not found all its tables equal to the primary's"
            yield Issue(IssueCode.VERIFICATION_SKIPPED, None, f"the backups could not be verified: {why}")

    def _unproven(self, question: Question | None) -> str:
        """Return the member for which a trial waits in vain, "" if there is none."""
        known = self._state.comparisons
        if question is None or known.last_round is None:
            return ""
        is_in_vain = known.proven_ms.get(question.member, 0) < 1000 * question.since <= known.last_round.began_ms
        return question.member if is_in_vain else ""

    def _is_stalled(self, row: BackupRow) -> bool:
        limit = 2 * self._main.interval_seconds + SLACK_SECONDS + (MAINTENANCE_SECONDS if row.maintaining else 0.0)
        maintained = max(one.base.changed_at + self._now - one.now for one in self._told.values())
        worked = max(self._summary.complete_to if self._summary else self._since, maintained)
        change = [at_ms / 1000 for at_ms in msgspec.structs.astuple(self._state.last_change) if at_ms]
        if change and max(change) > self._now + SLACK_SECONDS:  # the administrator's clock dates a restore
            change = []
        if self._summary and change and change[0] - worked > limit:
            return True  # it was so before the primary changed
        # Nobody archives without a primary, and that is another problem.
        takes_writes = self._primary.writable if self._primary else self._committed is not None
        return takes_writes and self._now - max([worked, *change]) > limit

    def _why_overdue(self, summary: Summary, row: BackupRow) -> str:
        schedule, last = self._main.schedule, summary.last_backup
        if not (summary.is_base_due(schedule, self._now) or self._why_outdated(summary)):
            return ""
        if len(errors := self._errors(of_maintenance=False)) > 1:
            return f"it {errors[-1]}" + ("; a verification waits for it" if summary.verified.is_due(self._now) else "")
        late = self._now - (schedule.next_after(last) if last else self._since)
        if late > NO_MEMBER_SECONDS and not base_member(self._state, self._reports):
            return "no member is fit to make it"
        return f"the last one is from {row.last_backup}" if last and late > OVERDUE_SECONDS else ""

    def _errors(self, *, of_maintenance: bool) -> list[str]:
        failed = ((name, job) for name, one in self._told.items() for job in one.failed)
        return [f"has failed on {name}: {job.error}" for name, job in failed if job.is_maintaining is of_maintenance]
