"""What `doctor` says about a witness's disk and its distance."""

from __future__ import annotations

import os
import socket
import struct
import time
from pathlib import Path
from unittest.mock import Mock

import pytest

from raftctl.bootstrap.checks import witness_checks
from raftctl.bootstrap.checks.finding import Severity
from raftctl.bootstrap.checks.host_facts import HostFacts, measure
from raftctl.bootstrap.checks.layout_survey import LayoutSurvey
from raftctl.bootstrap.checks.witness_checks import Written, check_witnesses, judge_distance, judge_space
from raftctl.cluster.state import Engine, MemberRole
from raftctl.controller.witness_log import room
from raftctl.hosts.programs import measure_binlog
from raftctl.hosts.reach import reach
from raftctl.inventory.load import parse_inventory
from raftctl.mysql.observe.server_facts import bare_facts
from tests.support.builders.member_facts import healthy, replace
from tests.support.builders.settings import some_settings
from tests.support.builders.zoned_facts import zoned

GIB, HOUR = 1 << 30, 3600
PAIR = zoned("ab", "c")
GIB_AN_HOUR = Written("db1", 24 * GIB, 24 * HOUR)


@pytest.mark.parametrize(("hours", "severity"), [(20, Severity.PASS), (11, Severity.WARN)])
def test_it_says_how_many_hours_the_disk_holds(hours: int, severity: Severity):
    found = judge_space(PAIR, "w1", hours * GIB, GIB_AN_HOUR)
    assert found.severity is severity
    assert f"about {hours} hours, ignoring compression" in found.what


@pytest.mark.parametrize(("limit", "source"), [(GIB, "(witness.max_log)"), (GIB // 2, "(its share of the disk)")])
def test_it_names_what_limits_the_log(limit: int, source: str):
    assert source in judge_space(zoned("ab", "c", witness_max_log=GIB), "w1", limit, GIB_AN_HOUR).what


@pytest.mark.parametrize(("limit", "severity"), [(GIB, Severity.PASS), (0, Severity.WARN)])
def test_without_a_rate_only_a_full_disk_is_a_warning(limit: int, severity: Severity):
    found = judge_space(PAIR, "w1", limit, "no server has data")
    assert (found.severity, "is unknown" in found.what) == (severity, True)


def test_a_witness_that_never_stands_in_gets_the_figure_without_a_warning():
    found = judge_space(zoned("ab", "c", durability_policy="available"), "w1", GIB, GIB_AN_HOUR)
    assert (found.severity, "about 1.0 hours" in found.what) == (Severity.PASS, True)


def test_it_says_what_the_distance_costs():
    (found,) = judge_distance(PAIR, "w1", {("db1", "w1"): 0.002, ("db2", "w1"): 0.02})
    assert "2.0 ms from db1, 20.0 ms from db2, so one session may commit only 50 times" in found.what
    missing = judge_distance(PAIR, "w1", {("db1", "w1"): 0.002})
    assert [one.severity for one in missing] == [Severity.WARN, Severity.PASS]


def binary_logs(directory: Path, *files: tuple[int, float], first_event: bytes = b"\xfdbin....") -> list[str]:
    """Each file has a size, and the hours since its last write."""
    paths = [directory / f"binlog.{number:06}" for number in range(1, len(files) + 1)]
    for path, (size, hours) in zip(paths, files, strict=True):
        path.write_bytes(first_event.ljust(size, b"\0"))
        os.utime(path, (then := time.time() - hours * HOUR, then))
    (directory / "binlog.index").write_text("".join(f"./{path.name}\n" for path in paths))
    return list(map(str, paths))


def test_the_rate_comes_from_the_newest_files_whose_beginning_is_known(tmp_path: Path):
    paths = binary_logs(tmp_path, (900, 30), (500, 10), (200, 4), (100, 0))
    assert measure_binlog.measure(paths, 5 * HOUR) == pytest.approx([300, 10 * HOUR], rel=0.01)
    assert measure_binlog.measure(paths, 99 * HOUR) == pytest.approx([800, 30 * HOUR], rel=0.01)
    assert measure_binlog.measure(paths[-1:], HOUR) == [0, 0], "an encrypted file does not say when it began"
    Path(paths[0]).unlink()
    assert measure_binlog.measure(paths, 99 * HOUR) == pytest.approx([300, 10 * HOUR], rel=0.01)


@pytest.fixture
def survey(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    """A pair and a witness on this machine, before a bootstrap. db1 has written 1 MiB in the last hour."""
    monkeypatch.setattr(witness_checks, "own_place", lambda _: Mock(others=("a", "b", "c")))
    binary_logs(tmp_path, (1 << 20, 0), first_event=b"\xfebin" + struct.pack("<I", int(time.time()) - HOUR))
    cluster = parse_inventory(b"orders: {vars: {raftctl: {}, ansible_connection: local}, hosts: db1}").cluster()
    mysql = bare_facts("9.7.4", {"datadir": str(tmp_path), "log_bin_index": str(tmp_path / "binlog.index")})
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        host = replace(cluster.hosts[0], address="127.0.0.1", api_port=closed.getsockname()[1], mysql_port=1)
        hosts = host, replace(host, name="db2", mysql_port=2), replace(host, name="w1", role=MemberRole.WITNESS)
        facts = {
            "db1": HostFacts(name="db1", mysql=mysql),
            "db2": HostFacts(name="db2", mysql=replace(mysql, unused=True)),
            "w1": HostFacts(name="w1", measures=measure(reach(host), [str(tmp_path)])),
        }
        settings = some_settings(witness_max_log=5 << 20)
        yield LayoutSurvey(replace(cluster, hosts=hosts, settings=settings), facts, has_cluster=False)


def test_it_works_before_a_bootstrap(survey: LayoutSurvey):
    space, distance = check_witnesses(survey)
    assert (space.host, space.severity, distance.severity) == ("w1", Severity.WARN, Severity.PASS)
    assert "about 5.0 hours" in space.what


def test_it_expects_the_share_that_the_witness_will_take(survey: LayoutSurvey, tmp_path: Path):
    survey.cluster = replace(survey.cluster, settings=some_settings())
    own = room.measure(tmp_path, own_bytes=0, clusters=4).limit(0)
    assert witness_checks._limit(survey, survey.cluster.host("w1")) == pytest.approx(own, rel=0.1)


def test_a_running_witness_tells_its_limit_and_only_the_primary_is_measured(survey: LayoutSurvey):
    survey.answers = healthy(state=replace(survey.layout, primary="db2"))
    survey.facts["db2"].mysql = None
    del survey.layout
    space, _ = check_witnesses(survey)
    assert ("100.0 GiB" in space.what, "mysqld on db2 does not answer" in space.what) == (True, True)


@pytest.mark.parametrize("change", [{"engine": Engine.GROUP}, {"settings": some_settings(durability="async")}])
def test_it_is_silent_where_commits_wait_for_no_semi_sync_replica(survey: LayoutSurvey, change):
    survey.cluster = replace(survey.cluster, **change)
    assert check_witnesses(survey) == []
