"""Whose controllers a host has.

The promise: no command replaces or removes a unit, a file or a directory of another cluster. So whatever controls a
host's units or runs its raftctl first asks the host, and `require_own` decides from the answer."""

from __future__ import annotations

import contextlib
import posixpath
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from raftctl.cluster.names import is_address
from raftctl.errors import HostError
from raftctl.hosts.base import Host
from raftctl.hosts.services import UNIT_DIRECTORY
from raftctl.inventory.model import InventoryHost, is_nested
from raftctl.waiting import COMMAND_SECONDS

_CONFIG: Final = "controller.yaml"
# Prints a unit, its configuration's path without links, and the content. The last one is the asking member's own.
_LIST: Final = r"""tell() {
  printf '%s\0%s\0' "$1" "$(realpath -m -- "$2")"
  cat -- "$2" 2>/dev/null | tr -d '\000'
  printf '\0'
}
for unit in "$1"/raftctl-controller*.service; do
  [ -f "$unit" ] || continue
  config=$(sed -n 's/^ConditionPathExists=//p' "$unit" | sed 's/%%/%/g')
  [ -z "$config" ] || tell "${unit##*/}" "$config"
done
tell "" "$2"
"""


class OtherClusterError(HostError):
    """The member's place on the host belongs to another cluster."""


class _Listener(msgspec.Struct):
    listen: str = ""


class _Config(msgspec.Struct):
    """The part of controller.yaml that says whose it is. Other keys may be wrong, or of another format."""

    cluster: str = ""
    cluster_id: str = ""
    mysql: dict[str, object] | None = None
    raft: _Listener = msgspec.field(default_factory=_Listener)
    api: _Listener = msgspec.field(default_factory=_Listener)


class Occupant(NamedTuple):
    """A controller's unit, or only its directory. `cluster` is "" if its configuration is missing or damaged."""

    unit: str
    directory: str
    cluster: str = ""
    cluster_id: str = ""
    has_mysql: bool = False
    listens: tuple[str, ...] = ()


class Occupants(NamedTuple):
    """`own`: what is in the member's directory, with the unit that names it, if there is one."""

    own: Occupant
    others: tuple[Occupant, ...]


def read_occupants(machine: Host, host: InventoryHost, *, timeout: float = COMMAND_SECONDS) -> Occupants:
    """Raises HostError."""
    argv = ["sh", "-c", _LIST, "sh", UNIT_DIRECTORY, f"{host.directory}/{_CONFIG}"]
    words = machine.run(argv, timeout=timeout).stdout.split(b"\0")[:-1]
    if not words or len(words) % 3:
        raise HostError(f"{host.name}: cannot list the controllers there", hint=f"check the files in {UNIT_DIRECTORY}")
    *units, own = (_occupant(*words[at : at + 3]) for at in range(0, len(words), 3))
    own = next((one for one in units if one.directory == own.directory), own)
    return Occupants(own, tuple(one for one in units if one.directory != own.directory))


def _occupant(unit: bytes, path: bytes, content: bytes) -> Occupant:
    config = _Config()
    with contextlib.suppress(msgspec.DecodeError):
        config = msgspec.yaml.decode(content, type=_Config)
    place = unit.decode(errors="replace"), posixpath.dirname(path.decode(errors="replace"))
    listens = config.raft.listen, config.api.listen
    return Occupant(*place, config.cluster, config.cluster_id, config.mysql is not None, listens)


def require_own(host: InventoryHost, found: Occupants, cluster_id: str = "") -> None:
    """Raise OtherClusterError unless raftctl may change the member's directory, its units and its mysqld.

    With a `cluster_id`, that alone decides. Otherwise the name is enough, or the id of a cluster that was renamed."""

    def is_foreign(one: Occupant) -> bool:
        if cluster_id or not one.cluster:
            return one.cluster_id not in ("", cluster_id)
        return host.cluster not in ("", one.cluster) and one.cluster_id != _known_id(host)

    if is_foreign(found.own):
        what = f"{host.name}: {host.directory} belongs to the cluster {found.own.cluster}"
        hint = "a witness of several clusters needs a raftctl_dir for each. Or uninstall that cluster there first"
        raise OtherClusterError(what, hint=hint)
    for other in filter(is_foreign, found.others):
        if host.has_mysql or other.has_mysql:
            what = (
                f"{host.name}: it is a {'data host' if other.has_mysql else 'witness'} of the cluster {other.cluster}"
            )
            raise OtherClusterError(what, hint="a data host has one member. Only witnesses can share a host")
        if is_nested(found.own.directory, other.directory):
            what = f"{host.name}: {host.directory} overlaps {other.directory} of the cluster {other.cluster}"
            raise OtherClusterError(what, hint="choose a raftctl_dir beside it")


def _known_id(host: InventoryHost) -> str:
    with contextlib.suppress(OSError, msgspec.DecodeError):
        return msgspec.json.decode(Path(host.credentials, "secrets.json").read_bytes(), type=_Config).cluster_id
    return ""


def ports_of_others(host: InventoryHost, others: Sequence[Occupant]) -> dict[int, str]:
    """Return the member's ports that another cluster's controller has, even a stopped one, with that cluster."""
    listens = ((other.cluster, *listen.rpartition(":")[::2]) for other in others for listen in other.listens)
    return {
        int(port): cluster
        for cluster, address, port in listens
        if port in (str(host.raft_port), str(host.api_port)) and cluster != host.cluster
        if not is_address(host.address) or address.strip("[]") in (host.address, "0.0.0.0", "::")  # noqa: S104 (nothing binds here)
    }
