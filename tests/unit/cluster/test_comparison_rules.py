"""Rule R27 in the log: what a comparison's result makes of a member, and what ends that."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.apply import apply
from raftctl.cluster.comparisons import ALL_TABLES, NAMES_MAX, Drift, Occasion, Round, TableResult, Unlike
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState
from tests.support.builders.differences import TABLE, UUIDS, compared, failed_over, found, proven, soon
from tests.support.builders.planner_builders import a_state, an_init, applied

STEADY = proven(a_state())


def drifts(state: ClusterState) -> dict[str, dict[str, Drift]]:
    return {name: one.tables for name, one in state.comparisons.differing.items()}


@pytest.mark.parametrize(
    ("occasion", "unlike", "equal", "drift"),
    [
        (None, Unlike.VALUES, ("db3",), Drift.OUTVOTED),
        (None, Unlike.COUNT, ("db3",), Drift.OUTVOTED),
        (None, Unlike.VALUES, (), Drift.UNSURE),
        (None, Unlike.VALUES, ("db1",), Drift.UNSURE),
        (None, Unlike.DEFINITION, ("db3",), Drift.DEFINED),
        (Occasion.REWRITTEN, Unlike.VALUES, (), Drift.REWRITTEN),
        (Occasion.REWRITTEN, Unlike.COUNT, (), Drift.UNSURE),
        (Occasion.REWRITTEN, Unlike.DEFINITION, (), Drift.DEFINED),
        (Occasion.VERIFICATION, Unlike.COUNT, (), Drift.UNLOGGED),
    ],
)
def test_what_a_difference_is_taken_for(occasion, unlike, equal, drift) -> None:
    state = soon(STEADY, occasion) if occasion else STEADY
    assert drifts(found(state, db2=unlike, equal=equal)) == {"db2": {TABLE: drift}}


@pytest.mark.parametrize("occasion", [Occasion.REWRITTEN, Occasion.VERIFICATION])
def test_old_drift_does_not_become_new_by_a_later_occasion(occasion: Occasion) -> None:
    state = found(soon(found(STEADY, db2=Unlike.VALUES), occasion), db2=Unlike.VALUES)
    assert drifts(state) == {"db2": {TABLE: Drift.UNSURE}}


def test_a_rewrite_is_not_blamed_on_a_member_that_was_never_found_equal() -> None:
    assert drifts(found(soon(a_state(), Occasion.REWRITTEN), db2=Unlike.VALUES)) == {"db2": {TABLE: Drift.UNSURE}}
    for gtids, members in (
        (GTIDSet(), 3),
        (STEADY.required_gtids | GTIDSet.parse(f"{'a' * 8}-0000-0000-0000-{'0' * 12}:1"), 0),
    ):
        assert len(applied(ClusterState(), an_init(required_gtids=gtids)).comparisons.proven_ms) == members


def test_a_request_that_waits_for_another_member_explains_nothing() -> None:
    state = soon(STEADY, Occasion.REWRITTEN, by="db3")
    assert drifts(found(state, db2=Unlike.VALUES)) == {"db2": {TABLE: Drift.UNSURE}}


def test_a_replica_that_agrees_only_later_makes_nothing_certain() -> None:
    assert drifts(found(found(STEADY, db2=Unlike.VALUES), db2=Unlike.VALUES, equal=("db3",))) == {
        "db2": {TABLE: Drift.OUTNUMBERED}
    }
    begun = applied(STEADY, compared(STEADY, TableResult(TABLE, (), {"db2": Unlike.VALUES}, is_partial=True)))
    assert drifts(found(begun, db2=Unlike.VALUES, equal=("db3",))) == {"db2": {TABLE: Drift.OUTVOTED}}


def test_a_member_is_not_rebuilt_twice_for_one_table_within_days() -> None:
    state = rebuilt(found(STEADY, db2=Unlike.VALUES, equal=("db3",)), "db2")
    for result in (TableResult(TABLE, ("db2", "db3")), TableResult(TABLE, ("db3",), {"db2": Unlike.VALUES})):
        state = applied(state, replace(compared(state, result), server_uuids=UUIDS | {"db2": "new"}))
    assert drifts(state) == {"db2": {TABLE: Drift.RECURS}}


def test_comparisons_without_news_leave_no_entry_in_the_history() -> None:
    assert found(soon(STEADY, Occasion.REWRITTEN), equal=("db2", "db3")).history == STEADY.history
    assert found(STEADY, db2=Unlike.VALUES).history[-1].kind == "compared"


def test_only_an_equal_comparison_ends_a_finding() -> None:
    state = found(STEADY, db2=Unlike.VALUES, equal=("db3",))
    assert drifts(found(state, equal=("db3",))) == drifts(state) != {}
    assert drifts(found(state, equal=("db2",))) == {}


def test_a_result_from_another_epoch_or_from_a_replica_is_rejected() -> None:
    command = compared(STEADY, TableResult(TABLE, (), {"db2": Unlike.VALUES}))
    assert apply(STEADY, replace(command, epoch=STEADY.epoch - 1), 9)[1].rejection is c.Rejection.STALE
    assert apply(STEADY, replace(command, member="db3"), 9)[1].rejection is c.Rejection.NOT_ELIGIBLE


def rebuilt(state: ClusterState, name: str) -> ClusterState:
    state = applied(state, c.BeginRebuild(based_on=state.version, member=name, server_uuid=UUIDS[name], why=""))
    return applied(state, c.CompleteRebuild(based_on=state.version, member=name))


def test_a_difference_that_is_back_after_a_rebuild_is_never_certain_again() -> None:
    state = rebuilt(found(STEADY, db2=Unlike.VALUES, equal=("db3",)), "db2")
    assert not state.comparisons.differing["db2"].holds_for(UUIDS["db2"])
    assert found(state, db2=Unlike.VALUES).comparisons.differing["db2"].is_rebuilt  # a late result about the old data
    again = TableResult(TABLE, ("db3",), {"db2": Unlike.VALUES})
    for _ in range(2):
        state = applied(state, replace(compared(state, again), server_uuids=UUIDS | {"db2": "new"}))
        assert drifts(state) == {"db2": {TABLE: Drift.RECURS}}


def test_the_promotion_of_a_member_that_differs_turns_the_findings_around() -> None:
    state = failed_over(found(STEADY, db2=Unlike.VALUES, db3=Unlike.VALUES), "db2")
    assert drifts(state) == {"db1": {TABLE: Drift.SERVED}, "db3": {TABLE: Drift.UNSURE}}
    assert list(state.comparisons.due) == [TABLE]
    assert drifts(found(state, db1=Unlike.VALUES, equal=("db3",))) == {"db1": {TABLE: Drift.SERVED}}


def test_the_promotion_of_a_trusted_member_keeps_them() -> None:
    state = found(STEADY, db2=Unlike.VALUES, equal=("db3",))
    assert drifts(failed_over(state, "db3")) == drifts(state)


def test_a_table_stays_due_until_each_member_that_asked_has_been_compared_after_that() -> None:
    state = soon(soon(STEADY, Occasion.REWRITTEN, by="db2"), Occasion.REWRITTEN, by="db3")
    serial = state.comparisons.due[TABLE].serial
    for result in (TableResult(TABLE, serial=serial - 1), TableResult(TABLE, serial=serial, is_partial=True)):
        assert applied(state, compared(state, result)).comparisons.due == state.comparisons.due
    command = compared(state, TableResult(TABLE, ("db2",), serial=serial))
    state = applied(state, replace(command, server_uuids={name: UUIDS[name] for name in ("db1", "db2")}))
    assert state.comparisons.due[TABLE].askers == ("db3",)
    assert applied(state, command).comparisons.due == {}


def test_an_ignored_table_is_neither_due_nor_different() -> None:
    state = soon(found(STEADY, db2=Unlike.VALUES), Occasion.REWRITTEN)
    settings = replace(state.settings, checksum_ignore="other.*,shop.ord*")
    state = applied(state, c.ChangeSettings(replaces=state.settings_number, settings=settings))
    assert (drifts(found(state, db2=Unlike.VALUES)), state.comparisons.due) == ({}, {})


def test_too_many_tables_still_count_until_a_round_finds_the_member_equal() -> None:
    names = [f"shop.t{number}" for number in range(NAMES_MAX + 2)]
    results = [TableResult(name, () if name == names[-2] else ("db3",), {"db2": Unlike.VALUES}) for name in names]
    state = applied(STEADY, compared(STEADY, *results))
    state = applied(state, compared(state, *(TableResult(name, ("db2",)) for name in names)))
    assert drifts(state) == {"db2": {ALL_TABLES: Drift.UNSURE}}
    assert drifts(applied(state, compared(state, round=Round(began_ms=5, equal=("db1", "db2"))))) == {}


@pytest.mark.parametrize(("flaw", "equal_ms"), [({}, 5), ({"gap_count": 1}, 0), ({"has_differences": True}, 0)])
def test_all_tables_count_as_equal_only_after_a_round_without_a_gap(flaw, equal_ms) -> None:
    state = applied(a_state(), compared(STEADY, round=Round(began_ms=5, equal=("db1", "db2"), **flaw)))
    assert (state.comparisons.equal_ms, state.comparisons.proven_ms) == (equal_ms, {"db1": 5, "db2": 5})


@pytest.mark.parametrize(("there", "missed"), [(("db1", "db2", "db3"), ("db2",)), (("db1", "db2"), ("db2", "db3"))])
def test_a_round_remembers_who_has_missed_it(there, missed) -> None:
    command = compared(STEADY, round=Round(began_ms=5, missed=("db2", "removed")))
    command = replace(command, server_uuids={name: command.server_uuids[name] for name in there})
    assert applied(STEADY, command).comparisons.last_round.missed == missed


def test_the_data_count_as_wrong_only_until_the_table_is_ignored() -> None:
    state = found(STEADY, db2=Unlike.VALUES, equal=("db3",))
    settings = replace(state.settings, checksum_ignore=TABLE)
    after = applied(state, c.ChangeSettings(replaces=state.settings_number, settings=settings, at_ms=77))
    assert [one.comparisons.wrong["db2"].until_ms for one in (state, after)] == [0, 77]


def test_backups_are_in_doubt_since_the_last_equal_round_whoever_is_the_odd_one() -> None:
    assert found(STEADY, db2=Unlike.VALUES, db3=Unlike.DEFINITION).comparisons.wrong.keys() == {"db2"}
    state = failed_over(found(STEADY, db2=Unlike.VALUES), "db2", at_ms=50)
    state = applied(state, compared(state, TableResult(TABLE, (), {"db1": Unlike.VALUES}), at_ms=77))
    since = [one.comparisons.wrong["db1"].since_ms for one in (state, found(state, table="a.b", db1=Unlike.COUNT))]
    assert since == [50, 1], "an earlier primary's rows were the cluster's until its failover"


def test_a_change_between_equal_members_is_no_promotion_of_one_that_differs() -> None:
    state = failed_over(found(STEADY, db3=Unlike.VALUES, equal=("db2",)), "db2", at_ms=50)
    assert state.comparisons.turned_ms == 0


def test_a_renamed_table_keeps_its_drift_and_another_new_one_is_cleared() -> None:
    state = failed_over(found(STEADY, db2=Unlike.VALUES), "db2")
    state = applied(state, c.CompareSoon(member="db2", tables=("a.new", "a.renamed", TABLE), occasion=Occasion.MOVED))
    for table in (TABLE, "a.new"):
        state = found(state, table=table, equal=("db1", "db3"))
    state = found(state, table="a.renamed", db1=Unlike.VALUES, equal=("db3",))
    assert drifts(state) == {"db1": {"a.renamed": Drift.SERVED}}
