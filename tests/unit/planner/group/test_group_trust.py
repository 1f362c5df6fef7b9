"""Rule R25 in a MySQL group: an isolated member serves nobody, and raftctl chooses no member that lacks rows."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.apply import apply
from raftctl.cluster.request_bodies import FailoverRequest
from raftctl.cluster.state import ClusterState, Engine, MemberRole, Phase
from raftctl.planner.group.leader import decide
from raftctl.planner.group.memory import EXPELLED_SECONDS
from raftctl.planner.local import actions as do
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.planner.local.memory import Memory
from raftctl.planner.refusal import Reason
from raftctl.planner.requests import plan_request
from raftctl.reports.facts import Fitness, MemberReport
from raftctl.reports.group_view import GroupMember, GroupState, GroupView
from raftctl.reports.observation import MySQLObservation
from tests.support.builders.planner_builders import (
    a_change,
    a_channel,
    a_member,
    a_replica,
    a_report,
    a_source,
    a_state,
    a_view,
)

STATE = a_state(engine=Engine.GROUP)
ALL = ("db1", "db2", "db3")
EMPTIED = Fitness(emptied=("shop.legacy",))


def seen_by(
    me: str, members: tuple[str, ...] = ALL, *, lost: tuple[str, ...] = (), changes: int = 3, **more: Any
) -> MySQLObservation:
    inside = tuple(
        GroupMember(m, f"{m}:3306", GroupState.UNREACHABLE if m in lost else GroupState.ONLINE, m == members[0])
        for m in members
    )
    group = GroupView(me, f"100:{changes}" if members else "", inside, settings={"member_weight": "50"})
    return (a_source if group.is_primary else a_replica)(
        server_uuid=me, server_id=int(me[-1]), channel=None, group=group, **more
    )


class Controller:
    def __init__(self, me: str, state: ClusterState = STATE, **known: Any) -> None:
        self._memory, self._state, self._known = Memory(me, 0.0), state, {"confirmed": True} | known

    def sees(self, seen: MySQLObservation, now: float = 0.0, *others: MySQLObservation) -> tuple[do.Action, ...]:
        reports = {one.server_uuid: a_report(one.server_uuid, state=self._state, seen=one) for one in others}
        known = Circumstances(reports=reports, **self._known)
        return self._memory.observed(self._state, ProbeResult(1, seen), known, now).actions


@pytest.mark.parametrize("confirmed", [True, False])
@pytest.mark.parametrize("me", ["db1", "db3"])
def test_a_member_without_a_majority_refuses_applications_first(me: str, confirmed: bool) -> None:
    cut_off = seen_by(me, lost=tuple(m for m in ALL if m != me))
    assert Controller(me, confirmed=confirmed).sees(cut_off)[0] == do.RefuseClients(is_cut_off=True)
    assert Controller(me, confirmed=confirmed).sees(seen_by(me, ()))[0] == do.RefuseClients()


@pytest.mark.parametrize("confirmed", [True, False])
def test_neither_silent_controllers_nor_a_lost_minority_stop_the_service(confirmed: bool) -> None:
    actions = Controller("db1", confirmed=confirmed).sees(seen_by("db1", lost=("db3",)))
    assert not any(isinstance(action, do.RefuseClients) for action in actions)


def test_a_member_that_has_slept_through_its_expulsion_believes_the_others() -> None:
    others = [seen_by(m, ("db2", "db3"), changes=4) for m in ("db2", "db3")]
    assert Controller("db1").sees(seen_by("db1"), 0.0, *others)[0] == do.RefuseClients(is_cut_off=True)
    assert do.DisableOfflineMode() not in Controller("db1").sees(seen_by("db1", offline_mode=True), 0.0, *others)
    rejoined = seen_by("db1", ("db2", "db3", "db1"), changes=5, offline_mode=True)
    assert do.DisableOfflineMode() in Controller("db1").sees(rejoined, 0.0, *others)


@pytest.mark.parametrize(
    ("seconds", "others", "serves"),
    [(1.0, (), False), (1.0, (seen_by("db2"),), True), (EXPELLED_SECONDS + 1, (), True)],
    ids=["it may have been expelled", "another member agrees", "no other controller answers"],
)
def test_it_serves_again_once_its_majority_is_real(seconds: float, others: tuple[Any, ...], serves: bool) -> None:
    db1 = Controller("db1")
    db1.sees(seen_by("db1", lost=("db2", "db3")))
    assert (do.DisableOfflineMode() in db1.sees(seen_by("db1", offline_mode=True), seconds, *others)) is serves


def test_an_old_snapshot_does_not_disconnect_the_readers_of_a_member_that_has_become_async() -> None:
    replicating = replace(seen_by("db3", ()), channel=a_channel())
    assert Controller("db3", confirmed=False).sees(replicating) == ()
    assert Controller("db3").sees(replicating)[0] == do.RefuseClients()


@pytest.mark.parametrize("me", ["db1", "db3"])
def test_it_serves_again_without_a_quorum_of_controllers(me: str) -> None:
    member, back = Controller(me, confirmed=False), seen_by(me, offline_mode=True)
    member.sees(seen_by(me, lost=tuple(m for m in ALL if m != me)))
    assert member.sees(back, 1.0) == ()
    assert member.sees(back, EXPELLED_SECONDS + 1) == (do.DisableOfflineMode(),)


@pytest.mark.parametrize(
    ("seen", "known"),
    [
        (seen_by("db1", lost=("db2", "db3")), {}),
        (seen_by("db1", ("db1",)), {}),
        (replace(seen_by("db1"), group=replace(seen_by("db1").group, view_id="200:3")), {}),
        (seen_by("db1", super_read_only=True, read_only=True), {}),
        (replace(seen_by("db1", ("db2", "db1")), read_only=False), {}),
        (seen_by("db1", ("db2", "db1")), {"incomplete": True}),
        (seen_by("db1", ("db2", "db1")), {"state": replace(STATE, locked=("db1",))}),
    ],
    ids=[
        "no majority",
        "too few for strict",
        "another group",
        "being elected",
        "stepping down",
        "half copied",
        "locked out",
    ],
)
def test_what_stays_offline_without_a_quorum_of_controllers(seen: MySQLObservation, known: dict[str, Any]) -> None:
    db1 = Controller("db1", confirmed=False, **known)
    db1.sees(seen_by("db1", lost=("db2", "db3")))
    assert db1.sees(replace(seen, offline_mode=True), EXPELLED_SECONDS + 1) == ()


# --- rows in doubt ------------------------------------------------------------------------------------


def test_a_member_that_lacks_rows_asks_not_to_be_elected() -> None:
    db2 = Controller("db2", fitness=EMPTIED)
    db2.sees(seen_by("db2"))
    assert do.ChangeGroupSettings((("member_weight", "0"),)) in db2.sees(seen_by("db2"), 1.0)


@pytest.mark.parametrize(
    ("state", "known"),
    [
        (STATE, {"disk_waits_seconds": 60.0}),
        (a_state(engine=Engine.GROUP, members=[a_member("db1"), a_member("db2", priority=-100), a_member("db3")]), {}),
    ],
    ids=["a stalled disk", "the lowest priority"],
)
def test_any_whole_member_is_elected_before_it(state: ClusterState, known: dict[str, Any]) -> None:
    assert do.ChangeGroupSettings((("member_weight", "1"),)) in Controller("db2", state, **known).sees(seen_by("db2"))


def test_the_history_says_so_if_the_group_elects_it_anyway() -> None:
    reports = [a_report(m, state=STATE, seen=seen_by(m, ("db2", "db3")), fitness=EMPTIED) for m in ("db2", "db3")]
    followed = decide(STATE, a_view(STATE, reports=reports, missing=["db1"])).command
    assert (type(followed), followed.lacks_rows) == (c.FollowGroup, True)


def test_it_founds_the_group_only_if_a_person_accepts_that() -> None:
    lost = a_change(Phase.FAILOVER, engine=Engine.GROUP)

    def left(name: str, executed: str, **report: Any) -> MemberReport:
        return a_report(name, state=lost, seen=seen_by(name, (), executed=executed), fenced=True, **report)

    db1, db2 = left("db1", "A:1-100"), left("db2", "A:1-101", fitness=EMPTIED)
    assert decide(lost, a_view(lost, reports=[db1, db2, left("db3", "A:1-101")])).command.target == "db3"
    view = a_view(lost, reports=[db1, db2, left("db3", "A:1-100")])
    assert [refusal.reason for refusal in decide(lost, view).refusals] == [Reason.WOULD_LOSE_WRITES]
    assert "force-members" in decide(lost, view).refusals[0].text, "db1 is back, so that cannot be the advice"
    assert isinstance(plan_request(lost, view, FailoverRequest(by="ann", accept_data_loss=True)).command, c.AcceptLoss)


def test_it_goes_on_as_the_last_of_two_only_if_a_person_accepts_that() -> None:
    members = [a_member("db1"), a_member("db2"), a_member("w1", role=MemberRole.WITNESS)]
    state = a_state(engine=Engine.GROUP, members=members)
    alone = a_report("db2", state=state, seen=seen_by("db2", ("db1", "db2"), lost=("db1",)))
    assert decide(state, a_view(state, reports=[alone], missing=["db1"])).command.cause is c.Cause.LAST_OF_TWO
    view = a_view(state, reports=[replace(alone, fitness=EMPTIED)], missing=["db1"])
    assert [refusal.reason for refusal in decide(state, view).refusals] == [Reason.WOULD_LOSE_WRITES]
    began = plan_request(state, view, FailoverRequest(by="ann", accept_data_loss=True)).command
    assert (began.cause, began.target, began.accepts_loss) == (c.Cause.LAST_OF_TWO, "db2", True)


def test_a_group_of_two_starts_again_on_its_whole_primary_once_that_is_back() -> None:
    members = [a_member("db1"), a_member("db2"), a_member("w1", role=MemberRole.WITNESS)]
    state = a_state(engine=Engine.GROUP, members=members)
    alone = a_report("db2", state=state, seen=seen_by("db2", ("db1", "db2"), lost=("db1",)), fitness=EMPTIED)
    view = a_view(state, reports=[a_report("db1", state=state, seen=seen_by("db1", ())), alone])
    view = replace(view, members={m: replace(seen, receiving_age=60.0) for m, seen in view.members.items()})
    asked = plan_request(state, view, FailoverRequest(by="ann", accept_data_loss=True)).command
    for began, cause in ((decide(state, view).command, c.Cause.GROUP_LOST), (asked, c.Cause.REQUESTED)):
        assert (began.cause, began.target) == (cause, "")
        lost, _ = apply(state, began, state.version + 1)
        left = [
            a_report(m, state=lost, seen=seen_by(m, ()), fenced=True, fitness=fitness)
            for m, fitness in (("db1", Fitness()), ("db2", EMPTIED))
        ]
        assert decide(lost, a_view(lost, reports=left)).command.target == "db1"
