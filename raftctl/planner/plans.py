"""Data types for the planner's input and for its decisions."""

from __future__ import annotations

import enum

import msgspec

from raftctl.cluster.commands import AnyCommand
from raftctl.cluster.facts import Stall
from raftctl.cluster.gtid import GTIDSet
from raftctl.planner.local.actions import Action
from raftctl.planner.local.proofs import Proofs
from raftctl.planner.refusal import Refusal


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


class LocalContext(msgspec.Struct, frozen=True):
    """What the controller knows besides the cluster state and the observation.

    `confirmed`: since its last start, this controller has caught up once with a Raft leader that had a majority.
    `lease_valid`: this member has the leader's time-limited permission to accept writes (rule R7).
    `proofs`: facts about this mysqld that the controller has already verified, such as which accounts are locked.
    `commits_stalled`: the same commits have been waiting for replicas for a while.
    `stall`: no write finishes on this primary. `tests_commit`: it is time to find out with an empty transaction.
    `replica_connected`: another replica that can acknowledge has connected while commits were waiting.
    `outside_acks`: how many acknowledgements a commit needs besides `state.source_acks`, because of outsiders.
    `outsiders_in_the_way`: the sessions of outsiders for which commits wait, although enough members have them.
    `held_up`: either the last action timed out waiting for a lock, or the applier has work but makes no progress.
    `retry_applier`: the applier stopped with an error, and it is time to start it again.
    `stays_closed`: the primary of a MySQL group stays read-only, although it has nothing left to apply.
    `just_opened`: mysqld became writable a moment ago, so the first write is expected soon.
    `was_super_read_only`: super_read_only was ON in the previous observation.
    `may_join`: it is time for the next attempt to join a MySQL group.
    `accounts_due`: it is time to check again whether all replication accounts exist.
    `incomplete`: a CLONE into this server did not finish, or it lost power while it skipped fsyncs.
    `unverified`: a CLONE finished, but InnoDB has not checked the data yet.
    `errant`: transactions that somebody wrote to this server while it was a replica. The operator decides about them.
    `disk_stalled`: for some seconds, mysqld's disk has been full or has not completed any write.
    `password_in_use`: replication uses the current password, and also the current CA file.
    `unfit`: this member must not acknowledge. `rebuildable`: a CLONE would cure that, and destroy nothing.
    `epoch_seconds`: how long this controller has known the present epoch, not counting a drain.
    `is_draining`: a switchover waits for the old primary's sessions.
    `unsynced`, `forgot`, `lost`: as in the member's report.
    `has_given_up`: it has writes whose loss a person has accepted (`high_water.Held`).
    `has_twin`: another member has this server's UUID or id, and keeps it."""

    confirmed: bool
    lease_valid: bool
    proofs: Proofs = Proofs()
    commits_stalled: bool = False
    stall: Stall | None = None
    tests_commit: bool = False
    replica_connected: bool = False
    outside_acks: int = 0
    outsiders_in_the_way: tuple[int, ...] = ()
    held_up: bool = False
    retry_applier: bool = False
    stays_closed: bool = False
    just_opened: bool = False
    was_super_read_only: bool = True
    may_join: bool = True
    accounts_due: bool = False
    incomplete: bool = False
    unverified: bool = False
    errant: GTIDSet = GTIDSet()
    disk_stalled: bool = False
    password_in_use: bool = True
    unfit: bool = False
    rebuildable: bool = False
    epoch_seconds: float = 0.0
    is_draining: bool = False
    unsynced: bool = False
    forgot: bool = False
    lost: GTIDSet = GTIDSet()
    has_given_up: bool = False
    has_twin: bool = False
    catch_up: CatchUp = CatchUp.DURABLE

    # Only in a MySQL group (`planner.group.memory`)
    group_error: str = ""  # the last error of a member that is not ONLINE
    applier_fails_for_good: bool = False  # again and again at the same transaction
    may_rebuild: bool = True  # the pause after the last rebuild for such a failure is over
    writes_held: bool = False  # the primary is read-only because its group had too few members
    switchover_seconds: float = 0.0  # how long the change of primary has lasted
    plugin_hangs: bool = False  # START or STOP GROUP_REPLICATION does not end
    newer_primary: str = ""  # the version of the primary's MySQL, if that is of a later series than this one
    needs_purged: bool = False  # no member has the binary logs that this one needs
    is_poor_successor: bool = False  # it is slow, or too few members could get its binary log (rule R17)


class LocalPlan(msgspec.Struct, frozen=True):
    """What a controller does with its mysqld now.

    `note`: what the controller is doing or waiting for. `errant`: transactions that the primary lacks.
    `needs_rebuild`: why this member needs a CLONE. Before the CLONE, the leader must remove the member
        from the replicas that may acknowledge writes (rule R6)."""

    actions: tuple[Action, ...] = ()
    note: str = ""
    errant: GTIDSet = GTIDSet()
    needs_rebuild: str = ""


class Start(msgspec.Struct, frozen=True, tag="start"):
    """Start mysqld now. It starts read-only, with replication stopped."""

    why: str


class Wait(msgspec.Struct, frozen=True, tag="wait"):
    """Do not start mysqld yet. Ask again soon.

    `is_confirmed`: this rests on a state that a majority has just confirmed, so raftctl itself works."""

    why: str
    is_confirmed: bool = False


class Compare(msgspec.Struct, frozen=True, tag="compare"):
    """Before mysqld starts, remove from its binary log the transactions that `primary` lacks."""

    primary: str
