"""Report this member's state to the leader. The primary gets a lease in reply (rule R7)."""

from __future__ import annotations

import asyncio
import dataclasses
import itertools
import logging
from collections.abc import Callable

import msgspec

from raftctl.controller.coordination import messages
from raftctl.controller.coordination.cluster_clock import ClusterClock
from raftctl.controller.coordination.known_members import KnownMembers
from raftctl.controller.coordination.leader import Leader
from raftctl.controller.process.tasks import wait_for
from raftctl.planner.evidence.trust import Use, distrust
from raftctl.planner.primary.lease import Lease
from raftctl.raftnode.raft_node import RaftNode
from raftctl.reports.facts import MemberReport, MySQLFacts

logger = logging.getLogger(__name__)


@dataclasses.dataclass(kw_only=True)
class Reporter:
    """Sends this member's reports to the leader, and if necessary to all members.

    It uses three callbacks:
    - `report(seq)` creates the report with the number `seq`.
    - `extended(is_new)` is called when this member gets a lease. `is_new` means that it had no valid lease before.
    - `missed()` is called repeatedly while this member waits in vain for a report from the primary's controller."""

    me: str
    raft: RaftNode
    leader: Leader
    known: KnownMembers
    lease: Lease
    report: Callable[[int], MemberReport]
    extended: Callable[[bool], None]
    missed: Callable[[], None]
    clock: Callable[[], float]
    wall: ClusterClock = dataclasses.field(default_factory=ClusterClock)

    def __post_init__(self) -> None:
        self._due = asyncio.Event()
        self._seq = itertools.count(1)
        self._all_told_at = float("-inf")
        self._server_uuid = ""
        self._leaving = False
        self._told: tuple[int, MySQLFacts | None] | None = None  # the last report's content; None: never skip the next

    def report_now(self) -> None:
        self._told = None
        self._due.set()

    def take_leave(self) -> None:
        """Send this process's last report. The primary's goes to all, so the next leader has it too."""
        self._leaving, self._told = True, None
        self._send(self.clock())

    async def run(self) -> None:
        while True:
            await wait_for(self._due, self.leader.pace.report_interval)
            self._due.clear()
            if not self.wall.is_settled() and self.raft.status().leader == self.me:
                self.wall.begin_to_settle()
            self._send(self.leader.attend())
            self.raft.heartbeat()  # send it together with the report, so that each peer wakes up only once
            if self.leader.misses_primary():
                self.missed()

    @property
    def _others(self) -> set[str]:
        return self.known.members.keys() - {self.me}

    @property
    def _other_voters(self) -> set[str]:
        return {name for name, member in self.known.members.items() if member.should_vote} - {self.me}

    def _send(self, now: float) -> None:
        report, hears = self.report(next(self._seq)), not self.leader.misses_primary()
        report = msgspec.structs.replace(report, hears_primary=hears)
        report = msgspec.structs.replace(report, unheard=self.leader.unheard(self._other_voters), leaving=self._leaving)
        if self._repeats(report):
            return
        self.lease.asked(report.seq, now)
        if receivers := self._receivers(report, now):
            stamped = msgspec.structs.replace(_for_peers(report), clock=self.wall.stamp())
            body = messages.encode(messages.ReportMessage(stamped, self.known.newest.number))
            for peer in receivers:
                self.raft.send_app(peer, body)
        self.heard(self.me, report)

    def _receivers(self, report: MemberReport, now: float) -> set[str]:
        """Return who gets this report: usually only the leader, sometimes all members.

        The primary always reports to all members, so that each can notice a failure. Other members report to all only
        from time to time, to save CPU time. That is enough for a new leader to know their state. Members without a
        vote need those reports too: to agree on who makes a backup, and to notice equal server ids."""
        leader = self.raft.status().leader
        uuid, before = report.observation.server_uuid if report.observation else "", self._server_uuid
        self._server_uuid = uuid  # the primary needs it to tell this replica from an outsider
        is_for_all = self.leader.concerns_all(report) or uuid != before
        is_for_all |= bool(report.fenced_epoch and report.harmless)  # the others need these before they follow it
        pause = min(1.0, self.leader.pace.silence_deadline / 2)
        if not is_for_all and now - self._all_told_at < pause:
            return self._others & {leader} if leader else self._other_voters
        self._all_told_at = now
        return self._others

    def _repeats(self, report: MemberReport) -> bool:
        """Whether to skip this report, because it says the same as the previous report.

        Two reports in a row are never skipped. The primary skips none, because its reports renew its lease."""
        told, self._told = self._told, (report.version, report.mysql)
        is_waiting = report.unanswered_seconds >= self.leader.pace.report_interval
        repeats = report.lease_seconds is None and self._told == told and not is_waiting
        if repeats:
            self._told = None
        return repeats

    def heard(self, peer: str, report: MemberReport) -> None:
        """Store a report from `peer`. Send it a lease if the leader grants one."""
        if report.member != peer:
            logger.warning("ignored a report from %s: it claims to come from %s", peer, report.member)
            return
        if report.clock:  # its own report has none
            self.wall.heard(peer, report.clock)
        grant = self.leader.heard(report)
        if grant is not None and peer == self.me:
            self.granted(grant)
        elif grant is not None:
            self.raft.send_app(peer, messages.encode(grant))

    def granted(self, grant: messages.LeaseGrant) -> None:
        """Start or extend this member's lease when a grant arrives from the leader."""
        is_new = self.lease.remaining(grant.epoch, self.clock()) <= 0
        # The leader may not have applied a shorter election timeout yet.
        self.lease.granted(seq=grant.seq, epoch=grant.epoch, ttl=min(grant.ttl, self.leader.settings.lease_ttl))
        self.extended(is_new)


def _for_peers(report: MemberReport) -> MemberReport:
    """Leave out the part of `gtid_purged` that no peer needs. On an old server it is half of the report.

    With semi-sync, peers only ask which harmless transactions are purged (`planner.local.errant_repair.missing`),
    and whether a fenced member that cannot be promoted can send its last writes (`planner.semi_sync.last_writes`)."""
    mysql, seen = report.mysql, report.observation
    if mysql is None or seen is None or seen.group is not None or not seen.gtid_purged:
        return report
    if report.fenced_epoch and distrust(report, Use.FAILOVER):
        return report
    seen = msgspec.structs.replace(seen, gtid_purged=seen.gtid_purged & mysql.harmless)
    return msgspec.structs.replace(report, mysql=msgspec.structs.replace(mysql, observation=seen))
