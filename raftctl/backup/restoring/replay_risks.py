"""Find reasons why a replay may give other rows than the cluster had, although its GTIDs are right. No I/O."""

from __future__ import annotations

from collections.abc import Iterator

from raftctl.backup.storage.catalog import Catalog, Route, timestamp
from raftctl.backup.storage.stored import Base, Unrepeatable


def replay_risks(catalog: Catalog, route: Route, time: float) -> Iterator[str]:
    """`time`: that of the state to which `route` leads."""
    yield from (doubt.why for doubt in catalog.doubts(route.history, route.base) if doubt.since <= time)
    met = catalog.unrepeatable_between(route.history, route.base.cloned, route.gtids)
    yield from map(described, {one.hazard: one for one in reversed(met)}.values())


def replay_stop(catalog: Catalog, route: Route) -> Unrepeatable | None:
    """Return the first hazard at which the replay is certain to stop."""
    replayed = route.gtids - route.base.gtids
    met = catalog.unrepeatable_between(route.history, route.base.gtids, route.gtids)
    return next(
        (one for one in met if one.hazard.stops_replay and (one.first <= replayed or one.last <= replayed)), None
    )


def described(one: Unrepeatable) -> str:
    return f"the transaction {one.first} of {timestamp(one.since)} is {one.hazard.text}"


def earlier_routes(catalog: Catalog, route: Route) -> Iterator[Route]:
    """Yield the routes to the same state that begin with an earlier base backup, the shortest first."""
    earlier: list[Base] = [backup for backup in catalog.usable_bases(route.history) if backup.at < route.base.at]
    earlier = [backup for backup in earlier if not catalog.is_wrong(backup)]
    yield from filter(
        None, (catalog.route(route.history, route.gtids, base_id=backup.copy) for backup in reversed(earlier))
    )
