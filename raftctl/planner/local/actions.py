"""The actions that a controller may take on its own mysqld.

They are plain data: `decide_local` chooses them, `controller/mysqld/executor.py` executes them."""

from __future__ import annotations

import msgspec

from raftctl.cluster.gtid import GTIDSet


class Action(msgspec.Struct, frozen=True, tag_field="action"):
    """The base class of all actions.

    Some actions allow writes or replication; `OPENING` lists them. The controller skips such an action if the cluster
    state has changed since the action was planned."""


class KeepSettings(Action, frozen=True):
    """Restore settings that acknowledged writes depend on (rules R2, R8).

    `found`: the differences, for the history. `changed`: names of settings with a wrong value. `persisted`: names of
    settings that SET PERSIST stored and that would be wrong after the next start."""

    found: tuple[str, ...]
    changed: tuple[str, ...] = ()
    persisted: tuple[str, ...] = ()


class CheckAccounts(Action, frozen=True):
    """Check whether somebody dropped replication accounts that KeepAccounts created, or changed `init_connect`.

    If somebody gave a locked member's account another host, lock that too (rule R6)."""

    members: tuple[tuple[str, str], ...]  # names and uids


class StopReceiver(Action, frozen=True):
    """Stop the receiver thread (IO thread), end the flusher's connection too, and sync the relay log."""


class StartReceiver(Action, frozen=True):
    pass


class StartApplier(Action, frozen=True):
    pass


class WaitApplied(Action, frozen=True):
    """Wait briefly for the applier. If it is not done, skip the remaining actions.

    It is not done without `required` either: somebody may have reset the relay log since the plan was made."""

    required: GTIDSet = GTIDSet()


class FreeApplier(Action, frozen=True):
    """End the client sessions that block the applier."""


class FreeAccounts(Action, frozen=True):
    """End client sessions (usually backups) that block statements like ALTER USER."""


class FreeWriters(Action, frozen=True):
    """End the sessions that block StopWriting.

    These are sessions that hold table locks, and statements that wait for such a lock or for another transaction."""


class FreeGTIDs(Action, frozen=True):
    """End the idle client sessions that have set `gtid_next`, because the applier waits for such a GTID."""


class EndQueries(Action, frozen=True):
    """Kill client statements that use a table, because they block StopWriting."""


class ForgetSource(Action, frozen=True):
    """Remove the replication channel. Everything received is applied already."""


class AskPrimary(Action, frozen=True):
    """Read the primary's GTID set, to find transactions that this replica has and the primary lacks.

    Read gtid_owned before gtid_executed: a commit that waits for an acknowledgement is only in gtid_owned."""

    primary: str


class PointTo(Action, frozen=True):
    primary: str
    keeps_relay_log: bool = False  # it needs a running applier, and not that everything is applied
    flusher: bool = False  # through the flusher


class FetchLog(Action, frozen=True):
    """Point the channel to this controller, which serves the witness's log as a source would (rule R26)."""

    witness: str
    log: int


class DiscardRelayLog(Action, frozen=True):
    """Delete what is not applied yet. Only outside the sync set, or on a member that has forgotten (rule R13)."""


class SyncRelayLog(Action, frozen=True):
    """Let mysqld sync each event before it acknowledges it, or stop that (rule R13). The receiver goes on.

    A mark on disk is written before the second, and removed after the first. With `flushed`, the action verifies that
    the channel goes through the flusher, syncs what has arrived, and says in the mark that nothing can be forgotten."""

    each_event: bool
    flushed: bool = False


class MarkForgotten(Action, frozen=True):
    """Record on disk that this member may lack writes that it has acknowledged."""


class SkipFsyncs(Action, frozen=True):
    """Write a mark to disk, then let the applier commit without fsyncs (rule R21)."""


class ResumeFsyncs(Action, frozen=True):
    """Make each commit durable again, sync the earlier ones, and only then remove the mark."""


class CaughtUp(Action, frozen=True):
    """Record that this member has again every write that it may have acknowledged before it lost power."""


class ClearDelay(Action, frozen=True):
    """Remove a SOURCE_DELAY of `seconds`, and start the applier. The relay log stays."""

    seconds: int


class SetAcknowledging(Action, frozen=True):
    """Make this replica acknowledge the primary's transactions, or stop that.

    On: the replica syncs every transaction to disk before it acknowledges it, until SyncRelayLog changes that.
    Off: the replica neither syncs nor acknowledges."""

    on: bool


class BecomeSource(Action, frozen=True):
    """Make commits on this server wait for `acks` semi-sync acknowledgements.

    `acks = 0` also releases all waiting commits. It is used only if the settings allow writes without a replica."""

    acks: int


class RaiseAcks(Action, frozen=True):
    """Make commits wait for at least `acks` acknowledgements. That is safe in any state, so it waits for nothing."""

    acks: int


class DisconnectReaders(Action, frozen=True):
    """End these dump threads."""

    sessions: tuple[int, ...]


class SourceOff(Action, frozen=True):
    pass


class LockAccounts(Action, frozen=True):
    """Lock exactly these members' replication accounts and end their connections."""

    members: tuple[str, ...]


class KeepAccounts(Action, frozen=True):
    """Create the members' replication accounts and drop those of former members.

    Every server has the accounts, because any server may become primary."""

    member_list: int  # the version of the list of members (ClusterState.accounts)
    members: tuple[tuple[str, str], ...]  # the name and uid of each member that has a mysqld
    locked: tuple[str, ...] = ()  # the accounts of these members are locked from the start (rule R6)


class RepairAccounts(Action, frozen=True):
    """Give raftctl's accounts their passwords, privileges and limits again, because a rehearsal was refused (rule R17).

    `members`: those whose replication accounts are also unlocked. `own`: those that this controller tries itself.
    `only_unlock`: set no password, which would delete the second one during a rotation."""

    members: tuple[str, ...]
    own: bool = False
    only_unlock: bool = False


class EnableWrites(Action, frozen=True):
    """Check that commits will wait for `acks` acknowledgements, then make mysqld writable.

    Both steps use one connection. Otherwise mysqld could restart between them, with semi-sync turned off."""

    acks: int


class CommitEmpty(Action, frozen=True):
    """Commit empty transactions under the GTIDs of another member's harmless errant transactions.

    `as_primary`: the commits wait for acknowledgements, so the action may end before all are done."""

    gtids: GTIDSet
    as_primary: bool = False


class FlushPendingAcks(Action, frozen=True):
    """Commit an empty transaction, to release commits whose acknowledgement was lost.

    An acknowledgement covers all earlier transactions. A replica that loses its connection between receiving and
    acknowledging a transaction never sends the missing acknowledgement.

    It also tests whether the server can commit at all (rule R18)."""


class DisableOfflineMode(Action, frozen=True):
    """Allow client connections again (offline_mode off)."""


class StopWriting(Action, frozen=True):
    """Make mysqld read-only, and verify that all running commits have finished.

    Clients stay connected. It is not enough to check `super_read_only`:
    MySQL already shows it as ON while SET GLOBAL is still waiting for a commit."""


class Fence(Action, frozen=True):
    """Stop all writes at once. docs/understand/safety.md lists the steps under rule R8."""

    why: str


class Rebuild(Action, frozen=True):
    """Replace this member's data with a CLONE of the donor's, under a new server UUID.

    With the old UUID, new transactions would reuse the GTIDs of transactions that the CLONE removed.
    A member that still has the removed transactions would then seem to have the new transactions."""

    donor: str
    why: str


# --- outside sources (rule R22) ---------------------------------------------------------------------


class FollowSource(Action, frozen=True):
    """Create the channel of a source if need be, and start its threads. This does not wait for the source."""

    channel: str
    receives: bool = True  # else only apply the relay log


class EndChannels(Action, frozen=True):
    """Tell the threads of the sources' channels to end, except those of `keep`. Only a probe shows that they have."""

    keep: tuple[str, ...] = ()


class ForgetChannels(Action, frozen=True):
    channels: tuple[str, ...]


class RecordCopy(Action, frozen=True):
    """Count a source's transactions as executed, because the cluster has loaded a copy with their rows."""

    gtids: GTIDSet


# --- Group Replication ------------------------------------------------------------------------------


class GroupAction(Action, frozen=True):
    """An action on this member of a MySQL group."""


class FoundGroup(GroupAction, frozen=True):
    """Create the group, with this server as its only member. `offline`: refuse clients first."""

    offline: bool = False


class JoinGroup(GroupAction, frozen=True):
    """Join the existing group, and refuse clients until this member has caught up."""


class LeaveGroup(GroupAction, frozen=True):
    """Leave the group, and make sure that no earlier START GROUP_REPLICATION is still running.

    With `kill`, kill mysqld instead, so that it restarts. This is faster if the group has lost its majority, because
    STOP GROUP_REPLICATION then takes 30 s."""

    kill: bool = False


class BecomePrimary(GroupAction, frozen=True):
    """Make this member the primary of its group."""


class ChangeGroupMode(GroupAction, frozen=True):
    """Switch the group to multi-primary mode, or make this member its single primary."""

    single_primary: bool


class ChangeGroupSettings(GroupAction, frozen=True):
    """Change settings of a member that is in the group."""

    settings: tuple[tuple[str, str], ...]  # names without `group_replication_`, and values


class UseGroupAccount(GroupAction, frozen=True):
    """Connect to the other members with this member's current password from now on."""


class ForceGroup(GroupAction, frozen=True):
    """Continue as the only member of a group that has lost its majority.

    `offline`: whether to refuse clients. That is set first: the statement returns long after the server works again."""

    offline: bool = False


class RefuseClients(GroupAction, frozen=True):
    """Disconnect and refuse applications (offline_mode), because this member's rows may be old.

    This is the first step of fencing. The later ones would kill a mysqld whose commits wait for the majority.
    `is_cut_off`: the member has not left the group, but has lost touch with it."""

    is_cut_off: bool = False


class HoldWrites(GroupAction, frozen=True):
    """Make a primary read-only, because its group has too few members."""


class UnlockAccounts(GroupAction, frozen=True):
    """Unlock these members' replication accounts. If one is locked or missing, end the backups that prevent that."""

    members: tuple[str, ...]


class EndTransactions(GroupAction, frozen=True):
    """End what MySQL's change of primary waits for: long transactions and statements, or else all clients' sessions.

    `spares_known`: transactions still have time. Only if there is none, and MySQL waits all the same, sessions end."""

    spares_known: bool = False


class EndSessions(GroupAction, frozen=True):
    """End all clients' sessions, whatever they do, because one of them may be holding MySQL up. A kill comes next."""


OPENING = (  # the actions that allow writes, replication or acknowledgements
    StartReceiver,
    PointTo,
    FetchLog,
    DiscardRelayLog,
    CaughtUp,
    SkipFsyncs,
    SetAcknowledging,
    BecomeSource,
    EnableWrites,
    DisableOfflineMode,
    Rebuild,
    FoundGroup,
    JoinGroup,
    ForceGroup,
    CommitEmpty,
    RepairAccounts,
    FollowSource,
    RecordCopy,
)

GOALS: dict[type[Action], str] = {  # completes "cannot ..." in the status and the log
    KeepSettings: "restore MySQL settings",
    CheckAccounts: "check the replication accounts",
    StopReceiver: "stop the replication I/O thread",
    StartReceiver: "start the replication I/O thread",
    StartApplier: "start the replication SQL thread",
    WaitApplied: "check that the relay log is applied",
    FreeApplier: "kill the sessions that block replication",
    FreeAccounts: "kill the sessions that block account changes",
    FreeWriters: "kill the sessions that block super_read_only",
    FreeGTIDs: "kill the idle sessions that have set gtid_next",
    EndQueries: "kill the queries that block super_read_only",
    ForgetSource: "remove the replication channel",
    AskPrimary: "read the primary's GTID set",
    PointTo: "connect replication to the primary",
    FetchLog: "connect replication to the witness's log",
    DiscardRelayLog: "discard the relay log",
    SyncRelayLog: "change how the relay log is synced",
    SkipFsyncs: "apply its backlog without fsyncs",
    ResumeFsyncs: "sync what it has applied without fsyncs",
    MarkForgotten: "record that it may lack acknowledged writes",
    CaughtUp: "record that it has caught up",
    ClearDelay: "remove SOURCE_DELAY",
    SetAcknowledging: "configure semi-sync for a replica",
    BecomeSource: "configure semi-sync for a primary",
    RaiseAcks: "wait for more acknowledgements",
    DisconnectReaders: "disconnect an outside replica",
    SourceOff: "turn off semi-sync as a source",
    LockAccounts: "lock or unlock replication accounts",
    KeepAccounts: "update the replication accounts",
    RepairAccounts: "repair raftctl's accounts",
    EnableWrites: "make mysqld writable",
    FlushPendingAcks: "commit an empty transaction",
    CommitEmpty: "commit empty transactions for harmless errant ones",
    DisableOfflineMode: "turn off offline_mode",
    StopWriting: "make mysqld read-only",
    Fence: "fence mysqld",
    Rebuild: "copy the data with CLONE",
    FollowSource: "start the channel of a source",
    EndChannels: "end the channel of a source",
    ForgetChannels: "remove the channel of a source",
    RecordCopy: "record the GTIDs of a source's copy",
    FoundGroup: "bootstrap the MySQL group",
    JoinGroup: "join the MySQL group",
    LeaveGroup: "leave the MySQL group",
    BecomePrimary: "become the primary of the MySQL group",
    ChangeGroupMode: "switch between single-primary and multi-primary mode",
    ChangeGroupSettings: "change Group Replication settings",
    UseGroupAccount: "set the Group Replication password",
    ForceGroup: "continue as the only member of the MySQL group",
    RefuseClients: "turn on offline_mode",
    HoldWrites: "make mysqld read-only",
    UnlockAccounts: "unlock replication accounts",
    EndTransactions: "kill the sessions that block the switchover",
    EndSessions: "end the clients' sessions",
}
