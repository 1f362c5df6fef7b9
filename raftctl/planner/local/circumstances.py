"""What a controller passes to `Memory.observed`: the probe of mysqld, and what its watchers have found."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from raftctl.cluster.gtid import GTIDSet
from raftctl.planner.local.errant_repair import Findings
from raftctl.planner.local.flusher import FlusherFacts
from raftctl.planner.local.waiting import Job
from raftctl.reports.facts import Blocker, Fitness, LongStatement, MemberReport, MySQLState, PathFailure, Stall
from raftctl.reports.observation import MySQLObservation


class ProbeResult(msgspec.Struct, frozen=True):
    """The result of one probe of mysqld. `session` increases with every new connection.

    If the probe fails, `observation` is None and `state` is DOWN, UNRESPONSIVE or UNKNOWN.
    Exception: after a timeout, `state` is None if it is too early to declare mysqld UNRESPONSIVE."""

    session: int
    observation: MySQLObservation | None = None
    state: MySQLState | None = None
    error: str = ""


class Circumstances(msgspec.Struct, frozen=True, kw_only=True):
    """What the controller knows besides the result of probing mysqld.

    The classes LocalContext and MySQLFacts explain most fields."""

    confirmed: bool  # the controller has caught up with the leader. Read it before the probe, like the cluster state
    ships: bool = False  # the shipper has not ended. Read this before the probe, too
    lease_valid: bool = False
    was_primary: bool = False  # the controller's last process ended as the primary's
    incomplete: bool = False
    unverified: bool = False
    errant: GTIDSet = GTIDSet()
    reports: Mapping[str, MemberReport] = {}
    findings: Findings = Findings()
    password_in_use: bool = True
    disk_waits_seconds: float = 0.0
    unanswered_seconds: float = 0.0  # without the time in which mysqld was busy
    started_read_only: bool = False  # mysqld has started, but not answered yet
    fitness: Fitness = Fitness()
    rebuildable: bool = False
    unsynced: bool = False
    forgot: bool = False
    flushed: bool = False
    torn: bool = False
    flusher: FlusherFacts = FlusherFacts()
    relaxed: bool = False
    silent: frozenset[str] = frozenset()  # their `reports` are out of date

    is_copy: bool = False  # the other controllers have found another machine at this member's address
    killed: bool = False
    rebuilding: bool = False
    disk_full: str = ""
    damage: str = ""
    saved: str = ""
    note: str = ""
    job: Job = Job()
    blockers: tuple[Blocker, ...] = ()
    long_statement: LongStatement | None = None
    rebuild_obstacle: str | None = ""
    applier_awaits_members: bool = False  # on a group's new primary, it stands in a commit that writes nothing
    stall: Stall | None = None
    commit_is_slow: bool = False
    is_draining: bool = False
    failed_paths: dict[str, PathFailure] = {}
    answering_sources: frozenset[str] = frozenset()
    unchecked_sources: frozenset[str] = frozenset()
    kept_backlog: GTIDSet = GTIDSet()
    spare_backlog: GTIDSet = GTIDSet()

    @property
    def heard(self) -> dict[str, MemberReport]:
        return {name: report for name, report in self.reports.items() if name not in self.silent}
