"""When a witness stands in, and how a failover uses its log (rule R26)."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.names import ADMIN_USER, FEED_USER, SHIPPER_UUID, replication_user
from raftctl.cluster.state import ClusterState, Loss, Phase
from raftctl.planner.local import actions as do
from raftctl.planner.local.replicated import Replicated, at_promotion
from raftctl.planner.local.stalls import HANGING_SECONDS
from raftctl.planner.local.witness_log import LogName, Mark, accepts, current, damaged, opened, synced
from raftctl.planner.plans import Authority, Commits, Compare, LogToFetch, Start, Wait
from raftctl.planner.refusal import Reason
from raftctl.planner.semi_sync import recovery
from raftctl.planner.semi_sync.failover import choose
from raftctl.planner.semi_sync.leader import decide
from raftctl.planner.semi_sync.local import decide_local, decide_start
from raftctl.planner.semi_sync.primary import Deadlock
from raftctl.planner.semi_sync.stand_in import plan_stand_in
from raftctl.planner.semi_sync.sync_set import maintain
from raftctl.planner.view import ClusterView
from raftctl.reports.facts import MemberReport
from raftctl.reports.observation import Channel, MySQLObservation, Reader
from tests.support.builders.leader_views import reasons
from tests.support.builders.planner_builders import (
    UUIDS,
    a_channel,
    a_context,
    a_member,
    a_replica,
    a_report,
    a_semi_sync,
    a_source,
    a_view,
    applied,
    gtids,
)
from tests.support.builders.settings import some_settings
from tests.support.builders.stand_ins import ALONE, ENDING, MEMBERS, a_pair, a_recovery, a_witness_report

IDLE = a_pair(stand_in=None)
RECOVERY = a_recovery()
SHIPPER = Reader(1, ADMIN_USER, "localhost", SHIPPER_UUID, acknowledges=True)
DB2 = Reader(2, replication_user("db2"), "db2", UUIDS["B"], acknowledges=True)
OFF = a_channel(receiver="OFF")
SILENT = a_semi_sync(replica_enabled=False, replica_status=False)


def view_of(state: ClusterState, *reports: MemberReport, **more: Any) -> ClusterView:
    """Return a view in which only these members have ever reported."""
    return a_view(state, reports=reports, missing=state.members.keys() - {one.member for one in reports}, **more)


def primary(state: ClusterState, *readers: Reader, executed: str = "A:1-120", **changes: Any) -> MemberReport:
    seen = a_source(executed=executed, clients=len(readers), readers=readers)
    return a_report("db1", state=state, seen=seen, **changes)


def replica(state: ClusterState, executed: str = "A:1-120", **changes: Any) -> MemberReport:
    return a_report("db2", state=state, seen=a_replica(executed=executed, **changes))


def fenced(state: ClusterState, executed: str, member: str = "db2", **changes: Any) -> MemberReport:
    seen = a_replica(executed=executed, **({"channel": OFF} | changes))
    return a_report(member, state=state, seen=seen, fenced=True)


# --- the beginning and the end ------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("state", "witness", "begins"),
    [
        (IDLE, {}, True),
        (a_pair(stand_in=None, **ALONE), {}, True),
        (a_pair(stand_in=ENDING), {}, True),
        (IDLE, {"trouble": "its disk is full"}, False),
        (replace(IDLE, settings=some_settings(durability_policy="available")), {}, False),
    ],
)
def test_a_witness_that_can_stands_in_for_a_replica_that_is_away(
    state: ClusterState, witness: dict[str, Any], begins: bool
) -> None:
    step = plan_stand_in(state, view_of(state, primary(state), a_witness_report(state, **witness)))
    assert isinstance(step, c.BeginStandIn) == begins


@pytest.mark.parametrize(("hung_up", "waits", "begins"), [(60.0, 0.0, False), (60.0, 0.5, True), (None, 0.0, True)])
def test_it_does_not_replace_a_replica_that_acknowledges_without_its_controller(hung_up, waits, begins) -> None:
    """Writes would then depend on two controllers (rule R14)."""
    source = primary(IDLE, DB2)
    source = replace(source, mysql=replace(source.mysql, commits_wait_seconds=waits))
    gone = {"ages": {"db2": 60.0}, "receiving_ages": {"db2": 60.0}, "hung_up": {"db2": hung_up}}
    view = view_of(IDLE, source, replica(IDLE), a_witness_report(IDLE), **gone)
    assert isinstance(plan_stand_in(IDLE, view), c.BeginStandIn) == begins


@pytest.mark.parametrize(("readers", "is_locked_out"), [((SHIPPER, DB2), False), ((SHIPPER,), True)])
def test_such_a_replica_also_keeps_its_place_beside_the_witness(readers, is_locked_out) -> None:
    state, gone = a_pair(), {"ages": {"db2": 60.0}, "receiving_ages": {"db2": 60.0}, "hung_up": {"db2": 60.0}}
    reports = primary(state, *readers), replica(state), a_witness_report(state, is_receiving=True)
    assert isinstance(maintain(state, view_of(state, *reports, **gone)), c.Lockout) == is_locked_out


def test_it_stands_in_before_a_planned_stop_and_not_while_the_replica_works() -> None:
    view = view_of(IDLE, primary(IDLE, DB2), replica(IDLE), a_witness_report(IDLE))
    assert plan_stand_in(IDLE, view) is None
    assert isinstance(plan_stand_in(IDLE, replace(view, stopping=("db2",))), c.BeginStandIn)


@pytest.mark.parametrize(
    ("readers", "executed", "stops"), [((DB2,), "A:1-120", True), ((DB2,), "A:1-99", False), ((), "A:1-120", False)]
)
def test_it_stops_once_the_replica_is_connected_and_has_caught_up(
    readers: tuple[Reader, ...], executed: str, stops: bool
) -> None:
    state = a_pair()
    view = view_of(state, primary(state, SHIPPER, *readers), replica(state, executed), a_witness_report(state))
    assert isinstance(plan_stand_in(state, view), c.StopStandIn) == stops


@pytest.mark.parametrize(
    ("source", "held", "ends"),
    [
        ({}, {}, True),
        ({"ships": True}, {}, False),
        ({"version": IDLE.version - 1}, {}, False),
        ({}, {"executed": "A:1-119"}, False),
        ({}, {"executed": "A:1-119", "received": "A:120", "in_memory": gtids("A:120")}, False),
    ],
)
def test_the_log_ends_when_the_shipper_has_and_the_replica_keeps_everything(
    source: dict[str, Any], held: dict[str, Any], ends: bool
) -> None:
    state = a_pair(stand_in=ENDING)
    view = view_of(state, primary(state, DB2, **source), replica(state, **held), a_witness_report(state))
    assert isinstance(plan_stand_in(state, view), c.EndStandIn) == ends


@pytest.mark.parametrize(
    ("witness", "leaves"), [({}, True), ({"logged": "A:91-119"}, False), ({"forgot": True}, False), ({"log": 6}, False)]
)
def test_the_last_replica_leaves_when_the_witness_vouches_for_everything(witness: dict[str, Any], leaves: bool) -> None:
    state = a_pair(locked=("db2",))
    view = view_of(state, primary(state, SHIPPER), a_witness_report(state, is_receiving=True, **witness))
    assert isinstance(maintain(state, view), c.ShrinkSyncSet) == leaves


@pytest.mark.parametrize(
    ("readers", "seconds", "is_fenced"), [((), HANGING_SECONDS, True), ((), 1.0, False), ((SHIPPER,), 99.0, False)]
)
def test_commits_that_keep_a_locked_replica_in_the_sync_set_end_if_the_witness_stays_away(
    readers: tuple[Reader, ...], seconds: float, is_fenced: bool
) -> None:
    seen = a_source(waiting=1, owned="A:101", clients=len(readers), readers=readers)
    context = a_context(locked=("db2",), commits=Commits.STALLED, commits_wait_seconds=seconds)
    plan = decide_local(a_pair(locked=("db2",)), "db1", seen, context)
    assert (do.Fence(Deadlock.LOCKED_OUT.value) in plan.actions) == is_fenced


# --- the leader in a failover -------------------------------------------------------------------------


@pytest.mark.parametrize("state", [RECOVERY, a_recovery(**ALONE)], ids=["in the sync set", "outside it"])
def test_a_member_with_the_whole_log_takes_over_and_a_new_log_begins(state: ClusterState) -> None:
    made = choose(state, view_of(state, fenced(state, "A:1-120"), a_witness_report(state)))
    assert isinstance(made, c.Promote)
    assert (made.target, made.proof, made.target_gtids) == ("db2", c.Proof.WITNESS_FENCED, gtids("A:1-120"))
    assert (made.witness, made.keeps_log) == ("w1", False)
    assert applied(state, made).primary == "db2"


@pytest.mark.parametrize(
    ("executed", "witness", "reason"),
    [
        ("A:1-100", {}, Reason.FETCHING_LOG),
        ("A:1-80", {}, Reason.LACKS_REQUIRED),
        ("A:1-120", {"fenced": False}, Reason.NOT_FENCED),
        ("A:1-120", {"log": 6}, Reason.NOT_FENCED),
        ("A:1-120", {"forgot": True}, Reason.WOULD_LOSE_WRITES),
    ],
)
def test_the_failover_says_what_it_awaits(executed: str, witness: dict[str, Any], reason: Reason) -> None:
    view = view_of(RECOVERY, fenced(RECOVERY, executed), a_witness_report(RECOVERY, **witness))
    assert reasons(choose(RECOVERY, view))[0] is reason


@pytest.mark.parametrize(("members", "is_promoted"), [(("db2",), False), (("db2", "db3"), True)])
def test_with_two_acknowledgements_the_witness_replaces_only_one_replica_in_the_quorum(
    members: tuple[str, ...], is_promoted: bool
) -> None:
    state = a_recovery(members=(*MEMBERS, a_member("db3"), a_member("db4")))
    view = view_of(state, a_witness_report(state), *(fenced(state, "A:1-120", name) for name in members))
    assert isinstance(choose(state, view), c.Promote) == is_promoted


@pytest.mark.parametrize(("channel", "is_promoted"), [(None, True), (a_channel(source="feed", receiver="OFF"), False)])
def test_a_former_primary_may_have_a_tail_unless_it_has_put_the_log_on_top(
    channel: Channel | None, is_promoted: bool
) -> None:
    state = a_recovery(**ALONE)
    view = view_of(state, fenced(state, "A:1-120,B:1", channel=channel), a_witness_report(state))
    assert isinstance(choose(state, view), c.Promote) == is_promoted


def test_a_log_that_is_being_fetched_is_no_deadlock() -> None:
    verdict = decide(RECOVERY, view_of(RECOVERY, fenced(RECOVERY, "A:1-100"), a_witness_report(RECOVERY)))
    assert [one.reason for one in verdict.refusals] == [Reason.FETCHING_LOG]


def test_a_person_may_accept_what_a_damaged_log_has_lost() -> None:
    state = a_recovery(losses=(Loss(2),))
    made = choose(state, view_of(state, fenced(state, "A:1-120"), a_witness_report(state, forgot=True)))
    assert isinstance(made, c.Promote)
    assert (made.target, made.keeps_log) == ("db2", False)


@pytest.mark.parametrize(
    ("executed", "source", "is_promoted"),
    [("A:1-125", "db1", True), ("A:1-125", "", True), ("A:1-125", "feed", False), ("A:1-120,B:1", "", False)],
)
def test_a_member_outside_the_sync_set_may_have_more_only_from_the_lost_primary(
    executed: str, source: str, is_promoted: bool
) -> None:
    state = a_recovery(**ALONE, proven_replicas=("db2",))
    report = fenced(state, executed, channel=a_channel(source=source, receiver="OFF") if source else None)
    assert isinstance(choose(state, view_of(state, report, a_witness_report(state))), c.Promote) == is_promoted


@pytest.mark.parametrize(
    ("state", "witness", "required", "keeps_log"),
    [
        (a_recovery(**ALONE), {}, "A:1-120", True),
        (a_recovery(**ALONE), {"fenced": False}, "A:1-123", True),
        (a_recovery(**ALONE), {"forgot": True}, "A:1-123", True),
        (RECOVERY, {}, "A:1-123", True),  # db2 may have acknowledged the rest
        (a_recovery(**ALONE, losses=(Loss(2),)), {}, "A:1-123", False),
    ],
)
def test_a_primary_that_is_promoted_again_keeps_the_log_and_need_not_keep_its_tail(
    state: ClusterState, witness: dict[str, Any], required: str, keeps_log: bool
) -> None:
    made = choose(state, view_of(state, fenced(state, "A:1-123", "db1"), a_witness_report(state, **witness)))
    assert isinstance(made, c.Promote)
    assert (made.target, made.target_gtids, made.keeps_log) == ("db1", gtids(required), keeps_log)


@pytest.mark.parametrize(
    ("witness", "executed", "reason"),
    [
        ({}, "A:1-100", None),
        ({}, "A:1-80", Reason.LACKS_REQUIRED),
        ({"forgot": True}, "A:1-100", Reason.WOULD_LOSE_WRITES),
        ({"log": 6}, "A:1-100", Reason.TOO_FEW_REPLICAS),
    ],
)
def test_a_failover_begins_only_if_a_member_can_use_the_log(
    witness: dict[str, Any], executed: str, reason: Reason | None
) -> None:
    state = a_pair(**ALONE)
    verdict = decide(state, view_of(state, replica(state, executed, channel=OFF), a_witness_report(state, **witness)))
    assert isinstance(verdict.command, c.BeginFailover) == (reason is None)
    assert [one.reason for one in verdict.refusals] == [reason] * (reason is not None)


@pytest.mark.parametrize(("changes", "begins"), [(ALONE, True), ({}, False)])
def test_an_empty_log_begins_if_only_a_member_outside_the_sync_set_can_replace_a_lost_primary(
    changes: dict[str, Any], begins: bool
) -> None:
    """A replica of the sync set can do that alone, and must not come to depend on the witness."""
    state = a_pair(stand_in=None, **changes)
    verdict = decide(state, view_of(state, a_witness_report(state)))
    assert isinstance(verdict.command, c.BeginStandIn) == begins


# --- a data member in a failover ----------------------------------------------------------------------

LOG = LogToFetch("w1", 7, before=gtids("A:1-90"), logged=gtids("A:91-120"))
FETCH = (do.FetchLog("w1", 7), do.StartReceiver(), do.StartApplier())


@pytest.mark.parametrize(
    ("member", "witness", "log"),
    [("db2", {}, LOG), ("db1", {}, None), ("db2", {"fenced": False}, None), ("db2", {"forgot": True}, None)],
)
def test_only_a_final_log_is_fetched(member: str, witness: dict[str, Any], log: LogToFetch | None) -> None:
    reports = {"w1": a_witness_report(RECOVERY, **witness)}
    assert recovery.log_to_fetch(RECOVERY, fenced(RECOVERY, "A:1-100", member), reports) == log


def stopped(**changes: Any) -> MySQLObservation:
    return a_replica(**({"channel": OFF, "semi_sync": SILENT} | changes))


@pytest.mark.parametrize(
    ("seen", "context", "actions"),
    [
        (stopped(), {}, FETCH),
        (stopped(channel=None), {}, FETCH),
        (stopped(semi_sync=a_semi_sync()), {}, (do.SetAcknowledging(on=False),)),
        (stopped(semi_sync=replace(SILENT, source_enabled=True)), {}, (do.SourceOff(),)),
        (stopped(channel=a_channel(source_user=FEED_USER)), {}, ()),
        (stopped(channel=a_channel(source_user=FEED_USER, receiver_error_code=2003)), {}, None),
        (stopped(channel=a_channel()), {}, None),
        (stopped(received="A:101-105"), {}, None),
        (stopped(executed="A:1-80"), {}, None),
        (stopped(executed="A:1-120"), {}, None),
        (stopped(), {"stopped_epoch": 1}, None),
        (stopped(), {"authority": Authority.UNCONFIRMED}, None),
    ],
)
def test_a_member_fetches_what_follows_its_own_transactions(
    seen: MySQLObservation, context: dict[str, Any], actions: tuple[do.Action, ...] | None
) -> None:
    """Without a plan, it is fenced like any other."""
    plan = recovery.plan_fetch(
        RECOVERY, "db2", seen, a_context(**({"stopped_epoch": 2, "log_to_fetch": LOG} | context))
    )
    assert (plan.actions if plan else None) == actions


def test_a_former_primary_cuts_its_tail_against_the_log_only_while_the_primary_is_away() -> None:
    state = a_pair(**ALONE)
    witness = a_witness_report(state)
    assert decide_start(state, "db2", view_of(state, witness), waited=9) == Compare("db1", held=gtids("A:1-120"))
    assert decide_start(state, "db2", view_of(state, witness, primary(state)), waited=9) == Compare("db1")
    assert isinstance(decide_start(a_recovery(**ALONE), "db2", view_of(state), waited=9), Wait)
    proven = replace(state, proven_replicas=("db2",))
    assert isinstance(decide_start(proven, "db2", view_of(state, witness), waited=9), Start)


# --- the witness, and where its log begins ------------------------------------------------------------

NAME = LogName(IDLE.incarnation, IDLE.branch, 7)


@pytest.mark.parametrize(
    ("state", "sender", "log", "is_taken"),
    [
        (a_pair(), "db1", 7, True),
        (replace(RECOVERY, phase=Phase.SWITCHOVER, target="db2"), "db1", 7, True),
        (a_pair(), "db2", 7, False),
        (a_pair(), "db1", 6, False),
        (a_pair(stand_in=ENDING), "db1", 7, False),
        (RECOVERY, "db1", 7, False),
    ],
)
def test_a_witness_takes_one_stream(state: ClusterState, sender: str, log: int, is_taken: bool) -> None:
    assert accepts(state, "w1", sender, log) == is_taken


def test_a_witness_without_its_mark_has_forgotten_and_one_with_an_earlier_mark_has_not() -> None:
    assert current(None, a_pair(), "w1") == Mark(NAME, forgot=True)
    assert current(Mark(replace(NAME, number=6), forgot=True), a_pair(), "w1") == Mark(NAME)
    assert current(None, IDLE, "w1") == Mark()


def test_a_damaged_log_counts_again_when_it_has_all_that_the_primary_had() -> None:
    mark = damaged(Mark(NAME, gtids("A:1-90")))
    mark = opened(mark, gtids("A:91-95"), start=gtids("A:1-99"), purged=gtids(""), has=gtids("A:1-120"))
    assert mark is not None
    assert mark.start == gtids("A:1-90")
    assert [synced(mark, gtids(logged)).forgot for logged in ("A:91-119", "A:91-120")] == [True, False]


def test_a_witness_refuses_a_primary_that_lacks_some_of_its_log() -> None:
    assert opened(Mark(NAME), gtids("A:1-120"), start=gtids(""), purged=gtids(""), has=gtids("A:1-119")) is None


@pytest.mark.parametrize(
    ("state", "session", "known"), [(IDLE, 1, "A:1-105"), (IDLE, 2, "A:1-90"), (a_pair(), 1, "A:1-90")]
)
def test_only_a_commit_that_a_replica_has_acknowledged_moves_the_beginning(
    state: ClusterState, session: int, known: str
) -> None:
    """In a new session, crash recovery may have committed the rest."""
    replicated = Replicated()
    found = replicated.note(gtids("A:1-90"), state, 1, a_source(), {})
    assert replicated.note(found, state, session, a_source(executed="A:1-105"), {}) == gtids(known)


@pytest.mark.parametrize(("previous", "known"), [("db1", "A:1-40"), ("db2", "A:1-50")])
def test_only_another_primary_has_what_a_promotion_requires(previous: str, known: str) -> None:
    assert at_promotion(gtids("A:1-40"), a_pair(previous_primary=previous)) == gtids(known)
