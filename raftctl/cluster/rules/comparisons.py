"""The results of comparisons in the cluster state (rule R27).

A finding ends only with an equal comparison, a rebuild, or the setting `checksum.ignore`. It is relative to the
primary, so the promotion of a member that differs turns it around."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.commands import Rejection
from raftctl.cluster.comparisons import (
    ALL_TABLES,
    GAPS_MAX,
    NAMES_MAX,
    Comparisons,
    Differing,
    Drift,
    Due,
    Occasion,
    Round,
    TableResult,
    Unlike,
    is_ignored,
)
from raftctl.cluster.state import ClusterState

_NAME_BYTES_MAX: Final = 400  # twice 64 characters of three bytes, with backticks
_GAP_LENGTH_MAX: Final = 250
_UUID_LENGTH: Final = 36
_LASTING: Final = (Drift.SERVED, Drift.RECURS)  # no later comparison makes these certain


def _compare_soon(state: ClusterState, command: c.CompareSoon) -> ClusterState | Rejection:
    tables = [name for name in command.tables if _counts(state, name)]
    if not tables:
        return Rejection.NOTHING_TO_DO
    return replace(state, comparisons=_with_due(state.comparisons, tables, command.occasion, command.member))


def _counts(state: ClusterState, table: str) -> bool:
    return len(table.encode()) <= _NAME_BYTES_MAX and not is_ignored(state.settings.checksum_ignore, table)


def _with_due(known: Comparisons, tables: Iterable[str], occasion: Occasion, asker: str) -> Comparisons:
    """Beyond NAMES_MAX, all tables are due. A table keeps its first occasion, unless that was only `OUTDATED`."""
    due, serial = dict(known.due), known.serial + 1
    for table in tables:
        name = table if table in due or len(due) < NAMES_MAX else ALL_TABLES
        earlier = due.get(name, Due(0, Occasion.OUTDATED))
        first = occasion if earlier.occasion is Occasion.OUTDATED else earlier.occasion
        due[name] = Due(serial, first, tuple(sorted({*earlier.askers, asker})))
    return replace(known, due=due, serial=serial)


def _record(state: ClusterState, command: c.RecordComparison) -> ClusterState | Rejection:
    if command.epoch != state.epoch or not state.primary:
        return Rejection.STALE
    if command.member not in ("", state.primary):  # "" is the administrator
        return Rejection.NOT_ELIGIBLE
    if not all(name in state.members and state.members[name].mysql for name in command.server_uuids):
        return Rejection.UNKNOWN_MEMBER
    replicas = {name: uuid[:_UUID_LENGTH] for name, uuid in command.server_uuids.items() if name != state.primary}
    known = replace(state.comparisons, against=state.primary)
    for result in command.tables:
        if _counts(state, result.table):
            known = _with_result(known, result, replicas)
    if command.round is not None:
        known = _with_round(known, command.round)
    return replace(state, comparisons=known)


def _with_result(known: Comparisons, result: TableResult, replicas: Mapping[str, str]) -> Comparisons:
    table, differing = result.table, dict(known.differing)
    due = known.due.get(table)
    for name in replicas.keys() & result.equal & differing.keys():
        differing[name] = _without(differing[name], {table})
    for name in sorted(replicas.keys() & result.differing.keys()):
        earlier = differing.get(name, Differing(replicas[name], {}))
        if earlier.is_rebuilt and earlier.server_uuid == replicas[name]:
            continue  # these data are gone
        holds = earlier.holds_for(replicas[name])
        before = earlier.tables.get(table)
        drift = _drift(
            result.differing[name],
            before if holds or before is None else Drift.RECURS,
            due.occasion if due else None,
            is_outvoted=bool(replicas.keys() & result.equal),
        )
        differing[name] = Differing(replicas[name], _with(earlier.tables if holds else {}, table, drift))
    known = replace(known, differing=differing)
    if due is None or due.serial != result.serial or result.is_partial:
        return known
    left = tuple(name for name in due.askers if name not in (*replicas, known.against))
    return replace(known, due=known.due | {table: replace(due, askers=left)})


def _drift(unlike: Unlike, before: Drift | None, occasion: Occasion | None, *, is_outvoted: bool) -> Drift:
    if before in _LASTING:
        return before
    if unlike is Unlike.DEFINITION:
        return Drift.DEFINED
    # A statement that rewrites a table neither adds nor removes rows.
    came_with_rewrite = occasion is Occasion.REWRITTEN and unlike is Unlike.VALUES and before is None
    if came_with_rewrite or before is Drift.REWRITTEN:
        return Drift.REWRITTEN
    if is_outvoted or before is Drift.OUTVOTED:
        return Drift.OUTVOTED
    is_unlogged = before is Drift.UNLOGGED or (occasion is Occasion.VERIFICATION and before is None)
    return Drift.UNLOGGED if is_unlogged else Drift.UNSURE


def _with(tables: Mapping[str, Drift], table: str, drift: Drift) -> dict[str, Drift]:
    """Of the tables whose names do not fit, one that is not certain speaks for all."""
    if table in tables or len(tables) < NAMES_MAX:
        return {**tables, table: drift}
    rest = tables.get(ALL_TABLES, drift)
    return {**tables, ALL_TABLES: drift if rest in (Drift.OUTVOTED, Drift.REWRITTEN) else rest}


def _without(differing: Differing, tables: Iterable[str]) -> Differing:
    gone = set(tables)
    return replace(differing, tables={name: drift for name, drift in differing.tables.items() if name not in gone})


def _with_round(known: Comparisons, done: Round) -> Comparisons:
    gaps = tuple(text[:_GAP_LENGTH_MAX] for text in done.gaps[:GAPS_MAX])
    is_clean = not (done.has_differences or done.gap_count)
    differing = {
        name: _without(one, {ALL_TABLES}) if name in done.equal else one for name, one in known.differing.items()
    }
    return replace(
        known,
        due={name: due for name, due in known.due.items() if (name, due.serial) != (ALL_TABLES, done.serial)},
        differing=differing,
        last_round=replace(done, gaps=gaps, equal=()),
        equal_ms=done.began_ms if is_clean else known.equal_ms,
        proven_ms=known.proven_ms | dict.fromkeys(done.equal, done.began_ms),
    )


def remember(state: ClusterState, command: c.AnyCommand) -> ClusterState:
    known = state.comparisons
    if not (known.differing or known.due or known.proven_ms):
        return state
    if isinstance(command, c.CompleteRebuild) and not command.is_cancelled and command.member in known.differing:
        rebuilt = replace(known.differing[command.member], is_rebuilt=True)
        known = replace(known, differing=known.differing | {command.member: rebuilt})
    if state.primary not in ("", known.against):
        known = _turned_around(state, known)
    if isinstance(command, c.ChangeSettings):
        differing = {
            name: _without(one, (table for table in one.tables if not _counts(state, table)))
            for name, one in known.differing.items()
        }
        known = replace(known, differing=differing)
    members = state.members.keys()
    due = {table: one for table, one in known.due.items() if _counts(state, table) and members & one.askers}
    differing = {name: one for name, one in known.differing.items() if name in state.members and one.tables}
    proven = {name: at_ms for name, at_ms in known.proven_ms.items() if name in state.members}
    return replace(state, comparisons=replace(known, differing=differing, due=due, proven_ms=proven))


def _turned_around(state: ClusterState, known: Comparisons) -> Comparisons:
    """Make the findings relative to a new primary. Where it has differed, the others now do."""
    differing = dict(known.differing)
    own = differing.pop(state.primary, None)
    if own is None or own.is_rebuilt:
        return replace(known, against=state.primary, differing=differing)
    for name in (name for name, member in state.members.items() if member.mysql and name != state.primary):
        theirs = differing[name] if name in differing and not differing[name].is_rebuilt else Differing("", {})
        tables = theirs.tables
        for table, drift in own.tables.items():
            tables = _with(tables, table, _opposite(drift, theirs.tables.get(table)))
        differing[name] = replace(theirs, tables=tables)
    turned = replace(known, against=state.primary, differing=differing)
    return _with_due(turned, own.tables, Occasion.OUTDATED, state.primary)


def _opposite(of_primary: Drift, own: Drift | None) -> Drift:
    """`of_primary`, `own`: how the new primary and a replica have differed from the previous primary."""
    if own is not None:
        return own if own in (*_LASTING, Drift.DEFINED) else Drift.UNSURE
    return Drift.DEFINED if of_primary is Drift.DEFINED else Drift.SERVED


def assert_invariants(state: ClusterState) -> None:
    known = state.comparisons
    assert state.primary not in known.differing, "the primary's rows are the reference"
    assert known.differing.keys() <= state.members.keys(), "a finding ends with its member"
    sizes = (len(known.due), *(len(one.tables) for one in known.differing.values()))
    assert max(sizes) <= NAMES_MAX + 1, "the findings are bounded"


HANDLERS: dict[type, c.Handler] = {c.CompareSoon: _compare_soon, c.RecordComparison: _record}
