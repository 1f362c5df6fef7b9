"""When MySQL's expiry of binary logs pauses."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.planner.local.binlog_expiry import HoldDecision, Means, is_near, verdict_when_near

DAY, GIB = 86400, 1 << 30
MEANS = Means(has_switch=True, may_purge=True, free_bytes=12 * GIB, total_bytes=100 * GIB, file_bytes=GIB)


@pytest.mark.parametrize(
    ("expiry", "behind", "begins", "goes_on"),
    [
        (DAY, 60, False, False),
        (DAY, DAY - 3600, True, True),
        (0, DAY, False, False),
        (600, -DAY, True, True),
        (3630, 5, False, True),
    ],
)
def test_only_an_expiry_near_the_archives_end_is_paused(expiry, behind, begins, goes_on):
    for last, expected in ((HoldDecision.NOT_NEEDED, begins), (HoldDecision.HOLD, goes_on)):
        assert is_near(expiry, behind_seconds=behind, interval_seconds=60, last=last) is expected


@pytest.mark.parametrize(
    ("changes", "last", "expected"),
    [
        ({}, HoldDecision.HOLD, HoldDecision.HOLD),
        ({"free_bytes": 9 * GIB}, HoldDecision.HOLD, HoldDecision.NO_ROOM),
        ({}, HoldDecision.NO_ROOM, HoldDecision.NO_ROOM),
        ({"free_bytes": 15 * GIB}, HoldDecision.NO_ROOM, HoldDecision.HOLD),
        ({"free_bytes": 41 * GIB, "total_bytes": 9000 * GIB}, HoldDecision.HOLD, HoldDecision.HOLD),
        ({"free_bytes": GIB - 1, "total_bytes": 4 * GIB}, HoldDecision.HOLD, HoldDecision.NO_ROOM),
        ({"has_switch": False}, HoldDecision.NOT_NEEDED, HoldDecision.NO_SWITCH),
        ({"may_purge": False}, HoldDecision.HOLD, HoldDecision.NO_PRIVILEGE),
    ],
)
def test_a_hold_never_fills_the_disk(changes, last, expected):
    assert verdict_when_near(replace(MEANS, **changes), last) is expected
