"""What the leader knows when it decides: all members' reports and their ages."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

import msgspec

from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState
from raftctl.planner.refusal import Reason, Refusal
from raftctl.reports.facts import MemberReport, MySQLState
from raftctl.reports.observation import MySQLObservation, ReceiverState

UP_STATES = frozenset({MySQLState.PRIMARY, MySQLState.REPLICA, MySQLState.JOINING, MySQLState.FENCED})


CAUGHT_UP_SECONDS = 1.0  # a replica has nearly caught up if it holds what the primary had this long ago
BEHIND_SECONDS = 30.0  # waiting for a member with more lag counts as a stop of writes
ANNOUNCED_SECONDS = 60.0  # what was stopped on purpose is back within this time, even on a loaded host
CRASH_LOOP_LIVES = 3  # a controller that ends this often right after its start is as good as dead
LAG_SECONDS_MAX = 5.0  # a replica with more lag should not take over: writes would wait until it has caught up


class Seen(msgspec.Struct, frozen=True, kw_only=True):
    """The last report of a member. Ages are seconds on the leader's monotonic clock.

    `age`: time since the report arrived.
    `heard_seconds`: how long reports have been arriving. It restarts at 0 after a long gap.
    `receiving_age`: time since the last report that showed a working replication connection to any primary.
    `running_seconds`: time since its mysqld was last known to be down.
    `hung_up_seconds`: time since the member's controller closed its connection to the leader, or died.
        None if the member is connected. Also None if the leader closed the connection.
    `shut_out_seconds`: how long the member has tried in vain to connect to a primary that works.
    `fenced_seconds`: how long its reports have named the same `fenced_epoch`.
    `brief_lives`: how many processes of its controller in a row have ended right after their start.
    `first`: the first report after the last change in its `proof`.
        It tells which transactions the member had at that moment.
    `earlier`: a report that is at least CAUGHT_UP_SECONDS old, None if there is none yet.
    `executed_long_ago`: what its mysqld had executed at least BEHIND_SECONDS ago.
    `last_executed`: what it had executed when it last answered.
    `committed`: the most that it has committed as the primary, in the incarnation and epoch `committed_in`.
    `closed_seconds`: how long it has been a primary that neither accepts writes nor finishes a transaction.
    `steady_seconds`: how long `switch_back.is_untroubled` has not changed, without a silence or a restart."""

    report: MemberReport
    age: float
    heard_seconds: float = float("inf")
    receiving_age: float = float("inf")
    running_seconds: float = float("inf")
    hung_up_seconds: float | None = None
    shut_out_seconds: float = 0.0
    fenced_seconds: float = float("inf")
    brief_lives: int = 0
    first: MemberReport | None = None
    earlier: MemberReport | None = None
    executed_long_ago: GTIDSet = GTIDSet()
    last_executed: GTIDSet = GTIDSet()
    committed: GTIDSet = GTIDSet()
    committed_in: tuple[int, int] = (0, 0)
    closed_seconds: float = 0.0
    steady_seconds: float = 0.0

    @property
    def has_left_on_purpose(self) -> bool:
        return bool(self.report.leaving)


def proof(report: MemberReport) -> tuple[object, ...]:
    """Return the fields of a primary's report that say how its commits are acknowledged."""
    return report.version, report.locked, report.source_acks, report.ships


class ClusterView(msgspec.Struct, frozen=True):
    """All members' reports, and how long this controller has been receiving them.

    `listening_seconds`: how long this controller has been receiving reports. A pause of its process restarts this time.
    `version_seconds`: time since this controller applied the current version of the state.
    `failover_seconds`: time since this controller learned of the last failover. The failover may have begun earlier.
    `voters` and `learners`: Raft's configuration.
    `lease_timeout`: the longest election timeout under which a lease that may still run was granted.
    `resting`: locked-out replicas that have failed too often in a row to be admitted again now.
    `stopping`: replicas that have just announced a planned stop of their mysqld.
    `restarting`: members whose controllers have stopped on purpose.
    `primary_restarts`: a short time ago, the primary's mysqld had a planned stop, while no replica worked.
    `accepts_loss`: a person has accepted that the failover may lose data (`high_water.accepting_loss`)."""

    members: dict[str, Seen]
    listening_seconds: float
    version_seconds: float
    failover_seconds: float = float("inf")
    voters: tuple[str, ...] = ()
    learners: tuple[str, ...] = ()
    lease_timeout: float = 0.0
    resting: tuple[str, ...] = ()
    stopping: tuple[str, ...] = ()
    restarting: tuple[str, ...] = ()
    primary_restarts: bool = False
    accepts_loss: bool = False

    @classmethod
    def of(cls, reports: Mapping[str, MemberReport]) -> ClusterView:
        """Return the view of somebody who has just heard these reports, and has long waited for any others."""
        members = {name: Seen(report=report, age=0.0) for name, report in reports.items()}
        return cls(members, listening_seconds=float("inf"), version_seconds=float("inf"))

    @property
    def waited_seconds(self) -> float:
        """How long this leader has waited for reports on the current version of the state."""
        return min(self.version_seconds, self.listening_seconds)

    def report(self, state: ClusterState, member: str) -> MemberReport | None:
        """Return the member's last report if it arrived less than `silence_deadline` seconds ago."""
        seen = self.members.get(member)
        return seen.report if seen and seen.age < state.settings.silence_deadline else None

    def up(self, state: ClusterState, member: str) -> MemberReport | None:
        """Return the member's fresh report if its mysqld answers and its disk works."""
        report = self.report(state, member)
        mysql = report.mysql if report else None
        return report if mysql and mysql.state in UP_STATES and not mysql.disk_stalled else None

    def observation(self, state: ClusterState, member: str) -> MySQLObservation | None:
        """Return what the member's mysqld shows, if the member is `up`."""
        report = self.up(state, member)
        return report.observation if report else None

    def mysql_state(self, state: ClusterState, member: str) -> MySQLState | None:
        """Return the state of the member's mysqld. None for a witness, and without a fresh report."""
        report = self.report(state, member)
        return report.mysql.state if report and report.mysql else None

    def mysql_version(self, member: str) -> tuple[int, ...]:
        """Return the version that the member's mysqld had at its last report, however old. () if it is unknown."""
        return version_of(self.members[member].report.observation) if member in self.members else ()

    def series(self, member: str) -> tuple[int, ...]:
        """Return (8, 4) for MySQL 8.4.2. A replica may be unable to follow a source of a later series."""
        return self.mysql_version(member)[:2]

    def fenced(self, state: ClusterState, members: Iterable[str]) -> dict[str, MemberReport]:
        """Return the last reports, however old, of those `members` that are fenced in this epoch."""
        reports = {m: self.members[m].report for m in members if m in self.members}
        return {m: report for m, report in reports.items() if report.fenced_epoch == state.epoch}

    def why_not_up(self, state: ClusterState, member: str) -> Refusal:
        """Say why the member is unusable: its controller, its mysqld or its disk. Call it only if `up` returns None."""
        report = self.report(state, member)
        if report is None:
            return Refusal(Reason.NOT_REPORTING, f"{member}'s controller does not report", member)
        hangs = report.mysql is not None and report.mysql.state is MySQLState.UNRESPONSIVE
        text = disk_stall(report) or f"mysqld of {member} {'does not answer' if hangs else 'is down'}"
        return Refusal(Reason.MYSQLD_DOWN, text, member)

    def keeps_crashing(self, member: str) -> bool:
        """Whether the member's controller is in a crash loop. It reports at each start, so it hardly seems silent."""
        seen = self.members.get(member)
        return seen is not None and seen.brief_lives >= CRASH_LOOP_LIVES

    def silence_seconds(self, member: str) -> float:
        """Return how long this leader has listened for the member in vain."""
        seen = self.members.get(member)
        return min(seen.age if seen else float("inf"), self.listening_seconds)

    def silent(self, state: ClusterState, member: str) -> bool:
        """Whether no report from `member` has arrived for `silence_deadline` seconds."""
        return self.report(state, member) is None and self.listening_seconds >= state.settings.silence_deadline


def version_of(seen: MySQLObservation | None) -> tuple[int, ...]:
    """Return (8, 4, 3) for `8.4.3-3`, and () without an observation."""
    return tuple(map(int, re.findall(r"\d+", seen.version)[:3])) if seen else ()


def disk_stall(report: MemberReport | None) -> str:
    """Return a message if the member's MySQL disk is stalled or full, otherwise ""."""
    if report is None or report.mysql is None or not report.mysql.disk_stalled:
        return ""
    what = "has been full" if report.mysql.disk_full else "has completed no write"
    return f"the disk of {report.member}'s mysqld {what} for {report.mysql.disk_waits_seconds:.0f} s"


def receives(state: ClusterState, report: MemberReport | None) -> bool:
    """Whether the member is healthy and replicates from the current primary.

    Healthy means that both mysqld and its disk are working.
    With Group Replication, a member counts as replicating if it can reach a majority of the group."""
    observation = report.observation if report else None
    if report is None or report.mysql is None or report.mysql.state not in UP_STATES or report.mysql.disk_stalled:
        return False
    if observation is not None and observation.group is not None and observation.group.members:
        return observation.group.has_majority
    if observation is None or observation.channel is None or not state.primary:
        return False
    channel = observation.channel
    return channel.receiver is ReceiverState.ON and channel.source == state.members[state.primary].mysql
