"""The results of comparisons in the cluster state (rule R27).

A finding ends only with an equal comparison, a rebuild, or the setting `checksum.ignore`. It is relative to the
primary, so the promotion of a member that differs turns it around."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.commands import Rejection
from raftctl.cluster.comparisons import (
    ALL_TABLES,
    CERTAIN,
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
    WrongData,
    is_ignored,
)
from raftctl.cluster.state import ClusterState

_NAME_BYTES_MAX: Final = 400  # twice 64 characters of three bytes, with backticks
_GAP_LENGTH_MAX: Final = 250
_UUID_LENGTH: Final = 36
_WRONG_TABLES_MAX: Final = 10
_RECURS_MS: Final = 10 * 86_400_000  # longer than from one weekly round to the next
_LASTING: Final = (Drift.SERVED, Drift.RECURS)  # no later comparison makes these certain


def _compare_soon(state: ClusterState, command: c.CompareSoon) -> ClusterState | Rejection:
    tables = [name for name in command.tables if _counts(state, name)]
    if not tables:
        return Rejection.NOTHING_TO_DO
    known, occasion = state.comparisons, command.occasion
    if occasion is Occasion.MOVED:
        known = replace(known, differing={name: _spread(one, tables) for name, one in known.differing.items()})
        occasion = Occasion.OUTDATED
    return replace(state, comparisons=_with_due(known, tables, occasion, command.member))


def _spread(differing: Differing, tables: Sequence[str]) -> Differing:
    """A new table may be one that has differed, under another name. It has that one's drift until it is compared."""
    drifts = sorted((differing.tables[name] for name in tables if name in differing.tables), key=CERTAIN.__contains__)
    found = differing.tables
    for name in (name for name in tables if drifts and name not in (*differing.tables, ALL_TABLES)):
        found = _with(found, name, drifts[0])
    return replace(differing, tables=found)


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
            known = _with_result(known, result, replicas, command.at_ms)
    if command.round is not None:
        others = (name for name, member in state.members.items() if member.mysql and name != state.primary)
        missed = tuple(name for name in others if name in command.round.missed or name not in replicas)
        known = _with_round(known, replace(command.round, missed=missed))
    return replace(state, comparisons=known)


def _with_result(known: Comparisons, result: TableResult, replicas: Mapping[str, str], at_ms: int) -> Comparisons:
    for name in sorted(replicas.keys() & result.equal & known.differing.keys()):
        known = replace(known, differing=known.differing | {name: _without(known.differing[name], {result.table})})
    is_outvoted = bool(replicas.keys() & result.equal)
    for name in sorted(replicas.keys() & result.differing.keys()):
        known = _with_finding(known, result, name, replicas[name], at_ms, is_outvoted=is_outvoted)
    due = known.due.get(result.table)
    if due is None or due.serial != result.serial or result.is_partial:
        return known
    left = tuple(name for name in due.askers if name not in (*replicas, known.against))
    return replace(known, due=known.due | {result.table: replace(due, askers=left)})


def _with_finding(
    known: Comparisons, result: TableResult, name: str, uuid: str, at_ms: int, *, is_outvoted: bool
) -> Comparisons:
    table, earlier = result.table, known.differing.get(name, Differing(uuid, {}))
    if earlier.is_rebuilt and earlier.server_uuid == uuid:
        return known  # these data are gone
    tables, wrong = earlier.tables if earlier.holds_for(uuid) else {}, known.wrong.get(name)
    was_repaired = wrong and wrong.server_uuid != uuid and table in wrong.tables and at_ms < wrong.at_ms + _RECURS_MS
    if table not in tables and (table in earlier.tables or was_repaired):
        drift = Drift.RECURS
    elif (before := tables.get(table, tables.get(ALL_TABLES))) in (None, Drift.PENDING):
        drift = _new_drift(known, result, name, is_outvoted=is_outvoted)
    else:
        drift = _later_drift(before, result.differing[name], is_outvoted=is_outvoted)
    known = replace(known, differing=known.differing | {name: Differing(uuid, _with(tables, table, drift))})
    if drift is Drift.DEFINED:
        return known
    # Whoever is the odd one, a backup must have the primary's rows. An earlier primary's were right until it went.
    since_ms = known.turned_ms if drift is Drift.SERVED else known.proven_ms.get(name, 0)
    if wrong is None or wrong.server_uuid != uuid or wrong.until_ms:
        wrong = WrongData(uuid, (), since_ms, at_ms, is_rewritten=True)
    wrong = replace(wrong, since_ms=min(wrong.since_ms, since_ms))
    named = tuple(dict.fromkeys((*wrong.tables, table)))[:_WRONG_TABLES_MAX]
    wrong = replace(wrong, tables=named, is_rewritten=wrong.is_rewritten and drift is Drift.REWRITTEN)
    return replace(known, wrong=known.wrong | {name: wrong})


def _new_drift(known: Comparisons, result: TableResult, name: str, *, is_outvoted: bool) -> Drift:
    unlike, due = result.differing[name], known.due.get(result.table)
    occasion = due.occasion if due and {name, known.against} & set(due.askers) else None
    if unlike is Unlike.DEFINITION:
        return Drift.DEFINED
    # A rewrite neither adds nor removes rows. And on a member that was never found equal, the difference may be old.
    if occasion is Occasion.REWRITTEN and unlike is Unlike.VALUES and name in known.proven_ms:
        return Drift.REWRITTEN
    if is_outvoted:
        return Drift.OUTVOTED
    if occasion is Occasion.VERIFICATION:
        return Drift.UNLOGGED
    return Drift.PENDING if result.is_partial else Drift.UNSURE


def _later_drift(before: Drift, unlike: Unlike, *, is_outvoted: bool) -> Drift:
    """A replica that agrees only now may be a copy of the primary, so that makes nothing certain."""
    if before in _LASTING:
        return before
    if unlike is Unlike.DEFINITION:
        return Drift.DEFINED
    if before in (Drift.UNSURE, Drift.DEFINED):
        return Drift.OUTNUMBERED if is_outvoted else Drift.UNSURE
    return Drift.OUTVOTED if before is Drift.UNLOGGED and is_outvoted else before


def _with(tables: Mapping[str, Drift], table: str, drift: Drift) -> dict[str, Drift]:
    """Of the tables whose names do not fit, one that is not certain speaks for all."""
    if table in tables or len(tables) < NAMES_MAX:
        return {**tables, table: drift}
    rest = tables.get(ALL_TABLES, drift)
    return {**tables, ALL_TABLES: drift if rest in CERTAIN else rest}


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


def at_founding(command: c.InitCluster) -> Comparisons:
    """Members that begin without a transaction have no old drift."""
    empty = () if command.required_gtids else (member.name for member in command.members if member.mysql)
    return Comparisons(proven_ms=dict.fromkeys(empty, command.at_ms))


def remember(state: ClusterState, command: c.AnyCommand) -> ClusterState:
    known = state.comparisons
    if not (known.differing or known.due or known.proven_ms or known.wrong):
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
    wrong = {
        name: _ended(one, name in differing, command.at_ms) for name, one in known.wrong.items() if name in members
    }
    return replace(state, comparisons=replace(known, differing=differing, due=due, proven_ms=proven, wrong=wrong))


def _ended(wrong: WrongData, still_differs: bool, at_ms: int) -> WrongData:
    return wrong if still_differs or wrong.until_ms else replace(wrong, until_ms=at_ms)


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
    wrong = {name: one for name, one in known.wrong.items() if name != state.primary}  # its rows are the cluster's now
    began_ms = state.last_change.began_ms
    turned = replace(known, against=state.primary, differing=differing, wrong=wrong, turned_ms=began_ms)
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
