"""A comparison lets the server evaluate a part of a user's expression only if that part is a plain constant."""

from __future__ import annotations

import pytest

from raftctl.mysql.printed_expressions import is_constant

COLUMNS = {"at", "a-b", "`x y`"}


@pytest.mark.parametrize("side", ["0", "-(1.5)", "'2020-01-01 00:00:00'", "pow(2,10)", "cast('2020/1/1' as date)"])
def test_numbers_times_and_arithmetic_are_constants(side):
    assert is_constant(side, COLUMNS)


@pytest.mark.parametrize(
    "side",
    [
        "at",
        "(at + 1)",
        "a-b",
        "`x y`",
        "'a\\'' + 1",
        "'a' '",
        "1 -- x",
        "1 /* x",
        "1 # x",
        "1; do 1",
        "shop.f(1)",
        "@a",
        "sleep (1)",
        "rand()",
        "(select 1 from app1.2t)",
        "app1.2f ()",
        "1.2f()",
    ],
)
def test_columns_quoting_comments_and_qualified_names_are_not(side):
    assert not is_constant(side, COLUMNS)
