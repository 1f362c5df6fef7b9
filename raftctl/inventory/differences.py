"""Where a running cluster is not as its inventory says. What the inventory does not name is no difference."""

from __future__ import annotations

import shlex
from typing import NamedTuple

from raftctl.cluster.settings.variables import PREFIX
from raftctl.cluster.state import ClusterState, Settings
from raftctl.inventory.load import as_written, changeable
from raftctl.inventory.model import ClusterInventory

Written = str | bool | int | None


class Difference(NamedTuple):
    """`name` and the values are written as in the inventory. None: not set."""

    name: str
    running: Written
    listed: Written

    def __str__(self) -> str:
        return f"{self.name} is {as_text(self.running)}, but the inventory has {as_text(self.listed)}"


def as_text(value: object) -> str:
    return str(value).lower() if isinstance(value, bool | None) else str(value)


def listed_settings(cluster: ClusterInventory) -> dict[str, Written]:
    """Return the changeable settings that the inventory names, in the form that `changed_settings` takes."""
    fields, written = changeable(cluster.engine), as_written(cluster.settings, cluster.engine)
    named = {name: one for name, one in written.items() if name not in fields or fields[name] in cluster.named_settings}
    return named | dict.fromkeys(PREFIX + name for name in cluster.unset_variables)


def differing_settings(cluster: ClusterInventory, running: Settings) -> list[Difference]:
    """Return what `config apply` would change."""
    now = as_written(running, cluster.engine)
    return [
        Difference(name, now.get(name), one) for name, one in listed_settings(cluster).items() if now.get(name) != one
    ]


def other_differences(cluster: ClusterInventory, state: ClusterState) -> list[tuple[Difference, str]]:
    """Return what `config apply` does not change, each with what to do about it."""
    found = []
    if (name := cluster.named_settings.get("group_name")) not in (None, state.settings.group_name):
        fix = "a group cannot change its name: correct the inventory"
        found.append((Difference("group.group_name", state.settings.group_name or None, name), fix))
    for host in (host for host in cluster.hosts if host.name in state.members):
        named: dict[str, Written] = {"zone": host.zone} if host.zone else {}
        named |= {"priority": host.priority} if host.names_priority else {}
        for key, value in named.items():
            if (now := getattr(state.members[host.name], key)) != value:
                fix = f"run `raftctl member set {host.name} {shlex.quote(f'{key}={value}')}`"
                found.append((Difference(f"{host.name}'s {key}", None if now == "" else now, value), fix))
    return found
