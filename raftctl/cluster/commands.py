"""The commands of the Raft log.

Only commands change the cluster state; `apply` executes them. A `Decision` names the version of the state that it was
made for (`based_on`). It is rejected if another decision was committed first.

`raftctl.cluster.state` explains the terms: sync set, epoch, locked out, required GTIDs."""

from __future__ import annotations

import enum
from collections.abc import Callable
from typing import Any

import msgspec

from raftctl.cluster.comparisons import Occasion, Round, TableResult, listed
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.source_findings import SourceFindings
from raftctl.cluster.state import (
    Bookmark,
    ClusterState,
    Credential,
    Engine,
    Member,
    MemberRole,
    OutsideSource,
    ServerCertificate,
    Settings,
    SourceTLS,
)


class Cause(enum.StrEnum):
    """Why a failover began."""

    MYSQLD_DEAD = "mysqld-dead"  # reported by its own controller
    MYSQLD_UNRESPONSIVE = "mysqld-unresponsive"
    HOST_SILENT = "host-silent"  # the leader received no report from its controller within the silence deadline
    WRITES_LOST = "writes-lost"  # the primary lacks transactions that it had
    REQUESTED = "requested"  # by an operator
    GROUP_LOST = "group-lost"  # no member of the MySQL group can commit (engine `group`)
    LAST_OF_TWO = "last-of-two"  # one of the two members of a MySQL group is lost; the survivor continues alone
    LAST_PRIMARY = "last-primary"  # like LAST_OF_TWO, but the survivor is the primary: it founds a new group
    PROMOTION_STUCK = "promotion-stuck"  # the new primary takes too long to apply its relay log or to start the group


class Proof(enum.StrEnum):
    """The evidence that the next primary holds every acknowledged write (rule R3)."""

    REPLICAS_FENCED = "replicas-fenced"  # enough replicas of the sync set stopped receiving from the old primary
    WITNESS_FENCED = "witness-fenced"  # the same with the witness that stood in; the target has all of its log
    PRIMARY_FENCED = "primary-fenced"  # the previous primary is read-only, runs no commit, and reported its GTIDs
    ASYNC_MAJORITY = "async-majority"  # no proof: wait until the lease ends, take the most advanced of a majority


class Motive(enum.StrEnum):
    """Why a switchover began."""

    REQUESTED = "requested"  # a person has chosen the next primary
    SLOW_PRIMARY = "slow-primary"  # by `failover.when_slow`
    AUTOMATIC = "automatic"  # for a planned stop, a drain, a removal or the preferred zone


class Command(msgspec.Struct, frozen=True, kw_only=True, tag_field="command"):
    """Base of all commands.

    `at_ms`: the proposer's wall clock. `by`: who asked ("raftctl" for automatic decisions).
    `by` and each `why` are text for people, and decide nothing."""

    at_ms: int = 0
    by: str = "raftctl"


class Decision(Command, frozen=True, kw_only=True):
    based_on: int


class InitCluster(Command, frozen=True, kw_only=True, tag="init-cluster"):
    """Create the cluster. Rejected if it exists already."""

    cluster: str
    engine: Engine
    members: tuple[Member, ...]
    settings: Settings
    primary: str
    required_gtids: GTIDSet
    sync_set: tuple[str, ...]
    required_acks: int
    adopts_group: bool = False  # the members in `sync_set` already form a running MySQL group
    xcom_addresses: dict[str, str] = {}  # see ClusterState
    program: str = ""  # the version of raftctl that creates it
    chosen: tuple[str, ...] = ()  # the fields of `settings` that a person has set


class BeginFailover(Decision, frozen=True, kw_only=True, tag="begin-failover"):
    cause: Cause
    why: str = ""
    target: str = ""  # the preferred new primary; it is chosen only if it lacks no transaction
    accepts_loss: bool = False  # a person lets it promote a member that may lack acknowledged writes
    loss: str = ""  # what that person was told, for the history

    def acceptance(self, epoch: int) -> AcceptLoss:
        return AcceptLoss(at_ms=self.at_ms, by=self.by, epoch=epoch, why=self.loss)


class AcceptLoss(Command, frozen=True, kw_only=True, tag="loss-accepted"):
    """Let the failover of `epoch`, which has begun, promote a member that may lack acknowledged writes."""

    epoch: int
    why: str = ""


class BeginSwitchover(Decision, frozen=True, kw_only=True, tag="begin-switchover"):
    """Begin a switchover to the member `target`.

    `early`: replicas that switch to `target` before writes stop. If there are none, writes stop at once."""

    target: str
    early: tuple[str, ...] = ()
    why: str = ""
    motive: Motive = Motive.AUTOMATIC


class StopWrites(Decision, frozen=True, kw_only=True, tag="stop-writes"):
    """Make the old primary stop writes, so that the switchover's target can take over."""

    why: str = ""


class Promote(Decision, frozen=True, kw_only=True, tag="promote"):
    """Make the member `target` the new primary.

    `target_gtids` must include every acknowledged write.
    `reporters`: the members whose reported GTIDs prove that."""

    target: str
    target_gtids: GTIDSet = msgspec.field(name="certificate")
    sync_set: tuple[str, ...]
    required_acks: int  # any number is safe: the required GTIDs include everything acknowledged before
    locked: tuple[str, ...]
    proof: Proof
    reporters: tuple[str, ...]
    why: str = ""
    passive: tuple[str, ...] = ()  # none of them may be able to acknowledge to `target`
    in_one_zone: bool = False  # for the history: `durability: zone` has no other zone left
    lacks_rows: bool = False  # for the history: `target` lacks rows that the previous primary had
    witness: str = ""  # stands in for a replica from now on (rule R26)
    keeps_log: bool = False  # it continues its log. `target_gtids` must then include all that the log has


class AbortSwitchover(Decision, frozen=True, kw_only=True, tag="abort-switchover"):
    """Cancel a switchover: the previous primary becomes primary again.

    It still holds every acknowledged write, because nobody else was promoted."""

    why: str


class CompletePromotion(Decision, frozen=True, kw_only=True, tag="complete-promotion"):
    """Finish a promotion: the new primary accepts writes."""


class FollowGroup(Decision, frozen=True, kw_only=True, tag="group-elected"):
    """Record the primary that the MySQL group has elected (engine `group`)."""

    primary: str
    why: str = ""
    lacks_rows: bool = False  # as in `Promote`


class Lockout(Decision, frozen=True, kw_only=True, tag="lockout"):
    """Lock a member's replication account, so that the member cannot acknowledge writes.

    With semi-sync, ShrinkSyncSet can then remove the member from the sync set (the members that may acknowledge)."""

    member: str
    why: str
    becomes_passive: bool = False  # for the history: the member works, and returns as a passive replica


class ShrinkSyncSet(Decision, frozen=True, kw_only=True, tag="shrink-sync-set"):
    """Remove `members` from the sync set, so that they no longer acknowledge writes (rule R6).

    The replication accounts of `members` must already be locked.
    Normally, `required_acks` other replicas must have every write that `members` may have acknowledged.

    If the cluster does not have so many other replicas, the setting `durability_policy` decides:
    - With `available`, this command may lower `required_acks`.
    - With `strict`, commits wait until there are enough replicas again. The field `required_gtids` must then hold the
      primary's GTID set. From then on, only a member with these transactions can become the primary."""

    members: tuple[str, ...]
    required_acks: int
    why: str = ""
    required_gtids: GTIDSet = GTIDSet()


class Admit(Decision, frozen=True, kw_only=True, tag="admit"):
    """Unlock a member's replication account, so that the member can replicate again."""

    member: str


class GrowSyncSet(Decision, frozen=True, kw_only=True, tag="grow-sync-set"):
    """Add a replica to the sync set, or let a passive one acknowledge writes. `required_acks` does not change.

    A replica that acknowledges becomes `passive` only by leaving the sync set and joining again."""

    member: str
    passive: bool = False
    why: str = ""
    in_one_zone: bool = False  # as in Promote


class ChangeAcks(Decision, frozen=True, kw_only=True, tag="change-acks"):
    """Change how many replicas must acknowledge each commit (rule R6).

    `source_acks` is the setting for the primary: each new commit waits for this many replicas.
    `required_acks` is the number that a failover trusts: so many replicas have each recently acknowledged write.
    One command may lower both numbers. Raising them takes two commands. The first one raises `source_acks`.
    The second one raises `required_acks`, after the primary uses the new setting and enough replicas have caught up."""

    required_acks: int
    source_acks: int
    why: str = ""


class BeginStandIn(Decision, frozen=True, kw_only=True, tag="begin-stand-in"):
    """Let the witness `member` acknowledge in place of a replica (rule R26), or take back a StopStandIn."""

    member: str
    why: str = ""


class StopStandIn(Decision, frozen=True, kw_only=True, tag="stop-stand-in"):
    """Let the primary stop sending its binary log to the witness `member`. It is to a witness what Lockout is."""

    member: str
    why: str = ""


class EndStandIn(Decision, frozen=True, kw_only=True, tag="end-stand-in"):
    """Let the witness `member` delete its log. `required_acks` replicas must have all that it may have acknowledged."""

    member: str
    why: str = ""


class ForceMembers(Command, frozen=True, kw_only=True, tag="force-members"):
    """Continue with the remaining members (`survivors`) after the majority is lost for ever.

    An administrator writes this command into the log of one stopped survivor. That survivor becomes the only voter.
    All other members, even the lost ones, are the `learners`: they start with an empty log.
    `target` becomes the primary (rule R10)."""

    incarnation: int  # increases with each ForceMembers
    survivors: tuple[str, ...]
    learners: tuple[str, ...]
    target: str
    target_gtids: GTIDSet = msgspec.field(name="certificate")
    why: str = ""
    branch: str = ""  # a random id, because two administrators may choose the same `incarnation`
    promoted: tuple[str, ...] = ()  # survivors that get a vote, and with a mysqld the role `data`
    demoted: tuple[str, ...] = ()  # lost members that lose their vote, and the role `data`
    settings: Settings | None = None  # instead of those that do not suit these roles; see `defaults.chosen_by_a_move`
    revoked: tuple[str, ...] = ()  # the uids of credentials whose revocation this log may lack
    is_restore: bool = False  # it ends all sources, which would bring back what the restore has left out
    required_acks: int = 0  # of the surviving replicas, for each commit from the first on; only with `strict`


class ChangeSettings(Command, frozen=True, kw_only=True, tag="change-settings"):
    """Replace the settings, if `replaces` is still the current `settings_number`.

    `chosen`: the fields of `settings` that a person has set, also to the value that they have.
    `takes_back`: the leader withdraws values with which a mysqld did not start. An undo must not restore them."""

    replaces: int
    settings: Settings
    chosen: tuple[str, ...] = ()
    takes_back: bool = False


class PreferZone(Command, frozen=True, kw_only=True, tag="zone-preferred"):
    """A person has set `failover.prefer_zone` to the zone that it names already, so that the primary returns there."""

    why: str = ""


class AdvanceTimers(Command, frozen=True, kw_only=True, tag="change-timers"):
    """Take the next step in a change of the Raft timers. `serial`: the step that the members have confirmed."""

    serial: int
    why: str = ""


class AddMember(Decision, frozen=True, kw_only=True, tag="add-member"):
    """Add a member. Its `uid` must be new.

    At first, the member can neither vote nor replicate. The leader enables both later, then logs CompleteJoin."""

    member: Member
    why: str = ""


class CompleteJoin(Decision, frozen=True, kw_only=True, tag="complete-join"):
    """Finish adding a member. From now on, it counts for the number of acknowledgements."""

    member: str


class BeginRemoval(Decision, frozen=True, kw_only=True, tag="begin-removal"):
    """Start to remove a member. If it is the primary, a switchover comes first.

    The member stops acknowledging writes, then leaves Raft, and finally is deleted from the cluster state."""

    member: str
    why: str = ""


class CancelRemoval(Decision, frozen=True, kw_only=True, tag="cancel-removal"):
    """Cancel a member's removal. The member gets back its vote and may acknowledge again."""

    member: str
    why: str = ""


class RemoveMember(Decision, frozen=True, kw_only=True, tag="remove-member"):
    """Finish removing a member that no longer acknowledges or votes. Its name is free again."""

    member: str


class SetMember(Decision, frozen=True, kw_only=True, tag="set-member"):
    """Change a member's role, zone, priority or vote. None means no change.

    From `data` to `async`: the member first stops acknowledging writes, then CompleteRetirement changes the role.
    From `async` to `data`: the member joins like a new member. A witness has no MySQL, so its role cannot change.
    The role `data` comes with a vote."""

    member: str
    role: MemberRole | None = None
    zone: str | None = None
    priority: int | None = None
    why: str = ""
    vote: bool | None = None


class CompleteRetirement(Decision, frozen=True, kw_only=True, tag="complete-retirement"):
    """Change a member's role from `data` to `async`. Rejected if it can still acknowledge."""

    member: str


class BeginRebuild(Decision, frozen=True, kw_only=True, tag="begin-rebuild"):
    """Start to replace a member's data with a CLONE. First, the member stops acknowledging.

    `server_uuid` is the UUID of the server with the old data. A rebuilt server has a new UUID.
    `is_accepted`: a person has asked, so the CLONE may erase what only this member has (rule R15).
    `from_primary`: the primary is the donor, even if a replica is nearer."""

    member: str
    server_uuid: str
    why: str = ""
    is_accepted: bool = False
    from_primary: bool = False


class AcceptRebuild(Command, frozen=True, kw_only=True, tag="accept-rebuild"):
    """A person asks for a rebuild that is requested already: by raftctl, or before a cancellation."""

    member: str
    why: str = ""


class CancelRebuild(Command, frozen=True, kw_only=True, tag="rebuild-cancelled"):
    """Withdraw the request for a rebuild. CompleteRebuild ends it once the member reports that its data are whole."""

    member: str
    why: str = ""


class CompleteRebuild(Decision, frozen=True, kw_only=True, tag="complete-rebuild"):
    """End a rebuild. The member's server has a new UUID, or it has its old data after a cancellation."""

    member: str
    is_cancelled: bool = False


class AnnounceStop(Command, frozen=True, kw_only=True, tag="planned-stop"):
    """A member's mysqld is about to stop. `is_restart`: by `raftctl restart`, and not by its service manager."""

    member: str
    is_restart: bool
    why: str = ""


class EndStop(Command, frozen=True, kw_only=True, tag="planned-stop-ended"):
    """End the stop that the entry at the index `announcement` began. A late command must not end the next stop."""

    member: str
    announcement: int
    why: str = ""


class RaiseVersion(Command, frozen=True, kw_only=True, tag="raise-version"):
    """Raise the cluster version. `program` is the leader's version of raftctl.

    It is no `Decision`, which could be stale: once it is in the log, an older program cannot read the log."""

    version: int
    program: str
    why: str = ""


class PauseFailover(Command, frozen=True, kw_only=True, tag="pause"):
    """Pause automatic failover for `seconds`; 0 means no end. In a pause, this replaces its end."""

    reason: str
    seconds: float = 0.0


class ResumeFailover(Command, frozen=True, kw_only=True, tag="resume"):
    """End the pause. With `due_ms`, only if that is still its end: an operator may just have extended it."""

    due_ms: int = 0


class DrainMember(Decision, frozen=True, kw_only=True, tag="drain"):
    """Drain a member for `seconds`; 0 means no end. For a drained member, this replaces the end."""

    member: str
    seconds: float = 0.0
    reason: str = ""


class Undrain(Command, frozen=True, kw_only=True, tag="undrain"):
    """End a member's drain. `due_ms` is as in ResumeFailover."""

    member: str
    due_ms: int = 0


class LearnCertificate(Command, frozen=True, kw_only=True, tag="learn-certificate"):
    """Record the certificate of a member's mysqld.

    Replicas send their password only to a server that presents this certificate."""

    member: str
    certificate: ServerCertificate


class GrantAccess(Command, frozen=True, kw_only=True, tag="grant-access"):
    credential: Credential
    replaces: str = ""  # the uid of an expired or void credential with this name


class RevokeAccess(Command, frozen=True, kw_only=True, tag="revoke-access"):
    name: str


class SetSource(Command, frozen=True, kw_only=True, tag="set-source"):
    """Add a source, or replace the one whose uid is `replaces`. `copied` is added to `ClusterState.copied_gtids`."""

    source: OutsideSource
    replaces: str = ""
    copied: GTIDSet = GTIDSet()

    @property
    def why(self) -> str:
        one = self.source
        what = f"{'copies' if one.loaded is None else 'follows'} {', '.join(one.databases) or 'all databases'}"
        return f"the cluster {what} of the source {one.name} ({one.address})"


class RemoveSource(Command, frozen=True, kw_only=True, tag="remove-source"):
    """A cutover names the `epoch` whose primary has all of the source's transactions, and is stale in any other."""

    name: str
    epoch: int | None = None

    @property
    def why(self) -> str:
        return (
            f"the cluster {'no longer follows' if self.epoch is None else 'has cut over from'} the source {self.name}"
        )


class PinSource(Command, frozen=True, kw_only=True, tag="pin-source"):
    """Give the source that has this `channel`, and no authorities, the one that `member` has seen there."""

    member: str
    channel: str
    tls: SourceTLS
    authorities: str

    @property
    def why(self) -> str:
        return "from now on, a source gets its password only if its certificate is from the same authority"


class LearnFindings(Command, frozen=True, kw_only=True, tag="learn-findings"):
    """Add what `member` has found out about the source that has this `channel`."""

    member: str
    channel: str
    found: SourceFindings

    @property
    def why(self) -> str:
        found = self.found
        parts = (
            found.changed and f"its history has changed: {found.changed}",
            found.copied and f"its copy ends with {found.copied.gtid}",
            found.compared.serial and f"comparison {found.compared.serial} is stored",
        )
        return f"the source of the channel {self.channel}: {'; '.join(part for part in parts if part)}"


class CompareSoon(Command, frozen=True, kw_only=True, tag="compare-soon"):
    """`member` asks for a comparison of these tables (rule R27)."""

    member: str
    tables: tuple[str, ...]
    occasion: Occasion


class RecordComparison(Command, frozen=True, kw_only=True, tag="compared"):
    """The results of a comparison with the primary of `epoch`. `server_uuids`: of the members that took part."""

    epoch: int
    server_uuids: dict[str, str]
    tables: tuple[TableResult, ...] = ()
    round: Round | None = None
    member: str = ""

    @property
    def why(self) -> str:
        odd = sorted({name for one in self.tables for name in one.differing})
        parts = [
            f"{name} differs in {listed(one.table for one in self.tables if name in one.differing)}" for name in odd
        ]
        if equal := [one.table for one in self.tables if one.equal and not one.differing]:
            parts.append(f"no difference in {listed(equal)}")
        if self.round is not None:
            gaps = f", with {self.round.gap_count} gaps" if self.round.gap_count else ""
            parts.append(f"all {self.round.tables} tables are compared{gaps}")
        return "; ".join(parts)


class NoteDeliveries(Command, frozen=True, kw_only=True, tag="notified"):
    """The leader `member` stores what each of its receivers has been told. The marks of other receivers end."""

    member: str
    marks: dict[str, Bookmark]
    why: str = ""


class Record(Command, frozen=True, kw_only=True, tag="record"):
    """Add an action of a member to the history, such as a fencing step. It changes nothing else."""

    kind: str
    member: str
    epoch: int
    why: str = ""
    detail: dict[str, str | int | float | bool] = {}


AnyCommand = (
    InitCluster
    | BeginFailover
    | AcceptLoss
    | BeginSwitchover
    | StopWrites
    | Promote
    | AbortSwitchover
    | CompletePromotion
    | FollowGroup
    | Lockout
    | ShrinkSyncSet
    | Admit
    | GrowSyncSet
    | ChangeAcks
    | BeginStandIn
    | StopStandIn
    | EndStandIn
    | ForceMembers
    | ChangeSettings
    | PreferZone
    | AdvanceTimers
    | AddMember
    | CompleteJoin
    | BeginRemoval
    | CancelRemoval
    | RemoveMember
    | SetMember
    | CompleteRetirement
    | BeginRebuild
    | AcceptRebuild
    | CancelRebuild
    | CompleteRebuild
    | AnnounceStop
    | EndStop
    | RaiseVersion
    | PauseFailover
    | ResumeFailover
    | DrainMember
    | Undrain
    | LearnCertificate
    | GrantAccess
    | RevokeAccess
    | SetSource
    | RemoveSource
    | PinSource
    | LearnFindings
    | CompareSoon
    | RecordComparison
    | NoteDeliveries
    | Record
)


class Rejection(enum.StrEnum):
    STALE = "stale"  # another decision was committed first
    ALREADY_INITIALIZED = "already-initialized"
    NOT_INITIALIZED = "not-initialized"
    WRONG_ENGINE = "wrong-engine"  # a command of another replication engine
    NEEDS_UPGRADE = "needs-upgrade"  # the cluster version is too low for the command
    WRONG_PHASE = "wrong-phase"
    UNKNOWN_MEMBER = "unknown-member"
    NOT_ELIGIBLE = "not-eligible"  # the target cannot become primary, for example it is not in the sync set
    LACKS_REQUIRED = "lacks-required"  # the promotion target lacks some of the required GTIDs
    NO_PROOF = "no-proof"  # too few members have reported that they are fenced (rule R3)
    INVALID_ACKS = "invalid-acks"  # rule R6 does not allow this number of acknowledgements now
    INVALID_SET = "invalid-set"  # the command would make the sync set or the locked members invalid
    NOT_LOCKED = "not-locked"
    NOTHING_TO_DO = "nothing-to-do"
    INVALID_MEMBER = "invalid-member"  # invalid name, address, zone or priority
    INVALID_SETTINGS = "invalid-settings"  # a setting is invalid, needs more members, or cannot be changed
    ALREADY_A_MEMBER = "already-a-member"
    ADDRESS_IN_USE = "address-in-use"  # another member has the same name or address
    CHANGE_UNDER_WAY = "change-under-way"  # another member is being removed
    STILL_NEEDED = "still-needed"  # the member is the primary, is in the sync set, or is the last data member
    INVALID_ROLE = "invalid-role"
    INVALID_CERTIFICATE = "invalid-certificate"  # the certificate is too large
    INVALID_CREDENTIAL = "invalid-credential"
    ALREADY_GRANTED = "already-granted"
    TOO_MANY_CREDENTIALS = "too-many-credentials"
    INVALID_SOURCE = "invalid-source"
    SOURCES_TOO_LARGE = "sources-too-large"  # their certificates and names would not fit into a snapshot


Handler = Callable[[ClusterState, Any], ClusterState | Rejection]  # applies one kind of command
