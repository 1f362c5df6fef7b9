"""`status`, `explain --zone` and `doctor` agree about a real cluster, and its loss of a zone proves them right."""

from __future__ import annotations

import json

from raftctl.sandbox.cluster import Target
from raftctl.status.advice import problems
from raftctl.status.model import IssueCode
from tests.support.stage import CALM, start_stage


def test_a_zone_that_can_be_lost_is_lost():
    with start_stage(nodes=2, witnesses=1, zones=("a", "b", "c"), settings=("durability=zone", *CALM)) as stage:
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
