"""`GET /role` tells "no" from "not known yet", and holds a bounded number of requests."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from msgspec.structs import replace

from raftctl.cluster.state import Engine, Phase
from raftctl.controller.api import role
from raftctl.controller.api.role import RoleAnswer, primary_verdict, replica_verdict
from raftctl.reports.facts import MemberReport, MySQLFacts, MySQLState
from tests.support.builders import api_server
from tests.support.builders.apply_builders import STEADY
from tests.support.builders.planner_builders import a_channel, a_replica, a_source

WRITABLE = a_source()
READ_ONLY = a_replica(channel=a_channel(apply_lag_seconds=3.0))
SWITCHOVER = replace(STEADY, phase=Phase.SWITCHOVER, primary="", previous_primary="db1")
FAILOVER = replace(SWITCHOVER, phase=Phase.FAILOVER)
UNREAD = replace(STEADY, phase=Phase.UNINITIALIZED, primary="")


@pytest.mark.parametrize(
    ("state", "mysql", "is_open", "confirmed", "expected"),
    [
        (STEADY, MySQLFacts(MySQLState.PRIMARY, WRITABLE), True, True, RoleAnswer.YES),
        (UNREAD, MySQLFacts(MySQLState.UNKNOWN), False, False, RoleAnswer.UNKNOWN),
        (UNREAD, MySQLFacts(MySQLState.FENCED, WRITABLE), False, False, RoleAnswer.UNKNOWN),
        (SWITCHOVER, MySQLFacts(MySQLState.FENCED, WRITABLE), False, False, RoleAnswer.UNKNOWN),  # an old entry
        (STEADY, MySQLFacts(MySQLState.FENCED, WRITABLE), False, True, RoleAnswer.UNKNOWN),  # no lease yet
        (UNREAD, MySQLFacts(MySQLState.FENCED, READ_ONLY), False, False, RoleAnswer.NO),
        (STEADY, MySQLFacts(MySQLState.JOINING, READ_ONLY), False, True, RoleAnswer.NO),
        (STEADY, MySQLFacts(MySQLState.DOWN, WRITABLE), False, False, RoleAnswer.NO),
        (STEADY, MySQLFacts(MySQLState.UNRESPONSIVE, WRITABLE), False, True, RoleAnswer.STALLED),
        (FAILOVER, MySQLFacts(MySQLState.UNRESPONSIVE, WRITABLE), False, True, RoleAnswer.NO),
        (SWITCHOVER, MySQLFacts(MySQLState.PRIMARY, WRITABLE), False, True, RoleAnswer.NO),
        (SWITCHOVER, MySQLFacts(MySQLState.FENCED, WRITABLE), True, True, RoleAnswer.YES),  # by the failsafe
        (
            replace(SWITCHOVER, engine=Engine.GROUP),
            MySQLFacts(MySQLState.PRIMARY, WRITABLE),
            True,
            True,
            RoleAnswer.YES,
        ),
    ],
)
def test_primary(state, mysql, is_open, confirmed, expected) -> None:
    assert primary_verdict(state, "db1", mysql, is_open=is_open, confirmed=confirmed) is expected


def test_replica() -> None:
    following, fenced = (
        MemberReport("db2", seq=0, version=1, epoch=1, mysql=MySQLFacts(state, READ_ONLY))
        for state in (MySQLState.REPLICA, MySQLState.FENCED)
    )
    assert [replica_verdict(following, lag, confirmed=True) for lag in (3, 2)] == [RoleAnswer.YES, RoleAnswer.NO]
    assert [replica_verdict(fenced, 9, confirmed=known) for known in (True, False)] == [
        RoleAnswer.NO,
        RoleAnswer.UNKNOWN,
    ]


def test_requests_are_held_up_to_a_limit_until_a_change_or_a_stop(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(role, "HELD_PER_HOST_MAX", 2)

    async def run() -> None:
        node = api_server._node(tmp_path)
        node.started = True
        async with api_server.serving(node) as server, api_server.asking(server, node, tmp_path, None) as ask:

            async def tag(query: str) -> str:
                async with ask("GET", f"/role?{query}") as answer:
                    return (await answer.json())["tag"] if answer.status == 200 else str(answer.status)

            async def two_held(seen: str) -> set[asyncio.Task[str]]:
                three = [asyncio.create_task(tag(f"seen={seen}&wait=30s")) for _ in range(3)]
                done, held = await asyncio.wait(three, return_when=asyncio.FIRST_COMPLETED)
                assert [task.result() for task in done] == [seen]
                return held

            queries = {"wait=30s": "unknown", "seen=unknown&wait=1ms": "unknown", "wait=soon": "400"}
            assert {query: await tag(query) for query in queries} == queries
            held = await two_held("unknown")
            node.reconciler.step.confirmed = True
            node._mysqld_changed()
            assert await asyncio.gather(*held) == ["no", "no"]
            held = await two_held("no")
            await server.app.shutdown()
            assert await asyncio.gather(*held) == ["no", "no"]

    asyncio.run(asyncio.wait_for(run(), 25))
