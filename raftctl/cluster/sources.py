"""The outside servers that the cluster follows: the log's rules, and what a controller finds out about them."""

from __future__ import annotations

import re
from typing import Final

import msgspec
from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.commands import Rejection
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState, OutsideSource, Phase, Settings

SOURCES_MAX: Final = 8
NAME_RULE: Final = "1 to 40 letters, digits, '-' and '_'"
_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,39}")  # it becomes part of the relay logs' names
_UID: Final = re.compile(r"[0-9a-f]{8}")


class SourceFacts(msgspec.Struct, frozen=True):
    """An outside server, as one member sees it.

    `error`: why it cannot log in or read the binary log. `own_variables`: the same variables of the member's mysqld.
    `own_events`: the scheduled events that replication has disabled on the member, as (schema, name, definer).
    `upstreams`: the servers that the source replicates from, with their server ids, if its account may see that.
    `databases`, `own_databases`: whether each followed one exists; None if the account may not know.
    `logs_only`, `logs_not`: the source's binlog_do_db and binlog_ignore_db."""

    error: str = ""
    variables: dict[str, str] = {}
    executed: GTIDSet = GTIDSet()
    purged: GTIDSet = GTIDSet()
    own_variables: dict[str, str] = {}
    own_events: tuple[tuple[str, ...], ...] = ()
    upstreams: dict[str, str] = {}
    databases: dict[str, bool | None] = {}
    own_databases: dict[str, bool | None] = {}
    logs_only: tuple[str, ...] = ()
    logs_not: tuple[str, ...] = ()


def is_name(text: str) -> bool:
    return _NAME.fullmatch(text) is not None


def has_one_writer(state: ClusterState, settings: Settings) -> bool:
    """Among several primaries, a conflict could make the group refuse a transaction that the source has committed."""
    return settings.group_single_primary_mode or not state.engine.traits.elects_primary


def in_brief(state: ClusterState) -> dict[str, OutsideSource]:
    """Return the sources without their certificates. A cloud's bundle would be most of each status."""
    return {name: replace(one, login=replace(one.login, authorities="")) for name, one in state.sources.items()}


def _set(state: ClusterState, command: c.SetSource) -> ClusterState | Rejection:
    new, old = command.source, state.sources.get(command.source.name)
    if (old.uid if old else "") != command.replaces:
        return Rejection.STALE
    sources = state.sources | {new.name: new}
    if not (is_name(new.name) and _UID.fullmatch(new.uid)) or len(sources) > SOURCES_MAX:
        return Rejection.INVALID_SOURCE
    if not has_one_writer(state, state.settings) or (command.copied and not state.engine.traits.uses_channel):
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
