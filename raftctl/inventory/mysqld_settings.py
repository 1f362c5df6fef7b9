"""Read the section `mysqld`: MySQL variables for all members."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from raftctl.cluster.settings.variables import COUNT_MAX, PREFIX, UNSET, canonical, why_refused
from raftctl.inventory.fields import Fields, fault, mapping

_HINT = "docs/reference/refusals.md says which variables the members can share"


def mysqld_settings(top: Fields) -> dict[str, str]:
    """Return the inventory's variables. Raises UsageError."""
    where, section = top.path("mysqld"), top.section("mysqld")
    written = mapping(top.unchecked("mysqld"), where)
    for key in written:
        section.raw(key)  # refuses what only Ansible can read
    return changed_variables({}, written, where)


def unset_variables(top: Fields) -> tuple[str, ...]:
    """Return the variables that a running cluster is to give up."""
    written = mapping(top.unchecked("mysqld"), top.path("mysqld"))
    return tuple(canonical(key) for key, value in written.items() if value == UNSET)


def changed_variables(running: Mapping[str, str], changes: Mapping[str, Any], where: tuple[str, ...]) -> dict[str, str]:
    """Return `running` after `changes`, in which None or `unset` removes a variable. Raises UsageError."""
    after, named = dict(running), set()
    for key, value in changes.items():
        if (name := canonical(key)) in named:
            fault((*where, key), f"names {name} a second time", hint="remove one of them")
        named.add(name)
        if value in (None, UNSET):
            after.pop(name, None)
            continue
        if not isinstance(value, str | int | float):
            fault((*where, key), "must be one value", hint="write a list as MySQL does, with commas")
        after[name] = ("OFF", "ON")[value] if isinstance(value, bool) else _without_separators(str(value))
        if after[name] != running.get(name) and (why := why_refused(name, after[name])):
            fault((*where, key), why, hint=_HINT)
    if len(after) > COUNT_MAX:
        fault(where, f"has more than {COUNT_MAX} variables", hint="keep the others in my.cnf")
    return dict(sorted(after.items()))


def _without_separators(text: str) -> str:
    """YAML lets people write 10_000, and MySQL does not."""
    return text.replace("_", "") if re.fullmatch(r"[0-9]{1,3}(_[0-9]{3})+", text) else text


def hint_for_variable(key: str) -> str:
    """For an unknown key under `mysql`, which says how raftctl reaches the servers."""
    return f"for a MySQL variable, write {PREFIX}{key}"
