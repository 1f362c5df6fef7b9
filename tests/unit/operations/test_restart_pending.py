"""`restart --pending` does not take a member's silence for "no setting waits"."""

from types import SimpleNamespace

import pytest

from raftctl.client.cluster import PATIENT_SECONDS
from raftctl.cluster.variables import VariablesReport
from raftctl.operations.restart import RollingRestart
from tests.support.builders.member_facts import healthy, replace, status_of


class HostsReached(Exception):
    """The members are chosen, and the checks over SSH would begin."""


def reach_host(name):
    raise HostsReached


def cluster_with_slow_primary(*, answers_after, waiting):
    """db1 answers after `answers_after` seconds. A setting waits for a restart on the members in `waiting`."""
    report = VariablesReport(1, pending={"innodb_read_io_threads": None})
    answers = {
        name: replace(facts, report=replace(facts.report, variables=report)) if name in waiting else facts
        for name, facts in healthy(leader="db2").items()
    }
    members = answers["db2"].state.members
    asked = []

    def status(timeout=None):
        asked.append(timeout or 1.0)
        in_time = max(asked) >= answers_after  # once it has answered, it is fast again
        return status_of(members=members, answers=answers if in_time else answers | {"db1": "timed out"})

    inventory = SimpleNamespace(full_name=lambda name, _: name, host=reach_host)
    return SimpleNamespace(status=status, require_quorum=status, inventory=inventory)


@pytest.mark.parametrize(("typed", "left"), [((), ["db2", "db3", "db1"]), (("db1",), ["db1"])])
def test_a_slow_member_is_restarted_too(typed, left):
    cluster = cluster_with_slow_primary(answers_after=3.0, waiting=("db1", "db2", "db3"))
    rolling = RollingRestart(cluster, print, timeout=None)
    with pytest.raises(HostsReached):
        rolling.prepare(typed, print, only_pending=True)
    assert (rolling.left, rolling.pending_unknown) == (left, [])


@pytest.mark.parametrize(("typed", "unknown"), [((), ["db1"]), (("db2",), [])])
def test_a_silent_member_is_reported_if_it_was_asked_for(typed, unknown):
    cluster = cluster_with_slow_primary(answers_after=PATIENT_SECONDS + 1, waiting=("db1",))
    rolling = RollingRestart(cluster, print, timeout=None)
    assert rolling.prepare(typed, print, only_pending=True) == []
    assert rolling.pending_unknown == unknown
