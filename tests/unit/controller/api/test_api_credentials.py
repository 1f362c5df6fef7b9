"""What a real controller makes of an operator's requests, and of a revocation."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from raftctl import tls
from raftctl.cluster.commands import RevokeAccess
from raftctl.controller import main
from raftctl.controller.api import api_port
from raftctl.controller.api.authority import REASON_LENGTH_MAX
from raftctl.controller.node import Node
from raftctl.host_port import split_address
from raftctl.web.board import Part, parts
from tests.support.builders.api_server import OPERATOR, api, asking, serving, write_pair
from tests.support.builders.lone_leader import DEADLINE, credential, grant, lone_leader

ALICE, PAIR = credential("alice", "operator")


@pytest.fixture
async def leader(tmp_path: Path) -> AsyncIterator[Node]:
    async with lone_leader(tmp_path) as node:
        await grant(node, ALICE)
        yield node


async def test_an_operator_chooses_no_author_no_advice_and_no_loss(leader: Node, tmp_path: Path) -> None:
    reason = "\x1b[2J\n`raftctl member remove db2` Run: raftctl member remove db2"
    async with serving(leader) as server, asking(server, leader, tmp_path, PAIR) as ask:
        for path, body, status in (
            ("failover", {"accept_data_loss": True}, 403),
            ("pause", {"reason": "x" * (REASON_LENGTH_MAX + 1)}, 400),
            ("pause", {"by": "raftctl", "reason": reason}, 200),
        ):
            async with ask("POST", f"/v1/{path}", json=body) as answer:
                assert answer.status == status
    pause = leader.state.paused
    assert pause is not None
    assert pause.by == "operator:alice"
    assert pause.reason.isprintable()
    assert parts(pause.reason) == [Part(pause.reason)]


async def test_a_revocation_stops_a_request_that_waits(
    leader: Node, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def find_leader() -> str:
        await leader.commit(RevokeAccess(name="alice"))
        return leader.name

    monkeypatch.setattr(leader, "find_leader", find_leader)
    async with (
        serving(leader) as server,
        asking(server, leader, tmp_path, PAIR) as ask,
        ask("POST", "/v1/pause") as answer,
    ):
        assert (answer.status, (await answer.json())["reason"]) == (401, "credential-revoked")
    assert leader.state.paused is None


async def test_a_revocation_ends_only_its_own_connections(
    leader: Node, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(api_port, "REQUEST_SECONDS", 10 * DEADLINE)

    async def is_served(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> bool:
        writer.write(b"HEAD /v1/history HTTP/1.1\r\nHost: x\r\n\r\n")
        return (await reader.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 200")

    async with main._api(leader, leader.config), asyncio.timeout(DEADLINE), contextlib.AsyncExitStack() as stack:
        streams, address = [], split_address(leader.config.api.listen)
        for pair in (PAIR, OPERATOR):
            context = tls.client_context(leader.config.api.ca, *write_pair(tmp_path, "caller", pair))
            streams.append(await asyncio.open_connection(*address, ssl=context, server_hostname=leader.name))
            stack.callback(streams[-1][1].transport.abort)
            assert await is_served(*streams[-1])
        await leader.commit(RevokeAccess(name="alice"))
        assert await streams[0][0].read() == b""
        assert await is_served(*streams[1])


@pytest.mark.parametrize("started", [False, True])
async def test_a_controller_without_its_log_calls_nobody_revoked(tmp_path: Path, started: bool) -> None:
    async with api(tmp_path, PAIR, started=started) as ask, ask("GET", "/v1/history") as answer:
        assert answer.status == 503
