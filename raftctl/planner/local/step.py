"""All that a controller decides about its own mysqld. The reconciler and the simulation both drive this class.

One round: call `probes`, probe mysqld and call `observed`; ask `turn` before each action of the plan; report the action
with `begins`, and then with `done` or `failed`. At any time, also during a round: call `mysqld_starts` for each notice
of the pre-start check, `heard` for each report, `state_changed` for each new state, and `overdue` several times in a
lease. What the last two return is carried out at once. Times are monotonic seconds."""

from __future__ import annotations

import enum
from collections.abc import Mapping
from typing import Final

from msgspec.structs import replace

from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.engines import rules_for
from raftctl.planner.evidence.reports import is_outdated_primary
from raftctl.planner.group.memory import why_to_end
from raftctl.planner.local import actions as do
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.planner.local.drain import Drain
from raftctl.planner.local.failsafe import Agreement, TermsKeeper
from raftctl.planner.local.lag import LagMeter
from raftctl.planner.local.memory import Memory
from raftctl.planner.local.proofs import Answer
from raftctl.planner.local.stalls import HANGING_SECONDS
from raftctl.planner.plans import LocalPlan
from raftctl.planner.primary.failsafe import Permit
from raftctl.planner.primary.lease import Lease
from raftctl.planner.view import UP_STATES
from raftctl.reports.clocks import ClockOffset
from raftctl.reports.facts import MemberReport, MySQLState

Heard = Mapping[str, MemberReport]  # only of the members that are not silent

_LOOKING_SHARE: Final = 0.5  # of a lease. With less left, the failsafe gathers its proof
_LED_SHARE: Final = 0.75  # with less left, no leader has answered for an election timeout
_LAST_SHARE: Final = 0.2  # without a proof by then, an orderly stop is better than the fence
_AFTER_DRAIN: Final = (do.StopWriting, do.BecomePrimary)


class Turn(enum.Enum):
    """What becomes of the next action of a plan. Unless it runs, the actions after it do not either."""

    RUN = enum.auto()
    REPLAN = enum.auto()  # what justified it has changed: probe again at once
    REST = enum.auto()  # probe again after the usual pause
    DRAIN = enum.auto()  # ask again when the drain has ended


class LocalStep:
    """`was_primary`: the last process has left terms of the failsafe.

    `returns`: `force-members` has excluded this host, so its Raft log may be empty although the cluster is not new."""

    def __init__(self, memory: Memory, lease: Lease, now: float, *, was_primary: bool, returns: bool = False) -> None:
        self._me, self._returns = memory.report.member, returns
        self.memory, self.lease = memory, lease
        self.drain = Drain(self._me, now)
        self.terms = TermsKeeper(self._me, is_inherited=was_primary)
        self.permit = Permit()
        self.lag = LagMeter()
        self.watchdog_until = float("-inf")  # the end of the watchdog's permit, as it has last told
        self.confirmed = False  # a majority has confirmed that the applied state is current
        self.started_read_only = False  # the pre-start check has said so, and no probe has succeeded since
        self.last_probe = ProbeResult(0, state=MySQLState.UNKNOWN)
        self.opened_epoch: int | None = None  # until a probe has a result
        self._may_have_opened = False  # since the last observation
        self._was_seen_closed = False  # to clients and to sources, and no action has tried to open it since
        self._seen_at = now
        self._may_yet_open = False  # mysqld has not answered an attempt to open it, and may still carry that out
        self._running: do.Action | None = None
        self.is_probing = False
        self._is_probe_late = False  # it began before the last notice, so its result is about the previous process
        self._has_run = False  # a probe has found a process since the last notice

    # --- a round ---------------------------------------------------------------------------------------

    def probes(self) -> None:
        self.is_probing = True

    def observed(
        self, planned: ClusterState, probe: ProbeResult, known: Circumstances, state: ClusterState, now: float
    ) -> LocalPlan:
        """`planned` and `known.confirmed` were read before the probe, and `state` after it."""
        known = replace(
            known,
            lease_valid=self.lease.remaining(state.epoch, now) > 0,
            was_primary=self.terms.is_inherited,
            is_draining=self.drain.is_awaited(state, known.heard, now),
            started_read_only=self.started_read_only,
        )
        if self.confirmed and self._serves_on(state, now):
            known = replace(known, note="still accepts writes: the switchover waits for the controllers' quorum")
        has_ended = probe.state is MySQLState.DOWN and self.last_probe.state is not MySQLState.DOWN
        if probe.observation is not None or has_ended:
            self._may_have_opened = False
        self._revise_notice(probe)
        if probe.observation is not None or probe.state is not None:  # a late answer says nothing
            self.opened_epoch = None
        if (seen := probe.observation) is not None:
            self._seen_at = now
            self._was_seen_closed = seen.is_read_only and not any(source.applies for source in seen.sources)
        elif has_ended:  # the next process may start writable
            self._was_seen_closed = self._may_yet_open = False
        self.last_probe = probe
        return self.memory.observed(planned, probe, known, now)

    def _revise_notice(self, probe: ProbeResult) -> None:
        """The notice of a read-only start holds until the new process has answered or ended."""
        is_late, self._is_probe_late, self.is_probing = self._is_probe_late, False, False
        if is_late:
            return
        is_down = probe.state is MySQLState.DOWN
        if probe.observation is not None or (is_down and self._has_run):
            self.started_read_only = False
        self._has_run = not is_down

    def turn(self, action: do.Action, planned: ClusterState, state: ClusterState, heard: Heard, now: float) -> Turn:
        """The gate. An action that closes runs whatever has happened since `planned`; one that opens does not."""
        is_outdated = state.version != planned.version
        if not self.memory.is_due(action, planned, now):
            return Turn.REST
        if planned.phase is Phase.SWITCHOVER and isinstance(action, _AFTER_DRAIN):
            return Turn.REPLAN if is_outdated else self._in_switchover(state, heard, now)
        if isinstance(action, do.OPENING) and is_outdated:
            return Turn.REPLAN
        if isinstance(action, do.FollowSource) and not self._may_be_open(state, now):
            return Turn.REST
        if isinstance(action, do.EnableWrites) and not self._may_be_open(state, now):
            return Turn.REPLAN
        return Turn.RUN

    def _in_switchover(self, state: ClusterState, heard: Heard, now: float) -> Turn:
        if self.drain.is_awaited(state, heard, now):
            return Turn.DRAIN
        return Turn.REST if self._serves_on(state, now) else Turn.RUN

    def begins(self, action: do.Action, now: float) -> None:
        self.memory.begins(action, now)
        self._running = action
        self._may_have_opened |= isinstance(action, do.EnableWrites)
        if isinstance(action, do.EnableWrites | do.FollowSource):  # mysqld may have restarted since the plan was made
            self._was_seen_closed = self.started_read_only = False

    def done(self, action: do.Action, epoch: int, now: float, answer: Answer = None) -> None:
        """`epoch`: that of the state in which it was planned."""
        self._ended(action)
        self.memory.done(action, epoch, now, answer)
        if isinstance(action, do.EnableWrites):
            self.opened_epoch = epoch
        if isinstance(action, do.StopWriting):  # it ends the sessions that the controller has abandoned
            self._may_yet_open = False

    def failed(
        self, action: do.Action, error: str, *, lock_wait: bool = False, code: int = 0, is_unanswered: bool = False
    ) -> None:
        """`is_unanswered`: the deadline of a statement has passed, and mysqld may still run it."""
        self._ended(action)
        self._may_yet_open |= is_unanswered and isinstance(action, do.EnableWrites | do.FollowSource)
        self.memory.failed(action, error, lock_wait=lock_wait, code=code)

    def _ended(self, action: do.Action) -> None:
        if type(action) is type(self._running):  # fencing runs beside other actions
            self._running = None

    # --- without waiting for a probe -------------------------------------------------------------------

    def mysqld_starts(self, *, read_only: bool) -> None:
        """The previous process has ended, whether or not a probe has noticed that."""
        self.started_read_only, self._is_probe_late = read_only, self.is_probing
        self._has_run = self._was_seen_closed = self._may_yet_open = False

    def heard(self, report: MemberReport, state: ClusterState, now: float, uptime: ClockOffset | None = None) -> None:
        """The primary's reports tell this member how far it is behind. `uptime`: the sender's at `now`, if known."""
        if report.member == state.primary:
            self.lag.heard(report)
            age = max(uptime.least - report.clock.uptime, 0.0) if uptime and report.clock else 0.0
            self.memory.write_ages.heard(report, now, age_seconds=age)

    def state_changed(self, before: ClusterState, after: ClusterState, now: float) -> LocalPlan:
        """When a failover begins, the old primary is fenced. In a MySQL group, an action that hangs ends mysqld."""
        self.drain.state_changed(before, after, self.memory.report if self.confirmed else None, now)
        if after.phase is not Phase.FAILOVER or after.epoch == before.epoch:
            return LocalPlan()
        if not rules_for(after.engine).needs_lease:
            why = why_to_end(self._running, after)
            return LocalPlan((do.LeaveGroup(kill=True),), note=why) if why else LocalPlan()
        is_deposed = after.previous_primary == self._me and self.confirmed
        if is_deposed and self.last_probe.observation and self.may_be_writable:
            return LocalPlan((do.Fence(f"epoch {after.epoch} begins"),))
        return LocalPlan()

    def needs_permission(self, state: ClusterState) -> bool:
        """Whether `overdue` may have something to fence. A mysqld that does not answer may still serve clients."""
        # Bootstrap makes a primary read-only just before the cluster begins: only a later probe tells its state.
        is_before_cluster = not self.memory.report.epoch and not self._returns
        may_serve = self.may_be_writable and self.last_probe.state is not MySQLState.DOWN
        return may_serve and rules_for(state.engine).needs_lease and not is_before_cluster

    def overdue(self, state: ClusterState, now: float) -> do.Fence | None:
        """Fence mysqld when its lease has expired (rule R7), unless the failsafe holds (rule R14)."""
        is_over = self.lease.is_over(now, ttl=state.settings.lease_ttl)
        if is_over and self.needs_permission(state) and not self.failsafe_seconds(state, now):
            return do.Fence("the permission to accept writes (lease) has expired")
        return None

    # --- the failsafe ----------------------------------------------------------------------------------

    def terms_to_store(self, state: ClusterState, reports: Mapping[str, MemberReport]) -> Agreement | None:
        """Until a majority has confirmed the state, the terms of the last process stay."""
        return self.terms.to_store(state, reports) if self.confirmed else None

    def needs_look(self, state: ClusterState, now: float) -> bool:
        """Whether the caller is to look who receives from mysqld, and tell `permit`."""
        return self.may_be_writable and self.lease.left(now) < _LOOKING_SHARE * state.settings.lease_ttl

    def failsafe_seconds(self, state: ClusterState, now: float) -> float:
        """Return for how long the failsafe lets a writable mysqld stay so.

        On an overloaded host, often only one of the two processes gets its looks in time. So either's proof counts."""
        takes_its_word = self.terms.has_terms and self.watchdog_until > self.permit.refutes_until
        by_watchdog = self._seconds_until(self.watchdog_until, state, now) if takes_its_word else 0.0
        return max(self.own_failsafe_seconds(state, now), by_watchdog)

    def own_failsafe_seconds(self, state: ClusterState, now: float) -> float:
        """Tell the watchdog only this part. Else its own proof would come back to it, even after it has revoked it."""
        return self._seconds_until(self.permit.until, state, now)

    def _seconds_until(self, until: float, state: ClusterState, now: float) -> float:
        return 0.0 if self.confirmed and state.serving != self._me else max(0.0, until - now)

    def _serves_on(self, state: ClusterState, now: float) -> bool:
        """Whether the old primary of a switchover keeps its writes, because nobody could promote the target now."""
        seen, share = self.memory.report.observation, self.lease.left(now) / state.settings.lease_ttl
        may_last = (self.terms.has_terms and share >= _LAST_SHARE) or self.failsafe_seconds(state, now) > 0
        return state.steps_down(self._me) and share < _LED_SHARE and may_last and bool(seen and seen.writable)

    # --- what others ask -------------------------------------------------------------------------------

    @property
    def may_be_writable(self) -> bool:
        """Whether mysqld may be accepting writes. True if that is unknown.

        Exception: return False for a mysqld that started read-only and has never answered. The cause may be that
        raftctl's MySQL account is broken. raftctl must not kill that mysqld, or nobody could repair the account."""
        seen = self.memory.report.observation
        return not self.started_read_only and (seen is None or seen.accepts_writes or self._may_have_opened)

    def may_be_or_become_writable(self, state: ClusterState, now: float) -> bool:
        """Whether the watchdog must take a silent mysqld for writable, and so kill it when no permission is left.

        A primary with a lease may be opened at any moment. Without a lease it cannot be, so a read-only one stays up:
        else every slow start would end in a kill, and `force-members` would never reach it.

        A person can open it too, so an observation counts only for as long as a mysqld may hang."""
        is_seen_closed = self._was_seen_closed and now - self._seen_at < HANGING_SECONDS
        stays_closed = (self.started_read_only or is_seen_closed) and self.lease.left(now) == 0
        return self.may_be_writable or self._may_yet_open or (state.primary == self._me and not stays_closed)

    def is_open_primary(self, state: ClusterState, now: float) -> bool:
        """Whether mysqld serves as primary, with a lease or the failsafe if needed (`GET /primary`).

        A single late answer from mysqld does not make this False, because HAProxy would disconnect all clients."""
        mysql, rules = self.memory.report.mysql, rules_for(state.engine)
        if self.confirmed and rules.needs_lease and state.steps_down(self._me) and not self._serves_on(state, now):
            return False  # before mysqld refuses writes, so that a client gets one error and not two
        if self.failsafe_seconds(state, now) and mysql and mysql.state in UP_STATES and mysql.observation:
            return mysql.observation.writable  # the state may be unknown: no majority has answered since the start
        seen = mysql.observation if mysql and mysql.state is MySQLState.PRIMARY else None
        if seen is None or rules.describe(state, self._me, seen) is not MySQLState.PRIMARY:
            return False
        return self._may_be_open(state, now) and not is_outdated_primary(state, self.memory.report)

    def takes_clients(self, state: ClusterState, now: float) -> bool:
        """Like `is_open_primary`, but True at once when mysqld has been made writable: clients wait for this."""
        return (self.opened_epoch == state.epoch and state.primary == self._me) or self.is_open_primary(state, now)

    def _may_be_open(self, state: ClusterState, now: float) -> bool:
        return self.lease.remaining(state.epoch, now) > 0 or not rules_for(state.engine).needs_lease
