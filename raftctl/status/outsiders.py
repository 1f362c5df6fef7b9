"""What `status` says about readers of a binary log that are not members."""

from __future__ import annotations

from collections.abc import Mapping

from raftctl.cluster.observation import MySQLObservation
from raftctl.cluster.readers import outsiders
from raftctl.cluster.state import ClusterState, Engine
from raftctl.status.model import Issue, IssueCode, Outsider


def find_outsiders(observations: Mapping[str, MySQLObservation | None]) -> tuple[Outsider, ...]:
    """`observations` has every member with a mysqld; None if that does not answer."""
    uuids = {name: seen.server_uuid if seen else None for name, seen in observations.items()}
    return tuple(
        Outsider(name, reader.address, reader.user, reader.server_id, reader.acknowledges)
        for name, seen in sorted(observations.items())
        for reader in outsiders(seen.readers if seen else (), uuids)
    )


def outsider_issues(state: ClusterState | None, found: tuple[Outsider, ...]) -> tuple[Issue, ...]:
    """Only an outsider that acknowledges is a problem. On a replica too: that may become the primary."""
    if state is None or state.engine is Engine.GROUP or state.is_async:
        return ()
    cost = "commits on this member wait for one more acknowledgement, and a failover may take longer"
    return tuple(
        Issue(IssueCode.OUTSIDER_ACKNOWLEDGES, one.member, f"{one} is not a member, but uses semi-sync: {cost}")
        for one in found
        if one.acknowledges
    )
