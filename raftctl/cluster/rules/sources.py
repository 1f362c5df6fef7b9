"""Apply the commands about the outside servers that the cluster follows."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.codec import pack
from raftctl.cluster.commands import Rejection
from raftctl.cluster.source_findings import SourceFindings
from raftctl.cluster.state import ClusterState, OutsideSource, Phase, Settings, SourceTLS

SOURCES_MAX: Final = 8
SOURCES_BYTES_MAX: Final = 1 << 20  # a cloud's bundle of authorities for all regions has about 200 kB
NAME_RULE: Final = "1 to 40 letters, digits, '-' and '_'"
_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,39}")  # it becomes part of the relay logs' names
_UID: Final = re.compile(r"[0-9a-f]{8}")


def is_name(text: str) -> bool:
    return _NAME.fullmatch(text) is not None


def has_one_writer(state: ClusterState, settings: Settings) -> bool:
    """Among several primaries, a conflict could make the group refuse a transaction that the source has committed."""
    return settings.group_single_primary_mode or not state.engine.traits.elects_primary


def in_brief(state: ClusterState) -> dict[str, OutsideSource]:
    """Return the sources without their certificates. A cloud's bundle would be most of each status."""
    return {name: replace(one, login=replace(one.login, authorities="")) for name, one in state.sources.items()}


def source_with(state: ClusterState, channel: str) -> OutsideSource | None:
    return next((one for one in state.sources.values() if one.channel == channel), None)


def findings_of(state: ClusterState, channel: str) -> SourceFindings:
    source = source_with(state, channel)
    return state.findings.get(source.name, SourceFindings()) if source else SourceFindings()


def _is_too_large(state: ClusterState, new: OutsideSource) -> bool:
    """Whether the logins, authorities and names of databases would exceed SOURCES_BYTES_MAX with the source `new`.

    A change that adds nothing is always allowed, such as a new password or the end of a copy."""
    return _size(state, state.sources | {new.name: new}) > max(SOURCES_BYTES_MAX, _size(state, state.sources))


def _size(state: ClusterState, sources: Mapping[str, OutsideSource]) -> int:
    """An unfinished copy counts as if it were in `followed` already."""
    followed = state.followed | {one.server_uuid: one.databases for one in sources.values()}
    return len(pack((followed, [replace(one, loaded=None) for one in sources.values()])))


def _set(state: ClusterState, command: c.SetSource) -> ClusterState | Rejection:
    new, old = command.source, state.sources.get(command.source.name)
    if (old.uid if old else "") != command.replaces:
        return Rejection.STALE
    sources = state.sources | {new.name: new}
    if not (is_name(new.name) and _UID.fullmatch(new.uid)) or len(sources) > SOURCES_MAX:
        return Rejection.INVALID_SOURCE
    if _is_too_large(state, new):
        return Rejection.SOURCES_TOO_LARGE
    if not has_one_writer(state, state.settings) or (command.copied and not state.engine.traits.uses_channel):
        return Rejection.WRONG_ENGINE
    if state.phase is not Phase.STEADY:
        return Rejection.WRONG_PHASE
    followed = state.followed | ({} if new.loaded is None else {new.server_uuid: new.databases})
    findings, copied = _findings_after(state, new), state.copied_gtids | command.copied
    return replace(state, sources=sources, followed=followed, findings=findings, copied_gtids=copied)


def _findings_after(state: ClusterState, new: OutsideSource) -> dict[str, SourceFindings]:
    """A new copy replaces the rows. A new login does not, but another server has a history of its own."""
    if new.name not in state.findings or new.loaded is None:
        return {name: found for name, found in state.findings.items() if name != new.name}
    if new.server_uuid == state.sources[new.name].server_uuid:
        return state.findings
    return state.findings | {new.name: SourceFindings(compared=state.findings[new.name].compared)}


def _remove(state: ClusterState, command: c.RemoveSource) -> ClusterState | Rejection:
    if command.name not in state.sources:
        return Rejection.NOTHING_TO_DO
    if command.epoch not in (None, state.epoch):
        return Rejection.STALE
    sources = {name: one for name, one in state.sources.items() if name != command.name}
    return replace(state, sources=sources, findings={n: found for n, found in state.findings.items() if n in sources})


def _pin(state: ClusterState, command: c.PinSource) -> ClusterState | Rejection:
    if (source := source_with(state, command.channel)) is None:
        return Rejection.STALE
    if not source.login.needs_pin:  # only an administrator changes whom it trusts
        return Rejection.NOTHING_TO_DO
    if command.tls is SourceTLS.REQUIRED or not command.authorities:
        return Rejection.INVALID_SOURCE
    new = replace(source, login=replace(source.login, tls=command.tls, authorities=command.authorities))
    if _is_too_large(state, new):
        return Rejection.SOURCES_TOO_LARGE
    return replace(state, sources=state.sources | {new.name: new})


def _learn(state: ClusterState, command: c.LearnFindings) -> ClusterState | Rejection:
    if (source := source_with(state, command.channel)) is None:  # it is gone, or has another login by now
        return Rejection.STALE
    known, found = findings_of(state, command.channel), command.found.bounded()
    if known.includes(found):
        return Rejection.NOTHING_TO_DO
    return replace(state, findings=state.findings | {source.name: known.merged(found)})


def assert_invariants(state: ClusterState) -> None:
    assert state.findings.keys() <= state.sources.keys(), "findings end with their source"
    assert all(found == found.bounded() for found in state.findings.values()), "findings fit into a snapshot"


HANDLERS: dict[type, c.Handler] = {
    c.SetSource: _set,
    c.RemoveSource: _remove,
    c.PinSource: _pin,
    c.LearnFindings: _learn,
}
