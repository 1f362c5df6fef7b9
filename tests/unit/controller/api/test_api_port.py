"""The API's port with real TLS: limits for strangers, and new certificates."""

from __future__ import annotations

import asyncio
import contextlib
import http.client
import socket
import ssl
from collections.abc import AsyncIterator
from ipaddress import ip_address
from pathlib import Path

import pytest
from aiohttp import web

from raftctl import tls
from raftctl.bootstrap.credentials.cluster_ca import KeyPair, create_authority, issue_administrator, issue_node
from raftctl.client.api import HUNG_UP, Answer, ApiClient, CallError
from raftctl.cluster.request_bodies import PauseRequest
from raftctl.controller.api import api_port, routes
from raftctl.controller.api.api_port import ApiPort, serving
from raftctl.controller.api.routes import read_body
from raftctl.errors import RaftctlError
from raftctl.hosts import tcp_sockets
from raftctl.sandbox.network import free_ports
from tests.support.builders.api_server import AUTHORITY, NOW, OPERATOR
from tests.support.builders.member_facts import member

ASK = b"GET /primary HTTP/1.1\r\nHost: db1\r\n\r\n"


def context(directory: Path, authority: KeyPair, own: KeyPair | None, *, server: bool = False) -> ssl.SSLContext:
    ca = directory / "ca"
    ca.write_bytes(authority.certificate)
    cert, key = directory / "cert", directory / "key"
    if own is None:
        return tls.client_context(ca)
    cert.write_bytes(own.certificate)
    key.write_bytes(own.key)
    return tls.server_context(cert, key, ca) if server else tls.client_context(ca, cert, key)


class Port:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.number = free_ports(1)[0]
        self.opened: ApiPort
        self.asked, self.may_answer = asyncio.Event(), asyncio.Event()

    async def answer(self, request: web.Request) -> web.Response:
        return web.Response(text="yes")

    async def slow(self, request: web.Request) -> web.Response:
        self.asked.set()
        await self.may_answer.wait()
        return web.Response(text="yes")

    async def take(self, request: web.Request) -> web.Response:
        await read_body(request, PauseRequest)
        return web.Response(text="yes")

    def application(self) -> web.Application:
        app = web.Application()
        app.add_routes([web.get("/primary", self.answer), web.get("/slow", self.slow), web.post("/pause", self.take)])
        return app

    async def connect(
        self, own: KeyPair | None = OPERATOR, authority: KeyPair = AUTHORITY
    ) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        client = context(self.directory, authority, own)
        return await asyncio.open_connection("127.0.0.1", self.number, ssl=client, server_hostname="db1")


@pytest.fixture
async def port(tmp_path: Path) -> AsyncIterator[Port]:
    made = Port(tmp_path)
    server = context(tmp_path, AUTHORITY, issue_node(AUTHORITY, "db1", "127.0.0.1", now=NOW), server=True)
    async with serving(made.application(), f"127.0.0.1:{made.number}", server) as made.opened:
        yield made


async def answer(reader: asyncio.StreamReader) -> tuple[int, bytes]:
    """Return the status and headers of the next answer, (0, b"") if the connection ends."""
    async with asyncio.timeout(30):
        with contextlib.suppress(ConnectionError, asyncio.IncompleteReadError):
            head = await reader.readuntil(b"\r\n\r\n")
            await reader.readexactly(3)
            return int(head.split()[1]), head
    return 0, b""


@pytest.mark.parametrize(
    ("ask", "expected"),
    [
        (ASK, 200),
        (ASK.replace(b"/primary", b"/nowhere"), 404),
        (ASK.replace(b"\r\n\r\n", b"\r\nExpect: x\r\n\r\n"), 417),  # aiohttp's own answer, without any middleware
    ],
)
async def test_a_stranger_gets_one_answer_for_each_connection(port: Port, ask: bytes, expected: int) -> None:
    reader, writer = await port.connect(own=None)
    writer.write(ask + ask)
    status, head = await answer(reader)
    assert status == expected
    assert b"Connection: close" in head
    assert await answer(reader) == (0, b"")


async def test_a_hundred_load_balancers_behind_one_address(port: Port) -> None:
    async def check() -> int:
        reader, writer = await port.connect(own=None)
        writer.write(ASK)
        return (await answer(reader))[0]

    assert await asyncio.gather(*(check() for _ in range(100))) == [200] * 100


async def test_a_client_with_a_certificate_may_keep_its_connection(port: Port) -> None:
    reader, writer = await port.connect()
    for _ in range(3):
        writer.write(ASK)
        assert (await answer(reader))[0] == 200
    writer.transport.abort()


async def test_endless_headers_end_the_connection(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(api_port, "REQUEST_SECONDS", 0.2)
    made = Port(tmp_path)
    server = context(tmp_path, AUTHORITY, issue_node(AUTHORITY, "db1", "127.0.0.1", now=NOW), server=True)
    async with serving(made.application(), f"127.0.0.1:{made.number}", server):
        reader, writer = await made.connect(own=None)
        writer.write(ASK[:-2])

        async def go_on() -> None:
            with contextlib.suppress(ConnectionError):
                while True:
                    writer.write(b"X: y\r\n")
                    await writer.drain()
                    await asyncio.sleep(0.02)

        talking = asyncio.create_task(go_on())
        assert await answer(reader) == (0, b"")
        talking.cancel()


async def test_a_missing_body_times_out(port: Port, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(routes, "BODY_SECONDS", 0.1)
    reader, writer = await port.connect()
    writer.write(b"POST /pause HTTP/1.1\r\nHost: db1\r\nContent-Length: 100\r\n\r\n{")
    assert (await answer(reader))[0] == http.client.REQUEST_TIMEOUT


async def test_new_certificates_refuse_no_running_request(port: Port) -> None:
    """Running requests are answered. Idle connections with the old certificates end, but no health check fails."""
    idle, _ = await port.connect()
    checked, checking = await port.connect(own=None)
    busy, asking = await port.connect()
    asking.write(ASK.replace(b"/primary", b"/slow"))
    await port.asked.wait()
    new = create_authority("orders", now=NOW)
    server = context(port.directory, new, issue_node(new, "db1", "127.0.0.1", now=NOW), server=True)
    renewing = asyncio.create_task(port.opened.renew(server))
    await asyncio.sleep(0)
    port.may_answer.set()
    checking.write(ASK)
    assert (await answer(checked))[0] == 200
    assert (await answer(busy))[0] == 200
    assert await answer(idle) == (0, b"")
    await renewing
    reader, writer = await port.connect(issue_administrator(new, now=NOW), new)
    writer.write(ASK)
    assert (await answer(reader))[0] == 200
    with pytest.raises(ssl.SSLError):
        await port.connect()
    writer.transport.abort()


async def ask_during_renewals(port: Port, method: str, path: str, renewals: int) -> tuple[Answer | CallError, int]:
    """Let the port load its certificates between the handshake and the request of the first `renewals` connections.

    Return the outcome of the call, and the number of its connections."""
    loop, connections = asyncio.get_running_loop(), []
    server = context(port.directory, AUTHORITY, issue_node(AUTHORITY, "db1", "127.0.0.1", now=NOW), server=True)

    class Overtaken(ApiClient):
        def _connect(self, member, timeout):
            connections.append(connection := super()._connect(member, timeout))
            if len(connections) <= renewals:
                connection.request("GET", "/primary")  # its answer shows that the port has finished the handshake too
                connection.getresponse().read()
                asyncio.run_coroutine_threadsafe(port.opened.renew(server), loop).result(30)
            return connection

    client = Overtaken(context(port.directory, AUTHORITY, OPERATOR))
    client.keeps = False
    db1 = member("db1", api=f"127.0.0.1:{port.number}")
    try:
        return await asyncio.to_thread(client.call, db1, method, path, timeout=60), len(connections)
    except CallError as error:
        return error, len(connections)


async def test_new_certificates_do_not_make_a_controller_look_silent(port: Port) -> None:
    answer, requests = await ask_during_renewals(port, "GET", "/primary", renewals=1)
    assert isinstance(answer, Answer)
    assert (answer.status, answer.body, requests) == (200, b"yes", 2)


@pytest.mark.parametrize(("method", "path", "expected"), [("GET", "/primary", 2), ("POST", "/pause", 1)])
async def test_only_a_question_is_repeated_and_only_once(port: Port, method: str, path: str, expected: int) -> None:
    error, connections = await ask_during_renewals(port, method, path, renewals=3)
    assert (error.reason, connections) == (HUNG_UP, expected)


def test_a_stranger_cannot_send_much_ahead() -> None:
    """All of it would be parsed at once, and the controller could do nothing else meanwhile."""
    with (
        api_port.bind(f"127.0.0.1:{free_ports(1)[0]}") as listening,
        socket.create_connection(listening.getsockname()),
        listening.accept()[0] as accepted,
    ):
        # Linux doubles the limit, because it counts its own overhead too
        assert accepted.getsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF) <= 2 * api_port.RECEIVE_BYTES


async def test_a_port_in_use_is_an_error(port: Port) -> None:
    with pytest.raises(RaftctlError, match="cannot listen on"):
        async with serving(port.application(), f"127.0.0.1:{port.number}", ssl.create_default_context()):
            pass


async def test_it_follows_the_vip_also_while_the_host_lacks_that_address(port: Port) -> None:
    for vip in ("192.0.2.50", "192.0.2.50", "192.0.2.51", None):
        await port.opened.listen_also_at(vip and ip_address(vip))
        assert {str(ip) for ip in tcp_sockets.listeners(port.number)} == {"127.0.0.1", vip} - {None}
