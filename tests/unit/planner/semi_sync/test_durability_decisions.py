"""How k follows the policy (rule R6): when and in which order it changes."""

from __future__ import annotations

import msgspec
import pytest

from raftctl.cluster import commands as c
from raftctl.cluster.settings.durability import wanted_acks
from raftctl.cluster.state import ClusterState, Pause, Phase
from raftctl.planner.local.actions import BecomeSource
from raftctl.planner.semi_sync.failover import choose
from raftctl.planner.semi_sync.leader import decide
from raftctl.planner.semi_sync.local import decide_local
from raftctl.planner.semi_sync.primary import proven_acks
from raftctl.planner.semi_sync.sync_set import GONE_SECONDS, GRACE_SECONDS, maintain
from raftctl.planner.view import ClusterView
from raftctl.reports.facts import MySQLState
from raftctl.reports.observation import TOO_MANY_CONNECTIONS, MySQLObservation
from tests.support.builders.leader_views import STOPPED
from tests.support.builders.planner_builders import (
    a_change,
    a_channel,
    a_context,
    a_replica,
    a_report,
    a_source,
    a_state,
    a_view,
    applied,
    gtids,
)
from tests.support.builders.settings import some_settings

AVAILABLE = some_settings(durability_policy="available")
TWO = a_state(data=2, settings=AVAILABLE)
LONG = 60.0
REPLICAS = ("db2", "db3")


@pytest.mark.parametrize(
    ("durability", "policy", "size", "k"),
    [
        ("majority", "strict", 1, 2),
        ("majority", "available", 5, 2),
        ("majority", "available", 3, 2),
        ("majority", "available", 2, 1),
        ("majority", "available", 1, 0),
        ("all", "strict", 3, 4),
        ("all", "available", 3, 2),
        ("3", "available", 5, 3),
        ("3", "available", 2, 1),
        ("async", "strict", 5, 0),
    ],
)
def test_k_for_five_members(durability: str, policy: str, size: int, k: int) -> None:
    state = a_state(data=5, settings=some_settings(durability=durability, durability_policy=policy))
    assert wanted_acks(state, state.data_members[:size]) == k


# --- lowering ---------------------------------------------------------------------------------------


def silent_replica(source: MySQLObservation, before: MySQLObservation | None = None) -> ClusterView:
    """The leader has not heard db2 for a long time. The primary says how it sees its replicas."""
    view = a_view(TWO, reports=[a_report("db1", state=TWO, seen=source)], missing=["db2"], receiving_ages={"db2": LONG})
    earlier = before and a_report("db1", state=TWO, seen=before)
    return msgspec.structs.replace(view, members={"db1": msgspec.structs.replace(view.members["db1"], earlier=earlier)})


def test_k_is_not_lowered_if_only_the_leader_does_not_hear_the_replica() -> None:
    working = silent_replica(a_source(owned="A:102", clients=1), a_source(owned="A:101", clients=1))
    assert decide(TWO, working).command is None
    waiting = silent_replica(a_source(owned="A:101-102", clients=1), a_source(owned="A:101", clients=1))
    assert isinstance(decide(TWO, waiting).command, c.Lockout)


@pytest.mark.parametrize("error", [2003, TOO_MANY_CONNECTIONS])
def test_k_is_lowered_if_no_replica_reaches_the_primary(error: int) -> None:
    """All controllers reach the leader, and a commit waits. So no replica may return before all have left."""
    state = a_state(settings=AVAILABLE, paused=Pause("upgrade", "ann", 0))
    apart = a_replica(channel=a_channel(receiver="CONNECTING", receiver_error_code=error))
    decided = []
    for _ in range(3):
        source = a_source(executed="A:1-100", owned="A:101", waiting=1, clients=0)
        reports = [a_report("db1", state=state, seen=source), *(a_report(m, state=state, seen=apart) for m in REPLICAS)]
        command = decide(state, a_view(state, reports=reports, receiving_ages=dict.fromkeys(REPLICAS, LONG))).command
        assert command is not None, decided
        decided.append(type(command))
        state = applied(state, command)
    assert decided == [c.Lockout, c.Lockout, c.ShrinkSyncSet]
    assert state.required_acks == 0


def test_k_is_lowered_together_with_the_last_replica() -> None:
    lockout = decide(TWO, silent_replica(a_source(clients=0))).command
    assert isinstance(lockout, c.Lockout)
    locked = applied(TWO, lockout)
    shrink = decide(locked, a_view(locked, missing=["db2"])).command
    assert isinstance(shrink, c.ShrinkSyncSet)
    assert (shrink.members, shrink.required_acks) == (("db2",), 0)
    alone = applied(locked, shrink)
    plan = decide_local(alone, "db1", a_source(acks=1, waiting=3), a_context(locked=("db2",)))
    assert plan.actions == (BecomeSource(0),), "the primary changes only after the log has committed k = 0"
    before = decide_local(locked, "db1", a_source(acks=1, waiting=3), a_context(locked=("db2",)))
    assert before.actions == ()


def after_a_power_cut(state: ClusterState, *, executed: str = "A:1-100", gone: float, **view: float) -> object:
    """Decide after db1 has restarted and db2 has not.

    db1 stays read-only, because nobody could acknowledge."""
    primary = a_source(executed=executed, clients=0, read_only=True, super_read_only=True)
    report = a_report("db1", state=state, seen=primary, mysql=MySQLState.JOINING)
    ages = {"db2": gone}
    return decide(state, a_view(state, reports=[report], ages=ages, receiving_ages=ages, **view)).command


def test_a_restarted_primary_accepts_writes_again_after_its_replica_is_gone_for_long() -> None:
    assert isinstance(after_a_power_cut(TWO, gone=GONE_SECONDS), c.Lockout)
    assert after_a_power_cut(TWO, gone=LONG) is None, "db2's host may need that long to restart"
    assert after_a_power_cut(TWO, gone=GONE_SECONDS, listening=LONG) is None, "the leader has not listened long enough"
    assert after_a_power_cut(TWO, gone=GONE_SECONDS, executed="A:1-40") is None, "the primary lacks required data"
    strict = msgspec.structs.replace(TWO, settings=some_settings())
    assert after_a_power_cut(strict, gone=GONE_SECONDS) is None


def test_no_replica_leaves_while_the_primary_is_lost() -> None:
    joining = a_report("db1", state=TWO, mysql=MySQLState.JOINING)
    assert decide(TWO, a_view(TWO, reports=[joining], receiving_ages={"db2": LONG})).command is None


def test_strict_never_lowers_k() -> None:
    state = a_state(data=2)
    assert decide(state, a_view(state, missing=["db2"], receiving_ages={"db2": LONG})).command is None


def test_durability_all_is_lowered_when_one_of_three_members_is_lost() -> None:
    state = a_state(
        required_acks=2, settings=some_settings(durability="all", durability_policy="available"), locked=("db3",)
    )
    shrink = decide(state, a_view(state, missing=["db3"])).command
    assert isinstance(shrink, c.ShrinkSyncSet)
    assert (shrink.members, shrink.required_acks) == (("db3",), 1)


# --- raising ----------------------------------------------------------------------------------------

BACK = a_state(data=2, settings=AVAILABLE, required_acks=0)
WAITS = a_state(data=2, settings=AVAILABLE, required_acks=0, source_acks=1)


def test_k_is_raised_on_the_primary_before_the_log() -> None:
    command = decide(BACK, a_view(BACK)).command
    assert isinstance(command, c.ChangeAcks)
    assert (command.required_acks, command.source_acks) == (0, 1)


@pytest.mark.parametrize(
    "replica",
    [
        {"executed": "A:1-50"},
        {"channel": None},
    ],
    ids=["behind", "not connected"],
)
def test_k_is_not_raised_for_a_replica_that_is_behind(replica: dict[str, object]) -> None:
    source = a_report("db1", state=BACK, seen=a_source(acks=0, executed="A:1-60"))
    report = a_report("db2", state=BACK, seen=a_replica(**replica))  # type: ignore[arg-type]
    assert decide(BACK, a_view(BACK, reports=[source, report])).command is None


def test_a_replica_may_lack_the_latest_writes_when_k_is_raised() -> None:
    """The primary's report is newer than the replica's.

    At a thousand commits a second they are never equal."""
    source = a_report("db1", state=BACK, seen=a_source(acks=0, executed="A:1-9000"))
    report = a_report("db2", state=BACK, seen=a_replica(executed="A:1-8000"))
    earlier = a_report("db1", state=BACK, seen=a_source(acks=0, executed="A:1-7900"))
    behind = a_view(BACK, reports=[source, report])
    assert decide(BACK, behind).command is None
    seen = msgspec.structs.replace(behind.members["db1"], earlier=earlier)
    view = msgspec.structs.replace(behind, members=behind.members | {"db1": seen})
    assert isinstance(decide(BACK, view).command, c.ChangeAcks)


def raising(*, db2: str, owned: str = "", **primary: object) -> ClusterView:
    source = a_report("db1", state=WAITS, seen=a_source(owned=owned), **primary)
    return a_view(WAITS, reports=[source, a_report("db2", state=WAITS, seen=a_replica(executed=db2))])


def test_k_is_raised_in_the_log_once_the_replica_has_earlier_writes() -> None:
    command = decide(WAITS, raising(db2="A:1-100")).command
    assert isinstance(command, c.ChangeAcks)
    assert (command.required_acks, command.source_acks) == (1, 1)


@pytest.mark.parametrize(
    "view",
    [
        raising(db2="A:1-99"),
        raising(db2="A:1-100", owned="A:101"),
        raising(db2="A:1-100", source_acks=None),
        raising(db2="A:1-100", source_acks=0),
        raising(db2="A:1-100", version=9),
    ],
    ids=["behind", "a commit is in progress", "not proven", "does not wait yet", "applied an older state"],
)
def test_k_is_not_raised_in_the_log_too_early(view: ClusterView) -> None:
    assert decide(WAITS, view).command is None


def test_replicas_are_compared_with_the_primarys_first_proving_report() -> None:
    """Later transactions are acknowledged anyway.

    Under load no replica ever has the very latest one."""
    view = raising(db2="A:1-100")
    first = view.members["db1"]
    later = a_report("db1", state=WAITS, seen=a_source(executed="A:1-200"))
    members = {**view.members, "db1": msgspec.structs.replace(first, report=later, first=first.report)}
    assert isinstance(decide(WAITS, msgspec.structs.replace(view, members=members)).command, c.ChangeAcks)


@pytest.mark.parametrize(("known", "proven"), [(1, 1), (None, None), (2, None), (0, None)])
def test_source_acks_are_proven_only_by_an_earlier_action(known: int | None, proven: int | None) -> None:
    assert proven_acks(WAITS, "db1", a_source(acks=1), a_context(source_acks=known)) == proven
    assert proven_acks(WAITS, "db2", a_source(acks=1), a_context(source_acks=known)) is None


# --- promotions -------------------------------------------------------------------------------------


def fenced(state: ClusterState, *members: str, **view: object) -> ClusterView:
    reports = [a_report(m, state=state, fenced=True) for m in members]
    return a_view(state, reports=reports, ages={"db1": 60.0}, **view)  # type: ignore[arg-type]


def test_with_available_the_last_of_two_members_accepts_writes() -> None:
    state = a_change(Phase.FAILOVER, data=2, settings=AVAILABLE)
    promote = choose(state, fenced(state, "db2"))
    assert isinstance(promote, c.Promote)
    assert (promote.sync_set, promote.required_acks, promote.locked) == (("db2",), 0, ("db1",))


def test_strict_keeps_k_and_writes_wait() -> None:
    state = a_change(Phase.FAILOVER, data=2)
    promote = choose(state, fenced(state, "db2"))
    assert isinstance(promote, c.Promote)
    assert (promote.sync_set, promote.required_acks) == (("db2",), 1)


def test_a_promotion_that_lowers_k_waits_for_late_reports() -> None:
    settings = some_settings(durability="all", durability_policy="available")
    state = a_change(Phase.FAILOVER, required_acks=2, settings=settings)
    assert not isinstance(choose(state, fenced(state, "db2", version_seconds=0.2)), c.Promote)
    assert not isinstance(choose(state, fenced(state, "db2", listening=0.2)), c.Promote), "the leader was paused"
    both = choose(state, fenced(state, "db2", "db3", version_seconds=0.2))
    assert isinstance(both, c.Promote)
    assert both.required_acks == 1
    late = choose(state, fenced(state, "db2"))
    assert isinstance(late, c.Promote)
    assert late.required_acks == 0


def test_a_primary_alone_is_not_replaced_during_a_switchover() -> None:
    """db2 is in S but may lack writes that db1 accepted alone.

    Only db1's own report can make it eligible."""
    state = a_change(Phase.FAILOVER, data=2, settings=AVAILABLE, required_acks=0)
    assert not isinstance(choose(state, fenced(state, "db2")), c.Promote)
    back = a_report("db1", state=state, seen=a_replica(executed="A:1-120"), fenced=True)
    view = a_view(state, reports=[back, a_report("db2", state=state, seen=a_replica(executed="A:1-110"), fenced=True)])
    promote = choose(state, view)
    assert isinstance(promote, c.Promote)
    assert (promote.target, promote.target_gtids) == ("db1", gtids("A:1-120"))


@pytest.mark.parametrize(("heard", "goes_on"), [(3600.0, True), (GRACE_SECONDS - 1, False)])
def test_a_primary_whose_host_stayed_on_does_not_wait_for_a_reboot(heard: float, goes_on: bool) -> None:
    """Only its mysqld has restarted, for example because CREATE USER waited for the lost replica."""
    primary = a_source(clients=0, read_only=True, super_read_only=True)
    report, ages = a_report("db1", state=TWO, seen=primary, mysql=MySQLState.JOINING), {"db2": 2 * GRACE_SECONDS}
    view = a_view(TWO, reports=[report], ages=ages, receiving_ages=ages)
    view.members["db1"] = msgspec.structs.replace(view.members["db1"], heard_seconds=heard)
    assert isinstance(decide(TWO, view).command, c.Lockout) == goes_on


def test_a_restarted_primary_waits_for_a_replica_that_is_up_and_still_connects() -> None:
    primary = a_source(clients=0, read_only=True, super_read_only=True)
    replica = a_replica(channel=a_channel(receiver="CONNECTING", receiver_error_code=2003))
    reports = [
        a_report("db1", state=TWO, seen=primary, mysql=MySQLState.JOINING),
        a_report("db2", state=TWO, seen=replica, mysql=MySQLState.JOINING),
    ]
    view = a_view(TWO, reports=reports, receiving_ages={"db2": 2 * GRACE_SECONDS})
    view.members["db1"] = msgspec.structs.replace(view.members["db1"], heard_seconds=3600.0)
    assert decide(TWO, view).command is None


def test_a_flapping_replica_does_not_rest_while_the_primary_is_alone() -> None:
    state = a_state(data=2, settings=AVAILABLE, sync_set=("db1",), locked=("db2",), required_acks=0)
    view = a_view(state, reports=[a_report("db2", state=state, seen=STOPPED, mysql=MySQLState.JOINING)])
    assert isinstance(maintain(state, msgspec.structs.replace(view, resting=("db2",))), c.Admit)
