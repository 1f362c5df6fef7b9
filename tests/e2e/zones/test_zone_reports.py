"""`status`, `explain --zone` and `doctor` agree about a real cluster, and its loss of a zone proves them right."""

from __future__ import annotations

import json
import re

import pytest

from raftctl.sandbox.cluster import Target
from raftctl.status.advice import problems
from raftctl.status.model import IssueCode
from tests.support.faults.delay import TUN, delayed
from tests.support.stage import CALM, start_stage

pytestmark = pytest.mark.mysql

DATA_MS, WITNESS_MS = 100, 320  # long enough for a busy machine; the second is too long for the election timeout


@pytest.fixture(scope="module")
def stage(distribution):
    settings = ("durability=zone", "durability_policy=available", *CALM)
    with start_stage(nodes=2, witnesses=1, zones=("a", "b", "c"), settings=settings) as made:
        yield made


def test_a_zone_that_can_be_lost_is_lost(stage):
    before = stage.wait(lambda now: all(zone.can_be_lost for zone in now.zones), "each zone can be lost")
    home, other = ("a", "b") if before.primary == "db1" else ("b", "a")
    explained = json.loads(stage.raftctl("explain", "--zone", home, "-o", "json").stdout)
    assert (explained["members"], explained["can_be_lost"]) == ([before.primary], True)
    findings = json.loads(stage.raftctl("doctor", "-o", "json").stdout)["findings"]
    assert [one["severity"] for one in findings if one["check"] in ("zones", "election")] == ["pass", "pass"]

    stage.sandbox.kill(before.primary, Target.HOST)
    assert stage.wait_new_primary(before.primary).primary == explained["promoted"]
    codes = {IssueCode.WRITES_IN_ONE_ZONE, IssueCode.ZONE_CANNOT_BE_LOST}
    after = stage.wait(
        lambda now: codes <= {one.code for one in now.issues} and len(problems(now)) == 1, "one problem remains"
    )
    assert not any(zone.can_be_lost for zone in after.zones)
    assert f"zone {other} cannot be lost" in stage.raftctl("explain", "--zone", other).stdout
    stage.sandbox.start(before.primary, Target.HOST)
    stage.wait_healthy()


@pytest.mark.skipif(not TUN.exists(), reason="no TUN device")
def test_doctor_reports_the_delay_of_each_link(stage):
    """It measures the links between the members, not those from the operator's machine."""
    layout = stage.sandbox.layout
    with delayed(layout.network(), layout.names, lambda *ends: (WITNESS_MS if "w1" in ends else DATA_MS) / 1000):
        findings = json.loads(stage.raftctl("doctor", "-o", "json").stdout)["findings"]
    trips = [one for one in findings if one["check"] == "round-trip"]
    between_zones = [DATA_MS, WITNESS_MS, DATA_MS, WITNESS_MS, WITNESS_MS, WITNESS_MS]  # from a, from b, from c
    for host, real in {"sandbox": between_zones, "db1": [DATA_MS], "db2": [DATA_MS]}.items():
        said = [float(ms) for one in trips if one["host"] == host for ms in re.findall(r"([\d.]+) ms", one["what"])]
        assert len(said) == len(real), trips
        assert all(delay <= ms < 2 * delay for ms, delay in zip(said, real, strict=True)), trips
    assert [one["severity"] for one in findings if one["check"] == "election"] == ["warn"]
