"""The times that `restore` and `backup find` accept, and the time left that they show."""

from __future__ import annotations

import time

import pytest

from raftctl.backup.storage.catalog import timestamp
from raftctl.cli.times import local_time, parse_time
from raftctl.cli.views.progress import for_a_log
from raftctl.errors import UsageError


@pytest.fixture(autouse=True)
def _in_berlin():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        time.tzset()
        yield
    time.tzset()


@pytest.mark.parametrize(
    ("text", "utc"),
    [
        ("2030-01-02 14:59", "2030-01-02T13:59:00.000000Z"),
        ("2030-07-02T14:59:01.25", "2030-07-02T12:59:01.250000Z"),
        ("2030-10-27 02:30:00+01:00", "2030-10-27T01:30:00.000000Z"),
        ("2030-01-02 14:59:00 -0530", "2030-01-02T20:29:00.000000Z"),
        ("2030-01-02T14:59:00,123456999+08", "2030-01-02T06:59:00.123456Z"),
        ("2030-01-02t14:59:00z", "2030-01-02T14:59:00.000000Z"),
        ("2030-01-02 14:59:00 UTC", "2030-01-02T14:59:00.000000Z"),
    ],
)
def test_a_time_is_read_and_can_be_pasted_again(text, utc):
    moment = parse_time(text, "--to-time")
    assert timestamp(moment) == utc
    assert parse_time(local_time(moment), "--to-time") == moment


@pytest.mark.parametrize(
    "text",
    [
        *("2030-10-27 02:30:00", "2030-03-31 02:30:00", "2030-01-02", "01/02/2030", "01/02/2030 14:59", "14:59", "2h"),
        *("2030-01-02 14:59 CST", "2030-02-30 10:00", "0001-01-01 00:00+14", "9999-12-31 23:59-14", "1893456000", ""),
    ],
)
def test_what_could_mean_two_times_or_none_is_refused(text):
    with pytest.raises(UsageError):
        parse_time(text, "--to-time")


def test_a_duration_counts_back_from_now():
    assert parse_time("2h", "--since", now=10000.0) == 2800.0


def test_a_log_gets_the_time_left_now_and_then():
    lines, clock = [], [0]
    report = for_a_log(lines.append, lambda: clock[0])
    for clock[0] in range(51):
        report("replay", clock[0] / 50)
    assert lines == ["replay", "replay 4%, about 48 s left", "replay 64%, about 18 s left"]
