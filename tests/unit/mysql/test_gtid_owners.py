"""Which session owns which GTID."""

from __future__ import annotations

from raftctl.cluster.gtid import GTIDSet
from raftctl.mysql.blockers import owned_by, owners

A, B = "11111111-1111-1111-1111-111111111111", "2222222b-2222-2222-2222-222222222222"
OWNED = f"{A}:8#16:7#1{B}:3#161{B}:tag:4#5"


def test_each_gtid_has_its_session() -> None:
    assert owners(OWNED) == {16: f"{A}:8", 1: f"{A}:7", 161: f"{B}:3", 5: f"{B}:tag:4"}
    assert owners("") == {}


def test_only_whole_thread_ids_count() -> None:
    assert owned_by(OWNED, {16, 5, 6}) == GTIDSet.parse(f"{A}:8,{B}:tag:4")
