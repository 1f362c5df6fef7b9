"""What a controller reports about itself and its mysqld."""

from __future__ import annotations

import enum

import msgspec

from raftctl.advice import Command, Verbatim, pieces
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.source_findings import SourceFindings
from raftctl.cluster.state import CLUSTER_VERSION, ClusterState
from raftctl.reports.backups import BackupReport, SideServer
from raftctl.reports.clocks import ClockFacts, ClockStamp
from raftctl.reports.differences import Differs
from raftctl.reports.hook_facts import HookFacts
from raftctl.reports.observation import CLIENT_ERRORS, NO_ANSWER, MySQLObservation
from raftctl.reports.publishing import Publication
from raftctl.reports.router_metadata import Trouble
from raftctl.reports.server_objects import ServerObjects
from raftctl.reports.variables import ClientUsage, VariablesReport
from raftctl.reports.vitals import Gauge, Part, Pulse
from raftctl.reports.witness_log import WitnessLog

STALLED_SECONDS = 5.0
STUCK_SECONDS = 30.0
STARTED_OVER_SECONDS = 60.0
SLOW_FSYNC_SECONDS_MAX = 3.0
NO_BINARY_LOG = 1236  # ER_SOURCE_FATAL_ERROR_READING_BINLOG
BROKEN_RELAY_LOG = 13121  # ER_REPLICA_RELAY_LOG_READ_FAILURE
# mysqld has answered, but not about the account: too many connections, shutdown, its logs, offline_mode,
# a group's change of primary.
_NOT_THE_ACCOUNT = frozenset({0, 1040, 1053, 3032, 6400, 6401, 4094, NO_BINARY_LOG, BROKEN_RELAY_LOG, *CLIENT_ERRORS})


class Violated(msgspec.Struct, frozen=True):
    """A row of the table of requirements, by its name. `text` says what was seen, why it matters, and what to do."""

    name: str
    text: str


class Shared(msgspec.Struct, frozen=True):
    """The few facts about a mysqld that the other members compare with their own.

    `uncopied_tables`: some tables that have rows, but do not use InnoDB.
    `table_sizes`: the bytes of such tables' rows (`mysql/other_engines/sizes.py`), None if it does not tell.
    `may_be_short`: its data come from a CLONE, and it is not certain that these rows have followed.
    `filters`, each as `option = rule`, is None until all of them are known."""

    version: str
    filters: tuple[str, ...] | None = None
    variables: dict[str, str] = {}
    uncopied_tables: tuple[str, ...] = ()
    read_only_schemas: int = 0
    table_sizes: dict[str, int] | None = None
    may_be_short: bool = False


class Fitness(msgspec.Struct, frozen=True):
    """A controller's verdict on its mysqld. The texts are "" if all is well.

    `unfit`: why it neither acknowledges nor is promoted.
    `unfit_as_data`: why this async member would be unfit with the role data.
    `missing_rows`: which rows it lacks although it has their GTIDs (`planner/evidence/trust.py`).
    `only_filtered`: all of these were dropped by a filter that every data member had.
    `emptied`: the tables outside InnoDB whose rows it lacks, because a CLONE has copied them empty.
    `fetching`: how far it is with getting these rows. "" if it is no use to wait for that.
    `forgives`: its applier skips changes of the rows that it lacks, so its binary log lacks these changes too.
    `surplus`: some tables outside InnoDB, if it has rows there that a CLONE has left out on the primary.
    `unprotected`: which writes of this primary no replica gets.
    `violations`: the other rows that it violates. `shared` is None until mysqld has been checked."""

    unfit: str = ""
    missing_rows: str = ""
    unprotected: str = ""
    violations: tuple[Violated, ...] = ()
    shared: Shared | None = None
    unfit_as_data: str = ""
    emptied: tuple[str, ...] = ()
    only_filtered: bool = False
    fetching: str = ""
    forgives: bool = False
    surplus: tuple[str, ...] = ()


class Kept(msgspec.Struct, frozen=True):
    """A directory on a member's host. `remove`: the shell command that deletes it there.

    `until`: when raftctl deletes it, in UTC; None if it never does.
    `is_missed`: it has committed transactions that the cluster lacks, so a person should look at it."""

    path: str
    bytes: int
    why: str
    remove: str
    until: str | None = None
    is_missed: bool = False


class MySQLState(enum.StrEnum):
    """The state of a member's mysqld, as its own controller sees it."""

    PRIMARY = "primary"  # writable, in the current epoch
    REPLICA = "replica"  # read-only, replicating from the current primary
    JOINING = "joining"  # read-only, about to become a replica or the primary
    REBUILDING = "rebuilding"  # CLONE is replacing its data
    FENCED = "fenced"  # offline, or read-only because of a change of primary
    UNRESPONSIVE = "unresponsive"  # the process runs but does not answer in time
    DOWN = "down"  # no process, or no open port
    UNKNOWN = "unknown"  # not observed yet


class Stall(msgspec.Struct, frozen=True):
    """Writes have begun on a mysqld, and none has finished for `seconds` (rule R18).

    `where`: `innodb` or `commit` if raftctl's own test hangs there too; `refused` if it gets an error; `lock` if the
    writes wait for a global read lock or a locked table; `election` if a group's change of primary hangs, but `lock`
    if that change may be waiting for an ALTER TABLE on another member. `text`: what the sessions show.
    `of_logins`: instead, no new login has finished. `where` is then `login`, or `refused` if no member does better."""

    where: str
    seconds: float
    text: str
    of_logins: bool = False

    @property
    def is_on_purpose(self) -> bool:
        return self.where in ("lock", "refused")


class Blocker(msgspec.Struct, frozen=True):
    """A client's session whose lock holds up the applier."""

    session: int
    account: str


class LongStatement(msgspec.Struct, frozen=True):
    """What the applier has been working on for some seconds. It has no text of the statement, which can quote rows.

    `kind`: such as ALTER TABLE; "" for changes of rows."""

    table: str
    kind: str = ""

    def __str__(self) -> str:
        return f"{self.kind or 'a large transaction'} on {self.table}"


class Wait(msgspec.Struct, frozen=True):
    """A member has not filled its role for `seconds`, and has come no nearer to it for `still_seconds`.

    `failed_attempts`: how often its work had to start over, last `failed_seconds` ago. `error`: the last one."""

    seconds: float
    still_seconds: float
    failed_attempts: int = 0
    failed_seconds: float | None = None
    error: str = ""

    @property
    def stands_still(self) -> bool:
        return self.still_seconds >= STUCK_SECONDS

    @property
    def is_stuck(self) -> bool:
        """The one rule for every wait: it has stopped advancing, or has lately started over and is not brief."""
        has_started_over = self.failed_seconds is not None and self.failed_seconds < STARTED_OVER_SECONDS
        return self.stands_still or (has_started_over and self.seconds >= STUCK_SECONDS)


class RecentFailover(msgspec.Struct, frozen=True):
    """A failover began `seconds` ago, while `previous_primary` was the primary."""

    previous_primary: str
    seconds: float
    why: str


class PathFailure(msgspec.Struct, frozen=True):
    """Why a member could not get another one's binary log in a rehearsal (rule R17).

    `code`: MySQL's error number, 0 if there is none. `lasts`: several attempts have failed, for some seconds."""

    code: int
    text: str
    lasts: bool = False

    @property
    def is_about_account(self) -> bool:
        return self.code not in _NOT_THE_ACCOUNT

    @property
    def is_unanswered(self) -> bool:
        return self.code in NO_ANSWER


class MySQLFacts(msgspec.Struct, frozen=True):
    """What a controller reports about its mysqld.

    `observation`: the last successful observation. If `state` is DOWN or UNRESPONSIVE, it is from before the failure.
    `disk_waits_seconds`: how long mysqld's disk has been full or stalled.
    `disk_full`: the directory without free space, "" if none.
    `damage`: InnoDB's message about damaged data, "" if none.
    `saved`: raftctl saves transactions to a file before it removes them. This is the newest such file, "" if none.
    `needs_rebuild`: why only a CLONE can repair this server, else "". Only members of the sync set report this.
    `incomplete`: a CLONE started here but did not finish, or the host lost power while mysqld skipped fsyncs.
        Treat the server as empty, whatever `observation` says.
    `commits_wait_seconds`: how long the same commits have been waiting for an acknowledgement.
    `unreplicated`: transactions of the primary that no replica has, and that no binary log can deliver (rule R16).
    `behind_seconds`: how long it has lacked a write that the primary has reported, wherever that write is held up.
        None if it lacks one of unknown age.
    `awaits_members_seconds`: how long a commit of this group member has waited for others to prepare it.
    `rebuild_obstacle`: why a rebuild that no person has asked for would fail, "" if nothing shows that.
        None until the member has looked, which it does only while the leader may want one."""

    state: MySQLState
    observation: MySQLObservation | None = None
    error: str = ""
    errant: GTIDSet = GTIDSet()  # executed here but not on the primary. Read `errant_writes`
    disk_waits_seconds: float = 0.0
    disk_full: str = ""
    damage: str = ""
    saved: str = ""
    needs_rebuild: str = ""
    incomplete: bool = False
    harmless: GTIDSet = GTIDSet()  # were errant, but changed no durable data (`planner.local.errant_repair`)
    commits_wait_seconds: float = 0.0
    keeps_failing: bool = False  # `error` is about an action that the controller has repeated in vain
    unreplicated: GTIDSet = GTIDSet()
    stall: Stall | None = None
    backlog_seconds: float | None = None  # to apply what it has received; None if unknown
    starting: bool = False  # it is DOWN, but its service is at work: in the pre-start check, or in crash recovery
    prepares_rebuild: bool = False  # a rebuild is planned or under way, and has erased nothing yet
    restarts_for_rebuild: bool = False  # it is DOWN since a rebuild, which restarts mysqld before and after the copy
    behind_seconds: float | None = 0.0
    awaits_members_seconds: float = 0.0
    blockers: tuple[Blocker, ...] = ()
    long_statement: LongStatement | None = None
    rebuild_obstacle: str | None = ""

    @property
    def lag_seconds(self) -> float | None:
        """The age of the oldest acknowledged write that it has not applied, None if unknown.

        This is the figure for readers and people. The planners ask the observation how far the applier is behind."""
        applying = self.observation.apply_lag_seconds if self.observation else None
        if self.behind_seconds is None:
            return applying or None
        return (self.behind_seconds or None) if applying is None else max(applying, self.behind_seconds)

    @property
    def errant_writes(self) -> GTIDSet:
        """While a voter is silent, the previous release reports `harmless` ones as errant too."""
        return self.errant - self.harmless

    @property
    def disk_stalled(self) -> bool:
        return self.disk_waits_seconds >= STALLED_SECONDS


class RaftFacts(msgspec.Struct, frozen=True):
    state: str  # leader, follower, ...
    term: int
    leader: str
    commit_index: int
    applied_index: int
    log_index: int
    voters: tuple[str, ...] = ()  # from the Raft configuration that this member uses now
    learners: tuple[str, ...] = ()


class CertificateFacts(msgspec.Struct, frozen=True):
    """The certificate that a controller uses.

    Serial numbers are hexadecimal. `authorities` are the trusted certificate authorities; `authority_days_left` is the
    time until the last of them expires."""

    serial: str
    days_left: float
    authorities: tuple[str, ...]
    authority_days_left: float | None = None
    days_old: float = 0.0  # since it became valid


class VipReport(msgspec.Struct, frozen=True):
    """The virtual IP on one host. `is_held`: the host has announced it. `problem`: why it would not work there."""

    address: str
    is_held: bool = False
    problem: str = ""


class MemberReport(msgspec.Struct, frozen=True):
    """A controller's report about its own host.

    `version`: the version of the cluster state that the controller acts on.
    `epoch`: a number that grows with each change of primary.
    `fenced_epoch`: the epoch in which this member was fenced, or 0 if it is not fenced (rule R3).
        A fenced replica receives nothing more. A fenced old primary is read-only and has no commit in progress.
    `holds`: the GTIDs that this member has executed or received, read *after* it was fenced.
    `locked` (primary only): the members that cannot acknowledge: the primary has locked and disconnected them.
    `source_acks` (primary only): how many acknowledgements each new commit waits for, None if that is not certain.
        A commit is new if it happens after the observation in this report.
    `killed` (Group Replication): in this failover, the controller killed mysqld to remove it from the group.
        False does not prove anything: mysqld may have left earlier, and the group may have continued without it.
    `unanswered_seconds`: how long the controller has been waiting for an answer from mysqld.
    `pulse`: what mysqld has done meanwhile. None if that is unknown. `gauges`: its disk, and its bad links.
    `hears_primary`: this controller receives reports from the primary's controller.
    `unheard`: the members that are silent for this controller. None until the report is sent.
    `has_outside_acks`: a server that is not a member acknowledges to this mysqld, or did so a short time ago.
    `unsynced`: it may have acknowledged writes that are only in its host's memory (rule R13).
    `forgot`: it has lost that memory or anything else that it held, and has not caught up with a primary since.
    `flusher`: "" if its flusher works, else why it has not worked for a while. None if it has none, or is not sure yet.
    `relaxed`: it applies without fsyncs now. None on a witness, and before the first probe.
    `lost`: the transactions that it had executed, and has lost (rule R16).
    `failed_paths`: the members whose binary logs it could not get; under its own name, its own mysqld (rule R17)."""

    member: str
    seq: int
    version: int
    epoch: int
    fenced_epoch: int = 0
    holds: GTIDSet = GTIDSet()
    locked: tuple[str, ...] = ()
    source_acks: int | None = None
    killed: bool = False
    lease_seconds: float | None = None  # the remaining time of the primary's lease
    unanswered_seconds: float = 0.0
    hears_primary: bool = False
    unheard: tuple[str, ...] | None = None
    has_outside_acks: bool = False
    mysql: MySQLFacts | None = None  # None on a witness
    note: str = ""  # one line for the operator: what the controller does now, or what blocks it
    knows_version: int = CLUSTER_VERSION  # the highest cluster version that its program knows
    long_names: bool = True  # never changes; the previous release reads this
    timers: int = 0  # the serial of the Raft timers that it uses
    fitness: Fitness = Fitness()  # by the table of requirements
    unsynced: bool = False
    forgot: bool = False
    vip: VipReport | None = None  # None if the cluster has no virtual IP
    lost: GTIDSet = GTIDSet()
    failed_paths: dict[str, PathFailure] = {}
    backup: BackupReport | None = None  # None if backups are off
    drained_version: int | None = None  # a state for which it has no sessions to drain; None on a witness
    relaxed: bool | None = None
    variables: VariablesReport | None = None
    clientele: ClientUsage | None = None
    source_histories: dict[str, SourceFindings] = {}  # by channel; empty once the cluster version has risen
    pulse: Pulse | None = None
    gauges: tuple[Gauge, ...] = ()
    schema_change: str = ""  # a table that is being altered. Only a primary that may be slow looks for one
    leaving: bool | None = None  # its controller stops on purpose now. None except between controllers
    clock: ClockStamp | None = None  # only between controllers
    stopped_epoch: int = 0  # a hint that `fenced_epoch` will follow with the next probe. It proves nothing
    flusher: str | None = None
    witness_log: WitnessLog | None = None  # from a witness, once it is sure what it has kept (rule R26)
    ships: bool = False  # its shipper may have acknowledged a transaction that this report lacks
    has_given_up: bool = False  # outside the sync set, it has writes whose loss a person has accepted (rule R16)
    log_key: str = ""  # names its newest key for a witness's log
    log_trouble: str = ""  # why it cannot send its binary log to the witness, or get that log from there
    differs: Differs | None = None  # its rows or tables are not the primary's (rule R27)
    comparison_note: str = ""  # why this primary does not compare, although that is due

    @property
    def frozen_seconds(self) -> float:
        """How long mysqld has neither answered nor shown another sign of life."""
        return self.pulse.frozen_seconds if self.pulse else self.unanswered_seconds

    @property
    def disk(self) -> Gauge | None:
        return next((gauge for gauge in self.gauges if gauge.part is Part.DISK), None)

    @property
    def slow_fsync_seconds(self) -> float:
        """What each fsync adds to the deadlines of a step on this member: 0 unless its disk is slow."""
        disk = self.disk
        return min(disk.figure, SLOW_FSYNC_SECONDS_MAX) if disk and disk.raised_seconds is not None else 0.0

    @property
    def observation(self) -> MySQLObservation | None:
        return self.mysql.observation if self.mysql else None

    @property
    def transactions(self) -> GTIDSet:
        """The transactions that mysqld has executed or received, according to this report."""
        return self.observation.holds if self.observation else GTIDSet()

    @property
    def kept_transactions(self) -> GTIDSet:
        """Those of `transactions` that prove a copy (rule R13)."""
        return self.observation.keeps if self.observation else GTIDSet()

    @property
    def durable(self) -> GTIDSet:
        """What the member keeps if it loses power (rule R13). It syncs its relay log only while it acknowledges."""
        seen = self.observation
        if seen is None or self.relaxed or self.incomplete:
            return GTIDSet()
        return seen.gtid_executed if self.unsynced or not seen.semi_sync.replica_enabled else seen.keeps

    @property
    def errant(self) -> GTIDSet:
        return self.mysql.errant_writes if self.mysql else GTIDSet()

    @property
    def harmless(self) -> GTIDSet:
        return self.mysql.harmless if self.mysql else GTIDSet()

    @property
    def incomplete(self) -> bool:
        return self.mysql is not None and self.mysql.incomplete

    @property
    def damage(self) -> str:
        return self.mysql.damage if self.mysql else ""

    @property
    def unreplicated(self) -> GTIDSet:
        return self.mysql.unreplicated if self.mysql else GTIDSet()

    @property
    def stall(self) -> Stall | None:
        return self.mysql.stall if self.mysql else None

    @property
    def long_statement(self) -> LongStatement | None:
        return self.mysql.long_statement if self.mysql else None

    @property
    def unfit(self) -> str:
        return self.fitness.unfit

    @property
    def needs_rebuild(self) -> str:
        return self.mysql.needs_rebuild if self.mysql else ""


class ZoneTolerance(msgspec.Struct, frozen=True):
    """`can_be_lost`: without this zone, writes go on by themselves, and no acknowledged one is lost.

    `cause`: why raftctl cannot promise that. None if it can."""

    name: str
    members: tuple[str, ...]
    can_be_lost: bool
    cause: str | None = None


class Forecast(msgspec.Struct, frozen=True):
    """How long writes would stop in a failover. `cause`: what takes longest, "" if no failover is sure to succeed.

    If the time for a backlog is unknown, `seconds` is None, and `stood_seconds` is the age of that backlog."""

    seconds: float | None = None
    cause: str = ""
    stood_seconds: float = 0.0

    @property
    def judged_seconds(self) -> float:
        """What counts against `failover.max_outage`."""
        return self.stood_seconds if self.seconds is None else self.seconds


class FaultTolerance(msgspec.Struct, frozen=True):
    """What the planner expects of the next faults (`planner/prediction/fault_tolerance.py`).

    `single_points`: the members whose loss would stop writes that the configuration should survive, with the cause.
    `transactions_at_risk`: None if the primary is not observed."""

    failures_tolerated: int = 0
    single_points: dict[str, str] = {}
    transactions_at_risk: int | None = None
    zones: tuple[ZoneTolerance, ...] = ()
    forecast: Forecast | None = None  # None if the primary takes no writes


class MemberFacts(msgspec.Struct, frozen=True):
    """The answer of `GET /v1/member`.

    `state`: the cluster state applied on this member.
    `connected`: the members whose controllers are connected to this controller.
    `quorum_contact_seconds`: time since the leader's last contact with a majority (leader only).
    `primary_held`: the GTIDs that the primary has executed or received, according to its last report to this member.
    `executed_earlier`: what this member's mysqld had executed one to two seconds ago.
    `primary_long_ago`: what the primary had executed about 30 seconds ago, according to its reports to this member.
    `still_seconds`: how long nothing has moved on this member's mysqld. None on a witness.
    `wait`: None while it fills its role, and on a witness.
    `rehearsed`: by source, how long ago the last rehearsal began, if it passed.
    `refused` (leader only): the commands that `status` may advise and the leader would refuse now, with the reasons.
    `commands`, `statements`: each `Command` and each `Verbatim` in this answer's texts, which travel as mere words."""

    node: str
    version: str  # raftctl's version
    raft: RaftFacts
    report: MemberReport
    state: ClusterState
    connected: tuple[str, ...] = ()
    quorum_contact_seconds: float | None = None
    primary_held: GTIDSet = GTIDSet()
    password_in_use: bool = True  # replication uses the member's current password
    secrets: str = ""  # fingerprint of the controller's secrets; "" on a witness
    watchdog_secrets: str = ""  # fingerprint of the watchdog's secrets; "" if unknown or if there is no watchdog
    certificate: CertificateFacts | None = None  # None if the controller's trusted authorities do not accept it
    held_back: tuple[str, ...] = ()  # leader only: the reasons why its next steps must wait
    outlook: FaultTolerance | None = None  # leader only
    executed_earlier: GTIDSet | None = None
    primary_long_ago: GTIDSet = GTIDSet()
    kept: tuple[Kept, ...] = ()
    still_seconds: float | None = None
    wait: Wait | None = None
    refused: dict[str, str] = {}
    recent_failover: RecentFailover | None = None
    clocks: ClockFacts | None = None  # None just after its start
    far_clocks: dict[str, float] = {}  # by unconnected member: the seconds that its clock is ahead, if it is far off
    source_errors: dict[str, str] = {}  # by channel: why this member could not follow that source, "" if it could
    copies: dict[str, tuple[str, ...]] = {}  # by member: the addresses of other machines that call in its name
    router_metadata: Trouble | None = None  # only from a group's primary
    own_disk: str = ""  # the controller's directory, and why it cannot write there
    name_troubles: dict[str, str] = {}  # by host name: what is wrong with its lookup
    mysqld_days_left: float | None = None  # until mysqld's certificate or an issuer expires
    hooks: HookFacts = HookFacts()
    published: tuple[Publication, ...] | None = None  # None without `publish`; empty on a replica
    rehearsed: dict[str, float] = {}
    objects: ServerObjects | None = None  # None unless mysqld was read just now
    side_servers: tuple[SideServer, ...] = ()
    commands: tuple[str, ...] = ()
    statements: tuple[str, ...] = ()

    @property
    def advised(self) -> tuple[Command | Verbatim, ...]:
        return *map(Command, self.commands), *map(Verbatim, self.statements)

    def with_advised(self) -> MemberFacts:
        """Fill in `commands` and `statements`, before the answer leaves its controller."""
        report, fitness = self.report, self.report.fitness
        texts = [*self.held_back, report.note, report.mysql.error if report.mysql else ""]
        texts += [fitness.unfit, fitness.missing_rows, *(one.text for one in fitness.violations)]
        if self.outlook is not None:
            texts += [*self.outlook.single_points.values(), *(zone.cause or "" for zone in self.outlook.zones)]
        found = [piece for text in texts for piece in pieces(text)]
        return msgspec.structs.replace(
            self,
            commands=tuple(sorted({one.words for one in found if isinstance(one, Command)})),
            statements=tuple(sorted({str(one) for one in found if isinstance(one, Verbatim)})),
        )
