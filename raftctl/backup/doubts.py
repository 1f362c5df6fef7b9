"""Find reasons why a replay may give other rows than the cluster had, although its GTIDs are right. No I/O."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from raftctl.backup.catalog import Catalog, Route, timestamp
from raftctl.backup.stored import Base
from raftctl.cluster.backups import Outcome


class Doubt(NamedTuple):
    text: str
    is_certain: bool = False


def doubts(catalog: Catalog, route: Route, time: float) -> Iterator[Doubt]:
    """`time`: that of the state to which `route` leads."""
    base, began = route.base, catalog.histories[route.history].began
    for one in catalog.verifications(route.history):
        is_later = one.outcome is Outcome.DIFFERENT and one.history == route.history and base.at < one.compared_at
        if is_later and (time >= one.compared_at or one.base == base.copy):
            text = f"rows have changed without the binary log before {timestamp(one.compared_at)}: {one.why}"
            yield Doubt(text, is_certain=time >= one.compared_at)
    rebuilds = {one.rebuilt for one in catalog.bases(route.history)}
    rebuilds |= {one.rebuilt for one in catalog.segments(route.history)}
    if later := [at for at in rebuilds if max(base.rebuilt, began) < at <= time]:
        yield Doubt(
            f"a member was rebuilt at {timestamp(max(later))}. If that was to spread rows that were written without "
            "the binary log, the base backup lacks them"
        )


def earlier_routes(catalog: Catalog, route: Route) -> Iterator[Route]:
    """Yield the routes to the same state that begin with an earlier base backup, the shortest first."""
    earlier: list[Base] = [one for one in catalog.usable_bases(route.history) if one.at < route.base.at]
    yield from filter(None, (catalog.route(route.history, route.gtids, base_id=one.copy) for one in reversed(earlier)))
