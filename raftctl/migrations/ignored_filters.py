"""raftctl 1.0.0 let a replica acknowledge and be promoted whatever its filters. Today such a replica is unfit."""

from __future__ import annotations

from collections.abc import Mapping

from raftctl.bootstrap.checks.finding import Finding, failure, warning
from raftctl.bootstrap.checks.host_facts import HostFacts
from raftctl.bootstrap.checks.preflight import server_of
from raftctl.cluster.state import ClusterState
from raftctl.inventory.model import ClusterInventory
from raftctl.mysql.requirements.replication import own_filters
from raftctl.mysql.requirements.row import Others, Server


def check_filters(cluster: ClusterInventory, facts: Mapping[str, HostFacts], state: ClusterState) -> list[Finding]:
    """Name the replicas that become unfit by an upgrade from a release that ignored filters.

    Fail if writes would then wait."""
    if state.engine.traits.vets_members:
        return []
    servers = [
        server_of(cluster.host(name), mysql, state.engine, is_set_up=True)
        for name in state.data_members
        if name in facts and (mysql := facts[name].mysql)
    ]
    replicas = [server for server in servers if server.name != state.primary]
    unfit = [f"{one.name} ({', '.join(found)})" for one in replicas if (found := _filters(one, Others(servers)))]
    if not unfit:
        return []
    stops = state.settings.durability_policy == "strict" and len(replicas) - len(unfit) < state.required_acks
    what = f"after the upgrade, these replicas neither acknowledge nor are promoted: {', '.join(unfit)}"
    fix = "remove these settings first, and rebuild each replica that lacks rows: see docs/operate/replication.md"
    if stops:
        return [failure(cluster.name, "upgrade", f"{what}. So all writes would stop", fix)]
    return [warning(cluster.name, "upgrade", what, fix)]


def _filters(server: Server, others: Others) -> list[str]:
    """`replica_skip_errors` counts even if all members have it: bootstrap removes it from one after the other."""
    skipped = server.value("replica_skip_errors")
    return sorted(own_filters(server, others)) + (
        [f"replica_skip_errors = {skipped}"] if skipped not in ("", "OFF") else []
    )
