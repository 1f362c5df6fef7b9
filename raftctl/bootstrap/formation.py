"""Initialize a new cluster whose controllers already run."""

from __future__ import annotations

import time
import uuid
from collections.abc import Callable, Collection, Iterable, Mapping
from functools import partial
from typing import Final

import msgspec

from raftctl import __version__
from raftctl.advice import Advice, Verbatim
from raftctl.bootstrap.primary import ExistingGroup, kept_priorities, kept_settings
from raftctl.client.api import ApiClient
from raftctl.client.catching_up import CatchUp
from raftctl.client.mysql_login import CALL_SECONDS, despite_brief_locks, log_in, own_endpoint
from raftctl.client.waiting import wait_for_durability
from raftctl.cluster.commands import InitCluster
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.settings.defaults import differing
from raftctl.cluster.settings.durability import required_acks
from raftctl.cluster.settings.zones import is_zoned
from raftctl.cluster.state import Member
from raftctl.controller.mysqld.executor import accounts_marks, login_mark
from raftctl.errors import NoQuorumError, RaftctlError, RefusedError, of_member
from raftctl.hosts.reach import reach
from raftctl.inventory.model import ClusterInventory, InventoryHost, data_names
from raftctl.member_files.config import Secrets
from raftctl.member_files.layout import HostLayout
from raftctl.mysql.accounts import keep_accounts, remote_users, replication_user, restricts_sessions
from raftctl.mysql.binlog.row_changes import commit_empty
from raftctl.mysql.connection import variables
from raftctl.mysql.connection.client import Connection, Endpoint
from raftctl.mysql.erasing import clear
from raftctl.mysql.fencing import allow_writes, set_super_read_only
from raftctl.mysql.profile import profile_for
from raftctl.mysql.replication.replica import has_channels, reset_binary_logs
from raftctl.planner.prediction.fault_tolerance import tolerance_of_answers
from raftctl.reports.facts import MemberFacts
from raftctl.status.build import build_status
from raftctl.status.model import ClusterStatus, IssueCode
from raftctl.waiting import ANSWER_SECONDS, Deadline, wait_until

_API_SECONDS: Final = 2.0
_READ_ONLY_SECONDS: Final = 10.0
_PAUSE_SECONDS: Final = 3.0


def leader_among(answers: Mapping[str, MemberFacts | str]) -> MemberFacts | str:
    """Return the Raft leader's report about itself, or a text that says why there is none.

    Ignores a leader that has not applied its whole log yet, because its cluster state may lack decisions."""
    for facts in answers.values():
        if not isinstance(facts, str) and facts.raft.state == "leader":
            if 0 < facts.raft.applied_index == facts.raft.log_index:
                return facts
            return f"the leader, {facts.node}, has not applied its whole log"
    if 2 * sum(isinstance(answer, str) for answer in answers.values()) >= len(answers):
        return "too few controllers answer"
    return "enough controllers answer, but none of them is the leader"


def wait_for_leader(api: ApiClient, members: Mapping[str, Member], *, timeout: float) -> MemberFacts:
    """Return the leader's facts. Raises NoQuorumError after `timeout` seconds."""
    learners = {name for name, member in members.items() if not member.vote}
    for _ in Deadline(timeout).tries():
        answers = api.fetch_all(members, "/v1/member", _API_SECONDS, MemberFacts)
        if not isinstance(found := leader_among({m: answers[m] for m in answers if m not in learners}), str):
            return found
    silent = [of_member(name, answer) for name, answer in answers.items() if isinstance(answer, str)]
    hint = "see `raftctl logs`; then run the same command again"
    raise NoQuorumError(f"no leader is ready after {timeout:g} s", causes=[str(found), *silent], hint=hint)


def forget_installation(endpoint: Endpoint, planned: GTIDSet) -> None:
    """Delete the binary logs and GTIDs left by MySQL's installation. Raises MySQLError, also if there are more now."""
    with log_in(endpoint) as conn:
        reset_binary_logs(conn, clear(variables.gtid_executed(conn), elsewhere=planned), timeout=_READ_ONLY_SECONDS)


def share_first_transaction(primary: Connection, others: Collection[Connection]) -> None:
    """If the read-only primary has no GTID yet, commit the same empty transaction on every server. Raises MySQLError.

    A member of a MySQL group that shares no transaction with the others counts as having lost its data (rule R4).
    Without this one, a founder that fails before the others have joined could not bootstrap the group again.
    Close the connections afterwards."""
    if variables.gtid_executed(primary):
        return
    first = GTIDSet.parse(f"{uuid.uuid4()}:1")  # no server's UUID, so one that was reset cannot produce it again
    for conn in (primary, *others):  # in this order, an interruption leaves no errant transaction
        commit_empty(conn, first, seconds=ANSWER_SECONDS)


def create_replication_accounts(host: InventoryHost, cluster: ClusterInventory, secrets: Secrets) -> None:
    """Create the accounts with which other members replicate from this host. Raises RaftctlError.

    Its controller maintains them once the cluster is initialized. If it starts after this call, it does not create them
    again, which would delay the first write after the bootstrap, or after an early change of primary."""
    users = remote_users({host.name: "" for host in cluster.hosts if host.has_mysql})
    passwords = {user: secrets.password(user, uid) for user, uid in users.items()}
    privileges = profile_for(cluster.engine).replication_privileges

    def create(conn: Connection) -> dict[str, bytes]:
        restricted = restricts_sessions(conn)
        keep_accounts(conn, passwords, privileges=privileges, timeout=CALL_SECONDS)
        return accounts_marks(variables.read(conn, "server_uuid"), passwords, restricted=restricted)

    for name, content in despite_brief_locks(own_endpoint(host, secrets), create).items():
        reach(host).write_file(f"{HostLayout(host.directory).state}/{name}", content, mode=0o600)


def announce_login(host: InventoryHost, source: str, secrets: Secrets) -> None:
    """Tell the host's controller, before it starts, that bootstrap will give the replica its login. Raises HostError.

    The controller would otherwise connect it again, while commits wait for it."""
    name, content = login_mark(secrets.password(replication_user(host.name)), source)
    reach(host).write_file(f"{HostLayout(host.directory).state}/{name}", content, mode=0o600)


def accept_writes(endpoint: Endpoint) -> None:
    """Let applications write to the first primary while other members copy its data.

    An interrupted bootstrap may have left the server read-only, and the copy can take hours. Does nothing if the server
    has a replication source. Raises MySQLError."""
    with log_in(endpoint) as conn:
        if not has_channels(conn):
            allow_writes(conn)


def initialize(
    api: ApiClient,
    cluster: ClusterInventory,
    *,
    primary: str,
    endpoint: Endpoint,
    by: str,
    timeout: float,
    while_read_only: Callable[[], None] = lambda: None,
) -> None:
    """Commit the first Raft log entry, which names the primary and its GTIDs.

    Makes the primary read-only first. Its controller makes it writable again later. `endpoint` says how to connect to
    the primary. Raises RaftctlError; the server may then be read-only, and the entry may be committed."""
    with log_in(endpoint) as conn:
        # Stop writes first. A failover could lose a write that is not in the entry: no replica acknowledges it yet.
        refuse_writes(conn, primary, timeout=timeout)
        while_read_only()
        command = _first_entry(cluster, conn, primary=primary, by=by)
        api.post(cluster.members(), "/v1/commands/init", command, timeout)


def refuse_writes(conn: Connection, name: str, *, timeout: float) -> None:
    """Make the server read-only as soon as no statement is writing.

    Each attempt blocks new writes for up to a second. Writes continue between attempts. Raises RefusedError after
    `timeout` seconds."""
    attempt = partial(set_super_read_only, conn, timeout=_READ_ONLY_SECONDS)
    if not wait_until(attempt, timeout=timeout, every=_PAUSE_SECONDS):
        raise RefusedError(
            f"{name} did not become read-only within {timeout:g} s: a statement was still running",
            reason="long-statement",
            hint=Advice(
                "see ",
                Verbatim("SHOW PROCESSLIST"),
                f" on {name}. When the statement has ended, run the same command again",
            ),
        )


def adopt(
    api: ApiClient, cluster: ClusterInventory, group: ExistingGroup, *, endpoint: Endpoint, by: str, timeout: float
) -> None:
    """Take over a running Group Replication group, without stopping writes.

    This commits the first entry of the Raft log. `endpoint` says how to log in to the group's primary.
    Raises RefusedError and NoQuorumError."""
    with log_in(endpoint) as conn:
        command = _first_entry(cluster, conn, primary=group.primary, by=by)
    settings = kept_settings(cluster, group)
    command = msgspec.structs.replace(
        command,
        members=kept_priorities(command.members, group),
        settings=settings,
        chosen=(*command.chosen, *differing(cluster.settings, settings)),  # the DBA has set the group's own values
        sync_set=group.members,
        required_acks=0,  # ignored for a group: the state machine computes it from the members
        adopts_group=True,
        xcom_addresses=group.xcom_addresses,
    )
    api.post(cluster.members(), "/v1/commands/init", command, timeout)


def _first_entry(cluster: ClusterInventory, conn: Connection, *, primary: str, by: str) -> InitCluster:
    """Return the log's first entry, with the primary's GTIDs read through `conn`."""
    data = data_names(cluster.hosts)
    return InitCluster(
        at_ms=int(time.time() * 1000),
        by=by,
        program=__version__,
        cluster=cluster.name,
        engine=cluster.engine,
        members=tuple(cluster.members().values()),
        settings=cluster.settings,
        chosen=tuple(cluster.named_settings),
        primary=primary,
        required_gtids=variables.gtid_executed(conn),
        sync_set=data,
        required_acks=required_acks(cluster.settings, data),
    )


def read_status(api: ApiClient, members: Mapping[str, Member]) -> ClusterStatus:
    """Ask every controller. A single one may be cut off, and would then call the others unreachable."""
    answers = api.fetch_all(members, "/v1/member", _API_SECONDS, MemberFacts)
    return build_status(members=members, answers=answers, foresee=tolerance_of_answers)


def wait_for_zones(api: ApiClient, members: Mapping[str, Member], *, timeout: float) -> None:
    """Wait until exactly the replicas outside the primary's zone acknowledge. Raises RaftctlError."""
    state = wait_for_leader(api, members, timeout=timeout).state
    if is_zoned(state) and (late := wait_for_durability(api, state, timeout=timeout)):
        hint = "the controllers go on with it: see `raftctl status`"
        raise RaftctlError(f"durability: zone is not in force after {timeout:g} s", causes=[late], hint=hint)


def lacking_rows(members: Iterable[str]) -> set[tuple[IssueCode, str | None]]:
    """Return the issues that an upgrade tolerates even if they are new: it finds them, and is needed to cure them."""
    return {(IssueCode.ROWS_MISSING, name) for name in members}


def wait_until_healthy(
    api: ApiClient,
    members: Mapping[str, Member],
    *,
    timeout: float,
    progress: Callable[[str], None],
    tolerated: Collection[tuple[IssueCode, str | None]] = ((IssueCode.PAUSED, None),),
    what: str = "the cluster is set up, but",
) -> ClusterStatus:
    """Wait until the cluster has no issues but those of backups and the `tolerated` ones, by code and member.

    After `timeout` seconds, raises RaftctlError with `what` and the remaining problems."""
    problems: list[str] = []
    catch_up = CatchUp(deadline := Deadline(timeout))
    for _ in deadline.gentle_tries():
        status = read_status(api, members)
        issues = [issue for issue in status.availability_issues if (issue.code, issue.member) not in tolerated]
        # A single point of failure follows from other issues, and moves with the primary.
        issues = [issue for issue in issues if issue.code is not IssueCode.SINGLE_POINT_OF_FAILURE]
        if not issues:
            return status
        catch_up.note(status, {issue.member for issue in issues})
        found = [f"{issue.member}: {issue.text}" if issue.member else issue.text for issue in issues]
        if found != problems:
            progress(f"waiting: {'; '.join(found)}")
            problems = found
    hint = "see `raftctl status`; you can run the same command again"
    raise RaftctlError(f"{what} not healthy after {deadline}", causes=problems, hint=hint)
