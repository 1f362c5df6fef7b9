"""Read an inventory in Ansible's INI format."""

from __future__ import annotations

import ast
import difflib
import re
import shlex
import warnings
from collections.abc import Collection
from typing import Any, Final

from raftctl.errors import UsageError
from raftctl.inventory.groups import GroupFault
from raftctl.inventory.limits import SPLIT_HINT, VALUES_MAX
from raftctl.inventory.yaml_file import as_typed
from raftctl.text_files import LimitError

SECTION: Final = re.compile(r"\[([^:\]\s]+)(?::(\w+))?\]\s*(?:[#;].*)?")
_CHILD: Final = re.compile(r"([^:\]\s]+)\s*(?:[#;].*)?")
_HINT: Final = "sections are [GROUP], [GROUP:vars] and [GROUP:children]; write variables as name=value"
_NEEDS_A_SHELL: Final = re.compile(r"""["'\\#]|[^\S \t]""")
_MAY_BE_LITERAL: Final = re.compile(r"""[\[{(]|[bruBRU]{0,2}['"]|True|False|None|[-+.0-9]\S*\s*[#,]""")
_MISSING_MAX: Final = 20  # undefined groups; each is compared with all others, because it may be misspelled
_LINE_LENGTH_MAX: Final = 1 << 16  # shlex and Python's parser are slow for longer texts, and take much memory


class IniFile:
    """The `documents` of a file, structured like a YAML inventory, and the `faults` of its groups."""

    def __init__(self, text: str, *, name: str, known: Collection[str]) -> None:
        """`known`: the groups that earlier files have defined. Raises UsageError if a fault has no group."""
        if sum(map(text.count, "\n=,")) > VALUES_MAX:
            raise LimitError(f"{name} has more than {VALUES_MAX:,} lines, variables and commas", hint=SPLIT_HINT)
        self.documents: list[dict[str, Any]] = []
        self.faults: list[GroupFault] = []
        self._name, self._group, self._kind = name, "", "hosts"
        self._entries: dict[str, Any] = {}
        self._defined = {"all", "ungrouped"}
        self._used: dict[str, int] = {}  # group -> the first line that needs it
        for number, line in enumerate(map(str.strip, text.splitlines()), start=1):
            if line and line[0] not in "#;":
                self._read(number, line)
        missing = [group for group in self._used if group not in self._defined and group not in known]
        for group in missing:
            hint = f"correct the name, or add a section [{group}]"
            error = UsageError(f"{name}: line {self._used[group]}: there is no group {group}", hint=hint)
            if len(missing) > _MISSING_MAX:
                raise error
            meant = difflib.get_close_matches(group, [*self._defined, *known], cutoff=0.75)
            self.faults.append(GroupFault(group, error, tuple(meant)))

    def _read(self, number: int, line: str) -> None:
        if section := SECTION.fullmatch(line):
            self._group, self._kind = section[1], section[2] or "hosts"
            if self._kind not in ("hosts", "vars", "children"):
                raise self._error(number, f"there is no section of the kind :{self._kind}")
            if self._kind == "vars":
                self._used.setdefault(self._group, number)
            else:
                self._defined.add(self._group)
            self._begin_document()
            return
        if line.startswith("[") and re.fullmatch(r"\[[^]]*\]?", line):
            raise self._error(number, "this is no valid section: it must have both brackets, and no spaces")
        try:
            key, value = _entry(self._kind, line)
        except ValueError as reason:
            if not self._group:
                raise self._error(number, reason) from None
            names = None if self._kind == "vars" else (line.split(maxsplit=1)[0],)
            is_cluster = re.match(r"raftctl\b", line) is not None
            self.faults.append(GroupFault(self._group, self._error(number, reason), names, is_cluster))
            return
        if key in self._entries or not self.documents:
            self._begin_document()
        self._entries[key] = value
        if self._kind == "children":
            self._used.setdefault(key, number)

    def _begin_document(self) -> None:
        self._entries = {}
        self.documents.append({self._group or "ungrouped": {self._kind: self._entries}})

    def _error(self, number: int, reason: object) -> UsageError:
        return UsageError(f"{self._name}: line {number}: {reason}", hint=_HINT)


def _entry(kind: str, line: str) -> tuple[str, Any]:
    """Read a line of a section. Raises ValueError, without the line's text: that may hold a password."""
    if kind == "vars":
        return _assignment(line)
    if kind == "children":
        if (child := _CHILD.fullmatch(line)) is None:
            raise ValueError("expected the name of a group")
        return child[1], None
    if len(line) > _LINE_LENGTH_MAX:
        raise ValueError(f"a host's line is longer than {_LINE_LENGTH_MAX:,} characters")
    host, *words = shlex.split(line, comments=True) if _NEEDS_A_SHELL.search(line) else line.split()
    if "=" in host:
        raise ValueError("expected a host. A variable belongs on its host's line, or in a section [GROUP:vars]")
    comment = next((at for at, word in enumerate(words) if word.startswith(";")), None)
    return host, dict(map(_assignment, words[:comment])) or None


def _assignment(text: str) -> tuple[str, Any]:
    name, equals, value = map(str.strip, text.partition("="))
    if not equals or not name:
        raise ValueError("expected name=value. On a host's line, put values with spaces in quotes")
    return name, _value(value)


def _value(text: str) -> Any:
    """As in Ansible, a value is a Python literal if it can be one, and otherwise text. Numbers stay as typed."""
    if len(text) > _LINE_LENGTH_MAX or not _MAY_BE_LITERAL.match(text):
        return as_typed(text)
    try:
        with warnings.catch_warnings(action="ignore"):
            return ast.literal_eval(_NumbersAsTyped(text).visit(ast.parse(text, mode="eval")))
    except ValueError, SyntaxError, TypeError, MemoryError, RecursionError:
        return text


class _NumbersAsTyped(ast.NodeTransformer):
    def __init__(self, line: str) -> None:
        self._line = line.encode()  # the nodes count bytes

    def visit_Constant(self, node: ast.Constant) -> ast.expr:
        return self._typed(node) if type(node.value) in (int, float, complex) else node

    def visit_UnaryOp(self, node: ast.UnaryOp) -> ast.expr:
        return self._typed(node) if isinstance(node.operand, ast.Constant) else node

    def _typed(self, node: ast.expr) -> ast.Constant:
        return ast.Constant(as_typed(self._line[node.col_offset : node.end_col_offset].decode()))
