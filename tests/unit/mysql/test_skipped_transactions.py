"""`SET GLOBAL gtid_purged` on a replica is told from PURGE BINARY LOGS and from a CLONE."""

from __future__ import annotations

from typing import Any

import pytest

from raftctl.mysql.requirements.data_record import skipped_between
from raftctl.reports.observation import MySQLObservation
from tests.support.builders.planner_builders import a_channel, a_replica, gtids

STOPPED = a_channel(applier_running=False)


def at(executed: str, purged: str, received: str = "", **more: Any) -> MySQLObservation:
    return a_replica(executed=executed, received=received, gtid_purged=gtids(purged), **more)


NO_LOG = at("A:1-9", "A:1-9")
CASES = {
    "beside logged ones": (at("A:1-9", "A:1-5"), at("A:1-10", "A:1-5:10"), "A:10"),
    "with an empty log": (NO_LOG, at("A:1-10", "A:1-10"), "A:10"),
    "while others arrive": (NO_LOG, at("A:1-11:50", "A:1-9:50", "A:10-11"), "A:50"),
    "received, but never applied": (
        at("A:1-9", "A:1-9", "A:10", channel=STOPPED),
        at("A:1-10", "A:1-10", "A:10", channel=STOPPED),
        "A:10",
    ),
    "a purge": (at("A:1-9", "A:1-5"), at("A:1-12", "A:1-11"), ""),
    "a purge of what has just been applied": (NO_LOG, at("A:1-11", "A:1-11", "A:10-11"), ""),
    "a purge in the middle of the probe": (NO_LOG, at("A:1-11", "A:1-11", "A:10"), ""),
    "a purge before a change of the source": (at("A:1-9", "A:1-9", channel=None), at("A:1-11", "A:1-11"), ""),
    "a clone or a dump": (at("", ""), at("A:1-9", "A:1-9"), ""),
    "an outside source's copy": (NO_LOG, at("A:1-9,B:1-5", "A:1-9,B:1-5"), ""),
}


@pytest.mark.parametrize("case", CASES)
def test_what_counts_as_skipped(case: str) -> None:
    earlier, seen, skipped = CASES[case]
    assert skipped_between(earlier, seen) == gtids(skipped)
