"""What a removed common filter has dropped holds up no failover, also if a controller of 1.5.0 reports it."""

from __future__ import annotations

import pytest

from raftctl.client import api
from raftctl.cluster.codec import to_json
from raftctl.controller.coordination import messages
from raftctl.planner.evidence.trust import Use, distrust
from raftctl.reports.facts import Fitness, MemberReport
from tests.support.builders.planner_builders import a_report, a_state

FILTERED = "lacks the rows that replicate-ignore-db = a dropped while all data members had it. Run a rebuild"
SKIPPED = "lacks the rows of A:7, which somebody has added to gtid_purged. Run a rebuild"
EMPTIED = "lacks the rows of shop.` dropped while all data members had it. Run `"


@pytest.mark.parametrize(
    ("text", "is_promoted"),
    [(FILTERED, True), (SKIPPED, False), (EMPTIED, False)],
    ids=["filtered", "skipped", "emptied"],
)
def test_only_the_filter_lets_a_failover_promote_the_member(text: str, is_promoted: bool) -> None:
    sent = a_report("db2", state=a_state(cluster_version=5), fitness=Fitness(missing_rows=text))
    from_peer = messages.decode(messages.encode(messages.ReportMessage(sent, 1))).report
    for report in (from_peer, api.decode(to_json(sent), MemberReport)):
        assert (distrust(report, Use.FAILOVER) is None) is is_promoted
        assert distrust(report, Use.READS) is not None
