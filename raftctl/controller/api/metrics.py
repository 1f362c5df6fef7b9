"""`GET /metrics` in Prometheus' text format: this member's own values, and the cluster's status as it sees it."""

from __future__ import annotations

import asyncio
import dataclasses
import datetime as dt
import logging
import math
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from typing import Final

from prometheus_client import CONTENT_TYPE_LATEST, CollectorRegistry, Metric, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, SummaryMetricFamily
from prometheus_client.registry import Collector

from raftctl.cluster.state import HistoryEntry
from raftctl.controller.credentials import DAY_SECONDS
from raftctl.controller.node import Node
from raftctl.controller.process import clock
from raftctl.controller.watchers.health.gauges import GaugeWatch
from raftctl.reports.facts import CertificateFacts, FaultTolerance, MySQLState, VipReport
from raftctl.reports.group_view import GroupView
from raftctl.reports.observation import MySQLObservation, SemiSync
from raftctl.reports.vitals import Gauge, Part
from raftctl.status.history import Failover, failovers_in
from raftctl.status.model import ClusterStatus, Health

logger = logging.getLogger(__name__)

CONTENT_TYPE = CONTENT_TYPE_LATEST
REUSE_SECONDS: Final = 1.0
_HEALTH: Final = {Health.OK: 0, Health.DEGRADED: 1, Health.CRITICAL: 2}
_PARTS: Final = {
    Part.DISK: ("raftctl_disk_sync_seconds", "Time of an fsync on this mysqld's disk"),
    Part.LOSS: ("raftctl_link_loss_ratio", "Share of the TCP segments to `peer` that this host sends again"),
    Part.ROUND_TRIP: ("raftctl_link_round_trip_seconds", "TCP's round trip from this host to `peer`"),
}


@dataclasses.dataclass(frozen=True)
class Failovers:
    """The failovers since the controller's start. `timed` of them have a duration, and took `seconds` together.

    `last` may be from before the start."""

    count: int = 0
    timed: int = 0
    seconds: float = 0.0
    last: Failover | None = None


class FailoverCounter:
    """Counts the failovers from `since_ms` on.

    The history drops its oldest entries. If the count fell with it, Prometheus would see a reset and new failovers."""

    def __init__(self, since_ms: int) -> None:
        self._since_ms = since_ms
        self._ended = Failovers()
        self._epoch = 0  # in which the last counted failover ended

    def update(self, history: Sequence[HistoryEntry]) -> Failovers:
        for failover in failovers_in(history):
            if failover.ended_epoch is None:
                return self._with(failover)
            if failover.ended_epoch > self._epoch:
                self._ended, self._epoch = self._with(failover), failover.ended_epoch
        return self._ended

    def _with(self, failover: Failover) -> Failovers:
        before = self._ended
        if failover.at_ms < self._since_ms:
            return dataclasses.replace(before, last=failover)
        timed = before.timed + (failover.seconds is not None)
        return Failovers(before.count + 1, timed, before.seconds + (failover.seconds or 0.0), failover)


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
    tolerance: FaultTolerance | None = None  # on the leader
    vip: VipReport | None = None
    mysqld_state: str | None = None  # None on a witness
    source: SemiSync | None = None  # of a mysqld that answers
    expiries: Mapping[str, float] = dataclasses.field(default_factory=dict)  # of certificates, in Unix seconds
    failovers: Failovers = dataclasses.field(default_factory=Failovers)
    status: ClusterStatus | None = None
    gauges: tuple[Gauge, ...] = ()


class Exporter:
    """Answers scrapes, and does nothing between them.

    Anybody may scrape, and a status asks every controller. So scrapes share one status for a moment."""

    def __init__(self, node: Node, status: Callable[[], Awaitable[ClusterStatus]], started: float) -> None:
        self._node = node
        self._build_status = status
        self._building = asyncio.Lock()
        self._status: ClusterStatus | None = None
        self._status_until = -math.inf
        self._started = started
        self._counter: FailoverCounter | None = None
        self._failovers = Failovers()

    def _count_failovers(self) -> Failovers:
        """The history has the cluster's time, which this controller does not know at its start."""
        wall = self._node.log.wall
        counter = self._counter or FailoverCounter(since_ms=int(1000 * (wall.now() - (clock.now() - self._started))))
        if wall.is_settled():
            self._counter = counter
        return counter.update(self._node.state.history)

    async def scrape(self) -> bytes:
        async with self._building:
            if time.monotonic() >= self._status_until:
                await self._refresh()
        return render(read(self._node, self._status, self._failovers))

    async def _refresh(self) -> None:
        try:
            self._status = await self._build_status()
        except Exception:  # the other metrics must still be served
            logger.exception("cannot work out the cluster's status for /metrics")
            self._status = None
        self._failovers = self._count_failovers()
        self._status_until = time.monotonic() + REUSE_SECONDS


def read(node: Node, of_cluster: ClusterStatus | None, failovers: Failovers) -> Sample:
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
        replicas=len([m for m in state.sync_set if m not in (state.primary, *state.passive)]),
        writable=writable,
        semi_sync=seen is not None and (seen.semi_sync.source_enabled or seen.semi_sync.replica_enabled),
        lag_seconds=0.0 if writable else mysql.lag_seconds if seen and mysql else None,
        group=seen.group if seen else None,
        tolerance=node.leader.fault_tolerance(),
        vip=node.report().vip,
        mysqld_state=mysql.state.value if mysql else None,
        source=seen.semi_sync if seen else None,
        expiries=_expiries(node.certificates.facts, seen, node.log.wall.now()),
        failovers=failovers,
        status=of_cluster,
        gauges=node.reconciler.watcher(GaugeWatch).gauges if node.reconciler else (),
    )


def _expiries(own: CertificateFacts | None, seen: MySQLObservation | None, now: float) -> dict[str, float]:
    days = {"controller": own.days_left, "authority": own.authority_days_left} if own else {}
    found = {name: round(now + left * DAY_SECONDS) for name, left in days.items() if left is not None}
    if seen is not None and seen.certificate_expires is not None:
        found["mysqld"] = seen.certificate_expires
    return dict(found)


def render(sample: Sample) -> bytes:
    registry = CollectorRegistry()
    registry.register(_Families(sample))
    return generate_latest(registry)


class _Families(Collector):
    def __init__(self, sample: Sample) -> None:
        self._sample = sample

    def collect(self) -> Iterator[Metric]:
        for part in (_of_status, _of_tolerance, _of_failovers, _of_backups, _of_controller, _of_mysqld, _of_group):
            yield from part(self._sample)
        yield from _of_witness_log(self._sample)
        yield from _of_sources(self._sample)
        yield from _of_gauges(self._sample.gauges)


def _gauge(name: str, text: str, value: float, **labels: str) -> Metric:
    family = GaugeMetricFamily(name, text, labels=tuple(labels))
    family.add_metric(tuple(labels.values()), value)
    return family


def _of_status(sample: Sample) -> Iterator[Metric]:
    if (status := sample.status) is None:
        return
    quorum = status.quorum
    yield _gauge(
        "raftctl_status_rank",
        "How well this controller knows the cluster: 2 leader, 1 follower, 0 without a quorum. Trust the highest",
        (1 + (sample.role == "leader")) if quorum.ok else 0,
    )
    yield _gauge("raftctl_health", "As in `status`: 0 ok, 1 degraded, 2 critical", _HEALTH[status.health])
    issues = GaugeMetricFamily(
        "raftctl_issue",
        "1 for each open issue of `status`; `member` is empty if it concerns the whole cluster",
        labels=("code", "member", "severity"),
    )
    for code, member in dict.fromkeys((issue.code, issue.member or "") for issue in status.issues):
        issues.add_metric((code.value, member, "critical" if code.critical else "warning"), 1)
    yield issues
    yield _gauge("raftctl_quorum", "1 if a leader has contact with a majority of the voters", quorum.ok)
    yield _gauge("raftctl_voters", "Controllers that vote", quorum.voters)
    yield _gauge("raftctl_required_voters", "Voters that a quorum needs", quorum.required)
    yield _gauge("raftctl_reachable_voters", "Voters that are reachable", quorum.reachable)
    yield _gauge("raftctl_paused", "1 during `raftctl pause`", bool(status.paused))
    drained = GaugeMetricFamily("raftctl_drained", "1 while the member is drained", labels=("member",))
    for row in status.members:
        drained.add_metric((row.name,), row.drained_until is not None)
    yield drained
    text = "Always 1; `verdict` is well, busy, slow or lost. Absent if that member's controller does not answer"
    verdicts = GaugeMetricFamily("raftctl_member_verdict", text, labels=("member", "verdict"))
    for row in status.members:
        if row.verdict:
            verdicts.add_metric((row.name, row.verdict), 1)
    yield verdicts
    yield _gauge("raftctl_failover_automatic", "The setting `failover.automatic`", bool(status.failover_automatic))
    acks = status.durability.required_acks or 0
    yield _gauge("raftctl_required_acknowledgements", "Replicas that must have each acknowledged write", acks)
    if status.zones:
        text = "1 if writes would go on without this zone, and no acknowledged one would be lost; only with zones"
        zones = GaugeMetricFamily("raftctl_zone_can_be_lost", text, labels=("zone",))
        for zone in status.zones:
            zones.add_metric((zone.name,), zone.can_be_lost)
        yield zones


def _of_tolerance(sample: Sample) -> Iterator[Metric]:
    if (tolerance := sample.tolerance) is None:
        return
    tolerated, weak = tolerance.failures_tolerated, len(tolerance.single_points)
    at_risk = math.nan if tolerance.transactions_at_risk is None else tolerance.transactions_at_risk
    yield _gauge("raftctl_failures_tolerated", "Members that may fail, as in `status`; leader only", tolerated)
    yield _gauge(
        "raftctl_single_points_of_failure", "Members whose loss would stop writes, but should not; leader only", weak
    )
    yield _gauge("raftctl_transactions_at_risk", "As in `status`, NaN if unknown; leader only", at_risk)
    seconds = tolerance.forecast.seconds if tolerance.forecast else None
    text = "How long writes would stop if the primary's host were lost now, NaN if unknown; leader only"
    yield _gauge("raftctl_failover_forecast_seconds", text, math.nan if seconds is None else seconds)


def _of_failovers(sample: Sample) -> Iterator[Metric]:
    failovers = sample.failovers
    yield CounterMetricFamily(
        "raftctl_failovers_total", "Failovers of the cluster since this controller's start", failovers.count
    )
    yield SummaryMetricFamily(
        "raftctl_failover_duration_seconds",
        "Time from the decision to fail over until a primary accepted writes",
        count_value=failovers.timed,
        sum_value=failovers.seconds,
    )
    if last := failovers.last:
        text = "When the last failover in `history` began; `member` was the primary"
        yield _gauge("raftctl_last_failover_timestamp_seconds", text, last.at_ms / 1000, member=last.member)
        if last.seconds is not None:
            text = "How long the last failover took; absent while it runs, and if a MySQL group did it alone"
            yield _gauge("raftctl_last_failover_duration_seconds", text, last.seconds)


def _of_backups(sample: Sample) -> Iterator[Metric]:
    if sample.status is None or (backup := sample.status.backup) is None:
        return
    lag = math.nan if backup.archive_lag_seconds is None else backup.archive_lag_seconds
    text = "Age of the oldest commit that is not archived, NaN if unknown; only with backups"
    yield _gauge("raftctl_archive_lag_seconds", text, lag)
    for name, text, at in (
        ("last_backup", "When the last base backup was finished; absent without one", backup.last_backup),
        ("last_verified", "When a trial restore of the backups last worked; absent before that", backup.last_verified),
        ("restorable_from", "How far back a restore reaches; absent while there is a gap", backup.restorable_from),
    ):
        if at:
            yield _gauge(f"raftctl_{name}_timestamp_seconds", text, dt.datetime.fromisoformat(at).timestamp())
    if backup.verify_seconds is not None:
        yield _gauge(
            "raftctl_verify_seconds", "How long the last trial restore that worked took", backup.verify_seconds
        )


def _of_witness_log(sample: Sample) -> Iterator[Metric]:
    if sample.status is None or (log := sample.status.witness_log) is None:
        return
    for name, text, value in (
        ("stands_in", "1 while the witness keeps a log in place of a replica; only if a witness may", log.stands_in),
        ("log_bytes", "Size of the witness's log, NaN if unknown", log.size_bytes),
        ("log_room_bytes", "What the witness's log may still take, NaN if unknown", log.room_bytes),
    ):
        yield _gauge(f"raftctl_witness_{name}", text, math.nan if value is None else value, member=log.witness)


def _of_sources(sample: Sample) -> Iterator[Metric]:
    if sample.status is None or not sample.status.sources:
        return
    text = "How far the primary is behind an outside source, NaN if unknown"
    lag = GaugeMetricFamily("raftctl_source_lag_seconds", text, labels=("source",))
    text = "Always 1; `state` is copying, starting, following or failing"
    states = GaugeMetricFamily("raftctl_source_state", text, labels=("source", "state"))
    for row in sample.status.sources:
        lag.add_metric((row.name,), math.nan if row.lag_seconds is None else row.lag_seconds)
        states.add_metric((row.name, row.state.value), 1)
    yield from (lag, states)


def _of_controller(sample: Sample) -> Iterator[Metric]:
    yield _gauge("raftctl_current_term", "Raft term", sample.term)
    yield _gauge("raftctl_state", "Always 1; the label shows this controller's Raft role", 1, state=sample.role)
    yield _gauge("raftctl_leader", "1 for the Raft leader", 1, member=sample.leader or "none")
    text = "Elections that this controller began since its start"
    yield CounterMetricFamily("raftctl_elections_total", text, sample.elections)
    yield _gauge("raftctl_election_count", "The same as `raftctl_elections_total`, as a gauge", sample.elections)
    yield _gauge("raftctl_log_index", "Last index of the Raft log", sample.log_index)
    yield _gauge("raftctl_active_nodes", "Connected controllers, this one included", sample.controllers)
    yield _gauge("raftctl_primary", "1 for the MySQL primary", 1, member=sample.primary or "none")
    yield _gauge("raftctl_replicas", "Replicas that are allowed to acknowledge writes", sample.replicas)
    yield _gauge("raftctl_epoch", "Epoch: grows with every change of primary", sample.epoch)
    expiries = GaugeMetricFamily(
        "raftctl_certificate_expiry_timestamp_seconds",
        "When a certificate on this host expires; `certificate` is controller, authority or mysqld",
        labels=("certificate",),
    )
    for name, expires in sample.expiries.items():
        expiries.add_metric((name,), expires)
    yield expiries
    if vip := sample.vip:
        text = "1 if this host holds the VIP; only with a VIP"
        yield _gauge("raftctl_vip_held", text, vip.is_held, address=vip.address)
        text = "1 if nothing keeps the VIP from working here; only with a VIP"
        yield _gauge("raftctl_vip_ready", text, not vip.problem)


def _of_mysqld(sample: Sample) -> Iterator[Metric]:
    lag = math.nan if sample.lag_seconds is None else sample.lag_seconds
    yield _gauge("raftctl_writable", "1 if this mysqld is the writable primary", sample.writable)
    yield _gauge("raftctl_semi_sync_enabled", "1 if semi-sync is on in this mysqld", sample.semi_sync)
    yield _gauge(
        "raftctl_replication_lag_seconds",
        "Age of the oldest acknowledged write that is not applied here; 0 on the primary, NaN if unknown",
        lag,
    )
    if state := sample.mysqld_state:
        yield _gauge(
            "raftctl_mysqld_state", "Always 1; the label shows this mysqld's state in `status`", 1, state=state
        )
    if source := sample.source:
        text = "Commits in this mysqld that wait for a semi-sync acknowledgement"
        yield _gauge("raftctl_waiting_commits", text, source.wait_sessions)
        yield SummaryMetricFamily(
            "raftctl_acknowledgement_latency_seconds",
            "Time that commits in this mysqld have waited for a semi-sync acknowledgement",
            count_value=source.waits,
            sum_value=source.waited_microseconds / 1e6,
        )


def _of_gauges(gauges: Sequence[Gauge]) -> Iterator[Metric]:
    for part, (name, text) in _PARTS.items():
        labels = ("when",) if part is Part.DISK else ("when", "peer")
        family = GaugeMetricFamily(name, f"{text}; `when` is now or usual", labels=labels)
        for gauge in gauges:
            for when, value in (("now", gauge.figure), ("usual", gauge.usual)):
                if gauge.part is part and value is not None:
                    family.add_metric((when, gauge.peer)[: len(labels)], value)
        if family.samples:
            yield family


def _of_group(sample: Sample) -> Iterator[Metric]:
    if (group := sample.group) is None:
        return
    yield _gauge(
        "raftctl_group_state", "Always 1; the label shows this mysqld's state in its group", 1, state=group.state
    )
    yield _gauge("raftctl_group_members", "Members of the group", len(group.members))
    yield _gauge(
        "raftctl_group_reachable_members", "Members that this mysqld reaches, itself included", group.reachable
    )
    yield _gauge(
        "raftctl_group_certifier_queue", "Transactions that wait for the conflict check", group.certifier_queue
    )
    yield _gauge("raftctl_group_applier_queue", "Transactions that wait until they are applied", group.applier_queue)
    yield _gauge("raftctl_group_conflicts", "Transactions refused since this mysqld joined the group", group.conflicts)
