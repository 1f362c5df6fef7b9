"""Build the status of a cluster from the answers of its members.

The caller collects the answers. Cluster-wide fields come from the answer with the newest Raft state.
A member's fields come from its own answer, and are None if the member did not answer.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

import msgspec

from raftctl.advice import restored
from raftctl.cluster.rules.maintenance import NO_END, utc
from raftctl.cluster.settings.timers import asked_for
from raftctl.cluster.settings.zones import by_zone
from raftctl.cluster.state import ClusterState, Engine, Member, MemberRole
from raftctl.reports.facts import FaultTolerance, MemberFacts, MemberReport, MySQLFacts, MySQLState, ZoneTolerance
from raftctl.reports.group_view import GroupState, GroupView
from raftctl.reports.observation import MySQLObservation, ReceiverState, outsiders
from raftctl.status.advice import with_next_steps
from raftctl.status.backups import judge_backups
from raftctl.status.clocks import clock_issues
from raftctl.status.comparisons import comparison_row, difference_issues
from raftctl.status.evidence import Answer, DirectAnswer, Evidence, gather_evidence
from raftctl.status.issues import find_issues, needed_zones, single_points, slow_failover, vip_reports
from raftctl.status.model import (
    MULTI_PRIMARY,
    SINGLE_PRIMARY,
    AtRisk,
    ClusterStatus,
    Durability,
    FlusherState,
    GroupRow,
    Health,
    Issue,
    IssueCode,
    MemberRow,
    MySQLRow,
    Notice,
    Outsider,
    PauseInfo,
    RaftRow,
    VipRow,
)
from raftctl.status.server_objects import object_issues
from raftctl.status.sources import judge_sources
from raftctl.status.variables import pending_variables, variable_issues
from raftctl.status.verdicts import Verdicts, judge_members
from raftctl.status.witness_log import witness_log_row

Foresee = Callable[[ClusterState, Mapping[str, MemberFacts], tuple[str, ...]], FaultTolerance]


def _ask_planner(state: ClusterState, facts: Mapping[str, MemberFacts], voters: tuple[str, ...]) -> FaultTolerance:
    from raftctl.planner.prediction import fault_tolerance

    return fault_tolerance.tolerance_of_answers(state, facts, voters)


def build_status(
    *,
    members: Mapping[str, Member],
    answers: Mapping[str, Answer],
    foresee: Foresee = _ask_planner,
    now_via: Mapping[str, str] | None = None,
    cluster: str = "",
) -> ClusterStatus:
    """Build the status from one round of answers.

    `members`: the members known to the caller, from its inventory or its own state.
    `answers`: each member's answer, or an error in one line.
    `foresee`: asks the planner about the next faults. It is not called if the leader's answer says that all is well.
    `now_via`: how each member was reached, if not through the API.
    `cluster`: the name to show if no member reports one.
    """
    evidence = gather_evidence(members, answers)
    state = evidence.state
    verdicts = judge_members(evidence)
    rows = tuple(_member_row(evidence, name, now_via or {}, verdicts) for name in sorted(evidence.members))
    readers = _outsiders({row.name: evidence.observation(row.name) for row in rows if row.mysql is not None})
    witness_log = witness_log_row(evidence, rows)
    issues = find_issues(evidence, rows, readers, verdicts, witness_log)
    tolerance = _tolerance(evidence, foresee, is_calm=not issues)
    sources, of_sources = judge_sources(evidence)
    backup, of_backups = judge_backups(evidence)
    issues += (
        single_points(tolerance.single_points, issues) + needed_zones(evidence, tolerance.zones, issues) + of_backups
    )
    issues += slow_failover(state, tolerance.forecast) + tuple(variable_issues(evidence)) + of_sources
    issues += (*difference_issues(evidence), *object_issues(evidence), *clock_issues(evidence))
    status = ClusterStatus(
        cluster=(state.cluster if state else "") or cluster,
        engine=state.engine if state else None,
        incarnation=state.incarnation if state else None,
        epoch=state.epoch if state else None,
        term=evidence.term,
        leader=evidence.leader,
        primary=(state.primary or None) if state else None,
        paused=state.paused is not None if state else None,
        phase=state.phase if state else None,
        quorum=evidence.quorum,
        durability=_durability(state),
        health=judge(issues, rows),
        issues=issues,
        members=rows,
        pause=_pause(state),
        failures_tolerated=tolerance.failures_tolerated,
        at_risk=_at_risk(evidence, tolerance),
        cluster_version=state.cluster_version if state else None,
        outsiders=readers,
        notices=_notices(evidence.facts),
        failover_automatic=state.settings.failover_automatic if state else None,
        group_mode=_group_mode(evidence),
        vip=_vip_row(evidence),
        backup=backup,
        sources=sources,
        zones=tolerance.zones or _unjudged_zones(evidence),
        failover_forecast_seconds=tolerance.forecast.seconds if tolerance.forecast else None,
        recent_failover=evidence.newest.recent_failover if evidence.newest else None,
        witness_log=witness_log,
        comparison=comparison_row(evidence),
        settings=asked_for(state) if state else None,
    )
    leader = evidence.facts.get(evidence.leader or "")
    advised = {one for facts in evidence.facts.values() for one in facts.advised}
    return with_next_steps(status, advised, leader.refused if leader else {})


def judge(issues: tuple[Issue, ...], rows: tuple[MemberRow, ...]) -> Health:
    """Return the cluster's health. The worst issue decides.

    The issue QUORUM_UNKNOWN counts as critical if `rows` shows no writable mysqld."""
    unknown = any(issue.code is IssueCode.QUORUM_UNKNOWN for issue in issues)
    if unknown and not any(row.mysql is not None and row.mysql.writable for row in rows):
        return Health.CRITICAL
    if any(issue.code.critical for issue in issues):
        return Health.CRITICAL
    return Health.DEGRADED if issues else Health.OK


# --- one member -------------------------------------------------------------------------------------


def _member_row(evidence: Evidence, name: str, now_via: Mapping[str, str], verdicts: Verdicts) -> MemberRow:
    member, answer, state = evidence.members[name], evidence.answers.get(name, ""), evidence.state
    usual_way = "api" if isinstance(answer, MemberFacts) else "direct"
    row = MemberRow(
        name=name,
        role=member.role,
        address=member.raft,
        api=member.api,
        via=now_via.get(name, usual_way) if name in evidence.facts or evidence.mysql(name) else None,
        raft=RaftRow(),
        mysql=None if member.role is MemberRole.WITNESS else _mysql_row(evidence, name, member),
        in_sync_set=name in state.sync_set if state else None,
        vote=_vote(evidence, name),
        zone=member.zone,
        priority=member.priority,
        controller_error=evidence.controller_error(name),
        leader_contact=name in evidence.heard if state else None,
        should_vote=member.vote,
        passive=state is not None and name in state.passive,
        awaits_restore=isinstance(answer, DirectAnswer) and answer.awaits_restore,
        verdict=verdicts[name].word if name in verdicts else None,
    )
    if drain := state.drains.get(name) if state else None:
        until = utc(drain.until_ms) if drain.until_ms else NO_END
        row = msgspec.structs.replace(row, drained_until=until, drain_reason=drain.reason)
    if not isinstance(answer, MemberFacts):
        return row
    raft = answer.raft
    mysql = row.mysql and msgspec.structs.replace(
        row.mysql,
        kept=answer.kept,
        still_seconds=answer.still_seconds,
        relaxed=answer.report.relaxed,
        wait=answer.wait,
        flusher=_flusher_state(answer.report),
        flusher_error=answer.report.flusher or None,
    )
    return msgspec.structs.replace(
        row,
        raft=RaftRow(raft.state, raft.term, raft.commit_index, raft.applied_index, raft.log_index),
        mysql=mysql,
        lease_seconds=answer.report.lease_seconds,
        note=answer.report.note or None,
        raftctl_version=answer.version,
        certificate_days_left=answer.certificate.days_left if answer.certificate else None,
        authority_days_left=answer.certificate.authority_days_left if answer.certificate else None,
    )


def _flusher_state(report: MemberReport) -> FlusherState | None:
    if report.flusher is None:
        return None
    if report.flusher:
        return FlusherState.DOWN
    return FlusherState.IN_USE if report.observation and report.observation.uses_flusher else FlusherState.READY


def _vote(evidence: Evidence, name: str) -> str | None:
    """Return the member's place in Raft: "voter", "learner" or "none". None if unknown."""
    newest = evidence.newest
    if newest is None or not newest.raft.voters:
        return None
    return "voter" if name in newest.raft.voters else "learner" if name in newest.raft.learners else "none"


def _mysql_row(evidence: Evidence, name: str, member: Member) -> MySQLRow:
    mysql = evidence.mysql(name)
    row = MySQLRow(address=member.mysql or "")
    if mysql is None:
        known = name in evidence.facts
        return msgspec.structs.replace(row, state=MySQLState.UNKNOWN) if known else row
    row = msgspec.structs.replace(
        row,
        state=mysql.state,
        writable=False if mysql.state is MySQLState.DOWN else None,
        error=mysql.error or None,
        errant=str(mysql.errant_writes),
        disk_waits_seconds=mysql.disk_waits_seconds,
        commits_wait_seconds=mysql.commits_wait_seconds or None,
        disk_full=mysql.disk_full,
        damage=mysql.damage,
        saved=mysql.saved,
        starting=mysql.starting,
        backlog_seconds=mysql.backlog_seconds,
        long_statement=str(mysql.long_statement) if mysql.long_statement else None,
    )
    seen = mysql.observation
    if seen is None:
        return row
    row = msgspec.structs.replace(  # these fields stay valid for a stopped mysqld
        row,
        version=seen.version,
        gtid_executed=str(seen.gtid_executed),
        gtid_received=str(seen.gtid_received),
    )
    return row if evidence.observation(name) is None else _living_row(evidence, name, row, mysql, seen)


def _living_row(evidence: Evidence, name: str, row: MySQLRow, mysql: MySQLFacts, seen: MySQLObservation) -> MySQLRow:
    row = msgspec.structs.replace(
        row,
        connections=seen.connections,
        connections_max=seen.connections_max or None,
        restart_pending=seen.restart_pending + pending_variables(evidence, name),
        backlog=None if row.state == MySQLState.REBUILDING else seen.backlog.count(),
        error=row.error or _group_error(seen),
        applier_running=False if _group_error(seen) else None,
    )
    primary = evidence.state.primary if evidence.state else ""
    if seen.group is not None and seen.group.members:
        row = _group_row(evidence, name, row, seen, seen.group)
        return msgspec.structs.replace(row, lag_seconds=mysql.lag_seconds) if row.replicating_from else row
    if name == primary or (seen.writable and not primary):
        return _primary_row(row, seen)
    return _replica_row(evidence, primary, row, mysql, seen)


def _primary_row(row: MySQLRow, seen: MySQLObservation) -> MySQLRow:
    return msgspec.structs.replace(
        row,
        writable=seen.writable,
        semi_sync=seen.semi_sync.source_enabled and seen.semi_sync.source_status,
        acknowledging_replicas=max(0, seen.semi_sync.clients - sum(reader.is_shipper for reader in seen.readers)),
        waiting_commits=seen.semi_sync.wait_sessions,
        applier_running=seen.channel.applier_running if seen.channel and row.backlog else row.applier_running,
    )


def _replica_row(
    evidence: Evidence, primary: str, row: MySQLRow, mysql: MySQLFacts, seen: MySQLObservation
) -> MySQLRow:
    channel, ahead = seen.channel, evidence.observation(primary)
    if channel is not None and channel.receiver is ReceiverState.ON:
        source, lag = _name_of(evidence, channel.source, channel.source_uuid), mysql.lag_seconds
    else:
        source, lag = None, mysql.behind_seconds or None
    error = _channel_error(seen, evidence.members[primary].mysql if primary else None)
    return msgspec.structs.replace(
        row,
        writable=seen.writable,
        semi_sync=seen.semi_sync.replica_status,
        replicating_from=source,
        lag_seconds=lag,
        delay_seconds=seen.by_hand.delay_seconds or None,
        error=row.error or (None if row.state == MySQLState.REBUILDING else error),  # a CLONE stops replication
        applier_running=channel.applier_running and not channel.applier_error if channel else row.applier_running,
        gtid_gap=(ahead.gtid_executed - seen.gtid_executed).count() if ahead else None,
        receive_gap=(ahead.gtid_executed - seen.holds).count() if ahead else None,
    )


def _group_row(evidence: Evidence, name: str, row: MySQLRow, seen: MySQLObservation, group: GroupView) -> MySQLRow:
    """Return `row` with the Group Replication fields filled in."""
    shown = GroupRow(
        view=group.view_id,
        state=group.state,
        role="primary" if group.is_primary else "secondary",
        reachable=group.reachable,
        members=len(group.members),
        certifier_queue=group.certifier_queue,
        applier_queue=group.applier_queue,
        conflicts=group.conflicts,
    )
    row = msgspec.structs.replace(row, writable=seen.writable and group.has_majority, group=shown)
    chosen = evidence.state.primary if evidence.state and group.has_several_primaries else ""
    if group.primary is None or (group.is_primary and chosen in ("", name)):
        return row
    source = chosen or _name_of(evidence, group.primary.address, group.primary.server_uuid)
    ahead = evidence.observation(source)
    return msgspec.structs.replace(
        row,
        replicating_from=source if group.has_majority else None,
        gtid_gap=(ahead.gtid_executed - seen.gtid_executed).count() if ahead else None,
        receive_gap=(ahead.gtid_executed - seen.holds).count() if ahead else None,
    )


def _name_of(evidence: Evidence, address: str, server_uuid: str) -> str:
    """Return the member that a mysqld belongs to, else its address."""
    for name, member in evidence.members.items():
        seen = evidence.observation(name)
        if member.mysql == address or (seen is not None and seen.server_uuid == server_uuid):
            return name
    return address


def _group_error(seen: MySQLObservation) -> str | None:
    codes = seen.group.applier_errors if seen.group is not None and seen.group.state is not GroupState.ONLINE else ()
    return f"the group's applier has stopped with MySQL error {', '.join(map(str, codes))}" if codes else None


def _channel_error(seen: MySQLObservation, primary_address: str | None) -> str | None:
    channel = seen.channel
    if channel is None:
        return None
    if channel.applier_error:
        return f"applier: {channel.applier_error}"
    if not channel.applier_running:
        return "the applier is stopped"
    if channel.receiver is ReceiverState.OFF and primary_address not in (None, channel.source):
        return None  # MySQL keeps the error with which the receiver lost the former primary
    # Keep only REASON from MySQL's "Error reconnecting to source 'u@h:p'. This was attempt 1/9, ... Message: REASON".
    message = channel.receiver_error.rpartition(" Message: ")[2]
    return f"receiver: {message}" if message else None


# --- whole cluster ----------------------------------------------------------------------------------


def _durability(state: ClusterState | None) -> Durability:
    if state is None:
        return Durability()
    return Durability(
        mode=state.settings.durability,
        policy=state.settings.durability_policy,
        required_acks=state.required_acks,
        sync_set=state.sync_set,
        acknowledge_from=state.settings.acknowledge_from if state.engine.traits.counts_acks else None,
    )


def _pause(state: ClusterState | None) -> PauseInfo | None:
    if state is None or state.paused is None:
        return None
    pause = state.paused
    return PauseInfo(pause.reason, pause.by, pause.at_ms, until=utc(pause.until_ms) if pause.until_ms else None)


def _tolerance(evidence: Evidence, foresee: Foresee, *, is_calm: bool) -> FaultTolerance:
    """Return what the planner expects of the next faults.

    The leader's answer has that already, but it may be a moment old. So it counts only if all is well."""
    state, leader = evidence.state, evidence.facts.get(evidence.leader or "")
    if state is None or evidence.newest is None or state.primary not in evidence.facts:
        return FaultTolerance()
    told = leader.outlook if leader is not None and leader.state.version == state.version else None
    zones = by_zone(state.members.values())
    is_complete = told and told.forecast and {zone.name: zone.members for zone in told.zones} == zones
    if is_calm and is_complete and told and told.failures_tolerated and told.transactions_at_risk == 0:
        return told
    # The leader can use only members that it hears. Without a leader, it remains open who will hear whom.
    heard = evidence.heard if evidence.quorum.ok else evidence.facts.keys()
    usable = {n: f for n, f in evidence.peers.items() if n in heard}
    found = foresee(state, usable, evidence.newest.raft.voters)
    if found.transactions_at_risk is None and told:  # only the leader remembers what an absent member had
        found = msgspec.structs.replace(found, transactions_at_risk=told.transactions_at_risk)
    if not evidence.quorum.ok:
        return FaultTolerance(transactions_at_risk=found.transactions_at_risk)
    if any(name in heard and name not in usable for name in state.voting_members):
        # The leader hears a member that gave no answer here. Promise nothing for it, but do not call it lost.
        return msgspec.structs.replace(found, single_points=told.single_points if told else {})
    return found


def _unjudged_zones(evidence: Evidence) -> tuple[ZoneTolerance, ...]:
    """Return the zones if the planner cannot be asked. Then none can be lost."""
    members = evidence.state.members if evidence.state and evidence.state.members else evidence.members
    cause = "no primary reports" if evidence.quorum.ok else "no leader with a quorum is known"
    return tuple(ZoneTolerance(zone, names, False, cause) for zone, names in by_zone(members.values()).items())


def _at_risk(evidence: Evidence, tolerance: FaultTolerance) -> AtRisk:
    primary = evidence.observation(evidence.state.primary) if evidence.state else None
    if primary is None:
        return AtRisk()
    return AtRisk(transactions=tolerance.transactions_at_risk, waiting_commits=primary.semi_sync.wait_sessions)


def _group_mode(evidence: Evidence) -> str | None:
    """Return the mode in which the group runs. It may differ from the setting while the mode changes."""
    state = evidence.state
    if state is None or state.engine is not Engine.GROUP:
        return None
    is_single, primary = state.settings.group_single_primary_mode, evidence.observation(state.primary)
    if primary is not None and primary.group is not None and primary.group.members:
        mode = primary.group.settings.get("single_primary_mode", "ON" if is_single else "OFF")
        is_single = mode == "ON" and not primary.group.has_several_primaries
    return SINGLE_PRIMARY if is_single else MULTI_PRIMARY


def _notices(facts: Mapping[str, MemberFacts]) -> tuple[Notice, ...]:
    """Return the violated rows that leave the cluster healthy. Members with the same text share one notice."""
    members: dict[tuple[str, str], list[str]] = {}
    for name, one in sorted(facts.items()):
        for violated in one.report.fitness.violations:
            members.setdefault((violated.name, restored(violated.text, one.advised)), []).append(name)
    return tuple(Notice(row, tuple(names), text) for (row, text), names in members.items())


def _outsiders(observations: Mapping[str, MySQLObservation | None]) -> tuple[Outsider, ...]:
    """`observations` has every member with a mysqld; None if that does not answer."""
    uuids = {name: seen.server_uuid if seen else None for name, seen in observations.items()}
    return tuple(
        Outsider(name, reader.address, reader.user, reader.server_id, reader.acknowledges)
        for name, seen in sorted(observations.items())
        for reader in outsiders(seen.readers if seen else (), uuids)
    )


def _vip_row(evidence: Evidence) -> VipRow | None:
    state = evidence.state
    if state is None or not state.settings.vip_address:
        return None
    holders = [name for name, report in vip_reports(state, evidence.facts).items() if report.is_held]
    return VipRow(state.settings.vip_address, state.primary if state.primary in holders else next(iter(holders), None))
