"""A controller's API on a real TLS port, asked with real certificates."""

from __future__ import annotations

import contextlib
import datetime as dt
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import msgspec
from aiohttp import ClientSession, TCPConnector
from aiohttp.client import _RequestContextManager
from aiohttp.test_utils import TestServer

from raftctl import tls
from raftctl.bootstrap.credentials.cluster_ca import KeyPair, create_authority, issue_administrator, issue_node
from raftctl.controller.api.routes import Api
from raftctl.controller.node import Node
from raftctl.member_files.config import Secrets
from raftctl.secret import Secret
from tests.support.builders.bootstrap_builders import configuration

NOW = dt.datetime.now(dt.UTC)
AUTHORITY = create_authority("orders", now=NOW)
OPERATOR = issue_administrator(AUTHORITY, now=NOW)

Ask = Callable[..., _RequestContextManager]
"""`ask("GET", "/v1/status")`, with aiohttp's keyword arguments."""


@contextlib.asynccontextmanager
async def api(directory: Path, caller: KeyPair = OPERATOR, *, started: bool = True) -> AsyncIterator[Ask]:
    """The API of db1, which runs nothing, in a cluster whose other member, w1, was added later and so has a uid, asked
    by `caller`."""
    node = _node(directory)
    node.started = started
    async with serving(node) as server, asking(server, node, directory, caller) as ask:
        yield ask


@contextlib.asynccontextmanager
async def serving(node: Node) -> AsyncIterator[TestServer]:
    """The node's API."""
    files = node.config.api
    server = TestServer(Api(node).application(), scheme="https")
    await server.start_server(ssl=tls.server_context(files.cert, files.key, files.ca))
    try:
        yield server
    finally:
        await server.close()


@contextlib.asynccontextmanager
async def asking(server: TestServer, node: Node, directory: Path, caller: KeyPair | None) -> AsyncIterator[Ask]:
    """Requests with the certificate of `caller`, or with none."""
    pair = write_pair(directory, "caller", caller) if caller else ()
    client = tls.client_context(node.config.api.ca, *pair)
    async with ClientSession(connector=TCPConnector(ssl=client)) as session:
        yield lambda method, path, **more: session.request(
            method, server.make_url(path), server_hostname=node.name, **more
        )


def _node(directory: Path) -> Node:
    config = configuration()
    ca, _ = write_pair(directory, "ca", AUTHORITY)
    cert, key = write_pair(directory, "node", issue_node(AUTHORITY, config.node, "127.0.0.1", now=NOW))
    files = msgspec.structs.replace(config.api, ca=ca, cert=cert, key=key)
    peers = config.peers | {"w1": msgspec.structs.replace(config.peers["w1"], uid="new")}
    secrets = Secrets(cluster_id="abc", mysql_key=Secret("k" * 64))
    return Node(msgspec.structs.replace(config, directory=str(directory), api=files, peers=peers), secrets)


def write_pair(directory: Path, name: str, pair: KeyPair) -> tuple[str, str]:
    """The paths of the certificate and its key."""
    paths = str(directory / f"{name}.crt"), str(directory / f"{name}.key")
    for path, data in zip(paths, (pair.certificate, pair.key), strict=True):
        Path(path).write_bytes(data)
    return paths
