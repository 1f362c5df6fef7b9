"""A pair whose witness w1 stands in (rule R26). Its log has the number 7, begins after A:90, and ends with A:120."""

from __future__ import annotations

from typing import Any

from raftctl.cluster.state import ClusterState, MemberRole, Phase, StandIn
from raftctl.reports.facts import MemberReport
from raftctl.reports.witness_log import WitnessLog
from tests.support.builders.planner_builders import a_change, a_member, a_state, gtids

MEMBERS = (a_member("db1"), a_member("db2"), a_member("w1", role=MemberRole.WITNESS))
ACTING = StandIn("w1", log=7)
ENDING = StandIn("w1", log=7, is_ending=True)
ALONE: dict[str, Any] = {"sync_set": ("db1",), "locked": ("db2",)}


def a_pair(**changes: Any) -> ClusterState:
    return a_state(**({"members": MEMBERS, "stand_in": ACTING} | changes))


def a_recovery(**changes: Any) -> ClusterState:
    """A failover from db1."""
    return a_change(Phase.FAILOVER, **({"members": MEMBERS, "stand_in": ACTING} | changes))


def a_witness_report(
    state: ClusterState, *, start: str = "A:1-90", logged: str = "A:91-120", fenced: bool = True, **changes: Any
) -> MemberReport:
    """`changes` are fields of its log. It is `fenced` only in a failover."""
    usual = {"log": state.stand_in.log, "start": gtids(start), "logged": gtids(logged)} if state.stand_in else {}
    epoch = state.epoch if fenced and state.phase is Phase.FAILOVER else 0
    log = WitnessLog(**(usual | changes))
    return MemberReport("w1", 0, state.version, state.epoch, fenced_epoch=epoch, witness_log=log)
