"""`GET /v1/status`: the controller asks all others over the connections that Raft uses."""

from __future__ import annotations

from pathlib import Path

from raftctl.cluster.codec import from_json
from raftctl.controller.node import Node
from raftctl.status.model import ClusterStatus
from tests.support.builders.api_server import OPERATOR, asking, serving
from tests.support.builders.lone_leader import LEADER, calling, certificate, lone_leader


async def status(leader: Node, directory: Path) -> ClusterStatus:
    async with (
        serving(leader) as server,
        asking(server, leader, directory, OPERATOR) as ask,
        ask("GET", "/v1/status") as answer,
    ):
        return from_json(await answer.read(), ClusterStatus)


async def test_only_an_answer_of_now_counts(tmp_path: Path) -> None:
    """The leader is isolated, or a member is connected but frozen: earlier reports do not count as answers."""
    async with lone_leader(tmp_path) as leader:
        alone = await status(leader, tmp_path)
        async with calling("db1", leader, tmp_path, certificate("db1")):  # it answers no question
            frozen = await status(leader, tmp_path)
    for found in (alone, frozen):
        assert {row.name for row in found.members if row.via} == {LEADER}
        assert found.health != "ok"
