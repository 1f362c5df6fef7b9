"""What a peer's release can do. Members of two releases work together during an upgrade.

A report does not name its release. Most answers come from a field that arrived with the same release as the ability,
and that an earlier release leaves at its default. Only this module may draw such a conclusion. Code that needs the
value of such a field itself handles its None in place."""

from __future__ import annotations

from typing import Final

from raftctl.cluster.facts import MemberReport

CATCH_UP_VERSION, ZONES_VERSION = 5, 4

_HIGHEST_CLUSTER_VERSION: Final = {"1.0.0": 2, "1.1.0": 3, "1.2.0": 4}  # of the releases that lack today's


def knows_cluster_version(report: MemberReport, version: int) -> bool:
    return report.knows_version >= version


def releases_without(version: int) -> list[str]:
    """Return the releases that do not know this cluster version, the oldest first."""
    return [release for release, highest in _HIGHEST_CLUSTER_VERSION.items() if highest < version]


# --- since 1.1.0 --------------------------------------------------------------------------------------


def accepts_long_names(report: MemberReport) -> bool:
    """Whether it can work with a member whose name `names.is_long`."""
    return report.long_names


def can_lead_read_only_group(report: MemberReport) -> bool:
    """Whether, as the leader, it admits members to a MySQL group whose primary holds writes, instead of waiting."""
    return report.long_names


def knows_harmless_transactions(report: MemberReport) -> bool:
    """Whether, as the leader, it lets a new primary lack the transactions that a member reports as `harmless`."""
    return report.timers is not None


def may_report_filters(report: MemberReport) -> bool:
    """Whether its mysqld's replication filters are worth waiting for. 1.1.0 passes too, although it reports none."""
    return report.timers is not None


# --- since 1.2.0 --------------------------------------------------------------------------------------


def knows_members_without_vote(report: MemberReport) -> bool:
    return knows_cluster_version(report, ZONES_VERSION)


def drains_sessions(report: MemberReport) -> bool:
    """Whether, as the primary, it drains the clients' sessions in a switchover."""
    return report.drained_version is not None


# --- since 1.3.0 --------------------------------------------------------------------------------------


def follows_with_backlog(report: MemberReport) -> bool:
    """Whether it keeps its relay log when it changes its source, and so acknowledges at once (rule R5)."""
    return knows_cluster_version(report, CATCH_UP_VERSION)


def knows_fast_catch_up(report: MemberReport) -> bool:
    """Whether, as the leader, it replaces a new primary that has lost power while it skipped fsyncs (rule R21)."""
    return knows_cluster_version(report, CATCH_UP_VERSION)


# --- since 1.4.0 --------------------------------------------------------------------------------------


def announces_its_stop(report: MemberReport) -> bool:
    """Whether its controller tells the others when it stops on purpose."""
    return report.leaving is not None


def ends_cancelled_rebuilds(report: MemberReport) -> bool:
    """Whether, as the leader, it ends the request for a rebuild that was cancelled."""
    return report.leaving is not None
