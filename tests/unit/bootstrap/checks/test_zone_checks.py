"""What `doctor` says about a layout and its distances."""

from __future__ import annotations

import itertools
import socket
from unittest.mock import Mock

import pytest

from raftctl.bootstrap.checks.finding import Severity
from raftctl.bootstrap.checks.layout_survey import LayoutSurvey
from raftctl.bootstrap.checks.zone_checks import check_zones, commit_seconds, judge_round_trips, judge_zones
from raftctl.inventory.load import parse_inventory
from tests.support.builders.member_facts import replace
from tests.support.builders.zoned_facts import TWO_AND_TWO, zoned


def trips_in(layout):
    """Zone f is far away."""
    pairs = itertools.permutations(layout.members.values(), 2)
    return {
        (a.name, b.name): 0.0001 if a.zone == b.zone else 0.2 if "f" in a.zone + b.zone else 0.002 for a, b in pairs
    }


def test_two_data_centres_and_a_witness_need_no_setting():
    assert [one.severity for one in judge_zones(zoned("aabb", "c"), has_cluster=True)] == [Severity.PASS]


def test_one_acknowledgement_must_come_from_another_zone():
    found = list(judge_zones(zoned("aabb", "c", durability="1"), has_cluster=True))
    assert [one.severity for one in found] == [Severity.PASS, Severity.WARN, Severity.WARN]
    assert "`raftctl config set durability=zone`" in found[1].fix


@pytest.mark.parametrize(
    ("layout", "seconds"),
    [
        (zoned("aab"), 0.0001),
        (TWO_AND_TWO, 0.002),
        (zoned("abf", durability="all"), 0.2),
        (zoned("abf", group=True), 0.002),
        (zoned("abc", durability="async"), None),
    ],
)
def test_a_commit_waits_for_the_last_replica_that_it_needs(layout, seconds):
    assert commit_seconds(layout, "db1", trips_in(layout)) == seconds


@pytest.mark.parametrize(("layout", "warned"), [(zoned("abf"), ["election"]), (zoned("abc", readers="f"), [])])
def test_only_distant_voters_need_a_longer_timeout(layout, warned):
    found = judge_round_trips(layout, trips_in(layout), has_cluster=False)
    assert [one.check for one in found if one.severity is not Severity.PASS] == warned


def test_it_measures_before_any_controller_listens_and_only_with_zones():
    cluster = parse_inventory(b"orders: {vars: {raftctl: {}, ansible_connection: local}, hosts: db1}").cluster()
    assert check_zones(LayoutSurvey(cluster, {}, has_cluster=False)) == []
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        host = replace(cluster.hosts[0], address="127.0.0.1", api_port=closed.getsockname()[1])
        hosts = tuple(replace(host, name=f"db{n}", zone=zone, mysql_port=n) for n, zone in enumerate("abc", 1))
        facts = {one.name: Mock(error="") for one in hosts}
        patient = replace(cluster, hosts=hosts, settings=replace(cluster.settings, election_timeout=60))
        found = check_zones(LayoutSurvey(patient, facts, has_cluster=False))
    assert {(one.check, one.severity) for one in found} == {
        (c, Severity.PASS) for c in ("zones", "round-trip", "election")
    }
