"""An inventory of many clusters on loopback: healthy ones with fake controllers, silent ones, and stopped ones."""

from __future__ import annotations

import contextlib
import datetime as dt
import json
import os
import socket
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import yaml

from raftctl import tls
from raftctl.bootstrap.credentials.cluster_ca import create_authority, issue_administrator, issue_node
from raftctl.cluster.codec import to_json
from raftctl.reports.facts import MemberFacts
from tests.support.builders.fake_controllers import FakeController, Reply, Silent
from tests.support.builders.member_facts import healthy, status_of
from tests.support.program import run_program

MEMBERS = ("db1", "db2", "db3")


class FakeFleet:
    """The members of the cluster `shop` are shop-db1 to shop-db3. Change `groups` to change the inventory."""

    def __init__(self, directory: Path, *, closing_seconds: float = 0.02) -> None:
        self.directory = directory
        self.groups: dict[str, Any] = {}
        self.controllers: dict[str, list[FakeController]] = {}
        self._closing_seconds = closing_seconds
        self._closers: list[Callable[[], None]] = []
        self._now = dt.datetime.now(dt.UTC)
        self._authority = create_authority("fleet", now=self._now)
        self._administrator = issue_administrator(self._authority, now=self._now)

    def add(self, cluster: str, answers: dict[str, MemberFacts] | None = None) -> None:
        """Add a cluster whose controllers give `answers`, by default those of a healthy one."""
        answers = answers or healthy()
        status = status_of(members=answers["db1"].state.members, answers=answers)
        self.controllers[cluster] = [self._controller(f"{cluster}-{name}") for name in MEMBERS]
        for name, controller in zip(MEMBERS, self.controllers[cluster], strict=True):
            controller.replies["GET /v1/member"] = (200, _renamed(answers[name], cluster))
            controller.replies["GET /v1/status"] = (200, _renamed(status, cluster))
        self._place(cluster, [one.address for one in self.controllers[cluster]], {"ansible_connection": "local"})

    def add_silent(self, cluster: str) -> None:
        """Add a cluster whose hosts accept connections, also for SSH, and never answer."""
        ssh, *controllers = servers = [Silent() for _ in range(1 + len(MEMBERS))]
        self._closers += [one.close for one in servers]
        self._place(cluster, [one.address for one in controllers], {"ansible_port": _port(ssh.address)})

    def add_stopped(self, cluster: str) -> None:
        """Add a cluster whose hosts refuse all connections."""
        ssh, *controllers = (self._refusing() for _ in range(1 + len(MEMBERS)))
        self._place(cluster, controllers, {"ansible_port": _port(ssh)})

    def everyone(self, cluster: str, key: str, reply: Reply | Callable[[Any], Reply]) -> None:
        for controller in self.controllers[cluster]:
            controller.replies[key] = reply

    def posts(self) -> dict[str, list[str]]:
        """Return the requested changes, for each cluster that got some."""
        found = {
            cluster: [key for one in controllers for key, _ in one.requests if key.startswith("POST ")]
            for cluster, controllers in self.controllers.items()
        }
        return {cluster: keys for cluster, keys in found.items() if keys}

    def inventory(self, *only: str, name: str = "inventory.yaml") -> Path:
        """Write the inventory, with all groups or `only` some."""
        groups = {group: self.groups[group] for group in only or self.groups}
        (path := self.directory / name).write_text(yaml.safe_dump({"all": {"children": groups}}, sort_keys=False))
        return path

    def raftctl(
        self, *arguments: str, timeout: str | None = "60s", columns: int = 0
    ) -> subprocess.CompletedProcess[str]:
        """Run the program. The default `--timeout` is long, because the machine may be busy."""
        environment = {name: value for name, value in os.environ.items() if name != "COLUMNS"}
        environment |= {"HOME": str(self.directory), "RAFTCTL_INVENTORY": str(self.inventory())}
        environment |= {"COLUMNS": str(columns)} if columns else {}
        return run_program(*(["--timeout", timeout] if timeout else []), *arguments, env=environment, timeout=180)

    def close(self) -> None:
        with ThreadPoolExecutor(max(1, len(self._closers))) as pool:
            list(pool.map(lambda close: close(), self._closers))

    def _refusing(self) -> str:
        held = socket.socket()
        self._closers.append(held.close)
        held.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{held.getsockname()[1]}"

    def _controller(self, name: str) -> FakeController:
        pair, directory = issue_node(self._authority, name, "127.0.0.1", now=self._now), self.directory / "hosts" / name
        _write(directory, {"node.crt": pair.certificate, "node.key": pair.key, "ca.crt": self._authority.certificate})
        context = tls.server_context(directory / "node.crt", directory / "node.key", directory / "ca.crt")
        controller = FakeController(context, closing_seconds=self._closing_seconds)
        self._closers.append(controller.close)
        return controller

    def _place(self, cluster: str, apis: list[str], connection: dict[str, object]) -> None:
        """No command connects to the ports for Raft and MySQL: that needs a host's login, or mysqld's certificate."""
        hosts = {}
        for number, (member, api) in enumerate(zip(MEMBERS, apis, strict=True), start=3 * len(self.groups)):
            hosts[f"{cluster}-{member}"] = {
                "raftctl_api_port": _port(api),
                "raftctl_raft_port": 10_000 + number,
                "raftctl_mysql_port": 20_000 + number,
                "raftctl_mysql_socket": f"/nowhere/{number}.sock",
                "raftctl_dir": f"/nowhere/{number}",
            }
        self.groups[cluster] = {"vars": {"raftctl": {}, "ansible_host": "127.0.0.1", **connection}, "hosts": hosts}
        authority, pair = self._authority, self._administrator
        files = {"ca.crt": authority.certificate, "ca.key": authority.key}
        files |= {"client.crt": pair.certificate, "client.key": pair.key}
        files["secrets.json"] = json.dumps({"cluster_id": "test", "mysql_key": "k" * 64}).encode()
        _write(self.directory / ".raftctl" / cluster, files)


def _renamed(answer: object, cluster: str) -> bytes:
    return to_json(answer).replace(b'"db', f'"{cluster}-db'.encode()).replace(b'"orders"', f'"{cluster}"'.encode())


def _port(address: str) -> int:
    return int(address.rpartition(":")[2])


def _write(directory: Path, files: dict[str, bytes]) -> None:
    directory.mkdir(mode=0o700, parents=True)
    for name, data in files.items():
        (directory / name).touch(mode=0o600)
        (directory / name).write_bytes(data)


@contextlib.contextmanager
def fake_fleet(directory: Path, *, closing_seconds: float = 0.02) -> Iterator[FakeFleet]:
    with contextlib.closing(FakeFleet(directory, closing_seconds=closing_seconds)) as fleet:
        yield fleet
