"""Turn a table's comparison into what the cluster stores: no key and no value, and always relative to the primary."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable

from raftctl.checksum.report import Gap, Kind, Reason
from raftctl.checksum.table import TableComparison
from raftctl.cluster.comparisons import TableResult, Unlike

_WHY = {
    Reason.CHANGING: "some rows change all the time",
    Reason.TOO_SLOW: "even the smallest read takes too long",
}


def result_of(done: TableComparison) -> TableResult:
    """`equal` holds only for the rows that `done` has read."""
    primary = done.members.primary
    replicas = [name for name in done.members.names if name != primary]
    kinds = defaultdict[str, set[Kind]](set)
    for one in done.differences:
        if one.member == primary:  # all replicas agree against it
            for name in replicas:
                kinds[name].add(_OPPOSITE.get(one.kind, one.kind))
        else:
            kinds[one.member].add(one.kind)
    # A range that one member could not read was compared on none.
    is_whole = all(gap.reason is not Reason.TOO_SLOW and gap.member != primary for gap in done.unsettled)
    in_doubt = {*kinds, *(gap.member for gap in done.unsettled)}
    equal = tuple(name for name in replicas if is_whole and name in done.compared and name not in in_doubt)
    differing = {name: _unlike(found) for name, found in kinds.items()}
    return TableResult(str(done.name), equal, differing)


_OPPOSITE = {
    Kind.ROWS_MISSING: Kind.ROWS_EXTRA,
    Kind.ROWS_EXTRA: Kind.ROWS_MISSING,
    Kind.TABLE_MISSING: Kind.TABLE_EXTRA,
    Kind.TABLE_EXTRA: Kind.TABLE_MISSING,
}


def _unlike(kinds: set[Kind]) -> Unlike:
    if kinds & {Kind.DEFINITION_DIFFERS, Kind.TABLE_EXTRA}:
        return Unlike.DEFINITION
    is_balanced = (Kind.ROWS_MISSING in kinds) == (Kind.ROWS_EXTRA in kinds)
    return Unlike.VALUES if is_balanced and Kind.TABLE_MISSING not in kinds else Unlike.COUNT


def left_in_doubt(gaps: Iterable[Gap], primary: str, members: Iterable[str]) -> set[str]:
    """Return the replicas that a round with these gaps does not prove equal."""
    named = {None if gap.reason is Reason.TOO_SLOW else gap.member for gap in gaps}
    return {name for name in members if name != primary and named & {None, primary, name}}


def gap_text(gap: Gap) -> str:
    """Leave the range out: it has keys."""
    why = "a value is longer than max_allowed_packet" if gap.columns else _WHY.get(gap.reason, gap.text)
    return f"{' on '.join(filter(None, (gap.table, gap.member)))}: {why}".removeprefix(": ")
