"""A server's message keeps its meaning and loses the password."""

from __future__ import annotations

import pytest

from raftctl.mysql.connection.client import masked
from raftctl.secret import Secret

PASSWORD = Secret("Xq7'Z\\k\"9-w_J4vB-aA1")
IN_SQL = "Xq7\\'Z\\\\k\\\"9-w_J4vB-aA1"


@pytest.mark.parametrize("form", [PASSWORD.reveal(), IN_SQL])
def test_whatever_a_cut_leaves_is_masked(form: str) -> None:
    for cut in range(1, len(form) + 1):
        for part in (form[:cut], form[-cut:]):
            shown = masked(f"syntax near 'BY '{part}' at line 1", [PASSWORD])
            assert shown.replace("'", "") == "syntax near BY *** at line 1", part


def test_characters_that_the_server_cannot_show() -> None:
    assert masked("near 'a?b?c?' at", [Secret("a😀b😀c😀")]) == "near '***' at"


def test_several_secrets_and_short_ones() -> None:
    assert masked("'x1' and 'y2y2y2'", [Secret("x1"), Secret("y2y2y2")]) == "'***' and '***'"


def test_a_message_without_a_secret_is_unchanged() -> None:
    text = "Clone Donor Error: 1045 : Access denied for user 'raftctl_repl_db2'@'10.0.0.2' (using password: YES)."
    assert masked(text, [PASSWORD, Secret("")]) == text
