"""Members that say what a test tells them to, for the orders of events that a real cluster shows only by chance."""

from __future__ import annotations

import contextlib
import http.server
import json
import socket
import socketserver
import ssl
import threading
import time
import urllib.parse
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from raftctl import tls
from raftctl.bootstrap.credentials.cluster_ca import KeyPair, issue_node
from raftctl.cluster.codec import to_json
from raftctl.controller.api.role import Role, RoleAnswer
from raftctl.durations import parse_duration
from tests.support.builders.api_server import AUTHORITY, NOW, write_pair

HOLD_SECONDS_MAX = 60.0


class _Server(socketserver.ThreadingTCPServer):
    """Closing it also closes its connections, as the end of a process does."""

    allow_reuse_address = daemon_threads = True
    request_queue_size = 1024

    def __init__(self, address: tuple[str, int], handler: Any, member: ScriptedMember) -> None:
        self.address_family = socket.AF_INET6 if ":" in address[0] else socket.AF_INET
        super().__init__(address, handler)
        self.member, self.clients = member, set[socket.socket]()
        threading.Thread(target=self.serve_forever, args=(0.1,), daemon=True).start()

    def handle_error(self, *_: object) -> None:
        """HAProxy closes connections at any time."""

    def close(self) -> None:
        self.shutdown()
        self.server_close()
        for client in list(self.clients):
            with contextlib.suppress(OSError):
                socket.socket.shutdown(client, socket.SHUT_RDWR)


class _Database(socketserver.BaseRequestHandler):
    """Greets with the member's name, then echoes."""

    server: _Server

    def handle(self) -> None:
        self.server.clients.add(self.request)
        self.server.member.accepted += 1
        self.server.member.runs.wait(HOLD_SECONDS_MAX)
        self.request.sendall(self.server.member.name.encode())
        while data := self.request.recv(65536):
            self.request.sendall(data)


class _Controller(http.server.BaseHTTPRequestHandler):
    server: _Server
    disable_nagle_algorithm = True

    def setup(self) -> None:
        self.server.member.runs.wait(HOLD_SECONDS_MAX)
        time.sleep(self.server.member.handshake_seconds)
        self.request = self.server.member.tls.wrap_socket(self.request, server_side=True)
        self.server.clients.add(self.request)
        super().setup()

    def finish(self) -> None:
        super().finish()
        self.request.close()

    def do_GET(self) -> None:
        path, _, query = self.path.partition("?")
        status, body = self.server.member.answer(path, dict(urllib.parse.parse_qsl(query)))
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


class ScriptedMember:
    """`runs`: cleared while the host is frozen."""

    def __init__(self, name: str, address: str, directory: Path) -> None:
        self.name, self.address, self._directory = name, address, directory
        self.runs, self._changed = threading.Event(), threading.Condition()
        self.runs.set()
        self.accepted = self.requests = 0
        self.handshake_seconds = 0.0
        self._role: dict[str, Any] = {"member": name, "incarnation": 1, "epoch": 1, "elected": ""}
        self.say(primary="no", replica="yes")
        self.tls = self.certificate_from(AUTHORITY)
        self.database, self.controller = (
            _Server((address, 0), _Database, self),
            _Server((address, 0), _Controller, self),
        )

    def certificate_from(self, authority: KeyPair) -> ssl.SSLContext:
        ca, _ = write_pair(self._directory, "ca", authority)
        pair = write_pair(self._directory, "node", issue_node(authority, self.name, self.address, now=NOW))
        return tls.server_context(*pair, ca)

    def say(self, **role: object) -> None:
        with self._changed:
            self._role |= {
                key: RoleAnswer(value) if key in ("primary", "replica") else value for key, value in role.items()
            }
            self._changed.notify_all()

    def answer(self, path: str, query: Mapping[str, str]) -> tuple[int, bytes]:
        self.requests += 1
        if path in ("/primary", "/replica"):
            return (200, b"yes\n") if self._role[path[1:]] == "yes" else (503, b"not so\n")
        wait = parse_duration(query["wait"])
        with self._changed:
            self._changed.wait_for(lambda: self._role["primary"] != query.get("seen"), wait)
            role = Role(**self._role, tag=self._role["primary"].value, wait=wait)
        self.runs.wait(HOLD_SECONDS_MAX)
        return 200, to_json(role)

    def start_controller(self) -> None:
        self.controller = _Server(self.controller.server_address[:2], _Controller, self)

    def start_database(self) -> None:
        self.database = _Server(self.database.server_address[:2], _Database, self)


@contextlib.contextmanager
def scripted_cluster(directory: Path, addresses: Mapping[str, str]) -> Iterator[list[ScriptedMember]]:
    """Start the members of the cluster orders, and write `inventory.json`. The first is the primary."""
    members = [ScriptedMember(name, address, directory) for name, address in addresses.items()]
    hosts = {
        member.name: {
            "ansible_connection": "local",
            "raftctl_dir": f"/var/lib/raftctl-{number}",
            "raftctl_mysql_socket": f"/run/mysqld-{number}.sock",
            "raftctl_mysql_service": f"mysql-{number}.service",
            "raftctl_address": member.address,
            "raftctl_mysql_port": member.database.server_address[1],
            "raftctl_api_port": member.controller.server_address[1],
            "raftctl_raft_port": number,
        }
        for number, member in enumerate(members, start=8001)
    }
    (directory / "inventory.json").write_text(json.dumps({"orders": {"vars": {"raftctl": {}}, "hosts": hosts}}))
    (directory / ".raftctl" / "orders").mkdir(parents=True)
    (directory / ".raftctl" / "orders" / "ca.crt").write_bytes(AUTHORITY.certificate)
    for member in members:
        member.say(elected=members[0].name)
    members[0].say(primary="yes", replica="no")
    try:
        yield members
    finally:
        for member in members:
            member.runs.set()
            member.controller.close()
            member.database.close()
