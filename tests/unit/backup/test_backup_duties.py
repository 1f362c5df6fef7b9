"""Who archives, who makes base backups, and what they may hold (rule R19)."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.comparisons import Drift
from raftctl.cluster.state import Phase
from raftctl.planner.backup_duties import lineage_of, order_for
from raftctl.reports.backups import BackupReport, Duty, JobStatus, Lineage, Schedule, Summary
from raftctl.reports.differences import Differs
from raftctl.reports.facts import Fitness, MySQLState
from tests.support.builders.member_facts import cluster_state, gtids, healthy, primary_mysqld, replica_mysqld
from tests.support.builders.planner_builders import applied

STATE = cluster_state()
ON = BackupReport(now=0.0, since=0.0, schedule=Schedule(), interval_seconds=60.0)
FAILS = JobStatus(error="no")
DB3 = replica_mysqld(name="db3")


def orders(state=STATE, **changes):
    """`changes`: fields of a member's report, or None if it is silent."""
    heard = {name: one.report for name, one in healthy().items() if changes.get(name, {}) is not None}
    reports = {name: replace(one, **{"backup": ON} | changes.get(name, {})) for name, one in heard.items()}
    return {name: order_for(name, state, reports, Lineage(cluster_id="one")) for name in reports}


def who(duty, **changes):
    return [name for name, order in orders(**changes).items() if duty in order.duties]


def job(**status):
    return {"backup": replace(ON, **status)}


def hearing(name, seconds=0.1, **observed):
    mysql = replica_mysqld(name=name)
    seen = replace(mysql.observation, channel=replace(mysql.observation.channel, heard_seconds=seconds), **observed)
    return {"mysql": replace(mysql, observation=seen)}


def test_replica_archives_what_it_gets_from_a_primary_without_a_controller():
    errant = hearing("db3", gtid_executed=gtids(100) | gtids(1, server="db3"))
    assert who(Duty.ARCHIVE, db1=None, db2=hearing("db2"), db3=hearing("db3", 60.0)) == ["db2"]
    assert orders(db1=None, db3=errant)["db3"].kept == gtids(100)


def test_base_backup_after_a_rebuild_is_one_of_the_rebuilt_member():
    end = c.CompleteRebuild(based_on=STATE.version, at_ms=5000, member="db2")
    state = applied(replace(STATE, rebuilds={"db2": "uuid"}), end)
    summary = Summary(archived=gtids(0), complete_to=0.0, rebuilt=0.0)
    assert who(Duty.BASE, state=state) == ["db2"]
    assert [name for name, order in orders(state).items() if order.owes_base(summary)] == ["db2"]
    assert orders(state, db2=None, db3=job(now=3600.0))["db3"].owes_base(summary)
    assert not orders(state, db3=job(now=3600.0))["db3"].owes_base(summary)
    assert who(Duty.BASE, state=state, db2=job(base=FAILS, summary=replace(summary, last_backup=1.0))) == ["db2"]
    assert not orders(state)["db2"].owes_base(replace(summary, rebuilt=5.0))


def test_one_more_member_archives_for_each_that_fails():
    assert who(Duty.ARCHIVE) == ["db1"]
    assert who(Duty.ARCHIVE, db1=job(archive=FAILS)) == ["db1", "db3"]
    assert who(Duty.ARCHIVE, db1=job(archive=FAILS), db3=job(archive=FAILS)) == ["db1", "db2", "db3"]
    assert who(Duty.ARCHIVE, db1={"backup": None}) == ["db3"]


@pytest.mark.parametrize(
    "db3",
    [
        None,
        {"mysql": replace(DB3, errant=gtids(1, server="db3"))},
        {"mysql": replace(DB3, damage="a page")},
        {"mysql": replace(DB3, state=MySQLState.REBUILDING)},
        {"fitness": Fitness(unfit_as_data="a filter")},
        {"fitness": Fitness(missing_rows="t.m")},
        {"epoch": STATE.epoch - 1},
    ],
)
def test_replica_whose_rows_may_differ_has_no_duty(db3):
    assert (who(Duty.BASE), who(Duty.BASE, db3=db3)) == (["db3"], ["db2"])
    assert who(Duty.ARCHIVE, db1=job(archive=FAILS), db3=db3) == ["db1", "db2"]


def test_base_backup_moves_on_after_a_failure_and_runs_once_at_a_time():
    assert who(Duty.BASE, db3=job(base=FAILS)) == ["db2"]
    assert who(Duty.BASE, db2=job(base=FAILS), db3=job(base=replace(FAILS, ended_at=9.0))) == ["db2"]
    assert who(Duty.BASE, db2=job(base=JobStatus(runs=True))) == ["db2"]


def test_of_two_base_jobs_that_have_started_each_learns_of_the_other():
    def told(**members):
        return [name for name, order in orders(**members).items() if order.base_runs_elsewhere]

    running = job(base=JobStatus(runs=True))
    assert (told(), told(db3=running), told(db2=running, db3=running)) == ([], ["db1", "db2"], ["db1", "db2", "db3"])


def test_primary_is_copied_only_while_no_replica_can_be_and_none_needs_a_donor():
    assert who(Duty.BASE, db2=None, db3=None) == ["db1"]
    assert who(Duty.BASE, db1={"mysql": primary_mysqld(clients=0)}, db2=None, db3=None) == []
    rebuilding = {"mysql": replace(DB3, state=MySQLState.REBUILDING)}
    assert [orders(db2=None, db3=db3)["db1"].may_copy for db3 in (None, rebuilding, {})] == [True, False, False]


def test_a_replica_with_old_drift_makes_a_base_backup_only_if_nobody_with_the_primarys_rows_can():
    drifted = {"differs": Differs("shop.orders", frozenset({Drift.UNSURE}), has_rival=False)}
    both = {"db2": drifted, "db3": drifted}
    assert (who(Duty.BASE, db3=drifted), who(Duty.BASE, **both)) == (["db2"], ["db1"])
    assert orders(**both)["db1"].may_copy
    unsure = {"differs": replace(drifted["differs"], has_rival=True)}
    assert who(Duty.BASE, db2=job(base=FAILS), db3=unsure) == ["db1"]
    for db1 in (job(base=FAILS), {"mysql": primary_mysqld(clients=0)}):
        assert who(Duty.BASE, db1=db1, **both) == ["db3"]
    assert who(Duty.ARCHIVE, db1=job(archive=FAILS), **both) == ["db1", "db3"]

    end = c.CompleteRebuild(based_on=STATE.version, at_ms=5000, member="db2")
    rebuilt = applied(replace(STATE, rebuilds={"db2": "uuid"}), end)
    summary = Summary(archived=gtids(0), complete_to=0.0, rebuilt=0.0, last_backup=1.0)
    assert who(Duty.BASE, state=rebuilt, db2=drifted | job(summary=summary)) == ["db3"]


def test_only_what_the_primary_has_committed_and_a_replica_holds_is_kept():
    assert orders(db1={"mysql": primary_mysqld(executed=103)})["db1"].kept == gtids(100)
    assert orders(db3={"mysql": replica_mysqld(name="db3", executed=103)})["db3"].kept == gtids(100)


@pytest.mark.parametrize(
    "changes",
    [
        {"db1": None, "db2": hearing("db2", 60.0), "db3": hearing("db3", 60.0)},
        {"db1": None, "db2": hearing("db2"), "state": replace(STATE, phase=Phase.FAILOVER)},
        {"db1": None, "db2": hearing("db2"), "state": replace(STATE, required_gtids=gtids(101))},
        {"db1": {"mysql": replace(primary_mysqld(), state=MySQLState.DOWN)}},
        {"db1": {"epoch": STATE.epoch - 1}},
        {"state": replace(STATE, phase=Phase.PROMOTING)},
    ],
)
def test_nothing_counts_as_kept_without_a_working_primary(changes):
    assert {(one.executed, one.kept, one.duties) for one in orders(**changes).values()} == {
        (None, gtids(0), frozenset())
    }


def test_transactions_are_lost_only_if_every_member_lacks_them():
    def lacking(last):
        return job(archive=JobStatus(error="no", lacks=gtids(last)))

    assert not orders(db1=lacking(9), db3=lacking(9))["db1"].lost
    assert not orders(db1=lacking(9), db2=None, db3=lacking(9))["db1"].lost
    assert orders(db1=lacking(9), db2=lacking(4), db3=lacking(9))["db1"].lost == gtids(4)


def test_failover_that_may_lose_writes_ends_the_lineage_and_a_rebuild_does_not():
    rebuild = c.BeginRebuild(based_on=STATE.version, member="db2", server_uuid="uuid")
    rebuilt = lineage_of(applied(STATE, rebuild, c.AcceptRebuild(member="db2")), "one")
    failover = c.BeginFailover(based_on=STATE.version, cause=c.Cause.REQUESTED, accepts_loss=True)
    before, lossy = lineage_of(STATE, "one"), lineage_of(applied(STATE, failover), "one")
    assert (rebuilt.continues(before), lossy.continues(before)) == (True, False)
    assert before.continues(lossy), "an upgraded cluster may not know of a loss long ago"
