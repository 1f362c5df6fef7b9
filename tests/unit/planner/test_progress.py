"""Rule R18: when a primary has stalled, when something moves, and what ends a wait for replicas."""

from __future__ import annotations

import pytest

from raftctl.cluster import commands as c
from raftctl.cluster.state import Phase
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.planner.local.memory import Memory
from raftctl.planner.local.stalls import Acks, Sessions, StallJudge, WriteTest
from raftctl.planner.semi_sync import membership_rules
from raftctl.planner.semi_sync.failover import consider_failover
from raftctl.planner.semi_sync.sync_set import maintain
from raftctl.reports.facts import STALLED_SECONDS, MySQLState
from tests.support.builders.planner_builders import UUIDS, a_channel, a_replica, a_report, a_source, a_state, a_view

WORKS, HANGS = WriteTest(), WriteTest(hangs_since=1.0)
SLOW, COMMITTING = Sessions(slow=3), Sessions(slow=3, committing=3, tests=1, hanging_tests=1)


def shown(look, *, seconds=30, acks=Acks.NOT_AWAITED):
    """Look once a second. Return when `status` first shows a stall, where, and whether it spares the primary."""
    judge = StallJudge()
    for now in range(1, seconds):
        sessions, test, logged = look(now)
        judge.note(sessions, test, now, logged_bytes=logged, acks=acks)
        if judge.stall and judge.stall.seconds >= STALLED_SECONDS:
            return now, judge.stall.where, judge.stall.is_on_purpose
    return None


@pytest.mark.parametrize(
    ("look", "found"),
    [
        pytest.param(lambda _: (Sessions(), WORKS, 0), None, id="idle"),
        pytest.param(lambda _: (SLOW, WORKS, 0), None, id="a long statement"),
        pytest.param(lambda now: (SLOW, WriteTest(now - now % 3), 0), None, id="each test takes three seconds"),
        pytest.param(lambda now: (COMMITTING, WORKS, 1000 * now), None, id="a large commit"),
        pytest.param(lambda _: (SLOW, HANGS, 0), (5, "innodb", False), id="InnoDB"),
        pytest.param(lambda _: (Sessions(blocked=9), HANGS, 0), (5, "innodb", False), id="a lock's holder hangs"),
        pytest.param(lambda _: (COMMITTING, WORKS, 7), (5, "commit", False), id="the commit"),
        pytest.param(
            lambda now: (COMMITTING, WriteTest(now) if now % 2 else WORKS, 7),
            (5, "commit", False),
            id="and a slow test",
        ),
        pytest.param(lambda _: (Sessions(locked=1), HANGS, 0), (5, "lock", True), id="global read lock"),
        pytest.param(lambda now: (Sessions(locked=now % 2), WORKS, 0), (5, "lock", True), id="a client that gives up"),
        pytest.param(lambda _: (Sessions(blocked=1), WORKS, 0), (5, "lock", True), id="a locked table"),
        pytest.param(lambda _: (Sessions(), WriteTest(refusal="no"), 0), (5, "refused", True), id="an error"),
    ],
)
def test_only_writes_that_cannot_finish_are_a_stall(look, found):
    assert shown(look) == found


def test_commits_that_wait_for_replicas_are_not_the_primarys_fault():
    assert shown(lambda _: (COMMITTING, WORKS, 7), acks=Acks.AWAITED) is None


def test_new_commits_behind_ignored_acknowledgements_are_no_progress():
    assert shown(lambda now: (COMMITTING, WORKS, 1000 * now), acks=Acks.IGNORED) == (5, "commit", False)


def joining(**changes):
    return ProbeResult(1, a_replica(channel=a_channel(receiver="OFF"), **changes))


@pytest.mark.parametrize(
    ("probe", "moved_at"),
    [
        pytest.param(lambda now: joining(executed=f"A:1-{100 + now}"), 29, id="applies"),
        pytest.param(lambda _: joining(owned="A:101"), 29, id="one long transaction"),
        pytest.param(lambda now: joining(received=f"A:1-{100 + now}"), 0, id="only receives"),
        pytest.param(lambda now: ProbeResult(1, state=MySQLState.DOWN) if now % 2 else joining(), 1, id="a circle"),
    ],
)
def test_what_counts_as_movement(probe, moved_at):
    memory = Memory("db2", 0.0)
    for now in range(30):
        memory.observed(a_state(version=now), probe(now), Circumstances(confirmed=True), now)
    assert memory.movement.moved_at == moved_at


@pytest.mark.parametrize(
    ("sync_set", "errant", "joins"),
    [(("db1",), "C:1", True), (("db1",), "A:200", False), (("db1", "db3"), "C:1", False)],
)
def test_a_replica_with_errant_transactions_acknowledges_again_only_if_writes_wait(sync_set, errant, joins):
    state = a_state(sync_set=sync_set)
    primary = a_report("db1", state=state, seen=a_source(server_uuid=UUIDS["A"]))
    view = a_view(state, reports=[primary, *(a_report(name, state=state, errant=errant) for name in ("db2", "db3"))])
    assert isinstance(maintain(state, view), c.GrowSyncSet) == joins


@pytest.mark.parametrize(("sync_set", "is_accepted"), [(("db1",), True), (("db1", "db3"), False)])
def test_a_promotion_that_waits_for_replicas_lets_a_person_rebuild_one(sync_set, is_accepted):
    state = a_state(phase=Phase.PROMOTING, sync_set=sync_set)
    decided = membership_rules.request_rebuild(state, a_view(state), "db2", by="dba", is_accepted=True)
    assert isinstance(decided, c.BeginRebuild) == is_accepted


@pytest.mark.parametrize(("errant", "fails_over"), [("", True), ("C:1", False)])
def test_a_primary_that_works_without_its_controller_stays_if_nobody_could_replace_it(errant, fails_over):
    state, hears = a_state(), a_replica(channel=a_channel(heard_seconds=0.01))
    reports = [a_report(name, state=state, seen=hears, errant=errant) for name in ("db2", "db3")]
    view = a_view(state, reports=reports, ages={"db1": 60.0})
    assert isinstance(consider_failover(state, view), c.BeginFailover) == fails_over
