"""`GET /metrics` in Prometheus' text format."""

from __future__ import annotations

import dataclasses
import math

from prometheus_client import CONTENT_TYPE_LATEST, CollectorRegistry, Gauge, generate_latest

from raftctl.cluster.facts import MySQLState, Outlook, VipReport
from raftctl.cluster.group_view import GroupView
from raftctl.controller.node import Node

CONTENT_TYPE = CONTENT_TYPE_LATEST


@dataclasses.dataclass(frozen=True, kw_only=True)
class Sample:
    """The values for one metrics request. `lag_seconds` is None if the lag is unknown."""

    term: int
    role: str
    leader: str
    elections: int
    log_index: int
    controllers: int
    epoch: int
    primary: str
    replicas: int
    writable: bool = False
    semi_sync: bool = False
    lag_seconds: float | None = None
    group: GroupView | None = None
    outlook: Outlook | None = None  # on the leader
    vip: VipReport | None = None


def read(node: Node) -> Sample:
    status, state = node.raft.status(), node.state
    seen, mysql = node.reconciler.observation if node.reconciler else None, node.report().mysql
    writable = mysql is not None and mysql.state is MySQLState.PRIMARY
    return Sample(
        term=status.term,
        role=status.role.value,
        leader=status.leader or "",
        elections=node.elections,
        log_index=status.last_index,
        controllers=len(status.connected) + 1,
        epoch=state.epoch,
        primary=state.primary or "",
        replicas=len([m for m in state.sync_set if m != state.primary]),
        writable=writable,
        semi_sync=seen is not None and (seen.semi_sync.source_enabled or seen.semi_sync.replica_enabled),
        lag_seconds=0.0 if writable else seen.apply_lag_seconds if seen else None,
        group=seen.group if seen else None,
        outlook=node.leader.outlook(),
        vip=node.report().vip,
    )


def render(sample: Sample) -> bytes:
    registry = CollectorRegistry()

    def gauge(name: str, text: str, value: float, **labels: str) -> None:
        metric = Gauge(name, text, tuple(labels), registry=registry)
        (metric.labels(**labels) if labels else metric).set(value)

    gauge("raftctl_current_term", "Raft term", sample.term)
    gauge("raftctl_state", "Always 1; the label shows this controller's Raft role", 1, state=sample.role)
    gauge("raftctl_leader", "1 for the Raft leader", 1, member=sample.leader or "none")
    # A gauge, although it only grows: prometheus_client adds _total to the name of a counter.
    gauge("raftctl_election_count", "Elections that this controller began since its start", sample.elections)
    gauge("raftctl_log_index", "Last index of the Raft log", sample.log_index)
    gauge("raftctl_active_nodes", "Connected controllers, this one included", sample.controllers)
    gauge("raftctl_primary", "1 for the MySQL primary", 1, member=sample.primary or "none")
    gauge("raftctl_replicas", "Replicas that are allowed to acknowledge writes", sample.replicas)
    gauge("raftctl_semi_sync_enabled", "1 if semi-sync is on in this mysqld", sample.semi_sync)
    lag = math.nan if sample.lag_seconds is None else sample.lag_seconds
    gauge("raftctl_replication_lag_seconds", "Lag of the applier; 0 on the primary, NaN if unknown", lag)
    gauge("raftctl_epoch", "Epoch: grows with every change of primary", sample.epoch)
    gauge("raftctl_writable", "1 if this mysqld is the writable primary", sample.writable)
    if vip := sample.vip:
        gauge("raftctl_vip_held", "1 if this host holds the VIP; only with a VIP", vip.is_held, address=vip.address)
        gauge("raftctl_vip_ready", "1 if nothing keeps the VIP from working here; only with a VIP", not vip.problem)
    if outlook := sample.outlook:
        at_risk = math.nan if outlook.transactions_at_risk is None else outlook.transactions_at_risk
        weak = len(outlook.single_points)
        gauge(
            "raftctl_failures_tolerated",
            "Members that may fail, as in `status`; leader only",
            outlook.failures_tolerated,
        )
        gauge(
            "raftctl_single_points_of_failure",
            "Members whose loss would stop writes, but should not; leader only",
            weak,
        )
        gauge("raftctl_transactions_at_risk", "As in `status`, NaN if unknown; leader only", at_risk)
    if group := sample.group:
        gauge("raftctl_group_state", "Always 1; the label shows this mysqld's state in its group", 1, state=group.state)
        gauge("raftctl_group_members", "Members of the group", len(group.members))
        gauge("raftctl_group_reachable_members", "Members that this mysqld reaches, itself included", group.reachable)
        gauge("raftctl_group_certifier_queue", "Transactions that wait for the conflict check", group.certifier_queue)
        gauge("raftctl_group_applier_queue", "Transactions that wait until they are applied", group.applier_queue)
        gauge("raftctl_group_conflicts", "Transactions refused since this mysqld joined the group", group.conflicts)
    return generate_latest(registry)
