"""Store the latest report of every member.

Every controller stores the reports, so that it has a view of the cluster when it becomes the leader."""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from typing import Final

import msgspec

from raftctl.cluster.facts import MemberReport, MySQLState
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.high_water import has_promoted_since
from raftctl.planner.view import BEHIND_SECONDS, CAUGHT_UP_SECONDS, ClusterView, Seen, proof, receives

RECOVERED_SECONDS: Final = 30  # by then, replicas have fetched what crash recovery has committed
_NOTHING_COMMITTED: Final = (GTIDSet(), (0, 0))


class _Kept(msgspec.Struct):
    report: MemberReport
    at: float
    heard_since: float
    receiving_at: float
    first: MemberReport
    marked: MemberReport  # becomes `earlier` when it is CAUGHT_UP_SECONDS old
    marked_at: float
    earlier: MemberReport | None = None
    shut_out_since: float | None = None
    fenced_since: float = 0.0
    started: float = 0.0  # when this process of the controller first reported
    brief_lives: int = 0
    closed_since: float | None = None


def _life(kept: _Kept | None, report: MemberReport, now: float, *, brief: float) -> tuple[float, int]:
    """Return `started` and `brief_lives` after `report`. Each process numbers its reports from 1."""
    if kept is None:
        return now, 0
    if 0 < report.seq <= kept.report.seq:
        return now, kept.brief_lives + 1 if kept.at - kept.started < brief else 0
    return kept.started, kept.brief_lives if now - kept.started < brief else 0


class ReportBook:
    """Keeps the reports. Times are seconds of one monotonic clock."""

    def __init__(self, now: float) -> None:
        self._kept: dict[str, _Kept] = {}
        self._executed: dict[str, deque[tuple[float, GTIDSet]]] = {}  # about one a second, the oldest first
        self._committed: dict[str, tuple[GTIDSet, tuple[int, int]]] = {}
        self._listening_since = self._attended = now

    def add(self, report: MemberReport, state: ClusterState, now: float) -> None:
        """Store a report that just arrived.

        Reports arrive in order, because one connection carries them."""
        kept = self._kept.get(report.member)
        heard_since = kept.heard_since if kept and now - kept.at < state.settings.silence_deadline else now
        receiving = bool(state.primary) and receives(state, report)
        receiving_at = now if receiving else kept.receiving_at if kept else float("-inf")
        first = kept.first if kept and proof(kept.report) == proof(report) else report
        marked, marked_at, earlier = (kept.marked, kept.marked_at, kept.earlier) if kept else (report, now, None)
        if now - marked_at >= CAUGHT_UP_SECONDS:
            marked, marked_at, earlier = report, now, marked
            self._note_executed(report, now)
        shut_out = self._shut_out_since(report, state, now)
        fenced_since = kept.fenced_since if kept and kept.report.fenced_epoch == report.fenced_epoch else now
        life = _life(kept, report, now, brief=state.settings.silence_deadline)
        self._kept[report.member] = _Kept(
            report, now, heard_since, receiving_at, first, marked, marked_at, earlier, shut_out, fenced_since, *life
        )
        if kept and report.member == state.primary and report.epoch == kept.report.epoch == state.epoch:
            self._note_primary(kept, report, state, now)

    def _note_primary(self, kept: _Kept, report: MemberReport, state: ClusterState, now: float) -> None:
        """Compare two reports of the primary in a row (rules R16, R18)."""
        before, seen = kept.report.observation, report.observation
        if before is None or seen is None or report.mysql is None or kept.report.mysql is None:
            return
        has_moved = seen.gtid_executed != before.gtid_executed
        if report.mysql.state is MySQLState.JOINING and not has_moved:
            self._kept[report.member].closed_since = now if kept.closed_since is None else kept.closed_since
        # Crash recovery commits what nobody has acknowledged. The first commit after it vouches for all that.
        is_open = report.mysql.state is kept.report.mysql.state is MySQLState.PRIMARY
        if is_open and (has_moved or seen.uptime_seconds >= RECOVERED_SECONDS):
            epoch = (state.incarnation, state.epoch)
            most, its_epoch = self._committed.get(report.member, (GTIDSet(), epoch))
            if most <= seen.gtid_executed or has_promoted_since(state, its_epoch):
                self._committed[report.member] = seen.gtid_executed, epoch

    def _note_executed(self, report: MemberReport, now: float) -> None:
        if report.observation is not None:
            marks = self._executed.setdefault(report.member, deque())
            marks.append((now, report.observation.gtid_executed))
            while len(marks) > 1 and now - marks[1][0] >= BEHIND_SECONDS:
                marks.popleft()

    def executed_long_ago(self, member: str) -> GTIDSet:
        """Return what the member had executed at least BEHIND_SECONDS before its last report."""
        marks = self._executed.get(member)
        return marks[0][1] if marks and marks[-1][0] - marks[0][0] >= BEHIND_SECONDS else GTIDSet()

    def _shut_out_since(self, report: MemberReport, state: ClusterState, now: float) -> float | None:
        """Return since when the member hears the primary's controller, but cannot replicate from its working mysqld."""
        primary, kept = self.latest(state.primary), self._kept.get(report.member)
        if primary is None or primary.mysql is None or primary.mysql.state is not MySQLState.PRIMARY:
            return None
        channel = report.observation.channel if report.observation else None
        if not (channel and channel.is_shut_out and channel.source == state.members[state.primary].mysql):
            return None
        if report.member in (*state.locked, *primary.locked):
            return None
        if not report.hears_primary or primary.unanswered_seconds >= state.settings.election_timeout:
            return None
        goes_on = kept and kept.report.epoch == report.epoch and now - kept.at < state.settings.silence_deadline
        return kept.shut_out_since if kept and goes_on and kept.shut_out_since is not None else now

    def attend(self, now: float, *, gap_max: float) -> None:
        """Record that this process is running. Call it regularly, and before each `view`.

        After a gap longer than `gap_max`, this process itself was paused (stopped, short of CPU, or reading its log).
        Silence during such a pause proves nothing about other members, so `listening_seconds` restarts at 0."""
        if now - self._attended > gap_max:
            self._listening_since = now
        self._attended = now

    def listen_anew(self, now: float) -> None:
        """Count silence from `now`, because members have just been given less time."""
        self._listening_since = now

    def age(self, member: str, now: float) -> float:
        """Return the seconds since the member's last report, infinity if there was none."""
        kept = self._kept.get(member)
        return now - kept.at if kept else float("inf")

    def latest(self, member: str) -> MemberReport | None:
        kept = self._kept.get(member)
        return kept.report if kept else None

    def all_latest(self) -> dict[str, MemberReport]:
        return {name: kept.report for name, kept in self._kept.items()}

    def earlier(self, member: str) -> MemberReport | None:
        """Return a report of the member that is at least CAUGHT_UP_SECONDS old."""
        kept = self._kept.get(member)
        return kept.earlier if kept else None

    def view(
        self,
        *,
        now: float,
        version_since: float,
        failover_since: float,
        hung_up: Mapping[str, float],
        voters: tuple[str, ...] = (),
        learners: tuple[str, ...] = (),
    ) -> ClusterView:
        return ClusterView(
            members={
                name: Seen(
                    report=kept.report,
                    age=now - kept.at,
                    heard_seconds=now - kept.heard_since,
                    receiving_age=now - kept.receiving_at,
                    hung_up_seconds=hung_up.get(name),
                    shut_out_seconds=0.0 if kept.shut_out_since is None else kept.at - kept.shut_out_since,
                    fenced_seconds=now - kept.fenced_since,
                    brief_lives=kept.brief_lives,
                    first=kept.first,
                    earlier=kept.earlier,
                    executed_long_ago=self.executed_long_ago(name),
                    committed=committed,
                    committed_in=committed_in,
                    closed_seconds=0.0 if kept.closed_since is None else kept.at - kept.closed_since,
                )
                for name, kept in self._kept.items()
                for committed, committed_in in [self._committed.get(name, _NOTHING_COMMITTED)]
            },
            listening_seconds=now - self._listening_since,
            version_seconds=now - version_since,
            failover_seconds=now - failover_since,
            voters=voters,
            learners=learners,
        )


def awaits_last_writes(state: ClusterState, me: str, report: MemberReport) -> bool:
    """Whether `me` is a switchover's target, and the old primary reports that it accepts no more writes."""
    ended = report.member == state.previous_primary and report.fenced_epoch == state.epoch
    return state.phase is Phase.SWITCHOVER and state.target == me and ended


def news(report: MemberReport, deaf_seconds: float) -> tuple[object, ...]:
    """Return the urgent fields of a report. If one changes, the report is sent at once.

    GTID sets change all the time, so they wait for the next regular report."""
    mysql = report.mysql
    if mysql is None:
        return (report.version, report.fenced_epoch)
    seen = mysql.observation
    return (
        report.version,
        report.fenced_epoch,
        report.locked,
        report.source_acks,
        report.has_outside_acks,
        report.note,
        report.unfit,
        report.unsynced,
        report.forgot,
        report.failed_paths,
        mysql.unreplicated,
        mysql.stall is None,
        mysql.state,
        mysql.errant,
        mysql.harmless,
        mysql.damage,
        mysql.needs_rebuild,
        mysql.incomplete,
        seen and (seen.writable, seen.semi_sync.replica_enabled, seen.semi_sync.replica_status),
        seen and seen.channel and (seen.channel.receiver, seen.channel.hears(deaf_seconds)),
        seen and seen.group and seen.group.members,
    )
