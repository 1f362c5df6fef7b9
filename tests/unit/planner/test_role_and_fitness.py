"""An async member gets the role data only if it is fit, and makes no other member unfit."""

from __future__ import annotations

import pytest

from raftctl.cluster.commands import SetMember
from raftctl.cluster.state import MemberRole
from raftctl.planner.refusal import Reason
from raftctl.planner.semi_sync import membership_rules
from raftctl.reports.facts import Fitness, Shared
from tests.support.builders.planner_builders import a_member, a_report, a_state, a_view

FILTER = "replicate_ignore_db = scratch"
PLAIN, FILTERED = Fitness(shared=Shared("8.4.2", ())), Fitness(shared=Shared("8.4.2", (FILTER,)))


def set_data(own, *data, **view):
    members = [*(a_member(f"db{n + 1}") for n in range(len(data))), a_member("ro1", role=MemberRole.ASYNC)]
    state = a_state(members=members)
    verdicts = zip(members, (*data, own), strict=True)
    reports = [a_report(member.name, state=state, fitness=fitness) for member, fitness in verdicts]
    return membership_rules.request_set(
        state, a_view(state, reports=reports, **view), "ro1", role=MemberRole.DATA, by=""
    )


@pytest.mark.parametrize("view", [{}, {"ages": {"db3": 60.0}}, {"missing": ["db3"]}], ids=str)
def test_a_member_that_lacks_the_common_filter_is_refused(view):
    (refusal,) = set_data(PLAIN, FILTERED, FILTERED, FILTERED, **view)
    assert (refusal.reason, refusal.member, FILTER in refusal.text) == (Reason.INVALID_ROLE, "ro1", True)


def test_a_member_that_would_be_unfit_is_refused():
    (refusal,) = set_data(Fitness(unfit_as_data="no redo log", shared=PLAIN.shared), PLAIN, PLAIN)
    assert (refusal.reason, "no redo log" in refusal.text) == (Reason.INVALID_ROLE, True)


def test_a_member_must_have_been_checked():
    assert [refusal.reason for refusal in set_data(Fitness(), PLAIN, PLAIN)] == [Reason.NOT_REPORTING]


@pytest.mark.parametrize(
    "members",
    [(FILTERED, FILTERED, FILTERED), (PLAIN, PLAIN, FILTERED), (PLAIN, FILTERED)],
    ids=["the same filter", "a replica is unfit already", "there is no replica"],
)
def test_a_member_that_harms_nobody_is_accepted(members):
    assert isinstance(set_data(*members), SetMember)
