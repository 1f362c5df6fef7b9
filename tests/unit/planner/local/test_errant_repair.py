"""Harmless errant transactions prevent no failover and cause no rebuild, and their repair hides no write."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from raftctl.cluster.commands import Promote
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState, Phase
from raftctl.planner.local import actions as do
from raftctl.planner.local.errant_repair import (
    Findings,
    amend,
    claimable,
    dispensable,
    missing,
    suspects,
)
from raftctl.planner.plans import LocalPlan
from raftctl.planner.semi_sync.failover import choose
from raftctl.reports.facts import MemberReport, MySQLState
from raftctl.reports.group_view import GroupView
from tests.support.builders.planner_builders import (
    UUIDS,
    a_change,
    a_context,
    a_replica,
    a_report,
    a_source,
    a_state,
    a_view,
    gtids,
)

STEADY, FAILOVER = a_state(), a_change(Phase.FAILOVER)
OUTSIDE = "0f0f0f0f-0000-0000-0000-000000000001"
LETTERS = {"db1": "A", "db2": "B", "db3": "C"}


def told(member: str, executed: str, harmless: str = "", state: ClusterState = STEADY, **seen: Any) -> MemberReport:
    observation = a_replica(executed=executed, server_uuid=UUIDS[LETTERS[member]], **seen)
    report = a_report(member, state=state, seen=observation, fenced=not state.primary)
    assert report.mysql
    return replace(report, mysql=replace(report.mysql, harmless=gtids(harmless)))


def by_name(*reports: MemberReport) -> dict[str, MemberReport]:
    return {report.member: report for report in reports}


def chosen(*reports: MemberReport) -> object:
    made = choose(FAILOVER, a_view(FAILOVER, reports=reports, missing=("db1",)))
    return (made.target, made.sync_set) if isinstance(made, Promote) else None


def test_a_failover_needs_no_harmless_transaction() -> None:
    db2, db3 = told("db2", "A:1-100,B:1", "B:1", FAILOVER), told("db3", "A:1-101,C:1", "C:1", FAILOVER)
    assert chosen(db2, db3) == ("db3", ("db2", "db3"))


def test_unrepaired_transactions_of_the_target_are_not_required() -> None:
    db2, db3 = told("db2", "A:1-100,C:1", "", FAILOVER), told("db3", "A:1-101,C:1-2", "C:1-2", FAILOVER)
    made = choose(FAILOVER, a_view(FAILOVER, reports=(db2, db3), missing=("db1",)))
    assert isinstance(made, Promote)
    assert (made.target_gtids, made.sync_set) == (gtids("A:1-101,C:1"), ("db2", "db3"))


def test_harmless_ones_that_the_previous_release_reports_as_errant_do_not_count() -> None:
    db2 = told("db2", "A:1-100,B:1-2", "B:1-2", FAILOVER)
    db2 = replace(db2, mysql=replace(db2.mysql, errant=gtids("B:2")))
    assert chosen(db2, told("db3", "A:1-100", "", FAILOVER)) == ("db2", ("db2", "db3"))


@pytest.mark.parametrize(("foreign", "claimed"), [(None, ""), (gtids("B:2"), "B:1")])
def test_a_second_groups_transactions_are_never_harmless(foreign: GTIDSet | None, claimed: str) -> None:
    seen = a_replica(executed="B:1-2")
    seen = replace(seen, group=GroupView(seen.server_uuid, is_foreign=True, foreign_gtids=foreign))
    assert claimable(STEADY, "db2", seen, gtids("B:1-2"), {}) == gtids(claimed)


def test_a_failover_needs_what_is_not_proven_harmless() -> None:
    db3 = told("db3", "A:1-101,C:1", "C:1", FAILOVER)
    assert chosen(told("db2", "A:1-100,B:1-2", "B:1", FAILOVER), db3) is None


def test_a_gtid_that_one_member_has_without_proof_is_not_dispensable() -> None:
    db2 = told("db2", "A:1-100,B:1-2", "B:1-2")
    assert dispensable(STEADY, [db2, told("db3", "A:1-100,B:1")]) == gtids("B:2")
    assert dispensable(a_state(required_gtids=gtids("B:1")), [db2]) == gtids("B:2")


@pytest.mark.parametrize(
    ("executed", "claimed", "other", "committed"),
    [
        ("B:1-2", "B:1-2", "", "B:1-2"),
        ("B:1", "B:1-2", "", "B:1"),  # a number that it has not used
        ("A:101", "A:101", "", ""),  # the primary's next write
        ("C:1", "C:1", "", ""),
        (f"{OUTSIDE}:1", f"{OUTSIDE}:1", "", f"{OUTSIDE}:1"),
        (f"{OUTSIDE}:1", f"{OUTSIDE}:1", f"{OUTSIDE}:1", ""),  # on db3 it may be a write
    ],
)
def test_what_the_primary_commits(executed: str, claimed: str, other: str, committed: str) -> None:
    others = by_name(told("db2", f"A:1-100,{executed}", claimed), told("db3", f"A:1-100,{other}"))
    assert missing(STEADY, "db1", told("db1", "A:1-100"), others) == gtids(committed)


def test_a_foreign_uuid_may_be_a_silent_members_or_the_groups() -> None:
    both = f"B:1,{OUTSIDE}:1"
    seen, others = a_replica(executed=both), by_name(told("db1", "A:1"), told("db3", "A:1"))
    assert claimable(STEADY, "db2", seen, gtids(both), others) == gtids(both)
    assert claimable(STEADY, "db2", seen, gtids(both), {"db1": others["db1"]}) == gtids("B:1")
    in_group = replace(seen, group=GroupView(seen.server_uuid, settings={"group_name": OUTSIDE}))
    assert claimable(STEADY, "db2", in_group, gtids(both), others) == gtids("B:1")


def test_a_harmless_transaction_may_have_reached_another_replica() -> None:
    """In a switchover that is then aborted, db3 has followed db2."""
    others = by_name(told("db2", "A:1-100,B:1-2", "B:1"), told("db3", "A:1-100,B:1", "B:1"))
    seen = a_replica(executed="B:1-2", server_uuid=UUIDS["C"])
    assert claimable(STEADY, "db3", seen, gtids("B:1-2"), {"db2": others["db2"]}) == gtids("B:1")
    assert missing(STEADY, "db1", told("db1", "A:1-100"), others) == gtids("B:1")


def test_a_replica_suspects_its_own_transactions_without_a_primary() -> None:
    assert suspects(FAILOVER, "db2", told("db2", "A:1-100,B:1"), {}) == gtids("B:1")
    assert not suspects(FAILOVER, "db1", told("db1", "A:1-100"), {})


def test_a_replica_fills_in_only_what_is_harmless_and_purged() -> None:
    state = a_state(primary="db2")
    primary = told("db2", "A:1-100,B:1-9", "B:1-3", state, gtid_purged=gtids("A:1-100,B:1-2"))
    own = told("db3", "A:1-99")
    found = Findings(missing=missing(state, "db3", own, by_name(primary)))
    plan = amend(LocalPlan((do.StartReceiver(),)), state, a_replica(), MySQLState.JOINING, a_context(), found)
    assert plan.actions == (do.CommitEmpty(gtids("B:1-2")), do.StartReceiver())


@pytest.mark.parametrize(
    ("seen", "commits"),
    [
        ({}, True),
        ({"clients": 0}, False),
        ({"owned": "B:1"}, False),
        ({"read_only": True}, False),
        ({"gtid_reserved": gtids("B:2")}, False),
        ({"version": "8.0.28-log"}, False),
        ({"version": "8.0.33"}, True),
        ({"version": "8.0.28", "acks": 0}, True),
    ],
)
def test_the_primary_commits_only_if_it_need_not_wait(seen: dict[str, Any], commits: bool) -> None:
    found = Findings(missing=gtids("B:1-2"))
    plan = amend(LocalPlan(), STEADY, a_source(**seen), MySQLState.PRIMARY, a_context(), found)
    assert plan.actions == ((do.CommitEmpty(found.missing, as_primary=True),) if commits else ())


@pytest.mark.parametrize(
    ("found", "actions"),
    [
        (Findings(unexamined=gtids("B:1-2")), []),
        (Findings(unexamined=gtids("B:1")), [do.Rebuild]),
        (Findings(harmless=gtids("B:1")), [do.Rebuild]),
        (Findings(harmless=gtids("B:1-2")), []),
        (Findings(harmless=gtids("B:1-2"), on_primary=gtids("B:1-2")), [do.AskPrimary]),
        (Findings(harmless=gtids("B:1-2"), overdue=True), [do.Rebuild]),
    ],
)
def test_only_a_write_causes_a_rebuild(found: Findings, actions: list[type]) -> None:
    rebuild = LocalPlan((do.Rebuild("db1", "errant"),), errant=gtids("B:1-2"))
    plan = amend(rebuild, STEADY, a_replica(), MySQLState.JOINING, a_context(), found)
    assert [type(action) for action in plan.actions] == actions
