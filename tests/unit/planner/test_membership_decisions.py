"""Membership changes: refusals, and how each new leader finds the next step."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

import msgspec
import pytest

from raftctl.cluster import commands as c
from raftctl.cluster.apply import apply
from raftctl.cluster.state import ClusterState, Member, MemberRole, Phase
from raftctl.planner.plans import Reshape, Verdict
from raftctl.planner.refusal import Reason, Refusal
from raftctl.planner.semi_sync import membership_rules as rules
from raftctl.planner.semi_sync.leader import decide
from raftctl.planner.semi_sync.switchover import request_switchover
from raftctl.planner.view import ClusterView
from raftctl.reports.facts import Fitness, MemberReport, MySQLState, Shared
from tests.support.builders.planner_builders import (
    UUIDS,
    a_change,
    a_channel,
    a_member,
    a_replica,
    a_report,
    a_semi_sync,
    a_source,
    a_state,
    a_view,
    applied,
    gtids,
)
from tests.support.builders.settings import some_settings

STEADY = a_state()
TWO = a_state(members=[a_member("db1"), a_member("db2"), a_member("w1", role=MemberRole.WITNESS)])
NEW = msgspec.structs.replace(a_member("db4"), uid="f00d")
LEAVING = a_state(leaving="db3")
JOINING = applied(STEADY, c.AddMember(based_on=10, member=NEW))
REBUILDING = a_state(rebuilds={"db3": UUIDS["B"]})


def seen(
    state: ClusterState, *, voters: tuple[str, ...] = (), learners: tuple[str, ...] = (), **view: Any
) -> ClusterView:
    """A view in which every member reports. By default, all members are Raft's voters."""
    view.setdefault("reports", [])
    witnesses = [
        MemberReport(member=m.name, seq=1, version=state.version, epoch=state.epoch)
        for m in state.members.values()
        if m.role is MemberRole.WITNESS
    ]
    made = a_view(state, **(view | {"reports": [*witnesses, *view["reports"]]}))
    return msgspec.structs.replace(made, voters=voters or tuple(sorted(state.members)), learners=learners)


def removal(state: ClusterState, name: str, **view: Any) -> c.BeginRemoval | list[Refusal]:
    return rules.request_removal(state, seen(state, **view), name, by="dba")


def rebuild(state: ClusterState, name: str, **view: Any) -> c.BeginRebuild | list[Refusal]:
    return rules.request_rebuild(state, seen(state, **view), name, by="dba", is_accepted=True)


def rejoin(state: ClusterState, name: str, **view: Any) -> c.CancelRemoval | c.Admit | list[Refusal]:
    return rules.request_rejoin(state, seen(state, **view), name, by="dba")


def set_role(state: ClusterState, name: str, role: MemberRole, **view: Any) -> c.SetMember | list[Refusal]:
    return rules.request_set(state, seen(state, **view), name, role=role, by="dba")


# --- refused ----------------------------------------------------------------------------------------

WITH_ASYNC = a_state(
    members=[*(a_member(f"db{i}") for i in (1, 2, 3)), a_member("db4", role=MemberRole.ASYNC)],
    sync_set=("db1", "db2", "db3"),
)
DURABILITY_2 = a_state(settings=some_settings(durability="2"), required_acks=2)
DOWN = a_report("db3", state=STEADY, mysql=MySQLState.DOWN)
LOST = a_report("db3", state=STEADY, seen=a_replica(channel=a_channel(receiver="CONNECTING")), mysql=MySQLState.JOINING)
ERRANT = a_report("db3", state=STEADY, errant="C:1")
OUT = a_state(sync_set=("db1", "db2"), locked=("db3",))
ALONE = a_state(data=1)

# Once in the log, these would stop controllers from connecting, from creating an account, or from starting again.
INVALID: list[tuple[str, Any]] = [
    *(("name", name) for name in ("", "x" * 64, "db'4", "db 4", "-db4", "db4\n")),
    *(
        ("raft", address)
        for address in ("", "db4", "db4:", "db4:port", "db4:0", "db4:65536", ":8007", "a/b:1", "db4:1\n")
    ),
    ("api", "::1:8008"),
    ("mysql", None),
    ("mysql", "db4:3306x"),
    ("role", MemberRole.WITNESS),
    ("uid", ""),
    ("zone", "a" * 256),
    ("priority", 1 << 70),
]

REFUSALS: dict[str, tuple[Reason, Callable[[], object]]] = {
    "add before bootstrap": (Reason.NOT_INITIALIZED, lambda: rules.request_add(ClusterState(), NEW, by="dba")),
    "add during a failover": (
        Reason.CHANGE_UNDER_WAY,
        lambda: rules.request_add(a_change(Phase.FAILOVER), NEW, by="dba"),
    ),
    "add during a promotion": (
        Reason.CHANGE_UNDER_WAY,
        lambda: rules.request_add(a_state(phase=Phase.PROMOTING), NEW, by="dba"),
    ),
    "add a member": (Reason.ALREADY_A_MEMBER, lambda: rules.request_add(STEADY, a_member("db2"), by="dba")),
    "add with another member's address": (
        Reason.ADDRESS_IN_USE,
        lambda: rules.request_add(STEADY, msgspec.structs.replace(NEW, api="db2:8008"), by="dba"),
    ),
    **{
        f"add one with {field} {value!r:.40}": (
            Reason.INVALID_MEMBER,
            partial(rules.request_add, STEADY, msgspec.structs.replace(NEW, **{field: value}), by="dba"),
        )
        for field, value in INVALID
    },
    "set a priority that does not fit into the log": (
        Reason.INVALID_MEMBER,
        lambda: rules.request_set(STEADY, seen(STEADY), "db3", priority=1 << 70, by="dba"),
    ),
    "set a zone with two lines": (
        Reason.INVALID_MEMBER,
        lambda: rules.request_set(STEADY, seen(STEADY), "db3", zone="a\nb", by="dba"),
    ),
    "remove a stranger": (Reason.UNKNOWN_MEMBER, lambda: removal(STEADY, "db9")),
    "remove twice": (Reason.ALREADY_UNDER_WAY, lambda: removal(LEAVING, "db3")),
    "remove two at once": (Reason.CHANGE_UNDER_WAY, lambda: removal(LEAVING, "db2")),
    "remove the only member": (Reason.LAST_MEMBER, lambda: removal(ALONE, "db1")),
    "remove while another voter is away": (
        Reason.WOULD_LOSE_QUORUM,
        lambda: removal(STEADY, "db2", missing=["db3"]),
    ),
    "remove the last replica": (Reason.WOULD_LOSE_DURABILITY, lambda: removal(TWO, "db2")),
    "remove the primary with one replica": (Reason.WOULD_LOSE_DURABILITY, lambda: removal(TWO, "db1")),
    "remove a replica that must acknowledge": (Reason.WOULD_LOSE_DURABILITY, lambda: removal(DURABILITY_2, "db3")),
    "remove one while another does not receive": (
        Reason.WOULD_LOSE_DURABILITY,
        lambda: removal(STEADY, "db2", reports=[LOST]),
    ),
    "remove a primary that cannot switch over": (
        Reason.NO_TARGET,
        lambda: removal(STEADY, "db1", reports=[LOST, a_report("db2", state=STEADY, errant="C:1")]),
    ),
    "rebuild the primary": (Reason.ALREADY_PRIMARY, lambda: rebuild(STEADY, "db1")),
    "rebuild a witness": (Reason.NOT_A_DATA_MEMBER, lambda: rebuild(TWO, "w1")),
    "rebuild twice": (Reason.ALREADY_UNDER_WAY, lambda: rebuild(requested_rebuild(), "db3")),
    "rebuild a leaving member": (Reason.ALREADY_UNDER_WAY, lambda: rebuild(LEAVING, "db3")),
    "rebuild a silent member": (Reason.NOT_REPORTING, lambda: rebuild(STEADY, "db3", missing=["db3"])),
    "rebuild a member whose mysqld is down": (Reason.MYSQLD_DOWN, lambda: rebuild(STEADY, "db3", reports=[DOWN])),
    "rebuild the only replica that acknowledges": (Reason.WOULD_LOSE_DURABILITY, lambda: rebuild(TWO, "db2")),
    "make the primary async": (Reason.ALREADY_PRIMARY, lambda: set_role(STEADY, "db1", MemberRole.ASYNC)),
    "make the last replica async": (Reason.WOULD_LOSE_DURABILITY, lambda: set_role(TWO, "db2", MemberRole.ASYNC)),
    "make one async while another is removed": (
        Reason.CHANGE_UNDER_WAY,
        lambda: set_role(LEAVING, "db2", MemberRole.ASYNC),
    ),
    "turn a witness into a data member": (Reason.INVALID_ROLE, lambda: set_role(TWO, "w1", MemberRole.DATA)),
    "turn a data member into a witness": (Reason.INVALID_ROLE, lambda: set_role(STEADY, "db3", MemberRole.WITNESS)),
    "turn a silent async member into a data member": (
        Reason.NOT_REPORTING,
        lambda: set_role(WITH_ASYNC, "db4", MemberRole.DATA, missing=["db4"]),
    ),
    "turn an async member with writes that the primary lacks into a data member, which could delete them": (
        Reason.ERRANT_TRANSACTIONS,
        lambda: set_role(WITH_ASYNC, "db4", MemberRole.DATA, reports=[a_report("db4", state=WITH_ASYNC, errant="C:1")]),
    ),
    "set a stranger": (Reason.UNKNOWN_MEMBER, lambda: set_role(STEADY, "db9", MemberRole.DATA)),
    "rejoin with errant transactions": (
        Reason.ERRANT_TRANSACTIONS,
        lambda: rejoin(STEADY, "db3", reports=[ERRANT]),
    ),
    "rejoin a primary that accepts no writes": (
        Reason.PRIMARY_UNHEALTHY,
        lambda: rejoin(STEADY, "db1", reports=[a_report("db1", state=STEADY, mysql=MySQLState.FENCED)]),
    ),
    "rejoin while it leaves S": (Reason.LOCKED_OUT, lambda: rejoin(OUT, "db3")),
    "rejoin a member that does not connect": (Reason.NOT_REPLICATING, lambda: rejoin(STEADY, "db3", reports=[LOST])),
}


@pytest.mark.parametrize(("reason", "result"), REFUSALS.values(), ids=REFUSALS)
def test_refusal(reason: Reason, result: Callable[[], object]) -> None:
    refused = result()
    assert isinstance(refused, list)
    assert reason in {refusal.reason for refusal in refused}


# --- accepted ---------------------------------------------------------------------------------------


def test_a_dead_member_outside_the_sync_set_may_be_removed() -> None:
    state = a_state(sync_set=("db1", "db2"), locked=("db3",))
    assert isinstance(removal(state, "db3", missing=["db3"]), c.BeginRemoval)


def test_with_available_the_last_replica_may_be_removed() -> None:
    state = msgspec.structs.replace(TWO, settings=some_settings(durability_policy="available"))
    assert isinstance(removal(state, "db2"), c.BeginRemoval)


def test_a_rejoin_cancels_a_removal() -> None:
    assert rejoin(LEAVING, "db3") == c.CancelRemoval(based_on=10, member="db3", why="requested by dba", by="dba")


def test_a_rejoin_of_a_replica_changes_nothing() -> None:
    assert rejoin(STEADY, "db3") == []


def test_a_rejoin_admits_a_member_that_cannot_acknowledge_by_mistake() -> None:
    silent = a_replica(channel=None, semi_sync=a_semi_sync(replica_enabled=False))
    report = a_report("db3", state=OUT, seen=silent, mysql=MySQLState.JOINING)
    assert rejoin(OUT, "db3", reports=[report]) == c.Admit(based_on=10, member="db3", by="dba")


def test_every_request_has_a_plan_for_dry_run() -> None:
    requests = [
        rules.request_add(STEADY, NEW, by="dba"),
        removal(STEADY, "db1"),
        rebuild(STEADY, "db3"),
        rejoin(LEAVING, "db3"),
        set_role(STEADY, "db3", MemberRole.ASYNC),
        rules.request_set(STEADY, seen(STEADY), "db1", zone="b", priority=3, by="dba"),
        c.Admit(based_on=10, member="db3"),
    ]
    assert all(not isinstance(r, list) and rules.steps(STEADY, r) for r in requests)
    checked = a_report("db4", state=WITH_ASYNC, fitness=Fitness(shared=Shared("8.4.6", filters=())))
    wanted = set_role(WITH_ASYNC, "db4", MemberRole.DATA, reports=[checked])
    assert isinstance(wanted, c.SetMember)
    assert rules.steps(WITH_ASYNC, wanted) == ("db4 has the role data and joins the sync set",)


# --- step by step -----------------------------------------------------------------------------------


def step(state: ClusterState, view: ClusterView) -> tuple[ClusterState, Verdict]:
    """Let a leader that knows only the state and the view decide.

    Return the next state and the verdict."""
    verdict = decide(state, view)
    if verdict.command is not None:
        state, outcome = apply(state, verdict.command, 99)
        assert outcome.applied, (verdict, outcome)
    return state, verdict


def kinds(state: ClusterState, view: ClusterView) -> str:
    _, verdict = step(state, view)
    return type(verdict.command or verdict.reshape).__name__


def silent_replica(name: str, state: ClusterState) -> MemberReport:
    """A replica that neither acknowledges nor replicates yet."""
    observation = a_replica(channel=None, semi_sync=a_semi_sync(replica_enabled=False))
    return a_report(name, state=state, seen=observation, mysql=MySQLState.JOINING)


def test_a_new_member_is_a_learner_first_then_a_voter_then_in_the_sync_set() -> None:
    state, four = JOINING, ("db1", "db2", "db3", "db4")
    assert (state.joining, state.locked, state.required_acks) == (("db4",), ("db4",), 1)
    three = ("db1", "db2", "db3")
    assert rules.advance(state, seen(state, voters=three, missing=["db4"])) == Reshape(three, ("db4",))
    waits = seen(state, voters=three, learners=("db4",), missing=["db4"])
    assert rules.advance(state, waits) is None  # it has not reported yet
    behind = msgspec.structs.replace(silent_replica("db4", state), version=state.version - 1)
    assert rules.advance(state, seen(state, voters=three, learners=("db4",), reports=[behind])) is None
    caught_up = seen(state, voters=three, learners=("db4",), reports=[silent_replica("db4", state)])
    assert rules.advance(state, caught_up) == Reshape(four, ())
    state, verdict = step(state, seen(state, voters=four, reports=[silent_replica("db4", state)]))
    assert isinstance(verdict.command, c.Admit)
    state, verdict = step(state, seen(state))
    assert isinstance(verdict.command, c.GrowSyncSet)
    assert state.required_acks == 1  # a joining member does not count
    state, verdict = step(state, seen(state))
    assert isinstance(verdict.command, c.CompleteJoin)
    assert kinds(state, seen(state)) == "ChangeAcks"  # four data members: two acknowledgements are a majority


def test_a_failover_does_not_count_a_joining_member() -> None:
    state = applied(JOINING, c.BeginFailover(based_on=JOINING.version, cause=c.Cause.MYSQLD_DEAD))
    reports = [a_report(m, state=state, fenced=True, mysql=MySQLState.FENCED) for m in ("db2", "db3")]
    verdict = decide(state, seen(state, missing=["db1", "db4"], reports=reports))
    assert isinstance(verdict.command, c.Promote)
    assert (verdict.command.required_acks, verdict.command.locked) == (1, ("db1", "db4"))


def test_a_witness_joins_when_it_reports_and_an_async_member_when_it_replicates() -> None:
    for role in (MemberRole.WITNESS, MemberRole.ASYNC):
        member = msgspec.structs.replace(a_member("x1", role=role), uid="f00d")
        state = applied(STEADY, c.AddMember(based_on=10, member=member))
        assert state.locked == ()
        missing = seen(state, voters=("db1", "db2", "db3", "x1"), missing=["x1"])
        assert rules.advance(state, missing) is None
        there = seen(state, reports=[a_report("x1", state=state)] if role is MemberRole.ASYNC else [])
        assert rules.advance(state, there) == c.CompleteJoin(based_on=11, member="x1")


def test_a_replica_leaves_the_sync_set_then_raft_then_the_cluster() -> None:
    state = LEAVING
    state, verdict = step(state, seen(state))
    assert isinstance(verdict.command, c.Lockout)
    state, verdict = step(state, seen(state))
    assert isinstance(verdict.command, c.ShrinkSyncSet)
    assert decide(state, seen(state)).reshape == Reshape(("db1", "db2"), ())
    state, verdict = step(state, seen(state, voters=("db1", "db2")))
    assert verdict.command == c.RemoveMember(based_on=12, member="db3")
    assert (state.data_members, state.locked, state.leaving) == (("db1", "db2"), (), "")
    assert decide(state, seen(state)) == Verdict()


def test_the_sync_set_is_maintained_while_a_member_cannot_leave_raft() -> None:
    """db3 has left S, then db2 is lost.

    Raft keeps db3 until db2 is back, but writes must not wait for that."""
    settings = some_settings(durability_policy="available")
    state = a_state(leaving="db3", sync_set=("db1", "db2"), locked=("db3",), settings=settings)
    primary = a_report("db1", state=state, seen=a_source(clients=0))
    verdict = decide(state, seen(state, reports=[primary], missing=["db2"]))
    assert verdict.reshape == Reshape(("db1", "db2"), ())
    assert isinstance(verdict.command, c.Lockout)


def test_a_waiting_removal_does_not_block_a_joining_member() -> None:
    """db2 is lost just after the removal of db3 begins.

    Only the new db4 could acknowledge in db3's place."""
    state = applied(LEAVING, c.AddMember(based_on=10, member=NEW))
    three = ("db1", "db2", "db3")
    verdict = decide(state, seen(state, voters=three, missing=["db2", "db4"]))
    assert verdict.reshape == Reshape(three, ("db4",))
    there = [silent_replica("db4", state)]
    verdict = decide(state, seen(state, voters=three, learners=("db4",), missing=["db2"], reports=there))
    assert verdict.reshape == Reshape((*three, "db4"), ())


def test_a_leaving_member_does_not_return_to_raft() -> None:
    state = a_state(leaving="db3")
    assert rules.advance(state, seen(state, voters=("db1", "db2"))) is None
    assert rules.advance(state, seen(state, voters=("db1", "db2"), learners=("db3",))) is None


def test_a_leaving_member_is_not_admitted_again() -> None:
    state = a_state(leaving="db3", sync_set=("db1", "db2"), locked=("db3",))
    assert kinds(state, seen(state, reports=[silent_replica("db3", state)])) == "Reshape"


def test_the_primary_switches_over_before_it_leaves() -> None:
    state = a_state(leaving="db1")
    state, verdict = step(state, seen(state))
    assert isinstance(verdict.command, c.BeginSwitchover)
    assert verdict.command.target == "db2"


def test_a_cancelled_switchover_ends_the_removal() -> None:
    state = applied(
        a_state(leaving="db1"),
        c.BeginSwitchover(based_on=10, target="db2"),
        c.AbortSwitchover(based_on=11, why="not done in time"),
    )
    assert (state.primary, state.leaving) == ("db1", "")


def test_k_is_lowered_before_a_needed_member_leaves() -> None:
    """k = 2, but only one other replica remains.

    So k must be lowered first, or db3 could never leave."""
    state = a_state(settings=some_settings(durability="all"), required_acks=2, leaving="db3")
    state, verdict = step(state, seen(state))
    assert isinstance(verdict.command, c.ChangeAcks)
    assert state.required_acks == 1
    assert kinds(state, seen(state)) == "Lockout"


def test_a_member_to_be_rebuilt_leaves_the_sync_set_and_is_admitted_for_its_clone() -> None:
    state = a_state(rebuilds={"db3": UUIDS["B"]})
    state, verdict = step(state, seen(state))
    assert isinstance(verdict.command, c.Lockout)
    state, verdict = step(state, seen(state))
    assert isinstance(verdict.command, c.ShrinkSyncSet)
    state, verdict = step(state, seen(state, reports=[silent_replica("db3", state)]))
    assert isinstance(verdict.command, c.Admit)
    assert decide(state, seen(state)) == Verdict()  # it does not return before its rebuild
    other = a_report("db3", state=state, seen=a_replica(server_uuid=UUIDS["C"]))
    state, verdict = step(state, seen(state, reports=[other]))
    assert verdict.command == c.CompleteRebuild(based_on=13, member="db3")
    assert kinds(state, seen(state)) == "GrowSyncSet"


def test_a_member_to_be_rebuilt_is_promoted_only_if_it_is_the_last_choice() -> None:
    """The rebuild is then cancelled: the new primary's data are the cluster's."""
    state = applied(
        a_state(rebuilds={"db2": UUIDS["B"]}), c.BeginFailover(based_on=10, cause=c.Cause.MYSQLD_DEAD, why="lost")
    )
    reports = [a_report(m, state=state, fenced=True, mysql=MySQLState.FENCED) for m in ("db2", "db3")]
    both = decide(state, seen(state, missing=["db1"], reports=reports)).command
    assert isinstance(both, c.Promote)
    assert both.target == "db3"
    assert applied(state, both).rebuilds == state.rebuilds
    db2 = msgspec.structs.replace(both, target="db2")
    assert applied(state, db2).rebuilds == {}


def test_no_switchover_goes_to_a_member_to_be_rebuilt() -> None:
    handed = request_switchover(REBUILDING, seen(REBUILDING, ages={"db2": 99.0}), by="dba")
    assert isinstance(handed, list)
    assert isinstance(request_switchover(REBUILDING, seen(REBUILDING), target="db3", by="dba"), c.BeginSwitchover)


# After a failover the promoted db1 is alone in S. It stays read-only until a replica can acknowledge.
SHORT = a_state(phase=Phase.PROMOTING, sync_set=("db1",), required_acks=1)


def short(**changes: Any) -> ClusterState:
    return msgspec.structs.replace(SHORT, **changes)


def closed(state: ClusterState) -> MemberReport:
    return a_report("db1", state=state, mysql=MySQLState.JOINING)


def test_a_promotion_that_waits_for_a_rebuilt_replica_gets_it() -> None:
    state = short(rebuilds={"db3": UUIDS["B"]})
    other = a_report("db3", state=state, seen=a_replica(server_uuid=UUIDS["C"]))
    view = seen(state, missing=["db2"], reports=[closed(state), other])
    state, verdict = step(state, view)
    assert verdict.command == c.CompleteRebuild(based_on=10, member="db3")
    other = msgspec.structs.replace(other, version=state.version)
    state, verdict = step(state, seen(state, missing=["db2"], reports=[closed(state), other]))
    assert verdict.command == c.GrowSyncSet(based_on=11, member="db3")


def test_a_promotion_that_lacks_replicas_uses_a_leaving_one() -> None:
    for state in (short(retiring=("db3",)), short(leaving="db3")):
        view = seen(state, missing=["db2"], reports=[closed(state)])
        assert decide(state, view).command == c.GrowSyncSet(based_on=10, member="db3")
    locked = short(leaving="db3", locked=("db3",))
    view = seen(locked, missing=["db2"], reports=[closed(locked), silent_replica("db3", locked)])
    assert decide(locked, view).command == c.Admit(based_on=10, member="db3")


def test_a_request_that_waits_for_a_needed_member_has_a_reason() -> None:
    for asked in ({"leaving": "db3"}, {"retiring": ("db3",)}, {"rebuilds": {"db3": UUIDS["B"]}}):
        verdict = decide(a_state(**asked), seen(a_state(**asked), missing=["db2"], version_seconds=1.0))
        assert verdict.command is None
        assert [(r.reason, r.member) for r in verdict.refusals] == [(Reason.WOULD_LOSE_DURABILITY, "db3")]


def test_a_leaving_member_acknowledges_again_if_the_others_are_lost() -> None:
    """db3 is locked out but still in S, because db2 lacks some transactions.

    Then db2 is lost."""
    for asked in ({"leaving": "db3"}, {"retiring": ("db3",)}, {"rebuilds": {"db3": UUIDS["B"]}}):
        state = a_state(locked=("db3",), **asked)
        view = seen(state, missing=["db2"])
        assert decide(state, view).command == c.Admit(based_on=10, member="db3")
        at_once = msgspec.structs.replace(view, version_seconds=1.0)
        assert decide(state, at_once).command is None  # db2 may return soon


def test_a_member_becomes_async_once_it_cannot_acknowledge_any_more() -> None:
    state = applied(STEADY, c.SetMember(based_on=10, member="db3", role=MemberRole.ASYNC))
    assert state.members["db3"].role is MemberRole.DATA
    for expected in (c.Lockout, c.ShrinkSyncSet):
        state, verdict = step(state, seen(state))
        assert isinstance(verdict.command, expected)
    assert decide(state, seen(state)).command is None  # it could still acknowledge
    state, verdict = step(state, seen(state, reports=[silent_replica("db3", state)]))
    assert isinstance(verdict.command, c.Admit)
    state, verdict = step(state, seen(state, reports=[silent_replica("db3", state)]))
    assert isinstance(verdict.command, c.CompleteRetirement)
    assert (state.data_members, state.required_acks, state.retiring) == (("db1", "db2"), 1, ())
    assert decide(state, seen(state)) == Verdict()


def test_an_async_member_acknowledges_before_it_counts() -> None:
    state = applied(WITH_ASYNC, c.SetMember(based_on=10, member="db4", role=MemberRole.DATA))
    assert (state.joining, state.required_acks, state.locked) == (("db4",), 1, ("db4",))
    assert decide(state, seen(state)).command is None  # it still receives without being admitted
    state, verdict = step(state, seen(state, reports=[silent_replica("db4", state)]))
    assert isinstance(verdict.command, c.Admit)
    for expected in (c.GrowSyncSet, c.CompleteJoin):
        state, verdict = step(state, seen(state))
        assert isinstance(verdict.command, expected)
    assert kinds(state, seen(state)) == "ChangeAcks"


def test_a_change_to_async_can_be_cancelled() -> None:
    state = applied(STEADY, c.SetMember(based_on=10, member="db3", role=MemberRole.ASYNC))
    assert isinstance(set_role(state, "db3", MemberRole.DATA), c.SetMember)
    assert set_role(state, "db3", MemberRole.ASYNC) == []
    state = applied(state, c.SetMember(based_on=11, member="db3", role=MemberRole.DATA))
    assert (state.retiring, decide(state, seen(state))) == ((), Verdict())


def test_the_name_of_a_removed_member_can_be_used_again() -> None:
    state = applied(a_state(leaving="db3", sync_set=("db1", "db2")), c.RemoveMember(based_on=10, member="db3"))
    member = Member(name="db3", role=MemberRole.DATA, raft="x:1", api="x:2", mysql="x:3", uid="beef")
    again = rules.request_add(state, member, by="dba")
    assert isinstance(again, c.AddMember)
    assert state.required_gtids == gtids("A:1-50")


def requested_rebuild():
    return applied(REBUILDING, c.AcceptRebuild(member="db3", by="dba"))
