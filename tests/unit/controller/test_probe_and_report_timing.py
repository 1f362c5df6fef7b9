"""During a change of primary, a controller skips needless probes and reports. It must not skip one that is awaited."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import time
from unittest import mock

import pytest
from msgspec.structs import replace

from raftctl.cluster.state import Phase
from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.coordination.history import History
from raftctl.controller.mysqld.context import MysqldContext
from raftctl.controller.mysqld.executor import APPLY_SLICE_SECONDS, FIRST_SLICE_SECONDS
from raftctl.controller.mysqld.reconciler import MysqldReconciler
from raftctl.mysql.connection.client import Endpoint
from raftctl.mysql.replication import replica
from raftctl.planner.local import actions as do
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.planner.local.pacing import CHANGING_SECONDS
from raftctl.planner.primary.lease import Lease
from raftctl.secret import Secret
from tests.support.builders.leader_views import STEADY, SWITCHOVER
from tests.support.builders.planner_builders import a_change, a_replica, a_report, gtids

FAILOVER = a_change(Phase.FAILOVER)
LAST_WRITES = replace(a_report("db1", state=SWITCHOVER, fenced=True), holds=gtids("A:1-101"))


class Controller:
    """The reconciler of `me` without a mysqld: a test tells it what its probes find."""

    def __init__(self, directory, me, state):
        self.log, self.reported = ClusterLog(), asyncio.Event()
        self.log.state = state
        unused = mock.Mock()
        context = MysqldContext(
            me=me,
            endpoint=Endpoint(user="raftctl", password=Secret("p"), unix_socket=str(directory / "no-mysqld")),
            services=unused,
            directory=directory,
            log=self.log,
            history=History(me, self.log),
            members=dict,
            password=lambda _member, _uid: Secret("p"),
            held_by=unused,
            events_of=unused,
            ask_leader=unused,
            report_now=self.reported.set,
        )
        self.reconciler = MysqldReconciler(context, lease=Lease(time.monotonic()))

    @property
    def probes_at_once(self):
        return self.reconciler._wake.is_set()

    def begins_probe(self):
        self.reconciler._wake.clear()
        self.reconciler.step.probes()

    def finds(self, seen):
        return self.reconciler._decide(ProbeResult(1, seen), self.log.state, Circumstances(confirmed=True))

    async def reports_within(self, seconds):
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self.reported.wait(), seconds)
        return self.reported.is_set()


async def test_news_are_reported_at_once(tmp_path):
    controller = Controller(tmp_path, "db2", STEADY)
    controller.finds(a_replica())
    assert controller.reported.is_set()


async def test_a_report_waits_for_an_action_that_will_outdate_it_but_not_for_one_that_hangs(tmp_path):
    controller = Controller(tmp_path, "db2", FAILOVER)
    for _ in range(2):
        controller.reported.clear()
        controller.finds(a_replica(super_read_only=False))
        controller.reported.clear()
        plan = controller.finds(a_replica())
        assert any(isinstance(action, do.StopReceiver) for action in plan.actions)
        assert not controller.reported.is_set()
        assert await controller.reports_within(10)


async def test_the_report_after_the_action_replaces_the_one_that_waited(tmp_path):
    controller = Controller(tmp_path, "db2", FAILOVER)
    controller.finds(a_replica())
    with mock.patch.object(controller.reconciler._executor, "carry_out", return_value=None):
        await controller.reconciler._do(do.StopWriting(), FAILOVER)
    assert controller.reported.is_set()
    controller.reported.clear()
    assert not await controller.reports_within(5 * CHANGING_SECONDS)


@pytest.mark.parametrize(("found", "probes_again"), [("A:1-100", True), ("A:1-101", False)])
@pytest.mark.parametrize("is_during_probe", [True, False])
async def test_a_target_probes_again_only_if_it_has_missed_the_last_writes(
    tmp_path, found, probes_again, is_during_probe
):
    controller = Controller(tmp_path, "db2", SWITCHOVER)
    controller.begins_probe()
    if is_during_probe:
        controller.reconciler.heard(LAST_WRITES)
    controller.finds(a_replica(executed=found))
    if not is_during_probe:
        controller.reconciler.heard(LAST_WRITES)
    assert controller.probes_at_once is probes_again

    controller.begins_probe()
    controller.finds(a_replica(executed=found))
    assert not controller.probes_at_once, "one report causes one probe at most"


@pytest.mark.parametrize(
    ("state", "stopped_epoch", "probes"),
    [
        (STEADY, None, True),
        (STEADY, STEADY.epoch, True),
        (SWITCHOVER, SWITCHOVER.epoch - 1, True),
        (SWITCHOVER, SWITCHOVER.epoch, False),
    ],
    ids=["primary", "primary that has stopped writing", "yet to step down", "stepped down"],
)
async def test_a_new_lease_wakes_all_but_a_primary_that_has_stepped_down(tmp_path, state, stopped_epoch, probes):
    controller = Controller(tmp_path, "db1", state)
    if stopped_epoch is not None:
        controller.reconciler.step.done(do.StopWriting(), stopped_epoch, time.monotonic())
    controller.reconciler.leased()
    assert controller.probes_at_once is probes


@pytest.mark.parametrize(("since_decision", "seconds"), [(0, FIRST_SLICE_SECONDS), (3600, APPLY_SLICE_SECONDS)])
async def test_the_wait_for_the_applier_is_short_just_after_a_decision(tmp_path, since_decision, seconds):
    """The others' reports may allow the new primary to skip fsyncs, and it would learn that only after the wait."""
    controller = Controller(tmp_path, "db2", FAILOVER)
    executor = controller.reconciler._executor
    executor._context = dataclasses.replace(
        executor._context, clock=lambda: controller.log.version_since + since_decision
    )
    with mock.patch.object(replica, "unapplied"), mock.patch.object(replica, "wait_applied") as wait_applied:
        executor._as_replica(mock.Mock(), do.WaitApplied())
    assert wait_applied.call_args.kwargs["timeout"] == seconds


async def test_a_relay_log_that_was_reset_does_not_end_the_wait_for_the_required_transactions(tmp_path):
    executor, required = Controller(tmp_path, "db2", FAILOVER).reconciler._executor, gtids("A:91-100")
    with (
        mock.patch.object(replica, "unapplied", return_value=gtids("")),
        mock.patch.object(replica, "wait_applied", side_effect=lambda _, wanted, **__: not wanted),
    ):
        assert executor._as_replica(mock.Mock(), do.WaitApplied(required)) == required
