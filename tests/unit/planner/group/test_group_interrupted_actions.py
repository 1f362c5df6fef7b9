from __future__ import annotations

import pytest

from raftctl.cluster.commands import Cause
from raftctl.cluster.state import Engine, Phase
from raftctl.planner.group.memory import why_to_end
from raftctl.planner.local.actions import ForceGroup, JoinGroup, LockAccounts
from tests.support.builders.planner_builders import a_change


@pytest.mark.parametrize(
    ("running", "cause", "ends"),
    [
        (JoinGroup(), Cause.LAST_OF_TWO, True),
        (ForceGroup(offline=False), Cause.GROUP_LOST, True),
        (ForceGroup(offline=False), Cause.LAST_OF_TWO, False),  # only its memory may have the last writes
        (LockAccounts(("db1",)), Cause.GROUP_LOST, False),
        (None, Cause.GROUP_LOST, False),
    ],
)
def test_a_failover_ends_only_what_would_block_it(running, cause: Cause, ends: bool) -> None:
    state = a_change(Phase.FAILOVER, engine=Engine.GROUP, failover_cause=cause.value)
    assert (why_to_end(running, state) is not None) is ends
