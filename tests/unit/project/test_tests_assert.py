"""Every test asserts something, itself or through a helper."""

from __future__ import annotations

import ast
import re
from pathlib import Path

import pytest

TESTS = Path(__file__).parents[2]
# Calls that fail a test: those of pytest and mock, waits with a deadline, and the checks of tests/support.
CHECK = re.compile(r"raises|fail|until|verify|(assert|check)_\w+|wait_(until|healthy|new_primary|for_\w+)")
Function = ast.FunctionDef | ast.AsyncFunctionDef


def without_assertion(source: str) -> list[str]:
    """Return the tests that reach no assertion, not even through other functions of their file."""
    functions = [node for node in ast.walk(ast.parse(source)) if isinstance(node, Function)]
    asserting: set[str] = set()

    def is_assertion(node: ast.AST) -> bool:
        if isinstance(node, ast.Assert):
            return not isinstance(node.test, ast.Constant | ast.Tuple | ast.GeneratorExp | ast.Lambda)  # always true
        name = getattr(node.func, "attr", getattr(node.func, "id", "")) if isinstance(node, ast.Call) else ""
        return name in asserting or bool(CHECK.fullmatch(name))

    while more := {f.name for f in functions if f.name not in asserting and any(map(is_assertion, ast.walk(f)))}:
        asserting |= more
    return [f.name for f in functions if f.name.startswith("test_") and f.name not in asserting]


def test_every_test_asserts_something() -> None:
    found = {str(path.relative_to(TESTS)): without_assertion(path.read_text()) for path in TESTS.rglob("test_*.py")}
    assert len(found) > 100
    assert {path: names for path, names in found.items() if names} == {}


@pytest.mark.parametrize(
    ("body", "asserts"),
    [
        ("work()", False),
        ("assert True", False),
        ("assert (work(), 'why')", False),
        ("assert (item for item in work())", False),
        ("assert work()", True),
        ("outer()", True),
        ("with pytest.raises(OSError): work()", True),
    ],
)
def test_a_test_without_assertion_is_found(body: str, asserts: bool) -> None:
    source = f"def work(): ...\ndef outer(): inner()\ndef inner(): assert work()\ndef test_it():\n    {body}"
    assert without_assertion(source) == ([] if asserts else ["test_it"])
