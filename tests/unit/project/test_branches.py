"""No function has more than 25 branches. Unlike ruff, radon counts `and`, `or` and conditional expressions.

To get below the limit, give each case of the decision a name. Half an expression in a helper helps no reader."""

from __future__ import annotations

import ast
from pathlib import Path

from radon.visitors import ComplexityVisitor

ROOT = Path(__file__).resolve().parents[3]
BRANCHES_MAX = 25


def branches(source: str) -> list[tuple[str, int]]:
    """Count for each function, method and inner function."""
    functions = [one for one in ast.walk(ast.parse(source)) if isinstance(one, ast.FunctionDef | ast.AsyncFunctionDef)]
    return [(one.name, ComplexityVisitor.from_ast(one).functions[0].complexity) for one in functions]


def test_no_function_has_too_many_branches() -> None:
    found = [
        (f"{path.relative_to(ROOT)}: {name}", count)
        for package in ("raftctl", "packages")
        for path in (ROOT / package).rglob("*.py")
        for name, count in branches(path.read_text())
        if count > BRANCHES_MAX
    ]
    assert found == []


def test_every_kind_of_branch_counts() -> None:
    source = """
class Outer:
    async def method(self, a, b, c):
        def inner():
            return [one for one in a if one]
        return a and b or (a if c else b)
"""
    assert branches(source) == [("method", 4), ("inner", 3)]
