"""The format of `raftctl status -o json` and of `GET /v1/status`.

Other programs read it: add fields, never rename them. Times are in seconds. GTID sets are canonical.
A field is None if it does not apply, or if no member has reported its value."""

from __future__ import annotations

import enum

import msgspec

from raftctl.cluster.state import Settings
from raftctl.reports.facts import Kept, RecentFailover, Wait, ZoneTolerance
from raftctl.reports.observation import reader_text
from raftctl.status.catalogue import IssueCode as IssueCode  # noqa: PLC0414 (part of this format)
from raftctl.status.entry import Case, Depth, Form

SINGLE_PRIMARY, MULTI_PRIMARY = "single-primary", "multi-primary"


class Health(enum.StrEnum):
    """The cluster's overall state.

    `ok`: nothing to do. `degraded`: writes work, but redundancy is lost or something needs attention. `critical`:
    writes do not work or are not safe."""

    OK = "ok"
    DEGRADED = "degraded"
    CRITICAL = "critical"


class Issue(msgspec.Struct, frozen=True, omit_defaults=True):
    """One thing that is wrong. `member` is None if it concerns the whole cluster.

    `case` chooses other advice than the code's usual one, and `detail` is a part of the advice. Programs should rely on
    neither."""

    code: IssueCode
    member: str | None
    text: str
    case: Case | None = None
    detail: str = ""

    @property
    def form(self) -> Form | None:
        return self.code.entry.cases[self.case] if self.case else None

    @property
    def depth(self) -> Depth | None:
        return (self.form and self.form.depth) or self.code.entry.depth


class Notice(msgspec.Struct, frozen=True):
    """A row of the table of requirements that `members` violate. It does not change the cluster's health."""

    requirement: str
    members: tuple[str, ...]
    text: str


class RaftRow(msgspec.Struct, frozen=True):
    state: str | None = None
    term: int | None = None
    commit_index: int | None = None
    applied_index: int | None = None
    log_index: int | None = None


class GroupRow(msgspec.Struct, frozen=True):
    """What a mysqld knows about its Group Replication group.

    `view`: MySQL's id for the current set of members. `state`: such as ONLINE. `role`: primary or secondary.
    `members`: the group's size. `reachable`: how many members this mysqld reaches, itself included.
    `certifier_queue`, `applier_queue`: how many transactions wait to be checked for conflicts, and to be applied.
    `conflicts`: how many transactions failed that check since this mysqld joined."""

    view: str
    state: str
    role: str
    reachable: int
    members: int
    certifier_queue: int
    applier_queue: int
    conflicts: int


class FlusherState(enum.StrEnum):
    IN_USE = "in-use"  # the replica's channel goes through it
    READY = "ready"  # it works, and no channel uses it, as on the primary
    DOWN = "down"


class MySQLRow(msgspec.Struct, frozen=True):
    """The mysqld of one member.

    `semi_sync`: whether semi-synchronous replication is active on this server.
    With Group Replication, `semi_sync` is None and `group` is set.
    `gtid_gap`: how many of the primary's transactions are not executed here yet.
    `receive_gap`: how many of the primary's transactions are not received here yet.
    `acknowledging_replicas`, `waiting_commits`: only on the primary. A witness that stands in is no replica.
    `lag_seconds`: only on a replica; the age of the oldest acknowledged write that it has not applied.
    `wait`: how its way back to its role goes. None while it fills that role.
    `commits_wait_seconds`: how long the same commits have been waiting on the primary for an acknowledgement.
    `disk_waits_seconds`: how long mysqld's disk has been full or hanging.
    `disk_full`: the directory without free space, "" if none.
    `damage`: InnoDB's message about damaged data, "" if none.
    `saved`: the newest backup file, "" if none. raftctl backs up transactions before it removes them.
    `connections`, `connections_max`: if they are equal, mysqld refuses clients (max_connections).
    `restart_pending`: the settings that mysqld gets only at its next start.
    `delay_seconds`: a replica's SOURCE_DELAY.
    `kept`: what raftctl has copied on this host before it erased the original.
    `still_seconds`: how long this mysqld has neither reached a new state, nor applied or copied anything.
    `backlog`: how many received transactions it has yet to apply. `backlog_seconds`: how long that takes.
    `long_statement`: the kind and the table of what its applier has been working on for some seconds.
    `relaxed`: it applies them without fsyncs. `starting`: it is down, but in its pre-start check or crash recovery.
    `applier_running`: whether a replica's SQL thread runs. In a group, it is False after an error, else None.
    `flusher`: None if the member needs none, or while it starts. `flusher_error`: why it is down."""

    address: str
    version: str | None = None
    state: str | None = None
    writable: bool | None = None
    gtid_executed: str | None = None
    gtid_received: str | None = None
    errant: str | None = None
    lag_seconds: float | None = None
    semi_sync: bool | None = None
    replicating_from: str | None = None
    error: str | None = None
    gtid_gap: int | None = None
    receive_gap: int | None = None
    acknowledging_replicas: int | None = None
    waiting_commits: int | None = None
    disk_waits_seconds: float | None = None
    disk_full: str | None = None
    damage: str | None = None
    saved: str | None = None
    connections: int | None = None
    connections_max: int | None = None
    group: GroupRow | None = None
    restart_pending: tuple[str, ...] | None = None
    delay_seconds: int | None = None
    commits_wait_seconds: float | None = None
    kept: tuple[Kept, ...] | None = None
    still_seconds: float | None = None
    applier_running: bool | None = None
    backlog: int | None = None
    backlog_seconds: float | None = None
    long_statement: str | None = None
    relaxed: bool | None = None
    starting: bool | None = None
    wait: Wait | None = None
    flusher: FlusherState | None = None
    flusher_error: str | None = None

    @property
    def is_stuck(self) -> bool:
        return self.wait is not None and self.wait.is_stuck

    @property
    def is_catching_up(self) -> bool:
        """Whether its applier works on more than the transactions of the last moment."""
        if not self.backlog or self.applier_running is False or self.delay_seconds:
            return False
        seconds = self.lag_seconds if self.backlog_seconds is None else self.backlog_seconds
        return seconds is None or seconds >= 1


class MemberRow(msgspec.Struct, frozen=True):
    """One member.

    `role`: data, witness or async. `address`: its Raft address. `via`: how it was reached, None if unreachable.
    `lease_seconds`: the rest of the primary's lease. At 0, only the failsafe can keep it writable (rule R14).
    `note`: what its controller does now. `vote`: voter, learner or none in Raft.
    `drained_until`: the end of its drain in UTC, in the year 9999 if it has none. None if it is not drained."""

    name: str
    role: str
    address: str
    api: str
    via: str | None
    raft: RaftRow
    mysql: MySQLRow | None
    in_sync_set: bool | None = None
    lease_seconds: float | None = None
    note: str | None = None
    raftctl_version: str | None = None
    vote: str | None = None
    zone: str = ""
    priority: int = 0
    certificate_days_left: float | None = None  # until the certificate of its controller expires
    authority_days_left: float | None = None  # until the authority that its controller trusts expires
    drained_until: str | None = None
    drain_reason: str | None = None
    controller_error: str | None = None  # why its controller gave no answer
    leader_contact: bool | None = None  # whether it is the Raft leader, or in contact with it
    should_vote: bool = True  # False with `raftctl_vote: false`
    passive: bool = False  # it is in the sync set and may take over, but does not acknowledge (`durability: zone`)
    awaits_restore: bool = False  # its controller gives no answer until `raftctl restore` has ended
    verdict: str | None = None  # well, busy, slow or lost; None if its controller gave no answer

    @property
    def is_voter(self) -> bool:
        return self.should_vote if self.vote is None else self.vote == "voter"


class Quorum(msgspec.Struct, frozen=True):
    """How many controllers vote, how many must agree, and how many are reachable.

    `ok`: a leader has recent contact with a majority."""

    voters: int
    required: int
    reachable: int
    ok: bool

    @property
    def lacks_voters(self) -> bool:
        """Whether too few of them answer to elect a leader."""
        return self.reachable < self.required

    @property
    def lacks_only_a_leader(self) -> bool:
        """Whether enough voters answer to elect one. Either they are doing so, or they cannot reach each other."""
        return not (self.ok or self.lacks_voters)


class Durability(msgspec.Struct, frozen=True):
    mode: str | None = None
    policy: str | None = None
    required_acks: int | None = None
    sync_set: tuple[str, ...] | None = None
    acknowledge_from: str | None = None  # None with the engine `group`, which has no such setting


class WitnessLogRow(msgspec.Struct, frozen=True):
    """The witness that stands in for a replica, or that would. Its figures are None if it does not report them.

    `stands_in`: it keeps a log. `acknowledges`: the primary's commits can count on it now.
    `absent`: the replicas that should acknowledge meanwhile, and do not.
    `room_bytes`: what the log may still take. `seconds_left`: until it is full, None while it does not grow.
    `is_damaged`: the log lacks writes that the witness has acknowledged. `error`: why it cannot take more.
    `recovering`: the member that gets the log in a failover, with its `transactions_left`."""

    witness: str
    stands_in: bool = False
    acknowledges: bool = False
    absent: tuple[str, ...] = ()
    size_bytes: int | None = None
    room_bytes: int | None = None
    seconds_left: float | None = None
    is_full: bool = False
    is_damaged: bool = False
    error: str | None = None
    recovering: str | None = None
    transactions_left: int | None = None


class PauseInfo(msgspec.Struct, frozen=True):
    reason: str
    by: str
    at_ms: int
    until: str | None = None  # in UTC; None if the pause has no end


class AtRisk(msgspec.Struct, frozen=True):
    """Writes that are at risk if the primary is lost.

    `transactions`: how many committed transactions no member has that could take over from the primary.
    `waiting_commits`: how many sessions still wait for a replica to acknowledge their commit."""

    transactions: int | None = None
    waiting_commits: int | None = None


class Outsider(msgspec.Struct, frozen=True):
    """A reader of the binary log of `member` that is not a member itself: a replica, or a CDC tool.

    `server_id` is None if the reader has not told it. `acknowledges`: it uses semi-sync."""

    member: str
    address: str
    user: str
    server_id: int | None
    acknowledges: bool

    def __str__(self) -> str:
        return reader_text(self.user, self.address, self.server_id)


class VipRow(msgspec.Struct, frozen=True):
    """The virtual IP. `address` has its prefix length. `holder` is None if no controller reports that it has it."""

    address: str
    holder: str | None


class ComparisonRow(msgspec.Struct, frozen=True):
    """The comparisons of the members' rows. Points in time are in RFC 3339, and say when a comparison began.

    `last_equal`: the last comparison of all tables that found no difference and left nothing out.
    `last_compared`: the last comparison of all tables. `not_compared`: the first of what that one left out.
    `due`: the tables that are compared next. `differing`: each member's tables that are not the primary's. In both, `*`
    stands for all tables, or for further ones. `error`: why the primary does not compare now."""

    last_equal: str | None = None
    last_compared: str | None = None
    not_compared: tuple[str, ...] = ()
    not_compared_count: int = 0
    due: tuple[str, ...] = ()
    differing: dict[str, tuple[str, ...]] = {}
    error: str | None = None


class BackupRow(msgspec.Struct, frozen=True):
    """The backups, as the archiver has last seen the repository. Points in time are in RFC 3339.

    `last_backup`: when the newest base backup was finished.
    `last_verified`, `verify_seconds`: when a trial restore last worked, and how long it took.
    `archive_lag_seconds`: the age of the oldest commit that is not archived, 0 if all are.
    `restorable_from`, `restorable_to`: a restore reaches every point between them. None without a base backup, and
    after a gap or a statement that a replay cannot repeat, until the next one.
    `archiver`: the member that archives now. `error`: why a member's last attempt to archive has failed.
    `backing_up`, `maintaining`: the member that makes a base backup now, and the one that maintains the repository.
    `verifying`: the member that makes a trial restore now.
    `foreign_repository`: it has the backups of an earlier cluster of this name, so nothing is written to it."""

    last_backup: str | None = None
    archive_lag_seconds: float | None = None
    restorable_from: str | None = None
    restorable_to: str | None = None
    archiver: str | None = None
    error: str | None = None
    backing_up: str | None = None
    maintaining: str | None = None
    foreign_repository: bool = False
    last_verified: str | None = None
    verify_seconds: float | None = None
    verifying: str | None = None


class SourceState(enum.StrEnum):
    COPYING = "copying"  # the copy runs, or was interrupted
    STARTING = "starting"  # also while the cluster has no writable primary
    FOLLOWING = "following"
    FAILING = "failing"


class SourceRow(msgspec.Struct, frozen=True):
    """An outside server that the primary, `member`, follows. `databases`: only these; none means all."""

    name: str
    address: str
    member: str | None
    state: SourceState
    lag_seconds: float | None = None
    error: str | None = None
    databases: tuple[str, ...] = ()


class ClusterStatus(msgspec.Struct, frozen=True):
    """The status of the whole cluster.

    `failures_tolerated`: how many more members can fail, in the worst case, while writes go on or resume by themselves.
    `failover_forecast_seconds`: how long writes would stop if the primary's host were lost now.
    `group_mode`: single-primary or multi-primary; None with semi-sync.
    `recent_failover`: the last one, for an hour.
    `refused`: the commands that would be advised, but that the leader would refuse now, with its reasons.
    `inventory_differs`: the settings that `config apply` would change. Only the command `status` knows them."""

    cluster: str
    engine: str | None
    incarnation: int | None
    epoch: int | None
    term: int | None
    leader: str | None
    primary: str | None
    paused: bool | None
    phase: str | None
    quorum: Quorum
    durability: Durability
    health: Health
    issues: tuple[Issue, ...]
    members: tuple[MemberRow, ...]
    pause: PauseInfo | None = None
    failures_tolerated: int = 0
    at_risk: AtRisk = AtRisk()
    cluster_version: int | None = None  # rises at the end of an upgrade, which cannot be rolled back afterwards
    outsiders: tuple[Outsider, ...] = ()
    failover_automatic: bool | None = None  # the setting `failover.automatic`
    group_mode: str | None = None
    notices: tuple[Notice, ...] = ()
    vip: VipRow | None = None
    backup: BackupRow | None = None  # None if no member that answers has backups turned on
    zones: tuple[ZoneTolerance, ...] = ()
    failover_forecast_seconds: float | None = None
    sources: tuple[SourceRow, ...] = ()
    recent_failover: RecentFailover | None = None
    refused: dict[str, str] = {}
    witness_log: WitnessLogRow | None = None  # None if no witness may stand in
    comparison: ComparisonRow | None = None  # None without a replica
    settings: Settings | None = None  # as `POST /v1/settings` takes them
    inventory_differs: tuple[str, ...] = ()

    @property
    def acknowledging_witness(self) -> str:
        """The witness that acknowledges in place of a replica now, "" for none."""
        return self.witness_log.witness if self.witness_log and self.witness_log.acknowledges else ""

    @property
    def is_recovering(self) -> bool:
        """Whether a failover advances, because a member gets the witness's log."""
        return self.witness_log is not None and self.witness_log.recovering is not None

    @property
    def availability_issues(self) -> tuple[Issue, ...]:
        """The issues that an operation may wait for: all but those of backups, sources, speed and zones."""
        issues = (issue for issue in self.issues if issue.code is not IssueCode.ZONE_CANNOT_BE_LOST)
        return tuple(issue for issue in issues if issue.code.entry.concerns_availability)

    @property
    def unasked(self) -> str:
        """The reason why raftctl asked no controller. Empty if raftctl asked a controller."""
        return next((issue.text for issue in self.issues if issue.code is IssueCode.QUORUM_UNKNOWN), "")
