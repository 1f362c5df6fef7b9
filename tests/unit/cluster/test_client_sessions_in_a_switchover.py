"""Which sessions a planned switchover waits for, closes and ends."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.cluster.state import Phase
from raftctl.planner.evidence.reports import awaits_drain, is_outdated_primary, may_drain
from raftctl.reports.clients import DRAIN_SECONDS_MAX, ClientSession, left_open, next_round, still_open
from tests.support.builders.planner_builders import a_report, a_state
from tests.support.builders.settings import some_settings

LONG = {"busy_seconds": 9.0}


@pytest.mark.parametrize(
    ("fields", "is_routed", "is_late", "fate"),
    [
        ({}, True, False, "close"),
        ({"busy_seconds": 1.0}, True, False, "close"),
        ({"busy_seconds": 1.0, "writes": True}, True, True, "end"),
        ({}, True, True, "stay"),
        ({"busy_seconds": 0.2, "writes": True}, True, True, "stay"),
        (LONG, True, False, "stay"),
        (LONG | {"writes": True}, False, False, "end"),
        (LONG, False, True, "stay"),
        (LONG | {"keeps_tables_open": True}, False, False, "end"),
        ({"busy_seconds": 2.0, "keeps_tables_open": True}, False, True, "stay"),
        (LONG | {"keeps_tables_open": True, "changes_schema": True}, False, True, "stay"),
        ({"busy_seconds": 1.0, "writes": True}, False, True, "stay"),
        (LONG | {"writes": True, "changes_schema": True}, True, True, "stay"),
        ({"busy_seconds": 0.0, "writes": True, "changes_schema": True}, True, False, "close"),
        (LONG | {"is_client": False}, True, True, "stay"),
    ],
)
def test_the_fate_of_a_session(fields, is_routed, is_late, fate):
    one = ClientSession(5, **fields)
    found = next_round([one], {5} if is_routed else (), last_old=5, grace=3.0, is_late=is_late)
    assert found == {"close": ([], [one], {5}), "end": ([one], [], set()), "stay": ([], [], set())}[fate]


def test_a_young_session_may_end_by_itself():
    sessions = [ClientSession(5), ClientSession(6)]
    assert next_round(sessions, {5, 6}, last_old=5, grace=3.0, is_late=False) == ([], [], {5, 6})


def test_a_drain_leaves_the_routed_sessions_that_it_has_not_killed():
    idle, reader, writer, direct = (ClientSession(number, writes=number == 3) for number in (1, 2, 3, 4))
    assert left_open([idle, reader, writer, direct], {1, 2, 3}, ended=[reader, writer]) == [idle, reader]


def test_the_next_transaction_of_a_session_is_not_waited_for():
    same, other = ClientSession(1, transaction=7), ClientSession(2, transaction=7)
    assert still_open([same, other], [same, replace(other, transaction=8), ClientSession(3)]) == [same]


def test_only_a_working_primary_is_drained():
    state = a_state()
    report = a_report(state.primary, state=state)
    assert may_drain(state, report)
    assert not may_drain(replace(state, settings=some_settings(switchover_grace=0.0)), report)
    assert not may_drain(state, replace(report, mysql=replace(report.mysql, damage="a page")))


def test_the_old_primarys_last_look_does_not_count_in_the_next_epoch():
    state = a_state()
    report = a_report(state.primary, state=state)
    assert is_outdated_primary(replace(state, primary="db2", epoch=state.epoch + 1), report)
    assert not is_outdated_primary(replace(state, primary="db2"), report), "its group may just have elected it"
    assert not is_outdated_primary(replace(state, epoch=state.epoch + 1), report)


def test_nobody_waits_for_a_drain_that_cannot_end():
    state = replace(a_state(), phase=Phase.SWITCHOVER, version=9)
    draining = replace(a_report("db1", state=state), drained_version=8)
    assert awaits_drain(state, draining, 1.0)
    assert not awaits_drain(state, draining, DRAIN_SECONDS_MAX + 1)
    assert not awaits_drain(replace(state, phase=Phase.FAILOVER), draining, 0.0)
    for report in (None, replace(draining, drained_version=None), replace(draining, drained_version=9)):
        assert not awaits_drain(state, report, 0.0)
