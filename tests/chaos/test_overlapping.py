"""Rounds of the overlapping run whose order once did harm, or would without the budget and the proofs."""

from __future__ import annotations

import math

import pytest

from raftctl.cluster.events import Event
from raftctl.status.model import IssueCode
from tests.chaos.administrator.overlap import Round, an_office
from tests.chaos.administrator.run import Plan
from tests.chaos.run import tell

pytestmark = [pytest.mark.mysql, pytest.mark.netns, pytest.mark.timeout(1200)]

BEGINS = (Event.PLANNED_STOP, Event.BEGIN_REBUILD)
ENDS = (Event.PLANNED_STOP_ENDED, Event.COMPLETE_REBUILD)


@pytest.fixture(scope="module", params=["semi-sync", "group"])
def office(request, distribution):
    with an_office(Plan(seed=0, engine=request.param), tell) as made:
        made.pause_max = math.inf  # the run measures that; these tests check the order
        yield made


@pytest.mark.parametrize(
    "one",
    [Round("restart", "rebuild", delay=3.0), Round("rebuild", "restart"), Round("restart", "systemctl", delay=3.0)],
    ids=lambda one: one.name,
)
def test_two_members_are_never_taken_away_together(office, one):
    index = office.stage.history()[-1].index
    assert office.play(one) == []
    away, most = set(), 0
    for entry in office.stage.history():
        if entry.index > index and entry.kind in (*BEGINS, *ENDS):
            away = away | {entry.member} if entry.kind in BEGINS else away - {entry.member}
            most = max(most, len(away))
    assert most == 1


def test_a_restart_stops_at_the_first_member_that_has_moved_to_another_port(office):
    stage, primary = office.stage, office.stage.healthy_primary()
    first = next(name for name in stage.sandbox.layout.names if name != primary)
    with office.option("port"):
        stopped = office.run("restart --yes")
        troubled = {one.member for one in stage.status().issues if one.code is not IssueCode.SINGLE_POINT_OF_FAILURE}
    assert office.run(f"member rehearse {first} --timeout 20s").code == 1
    assert (stopped.code, troubled - {None}) == (1, {first}), stopped
    assert "-> 3307" in stopped.errors
    continued = office.run(f"{stopped.continuation} --yes")
    assert continued.code == 0, continued
    assert stage.status().health == "ok"
    assert office.run(f"member rehearse {first}").code == 0


def test_a_restart_that_would_move_the_socket_is_refused_before_any_stop(office):
    index = office.stage.history()[-1].index
    with office.option("socket"):
        refused = office.run("restart --yes")
    assert (refused.code, "(invalid-options)" in refused.errors) == (1, True), refused
    assert Event.PLANNED_STOP not in {entry.kind for entry in office.stage.history() if entry.index > index}
