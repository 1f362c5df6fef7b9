"""The issues of replication that fails or lags, and of a group's commits that wait for a member."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import islice

from raftctl.advice import Advice, Verbatim
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.evidence.trust import READERS_LAG_SECONDS
from raftctl.planner.view import version_of
from raftctl.reports.applier_failure import ApplierFailure
from raftctl.reports.error_numbers import FULL_TEXT
from raftctl.reports.facts import STALLED_SECONDS, MySQLFacts, MySQLState
from raftctl.reports.group_view import GroupState, shows_invalid_certificate
from raftctl.reports.observation import DIVERGED, MySQLObservation, ReceiverState
from raftctl.status.entry import Case
from raftctl.status.evidence import Evidence
from raftctl.status.model import Issue, IssueCode, MemberRow, MySQLRow


def has_stopped(evidence: Evidence, name: str) -> bool:
    """Whether an error or a person has stopped this member's replication, so that it is not merely joining."""
    state, seen = evidence.state, evidence.observation(name)
    if state is None or seen is None or name == state.primary:
        return False
    if (told := evidence.mysql(name)) and told.incomplete:
        return False  # between two attempts of a copy, which has stopped replication and dropped the tables
    if _applier_error(seen) or _is_rejected(evidence, name):
        return True
    channel, primary = seen.channel, evidence.mysql(state.primary)
    if channel is None or primary is None or primary.state is not MySQLState.PRIMARY or name in state.locked:
        return False
    if channel.receiver is ReceiverState.ON:
        return not channel.applier_running
    return bool(channel.receiver_error) and channel.source == state.members[state.primary].mysql


def tries_copy_in_vain(evidence: Evidence, name: str) -> bool:
    """Whether a member that has stopped tries a rebuild from another series of MySQL, which CLONE refuses."""
    seen, donor = evidence.observation(name), evidence.observation(evidence.state.primary) if evidence.state else None
    if seen is None or donor is None or version_of(donor)[:2] == version_of(seen)[:2]:
        return False
    return bool(_applier_error(seen)) and has_stopped(evidence, name)


def _is_rejected(evidence: Evidence, name: str) -> bool:
    """Whether a member with an invalid certificate does not get into its group. One attempt takes a minute to fail."""
    state, seen, facts = evidence.state, evidence.observation(name), evidence.peers.get(name)
    if state is None or seen is None or facts is None or not shows_invalid_certificate(state, name, seen.group):
        return False
    return name not in state.locked and facts.wait is not None and facts.wait.is_stuck


def _applier_error(seen: MySQLObservation) -> str:
    group = seen.group
    if group is not None and group.applier_errors and group.state is not GroupState.ONLINE:
        return group.error or f"applier: MySQL error {', '.join(map(str, group.applier_errors))}"
    return f"applier: {seen.channel.applier_error}" if seen.channel and seen.channel.applier_error else ""


def _failure(seen: MySQLObservation) -> ApplierFailure | None:
    return seen.channel.failure if seen.channel else seen.group.failure if seen.group else None


def not_replicating(evidence: Evidence, row: MemberRow, mysql: MySQLRow) -> Issue:
    seen = evidence.observation(row.name)
    if seen is not None and (error := _applier_error(seen)):
        return _failed_applier(evidence, row.name, seen, error)
    if _is_rejected(evidence, row.name):
        text = "cannot join the group: mysqld's certificate has expired, or ssl_ca lacks its issuer"
        return Issue(IssueCode.REPLICA_NOT_REPLICATING, row.name, text, Case.CERTIFICATE)
    text = "replication is not connected"
    if mysql.error:
        runs = mysql.replicating_from is not None and mysql.applier_running is not False
        text = f"{'its controller fails' if runs else 'replication does not work'}: {mysql.error}"
    if mysql.applier_running is False and row.note and row.note not in text:  # why the controller leaves it stopped
        text += f"; {row.note}"
    return Issue(IssueCode.REPLICA_NOT_REPLICATING, row.name, text)


def _failed_applier(evidence: Evidence, name: str, seen: MySQLObservation, error: str) -> Issue:
    """A rebuild ends any such error, but it needs a primary that runs the same series of MySQL."""
    error += f". {FULL_TEXT}"
    code, text = IssueCode.REPLICA_NOT_REPLICATING, f"replication does not work: {error}"
    donor = evidence.observation(evidence.state.primary) if evidence.state else None
    if donor is None:
        return Issue(code, name, text, Case.NO_DONOR if _has_lost_its_primary(evidence) else None)
    if version_of(donor)[:2] == version_of(seen)[:2]:
        errors = {*(seen.group.applier_errors if seen.group else ()), seen.channel and seen.channel.applier_error_code}
        return Issue(code, name, text, Case.APPLIER_FAILS if errors.isdisjoint(DIVERGED) else Case.ROWS_DIFFER)
    failure = _failure(seen)
    if not (failure and (gtid := failure.gtid) and failure.is_in_statement):
        return Issue(code, name, text, Case.CANNOT_BE_COPIED)
    everyone = {member: evidence.observation(member) for member in sorted(evidence.members)}
    alike = [member for member, one in everyone.items() if one and (its := _failure(one)) and its.gtid == gtid]
    skip = f"SET gtid_next = '{gtid}'; BEGIN; COMMIT; SET gtid_next = 'AUTOMATIC'"
    start = "" if seen.channel is None else "; START REPLICA SQL_THREAD FOR CHANNEL ''"
    text = f"MySQL {seen.version} fails on a statement; {error}"
    return Issue(code, name, text, Case.STATEMENT_FAILS, _sql_on(alike, skip + start))


def _has_lost_its_primary(evidence: Evidence) -> bool:
    """For a primary that is not observed. It is not lost if only this machine cannot reach it, or in a switchover."""
    if (state := evidence.state) is None or not state.primary:
        return state is not None and state.phase is Phase.FAILOVER
    return state.primary in evidence.facts or state.primary not in evidence.heard


def lag_issues(evidence: Evidence, row: MemberRow, mysql: MySQLRow) -> Iterator[Issue]:
    lag, told = mysql.lag_seconds or 0.0, evidence.mysql(row.name)
    if row.drained_until or lag <= READERS_LAG_SECONDS + (mysql.delay_seconds or 0) or told is None:
        return
    if told.blockers:
        text = f"{lag:.0f} s behind: {_lock_text(told)}"
        yield Issue(IssueCode.REPLICA_LAGGING, row.name, text, Case.BLOCKED, _kill(row.name, told))
    elif mysql.long_statement:
        yield Issue(IssueCode.REPLICA_LAGGING, row.name, f"{lag:.0f} s behind: it applies {mysql.long_statement}")
    elif gap := _gap(evidence, row.name):
        text = f"{lag:.0f} s behind: it lacks {gap}, although it has later transactions"
        yield Issue(IssueCode.REPLICA_LAGGING, row.name, text, Case.GAP)
    elif (mysql.receive_gap or 0) > (mysql.backlog or 0):
        text = f"{lag:.0f} s behind: it applies what it gets, but the primary's writes arrive late or not at all"
        yield Issue(IssueCode.REPLICA_LAGGING, row.name, text, Case.NOT_RECEIVED)
    else:
        yield Issue(IssueCode.REPLICA_LAGGING, row.name, f"{lag:.0f} s behind in applying received transactions")


def _gap(evidence: Evidence, name: str) -> GTIDSet:
    """Return the first of the primary's transactions that were passed over: they arrive in the order of their GTIDs."""
    seen, ahead = evidence.observation(name), evidence.state and evidence.observation(evidence.state.primary)
    if seen is None or not ahead:
        return GTIDSet()
    missing = (ahead.gtid_executed - seen.holds).intervals()
    return GTIDSet(islice((one for one in missing if seen.gtid_executed.has(one.uuid, one.last + 1, one.tag)), 1))


def awaited_members(evidence: Evidence, state: ClusterState) -> Iterator[Issue]:
    """Name the member for which a group's commits wait. The others then wait too, so their backlog proves nothing."""
    told = {name: mysql for name in sorted(evidence.peers) if (mysql := evidence.mysql(name))}
    seconds = max((mysql.awaits_members_seconds for mysql in told.values()), default=0.0)
    if seconds < STALLED_SECONDS or not state.primary:
        return
    waits = f"writes wait: commits with the consistency level AFTER have waited {seconds:.0f} s for"
    if blocked := next((name for name in state.data_members if name in told and told[name].blockers), None):
        text = f"{waits} {blocked}, where {_lock_text(told[blocked])}"
        yield Issue(IssueCode.WRITES_STALLED, state.primary, text, Case.BLOCKED, _kill(blocked, told[blocked]))
    elif others := [name for name in state.data_members if name not in told or not told[name].awaits_members_seconds]:
        text = f"{waits} {' or '.join(others)}"
        yield Issue(IssueCode.WRITES_STALLED, state.primary, text, Case.AWAITS_MEMBERS, " and ".join(others))


def _lock_text(mysql: MySQLFacts) -> str:
    sessions = ", ".join(f"{one.session} ({one.account})" for one in mysql.blockers)
    return f"the applier waits for a lock of session {sessions}"


def _kill(member: str, mysql: MySQLFacts) -> str:
    return _sql_on([member], "; ".join(f"KILL {one.session}" for one in mysql.blockers))


def _sql_on(members: Sequence[str], sql: str) -> Advice:
    return Advice(f"on {' and '.join(members)}, run this SQL as root: ", Verbatim(f"`{sql}`"))
