"""Use a real sandbox as an operator's programs do, and note each exit code and the fields of each JSON answer.

`record` takes the tour with a release, and a test takes it with today's raftctl."""

from __future__ import annotations

import json
import subprocess
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

import pymysql
import yaml

from raftctl import tls
from tests.support.waiting import wait_until

Raftctl = Callable[..., subprocess.CompletedProcess[str]]

WAIT_SECONDS = 120
_FREE_KEYS = {"members", "held", "rebuilds", "certificates", "detail"}  # objects whose keys are data


def fields(value: Any, path: str) -> Iterator[str]:
    """The path of each field in a JSON value, such as `status.members[].name`."""
    if isinstance(value, list):
        for item in value:
            yield from fields(item, f"{path}[]")
    elif isinstance(value, dict):
        for key, item in value.items():
            below = f"{path}{{}}" if path.rpartition(".")[2] in _FREE_KEYS else f"{path}.{key}"
            yield below
            yield from fields(item, below)


class Tour:
    """`run` is the command line. The tour leaves a sandbox with some history running in `directory`."""

    def __init__(self, run: Raftctl, directory: Path) -> None:
        self._run = run
        self._directory = directory
        self._inventory = directory / "inventory.yaml"
        self.seen: set[str] = set()

    def take(self) -> None:
        self._note("sandbox up", str(self._directory), "--set", "raft.election_timeout=3s")
        self._note("config set", "failover.cooldown=45s", "--yes")
        self._note("sandbox add", str(self._directory), "--witness")
        self._note("member add", "w1", "--yes")
        self._note("member set", "db2", "priority=7", "zone=north", "--yes")
        self._wait_until_healthy()
        self._note("switchover", "--dry-run")
        self._note("switchover", "--to", "db2", "--yes")
        self._wait_until_healthy()
        self._write_errant_transaction("db3")
        self._note("member rebuild", "db3", "--yes")  # saves that transaction
        self._wait_until_healthy()
        for command in ("status", "check", "explain", "history", "logs", "doctor", "config show", "member list"):
            self._note(command, allowed=(0, 1) if command == "check" else (0,))  # a busy machine may cause a warning
        self._note("bootstrap", "--dry-run")
        for member in ("db1", "db2", "db3", "w1"):  # only the leader has some of the fields
            for path in ("/v1/member", "/v1/status", "/v1/history"):
                self.seen |= set(fields(self._get(member, path), f"GET {path}"))
        self._note("controller log-state", "--config", str(self._directory / "db1" / "controller.yaml"), flags=())
        for command, *arguments in (("pause", "--reason", "a test"), ("resume",), ("pause", "--reason", "new disks")):
            self._note(command, *arguments, "--yes")
        for mistake in ("switchover --to db2 --yes", "status --cluster none", "check none", "check"):
            self.seen.add(f"while paused, {mistake} exits with {self._attempt(*mistake.split()).returncode}")

    def _attempt(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        return self._run("-i", str(self._inventory), "--timeout", f"{WAIT_SECONDS}s", *arguments)

    def _note(
        self, command: str, *arguments: str, flags: Sequence[str] = ("-o", "json"), allowed: Sequence[int] = (0,)
    ) -> None:
        done = self._attempt(*command.split(), *arguments, *flags)
        assert done.returncode in allowed, f"{command}: {done.stdout}{done.stderr}"
        self.seen |= set(fields(json.loads(done.stdout), command))

    def _wait_until_healthy(self) -> None:
        wait_until(lambda: self._attempt("check").returncode == 0, timeout=WAIT_SECONDS, what="a healthy cluster")

    def _host(self, member: str) -> dict[str, Any]:
        return yaml.safe_load(self._inventory.read_text())["all"]["children"]["sandbox"]["hosts"][member]

    def _write_errant_transaction(self, member: str) -> None:
        with pymysql.connect(unix_socket=self._host(member)["raftctl_mysql_socket"], user="root") as connection:
            connection.query("SET GLOBAL super_read_only = OFF")
            connection.query("CREATE DATABASE errant")

    def _get(self, member: str, path: str) -> Any:
        own, host = self._directory / ".raftctl" / "sandbox", self._host(member)
        context = tls.client_context(own / "ca.crt", own / "client.crt", own / "client.key")
        opener = urllib.request.build_opener(
            urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context)
        )
        with opener.open(f"https://{host['ansible_host']}:{host['raftctl_api_port']}{path}", timeout=30) as answer:
            return json.load(answer)
