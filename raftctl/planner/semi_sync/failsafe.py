"""Decide on which terms a primary may stay writable without a lease (rule R14)."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from raftctl.cluster.failsafe import Quorum, Terms
from raftctl.cluster.state import ClusterState, Engine


def terms_for(state: ClusterState, me: str, server_uuids: Mapping[str, str]) -> Terms | None:
    """Return the terms for the member `me`, None if it must be fenced when its lease ends.

    The terms may be used long after `state`. Each quorum excludes one way to another primary:
    - k replicas of the sync set: a failover needs all but k - 1 of them to stop (rule R3).
    - A majority of the data members: `durability` may have become `async`, whose failover stops such a majority.
    - A majority of all members: `force-members` counts on a lost minority being fenced (rule R10)."""
    if state.engine is not Engine.SEMI_SYNC or state.primary != me or not state.required_acks:
        return None

    def replicas(names: Iterable[str]) -> tuple[str, ...]:
        return tuple(server_uuids[name] for name in sorted(names) if name != me and name in server_uuids)

    return Terms(
        seconds=state.settings.lease_ttl,
        sync_set=Quorum(replicas(set(state.sync_set) - set(state.locked)), state.required_acks),
        data_members=Quorum(replicas(state.data_members), len(state.data_members) // 2),
        members=Quorum(replicas(state.members), len(state.members) // 2),
    )
