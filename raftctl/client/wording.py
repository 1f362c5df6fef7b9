"""Words that the terminal and the web page share, so that both say the same."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from raftctl.advice import Advice, Verbatim
from raftctl.cluster.rules.maintenance import NO_END
from raftctl.durations import about, whole_units
from raftctl.planner.prediction.estimates import backlog_text
from raftctl.reports.facts import MySQLState
from raftctl.status.advice import problems
from raftctl.status.issues import zone_text
from raftctl.status.model import BackupRow, ClusterStatus, ComparisonRow, IssueCode, MemberRow, SourceRow

UNREACHABLE: Final = "unreachable"
NOT_ASKED: Final = "not asked"
STOPPED: Final = "not replicating"
_NAMES_SHOWN: Final = 3


def count(number: int, noun: str) -> str:
    """Format a number with its noun: `1 failure`, `2 failures`."""
    return f"{number} {noun}" + ("" if number == 1 else "s")


def quorum_text(status: ClusterStatus) -> str:
    quorum = status.quorum
    if status.unasked:
        return "unknown"
    cut_off = {issue.member for issue in status.issues if issue.code is IssueCode.NO_LEADER_CONTACT}
    together = quorum.reachable - sum(row.is_voter and row.name in cut_off for row in status.members)
    return f"{together}/{quorum.voters}" + ("" if quorum.ok else " (lost)")


def first_problem(status: ClusterStatus) -> str:
    """Return the cause of the worst problem for a list of clusters, "" if there is none."""
    if not status.issues:
        return ""
    if not status.members:
        return f"bad settings: {status.unasked}"
    found = problems(status)
    worst, others = found[0].causes[0], len(found) - 1
    text = "no controller was asked" if worst.code is IssueCode.QUORUM_UNKNOWN else worst.text
    text = Advice(f"{worst.member}: " if worst.member else "", text, f" (and {others} more)" if others else "")
    return text if status.unasked or any(row.via for row in status.members) else Advice("no member answers; ", text)


def releases(status: ClusterStatus) -> str:
    """Return the releases of raftctl that the members run, "" if none has told."""
    return ", ".join(sorted({row.raftctl_version for row in status.members if row.raftctl_version}))


def member_address(row: MemberRow) -> str:
    """Return the address of the member's mysqld, or of its controller for a witness."""
    return row.mysql.address if row.mysql else row.api


def member_state(row: MemberRow, status: ClusterStatus) -> str | None:
    """Return UNREACHABLE, NOT_ASKED, STOPPED or a MySQLState. None for a witness that answers."""
    if row.via is None:
        tried = any((one.code, one.member) == (IssueCode.MEMBER_UNREACHABLE, row.name) for one in status.issues)
        return UNREACHABLE if tried else NOT_ASKED
    if row.mysql is None or row.mysql.state is None:
        return None
    state = MySQLState(row.mysql.state)
    if state is MySQLState.REPLICA and row.mysql.writable and row.mysql.group and row.mysql.group.role == "primary":
        return MySQLState.PRIMARY  # in multi-primary mode; the JSON calls only one member so
    has_stopped = any((one.code, one.member) == (IssueCode.REPLICA_NOT_REPLICATING, row.name) for one in status.issues)
    return STOPPED if state is MySQLState.JOINING and has_stopped else state


def failover_text(status: ClusterStatus) -> str:
    """Say that there was a failover lately, "" if there was none."""
    if (failover := status.recent_failover) is None:
        return ""
    return f"failover from {failover.previous_primary} {whole_units(failover.seconds)} ago"


def forecast_text(status: ClusterStatus) -> str:
    """Say how long a failover would take. "" if that is unknown for another reason than a backlog."""
    seconds = status.failover_forecast_seconds
    is_open = not any(issue.code.is_outage for issue in status.issues) and not status.unasked
    return f"a failover would take {about(seconds)}" if seconds or (is_open and catch_ups(status)) else ""


def catch_ups(status: ClusterStatus) -> list[str]:
    """Say what is left on each member that applies a backlog."""
    return [
        f"{row.name}: {backlog_text(mysql.backlog or 0, mysql.backlog_seconds, mysql.long_statement)}"
        + ("; it applies without fsyncs" if mysql.relaxed else "")
        for row in status.members
        if (mysql := row.mysql) and (mysql.is_catching_up or (mysql.relaxed and mysql.backlog))
    ]


def zones_text(status: ClusterStatus) -> str:
    """Say which zones can be lost."""
    safe = [zone.name for zone in status.zones if zone.can_be_lost]
    needed = [zone.name for zone in status.zones if not zone.can_be_lost]
    if not (safe and needed):
        return "can lose any one zone" if safe else "can lose no zone"
    return f"can lose zone {' or '.join(safe)}, but not {' or '.join(needed)}"


def acknowledgers_text(status: ClusterStatus) -> str:
    """Say for which replicas commits wait, and where those are."""
    rows = [row for row in status.members if row.in_sync_set and not row.passive and row.name != status.primary]
    rows += [row for row in status.members if row.name == status.acknowledging_witness]
    names = ", ".join(f"{row.name} ({row.zone})" if row.zone else row.name for row in rows)
    if not (acks := status.durability.required_acks):
        return "commits wait for no replica"
    return f"commits wait for {acks} of {names}" if rows else "no replica can acknowledge"


def needed_zones(status: ClusterStatus) -> list[str]:
    """Say why zones cannot be lost. Not if an issue does, or there is worse trouble now."""
    if any(issue.code.is_outage or issue.code is IssueCode.ZONE_CANNOT_BE_LOST for issue in status.issues):
        return []
    return [zone_text(zone) for zone in status.zones if not zone.can_be_lost and not status.unasked]


def without_zone(status: ClusterStatus) -> list[str]:
    names = ", ".join(row.name for row in status.members if row.is_voter and not row.zone)
    return [f"{names}: no zone is set, so raftctl assumes a place outside all zones"] if names and status.zones else []


def source_text(row: SourceRow) -> str:
    lag = "" if row.lag_seconds is None else f" on {row.member}, {row.lag_seconds:.1f} s behind"
    return f"source {row.name} ({row.address}): {row.state}{lag}"


def backup_text(backup: BackupRow) -> str:
    if backup.foreign_repository:
        return "no backups: the repository has those of an earlier cluster of this name; see `raftctl restore --help`"
    parts = [
        f"last backup {last_backup(backup)}",
        backup_work(backup),
        backup.last_backup and verified_text(backup.last_verified, backup.verify_seconds),
        backup.restorable_from and f"restores reach back to {backup.restorable_from}",
        f"archive lag {archive_lag(backup)}" + (f" ({backup.archiver} archives)" if backup.archiver else ""),
    ]
    return ", ".join(filter(None, parts))


def comparison_text(row: ComparisonRow) -> str:
    """Return "" before the first comparison of all tables, unless something keeps it from running."""
    parts = []
    if row.last_compared:
        parts.append(f"all tables last found equal {row.last_equal}" if row.last_equal else "never found all equal")
    if row.last_compared != row.last_equal:
        parts.append(f"last compared {row.last_compared}")
    if row.not_compared:
        more = row.not_compared_count - 1
        parts.append(f"could not compare {row.not_compared[0]}" + (f" (and {more} more)" if more else ""))
    if row.error:
        parts.append(f"the comparison pauses: {row.error}")
    return f"rows: {'; '.join(parts)}" if parts else ""


def verified_text(at: str | None, seconds: float | None) -> str:
    return f"restore verified {at} in {seconds or 0:.0f} s" if at else "no trial restore yet"


def last_backup(backup: BackupRow) -> str:
    """Without a lag, no archiver has read the repository yet."""
    return backup.last_backup or ("unknown" if backup.archive_lag_seconds is None else "none")


def archive_lag(backup: BackupRow) -> str:
    return "unknown" if backup.archive_lag_seconds is None else f"{backup.archive_lag_seconds:.0f} s"


def backup_work(backup: BackupRow) -> str:
    if backup.maintaining:
        return f"{backup.maintaining} maintains the repository"
    if backup.verifying:
        return f"{backup.verifying} makes a trial restore now"
    return f"{backup.backing_up} makes one now" if backup.backing_up else ""


def notices(status: ClusterStatus) -> list[str]:
    return [Advice(f"{', '.join(one.members)}: ", one.text, f" ({one.requirement})") for one in status.notices]


def drain_text(row: MemberRow) -> str:
    end = f"`raftctl member undrain {row.name}`" if row.drained_until == NO_END else row.drained_until
    return f"{row.name} is drained until {end}" + (f": {row.drain_reason}" if row.drain_reason else "")


def drains(status: ClusterStatus) -> list[str]:
    """Return a line for each drained member. A drain is planned, so it is no issue."""
    return [drain_text(row) for row in status.members if row.drained_until]


def mixed_versions(status: ClusterStatus) -> list[str]:
    """Return a line if the members run different releases. That is no issue: such a cluster still fails over."""
    names: dict[str, list[str]] = {}
    for row in status.members:
        if row.raftctl_version:
            names.setdefault(row.raftctl_version, []).append(row.name)
    where = "; ".join(f"{version} on {', '.join(members)}" for version, members in names.items())
    text = f"mixed versions of raftctl: {where}. To finish the upgrade, run `raftctl bootstrap`"
    return [text] if len(names) > 1 else []


def pending_restarts(status: ClusterStatus) -> list[str]:
    """Return a line for each mysqld that lacks a setting until its next start. The cluster works without it."""
    lines = []
    for row in status.members:
        if row.mysql is not None and row.mysql.restart_pending:
            when = "after your next switchover" if row.name == status.primary else "when it suits you"
            settings = ", ".join(row.mysql.restart_pending)
            lines.append(f"{row.name}: restart pending for {settings}. Run `raftctl restart {row.name}` {when}")
    return lines


def unapplied(names: Sequence[str]) -> list[str]:
    """Return a line if these settings differ from the inventory. That is no issue: it may be meant, in an emergency."""
    listed = ", ".join(names) if len(names) <= _NAMES_SHOWN else count(len(names), "setting")
    return [f"the inventory differs in {listed}: see `raftctl config apply --dry-run`"] if names else []


def kept_data(status: ClusterStatus) -> list[str]:
    """Return a line for each copy that raftctl has made before it erased data."""
    lines = []
    for row in status.members:
        kept = (row.mysql.kept if row.mysql else None) or ()
        if row.mysql is not None and row.mysql.saved:
            lines.append(f"{row.name}: removed transactions are saved in {row.mysql.saved}")
        for one in kept:
            until = f", until {one.until}" if one.until else ""
            size = f"{one.bytes / (1 << 20):.1f} MiB"
            lines.append(
                Advice(
                    f"{row.name}: {one.path} ({size}{until}) has {one.why}. To remove it there: ",
                    Verbatim(one.remove),
                )
            )
    return lines
