"""Which sessions a former primary closes, and for how long it looks."""

from __future__ import annotations

import dataclasses
from types import SimpleNamespace
from unittest import mock

import pytest
from msgspec.structs import replace

from raftctl.cluster.state import Engine, Phase
from raftctl.controller.mysqld import writer_closer
from raftctl.controller.mysqld.session_closer import IdleCloser
from raftctl.controller.watchers.applications.former_writers import CHANGE_SECONDS, STALE_SECONDS, FormerWriters
from raftctl.controller.watchers.base import Session
from raftctl.planner.local.primary_role import lacks_role
from raftctl.reports.clients import ClientSession
from raftctl.reports.group_view import GroupState
from tests.support.builders.planner_builders import a_change, a_replica, a_source, a_state
from tests.unit.planner.group.test_group_habits import a_group, seen_in, with_state

FORMER = a_state(primary="db2")
CUT_OFF = with_state(a_group("db1", ("db1", "db2")), "db2", GroupState.UNREACHABLE)


@dataclasses.dataclass
class Host:
    """A controller and its mysqld, in which a session's id is also its thread."""

    context: SimpleNamespace
    now: float = 0.0
    sessions: dict = dataclasses.field(default_factory=dict)
    marks: dict = dataclasses.field(default_factory=lambda: {"locks": [], "wrote": [], "refused": []})

    def start(self):
        self.mysqld = mock.Mock(**{"lease.is_over.return_value": False})
        self.watcher = FormerWriters(self.context, self.mysqld)

    def connects(self, number, *marks, **fields):
        self.sessions[number] = ClientSession(number, number, **{"peer": f"192.0.2.9:{number}"} | fields)
        for mark in marks:
            self.marks[mark].append(number)

    async def left_at(self, now, state=FORMER):
        self.now, self.context.log.state = now, state
        self.mysqld.memory.report.observation = a_source() if state.primary == "db1" else a_replica()
        for _ in range(2):
            self.watcher.decided()
            await self.watcher.check()
        return sorted(self.sessions)


@pytest.fixture
def host(tmp_path, monkeypatch):
    context = SimpleNamespace(me="db1", cluster_id="c", directory=tmp_path, log=SimpleNamespace(), publishes=False)
    made = Host(context)
    context.clock, context.name_ttl_seconds = lambda: made.now, 0.0

    def close_idle(_self, _conn, idle, *_, **__):
        return {made.sessions.pop(one.id).id for one in idle}

    sql = SimpleNamespace(
        read_sessions=lambda _: list(made.sessions.values()),
        lock_holders=lambda _: made.marks["locks"],
        writing_threads=lambda _: made.marks["wrote"],
        refused_threads=lambda _: made.marks["refused"],
        count_refusals=lambda _: len(made.marks["refused"]),
    )
    monkeypatch.setattr(writer_closer, "client_sessions", sql)
    monkeypatch.setattr(writer_closer, "kill", lambda _, number: made.sessions.pop(number))
    monkeypatch.setattr(IdleCloser, "close", close_idle)
    monkeypatch.setattr(Session, "open", lambda _: None)
    made.start()
    return made


async def test_only_locks_are_looked_for_during_the_pause_and_a_transaction_gets_a_second(host):
    host.connects(1)
    host.connects(2, "locks", busy_seconds=9.0)
    host.connects(3, "wrote")
    host.connects(4, "refused", busy_seconds=9.0)
    host.connects(5, "locks", "wrote", peer="localhost")
    host.connects(6, "locks", "wrote", is_client=False)
    changing = a_change(Phase.SWITCHOVER, target="db2")
    assert await host.left_at(0.0, a_state()) == [1, 2, 3, 4, 5, 6]
    assert await host.left_at(10.0, changing) == [1, 3, 4, 5, 6]
    assert await host.left_at(10.0 + CHANGE_SECONDS, changing) == [1, 4, 5, 6]
    assert await host.left_at(10.0 + CHANGE_SECONDS + writer_closer.GRACE_SECONDS) == [1, 5, 6]


async def test_a_member_that_was_never_the_primary_closes_nothing(host):
    host.connects(1, "locks", "refused")
    assert await host.left_at(0.0) == [1]


@pytest.mark.parametrize(("publishes", "left"), [(False, [3, 4, 5]), (True, [3, 5])])
async def test_inherited_sessions_are_watched_for_life_also_by_the_next_controller(host, publishes, left):
    host.context.publishes = publishes
    await host.left_at(0.0, a_state())
    await host.left_at(1.0)
    for number in (1, 2, 5):
        host.connects(number)
    assert await host.left_at(1.0 + STALE_SECONDS) == [1, 2, 5]
    host.start()
    host.connects(1, "locks")
    host.connects(2, "refused")
    host.connects(3, "locks")
    host.connects(4, "refused")
    host.connects(5, "locks", peer="192.0.2.9:50000")  # the number of an earlier mysqld's session
    assert await host.left_at(1000.0) == left


async def test_the_looks_end_with_the_last_inherited_session(host):
    await host.left_at(0.0, a_state())
    await host.left_at(1.0)
    await host.left_at(1.0 + STALE_SECONDS)
    assert host.watcher.pause_seconds is None


async def test_a_controller_that_stops_closes_the_writers_first(host):
    host.connects(1, "wrote", busy_seconds=9.0)
    await host.left_at(0.0, a_state())
    assert await host.left_at(1.0, a_change(Phase.SWITCHOVER, target="db2")) == [1]
    await host.watcher.leave()
    assert not host.sessions


@pytest.mark.parametrize(
    ("engine", "seen", "lease_is_over", "lacks"),
    [
        pytest.param(Engine.SEMI_SYNC, a_replica(), False, False, id="read-only for a moment"),
        pytest.param(Engine.SEMI_SYNC, a_replica(), True, True, id="read-only and cut off"),
        pytest.param(Engine.SEMI_SYNC, a_source(), True, False, id="the failsafe holds"),
        pytest.param(Engine.GROUP, replace(seen_in(a_group("db1")), read_only=True), True, False, id="held writes"),
        pytest.param(Engine.GROUP, seen_in(a_group("db1", primary="db2")), False, True, id="another was elected"),
        pytest.param(Engine.GROUP, seen_in(CUT_OFF), False, True, id="writable, but without a majority"),
        pytest.param(Engine.GROUP, seen_in(a_group("db1", ())), False, True, id="it has left its group"),
    ],
)
def test_the_role_can_end_before_the_log_says_so(engine, seen, lease_is_over, lacks):
    assert lacks_role(a_state(engine=engine), "db1", seen, lease_is_over=lease_is_over) is lacks
