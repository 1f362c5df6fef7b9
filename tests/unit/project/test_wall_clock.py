"""Decisions, leases and deadlines use monotonic clocks.

This file lists each use of the wall clock, with the reason."""

from __future__ import annotations

import ast
import time
from pathlib import Path

import raftctl
from raftctl.controller.process import clock

ROOT = Path(raftctl.__file__).parent
DECIDING = ("consensus", "cluster", "planner", "raftnode", "controller", "mysql")
ALLOWED = {
    "controller/coordination/cluster_clock.py": "compares it with the other members', which gives the cluster's time",
    "controller/coordination/distant_clocks.py": "compares it with those of unconnected members; it only warns",
    "controller/process/tasks.py": "lets controllers wake up together; a wrong clock only moves these moments",
    "controller/watchers/applications/scheduled_events.py": "MySQL runs events by it; no failover depends on it",
    "controller/mysqld/group_actions.py": "MySQL names a group by the time of its bootstrap; older ones are not judged",
    "controller/credentials.py": "certificates expire by the wall clock; it only warns",
    "controller/watchers/replication/server_certificates.py": "the same for mysqld's certificate",
    "mysql/other_engines/donor.py": "compares it with a file's time; a wrong clock only has the file read again",
    "controller/notifications/receivers.py": "dates the test message",
}
WALL_CLOCK = {("time", "time"), ("time", "time_ns"), ("datetime", "now"), ("datetime", "utcnow"), ("date", "today")}


STANDS_STILL_IN_SUSPENSION = {("time", "monotonic"), ("time", "perf_counter")}
LEASES_AND_ELECTIONS = (
    "controller/node.py",
    "controller/watchdog/watchdog.py",
    "planner/primary/lease.py",
    "planner/evidence/reports.py",
)


def reads(path: Path, clocks: set[tuple[str, str]]) -> bool:
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.Attribute):
            owner = node.value
            name = owner.attr if isinstance(owner, ast.Attribute) else getattr(owner, "id", "")
            if (name, node.attr) in clocks:
                return True
    return False


def test_no_decision_reads_the_wall_clock() -> None:
    files = [path for package in DECIDING for path in (ROOT / package).rglob("*.py")]
    readers = {str(path.relative_to(ROOT)) for path in files if reads(path, WALL_CLOCK)}
    assert readers == set(ALLOWED)


def test_leases_and_elections_go_by_a_clock_that_counts_suspension() -> None:
    assert not [name for name in LEASES_AND_ELECTIONS if reads(ROOT / name, STANDS_STILL_IN_SUSPENSION)]
    before = time.clock_gettime(time.CLOCK_BOOTTIME)
    assert before <= clock.now() <= time.clock_gettime(time.CLOCK_BOOTTIME)
