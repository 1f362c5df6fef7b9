"""Serve the API over HTTPS to any client. Short deadlines limit slow clients."""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import logging
import socket
import ssl
from collections.abc import AsyncIterator, Collection
from typing import Final

from raftctl.cluster.settings.vip import IPAddress
from raftctl.controller.api.http_server import web
from raftctl.controller.process.log_lines import STRANGERS
from raftctl.errors import RaftctlError
from raftctl.host_port import split_address
from raftctl.listener import Listener, listen_ahead_at, listen_at
from raftctl.tls import Subject, peer_subject

logger = logging.getLogger(STRANGERS)

REQUEST_SECONDS: Final = 5.0  # from the handshake or the last answer to the end of a request's headers
REST_SECONDS: Final = 1.0  # how long to wait for an unread request body, and for open requests at shutdown
RECEIVE_BYTES: Final = 8192


class ApiPort:
    def __init__(self, listening: socket.socket, server: web.Server, tls: ssl.SSLContext) -> None:
        host, self._port = listening.getsockname()[:2]
        self._own = ipaddress.ip_address(host)
        self._server = server
        self._tls = tls
        self._listeners = {self._own: self._listener(listening)}

    def _listener(self, listening: socket.socket) -> Listener:
        return Listener(listening, protocol=lambda _host: self._server(), tls=self._tls, refused=_refused)

    async def listen_also_at(self, vip: IPAddress | None) -> None:
        """Answer at the VIP whenever this host has it, and no longer at an earlier one. Raises OSError."""
        for ip in self._listeners.keys() - {self._own, vip}:
            await self._listeners.pop(ip).stop()
        if vip is None or vip in self._listeners or (self._own.is_unspecified and self._own.version >= vip.version):
            return
        self._listeners[vip] = self._listener(_limited(listen_ahead_at(str(vip), self._port)))

    async def stop(self) -> None:
        await asyncio.gather(*(listener.stop() for listener in self._listeners.values()))

    async def renew(self, tls: ssl.SSLContext) -> None:
        """Use new certificates, and close the connections of clients that have a certificate.

        Other clients are disconnected after one answer anyway. Closing their connections now could make a health check
        of HAProxy fail."""
        self._tls = tls
        for listener in self._listeners.values():
            listener.tls = tls
        connections = [c for c in self._server.connections if c.transport and c.transport.get_extra_info("peercert")]
        await asyncio.gather(*(connection.shutdown(REST_SECONDS) for connection in connections))

    def disconnect(self, clients: Collection[Subject]) -> None:
        """End their connections at once, also in the middle of a request."""
        for transport in (connection.transport for connection in self._server.connections):
            if transport and peer_subject(transport.get_extra_info("ssl_object")) in clients:
                transport.abort()


@contextlib.asynccontextmanager
async def serving(application: web.Application, address: str, tls: ssl.SSLContext) -> AsyncIterator[ApiPort]:
    """Serve `application` at `address`. Raises RaftctlError if it cannot listen there."""
    listening = bind(address)
    application.on_response_prepare.append(_one_answer_for_strangers)
    runner = web.AppRunner(
        application,
        access_log=None,
        shutdown_timeout=REST_SECONDS,
        keepalive_timeout=REQUEST_SECONDS,
        lingering_time=REST_SECONDS,
        logger=logger,
    )
    await runner.setup()
    server = runner.server
    assert server is not None
    port = ApiPort(listening, server, tls)
    try:
        yield port
    finally:
        await port.stop()
        await runner.cleanup()


def bind(address: str) -> socket.socket:
    host, port = split_address(address)
    try:
        return _limited(listen_at(host, port))
    except OSError as error:
        raise RaftctlError(
            f"cannot listen on {address}: {error.strerror or error}",
            hint="see with `ss -ltnp` whether another process uses the port",
        ) from None


def _limited(listening: socket.socket) -> socket.socket:
    # aiohttp parses all received data at once, even from clients without a certificate. Without this limit, many small
    # chunks on many connections would keep the controller busy for seconds. Accepted sockets inherit the limit.
    listening.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BYTES)
    return listening


async def _one_answer_for_strangers(request: web.Request, answer: web.StreamResponse) -> None:
    """If the client has no certificate, close its connection after the answer.

    Each request then needs a new connection, so `Listener`'s limit on new connections also limits requests.
    This is not a middleware, because a middleware does not see the answers that aiohttp creates itself."""
    if not request.get_extra_info("peercert"):
        answer.headers["Connection"] = "close"  # force_close() alone is too late: aiohttp has prepared the headers
        answer.force_close()


def _refused(host: str, error: OSError) -> None:
    if not host:
        logger.warning("the API cannot accept connections for a moment: %s", error.strerror)
