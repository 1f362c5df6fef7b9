"""A short chaos run, from a fixed seed. `make chaos MINUTES=20` is a long one."""

from __future__ import annotations

import os
import shutil
import tempfile
from pathlib import Path

import pytest

from raftctl.sandbox.distribution import MySQLDistribution
from tests.chaos.run import Plan, Run, tell
from tests.chaos.summary import summary
from tests.support.faults import disk

MINUTES = 1.6
SEED = int(os.environ.get("RAFTCTL_CHAOS_SEED", "6"))  # its first round is a trial of a healthy cluster

pytestmark = [pytest.mark.mysql, pytest.mark.netns, pytest.mark.timeout(1200)]


def test_nothing_acknowledged_is_lost_whatever_happens(distribution: MySQLDistribution) -> None:
    if os.geteuid() != 0 or not shutil.which("ip"):
        pytest.skip("network namespaces need root and the ip command")
    directory = Path(tempfile.mkdtemp(prefix="rc-chaos-"))
    plan = Plan(seed=SEED, minutes=MINUTES, disks=disk.can_be_had(), pause=0.1)  # other tests run beside it
    result = Run(plan, directory, tell).run()
    assert not result.violations, summary(result, directory)
    assert result.counts.acknowledged > 100
    assert result.claims.tolerated + result.claims.nothing_at_risk > 0
    assert sum(effects > 0 for effects in result.effects.values()) >= 3
    shutil.rmtree(directory)  # kept after a failure: it explains itself
