"""A real Consul with ACLs. It has no peers, and does not check for updates."""

from __future__ import annotations

import base64
import contextlib
import dataclasses
import http.client
import json
import secrets
import shutil
import tempfile
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import dns.message
import dns.query
import pytest

from raftctl.reports.publishing import Stamp
from raftctl.sandbox.network import free_ports
from tests.support.programs.name_servers import Server, running
from tests.support.waiting import wait_until

FETCHED = Path(__file__).resolve().parents[3] / "build/consul/bin/consul"


def rights(cluster: str) -> list[str]:
    """The rules of the manual."""
    named = (
        ("key_prefix", f"mysql/master/{cluster}"),
        ("node", f"raftctl-{cluster}"),
        ("service", f"{cluster}-primary"),
    )
    return [f'{kind} "{name}" {{ policy = "write" }}' for kind, name in named]


@dataclasses.dataclass(frozen=True)
class Consul(Server):
    host: str
    port: int
    dns_port: int
    master_token: str
    directory: Path

    @property
    def address(self) -> str:
        return f"http://{self.host}:{self.port}"

    def call(self, method: str, path: str, body: object = None) -> Any:
        with contextlib.closing(http.client.HTTPConnection(self.host, self.port, timeout=30)) as client:
            data = body if isinstance(body, str | None) else json.dumps(body)
            client.request(method, f"/v1/{path}", data, {"X-Consul-Token": self.master_token})
            response = client.getresponse()
            text = response.read()
        assert response.status in (200, 404), text
        return json.loads(text or "null")

    def token_file(self, rules: list[str]) -> Path:
        policy = self.call("PUT", "acl/policy", {"Name": secrets.token_hex(6), "Rules": "\n".join(rules)})
        path = self.directory / f"{secrets.token_hex(4)}.token"
        path.touch(0o600)
        path.write_text(self.call("PUT", "acl/token", {"Policies": [{"ID": policy["ID"]}]})["SecretID"] + "\n")
        return path

    def settings(self, cluster: str) -> dict[str, str]:
        token_file = self.token_file(rights(cluster))
        return {"publish.consul.address": self.address, "publish.consul.token_file": str(token_file)}

    def keys(self, cluster: str) -> dict[str, str]:
        """Return the values by what follows the cluster's key."""
        key = f"mysql/master/{cluster}"
        pairs = self.call("GET", f"kv/{key}?recurse") or []
        return {one["Key"].removeprefix(key): base64.b64decode(one["Value"] or "").decode() for one in pairs}

    def stamp(self, cluster: str) -> Stamp | None:
        return Stamp.parse(self.keys(cluster).get("/raftctl", ""))

    def resolve(self, cluster: str) -> list[str]:
        """Ask for the service as an application does."""
        query = dns.message.make_query(f"{cluster}-primary.service.consul", "A")
        answer = dns.query.tcp(query, self.host, timeout=30, port=self.dns_port)
        return [str(one) for found in answer.answer for one in found]


@contextlib.contextmanager
def consul(address: str = "127.0.0.1") -> Iterator[Consul]:
    program = shutil.which("consul") or shutil.which(FETCHED) or pytest.skip("Consul is not here: run `make older`")
    ports = dict(zip(("http", "dns", "server", "serf_lan"), free_ports(4), strict=True))
    token = str(uuid.uuid4())
    settings = {
        "disable_update_check": True,
        "client_addr": address,
        "ports": ports | {"serf_wan": -1, "grpc": -1},
        "log_level": "warn",
        "connect": {"enabled": False},
        "primary_datacenter": "dc1",
        "acl": {"enabled": True, "default_policy": "deny", "tokens": {"master": token, "agent": token}},
    }
    with tempfile.TemporaryDirectory(prefix="consul-") as name:
        directory = Path(name)
        (directory / "consul.json").write_text(json.dumps(settings))
        command = [str(program), "agent", "-dev", "-bind=127.0.0.1", f"-config-file={directory}/consul.json"]
        with running(command, directory) as process:
            server = Consul(process, address, ports["http"], ports["dns"], token, directory)

            def lets_anybody_resolve() -> bool:
                assert process.poll() is None
                with contextlib.suppress(OSError, AssertionError):
                    rules = 'node_prefix "" { policy = "read" }\nservice_prefix "" { policy = "read" }'
                    policy = server.call("PUT", "acl/policy", {"Name": secrets.token_hex(6), "Rules": rules})
                    anonymous = "acl/token/00000000-0000-0000-0000-000000000002"
                    return bool(server.call("PUT", anonymous, {"Policies": [{"ID": policy["ID"]}]}))
                return False

            wait_until(lets_anybody_resolve, what="Consul has a leader", timeout=60)
            yield server
