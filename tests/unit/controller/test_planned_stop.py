"""A planned stop of the primary gives up its switchover only after a refusal has lasted."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from raftctl.cluster.state import Phase
from raftctl.controller.mysqld_unit import pre_stop
from raftctl.errors import RefusedError
from raftctl.planner.refusal import Reason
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
