"""The losses of acknowledged writes that people have accepted (rule R16).

After a loss, MySQL gives the lost transactions' GTIDs to new ones. A member that was away and the backups' archive
need to know what the cluster went on with, however much later they learn of it."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from raftctl.advice import Command
from raftctl.cluster import commands as c
from raftctl.cluster.commands import Rejection
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import (
    ClusterState,
    Loss,
    Phase,
)

FLAG: Final = Command("failover --accept-data-loss")
LOSSES_MAX: Final = 100
KEPT_BYTES_MAX: Final = 256 << 10  # of all but the last loss. Beyond that, the older ones count as having kept nothing


def _accept(state: ClusterState, command: c.AcceptLoss) -> ClusterState | Rejection:
    is_awaited = state.phase is Phase.FAILOVER and command.epoch == state.epoch
    return state if is_awaited else Rejection.STALE


def remember(state: ClusterState, command: c.AnyCommand) -> ClusterState:
    match command:
        case c.BeginFailover(accepts_loss=True) | c.AcceptLoss() if not state.accepts_loss:
            losses = (*state.losses, Loss(state.epoch))
        case c.Promote() if state.accepts_loss:
            losses = (*state.losses[:-1], Loss(state.epoch, command.target_gtids))
        case c.ForceMembers():
            losses = (*state.losses, Loss(state.epoch, command.target_gtids, is_forced=True))
        case _:
            return state
    return replace(state, losses=_bounded(losses))


def _bounded(losses: tuple[Loss, ...]) -> tuple[Loss, ...]:
    kept, size = [losses[-1]], 0
    for loss in reversed(losses[-LOSSES_MAX:-1]):
        size += len(str(loss.kept or ""))
        kept.append(replace(loss, kept=GTIDSet()) if loss.kept and size > KEPT_BYTES_MAX else loss)
    return tuple(reversed(kept))


def last_lossy_failover(state: ClusterState) -> int:
    """Return the epoch of the last failover that was allowed to lose writes, 0 if there was none."""
    return max((loss.epoch for loss in state.losses if not loss.is_forced), default=0)


def survivors(state: ClusterState) -> dict[int, GTIDSet]:
    """Return the transactions that the cluster went on with after each loss, by epoch."""
    return {loss.epoch: loss.kept or GTIDSet() for loss in state.losses}


def kept_after(state: ClusterState, incarnation: int, epoch: int) -> GTIDSet | None:
    """Return what the cluster went on with at this incarnation's first lossy failover after `epoch`, if any."""
    later = (loss.kept for loss in state.losses if loss.epoch > epoch and not loss.is_forced)
    return next((kept for kept in later if kept is not None), None) if incarnation == state.incarnation else None


def assert_invariants(state: ClusterState) -> None:
    epochs = [loss.epoch for loss in state.losses]
    assert epochs == sorted(epochs), "the last loss is the latest"
    assert max(epochs, default=0) <= state.epoch, "nobody accepts the loss of a future failover"


HANDLERS: dict[type, c.Handler] = {c.AcceptLoss: _accept}
