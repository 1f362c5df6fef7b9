"""`doctor` measures the links between the members, not those from the operator's machine."""

from __future__ import annotations

import json
import re

import pytest

from tests.support.faults.delay import TUN, delayed
from tests.support.stage import CALM, start_stage

pytestmark = [pytest.mark.mysql, pytest.mark.skipif(not TUN.exists(), reason="no TUN device")]

DATA_MS, WITNESS_MS = 100, 320  # long enough for a busy machine; the second is too long for the election timeout


def test_doctor_reports_the_delay_of_each_link(distribution) -> None:
    with start_stage(nodes=2, witnesses=1, zones=("a", "b", "c"), settings=("durability=zone", *CALM)) as stage:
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
