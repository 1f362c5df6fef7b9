"""Find what is wrong with a cluster: a list of issues with stable codes."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from raftctl.advice import Advice, Command, Verbatim, joined
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.rules.maintenance import utc
from raftctl.cluster.settings.durability import can_commit, stand_ins, wanted_acks
from raftctl.cluster.settings.zones import commits_leave_zone, is_zoned
from raftctl.cluster.state import ZONE_DURABILITY, ClusterState, MemberRole, Phase
from raftctl.durations import about
from raftctl.planner.evidence.rehearsal import describe_path
from raftctl.planner.evidence.trust import is_wrong
from raftctl.planner.members.rebuilds import fullest
from raftctl.planner.refusal import REBUILD, SWITCHOVER
from raftctl.reports.error_texts import NO_SPACE
from raftctl.reports.facts import (
    NO_BINARY_LOG,
    STALLED_SECONDS,
    Forecast,
    MemberFacts,
    MemberReport,
    MySQLState,
    PathFailure,
    VipReport,
    ZoneTolerance,
)
from raftctl.status.dependencies import dependency_issues
from raftctl.status.entry import Case
from raftctl.status.evidence import DirectAnswer, Evidence
from raftctl.status.hooks import hook_issues
from raftctl.status.model import Issue, IssueCode, MemberRow, MySQLRow, Outsider, WitnessLogRow
from raftctl.status.publishing import publish_issues
from raftctl.status.releases import release_issues
from raftctl.status.replication import awaited_members, has_stopped, lag_issues, not_replicating, tries_copy_in_vain
from raftctl.status.router import router_issues
from raftctl.status.verdicts import Verdicts, verdict_issues
from raftctl.status.witness_log import witness_issues

CERTIFICATE_WARNING_DAYS = 90.0
FULL_DISK_WAIT_SECONDS = 1.0  # commits that wait so long while a replica's disk is full will not end by themselves

_BY_STATE: dict[str | None, tuple[IssueCode, str]] = {
    MySQLState.DOWN: (IssueCode.MYSQLD_DOWN, "mysqld is not running"),
    MySQLState.UNRESPONSIVE: (IssueCode.MYSQLD_UNRESPONSIVE, "mysqld does not answer in time"),
    MySQLState.UNKNOWN: (IssueCode.MYSQLD_UNKNOWN, "mysqld was not checked yet"),
    MySQLState.FENCED: (IssueCode.FENCED, "mysqld is fenced: it accepts no writes"),
    MySQLState.JOINING: (IssueCode.JOINING, "mysqld is joining the cluster"),
    MySQLState.REBUILDING: (IssueCode.REBUILDING, "CLONE is replacing the data"),
}


def find_issues(
    evidence: Evidence,
    rows: tuple[MemberRow, ...],
    outsiders: tuple[Outsider, ...],
    verdicts: Verdicts,
    witness: WitnessLogRow | None,
) -> tuple[Issue, ...]:
    """Return all issues but those about the next faults and about backups, with the critical issues first."""
    state, facts = evidence.state, evidence.facts
    # After a start, a controller's state may be UNINITIALIZED until a leader tells it which entries are committed.
    is_known = state and (evidence.quorum.ok or state.phase is not Phase.UNINITIALIZED)
    found = [
        *release_issues(facts),
        *_two_branches(evidence),
        *_quorum_issues(evidence, rows),
        *_writable_issues(rows),
        *_health_check_issues(rows),
        *_authority_issue(rows),
        *(_cluster_issues(state, rows, evidence.heard, witness) if state and is_known else ()),
        *verdict_issues(evidence, verdicts),
        *(issue for row in rows for issue in _member_issues(evidence, row)),
        *witness_issues(evidence, witness),
        *dependency_issues(facts),
        *hook_issues(facts),
        *_vip_issues(state, facts),
        *publish_issues(state, facts),
        *_data_issues(state, facts),
        *(awaited_members(evidence, state) if state else ()),
        *_path_issues(state, facts),
        *_fitness_issues(facts),
        *router_issues(state, facts),
        *_forgetting_issues(state, facts),
        *_outsider_issues(state, outsiders),
        *_failing_actions(evidence),
        *_held_back(evidence),
    ]
    return tuple(sorted(found, key=lambda issue: not issue.code.critical))


def contact_remark(row: MemberRow) -> str:
    """Return the end of a text about a controller that gave no answer."""
    return f". Another controller still reports contact with {row.name}" if row.leader_contact else ""


def _quorum_issues(evidence: Evidence, rows: tuple[MemberRow, ...]) -> Iterator[Issue]:
    quorum = evidence.quorum
    of_mysql = {
        name: f"MySQL gives no status: {answer.mysql}"
        for name, answer in sorted(evidence.answers.items())
        if isinstance(answer, DirectAnswer) and isinstance(answer.mysql, str)
    }
    if rows and not evidence.facts and all(row.controller_error is None for row in rows):
        text = "no controller was asked, only MySQL: omit `--via direct` to see the quorum and the primary"
        yield Issue(IssueCode.QUORUM_UNKNOWN, None, text)
        yield from (Issue(IssueCode.MEMBER_UNREACHABLE, name, text) for name, text in of_mysql.items())
        return
    if not quorum.ok:
        what = f"{quorum.reachable} of {quorum.voters} voters answer, {quorum.required} are required"
        if quorum.lacks_only_a_leader:
            what = f"{quorum.reachable} of {quorum.voters} voters answer, but no leader has contact with a majority"
        yield Issue(IssueCode.NO_QUORUM, None, what)
    for row in rows:
        if row.name not in evidence.facts:
            why = ". ".join(filter(None, [row.controller_error, of_mysql.get(row.name)])) or "it was not asked"
            text = f"the controller gives no status: {why}{contact_remark(row)}"
            yield _unreachable(evidence.state, row, text)
        elif quorum.ok and not row.leader_contact:
            yield Issue(IssueCode.NO_LEADER_CONTACT, row.name, "the controller has no contact with the leader")


def _unreachable(state: ClusterState | None, row: MemberRow, text: str) -> Issue:
    """A member that `force-members` has excluded gets its vote back only when it has returned."""
    was_forced = state is not None and state.incarnation > 1 and row.name in state.members.keys() - set(state.joining)
    if state is not None and was_forced and row.should_vote and not (row.is_voter or row.leader_contact):
        return Issue(IssueCode.MEMBER_UNREACHABLE, row.name, text, Case.EXCLUDED, state.last_primary)
    return Issue(IssueCode.MEMBER_UNREACHABLE, row.name, text)


def _writable_issues(rows: tuple[MemberRow, ...]) -> Iterator[Issue]:
    writable = {row.name: row.mysql.group for row in rows if row.mysql is not None and row.mysql.writable}
    # All primaries of one multi-primary group count as one. A secondary that somebody made writable counts separately.
    if len({group.view if group and group.role == "primary" else name for name, group in writable.items()}) > 1:
        yield Issue(IssueCode.TWO_WRITABLE, None, f"several members are writable: {', '.join(writable)}")


def _health_check_issues(rows: tuple[MemberRow, ...]) -> Iterator[Issue]:
    """Warn if no writable member has a controller that answers this machine or another controller."""
    writable = [row for row in rows if row.mysql is not None and row.mysql.writable]
    if all(row.controller_error is not None and not row.leader_contact for row in writable):
        text = "a load balancer that asks GET /primary sends no writes here while the controller is down"
        yield from (Issue(IssueCode.PRIMARY_CHECK_FAILS, row.name, text) for row in writable)


def _authority_issue(rows: tuple[MemberRow, ...]) -> Iterator[Issue]:
    """Warn once for the whole cluster if the certificate authority expires soon."""
    left = min((row.authority_days_left for row in rows if row.authority_days_left is not None), default=None)
    if left is not None and left < CERTIFICATE_WARNING_DAYS:
        text = Advice(
            f"the certificate authority expires in {left:.0f} days. Run ", Command("rotate certificates --authority")
        )
        yield Issue(IssueCode.CERTIFICATE_EXPIRES, None, text)


def _cluster_issues(
    state: ClusterState, rows: tuple[MemberRow, ...], heard: frozenset[str], witness: WitnessLogRow | None
) -> Iterator[Issue]:
    if state.phase is Phase.UNINITIALIZED:
        text: str = Advice("the cluster is not initialised: run ", Command("bootstrap"))
        yield Issue(IssueCode.NOT_INITIALIZED, None, text)
    elif not state.primary:
        yield Issue(IssueCode.NO_PRIMARY, None, f"no primary: a {state.phase} is in progress (epoch {state.epoch})")
    else:
        if state.phase is not Phase.STEADY:
            text = f"a change of the primary is in progress ({state.phase}, epoch {state.epoch})"
            if state.phase is Phase.PREPARING:
                text = f"a switchover to {state.target} is being prepared"
            yield Issue(IssueCode.CHANGE_UNDER_WAY, state.primary, text)
        yield from _primary_issues(state, rows, heard, witness)
    yield from _durability_issue(state)
    if is_zoned(state) and not commits_leave_zone(state):
        text = f"acknowledged writes may be only in zone {state.members[state.last_primary].zone}"
        yield Issue(IssueCode.WRITES_IN_ONE_ZONE, None, f"{text}: commits do not wait for another zone")
    if state.paused is not None:
        until = f" until {utc(state.paused.until_ms)}" if state.paused.until_ms else ""
        text = f"automatic failover is paused{until} by {state.paused.by}: {state.paused.reason or 'no reason given'}"
        yield Issue(IssueCode.PAUSED, None, text)


def _durability_issue(state: ClusterState) -> Iterator[Issue]:
    """Warn if commits need fewer acknowledgements than the durability settings ask for."""
    wanted = wanted_acks(state, state.data_members)
    if state.phase is Phase.UNINITIALIZED or state.required_acks >= wanted:
        return
    text = f"durability is lowered: {state.required_acks} of {wanted} replicas hold every acknowledged write"
    if state.required_acks == 0 and state.primary:
        text += f"; if {state.primary} is lost, no failover follows, and writes are lost unless its data is recovered"
    yield Issue(IssueCode.DURABILITY_LOWERED, None, text)


def _primary_issues(
    state: ClusterState, rows: tuple[MemberRow, ...], heard: frozenset[str], witness: WitnessLogRow | None
) -> Iterator[Issue]:
    mysql = next((row.mysql for row in rows if row.name == state.primary), None)
    if mysql is None or mysql.state is None:
        if state.primary not in heard:
            text = "neither this command nor the Raft leader can reach the primary"
            yield Issue(IssueCode.PRIMARY_UNREACHABLE, state.primary, text)
        return
    # A group's former primary refuses all statements until the change has ended, although `read_only` may be off.
    if not mysql.writable or (mysql.group and mysql.group.role == "secondary"):
        text = f"the primary is not writable: its state is {mysql.state}"
        yield Issue(IssueCode.PRIMARY_NOT_WRITABLE, state.primary, text)
        return
    if state.source_acks == 0:
        return
    if not mysql.semi_sync:
        text = "semi-sync is off: MySQL confirms writes before a replica has them"
        yield Issue(IssueCode.SEMI_SYNC_OFF, state.primary, text)
        return
    helper = witness.witness if witness and witness.acknowledges else ""
    if (mysql.acknowledging_replicas or 0) + bool(helper) < state.source_acks:
        text = (
            f"writes wait: too few replicas can acknowledge them ({mysql.acknowledging_replicas} can, "
            f"{state.source_acks} must){_witness_remark(witness)}. Waiting commits: {mysql.waiting_commits}"
        )
        yield Issue(IssueCode.ACKS_SHORT, state.primary, text)
    else:
        yield from _stuck_commits(state.primary, mysql, rows, helper)


def _witness_remark(row: WitnessLogRow | None) -> str:
    """Say why the witness does not end the wait."""
    if row is None:
        return ""
    if row.acknowledges:
        return f", and {row.witness} stands in for only one"
    if row.is_full:
        return f", and the log on {row.witness} is full"
    return f", and {row.witness} does not acknowledge in their place"


def _stuck_commits(primary: str, mysql: MySQLRow, rows: tuple[MemberRow, ...], witness: str) -> Iterator[Issue]:
    """MySQL counts a replica that hangs, or waits for disk space, as connected. Only the commits show the truth."""
    replicas = [row for row in rows if row.name != primary and row.in_sync_set and not row.passive]
    full = [row.name for row in replicas if row.mysql and row.mysql.disk_full]
    waits = mysql.commits_wait_seconds or 0.0
    if waits >= (FULL_DISK_WAIT_SECONDS if full else STALLED_SECONDS):
        why = f" (no space left on {', '.join(full)})" if full else ""
        who = f"the witness {witness} and the connected replicas" if witness else "the connected replicas"
        text = (
            f"writes wait: {who} have not acknowledged them for {waits:.0f} s{why}. "
            f"Waiting commits: {mysql.waiting_commits}"
        )
        yield Issue(IssueCode.ACKS_SHORT, primary, text)


def _certificate_issues(state: ClusterState | None, row: MemberRow) -> Iterator[Issue]:
    if row.certificate_days_left is not None and row.certificate_days_left < CERTIFICATE_WARNING_DAYS:
        left = row.certificate_days_left
        text = Advice(f"the certificate expires in {left:.0f} days. Run ", Command("rotate certificates"))
        if left <= 0:
            text = Advice("the certificate has expired. Run ", Command("bootstrap"))
        yield Issue(IssueCode.CERTIFICATE_EXPIRES, row.name, text)
    shown = state.certificates.get(row.name) if state else None
    if shown is not None and not shown.authority:
        text = Advice(
            "mysqld's certificate has expired, or ssl_ca lacks its issuer. So replicas send their passwords "
            "without verifying the server. Renew the certificate and run ",
            Verbatim("ALTER INSTANCE RELOAD TLS"),
        )
        yield Issue(IssueCode.MYSQLD_CERTIFICATE, row.name, text)


def _member_issues(evidence: Evidence, row: MemberRow) -> Iterator[Issue]:
    state = evidence.state
    if state and state.members and row.name not in state.members:
        yield Issue(IssueCode.NOT_A_MEMBER, row.name, "in the inventory, but not in the cluster")
        return
    if row.should_vote and row.vote not in (None, "voter"):
        why = "yet: it must first catch up with the Raft log" if row.raft.state else "while its controller is away"
        yield Issue(IssueCode.NOT_A_VOTER, row.name, f"does not vote {why}")
    if state and state.leaving == row.name:
        yield Issue(IssueCode.LEAVING, row.name, "is being removed")
    yield from _certificate_issues(state, row)
    if (mysql := row.mysql) is not None:
        yield from _state_issues(evidence, row, mysql)
        yield from _mysqld_issues(evidence, row, mysql)
        if mysql.state == MySQLState.REPLICA and state and row.name != state.primary:
            yield from _replica_issues(evidence, state, row, mysql)
    facts = evidence.peers.get(row.name)
    stands_by = facts is not None and is_wrong(facts.report) and mysql is not None and mysql.state == MySQLState.REPLICA
    is_left_out = row.role == MemberRole.DATA and not row.in_sync_set and not stands_by
    if state and state.phase is not Phase.UNINITIALIZED and is_left_out:
        text = "not in the sync set: it cannot acknowledge writes" + (
            "" if state.stand_in else " or become the primary"
        )
        yield Issue(IssueCode.NOT_IN_SYNC_SET, row.name, text)


def _state_issues(evidence: Evidence, row: MemberRow, mysql: MySQLRow) -> Iterator[Issue]:
    if mysql.state == MySQLState.JOINING and has_stopped(evidence, row.name):
        yield not_replicating(evidence, row, mysql)
    elif mysql.state == MySQLState.REBUILDING and tries_copy_in_vain(evidence, row.name):
        yield not_replicating(evidence, row, mysql)  # as between the attempts: one cause has one problem and one step
    elif (told := evidence.mysql(row.name)) and told.restarts_for_rebuild and not mysql.is_stuck:
        text = ": ".join(filter(None, ["mysqld restarts for its rebuild", row.note if mysql.starting else ""]))
        yield Issue(IssueCode.REBUILDING, row.name, text, Case.RESTARTS)
    elif mysql.state in _BY_STATE:
        code, text = _BY_STATE[mysql.state]
        text = "mysqld accepts no connections" if mysql.starting else text
        error = mysql.error or ""
        is_told = error.rpartition(": ")[2] in (row.note or "")  # the controller's note often includes the error
        why = "; ".join(filter(None, [row.note, "" if is_told else error]))
        if code is IssueCode.MYSQLD_UNKNOWN and error:
            yield Issue(code, row.name, f"mysqld refuses the controller: {why}", Case.LOGIN_REFUSED)
        else:
            yield Issue(code, row.name, f"{text}: {why}" if why else text)


def _mysqld_issues(evidence: Evidence, row: MemberRow, mysql: MySQLRow) -> Iterator[Issue]:
    if mysql.disk_full:
        yield Issue(IssueCode.DISK_FULL, row.name, f"no space left in {mysql.disk_full}: mysqld waits for free space")
    elif (waits := mysql.disk_waits_seconds or 0.0) >= STALLED_SECONDS:
        text = f"the disk with mysqld's files has completed no write for {waits:.0f} s"
        yield Issue(IssueCode.DISK_STALLED, row.name, text)
    if mysql.connections_max and (mysql.connections or 0) >= mysql.connections_max:
        text = f"{mysql.connections} connections, max_connections is {mysql.connections_max}: mysqld refuses clients"
        yield Issue(IssueCode.CONNECTIONS_USED_UP, row.name, text)
    if mysql.damage:
        yield Issue(IssueCode.DATA_DAMAGED, row.name, f"InnoDB reports damaged data: {mysql.damage}")
    if mysql.errant:
        count = GTIDSet.parse(mysql.errant).count()
        text = f"has {count} transaction{'' if count == 1 else 's'} that the primary lacks: {mysql.errant}"
        yield Issue(IssueCode.ERRANT_TRANSACTIONS, row.name, text + evidence.why_not_rebuilt(row.name))


def _is_held_for_drain(evidence: Evidence, row: MemberRow) -> bool:
    """Whether the member is drained, and its applier is stopped without any error."""
    mysql, seen = evidence.mysql(row.name), evidence.observation(row.name)
    if row.drained_until is None or mysql is None or seen is None or seen.channel is None:
        return False
    return not (seen.channel.applier_running or seen.channel.applier_error or mysql.error)


def _has_stopped_for_space(evidence: Evidence, name: str, mysql: MySQLRow) -> bool:
    """`disk-full` has the only step then: the controller starts the applier again when there is space."""
    seen = evidence.observation(name)
    return bool(mysql.disk_full and seen and seen.channel and seen.channel.applier_error_code in NO_SPACE)


def _replica_issues(evidence: Evidence, state: ClusterState, row: MemberRow, mysql: MySQLRow) -> Iterator[Issue]:
    if mysql.replicating_from is None or (mysql.error and not _is_held_for_drain(evidence, row)):
        if not _has_stopped_for_space(evidence, row.name, mysql):
            yield not_replicating(evidence, row, mysql)
    elif state.primary and mysql.replicating_from != state.primary:
        text = f"replicates from {mysql.replicating_from} instead of {state.primary}"
        yield Issue(IssueCode.REPLICA_NOT_REPLICATING, row.name, text)
    elif row.name in state.acknowledgers and state.required_acks and mysql.semi_sync is False:
        yield Issue(IssueCode.NOT_ACKNOWLEDGING, row.name, "should acknowledge writes, but its semi-sync is not active")
    yield from lag_issues(evidence, row, mysql)


# --- what the controllers report ----------------------------------------------------------------------


def _fitness_issues(facts: Mapping[str, MemberFacts]) -> Iterator[Issue]:
    for name, one in sorted(facts.items()):
        fitness = one.report.fitness
        if fitness.unfit:
            yield Issue(IssueCode.UNFIT, name, f"neither acknowledges nor is promoted: {fitness.unfit}")
        if fitness.fetching:
            yield Issue(
                IssueCode.REBUILDING, name, f"fetches the rows of {', '.join(fitness.emptied)}: {fitness.fetching}"
            )
        elif fitness.missing_rows:
            yield Issue(IssueCode.ROWS_MISSING, name, fitness.missing_rows)
        if fitness.unprotected:
            yield Issue(IssueCode.WRITES_UNPROTECTED, name, fitness.unprotected)
    reports = {name: one.report for name, one in facts.items()}
    if (holder := fullest(reports)) and (primary := facts[holder].state.primary):
        text = Advice(
            f"lacks rows of {', '.join(reports[holder].fitness.surplus)} that {holder} has, because a CLONE has "
            "left them out. To get them back, run ",
            Command(f"switchover --to {holder}"),
            f", and then rebuild {primary}",
        )
        yield Issue(IssueCode.ROWS_MISSING, primary, text)


def _forgetting_issues(state: ClusterState | None, facts: Mapping[str, MemberFacts]) -> Iterator[Issue]:
    """Name the members of the sync set whose word does not count in a failover (rules R13, R16)."""
    if state is None or state.is_async:
        return
    primary = state.primary or state.previous_primary
    text = Advice(
        "lost power or data, and may lack writes that it has acknowledged. It counts in a failover again when it "
        f"has caught up with {primary}. If {primary} is down, start it; if it is lost for good, see ",
        Command("failover --help"),
    )
    for name in state.sync_set:
        if name != primary and name in facts and facts[name].report.forgot:
            yield Issue(IssueCode.ACKNOWLEDGEMENTS_FORGOTTEN, name, text)
    if state.settings.acknowledge_from == "disk" and not state.is_async:
        for name in state.data_members:
            if name in facts and (why := facts[name].report.flusher):
                yield Issue(IssueCode.FLUSHER_DOWN, name, f"the flusher of {name} does not work: {why}")


def _data_issues(state: ClusterState | None, facts: Mapping[str, MemberFacts]) -> Iterator[Issue]:
    """Name writes that do not finish, and data that only one place has (rules R15, R16, R18)."""
    for name, one in sorted(facts.items()):
        for kept in one.kept:
            if kept.is_missed:
                text = f"{kept.path} has {kept.why}. Copy what you need to the primary, then run on {name}: "
                yield Issue(IssueCode.DATA_KEPT, name, Advice(text, Verbatim(kept.remove)))
        for server in one.side_servers:
            beside = "the primary" if state and name == state.primary else "this member"
            text = f"a restored server in {server.directory} takes memory and disk space from {beside}"
            yield Issue(IssueCode.RESTORED_SERVER, name, f"{text}. To stop it, run on {name}: kill {server.pid}")
    if state is None or state.primary not in facts:
        return
    report = facts[state.primary].report
    if (stall := report.stall) and stall.seconds >= STALLED_SECONDS:
        text = f"no {'login' if stall.of_logins else 'write'} has finished for {stall.seconds:.0f} s: {stall.text}"
        yield Issue(IssueCode.WRITES_STALLED, state.primary, text)
    if report.unreplicated:
        rebuilds = joined(", then ", (REBUILD.about(m) for m in state.data_members if m != state.primary))
        text = Advice(
            f"has {report.unreplicated.count()} transactions that no replica has and no binary log can deliver, "
            f"as after loading a dump: {report.unreplicated}. To copy them to the replicas, run ",
            rebuilds,
        )
        yield Issue(IssueCode.DATA_NOT_REPLICATED, state.primary, text)


def _path_issues(state: ClusterState | None, facts: Mapping[str, MemberFacts]) -> Iterator[Issue]:
    """Name the rehearsals that fail, for the member that could not be followed (rule R17)."""
    for member, one in sorted(facts.items()):
        for source, failure in sorted(one.report.failed_paths.items()):
            mysql = facts[source].report.mysql if source in facts else None
            if not (state and failure.lasts and mysql and mysql.state in (MySQLState.PRIMARY, MySQLState.REPLICA)):
                continue
            fix = _fix_for_path(state, one.report, facts[source].report, failure)
            if failure.is_about_account and len({one.secrets, facts[source].secrets} - {""}) > 1:
                fix = Advice(
                    "A rotation has left the two hosts with different passwords: run ", Command("rotate passwords")
                )
            yield Issue(IssueCode.PATH_FAILS, source, Advice(f"{describe_path(member, source, failure)}. ", fix))


def _fix_for_path(state: ClusterState, follower: MemberReport, source: MemberReport, failure: PathFailure) -> str:
    if failure.code != NO_BINARY_LOG:
        if follower.member != source.member:
            return f"Remove the cause on {source.member}, or between the two hosts"
        if failure.is_about_account:
            return Advice("Run ", Command("bootstrap"))
        return f"Remove the cause on {source.member}"
    is_behind = source.observation is not None and not source.observation.gtid_purged <= follower.transactions
    faulty = follower.member if is_behind and follower.member != state.primary and not source.errant else source.member
    rotate = Advice(f"On {source.member}, run ", Verbatim("FLUSH LOCAL BINARY LOGS"), " and purge the earlier ones. ")
    first = Advice(SWITCHOVER, ", then ") if faulty == state.primary else ""
    return Advice("" if is_behind else rotate, "If this lasts, run ", first, REBUILD.about(faulty))


def _outsider_issues(state: ClusterState | None, found: tuple[Outsider, ...]) -> tuple[Issue, ...]:
    """Only an outsider that acknowledges is a problem. On a replica too: that may become the primary."""
    if state is None or not state.engine.traits.counts_acks or state.is_async:
        return ()
    cost = "commits on this member wait for one more acknowledgement, and a failover may take longer"
    return tuple(
        Issue(IssueCode.OUTSIDER_ACKNOWLEDGES, one.member, f"{one} is not a member, but uses semi-sync: {cost}")
        for one in found
        if one.acknowledges
    )


def _vip_issues(state: ClusterState | None, facts: Mapping[str, MemberFacts]) -> Iterator[Issue]:
    """A primary that is not writable has another issue, and a silent controller too."""
    if state is None or not (address := state.settings.vip_address):
        return
    reports = vip_reports(state, facts)
    for name in sorted(facts.keys() & state.members.keys()):
        mysql, report = facts[name].report.mysql, reports.get(name, VipReport(address))
        is_open = mysql is not None and mysql.state is MySQLState.PRIMARY
        if name == state.primary and state.phase is Phase.STEADY and is_open and (report.problem or not report.is_held):
            why = report.problem or "it has not taken the address yet"
            yield Issue(IssueCode.VIP_MISSING, name, f"applications cannot reach the primary at {address}: {why}")
        elif report.problem:
            yield Issue(IssueCode.VIP_NOT_READY, name, f"the VIP {address} would not work here: {report.problem}")


def vip_reports(state: ClusterState, facts: Mapping[str, MemberFacts]) -> dict[str, VipReport]:
    told = {name: facts[name].report.vip for name in sorted(facts)}
    return {name: report for name, report in told.items() if report and report.address == state.settings.vip_address}


def _two_branches(evidence: Evidence) -> tuple[Issue, ...]:
    """Report an issue if `force-members` was run on several sides of a network partition."""
    if evidence.state is None:
        return ()
    branches: dict[str, list[str]] = {}
    for name, facts in sorted(evidence.facts.items()):
        if facts.state.incarnation == evidence.state.incarnation and facts.state.branch:
            branches.setdefault(facts.state.branch, []).append(name)
    if len(branches) < 2:
        return ()
    sides = "; ".join(f"{', '.join(names)} in branch {branch}" for branch, names in branches.items())
    text = Advice(
        f"separate runs of `force-members` have split the cluster: {sides}. Each side might accept writes. Choose "
        "one side, and run ",
        Command("force-members NAME... --fence"),
        " with the names of its members",
    )
    return (Issue(IssueCode.TWO_BRANCHES, None, text),)


def _failing_actions(evidence: Evidence) -> tuple[Issue, ...]:
    """Report what the controller of a working primary tries in vain. In other states, another issue has the error."""
    found = {name: evidence.mysql(name) for name in sorted(evidence.facts)}
    return tuple(
        Issue(IssueCode.ACTION_FAILING, name, f"the controller does not succeed: {mysql.error}")
        for name, mysql in found.items()
        if mysql is not None and mysql.state is MySQLState.PRIMARY and mysql.keeps_failing
    )


def _held_back(evidence: Evidence) -> tuple[Issue, ...]:
    leader = evidence.facts.get(evidence.leader or "")
    texts = leader.held_back if leader is not None else ()
    return tuple(
        Issue(IssueCode.HELD_BACK, None, Advice("a failover or another change must wait: ", text)) for text in texts
    )


def single_points(causes: Mapping[str, str], others: tuple[Issue, ...]) -> tuple[Issue, ...]:
    if any(issue.code.is_outage for issue in others):
        return ()  # the present trouble comes first
    return tuple(
        Issue(IssueCode.SINGLE_POINT_OF_FAILURE, name, Advice(f"if {name} is lost, writes stop: ", cause))
        for name, cause in causes.items()
    )


def slow_failover(state: ClusterState | None, forecast: Forecast | None) -> tuple[Issue, ...]:
    if state is None or forecast is None or not 0 < state.settings.max_outage < forecast.judged_seconds:
        return ()
    limit = f"failover.max_outage is {state.settings.max_outage:g} s"
    text = f"a failover would take {about(forecast.seconds)} ({limit}): {forecast.cause}"
    return (Issue(IssueCode.FAILOVER_TOO_SLOW, None, text),)


def needed_zones(evidence: Evidence, zones: tuple[ZoneTolerance, ...], others: tuple[Issue, ...]) -> tuple[Issue, ...]:
    """Warn of the zones that cannot be lost, although `durability: zone` promises it. No other setting does."""
    state = evidence.state
    if state is None or state.settings.durability != ZONE_DURABILITY or state.phase is not Phase.STEADY:
        return ()
    is_unseen = any(name in evidence.heard and name not in evidence.facts for name in state.voting_members)
    if is_unseen or any(issue.code.is_outage for issue in others):
        return ()
    if not is_zoned(state):
        text = Advice(
            "durability is zone, but all data members are in one zone, and so are the writes. Give another zone a "
            "data member, or run ",
            Command("config set durability=majority"),
        )
        return (Issue(IssueCode.ZONE_CANNOT_BE_LOST, None, text),)
    present = evidence.heard & set(state.voting_members)
    needed = [one for one in zones if not one.can_be_lost and present & set(one.members) and _is_promised(state, one)]
    return tuple(Issue(IssueCode.ZONE_CANNOT_BE_LOST, None, zone_text(zone)) for zone in needed)


def zone_text(zone: ZoneTolerance) -> str:
    return Advice(f"zone {zone.name} cannot be lost: ", zone.cause or "")


def _is_promised(state: ClusterState, zone: ZoneTolerance) -> bool:
    """The administrator may have chosen that writes wait: for a second zone, or for `raftctl failover`."""
    rest = {*state.lasting_data_members, *stand_ins(state)} - set(zone.members)
    return can_commit(state, rest) and (state.is_failover_automatic or state.primary not in zone.members)
