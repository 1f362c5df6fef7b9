"""The API refuses invalid requests in JSON and changes nothing."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import msgspec
import pytest

from raftctl.cluster.codec import to_json
from raftctl.cluster.commands import InitCluster
from raftctl.cluster.request_bodies import RemoveRequest, SwitchoverRequest
from raftctl.controller.api.routes import what_is_foreign
from raftctl.controller.coordination.messages import OperationResult
from raftctl.controller.node import Node
from tests.support.builders.api_server import api
from tests.support.builders.bootstrap_builders import configuration
from tests.support.builders.planner_builders import a_member, an_init
from tests.support.builders.settings import some_settings

CONFIG = configuration()
BIG = b'{"by": "' + b"x" * (2 << 20) + b'"}'


@pytest.mark.parametrize(
    ("method", "path", "body", "status", "reason"),
    [
        ("GET", "/v1/nothing", b"", 404, "not-found"),
        ("GET", "/v1/switchover", b"", 405, "method-not-allowed"),
        ("DELETE", "/primary", b"", 405, "method-not-allowed"),
        ("POST", "/v1/switchover", BIG, 413, "request-entity-too-large"),
        ("POST", "/v1/switchover", b"{", 400, "bad-request"),
        ("POST", "/v1/switchover", b'{"tarject": "db2"}', 400, "bad-request"),
        ("POST", "/v1/switchover", b'{"target": ""}', 400, "bad-request"),
        ("POST", "/v1/settings", b'{"replaces": 1' + b"0" * 30 + b', "settings": {}}', 400, "bad-request"),
        ("POST", "/v1/pause", b'{"by": "' + b"x" * 300 + b'"}', 400, "bad-request"),
    ],
)
async def test_every_error_is_json_with_a_reason(
    tmp_path: Path, method: str, path: str, body: bytes, status: int, reason: str
) -> None:
    async with api(tmp_path) as ask, ask(method, path, data=body) as answer:
        assert answer.status == status
        refusal = await answer.json()
        assert refusal["reason"] == reason
        assert refusal["text"]


async def test_an_internal_error_reveals_no_details(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def broken(*_: object, **__: object) -> None:
        raise RuntimeError("s3cret")

    monkeypatch.setattr("raftctl.controller.node.Node.facts", broken)
    async with api(tmp_path) as ask, ask("GET", "/v1/member") as answer:
        assert answer.status == 500
        assert (await answer.json())["reason"] == "internal-server-error"
        assert "s3cret" not in await answer.text()


@pytest.mark.parametrize(
    ("path", "parameter"),
    [
        ("switchover", "dry_run=please"),
        ("switchover", "dry_run=true"),
        ("switchover", "dry_run=0"),
        ("switchover", "dry_run=1&dry_run=0"),
        ("switchover", "dryrun=1"),
        ("failover", "dry-run=true"),
        ("members/remove", "dry_run="),
        ("pause", "dry_run=1"),
        ("resume", "dry_run=1"),
        ("settings", "dry_run=1"),
        ("commands/init", "dry_run=1"),
    ],
)
async def test_an_unknown_parameter_is_refused(tmp_path: Path, path: str, parameter: str) -> None:
    bodies: dict[str, Any] = {"settings": {"replaces": 0, "settings": {}}, "commands/init": an_init()}
    async with api(tmp_path) as ask, ask("POST", f"/v1/{path}?{parameter}", data=to_json(bodies.get(path, {}))) as done:
        assert done.status == 400
        assert parameter.partition("=")[0] in (await done.json())["text"]


@pytest.mark.parametrize(
    ("path", "body", "expected"),
    [
        ("switchover?dry_run=1", {}, (SwitchoverRequest(), True)),
        ("switchover", {}, (SwitchoverRequest(), False)),
        ("members/remove", {"name": "db2"}, (RemoveRequest(name="db2"), False)),
        ("members/remove", {"name": "db2", "zone": "a"}, None),
        ("members/remove", {"name": "db2", "zone": None}, None),
    ],
)
async def test_the_leader_gets_just_what_was_requested(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, path: str, body: dict[str, Any], expected: object
) -> None:
    carried_out = []

    async def find_leader(node: Node) -> str:
        return node.name

    async def carry_out(_: Node, request: object, *, dry_run: bool, is_wanted: object) -> OperationResult:
        carried_out.append((request, dry_run))
        return OperationResult(applied=True)

    monkeypatch.setattr(Node, "find_leader", find_leader)
    monkeypatch.setattr(Node, "carry_out", carry_out)
    async with api(tmp_path) as ask, ask("POST", f"/v1/{path}", data=to_json(body)) as answer:
        assert (answer.status, carried_out) == ((200, [expected]) if expected else (400, []))


async def test_a_follower_names_the_leader(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def find_leader(_: Node) -> str:
        return "w1"

    monkeypatch.setattr(Node, "find_leader", find_leader)
    async with api(tmp_path) as ask, ask("POST", "/v1/pause", data=b"{}") as answer:
        said = await answer.json()
    assert (answer.status, said["reason"], said["leader"]) == (503, "not-leader", "w1")
    assert said["api"] == CONFIG.peers["w1"].api


@pytest.mark.parametrize("path", ["/primary", "/replica", "/health", "/metrics"])
async def test_the_api_answers_503_until_the_log_is_read(tmp_path: Path, path: str) -> None:
    """Load balancers may also use OPTIONS for health checks."""
    async with api(tmp_path, started=False) as ask:
        for method in ("GET", "OPTIONS") if path != "/metrics" else ("GET",):
            async with ask(method, path) as answer:
                assert (answer.status, (await answer.json())["reason"]) == (503, "starting")


OWN = an_init(
    cluster=CONFIG.cluster, members=tuple(CONFIG.peers.values()), settings=some_settings(election_timeout=2.0), data=1
)


def other(**changes: Any) -> InitCluster:
    return msgspec.structs.replace(OWN, **changes)


@pytest.mark.parametrize(
    "command",
    [
        other(cluster="invoices"),
        other(members=OWN.members[:1]),
        other(members=(*OWN.members, a_member("db9"))),
        other(members=(OWN.members[0], msgspec.structs.replace(OWN.members[1], raft="192.0.2.9:8007"))),
        other(settings=some_settings(election_timeout=1.0)),
    ],
    ids=["name", "too few", "too many", "address", "times"],
)
async def test_a_cluster_must_match_the_controllers_configuration(tmp_path: Path, command: InitCluster) -> None:
    assert not what_is_foreign(OWN, CONFIG)
    assert what_is_foreign(command, CONFIG)
    async with api(tmp_path) as ask, ask("POST", "/v1/commands/init", data=to_json(command)) as answer:
        assert (answer.status, (await answer.json())["reason"]) == (409, "another-cluster")
