"""When the leader decides at once, and when its next round is soon enough."""

from __future__ import annotations

from typing import Any, cast
from unittest.mock import AsyncMock

import msgspec
import pytest

from raftctl.cluster.state import ClusterState, Pause, Phase
from raftctl.consensus.types import NotLeader
from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.coordination.leader import Leader
from raftctl.planner.semi_sync.failover import consider_failover
from raftctl.raftnode.raft_node import RaftNode
from raftctl.reports.facts import MemberReport, MySQLState
from tests.support.builders.planner_builders import a_replica, a_report, a_state

STATE = a_state()


class Quiet:
    """A Raft node that grants no leases."""

    def quorum_contact(self) -> float:
        raise NotLeader("")


class Rounds(Leader):
    """A leader that counts who wakes it. `now` is its clock."""

    def __init__(self, **state: Any) -> None:
        self.now, self.pokes = 0.0, 0
        log = ClusterLog(clock=lambda: self.now)
        log.state = msgspec.structs.replace(STATE, **state)
        super().__init__(log=log, raft=cast(RaftNode, Quiet()), clock=lambda: self.now)
        self.lead(True)
        for member in ("db1", "db2", "db3"):
            self.heard(a_report(member, state=STATE))
        self.pokes = 0

    def poke(self) -> None:
        self.pokes += 1

    def pokes_after(self, report: MemberReport) -> int:
        self.heard(report)
        return self.pokes


def test_new_transactions_wait_for_the_next_round() -> None:
    assert Rounds().pokes_after(a_report("db2", state=STATE, seen=a_replica(executed="A:1-200"), seq=2)) == 0


@pytest.mark.parametrize(
    "changes", [{"mysql": MySQLState.DOWN}, {"unanswered_seconds": 0.3}, {"fenced": True}, {"version": 99}], ids=str
)
def test_news_start_a_round_at_once(changes: dict[str, Any]) -> None:
    assert Rounds().pokes_after(a_report("db1", state=STATE, **changes)) == 1


def test_during_a_change_every_report_starts_a_round() -> None:
    assert Rounds(phase=Phase.FAILOVER).pokes_after(a_report("db2", state=STATE, seq=2)) == 1


def test_a_member_that_does_not_lead_decides_nothing() -> None:
    leader = Rounds()
    leader.lead(False)
    assert leader.pokes_after(a_report("db1", state=STATE, mysql=MySQLState.DOWN)) == 0


@pytest.mark.parametrize("last_round", [0.0, 0.2, 0.49])
def test_rounds_are_frequent_before_the_primarys_silence_counts(last_round: float) -> None:
    """A calm leader notices a silent primary as soon as one that always hurries."""
    leader = Rounds()
    leader.now, timeout = last_round, leader.settings.election_timeout
    while leader.now < timeout:
        leader.now += leader.pause
    assert leader.now <= timeout + 0.1


def test_rounds_are_frequent_while_something_has_to_change() -> None:
    assert Rounds().pause == 0.5
    assert Rounds(phase=Phase.FAILOVER).pause == 0.1
    assert Rounds(sync_set=("db1", "db2")).pause == 0.1, "db3 comes back"


async def test_a_failover_that_is_held_back_tells_the_real_time_and_is_logged_once(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    leader = Rounds(paused=Pause("patching", "eve", 0))
    monkeypatch.setattr(leader._log, "propose", AsyncMock())

    def decided(state: ClusterState) -> Any:
        for member in ("db2", "db3"):
            leader.book.add(a_report(member, state=STATE), state, leader.now)
        return consider_failover(state, leader.book.view(now=leader.now, version_since=0, failover_since=0, hung_up={}))

    for leader.now in (3.0, 20.0, 39.0):
        await leader._record_refusals((decided(leader._log.state),))
    assert ("39 s" in leader.refusals[0].text, len(caplog.records)) == (True, 1)
    assert "39 s" in decided(STATE).why
