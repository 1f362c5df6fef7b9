"""A member that only a CLONE can repair leaves the sync set, even with `strict`."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from raftctl.cluster import commands as c
from raftctl.cluster.apply import Outcome, apply
from raftctl.cluster.commands import Rejection
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.local import actions as do
from raftctl.planner.plans import Commits
from raftctl.planner.semi_sync.leader import decide
from raftctl.planner.semi_sync.local import decide_local, promised_epoch
from raftctl.planner.semi_sync.sync_set import BLOCKED_SECONDS, GONE_SECONDS
from raftctl.planner.view import ClusterView
from raftctl.reports.facts import MemberReport
from raftctl.reports.observation import MySQLObservation
from tests.support.builders.leader_views import LONG
from tests.support.builders.planner_builders import (
    a_change,
    a_channel,
    a_context,
    a_purged_channel,
    a_replica,
    a_report,
    a_semi_sync,
    a_source,
    a_state,
    a_view,
    gtids,
)
from tests.support.builders.settings import some_settings

PAIR = a_state(data=2)
LOCKED = a_state(data=2, locked=("db2",))
PURGED = a_replica(channel=a_purged_channel())
WIPED = a_replica(executed="", channel=None)


def needs_rebuild(state: ClusterState) -> MemberReport:
    report = a_report("db2", state=state, seen=PURGED)
    assert report.mysql is not None
    return msgspec.structs.replace(report, mysql=msgspec.structs.replace(report.mysql, needs_rebuild="purged"))


def seen_by_leader(state: ClusterState, source: MySQLObservation | None = None, **primary: object) -> ClusterView:
    reports = [needs_rebuild(state), a_report("db1", state=state, seen=source, **primary)]
    return a_view(state, reports=reports, receiving_ages={"db2": LONG})


@pytest.mark.parametrize("seen", [PURGED, WIPED], ids=["purged", "wiped"])
def test_a_stranded_member_reports_that_it_must_leave_the_sync_set(seen: MySQLObservation) -> None:
    plan = decide_local(PAIR, "db2", seen, a_context())
    assert plan.needs_rebuild
    assert not any(isinstance(action, do.Rebuild) for action in plan.actions)


def test_a_stranded_member_outside_of_the_sync_set_is_rebuilt() -> None:
    state = a_state(data=2, sync_set=("db1",))
    seen = a_replica(executed="", channel=None, semi_sync=a_semi_sync(replica_enabled=False))
    (rebuild,) = decide_local(state, "db2", seen, a_context()).actions
    assert isinstance(rebuild, do.Rebuild)


def test_a_member_without_its_data_is_not_reported_as_fenced() -> None:
    """Its report would look like that of a member with all acknowledged writes (R3)."""
    state = a_change(Phase.FAILOVER)
    context = a_context(stopped_epoch=state.epoch)
    stopped = a_replica(channel=a_channel(receiver="OFF"))
    assert promised_epoch(state, "db2", stopped, context) == state.epoch
    assert promised_epoch(state, "db2", WIPED, context) == 0


def a_failover_with(held: str) -> ClusterState:
    return a_change(Phase.FAILOVER, required_gtids=gtids("A:1-100"), held={"db2": gtids(held)})


@pytest.mark.parametrize(
    ("executed", "promises"),
    [("A:1-50", True), ("A:1-20", False), ("F:1-9", False), ("F:1-9,A:51-60", False)],
    ids=["behind, which is normal", "restored from a backup", "reinstalled and in use", "receiving again"],
)
def test_a_member_is_fenced_only_with_the_data_that_it_had_when_it_joined(executed: str, promises: bool) -> None:
    state = a_failover_with("A:1-50")
    seen = a_replica(executed=executed, channel=a_channel(receiver="OFF"))
    assert bool(promised_epoch(state, "db2", seen, a_context(stopped_epoch=state.epoch))) is promises


def test_a_reinstalled_server_is_detected_by_the_required_gtids() -> None:
    state = a_change(Phase.FAILOVER)
    used = a_replica(executed="F:1-9", channel=a_channel(receiver="OFF"))
    assert promised_epoch(state, "db2", used, a_context(stopped_epoch=state.epoch)) == 0


def test_a_previous_primary_without_the_required_gtids_proves_nothing() -> None:
    """Otherwise its own transactions would count as everything that was acknowledged."""
    state = a_change(Phase.FAILOVER)
    for executed, promise in (("A:1-50", state.epoch), ("A:1-49", 0), ("F:1-9", 0)):
        seen = a_replica(executed=executed, channel=None, semi_sync=a_semi_sync(replica_enabled=False))
        assert promised_epoch(state, "db1", seen, a_context(stopped_epoch=state.epoch)) == promise


def test_a_member_with_older_data_leaves_the_sync_set_and_catches_up() -> None:
    older = a_replica(executed="A:1-20", channel=a_channel(receiver="OFF"))
    assert decide_local(a_state(held={"db2": gtids("A:1-50")}), "db2", older, a_context()).needs_rebuild
    plan = decide_local(a_state(sync_set=("db1", "db3")), "db2", older, a_context(primary_executed=gtids("A:1-100")))
    assert not any(isinstance(action, do.Rebuild) for action in plan.actions)


def test_a_stranded_member_is_locked_out_even_if_no_other_can_acknowledge() -> None:
    command = decide(PAIR, seen_by_leader(PAIR)).command
    assert isinstance(command, c.Lockout)
    assert command.member == "db2"


TRIO = a_state()
AFTER = a_state(locked=("db2",))
BOTH = a_state(locked=("db2", "db3"))


def with_db3_gone(state: ClusterState, *, away: float = 3600.0, **changes: Any) -> ClusterView:
    source = a_source(clients=0)
    reports = [needs_rebuild(state), a_report("db1", state=state, seen=source)]
    ages = {"db2": LONG, "db3": away}
    return a_view(state, **({"reports": reports, "missing": ["db3"], "receiving_ages": ages} | changes))


def test_a_stranded_member_is_locked_out_before_a_lost_one() -> None:
    command = decide(TRIO, with_db3_gone(TRIO)).command
    assert isinstance(command, c.Lockout)
    assert command.member == "db2"


def test_a_lost_member_that_blocks_a_rebuild_is_locked_out() -> None:
    command = decide(AFTER, with_db3_gone(AFTER)).command
    assert isinstance(command, c.Lockout)
    assert command.member == "db3"


def test_both_leave_together_and_the_primarys_transactions_become_the_required_gtids() -> None:
    command = decide(BOTH, with_db3_gone(BOTH)).command
    assert isinstance(command, c.ShrinkSyncSet)
    assert (command.members, command.required_acks, command.required_gtids) == (("db2", "db3"), 1, gtids("A:1-100"))
    after, outcome = apply(BOTH, command, 1)
    assert outcome == Outcome()
    assert (after.sync_set, after.required_acks) == (("db1",), 1)


def acknowledges(state: ClusterState) -> MemberReport:
    """db3 acknowledges. Only this leader does not hear it."""
    return a_report("db1", state=state, seen=a_source(clients=1))


@pytest.mark.parametrize(("waited", "locked_out"), [(BLOCKED_SECONDS, True), (1.0, False)])
def test_hanging_commits_reveal_a_dead_replica_that_mysql_still_counts(waited: float, locked_out: bool) -> None:
    primary = acknowledges(AFTER)
    assert primary.mysql
    facts = msgspec.structs.replace(primary.mysql, commits_wait_seconds=waited)
    view = with_db3_gone(AFTER, reports=[needs_rebuild(AFTER), msgspec.structs.replace(primary, mysql=facts)])
    assert isinstance(decide(AFTER, view).command, c.Lockout) == locked_out


@pytest.mark.parametrize(
    "view",
    [
        with_db3_gone(AFTER, listening=GONE_SECONDS - 1),
        with_db3_gone(AFTER, reports=[needs_rebuild(AFTER), acknowledges(AFTER)]),
        with_db3_gone(AFTER, reports=[a_report("db2", state=AFTER), acknowledges(AFTER)]),
    ],
    ids=["not long enough", "the primary still has it", "no member needs a rebuild"],
)
def test_a_missing_member_stays_in_the_sync_set(view: ClusterView) -> None:
    command = decide(AFTER, view).command
    assert not isinstance(command, c.Lockout)


def test_a_member_that_returns_in_time_is_admitted_and_acknowledges_again() -> None:
    stopped = a_replica(channel=a_channel(receiver="OFF"))
    reports = [
        needs_rebuild(BOTH),
        a_report("db1", state=BOTH, seen=a_source(clients=0)),
        a_report("db3", state=BOTH, seen=stopped),
    ]
    command = decide(BOTH, with_db3_gone(BOTH, reports=reports, missing=[])).command
    assert isinstance(command, c.Admit)
    assert command.member == "db3"


def test_the_primarys_transactions_become_the_required_gtids() -> None:
    command = decide(LOCKED, seen_by_leader(LOCKED)).command
    assert isinstance(command, c.ShrinkSyncSet)
    assert (command.members, command.required_acks, command.required_gtids) == (("db2",), 1, gtids("A:1-100"))
    after, outcome = apply(LOCKED, command, 1)
    assert outcome == Outcome()
    assert (after.sync_set, after.required_acks, after.required_gtids) == (("db1",), 1, gtids("A:1-100"))


@pytest.mark.parametrize(
    "view",
    [
        seen_by_leader(LOCKED, a_source(owned="A:101", waiting=1)),
        seen_by_leader(LOCKED, locked=()),
        seen_by_leader(LOCKED, source_acks=None),
        seen_by_leader(LOCKED, version=LOCKED.version - 1),
    ],
    ids=["a commit waits", "not locked yet", "source_acks is unknown", "from an earlier state"],
)
def test_the_sync_set_does_not_shrink_while_a_commit_could_be_acknowledged(view: ClusterView) -> None:
    assert decide(LOCKED, view).command is None


def test_commits_that_no_member_can_acknowledge_end_with_an_error() -> None:
    waiting = a_source(owned="A:101", waiting=1, clients=0)
    context = a_context(locked=("db2",), commits=Commits.STALLED)
    (action,) = decide_local(LOCKED, "db1", waiting, context).actions
    assert isinstance(action, do.Fence)
    lowering = a_state(data=2, locked=("db2",), settings=some_settings(durability_policy="available"))
    assert not any(isinstance(a, do.Fence) for a in decide_local(lowering, "db1", waiting, context).actions)


@pytest.mark.parametrize(
    ("state", "required_gtids"),
    [
        (LOCKED, GTIDSet()),
        (LOCKED, gtids("A:1-49")),
        (a_state(data=2, locked=("db2",), settings=some_settings(durability_policy="available")), gtids("A:1-100")),
    ],
    ids=["no required GTIDs", "fewer required GTIDs", "available"],
)
def test_the_log_rejects_a_smaller_sync_set_without_more_required_gtids(
    state: ClusterState, required_gtids: GTIDSet
) -> None:
    command = c.ShrinkSyncSet(based_on=state.version, members=("db2",), required_acks=1, required_gtids=required_gtids)
    assert apply(state, command, 1)[1].rejection is Rejection.INVALID_SET
