"""Detection of commits and appliers that make no progress."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from raftctl.cluster.gtid import GTIDSet
from raftctl.planner.local.stalls import (
    APPLIER_REST_SECONDS,
    APPLIER_REST_SECONDS_MAX,
    APPLIER_SECONDS,
    CLOSED_SECONDS,
    JOIN_SECONDS,
    JOINED_SECONDS,
    ApplierRetryBackoff,
    JoinBackoff,
    StalledCommits,
    Stopwatch,
    closed_primary,
    stalled_applier,
)
from raftctl.reports.group_view import GroupMember, GroupState, GroupView
from raftctl.reports.observation import MySQLObservation, SemiSync
from tests.support.builders.planner_builders import a_channel, a_replica

UUID = "aaaaaaaa-0000-0000-0000-000000000001"


def waiting(*, owned: str, sessions: int = 1, clients: int = 1) -> MySQLObservation:
    return MySQLObservation(
        server_uuid=UUID,
        server_id=1,
        version="9.7.4",
        read_only=False,
        super_read_only=False,
        offline_mode=False,
        gtid_owned=GTIDSet.parse(owned),
        gtid_executed=GTIDSet(),
        gtid_purged=GTIDSet(),
        gtid_received=GTIDSet(),
        channel=None,
        semi_sync=SemiSync(
            source_enabled=True,
            source_status=True,
            required_acks=1,
            wait_sessions=sessions,
            clients=clients,
            replica_enabled=False,
            replica_status=False,
        ),
    )


def test_changing_commits_are_not_stalled() -> None:
    stalled_commits = StalledCommits()
    for second in range(10):
        stalled_commits.note(waiting(owned=f"{UUID}:{second + 1}"), float(second))
        assert not stalled_commits.is_due(float(second))


def test_a_commit_that_waits_for_a_second_is_stalled() -> None:
    stalled_commits = StalledCommits()
    stalled_commits.note(waiting(owned=f"{UUID}:1"), 0.0)
    stalled_commits.note(waiting(owned=f"{UUID}:1-3"), 0.5)  # others queue behind it
    assert not stalled_commits.is_due(0.9)
    assert stalled_commits.is_due(1.0)


def test_nudges_that_do_not_help_become_rare() -> None:
    stalled_commits = StalledCommits()
    stalled_commits.note(waiting(owned=f"{UUID}:1"), 0.0)
    stalled_commits.acks_flushed(1.0)
    stalled_commits.note(waiting(owned=f"{UUID}:1-2"), 2.0)
    assert not stalled_commits.is_due(2.0)
    assert stalled_commits.is_due(3.0)


def test_progress_ends_a_stall() -> None:
    stalled_commits = StalledCommits()
    stalled_commits.note(waiting(owned=f"{UUID}:1"), 0.0)
    stalled_commits.note(waiting(owned="", sessions=0), 0.5)
    assert not stalled_commits.is_due(100.0)


def test_another_replica_that_connects_while_commits_wait_is_noticed_once() -> None:
    stalled_commits = StalledCommits()
    stalled_commits.note(waiting(owned="", sessions=0, clients=0), 0.0)
    stalled_commits.note(waiting(owned=f"{UUID}:1", clients=1), 0.1)
    assert not stalled_commits.replica_connected
    stalled_commits.note(waiting(owned=f"{UUID}:1", clients=2), 0.2)
    assert stalled_commits.replica_connected
    stalled_commits.acks_flushed(0.2)
    stalled_commits.note(waiting(owned=f"{UUID}:1", clients=2), 0.3)
    assert not stalled_commits.replica_connected


def test_a_server_that_does_not_answer_is_not_stalled() -> None:
    stalled_commits = StalledCommits()
    stalled_commits.note(waiting(owned=f"{UUID}:1"), 0.0)
    stalled_commits.note(None, 0.5)
    assert not stalled_commits.is_due(100.0)


def received(*, executed: str) -> MySQLObservation:
    replica = waiting(owned="", sessions=0)
    received = GTIDSet.parse(f"{UUID}:1-9")
    return msgspec.structs.replace(replica, gtid_executed=GTIDSet.parse(executed), gtid_received=received)


def test_a_working_applier_is_not_stalled() -> None:
    applier = stalled_applier()
    for second in range(1, 9):
        applier.note(received(executed=f"{UUID}:1-{second}"), 10.0 * second)
        assert not applier.is_due(10.0 * second)


def test_an_applier_without_progress_is_stalled() -> None:
    applier = stalled_applier()
    applier.note(received(executed=f"{UUID}:1-5"), 1.0)
    applier.note(received(executed=f"{UUID}:1-5"), 1.0 + APPLIER_SECONDS)
    assert applier.is_due(1.0 + APPLIER_SECONDS)


def test_the_applier_of_a_mysql_group_can_stall_too() -> None:
    applier = stalled_applier()
    group = GroupView(UUID, gtid_received=GTIDSet.parse(f"{UUID}:1-9"))
    seen = msgspec.structs.replace(received(executed=f"{UUID}:1-5"), gtid_received=GTIDSet(), group=group)
    applier.note(seen, 1.0)
    assert applier.is_due(1.0 + APPLIER_SECONDS)


def test_an_idle_applier_is_not_stalled() -> None:
    applier = stalled_applier()
    applier.note(received(executed=f"{UUID}:1-5"), 1.0)
    applier.note(received(executed=f"{UUID}:1-9"), 2.0)
    assert not applier.is_due(100.0)
    applier.note(None, 3.0)
    assert not applier.is_due(100.0)


def a_primary(*, is_primary: bool = True, **changes: Any) -> GroupView:
    return GroupView(
        UUID, members=(GroupMember(UUID, "db1:3306", GroupState.ONLINE, is_primary=is_primary),), **changes
    )


@pytest.mark.parametrize(
    ("changes", "stays"),
    [
        ({}, True),
        ({"read_only": False}, False),
        ({"group": a_primary(applier_queue=1)}, False),
        ({"group": a_primary(certifier_queue=1)}, False),
        ({"group": a_primary(gtid_received=GTIDSet.parse(f"{UUID}:1-9"))}, False),
        ({"group": a_primary(is_primary=False)}, False),
    ],
    ids=["closed", "open", "it applies", "it certifies", "it has received more", "a replica"],
)
def test_a_new_primary_may_be_read_only_until_it_has_applied_everything(changes: dict[str, Any], stays: bool) -> None:
    primary = closed_primary()
    seen = a_replica(**{"gtid_executed": GTIDSet.parse(f"{UUID}:1-5"), "group": a_primary()} | changes)
    primary.note(msgspec.structs.replace(seen, gtid_received=GTIDSet()), 0.0)
    assert not primary.is_due(CLOSED_SECONDS - 1.0)
    assert primary.is_due(CLOSED_SECONDS) == stays


FAILED = a_replica(channel=a_channel(applier_running=False, applier_error_code=1317))
RUNNING = a_replica()


def test_each_failure_of_the_applier_makes_the_pause_longer() -> None:
    rest, now, pauses = ApplierRetryBackoff(), 0.0, []
    for _ in range(6):
        rest.note(FAILED, now)
        begun = now
        while not rest.is_due(now):
            now += 0.5
        pauses.append(now - begun)
        rest.tried(now)
        rest.note(RUNNING, now + 0.1)
        assert not rest.is_due(now + 1000.0), "it runs"
    assert pauses == [5.0, 10.0, 20.0, 40.0, 60.0, 60.0]


def test_an_applier_that_cannot_start_is_tried_rarely() -> None:
    rest = ApplierRetryBackoff()
    rest.note(FAILED, 0.0)
    rest.tried(APPLIER_REST_SECONDS)
    rest.note(FAILED, APPLIER_REST_SECONDS)
    assert not rest.is_due(2 * APPLIER_REST_SECONDS)
    assert rest.is_due(3 * APPLIER_REST_SECONDS)


def test_a_long_run_without_an_error_resets_the_pause() -> None:
    rest = ApplierRetryBackoff()
    rest.note(FAILED, 0.0)
    rest.tried(5.0)
    rest.note(RUNNING, 6.0)
    rest.note(RUNNING, 6.0 + APPLIER_REST_SECONDS_MAX)
    rest.note(FAILED, 100.0)
    assert rest.is_due(100.0 + APPLIER_REST_SECONDS)


def test_an_applier_that_was_stopped_without_an_error_needs_no_pause() -> None:
    rest = ApplierRetryBackoff()
    rest.note(a_replica(channel=a_channel(applier_running=False)), 0.0)
    assert not rest.is_due(1000.0)


def test_attempts_to_join_a_group_become_rare_until_one_succeeds() -> None:
    backoff, now = JoinBackoff(), 100.0
    for pause in (JOIN_SECONDS, 2 * JOIN_SECONDS, 4 * JOIN_SECONDS):
        assert backoff.is_due(now)
        backoff.failed(now)
        assert not backoff.is_due(now + pause - 0.1)
        now += pause
    me = GroupMember(UUID, "db1:3306", GroupState.ONLINE, is_primary=False)
    inside = a_replica(group=GroupView(UUID, members=(me,)))
    backoff.failed(now)
    for later in (0.0, JOINED_SECONDS):
        backoff.note(inside, now + later)
    now += JOINED_SECONDS
    backoff.failed(now)
    assert backoff.is_due(now + JOIN_SECONDS)


def test_a_stopwatch_counts_only_the_time_without_a_break() -> None:
    watch = Stopwatch()
    truths = (True, True, False, True, True, True)
    assert [watch.note(is_true, float(now)) for now, is_true in enumerate(truths)] == [0, 1, 0, 0, 1, 2]
    assert (watch.note(True, 6.0, anew=True), watch.seconds(9.0)) == (0, 3)
    watch.stop()
    assert watch.seconds(10.0) == 0
