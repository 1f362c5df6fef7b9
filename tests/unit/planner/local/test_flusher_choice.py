"""When a replica's channel goes through its flusher, and what its report says about that."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.cluster.state import Engine, MemberRole, Phase
from raftctl.planner.local.flusher import (
    BLOCKED,
    BLOCKED_SECONDS,
    REPORTED_SECONDS,
    RETURN_SECONDS,
    SOUND_SECONDS,
    FlusherChoice,
    FlusherFacts,
)
from raftctl.reports.facts import MySQLState
from tests.support.builders.planner_builders import a_channel, a_member, a_replica, a_report, a_state
from tests.support.builders.settings import some_settings

STEADY = a_state()
SOURCE = a_report("db1", state=STEADY)
WORKS, DEAD = FlusherFacts("", is_allowed=True), FlusherFacts("it does not run", is_allowed=True)
DIRECT, THROUGH = a_replica(), a_replica(channel=a_channel(flusher=True))
UNREACHED = a_replica(channel=a_channel(flusher=True, receiver="CONNECTING", receiver_error_code=2003))


def wants(choice, now, seen=DIRECT, facts=WORKS, state=STEADY, source=SOURCE):
    choice.note(state, "db2", seen, facts, source, now)
    return choice.is_wanted


def in_use():
    choice = FlusherChoice()
    assert wants(choice, 0.0, THROUGH)
    return choice


@pytest.mark.parametrize("seen", [DIRECT, THROUGH])
@pytest.mark.parametrize("trouble", ["", None])
def test_it_is_not_used_before_the_cluster_version_has_risen(seen, trouble):
    assert not wants(FlusherChoice(), 0.0, seen, FlusherFacts(trouble, is_allowed=False))


@pytest.mark.parametrize(
    ("changes", "report"),
    [
        ({"settings": some_settings(acknowledge_from="memory")}, ""),
        ({"settings": some_settings(durability="async"), "required_acks": 0}, ""),
        ({"engine": Engine.GROUP}, None),
        ({"members": [a_member("db1"), a_member("db2", role=MemberRole.ASYNC), a_member("db3")]}, None),
    ],
    ids=["memory", "async durability", "a group", "an async member"],
)
def test_it_is_used_only_where_a_commit_waits_for_this_disk(changes, report):
    choice = in_use()
    assert (wants(choice, 1.0, THROUGH, state=a_state(**changes)), choice.report) == (False, report)


@pytest.mark.parametrize("seen", [DIRECT, THROUGH])
def test_a_restarted_controller_changes_nothing_before_it_has_asked(seen):
    assert wants(FlusherChoice(), 0.0, seen, FlusherFacts(None, is_allowed=True)) == seen.uses_flusher


def test_one_failure_ends_its_use_and_the_pause_doubles():
    choice, now = in_use(), 1.0
    for pause in (RETURN_SECONDS, 2 * RETURN_SECONDS, 4 * RETURN_SECONDS):
        assert not wants(choice, now, THROUGH, DEAD)
        assert not wants(choice, now + 0.5, THROUGH, DEAD), "still the same failure"
        assert [wants(choice, now + pause + late) for late in (-0.1, 0.0)] == [False, True]
        now += pause + 1.0


def test_a_failure_after_a_long_time_counts_as_the_first():
    choice = in_use()
    wants(choice, 1.0, THROUGH, DEAD)
    for now in (10.0, 10.0 + SOUND_SECONDS):
        assert wants(choice, now, THROUGH)
    wants(choice, 100.0, THROUGH, DEAD)
    assert wants(choice, 100.0 + RETURN_SECONDS)


def test_a_flusher_that_starts_late_is_used_at_once():
    choice = FlusherChoice()
    assert [wants(choice, 0.0, facts=DEAD), wants(choice, 0.1)] == [False, True]


def test_it_returns_only_from_a_connection_that_works_in_a_steady_cluster():
    choice = in_use()
    wants(choice, 1.0, THROUGH, DEAD)
    assert not wants(choice, 100.0, a_replica(channel=a_channel(receiver="CONNECTING")))
    assert not wants(choice, 101.0, state=replace(STEADY, phase=Phase.PROMOTING))
    assert wants(choice, 102.0)


@pytest.mark.parametrize(
    ("source", "stays"),
    [
        (SOURCE, False),
        (None, True),
        (a_report("db1", state=STEADY, mysql=MySQLState.DOWN), True),
        (a_report("db3", state=STEADY), True),
    ],
    ids=["up", "silent", "down", "not the channel's"],
)
def test_it_is_blamed_for_an_unreachable_source_only_if_that_is_up(source, stays):
    choice = in_use()
    assert wants(choice, 1.0, UNREACHED, source=source)
    assert wants(choice, 1.0 + BLOCKED_SECONDS, UNREACHED, source=source) == stays


def test_only_lasting_trouble_is_reported():
    choice, reports = FlusherChoice(), []
    for now, facts in ((0.0, WORKS), (1.0, DEAD), (1.0 + REPORTED_SECONDS, DEAD), (20.0, WORKS)):
        wants(choice, now, facts=facts)
        reports.append(choice.report)
    assert reports == ["", None, DEAD.trouble, ""]


def test_a_flusher_that_is_blocked_again_and_again_is_reported():
    choice = in_use()
    for now in (100.0, 200.0, 300.0):
        assert wants(choice, now)
        wants(choice, now + 1, UNREACHED)
        assert not wants(choice, now + 1 + BLOCKED_SECONDS, UNREACHED)
    for now in (304.0, 304.0 + REPORTED_SECONDS):
        assert not wants(choice, now)
    assert choice.report == BLOCKED
