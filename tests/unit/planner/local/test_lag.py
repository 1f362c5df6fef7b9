"""A replica's lag is true, whatever MySQL has worked out from two wall clocks."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.planner.local.lag import LagMeter
from raftctl.reports.clocks import ClockOffset, ClockStamp
from tests.support.builders.member_facts import healthy, primary_mysqld, replica_mysqld

REPORT = healthy()["db1"].report


def lag(told, *, applied, since=1, until=100, ahead=0.0, has_stamps=True):
    """The primary commits number N at second N. The controller watches from `since` to `until`."""
    meter = LagMeter()
    for now in range(since, until + 1):
        stamp = ClockStamp(5000 + now, 0.0) if has_stamps else None
        meter.heard(replace(REPORT, mysql=primary_mysqld(executed=now), clock=stamp))
        seen = replica_mysqld(name="db2", executed=min(now, applied), received=now, lag=told).observation
        there = stamp and ClockOffset(stamp.uptime, stamp.uptime)
        found = meter.corrected(seen, uptime=now, primary_uptime=there, ahead_seconds=ahead)
    return found.apply_lag_seconds


@pytest.mark.parametrize("told", [24.3, None])
def test_with_right_clocks_mysqls_figure_stays(told):
    assert lag(told, applied=75) == told


@pytest.mark.parametrize("told", [0.0, 114.0, 86400.0])
@pytest.mark.parametrize("applied", [75, 99])
def test_gtids_bound_a_figure_whose_error_is_unknown(told, applied):
    assert lag(told, applied=applied) == pytest.approx(99 - applied, abs=1)


def test_a_backlog_from_before_the_start_is_corrected_by_the_offset():
    assert lag(179.0, applied=10, since=98, ahead=90.0) == 89.0


def test_a_standing_applier_shows_without_the_stamps_of_the_primary():
    assert lag(0.0, applied=75, has_stamps=False) == 24.0


def test_a_long_lag_is_still_measured():
    assert lag(0.0, applied=1000, until=5000) == pytest.approx(4000, rel=0.02)
