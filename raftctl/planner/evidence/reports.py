"""Store the latest report of every member.

Every controller stores the reports, so that it has a view of the cluster when it becomes the leader."""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from typing import Final

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.settings.zones import is_zoned
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.local.stalls import Stopwatch
from raftctl.planner.primary.switch_back import is_untroubled
from raftctl.planner.view import BEHIND_SECONDS, CAUGHT_UP_SECONDS, ClusterView, Seen, disk_stall, proof, receives
from raftctl.reports.clients import drain_seconds
from raftctl.reports.facts import MemberReport, MySQLState
from raftctl.reports.observation import ReceiverState

RECOVERED_SECONDS: Final = 30  # by then, replicas have fetched what crash recovery has committed
RECONNECT_SECONDS: Final = 2.0  # a change between the flusher and a direct connection is over by then


class _Kept:
    """One member's last report, and what its earlier ones have shown. `Seen` explains the fields."""

    def __init__(self, report: MemberReport, now: float) -> None:
        self.report = self.first = report
        self.at = self.heard_since = self.fenced_since = self.steady_since = now
        self.marked, self.marked_at = report, now  # becomes `earlier` when it is CAUGHT_UP_SECONDS old
        self.earlier: MemberReport | None = None
        self.executed: deque[tuple[float, GTIDSet]] = deque()  # about one a second, the oldest first
        self.last_executed = GTIDSet()
        self.started = now  # when this process of the controller first reported
        self.brief_lives = 0
        self.receiving_at = self.down_at = float("-inf")
        self.shut_out, self.closed = Stopwatch(), Stopwatch()
        self.shut_out_at = float("-inf")
        self.committed, self.committed_in = GTIDSet(), (0, 0)

    def update(self, report: MemberReport, state: ClusterState, now: float) -> None:
        last, deadline = self.report, state.settings.silence_deadline
        if was_silent := now - self.at >= deadline:
            self.heard_since = now
        if was_silent or report.epoch != last.epoch:
            self.shut_out.stop()
        if proof(report) != proof(last):
            self.first = report
        if report.fenced_epoch != last.fenced_epoch:
            self.fenced_since = now
        if now - self.marked_at >= CAUGHT_UP_SECONDS:
            self._mark(report, now)
        if 0 < report.seq <= last.seq:  # each process numbers its reports from 1
            self.brief_lives = self.brief_lives + 1 if self.at - self.started < deadline else 0
            self.started = now
        elif now - self.started >= deadline:
            self.brief_lives = 0
        if is_untroubled(state, report) != is_untroubled(state, last):
            self.steady_since = now
        if last.mysql is not None and last.mysql.state is MySQLState.DOWN:
            self.down_at = now
        if seen := report.observation or last.observation:
            self.last_executed = seen.gtid_executed
        self._note_primary(report, state, now)
        self.report, self.at = report, now

    def _mark(self, report: MemberReport, now: float) -> None:
        self.marked, self.marked_at, self.earlier = report, now, self.marked
        if report.observation is not None:
            self.executed.append((now, report.observation.gtid_executed))
            while len(self.executed) > 1 and now - self.executed[1][0] >= BEHIND_SECONDS:
                self.executed.popleft()

    def _note_primary(self, report: MemberReport, state: ClusterState, now: float) -> None:
        """Compare two reports of the primary in a row (rules R16, R18)."""
        before, seen = self.report.observation, report.observation
        is_primary = report.member == state.primary and report.epoch == self.report.epoch == state.epoch
        if not is_primary or before is None or seen is None or report.mysql is None or self.report.mysql is None:
            self.closed.stop()
            return
        has_moved = seen.gtid_executed != before.gtid_executed
        self.closed.note(report.mysql.state is MySQLState.JOINING and not has_moved, now)
        # Crash recovery commits what nobody has acknowledged. The first commit after it vouches for all that.
        is_open = report.mysql.state is self.report.mysql.state is MySQLState.PRIMARY
        # The same holds for a passive replica that was promoted with more than the required GTIDs (rule R20).
        executed = seen.gtid_executed
        has_tail = is_zoned(state) and not executed <= state.required_gtids | executed.restrict(seen.server_uuid)
        counts = is_open and (has_moved or (seen.uptime_seconds >= RECOVERED_SECONDS and not has_tail))
        if counts and (self.committed <= seen.gtid_executed or state.has_promoted_since(*self.committed_in)):
            self.committed, self.committed_in = seen.gtid_executed, (state.incarnation, state.epoch)


def _is_between_attempts(report: MemberReport, state: ClusterState) -> bool:
    channel = report.observation.channel if report.observation else None
    if channel is None or not state.primary or channel.source != state.members[state.primary].mysql:
        return False
    return channel.receiver is ReceiverState.OFF and report.member not in state.locked


class ReportBook:
    """Keeps the reports. Times are seconds of one monotonic clock."""

    def __init__(self, now: float) -> None:
        self._kept: dict[str, _Kept] = {}
        self._listening_since = self._attended = now

    def add(self, report: MemberReport, state: ClusterState, now: float) -> None:
        """Store a report that just arrived.

        Reports arrive in order, because one connection carries them."""
        is_shut_out = self._is_shut_out(report, state)
        if kept := self._kept.get(report.member):
            kept.update(report, state, now)
        else:
            kept = self._kept[report.member] = _Kept(report, now)
        if is_shut_out:
            kept.shut_out_at = now
        # A replica that is shut out leaves its flusher, and its receiver stops for a moment.
        tries_anew = now - kept.shut_out_at < RECONNECT_SECONDS and _is_between_attempts(report, state)
        kept.shut_out.note(is_shut_out or (tries_anew and bool(kept.shut_out.seconds(now))), now)
        if state.primary and receives(state, report) and not self._holds_up_commits(report, state):
            kept.receiving_at = now

    def _holds_up_commits(self, report: MemberReport, state: ClusterState) -> bool:
        """Whether commits wait while this replica stands still. Its last observation then says nothing."""
        primary = self.latest(state.primary)
        waits = primary.mysql.commits_wait_seconds if primary and primary.mysql else 0.0
        return bool(waits) and report.pulse is not None and report.pulse.still_seconds >= CAUGHT_UP_SECONDS

    def executed_long_ago(self, member: str) -> GTIDSet:
        """Return what the member had executed at least BEHIND_SECONDS before its last report."""
        marks = self._kept[member].executed if member in self._kept else None
        return marks[0][1] if marks and marks[-1][0] - marks[0][0] >= BEHIND_SECONDS else GTIDSet()

    def _is_shut_out(self, report: MemberReport, state: ClusterState) -> bool:
        """Whether the member hears the primary's controller, but cannot replicate from its working mysqld."""
        primary = self.latest(state.primary)
        if primary is None or primary.mysql is None or primary.mysql.state is not MySQLState.PRIMARY:
            return False
        channel = report.observation.channel if report.observation else None
        if not (channel and channel.is_shut_out and channel.source == state.members[state.primary].mysql):
            return False
        if report.member in (*state.locked, *primary.locked) or (channel.flusher and report.flusher != ""):
            return False
        return report.hears_primary and primary.frozen_seconds < state.settings.election_timeout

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
                    running_seconds=now - kept.down_at,
                    hung_up_seconds=hung_up.get(name),
                    shut_out_seconds=kept.shut_out.seconds(kept.at),
                    fenced_seconds=now - kept.fenced_since,
                    brief_lives=kept.brief_lives,
                    first=kept.first,
                    earlier=kept.earlier,
                    executed_long_ago=self.executed_long_ago(name),
                    last_executed=kept.last_executed,
                    committed=kept.committed,
                    committed_in=kept.committed_in,
                    closed_seconds=kept.closed.seconds(kept.at),
                    steady_seconds=kept.at - max(kept.steady_since, kept.heard_since, kept.started),
                )
                for name, kept in self._kept.items()
            },
            listening_seconds=now - self._listening_since,
            version_seconds=now - version_since,
            failover_seconds=now - failover_since,
            voters=voters,
            learners=learners,
        )


def awaits_last_writes(state: ClusterState, own: MemberReport, report: MemberReport) -> bool:
    """Whether a switchover's target should look at its mysqld now, because of the old primary's `report`.

    Both look at the same time, once the writes have stopped. The target looks again only if it missed the last ones."""
    if (state.phase, state.target, state.previous_primary) != (Phase.SWITCHOVER, own.member, report.member):
        return False
    if report.fenced_epoch != state.epoch:
        return report.stopped_epoch == state.epoch and not state.engine.traits.elects_primary
    return own.observation is None or not report.holds <= own.observation.gtid_executed


def is_outdated_primary(state: ClusterState, report: MemberReport) -> bool:
    """Whether the log has named another primary since this report. A proxy must not be sent back by it."""
    return state.primary not in ("", report.member) and report.epoch < state.epoch


def is_first_write_near(state: ClusterState, primary: MemberReport | None) -> bool:
    """Whether a new primary needs nothing more from its replicas, as after a switchover. Tidying up can wait then."""
    seen = primary.observation if primary and state.phase is Phase.PROMOTING else None
    return seen is not None and 0 < state.source_acks <= seen.semi_sync.clients


def may_drain(state: ClusterState, primary: MemberReport) -> bool:
    """Whether a switchover drains the primary's sessions. Not if it flees from a fault, as a failover does."""
    mysql, seen = primary.mysql, primary.observation
    is_open = mysql is not None and mysql.state is MySQLState.PRIMARY and seen is not None and seen.writable
    return (
        is_open and state.settings.switchover_grace > 0 and not (primary.stall or primary.damage or disk_stall(primary))
    )


def awaits_drain(state: ClusterState, previous: MemberReport | None, waited: float) -> bool:
    """Whether a switchover of `waited` seconds still waits for the drain. `previous`: the old primary's report."""
    grace = state.settings.switchover_grace
    if state.phase is not Phase.SWITCHOVER or not grace or previous is None or previous.drained_version is None:
        return False
    return previous.drained_version < state.version and waited < drain_seconds(grace) + state.settings.report_interval


def news(report: MemberReport, deaf_seconds: float) -> tuple[object, ...]:
    """Return the urgent fields of a report. If one changes, the report is sent at once.

    GTID sets change all the time, so they wait for the next regular report."""
    mysql = report.mysql
    if mysql is None:
        log = report.witness_log
        return (report.version, report.fenced_epoch, log and (log.log, log.forgot, log.is_receiving, log.trouble))
    seen = mysql.observation
    return (
        report.version,
        report.fenced_epoch,
        report.locked,
        report.source_acks,
        report.ships,
        report.has_outside_acks,
        report.note,
        report.unfit,
        report.fitness.missing_rows,
        report.fitness.emptied,
        report.differs,
        report.unsynced,
        report.relaxed,
        report.forgot,
        report.failed_paths,
        mysql.unreplicated,
        mysql.stall is None,
        mysql.commits_wait_seconds > 0,
        mysql.state,
        mysql.errant,
        mysql.harmless,
        mysql.damage,
        mysql.needs_rebuild,
        mysql.long_statement,
        mysql.incomplete,
        seen and (seen.writable, seen.semi_sync.replica_enabled, seen.semi_sync.replica_status),
        seen and seen.channel and (seen.channel.receiver, seen.channel.hears(deaf_seconds)),
        seen and seen.semi_sync.clients,
        seen and [channel.runs for channel in seen.sources],
        seen and seen.group and seen.group.members,
    )
