"""The primary in Consul: the keys that Orchestrator writes, and a service.

One transaction changes them all, guarded by a check-and-set on the key with the stamp. The service belongs to an
external node and has no health check, so neither a stopped controller nor a stopped agent removes it."""

from __future__ import annotations

import base64
import http.client
import json
import re
import ssl
import urllib.parse
from http import HTTPStatus
from typing import Any, Final, NamedTuple

import msgspec

from raftctl.client.api import read_body
from raftctl.cluster.names import LABEL, consul_service
from raftctl.errors import HostError
from raftctl.host_port import join_address
from raftctl.inventory.publish_settings import ConsulAccess
from raftctl.publish.base import CALL_SECONDS, Dial, Found, PublishError, reason_of
from raftctl.reports.publishing import CONSUL, Primary, Stamp
from raftctl.waiting import Deadline

_STAMP_KEY: Final = "/raftctl"
_NO_SUCH_INDEX: Final = 1 << 53
_SHOWN_MAX: Final = 200


class _Pair(msgspec.Struct, rename="pascal"):
    key: str
    modify_index: int
    value: bytes | None = None


class _Node(msgspec.Struct, rename="pascal"):
    node: str
    address: str = ""


class _Service(msgspec.Struct, rename="pascal"):
    address: str = ""
    port: int = 0


class _Instance(msgspec.Struct, rename="pascal"):
    node: _Node
    service: _Service

    @property
    def place(self) -> tuple[str, int]:
        return self.service.address or self.node.address, self.service.port


class _Failure(msgspec.Struct, rename="pascal"):
    op_index: int
    what: str


class _Rollback(msgspec.Struct, rename="pascal"):
    errors: list[_Failure]


class Content(NamedTuple):
    """`values`: by what follows the cluster's key. `modify_index`: that of the stamp, 0 if there is none."""

    values: dict[str, str]
    service: tuple[str, int] | None
    modify_index: int


def resolves(service: str) -> bool:
    """Consul's DNS finds a service only by one label: it takes what precedes a dot for a tag."""
    return re.fullmatch(LABEL, service) is not None


class ConsulRecord:
    target = CONSUL

    def __init__(self, access: ConsulAccess, cluster: str, dial: Dial) -> None:
        self._key, self._service, self._node = f"mysql/master/{cluster}", consul_service(cluster), f"raftctl-{cluster}"
        self.title = f"Consul's key {self._key}"
        self._access, self._dial = access, dial
        self._url = urllib.parse.urlsplit(access.address)
        self._tls = ssl.create_default_context() if self._url.scheme == "https" else None
        if self._tls:  # Consul itself accepts a CA from a plain `openssl req -x509`, which lacks some extensions
            self._tls.verify_flags &= ~ssl.VERIFY_X509_STRICT

    def read(self) -> Found[Content]:
        pairs = self._get(f"/v1/kv/{self._key}?recurse&consistent", list[_Pair]) or []
        instances = self._get(f"/v1/health/service/{self._service}?passing&consistent", list[_Instance]) or []
        below = {pair.key.removeprefix(self._key): pair for pair in pairs}  # also the keys of CLUSTER2
        values = {name: (pair.value or b"").decode(errors="replace") for name, pair in below.items()}
        service = next((one.place for one in instances if one.node.node == self._node), None)
        strays = frozenset(_shown(one.place[0]) for one in instances if one.node.node != self._node)
        content = Content(values, service, below[_STAMP_KEY].modify_index if _STAMP_KEY in below else 0)
        places = frozenset(filter(None, [values.get("")]))
        return Found(Stamp.parse(values.get(_STAMP_KEY, "")), _shown(values.get("", "")), content, strays, places)

    def is_right(self, found: Found[Content], primary: Primary) -> bool:
        has_keys = _values(primary).items() <= found.content.values.items()
        return has_keys and found.content.service == (primary.ip, primary.port)

    def write(self, found: Found[Content], stamp: Stamp, primary: Primary | None) -> bool:
        return self._commit(found.content.modify_index, str(stamp), primary)

    def rehearse(self, primary: Primary) -> str:
        """Consul checks all permissions before it tries the check-and-set, which fails."""
        self._commit(_NO_SUCH_INDEX, "", primary)
        nearest = (self._get("/v1/catalog/datacenters", list[str]) or [""])[0]
        return f"the datacenter {_shown(nearest)}"

    def _commit(self, index: int, stamp: str, primary: Primary | None) -> bool:
        operations = [self._put(_STAMP_KEY, stamp, Verb="cas", Index=index)]
        if primary is not None:
            node = {"Node": self._node, "Address": primary.ip, "Meta": {"external-node": "true"}}
            service = {"ID": self._service, "Service": self._service, "Address": primary.ip, "Port": primary.port}
            operations += [
                *(self._put(name, value, Verb="set") for name, value in _values(primary).items()),
                {"Node": {"Verb": "set", "Node": node}},
                {"Service": {"Verb": "set", "Node": self._node, "Service": service}},
            ]
        status, body = self._call("PUT", "/v1/txn", json.dumps(operations).encode())
        if status == HTTPStatus.OK:
            return True
        if status != HTTPStatus.CONFLICT:
            raise self._refusal(status, body)
        failures = self._decoded(body, _Rollback).errors
        if others := [one.what for one in failures if one.op_index or "permission denied" in one.what.lower()]:
            raise self._refusal(HTTPStatus.FORBIDDEN, others[0].encode())
        return False

    def _put(self, name: str, value: str, **fields: str | int) -> dict[str, Any]:
        return {"KV": {"Key": self._key + name, "Value": base64.b64encode(value.encode()).decode(), **fields}}

    def _get[T](self, path: str, kind: type[T]) -> T | None:
        status, body = self._call("GET", path, None)
        if status == HTTPStatus.NOT_FOUND and not body:
            return None
        if status != HTTPStatus.OK:
            raise self._refusal(status, body)
        return self._decoded(body, kind)

    def _decoded[T](self, body: bytes, kind: type[T]) -> T:
        try:
            return msgspec.json.decode(body, type=kind)
        except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
            what = f"{self._access.address} does not answer as Consul does"
            raise PublishError(what, hint="publish.consul.address must be an agent's HTTP API") from None

    def _refusal(self, status: int, body: bytes) -> PublishError:
        said = body.decode(errors="replace")
        if self._access.token:
            said = said.replace(self._access.token.reveal(), str(self._access.token))
        hint = "check publish.consul.address, and that Consul has a leader"
        if status == HTTPStatus.FORBIDDEN:
            rights = f'key_prefix "{self._key}", node "{self._node}" and service "{self._service}"'
            hint = f"publish.consul.token_file needs a token that may write {rights}"
        return PublishError(
            f"Consul at {self._access.address} refuses", causes=[_shown(said) or str(status)], hint=hint
        )

    def _call(self, method: str, path: str, body: bytes | None) -> tuple[int, bytes]:
        host = self._url.hostname or ""
        port = self._url.port or (443 if self._tls else 80)
        headers = {"X-Consul-Token": self._access.token.reveal()} if self._access.token else {}
        client = http.client.HTTPConnection(host, port)
        try:
            client.sock = connection = self._dial(host, port, CALL_SECONDS)
            deadline = Deadline(CALL_SECONDS)  # from now: a lookup takes as long if the first resolver is down
            connection.settimeout(deadline.left)
            if self._tls is not None:
                client.sock = connection = self._tls.wrap_socket(connection, server_hostname=host)
            client.request(method, self._url.path.rstrip("/") + path, body, headers)
            with client.getresponse() as response:
                return response.status, read_body(connection, response, deadline)
        except (OSError, HostError, http.client.HTTPException) as error:
            hint = "check publish.consul.address, and that the data hosts can reach it"
            what = f"cannot ask Consul at {self._access.address}"
            raise PublishError(what, causes=[_shown(reason_of(error))], hint=hint) from None
        finally:
            client.close()


def _values(primary: Primary) -> dict[str, str]:
    is_ipv6 = ":" in primary.ip
    return {
        "": join_address(primary.host, primary.port),
        "/hostname": primary.host,
        "/port": str(primary.port),
        "/ipv4": "" if is_ipv6 else primary.ip,
        "/ipv6": primary.ip if is_ipv6 else "",
    }


def _shown(text: str) -> str:
    """Anybody with a token may have written it."""
    return " ".join("".join(c if c.isprintable() else " " for c in text[:_SHOWN_MAX]).split())
