"""The hash agrees with `openssl passwd -5 -salt saltstring`. A real server accepts it: test_unusual_globals.py."""

from __future__ import annotations

import pytest

from raftctl.mysql.accounts import sha_crypt, stored_form
from raftctl.secret import Secret


@pytest.mark.parametrize(
    ("key", "expected"),
    [
        (b"Hello world!", "5B8vYYiY.CVt1RlTTf8KbXBH3hsxY/GNooZaBBGWEc5"),
        (b"x" * 70, "D1DsTGKixUiITWGe4c3jtSicDXvgr6h50agFIGXAx6/"),
    ],
)
def test_known_hashes(key: bytes, expected: str) -> None:
    assert sha_crypt(key, b"saltstring") == expected


def test_each_hash_has_a_new_salt() -> None:
    assert stored_form(Secret("same")) != stored_form(Secret("same"))
