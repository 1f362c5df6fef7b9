"""The cluster state: what the Raft log has decided so far. Only `apply` changes it.

The *sync set* is the primary and the replicas that may take over from it. They acknowledge commits, unless they are
*passive*. `required_acks` says how many must. A *locked-out* member cannot replicate: its account is locked.
An *epoch* is the period of one primary. The *required GTIDs* are transactions that every later primary must have: at
least those that the current primary had when it was promoted.
docs/understand/safety.md explains the rules R1, R2 and so on."""

from __future__ import annotations

import enum
from typing import Any, Final

import msgspec

from raftctl.cluster.comparisons import Comparisons
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.names import SOURCE_CHANNEL_PREFIX
from raftctl.cluster.source_findings import SourceFindings
from raftctl.host_port import join_address


class MemberRole(enum.StrEnum):
    """What a member does.

    `data` runs MySQL and may become primary. `async` runs MySQL but never acknowledges and is never promoted. `witness`
    votes and stores the log but runs no MySQL. It can stand in for a replica that is away."""

    DATA = "data"
    WITNESS = "witness"
    ASYNC = "async"


class EngineTraits(msgspec.Struct, frozen=True, kw_only=True):
    """How an engine behaves. Its decisions are in `planner.engines`, its needs from a server in `mysql.profile`."""

    counts_acks: bool  # commits wait for a configured number of readers of the binary log; else for a majority
    uses_channel: bool  # data members follow the primary on the default channel; else each one connects to all
    elects_primary: bool  # MySQL changes the primary, and the log learns of it afterwards
    vets_members: bool  # MySQL refuses a member with filters, or with another member's identity
    needs_all_reports: bool  # a failover waits for the GTIDs of every member of the sync set


class Engine(enum.StrEnum):
    SEMI_SYNC = "semi-sync"
    GROUP = "group"

    @property
    def traits(self) -> EngineTraits:
        return _TRAITS[self]


DEFAULT_ENGINE: Final = Engine.SEMI_SYNC  # what holds where no engine is named, also in stored files
_TRAITS: Final = {
    Engine.SEMI_SYNC: EngineTraits(
        counts_acks=True, uses_channel=True, elects_primary=False, vets_members=False, needs_all_reports=False
    ),
    Engine.GROUP: EngineTraits(
        counts_acks=False, uses_channel=False, elects_primary=True, vets_members=True, needs_all_reports=True
    ),
}


class Phase(enum.StrEnum):
    """The stage of a change of primary. Each arrow is a command that changes the phase.

    UNINITIALIZED --InitCluster--> PROMOTING --CompletePromotion--> STEADY
    STEADY --BeginSwitchover--> SWITCHOVER --Promote or AbortSwitchover--> PROMOTING
    STEADY --BeginSwitchover--> PREPARING --StopWrites--> SWITCHOVER
    PREPARING --AbortSwitchover--> STEADY
    STEADY, PREPARING, SWITCHOVER, PROMOTING --BeginFailover--> FAILOVER --Promote--> PROMOTING
    STEADY, SWITCHOVER, FAILOVER --FollowGroup--> STEADY (only with Group Replication)"""

    UNINITIALIZED = "uninitialized"
    STEADY = "steady"
    PREPARING = "preparing"  # some replicas begin to follow the next primary; the old one still accepts writes
    SWITCHOVER = "switchover"  # the previous primary stops accepting writes and reports its final GTID set
    FAILOVER = "failover"  # replicas stop receiving from the previous primary and report what they hold
    PROMOTING = "promoting"  # the chosen primary applies what it received and becomes writable


class Member(msgspec.Struct, frozen=True):
    """One host.

    Addresses are `host:port`; `mysql` is None for a witness. `uid` is random: it distinguishes a host that was added
    later from an earlier host of the same name. `uid` is "" for the members from bootstrap.
    Without a `vote`, it stays a learner in Raft. A data member that retires votes until it is async."""

    name: str
    role: MemberRole
    raft: str
    api: str
    mysql: str | None = None
    zone: str = ""
    priority: int = 0
    uid: str = ""
    vote: bool = True

    @property
    def should_vote(self) -> bool:
        return self.vote or self.role is MemberRole.DATA


class ServerCertificate(msgspec.Struct, frozen=True):
    """The TLS certificate that a member's mysqld shows, and its issuer, both in DER.

    `authority` is empty if replicas cannot verify the certificate, for example because it has expired."""

    certificate: bytes
    authority: bytes = b""


CLUSTER_VERSION: Final = 6  # what this program writes, see `raftctl.cluster.versions`
ZONE_DURABILITY: Final = "zone"
GRACE_SECONDS_MAX: Final = 600.0
BANDWIDTH_MAX: Final = 1 << 20  # MiB a second: the most that MySQL's clone_max_network_bandwidth takes


class Settings(msgspec.Struct, frozen=True):
    """The cluster's settings for durability, failover and timing. Times are in seconds.

    The defaults are those of a new cluster."""

    durability: str = "majority"  # majority | zone | all | async | a number of replica acknowledgements
    durability_policy: str = "strict"  # strict | available
    failover_automatic: bool = True
    failover_cooldown: float = 60.0
    election_timeout: float = 1.0
    heartbeat_interval: float = 0.3
    acknowledge_from: str = "disk"  # disk | memory (rule R13)

    # Settings for the engine `group`. In MySQL, their names begin with `group_replication_` instead of `group_`.
    group_name: str = ""  # a UUID; "" means: derive it from the cluster's id
    group_single_primary_mode: bool = True
    group_member_expel_timeout: int = 0
    group_unreachable_majority_timeout: int = 0
    group_exit_state_action: str = "OFFLINE_MODE"
    group_consistency: str = "BEFORE_ON_PRIMARY_FAILOVER"

    vip_address: str = ""  # with its prefix length (`raftctl.cluster.settings.vip`); "" if there is no virtual IP
    vip_interface: str = ""  # "" means: the one in that subnet

    failover_prefer_zone: str = ""  # where the primary should be; "" if anywhere
    switchover_grace: float = 3.0  # for open transactions (`raftctl.reports.clients`); 0: no sessions are drained

    max_outage: float = 0.0  # `check` warns if a failover would take longer; 0: not set
    fast_catch_up: bool = True  # a member may apply a backlog without fsyncs (rule R21)
    rebuild_max_bandwidth: int = 0  # MiB a second for a CLONE into a member; 0: MySQL's own settings hold
    when_slow: str = "switchover"  # switchover | warn, for a slow primary
    witness_max_log: int = 0  # bytes that a witness keeps at most (rule R26); 0: a share of its disk
    checksum_schedule: str = "weekly"  # when all tables are compared (rule R27), as in the inventory; or "never"
    checksum_ignore: str = ""  # patterns of tables, with commas between them
    mysqld: dict[str, str] = {}  # MySQL variables for all members (`raftctl.cluster.settings.variables`)

    @property
    def lease_ttl(self) -> float:
        """How long a primary may accept writes without hearing from a leader (rule R7).

        That is long enough to elect a new leader, so a healthy primary is not fenced when the leader's host is lost.
        """
        return 4 * self.election_timeout

    @property
    def silence_deadline(self) -> float:
        """The leader considers a host lost if the host sends no report for this many seconds."""
        return 2 * self.election_timeout

    @property
    def report_interval(self) -> float:
        """The longest time between two reports of a controller."""
        return min(0.25, self.election_timeout / 4)

    @property
    def deaf_seconds(self) -> float:
        """A replica has lost contact if the primary sends nothing for this many seconds.

        An idle primary sends 20 heartbeats per second."""
        return min(1.25, max(0.15, self.election_timeout / 2))


class ChosenSettings(msgspec.Struct, frozen=True):
    """The fields of `Settings` whose present value a person has set, sorted. No new default moves these.

    `is_complete`: nobody has set any other. Without it, that is unknown: the cluster is older than this record."""

    names: tuple[str, ...] = ()
    is_complete: bool = False


class Timers(msgspec.Struct, frozen=True, kw_only=True):
    """The last change of the Raft timers (`raftctl.cluster.settings.timers`). Times are in seconds.

    `serial`: grows with each step of a change.
    `election_timeout`, `heartbeat_interval`: what the administrator has asked for. `Settings` has those that hold now.
    `pace`: the election timeout by which members send now.
    `lease_timeout`: the longest election timeout under which a lease that may still run was granted."""

    serial: int
    election_timeout: float
    heartbeat_interval: float
    pace: float
    lease_timeout: float

    @property
    def wanted(self) -> tuple[float, float]:
        return self.election_timeout, self.heartbeat_interval


class Pause(msgspec.Struct, frozen=True):
    reason: str
    by: str
    at_ms: int
    until_ms: int = 0  # 0: no end


class Drain(msgspec.Struct, frozen=True):
    reason: str
    by: str
    until_ms: int  # 0: no end


class AccessRole(enum.StrEnum):
    VIEWER = "viewer"
    OPERATOR = "operator"


class Credential(msgspec.Struct, frozen=True):
    """What the log knows of a client certificate (`rules/access.py`). `authority`: its CA's serial number."""

    name: str
    uid: str
    role: AccessRole
    expires_ms: int
    authority: str
    granted_by: str = ""
    granted_ms: int = 0


class SourceTLS(enum.StrEnum):
    """The values of MySQL's `ssl-mode` that never fall back to plain text."""

    REQUIRED = "REQUIRED"
    VERIFY_CA = "VERIFY_CA"
    VERIFY_IDENTITY = "VERIFY_IDENTITY"


class SourceLogin(msgspec.Struct, frozen=True):
    """How to reach an outside MySQL, without the password. `authorities`: the certificates of `ssl-ca`, in PEM.

    `is_unverified`: the DBA has chosen that no certificate is checked, so no authority is pinned."""

    host: str
    port: int
    user: str
    tls: SourceTLS = SourceTLS.REQUIRED
    authorities: str = ""
    is_unverified: bool = False

    @property
    def needs_pin(self) -> bool:
        """A member's status leaves the authorities out, so there only `tls` shows them."""
        return self.tls is SourceTLS.REQUIRED and not self.authorities and not self.is_unverified


class OutsideSource(msgspec.Struct, frozen=True):
    """A server that the primary follows (rule R22). `databases`: only these; none means all.

    `uid` is new with each login, so a channel's name tells whether it is up to date.
    `loaded`: the cluster's transactions at the end of the copy. None until then, and empty without a copy."""

    name: str
    uid: str
    login: SourceLogin
    databases: tuple[str, ...] = ()
    loaded: GTIDSet | None = GTIDSet()
    server_id: int = 0
    server_uuid: str = ""

    @property
    def channel(self) -> str:
        return f"{SOURCE_CHANNEL_PREFIX}{self.name.lower()}_{self.uid}"

    @property
    def address(self) -> str:
        return join_address(self.login.host, self.login.port)

    def is_loaded_in(self, executed: GTIDSet) -> bool:
        return self.loaded is not None and self.loaded <= executed


class PrimaryChange(msgspec.Struct, frozen=True):
    """When the last change of primary began, and when it was complete: 0 until then."""

    began_ms: int = 0
    completed_ms: int = 0


class Failover(msgspec.Struct, frozen=True):
    """How the last failover began. One that turns to another target before it is complete is still the same."""

    previous_primary: str
    at_ms: int
    why: str
    is_complete: bool = False


class SwitchBack(msgspec.Struct, frozen=True):
    """What holds back the primary's return to `failover.prefer_zone`. Setting the zone again clears it.

    `attempts`: raftctl's switchovers into the zone since the primary last stayed there. `began_ms`: of the last one.
    `chosen`: the primary that a person has chosen, until another member of the zone has been the primary.
    `chosen_before`: what `chosen` becomes again if the present switchover is aborted."""

    attempts: int = 0
    began_ms: int = 0
    chosen: str = ""
    chosen_before: str = ""


class Loss(msgspec.Struct, frozen=True):
    """A person has let the cluster go on in `epoch`, although acknowledged writes may be missing (rule R16).

    `kept`: the new primary's transactions. None until one is promoted, and empty if they were too many to store.
    `is_forced`: by `force-members` or a restore, and not by a failover."""

    epoch: int
    kept: GTIDSet | None = None
    is_forced: bool = False


class CompletedRebuild(msgspec.Struct, frozen=True):
    member: str = ""
    at_ms: int = 0


class PlannedStop(msgspec.Struct, frozen=True):
    """An announced stop of a member's mysqld (rule R23).

    `index`: of the announcement in the log. `is_restart`: `raftctl restart` has announced it."""

    index: int
    at_ms: int
    by: str
    is_restart: bool


class StandIn(msgspec.Struct, frozen=True):
    """A witness keeps the primary's binary log, and acknowledges in place of one replica (rule R26).

    `log`: tells this log from the witness's earlier ones. It is the `version` of the state in which it began.
    `is_ending`: the witness is locked out. A failover still asks it, until enough replicas have what it has."""

    witness: str
    log: int
    is_ending: bool = False


class ToldIssue(msgspec.Struct, frozen=True, array_like=True):
    """An issue of `status` that has been told, and has not ended. `member` is "" for the whole cluster."""

    code: str
    member: str
    since_ms: int


class Bookmark(msgspec.Struct, frozen=True, kw_only=True):
    """What a receiver of notifications has been told.

    `index`: of the last history entry that is dealt with. `serial`: grows with each message. `at_ms`: of the last."""

    index: int
    serial: int
    at_ms: int
    problems: tuple[ToldIssue, ...] = ()


class HistoryEntry(msgspec.Struct, frozen=True):
    """One line of `raftctl history`. It is for people: what decides anything is a field of `ClusterState`.

    `index`: of the command in the log. `at_ms`: the proposer's wall-clock time (Unix milliseconds).
    `before`, `after`: the primary before and after the command."""

    index: int
    at_ms: int
    kind: str
    epoch: int
    by: str
    member: str = ""
    why: str = ""
    before: str = ""
    after: str = ""
    detail: dict[str, Any] = {}


class ClusterState(msgspec.Struct, frozen=True):
    """Everything that the log has decided.

    `version` counts decisions. A command names the version it was based on and is rejected if another decision came
    first."""

    cluster: str = ""
    engine: Engine = DEFAULT_ENGINE
    incarnation: int = 1
    branch: str = ""  # random id from `force-members`, because two administrators may choose the same `incarnation`
    version: int = 0
    phase: Phase = Phase.UNINITIALIZED
    epoch: int = 0
    primary: str = ""  # "" during a switchover or failover
    failover_cause: str = ""  # why the last failover began: a value of `commands.Cause`
    previous_primary: str = ""  # the primary of the previous epoch; during SWITCHOVER and FAILOVER the one to fence
    target: str = ""  # PREPARING, SWITCHOVER, FAILOVER: the member that should take over ("": the planner chooses)
    early: tuple[str, ...] = ()  # PREPARING: the replicas that follow the target instead of the primary
    required_gtids: GTIDSet = GTIDSet()
    sync_set: tuple[str, ...] = ()
    held: dict[str, GTIDSet] = {}  # GTIDs that each member is known to have had on joining the sync set or on promotion
    required_acks: int = 0
    source_acks: int = 0  # what the primary waits for: `required_acks`, or more while that is being raised (rule R6)

    locked: tuple[str, ...] = ()  # members whose replication account the primary keeps locked (rule R6)
    members: dict[str, Member] = {}
    member_changes: int = 0  # counts added and removed members
    joining: tuple[str, ...] = ()  # members that were added or got the role `data`, until CompleteJoin
    leaving: str = ""  # the member that is being removed
    retiring: tuple[str, ...] = ()  # data members that get the role `async` once they have left the sync set
    rebuilds: dict[str, str] = {}  # members whose data will be replaced, with the server UUID of the old data
    certificates: dict[str, ServerCertificate] = {}  # the TLS certificate of each member's mysqld
    xcom_addresses: dict[str, str] = {}  # each member's group address, while an adopted group uses the XCOM stack
    lone_foundings: int = 0  # counts how often a primary founded the MySQL group without the lost member
    settings: Settings = Settings()
    settings_number: int = 0  # counts changes of the settings
    settings_before: Settings | None = None  # the previous settings, for `raftctl config undo`
    chosen: ChosenSettings = ChosenSettings()  # see `raftctl.cluster.settings.defaults`
    timers: Timers | None = None  # None until the Raft timers are changed
    paused: Pause | None = None
    history: tuple[HistoryEntry, ...] = ()
    cluster_version: int = CLUSTER_VERSION  # see `raftctl.cluster.versions`
    raised_by: str = ""  # the version of raftctl that raised `cluster_version`
    drains: dict[str, Drain] = {}  # members that get no reads, and are promoted only as a last resort
    passive: tuple[str, ...] = ()  # replicas of the sync set that cannot acknowledge to this primary (rule R20)
    credentials: dict[str, Credential] = {}  # of viewers and operators, by name
    sources: dict[str, OutsideSource] = {}
    # The sources' transactions whose rows came by a copy. Each member adds them to its gtid_purged, however late.
    copied_gtids: GTIDSet = GTIDSet()
    followed: dict[str, tuple[str, ...]] = {}  # the last `databases` of each source ever, by its server UUID
    findings: dict[str, SourceFindings] = {}  # about some of `sources`, by name; each is `bounded`

    # Changes of primary (`raftctl.cluster.rules.changes`)
    founded_ms: int = 0  # when the cluster began, 0 if that is unknown
    promoted_epoch: int = 0  # of the last `Promote`; at most `epoch`
    aborted_version: int = 0  # the `version` after an aborted switchover; 0 once a new primary is chosen
    founding_attempts: int = 0  # promotions since one was last complete; each founds a MySQL group anew
    handover_attempts: int = 0  # switchovers from a slow primary, since a person chose a primary or set `when_slow`
    # Members that have been replicas since they were last the primary, so they have no unacknowledged writes of their
    # own (rule R9). The primary is never among them, and `force-members` empties the list.
    proven_replicas: tuple[str, ...] = ()
    last_change: PrimaryChange = PrimaryChange()
    last_failover: Failover | None = None
    switch_back: SwitchBack = SwitchBack()

    losses: tuple[Loss, ...] = ()  # in the order of their epochs (`raftctl.cluster.rules.losses`)

    # What people have said about rebuilds (`raftctl.cluster.rules.rebuilds`)
    accepted_rebuilds: tuple[str, ...] = ()  # of `rebuilds` and `joining`: the CLONE may erase the only copy (rule R15)
    rebuilds_from_primary: tuple[str, ...] = ()  # of `rebuilds`: no nearer replica may be the donor
    cancelled_rebuilds: tuple[str, ...] = ()  # members whose last request was cancelled; none of them is accepted
    last_rebuild: CompletedRebuild = CompletedRebuild()  # the last request that replaced a member's data

    stops: dict[str, PlannedStop] = {}  # by member, until it works again (`raftctl.cluster.rules.stops`)
    notified: dict[str, Bookmark] = {}  # by receiver (`raftctl.cluster.rules.bookmarks`)
    stand_in: StandIn | None = None  # see `raftctl.cluster.rules.stand_in`
    comparisons: Comparisons = Comparisons()  # see `raftctl.cluster.rules.comparisons`

    @property
    def accounts(self) -> int:
        """A number that changes whenever the replication accounts need an update.

        It changes when a member is added or removed. It also changes with `force-members`, because that command may
        bring back an older list of members."""
        return self.member_changes + self.incarnation - 1

    @property
    def last_primary(self) -> str:
        """The primary. During a switchover or failover, the previous one."""
        return self.primary or self.previous_primary

    @property
    def serving(self) -> str:
        """The member that may be taking writes, "" for none.

        In a switchover, the old primary still counts as the primary: it drains its sessions, and keeps its lease, its
        failsafe and the VIP. Nobody is promoted until it has reported that its writes have stopped."""
        return self.previous_primary if self.phase is Phase.SWITCHOVER else self.primary

    def steps_down(self, member: str) -> bool:
        return member == self.serving != self.primary

    @property
    def data_members(self) -> tuple[str, ...]:
        """Names of the members that may acknowledge and be promoted, sorted."""
        return tuple(sorted(m.name for m in self.members.values() if m.role is MemberRole.DATA))

    @property
    def lasting_data_members(self) -> tuple[str, ...]:
        """The data members that count for the setting `durability`.

        Excludes members that are being added, removed or changed to the role `async`."""
        return tuple(m for m in self.data_members if m not in (*self.joining, *self.retiring, self.leaving))

    @property
    def voting_members(self) -> tuple[str, ...]:
        """The members that should vote, sorted. Raft's configuration follows one step at a time."""
        return tuple(sorted(m.name for m in self.members.values() if m.should_vote))

    @property
    def acknowledgers(self) -> tuple[str, ...]:
        """The replicas that may have acknowledged a write of the last primary. A failover asks these (rule R3)."""
        return tuple(m for m in self.sync_set if m != self.last_primary and m not in self.passive)

    @property
    def unlocked_acknowledgers(self) -> tuple[str, ...]:
        """The replicas that may acknowledge the next write."""
        return tuple(m for m in self.acknowledgers if m not in self.locked)

    @property
    def acting_witness(self) -> str:
        """The witness that may acknowledge the next write, "" for none."""
        return self.stand_in.witness if self.stand_in and not self.stand_in.is_ending else ""

    def is_to_go(self, member: str) -> bool:
        """Whether raftctl wants to remove the member, rebuild it, or give it the role `async`."""
        return member == self.leaving or member in self.rebuilds or member in self.retiring

    def source_of(self, member: str) -> str:
        """Return the member that `member` replicates from, "" if there is no primary."""
        return self.target if member in self.early else self.primary

    @property
    def is_failover_automatic(self) -> bool:
        return self.settings.failover_automatic and self.paused is None

    def is_short_of_replicas(self) -> bool:
        """Whether too few replicas are allowed to acknowledge commits. A promotion can cause this."""
        return len(self.acknowledgers) < self.required_acks

    def is_short_of_acks(self) -> bool:
        """Whether commits must wait: too few replicas are allowed to acknowledge them, even with the witness."""
        return len(self.acknowledgers) + bool(self.acting_witness) < self.required_acks

    @property
    def is_async(self) -> bool:
        """Whether `durability: async` is in effect, so that acknowledged writes may be lost.

        Do not test only `required_acks == 0`: the policy `available` also sets 0 when no replica is left."""
        return self.settings.durability == "async" and self.required_acks == 0

    @property
    def may_lack_writes(self) -> bool:
        """Whether the primary may lack acknowledged writes (rule R3).

        True after `force-members` or with `durability: async`. Otherwise the primary has every acknowledged write."""
        return self.incarnation > 1 or self.is_async

    @property
    def accepts_loss(self) -> bool:
        """Whether a person has accepted that the failover of this epoch may lose acknowledged writes."""
        return any(loss.epoch == self.epoch and not loss.is_forced for loss in self.losses[-1:])

    def has_promoted_since(self, incarnation: int, epoch: int) -> bool:
        """Whether a later promotion has decided again what the primary must have (rule R16).

        An aborted switchover and an election in a MySQL group begin an epoch, too, but decide nothing about data."""
        return (self.incarnation, self.promoted_epoch) > (incarnation, epoch)

    def lost_data(self, member: str, holds: GTIDSet) -> bool:
        """Whether `member` has lost data, possibly including writes that it acknowledged.

        `holds` is its current GTID set. This set is compared with GTIDs that the cluster recorded earlier."""
        required = self.required_gtids
        return not self.held.get(member, GTIDSet()) <= holds or (bool(required) and not required & holds)

    def fence_quorum(self) -> int:
        """Return the number of `acknowledgers` that a failover must cut off from the old primary.

        Without these replicas, the old primary cannot get enough acknowledgements (rule R3). A witness that stands in
        counts as one of them."""
        if self.is_async:
            # Commits need no acknowledgement, so no number can stop the old primary: only its lease does.
            # To lose few writes, ask for a majority of the data members, or for the only replica.
            data = len(self.lasting_data_members)
            return min(data // 2 + 1, max(data - 1, 1))
        return len(self.sync_set) - len(self.passive) + (self.stand_in is not None) - self.required_acks
