"""Python of several lines belongs in raftctl/hosts/programs, where ruff and mypy see it, and not in a string."""

from __future__ import annotations

import ast
import re
from pathlib import Path

import pytest

PROJECT = Path(__file__).resolve().parents[3]
# Not a parser, because a program may be put together from parts.
STATEMENT = re.compile(r"(?m)^\s*(import [\w.]+( as \w+)?([,;]|$)|from [\w.]+ import |def \w+\(|print\(|sys\.exit\()")


def programs_in(source: str) -> list[int]:
    """Return the lines at which such strings begin."""
    nodes = list(ast.walk(ast.parse(source)))
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}  # they may show examples
    texts = [node for node in set(nodes) - docstrings if isinstance(node, ast.Constant) and type(node.value) is str]
    return [node.lineno for node in texts if "\n" in node.value and STATEMENT.search(node.value)]


@pytest.mark.parametrize(
    ("source", "lines"),
    [
        (r'A = "import os, sys\nos.sync()"', [1]),
        (r'A = f"  import os\n  os.chdir({path!r})"', [1]),
        (r'A = B + "x = 1\nprint(x)"', [1]),
        (r'A = "import os; os.sync()"', []),
        (r'A = "Stop it, then\nimport the dump"', []),
    ],
)
def test_a_program_is_recognised(source: str, lines: list[int]) -> None:
    assert programs_in(source) == lines


def test_no_string_holds_a_program() -> None:
    paths = [path for top in ("raftctl", "packages") for path in (PROJECT / top).rglob("*.py")]
    assert PROJECT / "raftctl/runner/lock.py" in paths
    assert [f"{path}:{line}" for path in paths for line in programs_in(path.read_text())] == []


def test_no_playbook_holds_a_program() -> None:
    paths = [path for path in (PROJECT / "playbooks").rglob("*") if path.suffix in {".yml", ".sh"}]
    assert paths
    assert [path for path in paths if STATEMENT.search(path.read_text())] == []
