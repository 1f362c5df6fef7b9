"""A leader that waits for members which it does not hear lets another controller lead. Leadership never circles."""

from __future__ import annotations

import itertools
from types import SimpleNamespace

import msgspec
import pytest

from raftctl.cluster import commands as c
from raftctl.cluster.state import Engine, Phase
from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.coordination.leader import Leader
from raftctl.planner.engines import rules_for
from raftctl.planner.primary.lease import next_leaders
from raftctl.reports.facts import MySQLState
from tests.support.builders.planner_builders import a_change, a_replica, a_report, a_state, a_view

replace = msgspec.structs.replace
STOPPED = a_replica(channel=None)
# The state, and the command that ends its wait. mysqld of db1 is down with semi-sync; a group has lost all members.
WAITS = {
    "to begin": (lambda n: a_state(data=n), c.BeginFailover),
    "to promote": (lambda n: a_change(Phase.FAILOVER, data=n), c.Promote),
    "to end a group": (lambda n: a_state(data=n, engine=Engine.GROUP), c.BeginFailover),
    "to bootstrap a group": (lambda n: a_change(Phase.FAILOVER, data=n, engine=Engine.GROUP), c.Promote),
}


def view_of(leader, state, cuts, *, healthy=False, **changes):
    """`cuts`: the pairs of controllers that cannot reach each other."""

    def unheard(name):
        return tuple(other for other in state.members if {name, other} in cuts)

    def report(name):
        told = {"unheard": unheard(name), "hears_primary": state.primary not in unheard(name)} | changes
        if healthy:
            return a_report(name, state=state, **told)
        if name == "db1" and state.engine is Engine.SEMI_SYNC:
            return a_report(name, state=state, mysql=MySQLState.DOWN, **told)
        is_fenced = state.phase is Phase.FAILOVER
        return a_report(name, state=state, seen=STOPPED, mysql=MySQLState.FENCED, fenced=is_fenced, **told)

    view = a_view(state, reports=[report(name) for name in state.members], missing=unheard(leader))
    return replace(view, voters=tuple(state.members))


def follow(leader, state, cuts, **changes):
    """Return the leaders in their order, and the command of the last one."""
    leaders = [leader]
    while True:
        view = view_of(leaders[-1], state, cuts, **changes)
        verdict = rules_for(state.engine).decide(state, view)
        if not (successors := next_leaders(state, view, verdict)):
            return leaders, verdict.command
        assert successors[0] not in leaders, (cuts, leaders, successors)
        leaders.append(successors[0])


@pytest.mark.parametrize("wait", WAITS)
def test_a_controller_that_hears_both_replicas_takes_over(wait):
    make, ends = WAITS[wait]
    leaders, command = follow("db2", make(3), [{"db2", "db3"}])
    assert (leaders, type(command)) == (["db2", "db1"], ends)


@pytest.mark.parametrize("wait", WAITS)
def test_with_up_to_four_cuts_among_five_a_controller_that_hears_all_ends_the_wait(wait):
    make, ends = WAITS[wait]
    state = make(5)
    links = [set(pair) for pair in itertools.combinations(state.members, 2)]
    for cuts in (cuts for count in range(5) for cuts in itertools.combinations(links, count)):
        if sum("db2" in cut for cut in cuts) <= 2:  # db2 has a majority
            _, command = follow("db2", state, cuts)
            if set(state.members) - set().union(*cuts):
                assert isinstance(command, ends), cuts


def test_a_leader_stays_if_nothing_waits_or_if_the_others_do_not_tell():
    assert follow("db2", a_state(), [{"db2", "db3"}], healthy=True)[0] == ["db2"]
    assert follow("db2", a_state(), [{"db2", "db3"}], unheard=None) == (["db2"], None)


def test_a_replica_that_the_new_primary_needs_is_reached():
    state = a_state(sync_set=("db1",), locked=("db2", "db3"), data=3)
    state = replace(state, rebuilds={"db2": STOPPED.server_uuid})
    assert follow("db2", state, [{"db2", "db3"}], healthy=True)[0] == ["db2", "db1"]


@pytest.mark.parametrize(("silence", "successors"), [(2.05, ()), (2.2, ("db1",))])
def test_the_death_of_a_member_moves_no_leader(silence, successors):
    """db1's last report is 0.1 s old. It says that db3 is heard, which proves something only after the deadline."""
    state = a_state()
    view = view_of("db2", state, [])
    view.members["db2"] = replace(view.members["db2"], report=replace(view.members["db2"].report, unheard=("db3",)))
    view.members["db3"] = replace(view.members["db3"], age=silence)
    assert next_leaders(state, view, rules_for(state.engine).decide(state, view)) == successors


async def test_the_leader_asks_raft_for_it(monkeypatch):
    asked, log = [], ClusterLog()
    log.state = a_change(Phase.FAILOVER)
    leader = Leader(
        log=log, raft=SimpleNamespace(transfer_leadership=asked.append, status=lambda: SimpleNamespace(leader="db2"))
    )
    leader._current = True
    monkeypatch.setattr(leader, "view", lambda: view_of("db2", log.state, [{"db2", "db3"}]))
    await leader._decide()
    assert asked == [("db1",)]
