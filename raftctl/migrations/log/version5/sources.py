"""The rules for outside sources."""

from __future__ import annotations

import re
from typing import Final

from msgspec.structs import replace

from raftctl.cluster.commands import Rejection
from raftctl.cluster.state import Engine, Phase
from raftctl.migrations.log.version5 import commands as c
from raftctl.migrations.log.version5.state import ClusterState, Settings

SOURCES_MAX: Final = 8
_NAME: Final = re.compile("[A-Za-z0-9][A-Za-z0-9_-]{0,39}")
_UID: Final = re.compile("[0-9a-f]{8}")


def is_name(text: str) -> bool:
    return _NAME.fullmatch(text) is not None


def has_one_writer(state: ClusterState, settings: Settings) -> bool:
    return settings.group_single_primary_mode or state.engine is Engine.SEMI_SYNC


def _set(state: ClusterState, command: c.SetSource) -> ClusterState | Rejection:
    new, old = (command.source, state.sources.get(command.source.name))
    if (old.uid if old else "") != command.replaces:
        return Rejection.STALE
    sources = state.sources | {new.name: new}
    if not (is_name(new.name) and _UID.fullmatch(new.uid)) or len(sources) > SOURCES_MAX:
        return Rejection.INVALID_SOURCE
    if not has_one_writer(state, state.settings) or (command.copied and (state.engine is Engine.GROUP)):
        return Rejection.WRONG_ENGINE
    if state.phase is not Phase.STEADY:
        return Rejection.WRONG_PHASE
    followed = state.followed | ({} if new.loaded is None else {new.server_uuid: new.databases})
    return replace(state, sources=sources, followed=followed, copied_gtids=state.copied_gtids | command.copied)


def _remove(state: ClusterState, command: c.RemoveSource) -> ClusterState | Rejection:
    if command.name not in state.sources:
        return Rejection.NOTHING_TO_DO
    if command.epoch not in (None, state.epoch):
        return Rejection.STALE
    return replace(state, sources={name: one for name, one in state.sources.items() if name != command.name})


HANDLERS: dict[type, c.Handler] = {c.SetSource: _set, c.RemoveSource: _remove}
