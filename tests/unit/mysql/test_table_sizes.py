"""Which server lacks rows outside InnoDB, by the sizes of the files."""

from __future__ import annotations

import pytest

from raftctl.mysql.other_engines import sizes
from raftctl.mysql.other_engines.missing_files import file_name
from raftctl.mysql.other_engines.recipient import Emptied, what_is_left
from raftctl.reports.table_files import Table


def verdicts(small, large):
    """Each side reads its size every five seconds, the larger one just after the other."""
    shortfall = sizes.Shortfall()
    return [shortfall.note("db1", {"t": small(now // 5 * 5)}, {"t": large(now // 5 * 5 + 1)}, now) for now in range(60)]


def test_a_table_that_grows_on_both_sides_is_never_short():
    assert not any(verdicts(lambda at: 1000 + 10 * at, lambda at: 1000 + 10 * at))


def test_a_gap_is_found_although_the_table_grows():
    found = verdicts(lambda at: 1000 + 10 * at, lambda at: 1500 + 10 * at)
    assert (found[0], found[15], set() in found) == (None, {"t"}, False)


def test_an_emptied_table_is_found_at_once_until_both_are_empty():
    found = verdicts(lambda _: 0, lambda at: 700 if at < 30 else 0)
    assert (found[0], found[-1]) == ({"t"}, set())


def test_a_report_is_bounded_and_leaves_no_table_out():
    summary = sizes.summary({f"app.t{number}": 7 for number in range(1000)})
    assert (len(summary), sum(summary.values())) == (sizes.NAMED_MAX + 1, 7000)


OLD, ROCKS = Table("app", "old", "MYISAM", 1), Table("app", "rocks", "ROCKSDB", 1)


@pytest.mark.parametrize(
    ("cloned", "carried", "newest_in_innodb", "left"),
    [
        ((OLD,), (OLD,), 11, ()),
        ((OLD,), (), 10, ()),
        ((OLD,), (), 11, (OLD,)),
        ((OLD,), (Table("app", "old", "MYISAM", 2),), 11, (OLD,)),
        ((OLD, ROCKS), (OLD, ROCKS), 10, (ROCKS,)),
    ],
    ids=["carried", "dropped", "converted", "converted and made again", "another engine"],
)
def test_what_is_left(cloned, carried, newest_in_innodb, left):
    result = what_is_left(Emptied("now", cloned, newest_in_innodb=10), carried, newest_in_innodb)
    assert (result.tables, bool(result.why_for_good)) == (left, bool(left))


@pytest.mark.parametrize(
    ("name", "offered", "file"),
    [
        ("a-b", [], "app/a@002db.ARZ"),
        ("ä", ["app/@0k.ARZ"], "app/@0k.ARZ"),
        ("ä", [], ""),
        ("aux", ["app/aux@@@.ARZ"], "app/aux@@@.ARZ"),
    ],
)
def test_the_name_of_a_missing_file(name, offered, file):
    assert file_name(Table("app", name, "ARCHIVE", 1), offered) == file
