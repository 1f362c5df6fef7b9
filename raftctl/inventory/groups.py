"""Ansible's groups: their hosts, and which value of a variable wins.

The rules are those of Ansible's guides ("How variables are merged", "Understanding variable precedence"). From weak to
strong: groups in the inventory, `group_vars`, the host in the inventory, `host_vars`. Among groups, a child wins over
its parents, then the higher `ansible_group_priority`, then the later name in the alphabet. Mappings are merged only
with `hash_behaviour = merge`.

Most hosts of an inventory belong to no cluster, so a host's groups and variables are worked out only on demand."""

from __future__ import annotations

import functools
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, NamedTuple

import msgspec

from raftctl.errors import UsageError
from raftctl.inventory.fields import Fields, error_at, mapping, suggestion
from raftctl.inventory.host_patterns import expand, without_port
from raftctl.inventory.limits import ENTRIES_MAX, NESTING_MAX
from raftctl.inventory.yaml_file import Repeated
from raftctl.text_files import LimitError

FOR_ANCHORS = ("x-", ".", "_")  # keys that start like this only hold YAML anchors
_GROUP_KEYS = ("hosts", "children", "vars")


VariableFiles = Callable[[str, str], Iterable[Mapping[str, Any]]]
"""Given "group_vars" or "host_vars" and a name, returns the content of its files. Raises UsageError."""


class ClusterFileError(UsageError):
    """A file of variables cannot be read, and it seems to hold a cluster's settings."""


class Origin(msgspec.Struct, frozen=True):
    """A variable's value, and the inventory keys that lead to its definition."""

    value: Any
    path: tuple[str, ...]


class GroupFault(NamedTuple):
    """A part of `group` that cannot be read. It matters only to the clusters that use it: see `group_faults`.

    `names`: the part lists hosts or groups, and has these words. None: it may hold the variables of the whole group.
    `seems_cluster`: it mentions `raftctl`."""

    group: str
    error: UsageError
    names: tuple[str, ...] | None = None
    seems_cluster: bool = False


class Group(msgspec.Struct):
    """One group, merged from all its occurrences. `depth` is the length of the longest path to it from `all`."""

    name: str
    depth: int = 0
    priority: int = 1
    variables: dict[str, Origin] = {}
    from_files: dict[str, Origin] = {}
    children: dict[str, None] = {}
    parents: list[str] = []
    hosts: dict[str, None] = {}


class _Line(NamedTuple):
    """Where a group lists a host, and the variables there. All hosts of a range share it."""

    group: str
    variables: Mapping[str, Any]
    port: int | None


class GroupTree:
    """All groups of an inventory. Call `add` for each document, then `finish`."""

    def __init__(self, *, defaults: Mapping[str, Origin] | None = None, merges: bool = False) -> None:
        """`defaults` are weaker than all variables. `merges`: Ansible's `hash_behaviour = merge`."""
        self.groups = {"all": Group("all", children={"ungrouped": None}), "ungrouped": Group("ungrouped")}
        self.warnings: list[str] = []
        self.faults: list[GroupFault] = []
        self._defaults = defaults or {}
        self._merges = merges
        self._lines: dict[str, list[_Line]] = {}  # by host
        self._entries = 0
        self._files: VariableFiles = lambda _kind, _name: ()
        self._seen: set[tuple[str, int]] = set()
        self._layers: dict[str, list[Mapping[str, Origin]]] = {}  # by host, from weak to strong
        self._chosen: dict[tuple[int, object], dict[str, Origin]] = {}  # by the id of a layer, and what chose from it
        self.hosts_of = functools.cache(self._hosts_of)
        self.groups_of = functools.cache(self._groups_of)

    def add(self, document: Any, *, name: str) -> None:
        """Read a document from the file `name`. Raises UsageError if it is not an inventory, or has too many hosts."""
        if document is None:
            raise UsageError(f"{name} is empty", hint="inventory.example.yaml shows the format")
        self._seen.clear()
        for group, body in mapping(document, ("the inventory",)).items():
            self._read(group, body, ())
            if group != "all":
                self.groups["all"].children[group] = None

    def finish(self, files: VariableFiles | None = None) -> None:
        """Order the groups, and read `group_vars`."""
        self._measure()
        self.groups["ungrouped"].hosts = {
            host: None
            for host, lines in self._lines.items()
            if lines[0].group in ("all", "ungrouped") and all(line.group in ("all", "ungrouped") for line in lines)
        }
        self._files = files or self._files
        for name, group in self.groups.items():
            try:
                for variables in self._files("group_vars", name):
                    self._set(group.from_files, _origins(variables, (name, "vars")))
            except UsageError as error:
                self.faults.append(GroupFault(name, error, seems_cluster=isinstance(error, ClusterFileError)))

    def variables_of_group(self, name: str) -> dict[str, Origin]:
        """Return the variables that the group itself sets."""
        result = dict(self.groups[name].variables)
        self._set(result, self.groups[name].from_files)
        return result

    def below(self, group: str) -> list[str]:
        """Return the group and all groups below it, level by level."""
        return _reached([group], lambda name: self.groups[name].children)

    def above(self, groups: Iterable[str]) -> list[str]:
        """Return the groups and all groups above them."""
        return _reached(["all", *groups], lambda name: self.groups[name].parents)

    def _hosts_of(self, group: str) -> list[str]:
        """Return the hosts of the group and its subgroups, in the order of the file."""
        return list(dict.fromkeys(host for below in self.below(group) for host in self.groups[below].hosts))

    def _groups_of(self, host: str) -> list[Group]:
        """Return the groups that give the host their variables, from weak to strong."""
        is_ungrouped = host in self.groups["ungrouped"].hosts
        own = ["ungrouped"] if is_ungrouped else [one.group for one in self._lines[host] if one.group != "ungrouped"]
        groups = (self.groups[name] for name in self.above(own))
        return sorted(groups, key=lambda group: (group.depth, group.priority, group.name))

    def variables_of(self, host: str, is_wanted: Callable[[str], bool] = bool) -> Mapping[str, Origin]:
        """Return the host's variables whose names are wanted, each with the place of its value. Raises UsageError."""
        result: dict[str, Origin] = {}
        for layer in self._layers_of(host):
            if (key := (id(layer), is_wanted)) not in self._chosen:
                self._chosen[key] = {name: origin for name, origin in layer.items() if is_wanted(name)}
            self._set(result, self._chosen[key])
        return result

    def variable_of(self, host: str, name: str) -> Origin | None:
        """Return one of the host's variables. Raises UsageError."""
        result: dict[str, Origin] = {}
        for layer in self._layers_of(host):
            if name in layer:
                self._set(result, {name: layer[name]})
        return result.get(name)

    def _layers_of(self, host: str) -> list[Mapping[str, Origin]]:
        if host not in self._layers:
            above, first = self.groups_of(host), self._lines[host][0]
            # As in Ansible, `host:port` counts only where a host occurs first.
            own = _origins({} if first.port is None else {"ansible_port": first.port}, (first.group, host))
            for line in self._lines[host]:
                self._set(own, _origins(line.variables, (line.group, host)))
            files = [_origins(variables, ("host_vars", host)) for variables in self._files("host_vars", host)]
            layers = (self._defaults, *(one.variables for one in above), *(one.from_files for one in above), own)
            self._layers[host] = [layer for layer in (*layers, *files) if layer]
        return self._layers[host]

    def _set(self, variables: dict[str, Origin], stronger: Mapping[str, Origin]) -> None:
        for name, new in stronger.items():
            old = variables.get(name)
            if old is not None and self._merges:
                new = Origin(_merged(old.value, new.value), new.path)
            elif old is not None and name == "raftctl" and old.value and old.value != new.value:
                self.warnings.append(f"{' -> '.join(new.path)} -> raftctl: is set twice, and only one of them counts")
            variables[name] = new

    def _read(self, name: str, body: Any, above: tuple[str, ...]) -> None:
        path = (*above, name)
        if name not in self.groups:
            self.groups[name] = Group(name)
        if body is None or (name, id(body)) in self._seen:  # a YAML alias: read it only once
            return
        self._seen.add((name, id(body)))
        if isinstance(body, Repeated):
            self.faults.append(GroupFault(name, body.error))
            for one in body.values:  # they say whom the fault concerns
                self._read(name, one, above)
            return
        try:
            sections = mapping(body, path)
        except UsageError as error:
            self.faults += [] if name.startswith(FOR_ANCHORS) else [GroupFault(name, error)]
            return
        for key, content in sections.items():
            if key in _GROUP_KEYS:
                self._read_section(self.groups[name], key, content, path)
            elif not key.startswith(FOR_ANCHORS) and not name.startswith(FOR_ANCHORS):
                hint = suggestion(key, _GROUP_KEYS) + " (variables go under vars)"
                unknown = error_at((*path, key), "is not a section of a group", hint=hint)
                has_settings = key == "raftctl" or (isinstance(content, Mapping) and "raftctl" in content)
                is_cluster = has_settings and ("hosts" in sections or "children" in sections)
                self.faults.append(GroupFault(name, unknown, seems_cluster=is_cluster))

    def _read_section(self, group: Group, key: str, content: Any, path: tuple[str, ...]) -> None:
        where = (*path, key)
        try:
            # For `hosts` and `children`, Ansible also accepts a single name.
            entries = {content: None} if isinstance(content, str) and key != "vars" else mapping(content, where)
            if key == "vars":
                self._set(group.variables, _origins(entries, (group.name, key)))
                own = Fields({"ansible_group_priority": entries.get("ansible_group_priority")}, where)
                group.priority = own.integer("ansible_group_priority", group.priority, low=-(1 << 63), high=1 << 63)
                return
        except UsageError as error:
            words = tuple(dict.fromkeys(_words(content)))
            is_cluster = key == "vars" and any(word.partition("=")[0].strip(" :") == "raftctl" for word in words)
            self.faults.append(GroupFault(group.name, error, None if key == "vars" else words, is_cluster))
            # A cluster must not vanish with the fault: only a file in `group_vars` may show that a child is one.
            for part in _parts(content) if key == "children" else ():
                self._read_section(group, key, part, path)
            return
        for name, body in entries.items():
            if key == "hosts":
                self._read_hosts(group, name, body, path)
            else:
                group.children[name] = None
                self._read(name, body, path)

    def _read_hosts(self, group: Group, written: str, variables: Any, path: tuple[str, ...]) -> None:
        pattern, port = without_port(written)
        try:
            line = _Line(group.name, mapping(variables, (*path, written)), port)
            hosts = expand(pattern, (*path, "hosts"))
        except UsageError as error:
            self.faults.append(GroupFault(group.name, error.with_traceback(None), (written,)))
            return
        self._entries += len(hosts)
        if self._entries > ENTRIES_MAX:
            what = f"the groups list more than {ENTRIES_MAX:,} hosts together"
            raise LimitError(f"{' -> '.join((*path, 'hosts', pattern))}: {what}", hint="check the ranges and aliases")
        for host in hosts:
            group.hosts[host] = None
            self._lines.setdefault(host, []).append(line)

    def _measure(self) -> None:
        """Set the depth and the parents of each group.

        A group that is too deep, or in or below a cycle, is faulty and loses its children. Those are faulty too."""
        for name, group in self.groups.items():
            for below in group.children:
                self.groups[below].parents.append(name)
        waiting = {name: len(group.parents) for name, group in self.groups.items()}  # for the depth of so many parents
        ready = [] if waiting["all"] else [self.groups["all"]]
        for group in ready:  # the list grows meanwhile
            del waiting[group.name]
            for child in map(self.groups.__getitem__, group.children):
                child.depth = max(child.depth, group.depth + 1)
                waiting[child.name] -= 1
                ready += [] if waiting[child.name] else [child]
        too_deep = f"groups are nested more than {NESTING_MAX} deep"
        errors = {one.name: error_at((one.name,), too_deep) for one in ready if one.depth > NESTING_MAX}
        for name in waiting:
            trail: dict[str, None] = {}
            while name not in trail and name not in errors:
                trail[name] = None
                name = next(parent for parent in self.groups[name].parents if parent in waiting)
            cycle = (name, *reversed([*trail][[*trail].index(name) :])) if name in trail else ()
            errors |= dict.fromkeys(trail, errors.get(name) or error_at(cycle, "a group cannot contain itself"))
        for name, error in errors.items():
            self.faults.append(GroupFault(name, error))
            self.groups[name].children = {}
            self.groups[name].parents = []


def _reached(starts: Iterable[str], following: Callable[[str], Iterable[str]]) -> list[str]:
    names = list(dict.fromkeys(starts))
    known = set(names)
    for name in names:  # the list grows meanwhile
        new = [other for other in following(name) if other not in known]
        names += new
        known.update(new)
    return names


def _parts(value: Any) -> list[Any]:
    """Return the items of a list, or the values of a repeated key."""
    return value.values if isinstance(value, Repeated) else value if isinstance(value, list) else []


def _words(value: Any) -> Iterator[str]:
    """Yield all keys and texts in `value`."""
    if isinstance(value, str | int | float):
        yield str(value)
    for part in (*value, *value.values()) if isinstance(value, Mapping) else _parts(value):
        yield from _words(part)


def _origins(variables: Mapping[str, Any], path: tuple[str, ...]) -> dict[str, Origin]:
    return {name: Origin(value, path) for name, value in variables.items()}


def _merged(weak: Any, strong: Any) -> Any:
    if not isinstance(weak, Mapping) or not isinstance(strong, Mapping):
        return weak if isinstance(weak, Repeated) and isinstance(strong, Mapping) else strong
    return {**weak, **{key: _merged(weak.get(key), value) for key, value in strong.items()}}
