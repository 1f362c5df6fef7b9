"""A witness's log leaves free space for the Raft logs and for other clusters."""

from __future__ import annotations

import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftctl.bootstrap.install.units import controller_unit
from raftctl.controller.witness_log.room import Growth, Room, count_clusters, measure
from raftctl.member_files.layout import HostLayout

GIB = 1 << 30


@pytest.mark.parametrize(("total", "reserve"), [(2 * GIB, GIB // 4), (20 * GIB, GIB), (900 * GIB, 2 * GIB)])
def test_a_reserve_stays(monkeypatch, total, reserve):
    monkeypatch.setattr(shutil, "disk_usage", lambda _path: SimpleNamespace(total=total, free=2 * GIB))
    assert measure(Path(), own_bytes=7, clusters=1).usable == 2 * GIB + 7 - reserve


@pytest.mark.parametrize(
    ("clusters", "max_log", "limit"), [(1, 0, 600), (2, 0, 600), (4, 0, 300), (4, 1000, 1000), (1, 5000, 1200)]
)
def test_the_limit_is_the_setting_or_a_share(clusters, max_log, limit):
    assert Room(1200, clusters).limit(max_log) == limit


def test_the_clusters_on_a_host_are_counted_by_their_units(tmp_path):
    for suffix in ("", "-orders", "-users"):
        unit = controller_unit(HostLayout(f"/var/lib/100%{suffix}"), "/opt/raftctl/raftctl")
        (tmp_path / f"raftctl-controller{suffix}.service").write_text(unit)
    (tmp_path / "raftctl-watchdog.service").write_text("")
    assert count_clusters(Path("/var/lib/100%-orders/state"), tmp_path) == 3
    assert count_clusters(Path("/home/dba/sandbox/w1/state"), tmp_path) == 1
    assert count_clusters(Path("/var/lib/100%/state"), tmp_path / "missing") == 1


def test_growth_is_that_of_the_last_ten_minutes():
    growth, rates = Growth(), {}
    for second in range(1300):
        growth.note(second, 100 * min(second, 600))
        rates[second] = growth.bytes_per_second
    assert [rates[second] for second in (1, 5, 600, 900, 1200)] == [0, 100, 100, 50, 0]


def test_a_cut_is_no_negative_growth():
    growth = Growth()
    for second, size in ((0, 500), (5, 1000), (10, 0)):
        growth.note(second, size)
    assert growth.bytes_per_second == 50
