"""Find the clusters that the unreadable parts of groups concern. What no cluster uses is only a warning."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from raftctl.errors import UsageError
from raftctl.inventory.groups import GroupTree
from raftctl.inventory.host_patterns import fixed_ends


def faults_of_groups(tree: GroupTree, clusters: Collection[str]) -> tuple[dict[str, UsageError], list[str]]:
    """Return the first fault of each cluster that has one, and warnings about the faults that concern none.

    A fault in a cluster's own groups concerns that cluster and those below it. A fault in another group concerns the
    clusters whose hosts get the group's variables, or whose hosts or groups it names."""
    if not tree.faults:
        return {}, []
    parts = {cluster: tree.below(cluster) for cluster in clusters}
    index = _Index(tree, owned={group for groups in parts.values() for group in groups})
    found, used = {}, set()
    for cluster, groups in parts.items():
        if numbers := {*index.of_groups(cluster, groups), *index.of_hosts(tree.hosts_of(cluster))}:
            found[cluster] = tree.faults[min(numbers)].error
            used |= {tree.faults[number].group for number in numbers}
    unused = {fault.group: fault.error for fault in reversed(tree.faults) if fault.group not in used}
    return found, [f"skipped, because no cluster uses it: {error}" for error in reversed(unused.values())]


class _Index:
    """The number of the first fault, by what leads to it."""

    def __init__(self, tree: GroupTree, owned: Collection[str]) -> None:
        """`owned`: the groups that are part of a cluster."""
        self._tree, self._owned = tree, owned
        self._any: dict[str, int] = {}  # by group
        self._whole: dict[str, int] = {}  # by group: those that concern all its hosts
        self._named: dict[str, int] = {}  # by host or group
        self._ranges: dict[str, dict[str, int]] = {}  # by the start and the end of a pattern
        for number, fault in enumerate(tree.faults):
            self._any.setdefault(fault.group, number)
            if fault.names is None or fault.seems_cluster:
                self._whole.setdefault(fault.group, number)
            elif fault.group not in owned:
                for start, end in map(fixed_ends, fault.names):
                    if end is None:
                        self._named.setdefault(start, number)
                    else:
                        self._ranges.setdefault(start, {}).setdefault(end, number)

    def of_groups(self, cluster: str, parts: list[str]) -> Iterator[int]:
        yield from (self._any[group] for group in parts if group in self._any)
        yield from (self._whole[group] for group in self._tree.above([cluster]) if group in self._whole)

    def of_hosts(self, hosts: list[str]) -> Iterator[int]:
        groups = {group.name for host in hosts for group in self._tree.groups_of(host)}
        yield from (self._whole[group] for group in groups if group in self._whole and group not in self._owned)
        yield from (self._named[name] for name in (*hosts, *groups) if name in self._named)
        for host in hosts if self._ranges else ():
            cuts = range(min(len(host), 255) + 1)
            for ends in filter(None, (self._ranges.get(host[:cut]) for cut in cuts)):
                yield from (ends[end] for cut in cuts if (end := host[cut:]) in ends)
