"""States in which a comparison has found something (rule R27)."""

from __future__ import annotations

from typing import Any

from raftctl.cluster import commands as c
from raftctl.cluster.comparisons import Occasion, Round, TableResult, Unlike
from raftctl.cluster.state import ClusterState
from tests.support.builders.planner_builders import a_promote, applied

TABLE = "shop.orders"
UUIDS = {name: f"uuid of {name}" for name in ("db1", "db2", "db3")}


def compared(state: ClusterState, *tables: TableResult, **more: Any) -> c.RecordComparison:
    uuids = {name: UUIDS[name] for name in state.data_members}
    return c.RecordComparison(epoch=state.epoch, server_uuids=uuids, tables=tables, **more)


def found(state: ClusterState, *, equal: tuple[str, ...] = (), table: str = TABLE, **differing: Unlike) -> ClusterState:
    due = state.comparisons.due.get(table)
    return applied(state, compared(state, TableResult(table, equal, differing, due.serial if due else 0)))


def proven(state: ClusterState) -> ClusterState:
    return applied(state, compared(state, round=Round(began_ms=1, equal=state.data_members)))


def soon(state: ClusterState, occasion: Occasion, by: str = "db1") -> ClusterState:
    return applied(state, c.CompareSoon(member=by, tables=(TABLE,), occasion=occasion))


def failed_over(state: ClusterState, target: str, at_ms: int = 0) -> ClusterState:
    state = applied(state, c.BeginFailover(based_on=state.version, cause=c.Cause.REQUESTED, at_ms=at_ms))
    state = applied(state, a_promote(state, target=target))
    return applied(state, c.CompletePromotion(based_on=state.version))
