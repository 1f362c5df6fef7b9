"""What a trigger, view, routine or event needs."""

from __future__ import annotations

import pytest

from raftctl.mysql.sources.expressions import calls
from raftctl.mysql.sources.grants import may_allow
from raftctl.mysql.sources.programs import Program, uses


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("insert into `a b` . t values (1) on duplicate key update n = 1", {("a b", "t", "INSERT")}),
        ("DELETE FROM t; CALL a.p(b.f())", {("shop", "t", "DELETE"), ("a", "p", "EXECUTE"), ("b", "f", "")}),
        ("select 1 from ((`a`.`t` join `b`.`u`))", {("a", "t", "SELECT"), ("b", "u", "SELECT")}),
        ("DO 'FROM a.t' /* FROM a.t */ -- FROM a.t", set()),
    ],
)
def test_the_names_that_a_program_uses(text, expected) -> None:
    assert {(*name, privilege) for name, privilege in uses(Program("trigger", "shop", "g", "", text))} == expected


@pytest.mark.parametrize(
    ("grant", "is_allowed"),
    [
        ("ALL PRIVILEGES ON `sh%`.*", True),
        ("SELECT, INSERT (`n`) ON `shop`.`t`", True),
        ("INSERT ON `shop`.`u`", False),
        ("USAGE ON *.*", False),
    ],
)
def test_a_definers_grant(grant, is_allowed) -> None:
    assert may_allow([f"GRANT {grant} TO `app`@`%`"], "INSERT", "shop", "t") is is_allowed


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("SET a = md5 (f(1, ','), b)", {("MD5", ("f(1, ',')", "b")), ("F", ("1", "','"))}),
        ("SELECT `now`(), shop.md5(1), 'sha1(2)' /* sha(3) */", {("NOW", ())}),
        ("INSERT INTO md5 (a) SELECT 1; CALL sha1(2); DO 1 + (2", set()),
    ],
)
def test_the_functions_that_a_program_may_call(text, expected) -> None:
    assert set(calls(text)) == expected
