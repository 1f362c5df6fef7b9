"""The one edge between the bytes of a Raft log and today's cluster state.

Each entry is applied by the rules of the cluster version that it names. No file is converted: an old log simply goes on
with an entry that raises the version, and the next snapshot is in today's format."""

from __future__ import annotations

from collections.abc import Iterable
from functools import reduce

from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.apply import Outcome, apply
from raftctl.cluster.codec import unpack
from raftctl.cluster.commands import Rejection
from raftctl.cluster.history import with_short_texts
from raftctl.cluster.state import (
    CLUSTER_VERSION,
    DEFAULT_ENGINE,
    ChosenSettings,
    ClusterState,
    Engine,
    HistoryEntry,
    Phase,
)
from raftctl.cluster.versions import unwrap, wrap
from raftctl.migrations.log import previous_release, seeding
from raftctl.migrations.log.phrases import marked
from raftctl.migrations.log.quotes import without_quotes
from raftctl.migrations.log.version5 import apply as old_rules
from raftctl.migrations.log.version5 import commands as old
from raftctl.migrations.log.version5.state import FIRST_CLUSTER_VERSION
from raftctl.migrations.log.version5.state import ClusterState as OldState


def initial_state(engine: Engine = DEFAULT_ENGINE) -> ClusterState:
    """Return the state before the first entry, which may be of any cluster version."""
    return ClusterState(engine=engine, cluster_version=FIRST_CLUSTER_VERSION)


def has_risen(state: ClusterState) -> bool:
    return state.cluster_version >= CLUSTER_VERSION


def with_facts(state: ClusterState, history: Iterable[HistoryEntry]) -> ClusterState:
    """Complete a state that a controller has reported before the rise. One of 1.5.0 leaves out the new fields."""
    return seeding.with_seeds(replace(state, history=tuple(map(marked, history))), seeding.Seeded())


def chosen_before_rise(state: ClusterState, history: Iterable[HistoryEntry]) -> ChosenSettings:
    """Return what `state.chosen` will be after the rise. The controller that has reported `state` may not know it."""
    return reduce(seeding.chosen_after, history, state.chosen)


def apply_entry(state: ClusterState, data: bytes, index: int) -> tuple[ClusterState, Outcome]:
    """Decode and apply a log entry. Raises LaterFormatError, msgspec.DecodeError."""
    envelope = unwrap(data)
    if envelope.cluster_version < CLUSTER_VERSION:
        content = envelope.content or data  # version 2 has no envelope
        return _apply_old(state, without_quotes(unpack(content, old.AnyCommand), bytes(content)), index)
    command: c.AnyCommand = unpack(envelope.content, c.AnyCommand)
    if has_risen(state) or state.phase is Phase.UNINITIALIZED:
        return apply(state, command, index)
    if isinstance(command, c.RaiseVersion):
        return apply(seeding.with_seeds(state, unpack(envelope.content, seeding.Seeded)), command, index)
    return state, Outcome(Rejection.NEEDS_UPGRADE)


def _apply_old(state: ClusterState, command: old.AnyCommand, index: int) -> tuple[ClusterState, Outcome]:
    if has_risen(state):  # the leader wrote it while the rise was being committed
        return state, Outcome(Rejection.STALE)
    result = old_rules.apply(seeding.as_old(state), command, index)
    if isinstance(result, Rejection):
        return state, Outcome(result)
    return seeding.after_command(result, before=state), Outcome()


def read_snapshot(data: bytes) -> ClusterState:
    """Raises LaterFormatError, msgspec.DecodeError."""
    envelope = unwrap(data)
    content = envelope.content or data
    if envelope.cluster_version == CLUSTER_VERSION:
        return unpack(content, ClusterState)
    stored: OldState = without_quotes(unpack(content, OldState), bytes(content))
    return seeding.with_seeds(seeding.as_today(stored), unpack(content, seeding.Seeded))


def write_snapshot(state: ClusterState) -> bytes:
    return wrap(state) if has_risen(state) else previous_release.snapshot(state)


def steps_of(state: ClusterState, command: c.AnyCommand) -> tuple[c.AnyCommand, ...]:
    """Return the commands to propose for `command`, each once the one before it is applied."""
    return (command,) if has_risen(state) else previous_release.steps_of(state, command)


def write_entry(state: ClusterState, command: c.AnyCommand) -> bytes | Rejection:
    """Encode one of `steps_of` a command for the log of `state`. This is the one gate of the cluster version.

    Even a rejected entry stays in the log, and ends each program that cannot read it. So what the cluster's version
    cannot hold must not be written at all."""
    if isinstance(command, c.PauseFailover | c.DrainMember):
        command = with_short_texts(command)  # an earlier version's rules would keep 1,000 reasons whole
    if has_risen(state):
        return wrap(command)
    is_founding = isinstance(command, c.InitCluster)
    if state.phase is Phase.UNINITIALIZED:
        return wrap(command) if is_founding else Rejection.NOT_INITIALIZED
    if is_founding:
        return Rejection.ALREADY_INITIALIZED
    if isinstance(command, c.RaiseVersion):
        return wrap(seeding.seeded(command, state))
    return previous_release.entry(state, command)


def needs_upgrade(state: ClusterState, command: c.AnyCommand) -> bool:
    """Whether the gate would refuse `command`, for a plan."""
    return any(write_entry(state, step) is Rejection.NEEDS_UPGRADE for step in steps_of(state, command))
