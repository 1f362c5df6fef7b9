"""Read an inventory in Ansible's INI format."""

from __future__ import annotations

import ast
import re
import shlex
import warnings
from typing import Any, Final

from raftctl.errors import UsageError

SECTION: Final = re.compile(r"\[([^:\]\s]+)(?::(\w+))?\]\s*(?:[#;].*)?")
_CHILD: Final = re.compile(r"([^:\]\s]+)\s*(?:[#;].*)?")
_HINT: Final = "sections are [GROUP], [GROUP:vars] and [GROUP:children]; write variables as name=value"


def parse_ini(text: str, *, name: str, known: frozenset[str] = frozenset()) -> list[dict[str, Any]]:
    """Return one document for each line, structured like a YAML inventory. Raises UsageError.

    `name` is the file name for errors. `known`: the groups that earlier files have defined."""
    documents: list[dict[str, Any]] = []
    group, kind = "ungrouped", "hosts"
    defined = {"all", "ungrouped", *known}
    used: dict[str, int] = {}
    for number, line in enumerate(map(str.strip, text.splitlines()), start=1):
        if not line or line[0] in "#;":
            continue
        body: dict[str, Any] = {}
        try:
            if section := SECTION.fullmatch(line):
                group, kind = section[1], section[2] or "hosts"
                if kind not in ("hosts", "vars", "children"):
                    raise ValueError(f"there is no section of the kind :{kind}")
                if kind == "vars":
                    used.setdefault(group, number)
                else:
                    defined.add(group)
            else:
                body[kind] = _entry(kind, line)
                used |= {child: number for child in body.get("children", ()) if child not in used}
        except ValueError as error:
            raise UsageError(f"{name}: line {number}: {error}", hint=_HINT) from None
        documents.append({group: body})
    for group, number in used.items():
        if group not in defined:
            hint = f"correct the name, or add a section [{group}]"
            raise UsageError(f"{name}: line {number}: there is no group {group}", hint=hint)
    return documents


def _entry(kind: str, line: str) -> dict[str, Any]:
    """Read a line of a section. Raises ValueError, without the line's text: that may hold a password."""
    if line.startswith("[") and re.fullmatch(r"\[[^]]*\]?", line):
        raise ValueError("this is no valid section: it must have both brackets, and no spaces")
    if kind == "vars":
        return dict([_assignment(line)])
    if kind == "children":
        if (child := _CHILD.fullmatch(line)) is None:
            raise ValueError("expected the name of a group")
        return {child[1]: None}
    host, *words = shlex.split(line, comments=True)
    if "=" in host:
        raise ValueError("expected a host. A variable belongs on its host's line, or in a section [GROUP:vars]")
    comment = next((at for at, word in enumerate(words) if word.startswith(";")), None)
    return {host: dict(map(_assignment, words[:comment]))}


def _assignment(text: str) -> tuple[str, Any]:
    """Read `name=value`. As in Ansible, a value is a Python literal if it can be one, and otherwise text."""
    name, equals, value = map(str.strip, text.partition("="))
    if not equals or not name:
        raise ValueError("expected name=value. On a host's line, put values with spaces in quotes")
    try:
        with warnings.catch_warnings(action="ignore"):
            return name, ast.literal_eval(value)
    except (ValueError, SyntaxError, TypeError, MemoryError, RecursionError):
        return name, value
