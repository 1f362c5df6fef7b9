"""Data types for the planner's input and for its decisions."""

from __future__ import annotations

import enum

import msgspec

from raftctl.cluster.commands import AnyCommand
from raftctl.cluster.gtid import GTIDSet
from raftctl.planner.local.actions import Action, Rebuild
from raftctl.planner.local.proofs import Proofs
from raftctl.planner.refusal import Refusal
from raftctl.reports.facts import Stall


class Reshape(msgspec.Struct, frozen=True):
    """Raft's next configuration. One node joins, becomes a voter, or leaves."""

    voters: tuple[str, ...]
    learners: tuple[str, ...]


class Verdict(msgspec.Struct, frozen=True):
    """What the leader does next.

    The leader proposes `command` and changes Raft's configuration to `reshape`, if these are set. `refusals`: why the
    leader waits or does not act. `successors`: voters that should take over as leader."""

    command: AnyCommand | None = None
    refusals: tuple[Refusal, ...] = ()
    reshape: Reshape | None = None
    successors: tuple[str, ...] = ()

    @classmethod
    def of(cls, decided: AnyCommand | list[Refusal]) -> Verdict:
        return cls(refusals=tuple(decided)) if isinstance(decided, list) else cls(decided)


class CatchUp(enum.Enum):
    """A member's part in applying a backlog without fsyncs (rule R21)."""

    DURABLE = "durable"  # none
    GUARD = "guard"  # it syncs its relay log, so that it could replace a new primary that loses power meanwhile
    # A guard that lacks nothing, and does not connect yet. For each transaction that the source skips, it would get a
    # heartbeat and sync its relay log, and the first write would queue behind these.
    STAND_BY = "stand-by"
    BEGIN = "begin"
    RELAXED = "relaxed"
    END = "end"

    @property
    def is_marked(self) -> bool:
        """Whether a power cut would now cost this member its data."""
        return self in (CatchUp.RELAXED, CatchUp.END)


class Authority(enum.Enum):
    """How far a controller may act on its copy of the cluster state. A lease counts only once that is confirmed."""

    UNCONFIRMED = "unconfirmed"  # the state may be old, so the controller may only restrict mysqld
    CONFIRMED = "confirmed"  # since its start, it has caught up once with a Raft leader that had a majority
    LEASED = "leased"  # confirmed, and it has the leader's time-limited permission to accept writes (rule R7)

    @property
    def is_confirmed(self) -> bool:
        return self is not Authority.UNCONFIRMED


class Data(enum.Enum):
    """Whether mysqld's data can be trusted. Only a server with WHOLE data is opened for writes."""

    WHOLE = "whole"
    UNVERIFIED = "unverified"  # a CLONE finished, but InnoDB has not checked the data yet
    INCOMPLETE = "incomplete"  # a CLONE did not finish, or the server lost power while it skipped fsyncs


class Suitability(enum.Enum):
    """What a member may do as a replica. Only a FIT one acknowledges."""

    FIT = "fit"
    UNFIT = "unfit"  # it may still replicate
    TWIN = "twin"  # it must not even replicate: another member has this server's UUID or id, and keeps it


class Commits(enum.Enum):
    """How the commits on a semi-sync primary get their acknowledgements."""

    FLOWING = "flowing"  # none waits, or not for long yet
    REPLICA_CONNECTED = "replica-connected"  # another replica has connected while some wait, and MySQL may overlook it
    STALLED = "stalled"  # the same ones have waited for a while, whether or not a replica has connected


class Closure(enum.Enum):
    """Why the primary of a MySQL group stays read-only."""

    NONE = "none"  # it is no read-only primary, or MySQL may yet open it
    UNEXPLAINED = "unexplained"  # it has nothing left to apply. A person may have closed it, so a pause leaves it so
    HELD = "held"  # its group had too few members. It opens when they are back, also during a pause


class Relief(enum.Enum):
    """Whether the clients' sessions were ended to spare a mysqld that hangs its kill (rule R23)."""

    UNTRIED = "untried"
    AWAITED = "awaited"  # a moment ago, so MySQL may yet recover
    TRIED = "tried"


class Due(msgspec.Struct, frozen=True, kw_only=True):
    """What it is time to do. Each has its own timer, so any combination can occur."""

    commit_test: bool = False  # find out with an empty transaction whether writes finish
    applier_retry: bool = False  # start an applier again that stopped with an error
    accounts_check: bool = False  # check that all replication accounts exist


class GroupContext(msgspec.Struct, frozen=True, kw_only=True):
    """What matters only in a MySQL group."""

    closure: Closure = Closure.NONE
    error: str = ""  # the last error of a member that is not ONLINE
    may_join: bool = True  # the pause after the last attempt to join is over
    applier_fails_for_good: bool = False  # again and again at the same transaction
    may_rebuild: bool = True  # the pause after the last rebuild for an applier's failure is over
    switchover_seconds: float = 0.0  # how long the change of primary has lasted
    plugin_hangs: bool = False  # START or STOP GROUP_REPLICATION does not end
    relief: Relief = Relief.UNTRIED
    newer_primary: str = ""  # the version of the primary's MySQL, if that is of a later series than this one
    needs_purged: bool = False  # no member has the binary logs that this one needs
    primary_awaits_members: bool = False  # a new primary's backlog waits for the other members' appliers
    is_expelled: bool = False  # another member reports a later view without this one, which may not know that yet
    is_vouched_for: bool = False  # a majority of its group reports the same view
    was_cut_off: bool = False  # a short time ago it had no majority. If it was expelled then, it may not know that yet
    is_back: bool = False  # it sees a majority of the very group in which this controller has seen it without one
    is_poor_successor: bool = False  # it is slow, or too few could get its binary log (R17)
    has_rows_in_doubt: bool = False  # rule R25


class LogToFetch(msgspec.Struct, frozen=True):
    """The final log of a witness (rule R26). It is of use only to a member that has the transactions `before` it."""

    witness: str
    number: int
    before: GTIDSet
    logged: GTIDSet


class LocalContext(msgspec.Struct, frozen=True, kw_only=True):
    """What the controller knows besides the cluster state and the observation."""

    authority: Authority
    proofs: Proofs = Proofs()  # what it has already verified about this mysqld, such as which accounts are locked
    epoch_seconds: float = 0.0  # how long it has known the present epoch, not counting a drain
    is_draining: bool = False  # a switchover waits for the old primary's sessions
    due: Due = Due()
    group: GroupContext = GroupContext()

    # The data
    data: Data = Data.WHOLE
    errant: GTIDSet = GTIDSet()  # somebody wrote these while the server was a replica. The operator decides about them
    unsynced: bool = False  # this and the next two: as in the member's report
    forgot: bool = False  # also without `unsynced`, if mysqld has gone backwards (rule R16)
    lost: GTIDSet = GTIDSet()
    flushed: bool = False  # instead of `unsynced`: the mark says that each acknowledgement has waited for the flusher
    torn: bool = False  # and it has lost power since: nothing acknowledged is gone, but the relay log may be torn
    has_given_up: bool = False  # it has writes whose loss a person has accepted (`high_water.Held`)
    catch_up: CatchUp = CatchUp.DURABLE

    # The server
    held_up: bool = False  # the last action timed out waiting for a lock, or the applier has work but makes no progress
    has_passed_backlog: bool = False  # it has executed nothing, and its applier idles (`stalls.reset_applier`)
    disk_stalled: bool = False  # for some seconds, mysqld's disk has been full or has not completed any write
    was_super_read_only: bool = True  # in the previous observation

    # As the primary
    commits: Commits = Commits.FLOWING
    commits_wait_seconds: float = 0.0  # how long the same commits have been waiting for acknowledgements
    stall: Stall | None = None  # no write finishes
    just_opened: bool = False  # mysqld became writable a moment ago, so the first write is expected soon
    outside_acks: int = 0  # the acknowledgements that a commit needs besides `state.source_acks`, because of outsiders
    outsiders_in_the_way: tuple[int, ...] = ()  # commits wait for these sessions, although enough members have them
    answering_sources: frozenset[str] = frozenset()  # the channels whose source could send all that is missing
    unchecked_sources: frozenset[str] = frozenset()  # those whose history or backlog is being checked
    kept_backlog: GTIDSet = GTIDSet()  # the sources' transactions that are in kept copies of their relay logs
    spare_backlog: GTIDSet = GTIDSet()  # those that the primary fetches again, instead of applying its relay log

    # As a replica
    suitability: Suitability = Suitability.FIT
    last_writes_from: str = ""  # in a failover: the member to follow for now (`semi_sync/last_writes.py`)
    log_to_fetch: LogToFetch | None = None  # in a failover, too (`semi_sync/recovery.py`)
    # A CLONE would bring back the rows that a filter dropped, and destroy nothing. Such an async member is still FIT.
    rebuildable: bool = False
    password_in_use: bool = True  # the channel has the current password, CA file and address
    flusher: bool = False  # the channel should go through the flusher


class LocalPlan(msgspec.Struct, frozen=True):
    """What a controller does with its mysqld now.

    `note`: what the controller is doing or waiting for. `errant`: transactions that the primary lacks.
    `needs_rebuild`: why this member needs a CLONE. Before the CLONE, the leader must remove the member
        from the replicas that may acknowledge writes (rule R6).
    `keeps_errant`: the plan waits until `errant` is stored, and comes back in `LocalContext.errant`."""

    actions: tuple[Action, ...] = ()
    note: str = ""
    errant: GTIDSet = GTIDSet()
    needs_rebuild: str = ""
    keeps_errant: bool = False

    @property
    def rebuilds(self) -> bool:
        return any(isinstance(action, Rebuild) for action in self.actions)


class Start(msgspec.Struct, frozen=True, tag="start"):
    """Start mysqld now. It starts read-only, with replication stopped."""

    why: str


class Wait(msgspec.Struct, frozen=True, tag="wait"):
    """Do not start mysqld yet. Ask again soon.

    `is_confirmed`: this rests on a state that a majority has just confirmed, so raftctl itself works."""

    why: str
    is_confirmed: bool = False


class Compare(msgspec.Struct, frozen=True, tag="compare"):
    """Before mysqld starts, remove from its binary log the transactions that `primary` lacks.

    `held`: all that it can have had, if it cannot be asked."""

    primary: str
    held: GTIDSet | None = None
