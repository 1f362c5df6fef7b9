"""Who becomes the primary during an upgrade of MySQL."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.cluster.state import Engine, Phase
from raftctl.planner.engines import rules_for
from raftctl.planner.plans import Data, GroupContext
from raftctl.planner.refusal import Reason
from tests.support.builders.planner_builders import a_change, a_context, a_replica, a_report, a_state, a_view
from tests.unit.planner.group.test_group_requests import RULES, STATE, seen_by

OLD, NEW = "8.0.40-31", "8.4.2"


@pytest.mark.parametrize(
    ("versions", "target", "expected"),
    [
        ((OLD, NEW, OLD), "", "db3"),
        ((OLD, NEW, OLD), "db2", Reason.NEWER_MYSQL),
        ((OLD, NEW, NEW), "", Reason.LAST_OLD_MEMBER),
        (("8.4.9", "8.4.10", "8.4.10"), "db2", Reason.LAST_OLD_MEMBER),
        (("8.4.2-1", "8.4.2-2", NEW), "db2", "db2"),
    ],
)
def test_a_group_switches_over_only_to_its_lowest_version(versions, target, expected):
    seen = {m: replace(seen_by(m), version=version) for m, version in zip(STATE.members, versions, strict=True)}
    view = a_view(STATE, reports=[a_report(m, state=STATE, seen=seen[m]) for m in seen])
    decided = RULES.request_switchover(STATE, view, target=target, by="ann")
    assert (decided[0].reason if isinstance(decided, list) else decided.target) == expected


def test_a_switchover_prefers_the_old_series():
    state = a_state()
    view = a_view(state, reports=[a_report("db3", state=state, seen=a_replica(version=OLD))])
    assert rules_for(state.engine).request_switchover(state, view, by="ann").target == "db3"


@pytest.mark.parametrize("engine", Engine)
@pytest.mark.parametrize(("on_db2", "winner"), [("A:1-100", "db3"), ("A:1-101", "db2")])
def test_the_old_series_wins_a_failover_unless_it_lacks_a_write(engine, on_db2, winner):
    state = a_change(Phase.FAILOVER, engine=engine)
    seen = {"db1": a_replica(), "db2": a_replica(executed=on_db2), "db3": a_replica(version=OLD)}
    reports = [a_report(m, state=state, seen=seen[m], fenced=state.epoch) for m in seen]
    assert rules_for(engine).decide(state, a_view(state, reports=reports)).command.target == winner


def test_a_member_that_is_too_old_for_its_group_neither_joins_nor_clones():
    context = a_context(data=Data.INCOMPLETE, group=GroupContext(newer_primary=NEW))
    plan = RULES.decide_local(STATE, "db2", a_replica(channel=None, version=OLD, offline_mode=True), context)
    assert (plan.actions, OLD in plan.note, NEW in plan.note) == ((), True, True)
