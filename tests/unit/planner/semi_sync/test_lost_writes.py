"""The primary returns with fewer transactions than it had: its disk lost the last ones, or its data are older.

The replicas have acknowledged writes that it lacks, so one of them becomes the primary, and the old one is rebuilt."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from raftctl.cluster import commands as c
from raftctl.cluster.apply import apply
from raftctl.cluster.commands import Rejection
from raftctl.cluster.state import ClusterState, Pause
from raftctl.planner.local.actions import Rebuild
from raftctl.planner.refusal import Reason
from raftctl.planner.semi_sync.failover import choose, consider_failover
from raftctl.planner.semi_sync.forced import continues_by_itself
from raftctl.planner.semi_sync.leader import decide
from raftctl.planner.semi_sync.local import decide_local
from raftctl.planner.semi_sync.switchover import request_failover
from raftctl.planner.view import ClusterView
from raftctl.reports.facts import MemberReport, MySQLState
from raftctl.reports.observation import MySQLObservation
from tests.support.builders.leader_views import LONG, STEADY, reasons
from tests.support.builders.planner_builders import (
    UUIDS,
    a_channel,
    a_context,
    a_replica,
    a_report,
    a_source,
    a_state,
    a_view,
    applied,
    gtids,
)

REFUSED = a_channel(
    receiver="OFF",
    receiver_error_code=13114,
    receiver_error="Got fatal error 1236 from source when reading data from binary log: 'Replica has more GTIDs than "
    "the source has, using the source's SERVER_UUID.'",
)


def returned(executed: str = "A:1-90", **changes: Any) -> MySQLObservation:
    """db1 after its restart: it waits for replicas that can acknowledge."""
    return a_replica(executed=executed, server_uuid=UUIDS["A"], channel=None, **changes)


def refused(member: str, state: ClusterState = STEADY, executed: str = "A:1-100") -> MemberReport:
    """A replica that cannot replicate from db1, because it has more."""
    report = a_report(member, state=state, seen=a_replica(executed=executed, channel=REFUSED))
    assert report.mysql
    return msgspec.structs.replace(
        report, mysql=msgspec.structs.replace(report.mysql, needs_rebuild=f"{member} has transactions that db1 lost")
    )


def after_a_power_failure(state: ClusterState = STEADY, *, db1: MySQLObservation | None = None) -> ClusterView:
    word = MySQLState.PRIMARY if db1 and db1.writable else MySQLState.JOINING
    primary = a_report("db1", state=state, seen=db1 or returned(), mysql=word)
    replicas = [refused(m, state) for m in ("db2", "db3")]
    return a_view(state, reports=[primary, *replicas], receiving_ages={"db2": LONG, "db3": LONG})


def test_the_replicas_are_not_rebuilt_from_a_primary_that_lost_writes() -> None:
    command = decide(STEADY, after_a_power_failure()).command
    assert isinstance(command, c.BeginFailover)
    assert command.cause is c.Cause.WRITES_LOST


def test_a_primary_that_lost_writes_proves_nothing() -> None:
    """Only db3 has the last acknowledged writes, and is not fenced yet. db1 and db2 cannot decide without it."""
    failover = applied(STEADY, c.BeginFailover(based_on=STEADY.version, cause=c.Cause.WRITES_LOST))
    old = a_report("db1", state=failover, seen=returned(), fenced=True)
    db2 = a_report("db2", state=failover, seen=a_replica(executed="A:1-90"), fenced=True)
    db3 = a_report("db3", state=failover, fenced=True)
    assert Reason.NOT_REPORTING in reasons(choose(failover, a_view(failover, reports=[old, db2], missing=["db3"])))
    promote = choose(failover, a_view(failover, reports=[old, db2, db3]))
    assert isinstance(promote, c.Promote)
    assert (promote.target, promote.target_gtids) == ("db3", gtids("A:1-100"))
    unproven = msgspec.structs.replace(promote, proof=c.Proof.PRIMARY_FENCED, reporters=("db1", "db3"))
    assert apply(failover, unproven, 1)[1].rejection is Rejection.NO_PROOF


@pytest.mark.parametrize("seen", [returned("A:1-40"), a_source(executed="B:1")], ids=["older data", "RESET while open"])
def test_a_primary_without_required_gtids_is_replaced(seen: MySQLObservation) -> None:
    word = MySQLState.PRIMARY if seen.writable else MySQLState.JOINING
    view = a_view(STEADY, reports=[a_report("db1", state=STEADY, seen=seen, mysql=word)])
    assert isinstance(consider_failover(STEADY, view), c.BeginFailover)


def test_a_replica_with_a_newer_report_does_not_replace_the_primary() -> None:
    """The primary's last report is from the moment before it accepted writes."""
    before = a_report("db1", state=STEADY, seen=returned(), mysql=MySQLState.JOINING)
    assert consider_failover(STEADY, a_view(STEADY, reports=[before])) is None
    serving = a_source(executed="A:1-90", server_uuid=UUIDS["A"])
    assert consider_failover(STEADY, after_a_power_failure(db1=serving)) is None


def test_a_commit_in_progress_is_not_lost() -> None:
    waiting = returned(owned="A:91-100")
    assert consider_failover(STEADY, after_a_power_failure(db1=waiting)) is None


def test_while_paused_a_person_decides() -> None:
    state = a_state(paused=Pause("upgrade", "ann", 0))
    assert reasons(consider_failover(state, after_a_power_failure(state))) == [Reason.PAUSED]
    command = request_failover(state, after_a_power_failure(state), by="ann")
    assert isinstance(command, c.BeginFailover)
    assert command.cause is c.Cause.WRITES_LOST


def test_if_the_primary_was_alone_a_person_decides() -> None:
    """Only a member outside of the sync set may still have the lost writes."""
    state = a_state(sync_set=("db1",), required_acks=0, source_acks=0, required_gtids=gtids("A:1-100"))
    decided = consider_failover(state, after_a_power_failure(state))
    assert reasons(decided) == [Reason.NO_TARGET]
    assert "`raftctl force-members db1 db2 db3 --to NAME`" in str(decided)


def test_if_another_replica_is_lost_for_good_a_person_decides() -> None:
    """It may have had the last writes."""
    reports = {r.member: r for r in (a_report("db1", state=STEADY, seen=returned()), refused("db2"))}
    assert not continues_by_itself(STEADY, reports)
    assert continues_by_itself(STEADY, reports | {"db3": refused("db3")})


def test_the_old_primary_is_rebuilt_because_mysql_ignores_its_own_transactions() -> None:
    state = a_state(epoch=2, primary="db2", sync_set=("db2", "db3"), required_gtids=gtids("A:1-100"))
    context = a_context(primary_executed=gtids("A:1-100,B:1-5"))
    not_acknowledging = msgspec.structs.replace(returned().semi_sync, replica_enabled=False)
    seen = returned(semi_sync=not_acknowledging)
    assert [type(a) for a in decide_local(state, "db1", seen, context).actions] == [Rebuild]
    complete = msgspec.structs.replace(seen, gtid_executed=gtids("A:1-100"))
    assert Rebuild not in [type(a) for a in decide_local(state, "db1", complete, context).actions]
