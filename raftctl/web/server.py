"""The HTTP server of the page: loopback only, read only, and only for requests with the token.

Other users of this machine, and every site that the browser has open, can connect to it.

- The token is in the address, not in a cookie: browsers send a cookie to all ports of 127.0.0.1.
- The Host header must name loopback, against DNS rebinding. Its port is free, because `ssh -L` may change it.
- The page is one document. Its policy allows only its own script and style, by their hashes."""

from __future__ import annotations

import base64
import contextlib
import errno
import hashlib
import hmac
import http.server
import re
import secrets
import socket
import socketserver
import sys
import threading
from collections.abc import Callable
from http import HTTPStatus
from pathlib import Path
from typing import Any, Final
from urllib.parse import parse_qsl

from raftctl.cluster.codec import to_json
from raftctl.errors import RaftctlError

CONNECTIONS_MAX: Final = 64  # leaves file descriptors to ask the members; macOS allows 256 by default
IDLE_SECONDS: Final = 10.0
_STATIC: Final = Path(__file__).with_name("static")
_SCRIPTS: Final = ("dom.js", "sections.js", "main.js")
_LOOPBACK: Final = re.compile(r"(127\.0\.0\.1|localhost|\[::1\])(:[0-9]{1,5})?", re.IGNORECASE)
_HEADERS: Final = {
    "Cache-Control": "no-store",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
    "X-Frame-Options": "DENY",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
}

Page = Callable[[str, str], object]
"""Returns the page's data for a cluster's name and the version of the history that the browser has. Must not wait."""


def document() -> tuple[bytes, str]:
    """Return the page and its Content-Security-Policy."""
    style, script = _read("page.css"), "".join(map(_read, _SCRIPTS))
    page = _read("page.html").replace("<style></style>", f"<style>{style}</style>")
    page = page.replace('<script type="module"></script>', f'<script type="module">{script}</script>')
    policy = (
        f"default-src 'none'; script-src {_hash(script)}; style-src {_hash(style)}; connect-src 'self'; img-src data:; "
        "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
        "require-trusted-types-for 'script'; trusted-types 'none'"
    )
    return page.encode(), policy


def _read(name: str) -> str:
    return (_STATIC / name).read_text(encoding="utf-8")


def _hash(text: str) -> str:
    return f"'sha256-{base64.b64encode(hashlib.sha256(text.encode()).digest()).decode()}'"


class Server(socketserver.ThreadingTCPServer):
    """Listens once it is created. Raises RaftctlError if it cannot. Port 0 is a free port."""

    allow_reuse_address = True
    daemon_threads = True
    request_queue_size = 128

    def __init__(self, page: Page, *, port: int) -> None:
        self.page = page
        self.token = secrets.token_urlsafe(24)
        self.document, self.policy = document()
        self._open: dict[socket.socket, None] = {}  # oldest first
        self._lock = threading.Lock()
        try:
            super().__init__(("127.0.0.1", port), _Handler)
        except OSError as error:
            why = "another program uses this port" if error.errno == errno.EADDRINUSE else error.strerror
            raise RaftctlError(
                f"cannot listen on 127.0.0.1:{port}: {why}", hint="choose another --port, or omit it to get a free one"
            ) from None

    @property
    def port(self) -> int:
        return self.server_address[1]

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}/?token={self.token}"

    def process_request(self, request: Any, client_address: Any) -> None:
        """Make room by ending the oldest connection. A browser's lasts only for one request."""
        with self._lock:
            self._open[request] = None
            if len(self._open) > CONNECTIONS_MAX:
                oldest = next(iter(self._open))
                del self._open[oldest]
                with contextlib.suppress(OSError):
                    oldest.shutdown(socket.SHUT_RDWR)
        super().process_request(request, client_address)

    def shutdown_request(self, request: Any) -> None:
        with self._lock:
            self._open.pop(request, None)
        super().shutdown_request(request)

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Ignore clients that disconnect."""
        if not isinstance(sys.exception(), OSError):
            super().handle_error(request, client_address)


class _Handler(http.server.BaseHTTPRequestHandler):
    server: Server
    timeout = IDLE_SECONDS

    def do_GET(self) -> None:
        path, _, rest = self.path.partition("?")
        asked = dict(parse_qsl(rest))
        hosts = self.headers.get_all("Host", [])
        if len(hosts) != 1 or not _LOOPBACK.fullmatch(hosts[0]):
            self.send_error(HTTPStatus.FORBIDDEN, explain="This page answers only at 127.0.0.1 or localhost.")
        elif not hmac.compare_digest(asked.get("token", "").encode(), self.server.token.encode()):
            advice = "Open the whole address that `raftctl web` printed. Each start has a new token."
            self.send_error(HTTPStatus.FORBIDDEN, explain=f"The token is missing or wrong. {advice}")
        elif path == "/":
            self._send(HTTPStatus.OK, "text/html; charset=utf-8", self.server.document)
        elif path == "/data":
            page = self.server.page(asked.get("cluster", ""), asked.get("history", ""))
            self._send(HTTPStatus.OK, "application/json", to_json(page))
        else:
            self.send_error(HTTPStatus.NOT_FOUND)

    def do_POST(self) -> None:
        self.send_error(HTTPStatus.METHOD_NOT_ALLOWED, explain="This page is read-only.")

    do_HEAD = do_GET  # noqa: N815 (http.server wants these names)
    do_PUT = do_PATCH = do_DELETE = do_OPTIONS = do_POST  # noqa: N815

    def send_error(self, code: int, message: str | None = None, explain: str | None = None) -> None:  # noqa: ARG002
        """Answer in plain text. `message` is left out, because it may quote the request."""
        status = HTTPStatus(code)
        self._send(status, "text/plain; charset=utf-8", f"{explain or status.phrase}\n".encode())

    def _send(self, status: HTTPStatus, kind: str, body: bytes) -> None:
        self.send_response_only(status)
        headers = {"Content-Type": kind, "Content-Length": str(len(body)), "Allow": "GET, HEAD", **_HEADERS}
        for name, value in {**headers, "Content-Security-Policy": self.server.policy}.items():
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def log_message(self, format: str, *args: Any) -> None:  # noqa: A002
        """Log nothing: each request has the token."""
