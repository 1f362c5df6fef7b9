"""Decide whether mysqld may start now (rule R9 in ARCHITECTURE.md).

Crash recovery commits everything in the binary log, even transactions that the current primary lacks.
Only a CLONE could then remove them. So before the start, a member removes such transactions from its binary log.

Exception: a replica in the sync set starts at once. It is never ahead of the primary, and a failover may need to
know its GTIDs."""

from __future__ import annotations

from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.pre_start import Compare, Start, Wait

# After a crash the primary's mysqld stays down this long, so that the leader can begin a failover. If it started
# earlier, it would commit transactions that the next primary lacks.
GRACE_SECONDS = 1.0
# During a failover the old primary's mysqld stays down this long. After that, the failover may need its report.
CHANGE_SECONDS = 5.0


def decide_start(state: ClusterState, me: str, *, waited: float) -> Start | Wait | Compare:
    """Decide whether mysqld of `me` may start.

    `state` must be current: a majority confirmed it after mysqld ended. `waited`: seconds since that confirmation."""
    if state.phase is Phase.UNINITIALIZED:
        return Start("not bootstrapped")
    if state.primary == me:
        return _as_primary(state, me, waited)
    if not state.primary and state.previous_primary == me:
        if waited < CHANGE_SECONDS:
            return Wait(f"the new primary is not chosen yet (epoch {state.epoch})")
        return Start("raftctl may need this member's GTIDs to choose a new primary")
    if me in state.sync_set:
        return Start("has nothing that the primary lacks")
    if not state.primary:
        return Wait(f"the new primary is not chosen yet (epoch {state.epoch})")
    return Compare(state.primary)


def _as_primary(state: ClusterState, me: str, waited: float) -> Start | Wait:
    replaceable = any(member != me for member in state.sync_set)
    if state.is_failover_automatic and replaceable and waited < GRACE_SECONDS:
        return Wait("this member was the primary, and a failover may still replace it")
    return Start("is the primary")
