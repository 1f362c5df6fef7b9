"""Rule R27: a finding follows its table to another name."""

import pytest

from raftctl.mysql.rewrites import Listing


def listing(tables):
    return Listing("uuid", dict.fromkeys(tables, 1), (0, 0))


@pytest.mark.parametrize(
    ("earlier", "now", "seen_since", "moved"),
    [
        pytest.param("ax", "bx", "", "ab", id="renamed"),
        pytest.param("ax", "x", "", "a", id="dropped"),
        pytest.param("x", "bx", "a", "ab", id="created, found and renamed between two listings"),
        pytest.param("x", "x", "a", "", id="only a replica has it"),
        pytest.param("x", "bx", "", "", id="only a replica has long had it, and another table is new"),
        pytest.param("ax", "ab", "a", "", id="another table is renamed"),
    ],
)
def test_what_is_compared_again_after_a_has_differed(earlier, now, seen_since, moved):
    assert listing(now).moved_since(listing(earlier), {"a"}, set(seen_since)) == list(moved)
