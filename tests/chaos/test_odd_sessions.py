"""Rounds of sessions in odd states that once cost a kill, or left a writer on a former primary."""

from __future__ import annotations

import pytest

from tests.chaos.administrator.run import Plan
from tests.chaos.administrator.sessions import STATES, Fate, Round, a_floor

pytestmark = [pytest.mark.mysql, pytest.mark.netns, pytest.mark.timeout(600)]

WRITERS = ("has-written", "named-lock", "late-named-lock", "never-rolls-back")
DROPPED = ("dropped-temporary-table",)


def readers(engine):
    return [name for name, state in STATES.items() if state.fate is Fate.STAYS and engine not in state.holds_up]


@pytest.fixture(scope="module", params=["semi-sync", "group"])
def floor(request, distribution):
    with a_floor(Plan(seed=0, engine=request.param)) as made:
        yield made


@pytest.mark.parametrize("ending", ["switchover", "controller-stop", "partition"])
def test_writers_do_not_outlive_the_role_and_readers_do(floor, ending):
    assert floor.play(Round(ending, (*readers(floor.engine), *WRITERS), admins=("reader", "named-lock"))) == []


@pytest.mark.only_engine("semi-sync")
def test_an_open_handler_does_not_stop_a_switchover(floor):
    assert floor.play(Round("switchover", ("open-handler",))) == []


@pytest.mark.only_engine("group")
@pytest.mark.parametrize(
    "one",
    [
        Round("election", (*readers("group"), *WRITERS)),
        Round("switchover", DROPPED, admins=DROPPED),
        Round("election", DROPPED),
    ],
    ids=["an election", "a temporary table in a switchover", "a temporary table in an election"],
)
def test_a_group_changes_its_primary_without_a_kill(floor, one):
    assert floor.play(one) == []
