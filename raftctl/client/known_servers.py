"""The TLS certificates and ports of the members' mysqlds, as the controllers reported them.

raftctl sends a password only to a mysqld whose certificate it knows. `--via direct` asks no controller, so it reads the
certificates from `servers.json` in the operator's directory."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable
from pathlib import Path
from typing import Final

import msgspec

from raftctl.cluster.codec import from_json, to_json
from raftctl.cluster.facts import MemberFacts
from raftctl.cluster.state import ServerCertificate
from raftctl.errors import HostError
from raftctl.hosts.local import LocalHost
from raftctl.inventory.model import MYSQL_PORT, ClusterInventory, mysql_ports

FILE: Final = "servers.json"
PORTS_FILE: Final = "ports.json"


def known_servers(directory: Path, answers: Iterable[object]) -> dict[str, ServerCertificate]:
    """Return the TLS certificate of each member's mysqld.

    `answers` come from the controllers. Use the newest answer, and try to save its certificates in
    `directory`. If no answer has certificates, return the saved ones."""
    before = _read(directory / FILE)
    told = [answer for answer in answers if isinstance(answer, MemberFacts) and answer.state.certificates]
    if not told:
        return before
    newest = max(told, key=lambda facts: (facts.state.incarnation, facts.raft.applied_index)).state.certificates
    if newest != before:
        with contextlib.suppress(HostError):
            LocalHost("this machine").write_file(str(directory / FILE), to_json(newest), mode=0o600)
    return newest


def with_known_ports(cluster: ClusterInventory, answers: Iterable[object] = ()) -> ClusterInventory:
    """Return the cluster with the MySQL ports that the inventory leaves out. Asks no host.

    They come from the newest of the controllers' `answers`, and are saved for a time when none answers."""
    if not any("mysql_port" in host.unnamed for host in cluster.hosts):
        return cluster
    path = cluster.credentials / PORTS_FILE
    ports: dict[str, int]
    try:
        ports = from_json(path.read_bytes(), dict[str, int])
    except (OSError, ValueError, msgspec.DecodeError):
        ports = {}
    if told := [answer for answer in answers if isinstance(answer, MemberFacts) and answer.state.members]:
        members = max(told, key=lambda facts: (facts.state.incarnation, facts.raft.applied_index)).state.members
        before = ports
        ports = {name: port for name, port in mysql_ports(members).items() if port != MYSQL_PORT}
        if ports != before:
            with contextlib.suppress(HostError):
                LocalHost("this machine").write_file(str(path), to_json(ports), mode=0o600)
    return cluster.with_ports(ports)


def _read(path: Path) -> dict[str, ServerCertificate]:
    try:
        return from_json(path.read_bytes(), dict[str, ServerCertificate])
    except (OSError, ValueError, msgspec.DecodeError):
        return {}
