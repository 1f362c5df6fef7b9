"""States that commands are applied to, and commands that several tests of `apply` share."""

from __future__ import annotations

from typing import Any

import msgspec

from raftctl.cluster import commands as c
from raftctl.cluster.apply import apply
from raftctl.cluster.commands import Rejection
from raftctl.cluster.history import HISTORY_LIMIT
from raftctl.cluster.state import ClusterState, Phase
from tests.support.builders.planner_builders import a_change, a_promote, a_state, applied, gtids
from tests.support.builders.settings import some_settings

STEADY = a_state()
AVAILABLE = a_state(settings=some_settings(durability_policy="available"))
FAILOVER = a_change(Phase.FAILOVER)
SWITCHOVER = a_change(Phase.SWITCHOVER, target="db2")
PROMOTING = applied(FAILOVER, a_promote(FAILOVER))


def a_shrink() -> c.ShrinkSyncSet:
    return c.ShrinkSyncSet(based_on=10, members=("db3",), required_acks=1)


def a_forced_membership(**changes: Any) -> c.ForceMembers:
    forced = c.ForceMembers(
        incarnation=2, survivors=("db2",), learners=("db1", "db3"), target="db2", target_gtids=gtids("A:1-40")
    )
    return msgspec.structs.replace(forced, **changes)


def rejection(state: ClusterState, command: c.AnyCommand) -> Rejection | None:
    after, outcome = apply(state, command, 1)
    assert outcome.applied or after is state
    return outcome.rejection


def flooded(state: ClusterState) -> ClusterState:
    """Return the state after a warning has repeated so often that the history has nothing else."""
    warning = c.Record(kind="hook", member="db1", epoch=state.epoch)
    after = applied(state, *[warning] * (HISTORY_LIMIT + 1))
    assert {entry.kind for entry in after.history} == {warning.kind}
    return after


def in_turn(state: ClusterState, *commands: c.AnyCommand) -> ClusterState:
    """Apply the commands, each as if it were made for the state that it meets."""
    for command in commands:
        is_decision = isinstance(command, c.Decision)
        state = applied(state, msgspec.structs.replace(command, based_on=state.version) if is_decision else command)
    return state
