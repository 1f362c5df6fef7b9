"""The order in which bootstrap changes running hosts, and when it stops."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from raftctl import __version__
from raftctl.bootstrap import rolling
from raftctl.cluster.state import Pause, StandIn
from raftctl.errors import RaftctlError, RefusedError
from raftctl.reports.facts import MySQLState
from raftctl.runner.steps import Runner
from tests.support.builders.member_facts import cluster_state, cut_off, healthy, with_mysql_state, with_state


class Hosts:
    """The API of three controllers of an old release; db1 is the primary. `becomes` is a controller's new answer."""

    def __init__(self, answers, becomes=lambda facts: facts):
        self.members = answers["db1"].state.members
        self.new = {name: becomes(replace(facts, version=__version__)) for name, facts in answers.items()}
        self.answers = {name: replace(facts, version="1.5.0") for name, facts in answers.items()}
        self.changed = []

    def fetch_all(self, *_):
        return self.answers

    def upgrade(self, monkeypatch, names=("db1", "db2", "db3")):
        def restart(host, *, again):
            self.answers[host.name] = self.new[host.name]

        monkeypatch.setattr(rolling, "start_units", restart)
        plans = [SimpleNamespace(host=SimpleNamespace(name=name, member=self.members[name])) for name in names]
        steps = rolling.change_in_turn(
            self,
            self.members,
            plans,
            set_up=lambda plan: self.changed.append(plan.host.name),
            progress=lambda _: None,
            timeout=0,
        )
        Runner().run(steps, print)


def test_the_primary_comes_last(monkeypatch):
    hosts = Hosts(healthy())
    hosts.upgrade(monkeypatch)
    assert hosts.changed == ["db2", "db3", "db1"]


def test_the_controllers_that_commits_need_stay_while_a_witness_stands_in(monkeypatch):
    state = cluster_state(data=("db1", "db2"), witnesses=("w1",), sync_set=("db1",), stand_in=StandIn("w1", log=7))
    hosts = Hosts(healthy(state=state))
    with pytest.raises(RefusedError) as refused:
        hosts.upgrade(monkeypatch, ("w1", "db1", "db2"))
    assert (hosts.changed, "durability_policy=available" in refused.value.hint) == (["db2"], True)
    assert [len(rolling.check_stand_in(state, names)) for names in (["db2"], ["db2", "w1"], ["db1"])] == [0, 1, 1]


def test_a_controller_that_does_not_answer_comes_first(monkeypatch):
    hosts = Hosts(healthy())
    hosts.answers["db3"] = "connection refused"
    hosts.upgrade(monkeypatch)
    assert hosts.changed == ["db3", "db2", "db1"]


def test_no_controller_stops_while_another_one_is_missing(monkeypatch):
    hosts = Hosts(healthy())
    hosts.answers["db3"] = "connection refused"
    with pytest.raises(RaftctlError):
        hosts.upgrade(monkeypatch, ("db1", "db2"))
    assert hosts.changed == []


@pytest.mark.parametrize(
    "becomes",
    [
        lambda _: "connection refused",
        lambda facts: replace(facts, version="1.5.0"),
        lambda facts: with_mysql_state(facts, MySQLState.UNRESPONSIVE),
    ],
    ids=["does not start", "is still the old program", "cannot reach its mysqld"],
)
def test_a_release_that_fails_on_the_first_host_reaches_no_other(becomes, monkeypatch):
    hosts = Hosts(healthy(), becomes)
    with pytest.raises(RaftctlError):
        hosts.upgrade(monkeypatch)
    assert hosts.changed == ["db2"]


@pytest.mark.parametrize("answer", ["connection refused", MySQLState.UNRESPONSIVE, MySQLState.DOWN])
def test_nor_does_it_when_bootstrap_is_repeated(answer, monkeypatch):
    hosts = Hosts(healthy())
    hosts.answers["db2"] = with_mysql_state(hosts.new["db2"], answer) if isinstance(answer, MySQLState) else answer
    with pytest.raises(RaftctlError):
        hosts.upgrade(monkeypatch, ("db1", "db3"))
    assert hosts.changed == []


def test_a_controller_without_contact_to_the_others_comes_first(monkeypatch):
    hosts = Hosts(healthy())
    hosts.answers = cut_off(hosts.answers, "db3")
    hosts.upgrade(monkeypatch)
    assert hosts.changed == ["db3", "db2", "db1"]


def test_a_cluster_without_a_working_primary_can_be_upgraded(monkeypatch):
    answers = healthy()
    hosts = Hosts(answers | {"db1": with_mysql_state(answers["db1"], MySQLState.UNRESPONSIVE)})
    hosts.upgrade(monkeypatch, ("db2", "db3"))
    assert hosts.changed == ["db2", "db3"]


def test_an_issue_from_before_does_not_stop_the_upgrade(monkeypatch):
    hosts = Hosts(with_state(healthy(), paused=Pause("upgrade", "ann", 0)))
    hosts.upgrade(monkeypatch)
    assert hosts.changed == ["db2", "db3", "db1"]
