"""The TLS certificates and ports of the members' mysqlds, as the controllers reported them.

raftctl sends a password only to a mysqld whose certificate it knows. `--via direct` asks no controller, so it reads the
certificates from `servers.json` in the administrator's directory. Members and revocations are remembered likewise."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable
from pathlib import Path
from typing import Final

import msgspec

from raftctl.client.credential import MEMBERS_FILE, are_usable
from raftctl.cluster.codec import from_json, to_json
from raftctl.cluster.state import ClusterState, Member, ServerCertificate
from raftctl.errors import HostError
from raftctl.hosts.local import LocalHost
from raftctl.inventory.model import MYSQL_PORT, ClusterInventory, mysql_ports
from raftctl.reports.facts import MemberFacts

FILE: Final = "servers.json"
PORTS_FILE: Final = "ports.json"
REVOKED_FILE: Final = "revoked.json"
REVOKED_MAX: Final = 1000  # the newest; they must fit into one log entry


def known_servers(directory: Path, answers: Iterable[object]) -> dict[str, ServerCertificate]:
    """Return the TLS certificate of each member's mysqld.

    `answers` come from the controllers. Use the newest answer, and try to save its certificates in
    `directory`. If no answer has certificates, return the saved ones."""
    told = [state.certificates for state in _newest_first(answers) if state.certificates]
    return _remembered(directory / FILE, dict[str, ServerCertificate], told[0] if told else None)


def with_known_ports(cluster: ClusterInventory, answers: Iterable[object] = ()) -> ClusterInventory:
    """Return the cluster with the MySQL ports that the inventory leaves out. Asks no host.

    They come from the newest of the controllers' `answers`, and are saved for a time when none answers."""
    if not any("mysql_port" in host.unnamed for host in cluster.hosts):
        return cluster
    told = [mysql_ports(state.members) for state in _newest_first(answers) if state.members]
    ports = {name: port for name, port in told[0].items() if port != MYSQL_PORT} if told else None
    return cluster.with_ports(_remembered(cluster.credentials / PORTS_FILE, dict[str, int], ports))


def known_members(directory: Path, new: dict[str, Member] | None = None) -> dict[str, Member]:
    """Return the members that a credential has last seen, and try to save `new`. So it outlasts its first members."""
    found = _remembered(directory / MEMBERS_FILE, dict[str, Member], new)
    return found if are_usable(found) else {}


def revoked_here(directory: Path) -> tuple[str, ...]:
    """Return the uids of the credentials that were revoked with this directory. A survivor's log may lack that."""
    return tuple(_remembered(directory / REVOKED_FILE, dict[str, bool], None))[-REVOKED_MAX:]


def remember_revoked(directory: Path, uid: str) -> None:
    _remembered(directory / REVOKED_FILE, dict[str, bool], dict.fromkeys([*revoked_here(directory), uid], True))


def _newest_first(answers: Iterable[object]) -> list[ClusterState]:
    told = [answer for answer in answers if isinstance(answer, MemberFacts)]
    return [one.state for one in sorted(told, key=lambda one: (-one.state.incarnation, -one.raft.applied_index))]


def _remembered[T](path: Path, kind: type[dict[str, T]], new: dict[str, T] | None) -> dict[str, T]:
    """Return `new` and try to save it. Without it, return what was saved."""
    saved: dict[str, T] = {}
    with contextlib.suppress(OSError, ValueError, msgspec.DecodeError):
        saved = from_json(path.read_bytes(), kind)
    if new is None or new == saved:
        return saved
    with contextlib.suppress(HostError):
        LocalHost("this machine").write_file(str(path), to_json(new), mode=0o600)
    return new
