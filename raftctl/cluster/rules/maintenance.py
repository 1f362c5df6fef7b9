"""Maintenance in the cluster state: a pause of automatic failover, and drained members.

Both may have an end. That is a point in the cluster's time, because it must outlast leaders and reboots. No safety
rule depends on either."""

from __future__ import annotations

import datetime as dt
from typing import Final

import msgspec

from raftctl.cluster import commands as c
from raftctl.cluster.commands import Rejection
from raftctl.cluster.state import ClusterState, Drain, MemberRole, Pause

replace = msgspec.structs.replace

SECONDS_MAX: Final = 366 * 86_400
NO_END: Final = "9999-12-31T23:59:59Z"


def utc(at_ms: int) -> str:
    return dt.datetime.fromtimestamp(at_ms // 1000, dt.UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def expired(state: ClusterState, now_ms: int) -> c.ResumeFailover | c.Undrain | None:
    """Return the command that ends a pause or a drain whose time is up."""
    if state.paused is not None and 0 < state.paused.until_ms <= now_ms:
        return c.ResumeFailover(due_ms=state.paused.until_ms)
    due = (c.Undrain(member=name, due_ms=d.until_ms) for name, d in state.drains.items() if 0 < d.until_ms <= now_ms)
    return next(due, None)


def until_ms(command: c.PauseFailover | c.DrainMember) -> int:
    return command.at_ms + max(1, round(1000 * command.seconds)) if command.seconds else 0


def _pause(state: ClusterState, command: c.PauseFailover) -> ClusterState | Rejection:
    if not 0 <= command.seconds <= SECONDS_MAX:
        return Rejection.INVALID_SETTINGS
    if state.paused is not None and not (command.seconds or state.paused.until_ms):
        return Rejection.NOTHING_TO_DO
    reason = command.reason or (state.paused.reason if state.paused else "")
    return replace(state, paused=Pause(reason, command.by, command.at_ms, until_ms(command)))


def _resume(state: ClusterState, command: c.ResumeFailover) -> ClusterState | Rejection:
    if state.paused is None:
        return Rejection.NOTHING_TO_DO
    return replace(state, paused=None) if command.due_ms in (0, state.paused.until_ms) else Rejection.STALE


def _drain(state: ClusterState, command: c.DrainMember) -> ClusterState | Rejection:
    name = command.member
    if name not in state.members:
        return Rejection.UNKNOWN_MEMBER
    if state.members[name].role is MemberRole.WITNESS:
        return Rejection.INVALID_ROLE
    if not 0 <= command.seconds <= SECONDS_MAX:
        return Rejection.INVALID_SETTINGS
    reason = command.reason or (state.drains[name].reason if name in state.drains else "")
    return replace(state, drains=state.drains | {name: Drain(reason, command.by, until_ms(command))})


def _undrain(state: ClusterState, command: c.Undrain) -> ClusterState | Rejection:
    if command.member not in state.drains:
        return Rejection.NOTHING_TO_DO
    if command.due_ms not in (0, state.drains[command.member].until_ms):
        return Rejection.STALE
    return replace(state, drains={name: one for name, one in state.drains.items() if name != command.member})


HANDLERS: dict[type, c.Handler] = {
    c.PauseFailover: _pause,
    c.ResumeFailover: _resume,
    c.DrainMember: _drain,
    c.Undrain: _undrain,
}
