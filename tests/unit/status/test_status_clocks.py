"""`status` names a clock that is so far off that its member accepts no certificate, whoever has read it."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.reports.clocks import ClockFacts
from raftctl.reports.facts import CertificateFacts
from raftctl.status.advice import problems
from raftctl.status.clocks import clock_issues
from raftctl.status.entry import Case
from raftctl.status.evidence import DirectAnswer, gather_evidence
from tests.support.builders import member_facts as f

DAY = 86400.0
VALID = CertificateFacts("0A", days_left=3000.0, authorities=("0B",), days_old=650.0)
WELL = {name: replace(facts, certificate=VALID) for name, facts in f.healthy().items()}
WITHOUT_DB3 = f.cut_off(WELL, "db3") | {"db3": "no answer"}


def named(answers):
    """Return for each wrong clock whether it cuts its member off."""
    issues = clock_issues(gather_evidence(f.cluster_state().members, answers))
    return {issue.member: issue.case is Case.CUT_OFF for issue in issues}


def hung_up(days):
    return DirectAnswer(None, "it hung up", clock_ahead_seconds=days * DAY)


@pytest.mark.parametrize(("days", "is_cut_off"), [(-700, True), (-600, False), (0.001, False), (3100, True)])
def test_a_compared_clock_cuts_its_member_off_only_outside_the_period_of_a_certificate(days, is_cut_off):
    told = replace(WELL["db1"], clocks=ClockFacts(0.0, {"db3": days * DAY}, 3))
    assert named(WELL | {"db1": told}) == {"db3": is_cut_off}


@pytest.mark.parametrize("days", [-2000, 9000])
def test_a_controller_has_read_the_clock_of_an_unconnected_member(days):
    told = replace(WITHOUT_DB3["db1"], far_clocks={"db3": days * DAY})
    assert named(WITHOUT_DB3 | {"db1": told}) == {"db3": True}


@pytest.mark.parametrize("certificate", [None, replace(VALID, days_left=-100.0)])
def test_the_controller_with_the_wrong_clock_blames_itself(certificate):
    alone = replace(WELL["db3"], connected=(), certificate=certificate, far_clocks={"db1": 9e7, "db2": 9e7})
    assert named({"db1": "no answer", "db2": "no answer", "db3": alone}) == {"db3": True}


def test_the_command_has_read_the_clock_itself():
    assert named(WITHOUT_DB3 | {"db3": hung_up(-2000)}) == {"db3": True}
    assert named(dict.fromkeys(WELL, hung_up(-2000))) == dict.fromkeys(WELL, True)


def test_the_controllers_know_better_than_the_command():
    assert named(WELL | {"db3": hung_up(3)}) == {}


ALONE = replace(f.cut_off(WELL, "db3")["db3"], certificate=None, far_clocks={"db1": 9e7, "db2": 9e7})
VIEWS = {
    "of the command": WITHOUT_DB3 | {"db3": hung_up(-2000)},
    "of the others": WITHOUT_DB3 | {"db1": replace(WITHOUT_DB3["db1"], far_clocks={"db3": -2000 * DAY})},
    "its own": {"db1": "no answer", "db2": "no answer", "db3": ALONE},
}


@pytest.mark.parametrize("answers", VIEWS.values(), ids=VIEWS)
def test_the_clock_is_the_one_cause_in_each_view(answers):
    (problem,) = problems(f.status_of(members={}, answers=answers))
    assert [(issue.code, issue.member) for issue in problem.causes] == [("clock-wrong", "db3")]
    assert "member-unreachable" in {issue.code for issue in problem.consequences}
