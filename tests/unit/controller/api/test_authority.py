"""Who may use each route of the API and each request between controllers, tested with real certificates."""

from __future__ import annotations

import contextlib
import datetime as dt
from collections.abc import AsyncIterator
from pathlib import Path
from typing import get_args

import aiohttp
import pytest

from raftctl.bootstrap.credentials.cluster_ca import KeyPair, create_authority, issue_node, issue_operator
from raftctl.cluster.codec import pack
from raftctl.cluster.commands import Record
from raftctl.cluster.state import HISTORY_LIMIT, ServerCertificate
from raftctl.controller.coordination.messages import (
    Facts,
    FenceLost,
    Holdings,
    LeaseGrant,
    MemberListMessage,
    MemberQuestion,
    MemberRequest,
    PreStop,
    ShowCertificate,
    WriteHistory,
)
from raftctl.controller.node import Node
from raftctl.raftnode.raft_node import MAX_SNAPSHOT_BYTES
from tests.support.builders.api_server import OPERATOR, asking, serving
from tests.support.builders.lone_leader import LEADER, calling, certificate, lone_leader, remove

NOW = dt.datetime.now(dt.UTC)
OTHER_AUTHORITY = create_authority("invoices", now=NOW)
CALLERS: dict[str, KeyPair | None] = {
    "operator": OPERATOR,
    "own host": certificate(LEADER),
    "primary": certificate("db1"),
    "replica": certificate("db2"),
    "witness": certificate("w1"),
    "removed": certificate("db3"),
    "elsewhere": issue_node(OTHER_AUTHORITY, "db1", "127.0.0.1", now=NOW, uid="db1uid"),
    "operator elsewhere": issue_operator(OTHER_AUTHORITY, now=NOW),
    "stranger": None,
}
EVERYBODY = frozenset(CALLERS) - {"elsewhere", "operator elsewhere"}  # their certificates are refused by TLS
MEMBERS = frozenset({"own host", "primary", "replica", "witness"})

ROUTES = {
    "GET /primary": EVERYBODY,
    "OPTIONS /primary": EVERYBODY,
    "GET /replica": EVERYBODY,
    "OPTIONS /replica": EVERYBODY,
    "GET /role": EVERYBODY,
    "GET /health": EVERYBODY,
    "OPTIONS /health": EVERYBODY,
    "GET /metrics": EVERYBODY,
    "GET /v1/member": MEMBERS | {"operator"},
    "GET /v1/status": MEMBERS | {"operator"},
    "GET /v1/history": MEMBERS | {"operator"},
    "GET /v1/explain": MEMBERS | {"operator"},
    "POST /v1/switchover": {"operator"},
    "POST /v1/failover": {"operator"},
    "POST /v1/pause": {"operator"},
    "POST /v1/resume": {"operator"},
    "POST /v1/settings": {"operator"},
    "POST /v1/members/add": {"operator"},
    "POST /v1/members/remove": {"operator"},
    "POST /v1/members/rebuild": {"operator"},
    "POST /v1/members/rejoin": {"operator"},
    "POST /v1/members/set": {"operator"},
    "POST /v1/members/drain": {"operator"},
    "POST /v1/members/undrain": {"operator"},
    "POST /v1/commands/init": {"operator"},
    "POST /v1/pre-stop": {"own host"},
    "POST /v1/introduce": set(),  # only while there is no leader: see test_member_lists.py
}

REQUESTS = {
    WriteHistory: {"primary", "replica", "witness"},
    PreStop: {"primary"},
    ShowCertificate: {"primary", "replica"},
}

NONSENSE = b'{"no such field": 1}'  # so that an allowed caller changes nothing


@pytest.fixture
async def leader(tmp_path: Path) -> AsyncIterator[Node]:
    """The leader of a cluster from which db3 was removed."""
    async with lone_leader(tmp_path) as node:
        await remove(node, "db3")
        yield node


async def test_who_may_use_which_route(leader: Node, tmp_path: Path) -> None:
    allowed: dict[str, set[str]] = {}
    async with serving(leader) as server:
        routes = {(route.method, route.resource.canonical) for route in server.app.router.routes() if route.resource}
        routes = {(method, path) for method, path in routes if method != "HEAD"}
        for name, pair in CALLERS.items():
            async with asking(server, leader, tmp_path, pair) as ask:
                for method, path in routes:
                    let_in = allowed.setdefault(f"{method} {path}", set())
                    with contextlib.suppress(aiohttp.ClientConnectionError):
                        async with ask(method, path, data=NONSENSE if method == "POST" else None) as answer:
                            if answer.status not in (401, 403):
                                let_in.add(name)
    assert allowed == ROUTES


async def test_what_a_member_may_request_from_the_leader(leader: Node, tmp_path: Path) -> None:
    requests = {
        WriteHistory: WriteHistory(Record(kind="rebuilt", member="db2", epoch=1, by="the operator")),
        PreStop: PreStop(),
        ShowCertificate: ShowCertificate(ServerCertificate(b"shown")),
    }
    assert set(REQUESTS) == set(requests) == set(get_args(MemberRequest))
    allowed: dict[type, set[str]] = {kind: set() for kind in requests}
    names = {"primary": "db1", "replica": "db2", "witness": "w1", "removed": "db3"}
    for who, pair in CALLERS.items():
        if who == "own host":
            continue
        async with calling(names.get(who, "db1"), leader, tmp_path, pair) as caller:
            for kind, request in requests.items():
                result = await caller.ask(request)
                if result is not None and result.reason not in ("not-primary", "unknown-member"):
                    allowed[kind].add(who)
    assert allowed == REQUESTS
    written = [entry.by for entry in leader.state.history if entry.kind == "rebuilt"]
    assert written == ["db1", "db2", "w1"], "each entry is signed by its sender"
    assert set(leader.state.certificates) == {"db1", "db2"}, "each member reports only its own certificate"


async def test_what_members_may_ask_each_other(leader: Node, tmp_path: Path) -> None:
    """A question alone never causes a fencing."""
    answers = {Holdings: "a witness has no mysqld", FenceLost: "this failover is over", Facts: ""}
    assert set(answers) == set(get_args(MemberQuestion))
    for name, answered in {"db1": True, "w1": True, "db3": False}.items():
        async with calling(name, leader, tmp_path, certificate(name)) as caller:
            for question in (Holdings(), FenceLost(leader.state.epoch), Facts()):
                said = await caller.ask_member(question)
                assert said == (answers[type(question)] if answered else None), name


async def test_long_records_are_shortened(leader: Node, tmp_path: Path) -> None:
    record = Record(kind="k" * 100_000, member="db1", epoch=1, why="é" * 100_000, detail={"d": "x" * 100_000})
    async with calling("db1", leader, tmp_path, certificate("db1")) as caller:
        result = await caller.ask(WriteHistory(record))
    assert result is not None
    assert result.applied
    assert len(pack(leader.state.history[-1])) * HISTORY_LIMIT < MAX_SNAPSHOT_BYTES / 2


async def test_a_removed_member_loses_its_connection(tmp_path: Path) -> None:
    request = WriteHistory(Record(kind="rebuilt", member="db2", epoch=1))
    async with (
        lone_leader(tmp_path) as leader,
        calling("db3", leader, tmp_path, certificate("db3")) as caller,
    ):
        assert (await caller.ask(request)) is not None
        await remove(leader, "db3")
        await caller.disconnected()
        assert await caller.ask(request) is None


async def test_only_the_leader_grants_leases_and_names_the_members(leader: Node, tmp_path: Path) -> None:
    before = leader.members
    async with calling("db1", leader, tmp_path, certificate("db1")) as caller:
        for seq in range(1, 100):
            caller.send(LeaseGrant(epoch=1, seq=seq, ttl=1e6))
        caller.send(MemberListMessage(number=10**9, members={"db1": before["db1"]}))
        assert await caller.ask(PreStop()) is not None, "all earlier messages were received"
    assert leader.lease.remaining(1, 0.0) == 0.0
    assert leader.members == before
