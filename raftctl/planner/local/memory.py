"""What one controller remembers about its mysqld between two observations.

The caller passes each observation to `Memory.observed()`, which returns a plan and updates the report
for the other controllers. The caller runs the plan's actions one by one. After each action, it calls
`done()` or `failed()`. This module has no threads, connections or clock, so simulations can use it too."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import msgspec

from raftctl.advice import Advice
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.settings.durability import can_do_without_a_replica, may_lower_acks, stand_ins
from raftctl.cluster.state import ClusterState, Engine, Phase
from raftctl.planner.engines import MysqldRules, rules_for
from raftctl.planner.evidence import rehearsal
from raftctl.planner.evidence.high_water import Held, HighWater
from raftctl.planner.evidence.verdict import has_successor, is_slow
from raftctl.planner.group.context import group_context
from raftctl.planner.group.memory import GroupMemory
from raftctl.planner.local import actions as do
from raftctl.planner.local.apply_rate import ApplyRate
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.planner.local.errant_repair import amend
from raftctl.planner.local.flusher import FlusherChoice
from raftctl.planner.local.lag import WriteAges
from raftctl.planner.local.movement import SETTLED, Movement
from raftctl.planner.local.outside_acks import OutsideAcks
from raftctl.planner.local.own_facts import own_unreplicated, unanswered_facts
from raftctl.planner.local.pacing import RETRY_SECONDS, ActionBackoff, Pace, closes, delays_change
from raftctl.planner.local.proofs import Answer, Proofs
from raftctl.planner.local.replicated import Replicated
from raftctl.planner.local.sources import Following
from raftctl.planner.local.stalls import (
    APPLIER_SECONDS,
    HANGING_SECONDS,
    ApplierRetryBackoff,
    AwaitedMembers,
    JoinBackoff,
    StalledCommits,
    Stopwatch,
    closed_primary,
    reset_applier,
    stalled_applier,
)
from raftctl.planner.local.synced import SyncedBacklog
from raftctl.planner.local.waiting import WaitMeter
from raftctl.planner.local.witness_log import may_ship
from raftctl.planner.plans import (
    Authority,
    CatchUp,
    Commits,
    Data,
    Due,
    LocalContext,
    LocalPlan,
    LogToFetch,
    Suitability,
)
from raftctl.planner.semi_sync import last_writes, recovery
from raftctl.planner.semi_sync.catch_up import Limits, Relaxation
from raftctl.planner.view import ClusterView, receives
from raftctl.reports.differences import differs
from raftctl.reports.facts import BROKEN_RELAY_LOG, STALLED_SECONDS, MemberReport, MySQLFacts, MySQLState
from raftctl.reports.observation import MySQLObservation

FIRST_WRITE_SECONDS: Final = 1.0  # clients usually send their first write within this time after a promotion
ACCOUNTS_SECONDS: Final = 30.0  # the time between two checks that all replication accounts exist
TEST_SECONDS: Final = 3.0  # the shortest time between two empty transactions that test the commit
REPAIR_SECONDS: Final = 5.0  # the same for repairs of accounts


def _authority(known: Circumstances) -> Authority:
    if not known.confirmed:
        return Authority.UNCONFIRMED
    return Authority.LEASED if known.lease_valid else Authority.CONFIRMED


def _data(known: Circumstances) -> Data:
    if known.incomplete:
        return Data.INCOMPLETE
    return Data.UNVERIFIED if known.unverified else Data.WHOLE


class Memory:
    """What a controller remembers about its mysqld. From this, it plans the next actions.

    `report` is the latest report for the other members. Times are monotonic seconds.
    Only tests pass `rules` or `limits` to the constructor."""

    def __init__(
        self,
        me: str,
        now: float,
        *,
        held: Held = Held(),  # noqa: B008 (frozen)
        rules: Callable[[Engine], MysqldRules] = rules_for,
        limits: Limits = Limits(),  # noqa: B008 (frozen)
    ) -> None:
        self._me = me
        self._rules = rules
        self.proofs = Proofs()
        self.report = MemberReport(member=me, seq=0, version=0, epoch=0)
        self.failure = ""
        self._not_rebuilt = ""  # why the last rebuild failed
        self._lock_wait = False  # the last action timed out waiting for a lock
        self._may_commit = True  # mysqld may be writable or have a waiting commit; assumed until it answers
        self._is_starting = self._is_draining = self._has_lost_power = False
        self._has_caught_up = False  # since the last probe
        self._epoch_at = now
        self._opened_at = float("-inf")
        self._begun_at: dict[type[do.Action], float] = {do.CheckAccounts: now}
        self._was_repairing = False  # since the last plan
        self.high_water = HighWater(held)
        self.went_backwards = ""  # how, at the last probe
        self.is_slow = False  # known only in a MySQL group, where the member itself must act on it
        self.stands_by = False  # it waits for the new primary's backlog, so that member's reports must trigger a probe
        self.movement = Movement(now)
        self.write_ages = WriteAges()
        self.waiting = WaitMeter(me)
        self._awaited = AwaitedMembers()
        self._same_transaction = Stopwatch()
        self._twin = ""
        self._replaces_relay_log = False
        self._pace = Pace()
        self._backoff = ActionBackoff()
        self._planned: tuple[do.Action, ...] = ()
        self.errant_to_keep = GTIDSet()  # see `LocalPlan.keeps_errant`
        self._commits = StalledCommits()
        self.outside_acks = OutsideAcks()
        self.synced = SyncedBacklog()
        self._replicated = Replicated()
        self._flusher = FlusherChoice()
        self._applier = stalled_applier()
        self._reset = reset_applier()
        self._rate = ApplyRate()
        self._closed = closed_primary()
        self._applier_backoff = ApplierRetryBackoff()
        self._join_backoff = JoinBackoff()
        self._fetches = last_writes.Attempts()
        self._group = GroupMemory()
        self._relaxation = Relaxation(limits)
        self._following = Following(me)

    # --- observing -------------------------------------------------------------------------------------

    def observed(self, state: ClusterState, probe: ProbeResult, known: Circumstances, now: float) -> LocalPlan:
        """Record the result of a probe of mysqld, update `report`, and return what to do next.

        The caller must read `state` before it probes. Otherwise the report could pair a new state with old facts."""
        self.proofs = self.proofs.in_session(probe.session)
        probe = self._with_unsynced_backlog(probe, known)
        known = self._with_own_findings(state, probe, known, now)
        self._revise_proofs(probe.observation, known)
        if state.epoch != self.report.epoch:
            self.failure = ""  # the failure is from an earlier epoch
        if state.epoch != self.report.epoch or known.is_draining:
            self._epoch_at = now
        self._is_draining, self._has_lost_power = known.is_draining, known.forgot or known.torn
        seen, self._is_starting = probe.observation, known.started_read_only
        if seen is not None:
            seen = self.outside_acks.note(state, seen, known.reports, now)
            probe = msgspec.structs.replace(probe, observation=seen)
        for detector in (
            self._commits,
            self._closed,
            self._applier,
            self._reset,
            self._rate,
            self._applier_backoff,
            self._join_backoff,
        ):
            detector.note(seen, now)
        self._backoff.note(state.version, now)
        self._note_replicated(state, probe, known)
        self._flusher.note(state, self._me, seen, known.flusher, known.heard.get(state.source_of(self._me)), now)
        if probe.state is MySQLState.DOWN or known.started_read_only:
            self._group.mysqld_starts()
        context = self._group.observed(state, seen, self._context(state, seen, known, now), now)
        self.stands_by = context.catch_up is CatchUp.STAND_BY and state.engine.traits.uses_channel
        plan = LocalPlan(note=probe.error)
        if seen is not None:
            self._may_commit = not seen.has_no_client_waiting
            plan = self._plan(state, seen, context, known, now)
        elif probe.state is MySQLState.UNRESPONSIVE:
            plan = LocalPlan(self._end_unresponsive(state, known), note=probe.error)
        if seen is not None and not plan.actions:
            self._lock_wait = False  # no action needs the lock now
        self._planned = plan.actions
        self.errant_to_keep = plan.errant if plan.keeps_errant else GTIDSet()
        self.report = self._make_report(state, probe, plan, context, known, now)
        self._note_progress(state, seen, known, now)
        return plan

    def _with_unsynced_backlog(self, probe: ProbeResult, known: Circumstances) -> ProbeResult:
        """Without the flusher's mark, either mysqld syncs each event, or a power cut makes this member forget."""
        if (seen := probe.observation) is None:
            return probe
        in_memory = self.synced.note(probe.session, seen)
        if not (in_memory and known.flushed):
            return probe
        return msgspec.structs.replace(probe, observation=msgspec.structs.replace(seen, in_memory=in_memory))

    def _note_replicated(self, state: ClusterState, probe: ProbeResult, known: Circumstances) -> None:
        held, seen = self.high_water.held, probe.observation
        if seen is None or not known.confirmed or state.primary != self._me or not stand_ins(state):
            self._replicated.stop()
            return
        found = self._replicated.note(held.replicated, state, probe.session, seen, known.reports)
        self.high_water.held = msgspec.structs.replace(held, replicated=found)

    def _revise_proofs(self, seen: MySQLObservation | None, known: Circumstances) -> None:
        # An fsync can fail while mysqld runs.
        if self.went_backwards or (known.forgot and (self._has_caught_up or not self.report.forgot)):
            self.proofs = msgspec.structs.replace(self.proofs, relay_log_replaced=False, primary_executed=None)
        self._has_caught_up = False
        if seen is not None and seen.channel is not None and seen.channel.applier_running and self.proofs.start_failed:
            self.proofs = msgspec.structs.replace(self.proofs, start_failed=False)

    def _plan(
        self, state: ClusterState, seen: MySQLObservation, context: LocalContext, known: Circumstances, now: float
    ) -> LocalPlan:
        """Return the engine's plan, with what both engines add to it."""
        if known.is_copy and seen.is_read_only:  # it has the real member's account and UUID (rule R24)
            stop = (do.StopReceiver(),) if seen.receiver_runs else ()
            return LocalPlan(stop, note=f"does not replicate: another machine is {self._me}")
        rules = self._rules(state.engine)
        plan = rules.decide_local(state, self._me, seen, context)
        plan = amend(plan, state, seen, rules.describe(state, self._me, seen), context, known.findings)
        if known.was_primary and not known.confirmed and state.primary != self._me and seen.writable:
            # `state` may be a snapshot from before this member's promotion. Lease and failsafe decide (R7, R14).
            plan = LocalPlan(note="waits for the controllers' quorum")
        applies = seen.channel is None or seen.channel.applier_running  # else a DBA may be skipping a transaction
        is_blocked = applies and self._applier.is_due(now) and seen.gtid_reserved & seen.holds
        if is_blocked and not any(map(closes, plan.actions)):
            plan = msgspec.structs.replace(plan, actions=(do.FreeGTIDs(), *plan.actions))
        if state.sources or state.copied_gtids or seen.sources:
            plan = self._following.amend(plan, state, seen, context, known.heard, now)
        return self._with_repair(state, plan, known, now)

    def _with_own_findings(
        self, state: ClusterState, probe: ProbeResult, known: Circumstances, now: float
    ) -> Circumstances:
        """Add to `known` whether mysqld has gone backwards (rule R16), and whether it has another member's identity."""
        seen, self.went_backwards = probe.observation, ""
        if known.incomplete or known.unverified:
            self.high_water.replaced(state)
        elif seen is not None and (known.confirmed or self.high_water.held != Held()):
            # A first mark waits for a confirmed log: in a replayed one, past promotions would look new.
            self.went_backwards = self.high_water.note(state, self._me, probe.session, seen, now)
        own = known.failed_paths.get(self._me)
        if not (own and own.lasts and own.code == BROKEN_RELAY_LOG):
            self._replaces_relay_log = False
        elif not self._replaces_relay_log and state.primary and receives(state, self.report):
            # Only while it can catch up at once. Without a primary, its applier can still read the deleted files.
            self._replaces_relay_log = True
            self.high_water.lost_files()
            self.went_backwards = own.text
        if self.high_water.held.forgot and not known.forgot:
            known = msgspec.structs.replace(known, forgot=True)
        if seen is not None and seen.group is not None:
            self.is_slow = is_slow(state, ClusterView.of(known.heard), self._me)
        self._twin = rehearsal.twin(state, self._me, seen or self.report.observation, known.reports)
        if self._twin:
            known = msgspec.structs.replace(known, fitness=msgspec.structs.replace(known.fitness, unfit=self._twin))
        return known

    def _with_repair(self, state: ClusterState, plan: LocalPlan, known: Circumstances, now: float) -> LocalPlan:
        if self._was_repairing:  # the pause begins only now, or slow repairs would leave no turn to the other actions
            self._was_repairing, self._begun_at[do.RepairAccounts] = False, now
        is_due = known.confirmed and self._since(do.RepairAccounts, now) >= REPAIR_SECONDS
        if not is_due or any(map(closes, plan.actions)):
            return plan
        repair = rehearsal.repair(state, self._me, known.failed_paths, known.heard)
        if repair is None or not self._backoff.is_due(repair, now, is_urgent=False):
            return plan
        # Without its own privileges, the controller's other actions fail. Else they must not wait for this one.
        return msgspec.structs.replace(plan, actions=(repair, *plan.actions) if repair.own else (*plan.actions, repair))

    def _note_progress(
        self, state: ClusterState, seen: MySQLObservation | None, known: Circumstances, now: float
    ) -> None:
        is_hindered = known.stall or known.blockers or self._me in known.failed_paths
        is_applying = seen is not None and seen.is_read_only and bool(seen.gtid_owned) and not is_hindered
        has_committed = seen is not None and seen.gtid_executed != self.movement.executed
        is_long = self._same_transaction.note(is_applying, now, anew=has_committed) >= APPLIER_SECONDS
        self.movement.note(self.report, seen, known, now, is_applying=is_applying)
        missing = seen.backlog | self.write_ages.missing(seen.gtid_executed) if seen else GTIDSet()
        self.waiting.note(state, self.report, known.job, now, missing=missing.count(), is_in_long_transaction=is_long)

    def _end_unresponsive(self, state: ClusterState, known: Circumstances) -> tuple[do.Action, ...]:
        """Return the action that stops an unresponsive local mysqld, or () to keep waiting.

        With semi-sync, the action fences mysqld. With Group Replication, it kills mysqld, which then restarts."""
        hangs = known.unanswered_seconds >= HANGING_SECONDS
        if self._rules(state.engine).needs_lease:
            # Fencing may kill mysqld, and recovery is slow. So wait HANGING_SECONDS, unless others can commit.
            # Never fence mysqld while it starts, because a long relay log can make every start slow.
            is_old = self._me == state.previous_primary and (not state.primary or self._may_commit)
            is_failed = self._me == state.primary and (has_successor(state) or hangs)
            must_fence = (is_old or is_failed) and not known.started_read_only
            return (do.Fence("mysqld does not answer"),) if must_fence else ()
        must_end = self._group.must_kill(state, self._me, known.unanswered_seconds, killed=known.killed)
        return self._group.end_silent(state, self._me) if known.confirmed and must_end else ()

    def _context(
        self, state: ClusterState, seen: MySQLObservation | None, known: Circumstances, now: float
    ) -> LocalContext:
        before = self.report.observation
        return LocalContext(
            authority=_authority(known),
            proofs=self.proofs.in_epoch(state.epoch),
            commits=self._state_of_commits(now),
            commits_wait_seconds=self._commits.seconds,
            stall=known.stall,
            due=Due(
                commit_test=known.commit_is_slow and self._since(do.FlushPendingAcks, now) >= TEST_SECONDS,
                applier_retry=self._applier_backoff.is_due(now),
                accounts_check=self._since(do.CheckAccounts, now) >= ACCOUNTS_SECONDS,
            ),
            outside_acks=self.outside_acks.extra,
            outsiders_in_the_way=self.outside_acks.in_the_way,
            answering_sources=known.answering_sources,
            unchecked_sources=known.unchecked_sources,
            kept_backlog=known.kept_backlog,
            spare_backlog=known.spare_backlog,
            held_up=self._lock_wait or self._applier.is_due(now),
            has_passed_backlog=self._reset.is_due(now),
            just_opened=now - self._opened_at < FIRST_WRITE_SECONDS,
            was_super_read_only=before is None or before.super_read_only,
            data=_data(known),
            errant=known.errant | known.findings.harmless,
            disk_stalled=known.disk_waits_seconds >= STALLED_SECONDS,
            password_in_use=known.password_in_use,
            flusher=self._flusher.is_wanted,
            suitability=self._suitability(known),
            last_writes_from=self._last_writes_from(state, seen, known, now),
            log_to_fetch=self._log_to_fetch(state, seen, known, now),
            rebuildable=known.rebuildable,
            epoch_seconds=now - self._epoch_at,
            is_draining=known.is_draining,
            unsynced=known.unsynced,
            forgot=known.forgot,
            flushed=known.flushed,
            torn=known.torn and not known.forgot,
            lost=self.high_water.held.lost,
            has_given_up=self._has_given_up(known),
            catch_up=self._catch_up(state, seen, known, now),
            group=group_context(
                state,
                self.report,
                seen,
                known,
                stays_closed=self._closed.is_due(now),
                may_join=self._join_backoff.is_due(now),
                is_slow=self.is_slow,
            ),
        )

    def _has_given_up(self, known: Circumstances) -> bool:
        return bool(self.high_water.held.given_up - known.findings.harmless)

    def _state_of_commits(self, now: float) -> Commits:
        if self._commits.is_due(now):
            return Commits.STALLED
        return Commits.REPLICA_CONNECTED if self._commits.replica_connected else Commits.FLOWING

    def _suitability(self, known: Circumstances) -> Suitability:
        if self._twin:
            return Suitability.TWIN
        return Suitability.UNFIT if known.fitness.unfit else Suitability.FIT

    def _last_writes_from(
        self, state: ClusterState, seen: MySQLObservation | None, known: Circumstances, now: float
    ) -> str:
        if seen is None or not self._fetches.may_fetch(state, now, receiver_runs=seen.receiver_runs):
            return ""
        source = last_writes.source_for(state, self.report, known.heard)
        is_needed = source is not None and not last_writes.writes(source) <= seen.holds
        return source.member if source and is_needed and last_writes.can_send(source, seen.holds) else ""

    def _log_to_fetch(
        self, state: ClusterState, seen: MySQLObservation | None, known: Circumstances, now: float
    ) -> LogToFetch | None:
        if seen is None or not self._fetches.may_fetch(state, now, receiver_runs=seen.receiver_runs):
            return None
        is_sound = not (known.incomplete or known.unverified or self._has_given_up(known))
        return recovery.log_to_fetch(state, self.report, known.heard) if is_sound else None

    def _catch_up(
        self, state: ClusterState, seen: MySQLObservation | None, known: Circumstances, now: float
    ) -> CatchUp:
        own = msgspec.structs.replace(self.report, relaxed=known.relaxed)
        others = {m: report for m, report in known.reports.items() if m != self._me and m not in known.silent}
        is_able = known.confirmed and not (known.incomplete or known.unverified or self._applier.is_due(now))
        return self._relaxation.decide(state, own, seen if is_able else None, others, now)

    def _make_report(
        self,
        state: ClusterState,
        probe: ProbeResult,
        plan: LocalPlan,
        context: LocalContext,
        known: Circumstances,
        now: float,
    ) -> MemberReport:
        seen = probe.observation
        rules = self._rules(state.engine)
        fenced = rules.promised_epoch(state, self._me, seen, context) if seen else 0
        last = seen or self.report.observation
        return MemberReport(
            member=self._me,
            seq=0,
            version=state.version,
            epoch=state.epoch,
            differs=differs(state, self._me, last.server_uuid) if last else None,
            fenced_epoch=fenced,
            holds=seen.holds if seen and fenced and not known.incomplete else GTIDSet(),
            locked=(context.proofs.locked or ()) if seen and state.primary == self._me else (),  # R6 needs later GTIDs
            source_acks=rules.proven_acks(state, self._me, seen, context) if seen else None,
            killed=known.killed,
            has_outside_acks=self.outside_acks.are_about(now),
            mysql=self._with_delays(state, self._facts(state, probe, plan, known), seen, known, now),
            note=self._note(probe, plan, known),
            fitness=known.fitness,
            unsynced=known.unsynced,
            forgot=known.forgot,
            lost=self.high_water.held.lost,
            failed_paths=known.failed_paths,
            relaxed=known.relaxed,
            flusher=self._flusher.report,
            # After a failed probe, the report has an observation from which the shipper may have gone on.
            ships=known.ships or may_ship(state, self._me) or (seen is None and state.stand_in is not None),
            has_given_up=context.has_given_up and state.engine.traits.counts_acks and self._me not in state.sync_set,
        )

    def _note(self, probe: ProbeResult, plan: LocalPlan, known: Circumstances) -> str:
        if known.rebuilding and known.note and self._not_rebuilt:
            return Advice(f"{known.note}; the last attempt failed: ", self._not_rebuilt)
        if known.note and probe.state is MySQLState.DOWN:  # how its start goes matters more than its last action
            return known.note
        return self._error(plan) or known.note or plan.note

    def _facts(self, state: ClusterState, probe: ProbeResult, plan: LocalPlan, known: Circumstances) -> MySQLFacts:
        seen, before = probe.observation, self.report.mysql
        last = seen or (before.observation if before else None)
        if known.rebuilding:
            return MySQLFacts(
                MySQLState.REBUILDING, last, errant=plan.errant, incomplete=True, prepares_rebuild=not known.incomplete
            )
        if seen is None:
            return unanswered_facts(state, self.report, probe, known)
        errant = known.errant if state.primary != self._me else GTIDSet()
        return MySQLFacts(
            self._rules(state.engine).describe(state, self._me, seen),
            seen,
            errant=(plan.errant | (errant & seen.gtid_executed)) - known.findings.harmless,
            harmless=known.findings.harmless,
            error=self._error(plan) or self._group.error,
            disk_waits_seconds=known.disk_waits_seconds,
            disk_full=known.disk_full,
            damage=known.damage,
            needs_rebuild=plan.needs_rebuild,
            incomplete=known.incomplete,
            saved=known.saved,
            commits_wait_seconds=self._commits.seconds,
            backlog_seconds=self._rate.backlog_seconds,
            keeps_failing=bool(self._backoff.trouble(plan.note)),
            unreplicated=own_unreplicated(state, self._me, seen, known),
            stall=known.stall,
            prepares_rebuild=plan.rebuilds and not known.incomplete,
            rebuild_obstacle=known.rebuild_obstacle,
        )

    def _with_delays(
        self, state: ClusterState, facts: MySQLFacts, seen: MySQLObservation | None, known: Circumstances, now: float
    ) -> MySQLFacts:
        """Add how far it is behind the primary, and what keeps it or the primary's commits waiting."""
        others = (report.observation for name, report in known.heard.items() if name != self._me)
        applier_waits = known.applier_awaits_members and known.disk_waits_seconds < APPLIER_SECONDS
        awaited = self._awaited.note(seen, others, now, applier_waits=applier_waits)
        if seen is None or known.rebuilding:
            return facts
        behind = self.write_ages.behind_seconds(seen, now, replicates=facts.state is MySQLState.REPLICA)
        return msgspec.structs.replace(
            facts,
            behind_seconds=0.0 if state.primary == self._me else behind,
            awaits_members_seconds=awaited,
            blockers=known.blockers,
            long_statement=known.long_statement,
        )

    def report_at(self, now: float) -> MemberReport:
        """No probe runs during an action, and an attempt to join a group can take a minute. The lag grows meanwhile."""
        mysql = self.report.mysql
        if not (mysql and mysql.observation and mysql.behind_seconds and mysql.state is MySQLState.JOINING):
            return self.report
        behind = self.write_ages.behind_seconds(mysql.observation, now, replicates=False)
        return msgspec.structs.replace(self.report, mysql=msgspec.structs.replace(mysql, behind_seconds=behind))

    def _error(self, plan: LocalPlan) -> str:
        # A failed rebuild may wait for an operator.
        return self._backoff.trouble(plan.note) or self.failure or (self._not_rebuilt if plan.rebuilds else "")

    def rest_seconds(self, state: ClusterState, now: float) -> float:
        """Return the seconds until the next probe, if nothing triggers an earlier one."""
        mysql = self.report.mysql.state if self.report.mysql is not None else None
        group = seen.group if (seen := self.report.observation) else None
        elects = group is not None and group.is_electing  # applications follow only when a probe finds the winner
        settled = mysql in SETTLED and not delays_change(state, self._me) and not elects
        if seen is not None and now - self._opened_at < FIRST_WRITE_SECONDS:
            settled &= seen.semi_sync.clients >= state.source_acks  # FlushPendingAcks follows a replica's login
        # To poll a dead mysqld would only take processor time from the change of primary.
        is_left_behind = mysql is MySQLState.DOWN and state.phase is not Phase.STEADY and not self._is_starting
        settled |= self._is_draining or self.stands_by or is_left_behind
        rest = self._pace.rest((state.version, mysql, self._is_starting, elects), settled=settled, now=now)
        # With a short election timeout, a frozen mysqld must be noticed sooner, too.
        # Commits that have just begun to hang may go on without a replica, and the leader needs fresh facts for that.
        can_go_on = may_lower_acks(state) or can_do_without_a_replica(state)
        is_urgent = 0 < self._commits.seconds < state.settings.silence_deadline and can_go_on
        longest = state.settings.election_timeout / (10 if is_urgent else 2)
        return RETRY_SECONDS if self.failure else min(rest, longest)

    # --- acting ----------------------------------------------------------------------------------------

    def is_due(self, action: do.Action, state: ClusterState, now: float) -> bool:
        """Whether `action` may start now. If not, it has repeated without progress, and the rest of its plan waits."""
        mysql = self.report.mysql
        seen = mysql.observation if mysql and mysql.state is not MySQLState.UNRESPONSIVE else None
        if isinstance(action, do.Fence) and (seen is None or not seen.is_read_only):
            return True
        is_closed_primary = state.primary == self._me and not (seen and seen.writable)
        behind = self._planned[self._planned.index(action) + 1 :] if action in self._planned else ()
        is_missed = self._has_lost_power and self._me in state.sync_set  # after a blackout, writes wait for this member
        is_urgent = state.phase is not Phase.STEADY or is_closed_primary or is_missed or any(map(closes, behind))
        return self._backoff.is_due(action, now, is_urgent=is_urgent)

    def _since(self, kind: type[do.Action], now: float) -> float:
        return now - self._begun_at.get(kind, float("-inf"))

    def skipped(self, action: do.Action, now: float) -> None:
        """Record that `action` has proved needless. It is not planned again sooner than if it had run."""
        self._begun_at[type(action)] = now

    def begins(self, action: do.Action, now: float) -> None:
        """Record that `action` starts now."""
        self._backoff.begins(action, now)
        self.high_water.begins(action)
        self.synced.begins(action)
        self._following.begins(action, now)
        self._begun_at[type(action)] = now
        self._was_repairing |= isinstance(action, do.RepairAccounts)
        if isinstance(action, do.StartApplier):
            self._applier_backoff.tried(now)
        if isinstance(action, do.PointTo | do.FetchLog):
            self._fetches.begins(now)
        if isinstance(action, do.JoinGroup):
            self._join_backoff.failed(now)
        if isinstance(action, do.EnableWrites):
            self._may_commit = True

    def done(self, action: do.Action, epoch: int, now: float, answer: Answer = None) -> None:
        """Record that `action` succeeded. `epoch`: the value of `state.epoch` when it was planned."""
        self.failure, self._lock_wait = "", False
        self._backoff.ends(action, None)
        self.proofs = self.proofs.done(action, epoch, answer)
        self._group.done(action)
        self.synced.done(action)
        if isinstance(action, do.CaughtUp):
            self._has_caught_up = True
            self.high_water.caught_up()
        if isinstance(action, do.FlushPendingAcks):
            self._commits.acks_flushed(now)
        if isinstance(action, do.EnableWrites):
            self._opened_at = now

    def failed(self, action: do.Action, error: str, *, lock_wait: bool = False, code: int = 0) -> None:
        """Record that `action` failed. `lock_wait`: it timed out waiting for a lock. `code`: MySQL's error."""
        self.failure, self._lock_wait = f"cannot {do.GOALS[type(action)]}: {error}", lock_wait
        self._backoff.ends(action, self.failure)
        self.proofs = self.proofs.failed(action)
        self._group.failed(action, error, code)

    def accounts_changed(self) -> None:
        """Let the next plan create the replication accounts again.

        Call this when an account is missing or the passwords change."""
        self.proofs = msgspec.structs.replace(self.proofs, accounts=None)

    def rebuilt(self, failure: str) -> None:
        """Record the end of a CLONE, and forget what was verified about the old data.

        `failure`: why the CLONE failed, "" if it succeeded."""
        self.failure = self._not_rebuilt = failure
        if not failure:
            self.waiting.copied()
        self.proofs = Proofs(session=self.proofs.session)
