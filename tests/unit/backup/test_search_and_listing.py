"""Which segments a search reads, and which windows `backup list` prints."""

from __future__ import annotations

from raftctl.backup.restoring.search import Find, listing_of
from raftctl.backup.storage.catalog import Catalog
from raftctl.backup.storage.stored import BackupHistory, Base, Copy, Segment
from tests.support.builders.planner_builders import gtids


def segment(first, last, *, history="one", **more):
    """Transaction n was committed at the time n."""
    before, own = gtids(f"A:1-{first - 1}"), gtids(f"A:{first}-{last}")
    return Segment(history=history, name=f"{history}{first}", before=before, gtids=own, to=last, last=last, **more)


START = [
    BackupHistory(history="one", began=1, gtids=gtids("A:1")),
    Copy(snapshot="c", at=1),
    Base(history="one", copy="c", at=1.0000004, finished=2, gtids=gtids("A:1")),
]


def read(*stored, history="one", **conditions):
    pieces, gaps = Find(limit=1, **conditions).pieces_to_read(Catalog([*START, *stored]), history)
    return [piece.gtids for piece in pieces], gaps


def test_overlaps_are_read_once_and_gaps_are_told():
    pieces, gaps = read(segment(2, 10), segment(5, 20), segment(6, 9), segment(31, 40))
    assert (pieces, gaps) == ([gtids("A:31-40"), gtids("A:11-20"), gtids("A:2-10")], gtids("A:21-30"))


def test_segments_that_cannot_match_are_not_fetched():
    stored = segment(2, 10), segment(11, 20, statements=1), segment(21, 30)
    for conditions in ({"only_ddl": True}, {"since": 10.5, "until": 19.0}, {"since": 20.0, "only_ddl": True}):
        assert read(*stored, **conditions) == ([gtids("A:11-20")], gtids(""))


def test_what_a_restore_gave_up_is_not_in_the_new_history():
    child = BackupHistory(history="two", parent="one", began=30, gtids=gtids("A:1-5"))
    assert read(segment(2, 20), child, history="two") == ([gtids("A:2-5")], gtids(""))


def test_the_ends_of_a_window_are_inside_it_and_in_no_other():
    child = BackupHistory(history="two", parent="one", began=20, gtids=gtids("A:1-5"))
    listing = listing_of(Catalog([child, segment(6, 30, history="two"), *START, segment(2, 20)]))
    assert [window[:3] for window in listing.windows] == [("one", 1.000001, 19.999999), ("two", 20.000001, 30)]
