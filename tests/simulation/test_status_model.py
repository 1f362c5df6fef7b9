"""The real `status`, held against the truth of a simulated cluster under faults that last.

The claims are in `cluster/status_claims.py`, and `tests/mutants` breaks each of them. RAFTCTL_STATUS_SEEDS=100-400
runs more seeds."""

from __future__ import annotations

import os

import pytest

from tests.simulation.cluster.lasting import FAULTS
from tests.simulation.cluster.status_claims import Incident

FIRST, LAST = map(int, os.environ.get("RAFTCTL_STATUS_SEEDS", "0-60").split("-"))
QUICK = 3


def content(incident: Incident) -> Incident:
    incident.run()
    assert not incident.violations, "\n".join(incident.story)
    return incident


@pytest.mark.parametrize("fault", FAULTS, ids=lambda fault: fault.name)
def test_status_is_true_during_each_fault(fault):
    incident = content(Incident(FAULTS.index(fault), only=fault))
    assert incident.has_proven_survival
    assert bool(incident.commands) == (fault.name == "broken applier")


@pytest.mark.parametrize(
    "seed", [pytest.param(n, marks=[pytest.mark.search] * (n >= QUICK)) for n in range(FIRST, LAST)]
)
def test_status_is_true_during_drawn_faults(seed):
    content(Incident(seed))
