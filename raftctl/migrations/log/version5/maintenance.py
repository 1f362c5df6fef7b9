"""The rules for a pause and for drains."""

from __future__ import annotations

import datetime as dt
from typing import Final

from msgspec.structs import replace

from raftctl.cluster.commands import Rejection
from raftctl.cluster.state import Drain, MemberRole, Pause
from raftctl.migrations.log.version5 import commands as c
from raftctl.migrations.log.version5.state import ClusterState

SECONDS_MAX: Final = 366 * 86400


def utc(at_ms: int) -> str:
    return dt.datetime.fromtimestamp(at_ms // 1000, dt.UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def until_ms(command: c.PauseFailover | c.DrainMember) -> int:
    return command.at_ms + max(1, round(1000 * command.seconds)) if command.seconds else 0


def _pause(state: ClusterState, command: c.PauseFailover) -> ClusterState | Rejection:
    if not 0 <= command.seconds <= SECONDS_MAX:
        return Rejection.INVALID_SETTINGS
    if state.paused is not None and (not (command.seconds or state.paused.until_ms)):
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
