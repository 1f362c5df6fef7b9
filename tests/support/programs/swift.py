"""An object store on the loopback interface that speaks as much of OpenStack Swift's API as restic uses."""

from __future__ import annotations

import contextlib
import hashlib
import http.server
import json
import threading
import urllib.parse
from collections.abc import Iterator

TOKEN = "of-a-test"


class _Handler(http.server.BaseHTTPRequestHandler):
    objects: dict[str, bytes]

    def answer(self) -> None:
        url = urllib.parse.urlsplit(self.path)
        name, query = "".join(url.path.split("/", 3)[3:]), dict(urllib.parse.parse_qsl(url.query))
        sent = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.headers["X-Auth-Token"] != TOKEN:
            self.send(403)
        elif self.command == "PUT":
            self.objects[name] = sent
            self.send(201, ETag=hashlib.md5(sent, usedforsecurity=False).hexdigest())
        elif not name:
            wanted = (one for one in sorted(self.objects) if one.startswith(query.get("prefix", "")))
            listed = [{"name": one, "bytes": len(self.objects[one])} for one in wanted if one > query.get("marker", "")]
            counts = {"X-Container-Bytes-Used": "0", "X-Container-Object-Count": "0"}
            self.send(200, json.dumps(listed).encode(), **counts)
        else:
            self.send(200, self.objects[name]) if name in self.objects else self.send(404)

    do_GET = do_HEAD = do_PUT = answer

    def send(self, status: int, body: bytes = b"", **headers: str) -> None:
        self.send_response(status)
        for name, value in (headers | {"Content-Length": str(len(body))}).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(b"" if self.command == "HEAD" else body)

    def log_message(self, *_: object) -> None:
        pass


@contextlib.contextmanager
def swift() -> Iterator[tuple[str, dict[str, bytes]]]:
    """Yield the storage URL, and the objects of its one container."""
    objects: dict[str, bytes] = {}
    with http.server.ThreadingHTTPServer(
        ("127.0.0.1", 0), type("Handler", (_Handler,), {"objects": objects})
    ) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/account", objects
        finally:
            server.shutdown()
