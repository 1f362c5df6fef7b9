"""A planned stop of the primary gives up its switchover only after a refusal has lasted, and waits for its turn."""

from __future__ import annotations

import itertools
from types import SimpleNamespace
from unittest import mock

import pytest

from raftctl.cluster.state import Engine, Phase
from raftctl.controller.mysqld_unit import pre_stop
from raftctl.errors import MySQLError, NoQuorumError, RefusedError
from raftctl.planner.refusal import Reason
from raftctl.reports.group_view import GroupState
from raftctl.waiting import Deadline


class RefusedStop(pre_stop._PlannedStop):
    """A stop of db1. The leader refuses so many requests, and then makes db2 the primary."""

    def __init__(self, refusals):
        self._config, self._api = SimpleNamespace(node="db1", member_here=None), self
        self.refusals, self.requests, self.primary = refusals, 0, "db1"

    def post(self, *_):
        self.requests += 1
        if self.requests <= self.refusals:
            raise RefusedError("db2 is not connected to the primary", reason=Reason.NOT_REPLICATING)
        self.primary = "db2"

    def _facts(self):
        return SimpleNamespace(state=SimpleNamespace(primary=self.primary, phase=Phase.STEADY))

    def _is_closed(self):
        return self.primary != "db1"

    _replicates = _is_closed


def test_a_refusal_of_a_moment_does_not_end_the_switchover():
    stop = RefusedStop(refusals=1)
    stop.switch_over(Deadline(60))
    assert (stop.primary, stop.requests) == ("db2", 2)


def test_a_refusal_that_lasts_does_not_use_up_the_timeout():
    deadline = Deadline(60)
    with pytest.raises(RefusedError):
        RefusedStop(refusals=float("inf")).switch_over(deadline)
    assert not deadline.has_passed


def test_a_stop_without_time_does_not_wait_for_the_end_of_a_refusal():
    with pytest.raises(RefusedError):
        RefusedStop(refusals=3).switch_over(Deadline(0))


class ScriptedStop(RefusedStop):
    """Each request begins the next switchover. `ends`: who is the primary after each, some looks later."""

    def __init__(self, *ends):
        super().__init__(refusals=0)
        self._ends, self._looks_left = list(ends), 0

    def post(self, *_):
        assert not self._looks_left, "a switchover is under way"
        self.requests, self._looks_left, self.primary = self.requests + 1, 3, self._ends.pop(0)

    def _facts(self):
        if not self._looks_left:
            return super()._facts()
        self._looks_left -= 1
        return SimpleNamespace(state=SimpleNamespace(primary="", last_primary="db1", phase=Phase.SWITCHOVER))


def test_a_cancelled_switchover_is_followed_by_one_to_the_next_successor():
    stop = ScriptedStop("db1", "db3")
    stop.switch_over(Deadline(60))
    assert (stop.primary, stop.requests) == ("db3", 2)


class WaitingStop(RefusedStop):
    def __init__(self, *answers):
        super().__init__(refusals=0)
        self.answers = list(answers)

    def post(self, *_):
        if error := self.answers.pop(0):
            raise error


ANOTHER = RefusedError("db2 is being rebuilt", reason=Reason.ANOTHER_ABSENCE)


NO_LEADER = NoQuorumError("no leader")


@pytest.mark.parametrize("answer", [None, NO_LEADER, RefusedError("another refusal", reason="not-found"), ANOTHER])
def test_only_another_absence_delays_a_stop(answer):
    assert bool(WaitingStop(answer).ask_for_turn()) is (answer is ANOTHER)


def test_an_election_does_not_end_the_wait():
    stop = WaitingStop(ANOTHER, NO_LEADER, ANOTHER, None)
    assert (stop.await_turn(), stop.answers) == (True, [])


@pytest.mark.parametrize(("limit", "answer"), [("TURN_SECONDS", ANOTHER), ("UNANSWERED_SECONDS", NO_LEADER)])
def test_a_stop_goes_on_when_its_turn_does_not_come(monkeypatch, limit, answer):
    monkeypatch.setattr(pre_stop, limit, 0.0)
    assert not WaitingStop(answer).await_turn()


class LeavingStop(pre_stop._PlannedStop):
    """The primary of a group. `looks`: what each look at whether it is closed finds, and then the last for ever."""

    def __init__(self, *looks):
        self._config, self._state, self._endpoint = SimpleNamespace(engine=Engine.GROUP), None, None
        self._looks = itertools.chain(looks, itertools.repeat(looks[-1]))

    def _is_closed(self):
        return next(self._looks)


@pytest.mark.parametrize(
    ("error", "state", "looks", "is_spared"),
    [
        (None, GroupState.OFFLINE, (False, True), True),
        (MySQLError("the session was ended"), GroupState.OFFLINE, (True,), True),
        (MySQLError("it cannot leave"), GroupState.ONLINE, (True,), False),
        (None, GroupState.OFFLINE, (False,), False),
    ],
)
def test_a_member_that_has_left_its_group_is_not_killed_for_one_failed_look(
    monkeypatch, error, state, looks, is_spared
):
    monkeypatch.setattr(pre_stop, "connect", mock.MagicMock())
    monkeypatch.setattr(pre_stop, "fencing", mock.Mock())
    view = SimpleNamespace(has_majority=True, state=state)
    monkeypatch.setattr(
        pre_stop, "plugin", SimpleNamespace(read_view=lambda _: view, leave=mock.Mock(side_effect=error))
    )
    assert LeavingStop(*looks)._leave_group() is is_spared
