"""Ansible's groups: their hosts, and which value of a variable wins.

The rules are those of Ansible's inventory guide ("How variables are merged", "Adding ranges of hosts"). A host's own
variables win over those of its groups. A group wins over its parents, so `all` has the lowest priority. Between two
groups on the same level, the later name in the alphabet wins. Only one value is used: mappings are not merged."""

from __future__ import annotations

import itertools
import math
import re
import string
from collections.abc import Iterator, Mapping
from typing import Any

import msgspec

from raftctl.inventory.fields import fault, mapping, suggestion

HOSTS_MAX = 1000  # per range: a typing error like db[1:30000000] must not fill the memory
NESTING_MAX = 50

_RANGE = re.compile(r"\[([^\[\]:]*):([^\[\]:]*)(?::([^\[\]:]*))?\]")
_GROUP_KEYS = ("hosts", "children", "vars")


class Group(msgspec.Struct):
    """One group, merged from all its occurrences in the file.

    `depth` is the length of the longest path to it from `all`."""

    name: str
    depth: int = 0
    variables: dict[str, Any] = {}
    children: list[str] = []
    hosts: dict[str, dict[str, Any]] = {}  # name -> the host's variables in this group


class Origin(msgspec.Struct, frozen=True):
    """A variable's value, and the inventory keys that lead to its definition."""

    value: Any
    path: tuple[str, ...]


class GroupTree:
    """All groups of an inventory document."""

    def __init__(self, document: Any) -> None:
        """Read the document. Raises UsageError if it is not an inventory."""
        self.groups: dict[str, Group] = {"all": Group("all")}
        self._seen: set[tuple[str, int]] = set()
        for name, body in mapping(document, ("the inventory",)).items():
            self._read(name, body, ())
            if name != "all" and name not in self.groups["all"].children:
                self.groups["all"].children.append(name)
        self._measure("all", 0, ())
        self._hosts = {name: self._collect(name) for name in self.groups}

    def hosts_of(self, group: str) -> list[str]:
        """Return the hosts of the group and its subgroups, in the order of the file."""
        return list(self._hosts[group])

    def variables_of(self, host: str) -> dict[str, Origin]:
        """Return the host's variables, each with the place where its value is defined."""
        above = [group for name, group in self.groups.items() if host in self._hosts[name]]
        above.sort(key=lambda group: (group.depth, group.name))
        result: dict[str, Origin] = {}
        for group in above:
            result |= {key: Origin(value, (group.name, "vars")) for key, value in group.variables.items()}
        for group in above:
            own = group.hosts.get(host, {})
            result |= {key: Origin(value, (group.name, host)) for key, value in own.items()}
        return result

    def _collect(self, group: str) -> dict[str, None]:
        """Return the hosts of the group and of all groups below it, level by level."""
        names = [group]
        for name in names:  # the list grows meanwhile
            names += [child for child in self.groups[name].children if child not in names]
        return dict.fromkeys(host for name in names for host in self.groups[name].hosts)

    def _read(self, name: str, body: Any, above: tuple[str, ...]) -> None:
        path = (*above, name)
        group = self.groups.setdefault(name, Group(name))
        if (name, id(body)) in self._seen:  # a YAML alias: read it only once
            return
        self._seen.add((name, id(body)))
        sections = mapping(body, path)
        for key in sections:
            if key not in _GROUP_KEYS:
                fault(
                    (*path, key),
                    "is not a section of a group",
                    hint=suggestion(key, _GROUP_KEYS) + " (variables go under vars)",
                )
        group.variables.update(mapping(sections.get("vars"), (*path, "vars")))
        for pattern, own in _named(sections.get("hosts"), (*path, "hosts")).items():
            variables = mapping(own, (*path, pattern))
            for host in expand(pattern, (*path, "hosts")):
                group.hosts.setdefault(host, {}).update(variables)
        for child, child_body in _named(sections.get("children"), (*path, "children")).items():
            if child not in group.children:
                group.children.append(child)
            self._read(child, child_body, path)

    def _measure(self, name: str, depth: int, above: tuple[str, ...]) -> None:
        """Set the depth of the group and of all groups below it, and refuse cycles.

        A group that occurs several times in the file can create a cycle."""
        if name in above:
            fault((*above, name), "a group cannot contain itself")
        group = self.groups[name]
        if depth and depth <= group.depth:
            return
        if depth > NESTING_MAX:
            fault((name,), f"groups are nested more than {NESTING_MAX} deep")
        group.depth = depth
        for child in group.children:
            self._measure(child, depth + 1, (*above, name))


def _named(value: Any, path: tuple[str, ...]) -> Mapping[str, Any]:
    """Read a group's `hosts` or `children` key. Ansible accepts a mapping or a single name."""
    return {value: None} if isinstance(value, str) else mapping(value, path)


def expand(pattern: str, path: tuple[str, ...]) -> list[str]:
    """Expand a host pattern: db[1:3], db[01:12], db[a:c], db[0:10:2], r[1:2]-db[1:3]."""
    parts: list[list[str]] = []
    end = 0
    for match in _RANGE.finditer(pattern):
        parts += [[pattern[end : match.start()]], list(_range(match, pattern, path))]
        end = match.end()
    parts.append([pattern[end:]])
    if math.prod(map(len, parts)) > HOSTS_MAX:
        fault((*path, pattern), f"expands to more than {HOSTS_MAX} hosts")
    return ["".join(pieces) for pieces in itertools.product(*parts)]


def _range(match: re.Match[str], pattern: str, path: tuple[str, ...]) -> Iterator[str]:
    first, last, step_text = match[1] or "0", match[2], match[3] or "1"
    letters = string.ascii_letters
    step = int(step_text) if re.fullmatch(r"[0-9]{1,9}", step_text) else 0
    if step and re.fullmatch(r"[0-9]{1,9}", first) and re.fullmatch(r"[0-9]{1,9}", last):
        numbers = range(int(first), int(last) + 1, step)
        width = len(first) if first.startswith("0") and len(first) > 1 else 0
        if width and len(last) != width:
            fault((*path, pattern), "both ends of a zero-padded range must have the same number of digits")
        names = (str(number).zfill(width) for number in numbers)
    elif step and len(first) == len(last) == 1 and first in letters and last in letters:
        numbers = range(letters.index(first), letters.index(last) + 1, step)
        names = (letters[number] for number in numbers)
    else:
        fault((*path, pattern), "contains an invalid range", hint="write db[1:3], db[01:12] or db[a:c]")
    if len(numbers) == 0:
        fault((*path, pattern), "the end of the range is before its start")
    if len(numbers) > HOSTS_MAX:
        fault((*path, pattern), f"expands to more than {HOSTS_MAX} hosts")
    return names
