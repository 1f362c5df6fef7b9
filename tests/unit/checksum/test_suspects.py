"""When a row that looked different is equal, different or unsettled."""

from __future__ import annotations

import pytest

from raftctl.checksum.suspects import Suspects

EQUAL, UNSETTLED = {}, {"db2": ()}


def judged(**shown: str) -> dict[str, tuple[int, ...]]:
    """Each word is one reading of the row, with a letter for each column; `-` is no row. The last column is JSON."""
    suspects = Suspects[int]("db1", overwritten=[True, True, False])
    readings = [
        {name: {} if word == "-" else {1: tuple(word)} for name, word in zip(shown, words, strict=True)}
        for words in zip(*map(str.split, shown.values()), strict=True)
    ]
    suspects.add(readings[0])
    for reading in readings:
        suspects.observe(reading)
    return {member: verdict.columns for (member, _), verdict in suspects.close(shown).items()}


@pytest.mark.parametrize(
    ("primary", "replica", "verdict"),
    [
        pytest.param("bxx bxx", "axx bxx", EQUAL, id="the replica catches up"),
        pytest.param("xxb xxc", "xxa xxb", EQUAL, id="it shows an earlier version"),
        pytest.param("axx -", "- axx", EQUAL, id="a row comes and goes"),
        pytest.param("bxx dxx", "axx cxx", EQUAL, id="a counter is overwritten"),
        pytest.param("xxb xxd", "xxa xxc", UNSETTLED, id="JSON may be patched"),
        pytest.param("bxx dxx", "ayx cyx", {"db2": (1,)}, id="a quiet column of a hot row"),
        pytest.param("bxx cxx", "axx axx", {"db2": (0,)}, id="changes do not arrive"),
        pytest.param("axx bxx", "- -", {"db2": (0, 1, 2)}, id="a hot row is missing"),
        pytest.param("axx bxx", "- cxx", UNSETTLED, id="an insert is no overwrite"),
    ],
)
def test_one_replica(primary: str, replica: str, verdict: dict[str, tuple[int, ...]]) -> None:
    assert judged(db1=primary, db2=replica) == verdict


def test_the_primary_is_the_odd_one_only_if_all_others_agree() -> None:
    assert judged(db1="axx", db2="bxx", db3="bxx") == {"db1": (0,)}
    assert judged(db1="axx", db2="bxx", db3="cxx") == {"db2": (0,), "db3": (0,)}
    assert judged(db1="axx", db2="bxx", db3="bxx", db4="axx") == {"db2": (0,), "db3": (0,)}
