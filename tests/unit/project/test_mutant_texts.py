"""Each mutant still fits the source. Whether it is noticed takes longer: tests/mutants."""

from __future__ import annotations

import ast
from pathlib import Path

import pytest

from tests.mutants.catalogue import MUTANTS, Mutant

ROOT = Path(__file__).resolve().parents[3]


@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda one: one.name)
def test_a_mutant_changes_one_place_and_leaves_valid_python(mutant: Mutant) -> None:
    source = (ROOT / "raftctl" / mutant.module).read_text()
    assert ast.dump(ast.parse(mutant.applied_to(source))) != ast.dump(ast.parse(source))


def test_the_tests_that_must_notice_a_mutant_exist() -> None:
    for named in {mutant.tests for mutant in MUTANTS} - {""}:
        file, _, test = named.partition("[")[0].partition("::")
        assert f"def {test}" in (ROOT / file).read_text(), named


def test_a_text_that_stands_twice_is_no_mutant() -> None:
    with pytest.raises(LookupError):
        Mutant("twice", "module.py", "x", "y").applied_to("x + x")
