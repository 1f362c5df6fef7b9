"""What members report about backups."""

from __future__ import annotations

from msgspec.structs import replace

from raftctl.reports.backups import BackupReport, JobStatus, Schedule, Summary
from tests.support.builders.member_facts import gtids

NOW = 1_800_000_000.0  # 2027-01-15T08:00:00Z, six hours after a base backup was due
HOUR, DAY = 3600.0, 86400.0


def summary(*, behind=20.0, **changes):
    usual = Summary(archived=gtids(90), complete_to=NOW - behind, last_backup=NOW - HOUR, reaches_back=NOW - 14 * DAY)
    return replace(usual, **changes)


def with_backups(answers, **changes):
    """The primary archives. A keyword that is a member's name has the changes for that member."""
    own = {name: changes.pop(name, {}) for name in answers}
    usual = BackupReport(now=NOW, since=NOW - 30 * DAY, schedule=Schedule(), interval_seconds=60.0, summary=summary())

    def told(name, one):
        return replace(usual, **{"archive": JobStatus(runs=name == one.state.primary)} | changes | own[name])

    return {name: replace(one, report=replace(one.report, backup=told(name, one))) for name, one in answers.items()}
