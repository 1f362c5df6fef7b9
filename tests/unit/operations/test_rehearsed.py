"""When a rolling operation may go on to the next member."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from raftctl.client import rehearsed, variables
from raftctl.client.rehearsed import doubts, rehearse_now, require_proof
from raftctl.cluster.state import ServerCertificate
from raftctl.errors import RefusedError, UsageError
from raftctl.reports.facts import PathFailure
from raftctl.waiting import Deadline
from tests.support.builders.member_facts import cluster_state, healthy, replace

NAMES = ("db1", "db2", "db3")
STATE = cluster_state(certificates=dict.fromkeys(NAMES, ServerCertificate("certificate", "authority")))


def answers(**changed):
    """Each member has rehearsed with each one a second ago, except as `changed` says."""
    recent = dict.fromkeys(NAMES, 1.0)
    return {name: replace(one, rehearsed=recent | changed.get(name, {})) for name, one in healthy(state=STATE).items()}


def test_rehearsals_that_began_after_the_change_prove_the_member():
    assert doubts(STATE, answers(db1={"db3": 99.0}), "db2", 2.0) == []


@pytest.mark.parametrize(("follower", "source"), [("db3", "db2"), ("db2", "db3"), ("db2", "db2")])
def test_a_rehearsal_from_before_the_change_proves_nothing(follower, source):
    assert len(doubts(STATE, answers(**{follower: {source: 3.0}}), "db2", 2.0)) == 1


def test_a_member_that_could_not_take_over_needs_no_proof():
    silent = answers() | {"db2": "no answer"}
    assert doubts(replace(STATE, sync_set=("db1", "db3")), silent, "db2", 2.0) == []
    assert doubts(STATE, silent, "db3", 2.0)


def test_no_rehearsal_is_awaited_between_controllers_that_do_not_hear_each_other():
    told = answers(db3={"db2": 99.0})
    deaf = replace(told["db3"], report=replace(told["db3"].report, unheard=("db2",)))
    assert doubts(STATE, told | {"db3": deaf}, "db2", 2.0) == []


def test_a_failure_that_lasts_stops_the_operation_with_its_error(monkeypatch):
    monkeypatch.setattr(rehearsed, "FAILING_SECONDS", 0.0)
    told = answers()
    report = replace(told["db3"].report, failed_paths={"db2": PathFailure(2003, "connection refused")})
    api = SimpleNamespace(fetch_all=lambda *_: told | {"db3": replace(told["db3"], report=report)})
    with pytest.raises(RefusedError) as refusal:
        require_proof(api, STATE, "db2", changed_at=-1e9, progress=lambda _: None)
    assert refusal.value.reason == "not-proven"
    assert "connection refused" in str(refusal.value.causes[0])


def an_api(state, seconds_ago):
    told = {
        name: replace(one, state=state, rehearsed=dict.fromkeys(NAMES, seconds_ago)) for name, one in answers().items()
    }
    return SimpleNamespace(fetch=lambda *_: told["db1"], fetch_all=lambda *_: told)


@pytest.mark.parametrize(
    ("state", "seconds_ago"),
    [(STATE, 5.0), (replace(STATE, sync_set=("db1", "db3")), 0.0), (replace(STATE, locked=("db2",)), 0.0)],
)
def test_a_rehearsal_on_request_fails_if_it_is_old_or_the_member_cannot_take_over(state, seconds_ago):
    with pytest.raises(RefusedError) as refusal:
        rehearse_now(an_api(state, seconds_ago), state.members, "db2", print, Deadline(0))
    assert refusal.value.reason == "not-proven"


def test_a_rehearsal_on_request_needs_a_member():
    assert rehearse_now(an_api(STATE, 0.0), STATE.members, "db2", print, Deadline(0))
    with pytest.raises(UsageError):
        rehearse_now(an_api(STATE, 0.0), STATE.members, "db9", print, Deadline(0))


def test_a_trial_of_settings_ends_at_the_member_that_no_rehearsal_proves(monkeypatch):
    monkeypatch.setattr(rehearsed, "PROOF_SECONDS", 0.0)
    monkeypatch.setattr(variables, "FIRST_TRIAL_SECONDS", 0.0)
    api, holding = an_api(STATE, 5.0), {}

    def post(members, _, request, __):
        if request.action == "hold":
            holding.update(dict.fromkeys(members, request.values))
        return {"in_force": True}

    api.post = post
    with pytest.raises(RefusedError) as refusal, variables.on_trial(api, STATE.members, {"a": "1"}, print, STATE):
        pytest.fail("the values have reached the log")
    assert (refusal.value.reason, holding) == ("not-proven", {"db1": {}})
