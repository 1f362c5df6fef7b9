"""Whom a controller takes for silent, also after a pause of its own process."""

from __future__ import annotations

from typing import cast

from raftctl.controller.coordination.cluster_log import ClusterLog
from raftctl.controller.coordination.leader import Leader
from raftctl.raftnode.raft_node import RaftNode, RaftStatus
from tests.support.builders.planner_builders import a_report, a_state


class Quiet:
    """A Raft node without changes."""

    def status(self) -> RaftStatus:
        return cast(RaftStatus, self)

    hung_up: dict[str, float] = {}  # noqa: RUF012
    voters = learners = ()


def test_nobody_is_silent_directly_after_a_pause() -> None:
    """The first round may run before everything else on the event loop."""
    now = [0.0]
    leader = Leader(log=ClusterLog(clock=lambda: now[0]), raft=cast(RaftNode, Quiet()), clock=lambda: now[0])
    state = a_state()
    for _ in range(100):
        now[0] += 0.1
        leader.book.add(a_report("db1", state=state), state, now[0])
        assert not leader.view().silent(state, "db1")
    assert leader.view().listening_seconds > 9.0
    now[0] += 60.0
    assert not leader.view().silent(state, "db1")
    for _ in range(21):
        now[0] += 0.1
        view = leader.view()
    assert view.silent(state, "db1")


def test_a_member_that_was_silent_is_heard_since_its_return() -> None:
    now, state = [0.0], a_state()
    leader = Leader(log=ClusterLog(clock=lambda: now[0]), raft=cast(RaftNode, Quiet()), clock=lambda: now[0])
    for now[0], heard in ((0.0, 0.0), (1.5, 1.5), (3.0, 3.0), (5.0, 0.0), (6.0, 1.0)):
        leader.book.add(a_report("db1", state=state), state, now[0])
        assert leader.view().members["db1"].heard_seconds == heard


def test_every_controller_notices_that_the_primarys_reports_are_overdue() -> None:
    now, state = [0.0], a_state()
    log = ClusterLog(clock=lambda: now[0])
    leader = Leader(log=log, raft=cast(RaftNode, Quiet()), clock=lambda: now[0])
    assert not leader.misses_primary(), "there is no primary yet"
    log.state = state
    leader.book.add(a_report("db1", state=state), state, now[0])
    now[0] = 0.4
    leader.book.add(a_report("db2", state=state), state, now[0])
    assert not leader.misses_primary()
    now[0] = 0.5
    assert leader.misses_primary()
