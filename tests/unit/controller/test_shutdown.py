"""Rule R23: a controller that is stopped for good hands the primary over, if that is wanted and can succeed."""

from __future__ import annotations

import asyncio
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.state import Pause, Phase
from raftctl.controller import shutdown
from raftctl.controller.coordination.messages import OperationResult, PreStop
from raftctl.controller.shutdown import Shutdown, stop_lasts
from raftctl.errors import HostError
from raftctl.member_files import restore_mark
from raftctl.member_files.layout import HostLayout
from raftctl.planner.primary.controller_stop import may_leave, plan_stop_switchover
from raftctl.planner.refusal import Reason
from raftctl.planner.view import ClusterView
from raftctl.reports.facts import MySQLState
from tests.support.builders.member_facts import healthy_group
from tests.support.builders.planner_builders import a_channel, a_replica, a_report, a_source, a_state, a_view, applied
from tests.support.builders.settings import some_settings
from tests.support.waiting import until

STEADY, FIVE = a_state(), a_state(data=5)
PAUSED = a_state(paused=Pause(by="ann", reason="", at_ms=0))
ON_DB2 = a_state(primary="db2", epoch=2)


def view_of(state, **more):
    return replace(a_view(state, **more), voters=tuple(state.members))


def reasons(plan):
    assert isinstance(plan, list), plan
    return [refusal.reason for refusal in plan]


# --- the decision ---


def test_the_primary_is_replaced_by_a_switchover_that_is_no_persons_choice():
    command = plan_stop_switchover(STEADY, view_of(STEADY), "db1").command
    assert (type(command), command.target) == (c.BeginSwitchover, "db2")
    assert (command.motive, applied(STEADY, command).switch_back.chosen) == (c.Motive.AUTOMATIC, "")


def test_a_groups_primary_is_replaced():
    answers = healthy_group()
    view = replace(ClusterView.of({name: one.report for name, one in answers.items()}), voters=tuple(answers))
    assert plan_stop_switchover(answers["db1"].state, view, "db1").target == "db2"


@pytest.mark.parametrize(
    ("state", "reason"),
    [
        (PAUSED, Reason.PAUSED),
        (a_state(settings=some_settings(failover_automatic=False)), Reason.AUTOMATIC_OFF),
        (ON_DB2, Reason.NOT_PRIMARY),
    ],
)
def test_no_switchover_that_nobody_wants(state, reason):
    assert reasons(plan_stop_switchover(state, view_of(state), "db1")) == [reason]


@pytest.mark.parametrize(
    "gone",
    [
        {"missing": ["db3"]},
        {"ages": {"db3": 100.0}},
        {"hung_up": {"db3": 0.1}},
        {"reports": [a_report("db3", state=STEADY, leaving=True)]},
    ],
    ids=["never heard", "silent", "hung up", "restarts"],
)
def test_no_switchover_unless_a_majority_of_the_controllers_stays(gone):
    assert reasons(plan_stop_switchover(STEADY, view_of(STEADY, **gone), "db1")) == [Reason.NOT_REPORTING]


def test_no_switchover_to_a_member_whose_controller_has_just_ended():
    assert plan_stop_switchover(FIVE, view_of(FIVE, hung_up={"db2": 0.1}), "db1").target == "db3"


def test_a_former_primary_needs_its_controller_until_it_replicates():
    def is_done(state=ON_DB2, mysql=None, **channel):
        seen = a_replica(channel=a_channel(**{"source": "db2"} | channel))
        return may_leave(ON_DB2, a_report("db1", state=state, seen=seen, mysql=mysql))

    assert is_done()
    assert is_done(mysql=MySQLState.DOWN)
    assert not is_done(state=replace(ON_DB2, epoch=1))
    assert not is_done(mysql=MySQLState.FENCED)
    assert not is_done(receiver="OFF")
    assert not is_done(applier_running=False)
    assert not is_done(source="db3")
    silent = a_replica(channel=a_channel(source="db2"), semi_sync=a_source(acks=0).semi_sync)
    assert not may_leave(ON_DB2, a_report("db1", state=ON_DB2, seen=silent))


def test_a_new_primary_needs_its_controller_until_it_is_writable():
    assert may_leave(ON_DB2, a_report("db2", state=ON_DB2))
    assert not may_leave(ON_DB2, a_report("db2", state=ON_DB2, mysql=MySQLState.FENCED))


# --- which stop lasts ---


class Services:
    def __init__(self, answer):
        self._answer = answer

    def is_controller_stopped_for_good(self, *, timeout):
        if isinstance(self._answer, HostError):
            raise self._answer
        return self._answer


@pytest.mark.parametrize(("answer", "lasts"), [(True, True), (False, False), (HostError("no answer"), False)])
async def test_a_stop_lasts_only_if_the_service_manager_says_so(tmp_path, answer, lasts):
    assert await stop_lasts(Services(answer), HostLayout(str(tmp_path)), str(tmp_path)) is lasts


async def test_raftctls_own_stop_does_not_last(tmp_path):
    layout = HostLayout(str(tmp_path))
    Path(layout.restart_pending).touch()  # noqa: ASYNC240
    assert not await stop_lasts(Services(True), layout, layout.state)


async def test_a_stop_during_a_restore_does_not_last(tmp_path):
    (tmp_path / restore_mark.HOLD.name).touch()
    assert not await stop_lasts(Services(True), HostLayout(str(tmp_path)), str(tmp_path))


# --- the stopping controller ---


class Stopping:
    """A controller whose leader gives these answers in turn. An accepted request begins a switchover."""

    def __init__(self, me, state, *answers):
        self.state, self.gone, self.asked, self.looks = state, set(), [], 0
        self.report, self._answers = a_report(me, state=state), list(answers)
        stop = Shutdown(me=me, state=self._look, raft=self._raft, report=lambda: self.report, ask=self._ask)
        self.task = asyncio.create_task(stop.prepare())

    def _look(self):
        self.looks += 1
        return self.state

    def _raft(self):
        voters = tuple(self.state.members)
        return SimpleNamespace(voters=voters, connected=set(voters) - self.gone, applied_index=0)

    async def _ask(self, request, _timeout):
        self.asked.append(request)
        is_accepted = self._answers.pop(0) if self._answers else False
        if is_accepted:
            self.state = replace(self.state, phase=Phase.SWITCHOVER, primary="", previous_primary="db1", epoch=2)
        return OperationResult(applied=is_accepted, text="" if is_accepted else "refused")

    async def stays(self):
        """Whether it is still there after it has looked at the state several times."""
        enough = self.looks + 10
        await until(lambda: self.task.done() or self.looks > enough)
        return not self.task.done()


def following_db2(member):
    return a_report(member, state=ON_DB2, seen=a_replica(channel=a_channel(source="db2")))


async def test_it_asks_again_after_a_refusal_and_stays_until_its_mysqld_follows():
    db1 = Stopping("db1", STEADY, False, True)
    await until(lambda: db1.state.phase is Phase.SWITCHOVER)
    assert await db1.stays()
    db1.state = ON_DB2
    assert await db1.stays()
    db1.report = following_db2("db1")
    await db1.task
    assert db1.asked == [PreStop(is_controller=True)] * 2


async def test_a_replicas_controller_stays_for_a_switchover_that_is_under_way():
    db3 = Stopping("db3", replace(STEADY, phase=Phase.PREPARING, target="db2"))
    assert await db3.stays()
    db3.state, db3.report = ON_DB2, following_db2("db3")
    await db3.task
    assert db3.asked == []


async def test_the_target_of_a_switchover_hands_the_primary_over_again(monkeypatch):
    monkeypatch.setattr(shutdown, "TOGETHER_SECONDS", 0.1)
    db2 = Stopping("db2", replace(STEADY, phase=Phase.PREPARING, target="db2"), True)
    assert await db2.stays()
    db2.state, db2.report = ON_DB2, a_report("db2", state=ON_DB2)
    await until(lambda: db2.asked)
    assert await db2.stays()
    db2.state = replace(STEADY, epoch=3)
    db2.report = a_report("db2", state=db2.state)
    await db2.task
    assert db2.asked == [PreStop(is_controller=True)]


async def test_it_does_not_ask_in_a_pause_because_an_earlier_leader_would_agree():
    db1 = Stopping("db1", PAUSED)
    await db1.task
    assert db1.asked == []


async def test_it_does_not_ask_if_other_controllers_stop_a_moment_later():
    db1 = Stopping("db1", STEADY)
    await until(lambda: db1.looks)
    db1.gone = {"db2"}
    await db1.task
    assert db1.asked == []


@pytest.mark.parametrize("is_accepted", [False, True], ids=["refused", "it never ends"])
async def test_the_stop_goes_on_without_a_complete_switchover(monkeypatch, is_accepted):
    for name in ("TOGETHER_SECONDS", "ASKING_SECONDS", "SWITCHOVER_SECONDS"):
        monkeypatch.setattr(shutdown, name, 0.1)
    db1 = Stopping("db1", STEADY, is_accepted)
    await asyncio.wait_for(db1.task, 30)
    assert db1.asked
    assert db1.state.phase is (Phase.SWITCHOVER if is_accepted else Phase.STEADY)
