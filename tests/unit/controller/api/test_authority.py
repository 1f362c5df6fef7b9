"""Who may use each route of the API and each request between controllers, tested with real certificates."""

from __future__ import annotations

import contextlib
import datetime as dt
from collections.abc import AsyncIterator
from pathlib import Path
from typing import get_args

import aiohttp
import pytest

from raftctl.bootstrap.credentials.cluster_ca import (
    KeyPair,
    create_authority,
    issue_administrator,
    issue_credential,
    issue_node,
)
from raftctl.cluster.codec import pack
from raftctl.cluster.commands import BeginRebuild, CancelRebuild, Record, RevokeAccess
from raftctl.cluster.history import HISTORY_LIMIT
from raftctl.cluster.state import ServerCertificate
from raftctl.controller.api.authority import MAY_CALL
from raftctl.controller.coordination.messages import (
    Facts,
    FenceLost,
    Holdings,
    LeaseGrant,
    MemberListMessage,
    MemberQuestion,
    MemberRequest,
    PreStop,
    Propose,
    ShowCertificate,
    SourcePassword,
    TableFiles,
    WriteHistory,
)
from raftctl.controller.node import Node
from raftctl.raftnode.raft_node import MAX_SNAPSHOT_BYTES
from raftctl.reports.table_files import Lock
from tests.support.builders.api_server import AUTHORITY, OPERATOR, api, asking, serving
from tests.support.builders.lone_leader import LEADER, calling, certificate, credential, grant, lone_leader, remove

NOW = dt.datetime.now(dt.UTC)
OTHER_AUTHORITY = create_authority("invoices", now=NOW)
GRANTED = {
    "viewer": credential("nagios", "viewer"),
    "operator": credential("alice", "operator"),
    "viewer with the name operator": credential("operator", "viewer"),
    "expired": credential("bob", "operator", seconds=-1),
}
REVOKED = {"revoked": credential("carol", "operator"), "granted again": credential("alice", "operator")}
ALICE, HOUR = GRANTED["operator"][0], dt.timedelta(hours=1)
CALLERS: dict[str, KeyPair | None] = {
    "administrator": OPERATOR,
    "own host": certificate(LEADER),
    "primary": certificate("db1"),
    "replica": certificate("db2"),
    "witness": certificate("w1"),
    "removed": certificate("db3"),
    "elsewhere": issue_node(OTHER_AUTHORITY, "db1", "127.0.0.1", now=NOW, uid="db1uid"),
    "administrator elsewhere": issue_administrator(OTHER_AUTHORITY, now=NOW),
    **{who: pair for who, (_, pair) in (GRANTED | REVOKED).items()},
    "never granted, with a member's name": issue_credential(AUTHORITY, "db1", "db1uid", now=NOW, until=NOW + 9 * HOUR),
    "expired certificate": issue_credential(AUTHORITY, "alice", ALICE.uid, now=NOW, until=NOW - HOUR),
    "operator elsewhere": issue_credential(OTHER_AUTHORITY, "alice", ALICE.uid, now=NOW, until=NOW + 9 * HOUR),
    "stranger": None,
}
REFUSED_BY_TLS = {"elsewhere", "administrator elsewhere", "operator elsewhere", "expired certificate"}
EVERYBODY = frozenset(CALLERS) - REFUSED_BY_TLS
MEMBERS = frozenset({"own host", "primary", "replica", "witness"})
OPERATORS = {"administrator", "operator"}
READERS = MEMBERS | OPERATORS | {"viewer", "viewer with the name operator"}

ROUTES = {
    "GET /primary": EVERYBODY,
    "OPTIONS /primary": EVERYBODY,
    "GET /replica": EVERYBODY,
    "OPTIONS /replica": EVERYBODY,
    "GET /role": EVERYBODY,
    "GET /throttle": EVERYBODY,
    "GET /health": EVERYBODY,
    "OPTIONS /health": EVERYBODY,
    "GET /metrics": EVERYBODY,
    "GET /v1/member": READERS,
    "GET /v1/status": READERS,
    "GET /v1/history": READERS,
    "GET /v1/explain": READERS,
    "GET /v1/variables": READERS,
    "POST /v1/variables": {"administrator"},
    "POST /v1/switchover": OPERATORS,
    "POST /v1/failover": OPERATORS,
    "POST /v1/pause": OPERATORS,
    "POST /v1/resume": OPERATORS,
    "POST /v1/settings": {"administrator"},
    "POST /v1/raise-version": {"administrator"},
    "POST /v1/members/add": {"administrator"},
    "POST /v1/members/remove": {"administrator"},
    "POST /v1/members/rebuild": {"administrator"},
    "POST /v1/members/rejoin": {"administrator"},
    "POST /v1/members/restart": {"administrator"},
    "POST /v1/members/set": {"administrator"},
    "POST /v1/members/drain": OPERATORS,
    "POST /v1/members/undrain": OPERATORS,
    "POST /v1/commands/init": {"administrator"},
    "GET /v1/access": {"administrator"},
    "POST /v1/access/grant": {"administrator"},
    "POST /v1/access/revoke": {"administrator"},
    "POST /v1/sources/record": {"administrator"},
    "POST /v1/sources/compared": {"administrator"},
    "POST /v1/comparison": {"administrator"},
    "POST /v1/sources/try": {"administrator"},
    "POST /v1/sources/set": {"administrator"},
    "POST /v1/sources/remove": {"administrator"},
    "POST /v1/access/recovered": {"administrator"},
    "POST /v1/pre-stop": {"own host"},
    "POST /v1/pre-stop/turn": {"own host"},
    "POST /v1/introduce": set(),  # only while there is no leader: see test_member_lists.py
}

REQUESTS = {
    WriteHistory: {"primary", "replica", "witness"},
    Propose: {"primary", "replica", "witness"},
    PreStop: {"primary"},
    ShowCertificate: {"primary", "replica"},
}

NONSENSE = b'{"no such field": 1}'  # so that an allowed caller changes nothing


@pytest.fixture
async def leader(tmp_path: Path) -> AsyncIterator[Node]:
    """The leader of a cluster from which db3 was removed."""
    async with lone_leader(tmp_path) as node:
        await remove(node, "db3")
        for one, _ in REVOKED.values():
            await grant(node, one)
            assert (await node.commit(RevokeAccess(name=one.name))).applied
        await grant(node, *(one for one, _ in GRANTED.values()))
        yield node


async def test_who_may_use_which_route(leader: Node, tmp_path: Path) -> None:
    allowed: dict[str, set[str]] = {}
    async with serving(leader) as server:
        routes = {(route.method, route.resource.canonical) for route in server.app.router.routes() if route.resource}
        for name, pair in CALLERS.items():
            async with asking(server, leader, tmp_path, pair) as ask:
                for method, path in routes:
                    let_in = allowed.setdefault(f"{method} {path}", set())
                    with contextlib.suppress(aiohttp.ClientConnectionError):
                        async with ask(method, path, data=NONSENSE if method == "POST" else None) as answer:
                            if answer.status not in (401, 403):
                                let_in.add(name)
    assert allowed == ROUTES | {route.replace("GET", "HEAD"): who for route, who in ROUTES.items()}
    assert set(MAY_CALL) == set(ROUTES)


async def test_a_route_without_stated_callers_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delitem(MAY_CALL, "GET /v1/history")
    async with api(tmp_path) as ask, ask("GET", "/v1/history") as answer:
        assert (answer.status, (await answer.json())["reason"]) == (403, "not-allowed")


async def test_what_a_member_may_request_from_the_leader(leader: Node, tmp_path: Path) -> None:
    requests = {
        WriteHistory: WriteHistory(Record(kind="rebuilt", member="db2", epoch=1, by="the operator")),
        Propose: Propose(CancelRebuild(member="db2", by="the operator")),
        PreStop: PreStop(),
        ShowCertificate: ShowCertificate(ServerCertificate(b"shown")),
    }
    assert set(REQUESTS) == set(requests) == set(get_args(MemberRequest))
    assert (await leader.commit(BeginRebuild(based_on=leader.state.version, member="db2", server_uuid="old"))).applied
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
    cancelled = [(entry.member, entry.by) for entry in leader.state.history if entry.kind == "rebuild-cancelled"]
    assert cancelled == [("db2", "db2")], "a member cancels only its own rebuild"
    assert set(leader.state.certificates) == {"db1", "db2"}, "each member reports only its own certificate"


async def test_what_members_may_ask_each_other(leader: Node, tmp_path: Path) -> None:
    """A question alone never causes a fencing."""
    answers = {Holdings: "a witness has no mysqld", FenceLost: "this failover is over", Facts: "", SourcePassword: ""}
    answers[TableFiles] = answers[Holdings]
    assert set(answers) == set(get_args(MemberQuestion))
    for name, answered in {"db1": True, "w1": True, "db3": False}.items():
        async with calling(name, leader, tmp_path, certificate(name)) as caller:
            for question in (
                Holdings(),
                FenceLost(leader.state.epoch),
                Facts(),
                SourcePassword("any"),
                TableFiles(Lock()),
            ):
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
