"""What the controller's log says about a decision, an action on mysqld, and an event of Raft."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Mapping
from typing import Final

import msgspec

from raftctl.cluster import commands as c
from raftctl.cluster.gtid import GTIDSet
from raftctl.consensus.types import EventKind, RaftEvent
from raftctl.planner.local import actions as do
from raftctl.raftnode.events import NodeEvent, NodeEventKind

# Each text may name the fields of its object. These are the commands that the leader proposes by itself.
DECISIONS: Final[dict[type[c.Command], str]] = {
    c.BeginFailover: "begin a failover ({cause})",
    c.BeginSwitchover: "begin a switchover to {target}",
    c.StopWrites: "stop the writes on the old primary",
    c.Promote: "promote {target} (proof: {proof}; sync set: {sync_set}; required acks: {required_acks})",
    c.AbortSwitchover: "cancel the switchover",
    c.CompletePromotion: "complete the change of primary",
    c.FollowGroup: "accept {primary} as the primary that the group has elected",
    c.Lockout: "lock the replication account of {member}",
    c.ShrinkSyncSet: "remove {members} from the sync set (required acks: {required_acks})",
    c.Admit: "let {member} replicate again",
    c.GrowSyncSet: "add {member} to the sync set (passive: {passive})",
    c.ChangeAcks: "change the acks: commits wait for {source_acks}, and a failover relies on {required_acks}",
    c.BeginStandIn: "let the witness {member} stand in for a replica",
    c.StopStandIn: "stop sending the binary log to the witness {member}",
    c.EndStandIn: "let the witness {member} delete its log",
    c.ChangeSettings: "change the settings",
    c.AdvanceTimers: "take the next step in the change of Raft's timers",
    c.CompleteJoin: "finish adding {member}",
    c.CancelRemoval: "cancel the removal of {member}",
    c.RemoveMember: "finish removing {member}",
    c.CompleteRetirement: "give {member} the role async",
    c.BeginRebuild: "rebuild {member}",
    c.CompleteRebuild: "end the rebuild of {member}",
    c.EndStop: "end the planned stop of {member}",
    c.ResumeFailover: "end the pause of automatic failover",
    c.Undrain: "end the drain of {member}",
}
ACTIONS: Final[dict[type[do.Action], str]] = do.GOALS | {
    do.KeepSettings: "restore MySQL settings: {found}",
    do.AskPrimary: "read the GTID set of the primary {primary}",
    do.PointTo: "connect replication to {primary} (keeps the relay log: {keeps_relay_log}; flusher: {flusher})",
    do.FetchLog: "connect replication to the log of the witness {witness}",
    do.SyncRelayLog: "change how the relay log is synced (each event: {each_event}; by the flusher: {flushed})",
    do.ClearDelay: "remove a SOURCE_DELAY of {seconds} s",
    do.SetAcknowledging: "configure semi-sync for a replica (acknowledges: {on})",
    do.BecomeSource: "configure semi-sync for a primary (acks: {acks})",
    do.RaiseAcks: "let commits wait for more acknowledgements (acks: {acks})",
    do.LockAccounts: "lock or unlock replication accounts (locked: {members})",
    do.EnableWrites: "make mysqld writable (acks: {acks})",
    do.CommitEmpty: "commit empty transactions for the harmless errant ones {gtids}",
    do.Rebuild: "copy the data of {donor} with CLONE",
    do.FollowSource: "start the channel {channel} of a source",
    do.ForgetChannels: "remove the channels of sources: {channels}",
    do.ChangeGroupMode: "switch the group's mode (single primary: {single_primary})",
    do.ChangeGroupSettings: "change Group Replication settings: {settings}",
    do.UnlockAccounts: "unlock the replication accounts of {members}",
}
RAFT_EVENTS: Final[dict[str, str]] = {
    EventKind.PRE_VOTE_STARTED: "asks whether it could win term {term}: {reason}",
    EventKind.PRE_VOTE_REFUSED: "would not vote for {candidate} in term {term}: {reason}",
    EventKind.ELECTION_STARTED: "stands for election in term {term}; asked by the leader: {transfer}",
    EventKind.VOTE_GRANTED: "votes for {candidate} in term {term}",
    EventKind.VOTE_REFUSED: "does not vote for {candidate} in term {term}: {reason}",
    EventKind.BECAME_LEADER: "leads in term {term}, from log index {last_index} on",
    EventKind.STEPPED_DOWN: "no longer leads in term {term}: {reason}",
    EventKind.FOLLOWING: "follows {leader} in term {term}",
    EventKind.LOG_TRUNCATED: "drops its log from index {first} on, where that of {leader} differs",
    EventKind.SNAPSHOT_SENT: "sends {to} a snapshot up to index {index}",
    EventKind.SNAPSHOT_RECEIVED: "has received a snapshot up to index {index} from {leader}",
    EventKind.MEMBERSHIP_CHANGED: "from index {index} on, the voters are {voters}; learners: {learners}",
    EventKind.MESSAGE_IGNORED: "ignores the message {type} from {sender}: {reason}",
    NodeEventKind.TORN_TAIL_CUT: "has cut {bytes} bytes that were never synced from {path}, at offset {offset}",
    NodeEventKind.LOG_COMPACTED: "has replaced its log up to index {index} with a snapshot of {bytes} bytes",
    NodeEventKind.SNAPSHOT_TOO_LARGE: "cannot compact its log: a snapshot of {bytes} bytes is too large",
    NodeEventKind.PEER_CONNECTED: "is connected to {peer}",
    NodeEventKind.PEER_DISCONNECTED: "has lost its connection to {peer}: {reason}",
    NodeEventKind.CONNECTION_REFUSED: "refuses a connection with {host}: {reason}: {detail}",
    NodeEventKind.REFUSED_BY_PEER: "is refused by {host}: {reason}: {detail}",
    NodeEventKind.ACCEPT_FAILED: "cannot accept a connection: {detail}",
}
_GTID_CHARACTERS: Final = 200  # a set can have a megabyte


def of_decision(command: c.Command) -> str:
    tag = str(command.__struct_config__.tag)
    return _with_reason(DECISIONS.get(type(command), tag.replace("-", " ")), command)


def of_action(action: do.Action) -> str:
    return _with_reason(ACTIONS[type(action)], action)


def of_raft_event(event: RaftEvent | NodeEvent) -> str:
    """It ends with the event's name, for those who search the log."""
    return f"{_filled(RAFT_EVENTS[event.kind], event.detail)} ({event.kind})"


def without_durations(text: str) -> str:
    """Return what stays the same in a text that says how long something has lasted. The log has it only once."""
    return re.sub(r"\b[\d.]+ s\b", "", text)


def _with_reason(text: str, about: msgspec.Struct) -> str:
    why = getattr(about, "why", "")
    return _filled(text, msgspec.structs.asdict(about)) + (f": {why}" if why else "")


def _filled(text: str, fields: Mapping[str, object]) -> str:
    """A missing field must not end the loop that logs."""
    named = {name: _words(value) for name, value in fields.items() if f"{{{name}}}" in text}
    return text.format_map(defaultdict(lambda: "unknown", named))


def _words(value: object) -> str:
    match value:
        case bool():
            return "yes" if value else "no"
        case GTIDSet():
            text = str(value)
            return text if len(text) <= _GTID_CHARACTERS else f"{text[:_GTID_CHARACTERS]}..."
        case tuple() | list() | frozenset() | set():
            return ", ".join("=".join(one) if isinstance(one, tuple) else str(one) for one in value) or "none"
        case _:
            return str(value)
