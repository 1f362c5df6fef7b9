"""Rule R25: a member whose rows are in doubt gets no reads, gives no copy, and is not promoted unasked."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.apply import apply
from raftctl.cluster.request_bodies import FailoverRequest, RebuildRequest
from raftctl.cluster.state import ClusterState
from raftctl.controller.api.role import RoleAnswer, is_healthy_replica, replica_verdict
from raftctl.planner.backup_duties import whole_replicas
from raftctl.planner.evidence.trust import Use, distrust
from raftctl.planner.local import actions as do
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.planner.local.memory import Memory
from raftctl.planner.prediction.fault_tolerance import predict_tolerance
from raftctl.planner.refusal import Reason
from raftctl.planner.requests import RequestPlan, plan_request
from raftctl.planner.semi_sync import last_writes
from raftctl.planner.semi_sync.failover import choose, lease_is_over
from raftctl.planner.semi_sync.leader import decide
from raftctl.planner.semi_sync.local import decide_local
from raftctl.planner.view import ClusterView
from raftctl.reports.facts import Fitness, MemberReport, Shared
from raftctl.reports.observation import ReplicationOptions
from tests.support.builders.leader_views import FAILOVER, STEADY, ask, reasons
from tests.support.builders.planner_builders import UUIDS, a_channel, a_context, a_replica, a_report, a_view, gtids

EMPTIED = Fitness(missing_rows="lacks the rows of shop.legacy", emptied=("shop.legacy",))
ONLY_TEXT = Fitness(missing_rows="lacks the rows of shop.legacy")  # skipped GTIDs, or a controller without the fields
ONLY_TABLES = Fitness(emptied=("shop.legacy",))
FILTERED = Fitness(missing_rows="lacks what a filter dropped", only_filtered=True)
LACKING = [EMPTIED, ONLY_TEXT, ONLY_TABLES, replace(EMPTIED, only_filtered=True)]
WELL = a_report("db2", state=STEADY)
STOPPED = a_channel(receiver="OFF")


def with_facts(**changes: Any) -> MemberReport:
    return replace(WELL, mysql=replace(WELL.mysql, **changes))


def by_hand(**options: Any) -> MemberReport:
    return a_report("db2", state=STEADY, seen=a_replica(by_hand=ReplicationOptions(**options)))


WRONG = {
    "unfit": replace(WELL, fitness=Fitness(unfit="a filter")),
    "incomplete": with_facts(incomplete=True),
    "errant": with_facts(errant=gtids("B:1")),
    "given-up": replace(WELL, has_given_up=True),
    "damaged": with_facts(damage="a page"),
    "rows-missing": replace(WELL, fitness=EMPTIED),
    "rows-filtered": replace(WELL, fitness=FILTERED),
    "lost": replace(WELL, lost=gtids("A:100")),
}
DELIBERATE = {
    "unfit-as-data": replace(WELL, fitness=Fitness(unfit_as_data="its own filter")),
    "filtered": by_hand(filters=("replicate-ignore-db = scratch",)),
    "delayed": by_hand(delay_seconds=3600),
}


@pytest.mark.parametrize("code", WRONG)
def test_wrong_rows_get_no_reads_no_copy_and_no_switchover(code: str) -> None:
    report = WRONG[code]
    assert distrust(report, Use.READS).code == code
    assert replica_verdict(report, 60.0, confirmed=False) is RoleAnswer.NO
    assert whole_replicas(STEADY, {"db2": report}) == []
    assert isinstance(ask(view=a_view(STEADY, reports=[report])), list)


@pytest.mark.parametrize("code", DELIBERATE)
def test_a_deliberate_filter_or_delay_only_rules_out_copies(code: str) -> None:
    report = DELIBERATE[code]
    assert [use for use in Use if distrust(report, use)] == [Use.BACKUP, Use.DONOR]
    assert is_healthy_replica(report)
    assert whole_replicas(STEADY, {"db2": report}) == []


def test_harmless_transactions_cost_nothing() -> None:
    report = with_facts(errant=gtids("B:1"), harmless=gtids("B:1"))
    assert not any(distrust(report, use) for use in Use)


@pytest.mark.parametrize(
    ("lag", "delay", "serves"), [(9, 0, True), (11, 0, False), (3609, 3600, True), (3611, 3600, False)]
)
def test_readers_accept_the_lag_that_status_accepts(lag: float, delay: int, serves: bool) -> None:
    seen = a_replica(channel=a_channel(apply_lag_seconds=lag), by_hand=ReplicationOptions(delay_seconds=delay))
    assert is_healthy_replica(a_report("db2", state=STEADY, seen=seen)) is serves


# --- the failover -------------------------------------------------------------------------------------


def both(state: ClusterState, fitness: Fitness, **report: Any) -> ClusterView:
    reports = [a_report(m, state=state, fitness=fitness, **report) for m in ("db2", "db3")]
    return a_view(state, reports=reports, missing=["db1"])


def fenced(name: str, executed: str = "A:1-100", state: ClusterState = FAILOVER, **report: Any) -> MemberReport:
    return a_report(name, state=state, fenced=True, seen=a_replica(executed=executed, channel=STOPPED), **report)


def chosen(*reports: MemberReport, state: ClusterState = FAILOVER) -> Any:
    return choose(state, a_view(state, reports=reports, missing=["db1"]))


@pytest.mark.parametrize("fitness", LACKING)
def test_no_failover_begins_if_all_replicas_lack_rows(fitness: Fitness) -> None:
    verdict = decide(STEADY, both(STEADY, fitness))
    assert (verdict.command, reasons(list(verdict.refusals))) == (None, [Reason.WOULD_LOSE_WRITES])
    assert "shop.legacy" in verdict.refusals[0].text
    assert reasons(plan_request(STEADY, both(STEADY, fitness), FailoverRequest(by="ann"))) == [Reason.WOULD_LOSE_WRITES]


@pytest.mark.parametrize("fitness", LACKING)
def test_a_member_that_lacks_rows_is_not_promoted_even_with_the_last_write(fitness: Fitness) -> None:
    assert chosen(fenced("db2", fitness=fitness), fenced("db3")).target == "db3"
    refused = chosen(fenced("db2", "A:1-101", fitness=fitness), fenced("db3"))
    assert reasons(refused) == [Reason.WOULD_LOSE_WRITES, Reason.MISSING_TRANSACTIONS]


def test_it_goes_on_acknowledging_after_the_failover() -> None:
    assert chosen(fenced("db2", fitness=EMPTIED), fenced("db3")).sync_set == ("db2", "db3")


def test_a_person_can_accept_the_loss_before_or_during_the_failover() -> None:
    request = FailoverRequest(by="ann", accept_data_loss=True)
    for state, view in ((STEADY, both(STEADY, EMPTIED)), (FAILOVER, both(FAILOVER, EMPTIED, fenced=True))):
        plan = plan_request(state, view, request)
        assert isinstance(plan, RequestPlan)
        assert "shop.legacy" in plan.steps[0]
        after, _ = apply(state, plan.command, 1)
        promote = choose(after, both(after, EMPTIED, fenced=True))
        assert (type(promote), promote.lacks_rows) == (c.Promote, True)


@pytest.mark.parametrize(("target", "promoted"), [("", "db3"), ("db2", "db2")])
def test_after_an_acceptance_a_whole_member_still_wins_unless_the_other_is_named(target: str, promoted: str) -> None:
    began = c.BeginFailover(based_on=STEADY.version, cause=c.Cause.REQUESTED, target=target, accepts_loss=True)
    state, _ = apply(STEADY, began, 1)
    assert (
        chosen(fenced("db2", state=state, fitness=EMPTIED), fenced("db3", state=state), state=state).target == promoted
    )


def test_a_removed_common_filter_costs_no_failover() -> None:
    assert isinstance(decide(STEADY, both(STEADY, FILTERED)).command, c.BeginFailover)
    assert chosen(fenced("db2", fitness=FILTERED), fenced("db3")).target == "db3"
    assert chosen(fenced("db2", "A:1-101", fitness=FILTERED), fenced("db3")).lacks_rows


def test_the_old_primary_needs_no_acceptance_for_what_it_has_always_lacked() -> None:
    reports = [replace(fenced(m, fitness=ONLY_TEXT)) for m in ("db1", "db2", "db3")]
    promote = choose(FAILOVER, a_view(FAILOVER, reports=reports))
    assert (promote.target, promote.lacks_rows) == ("db1", False)


@pytest.mark.parametrize(("lacking", "fails_over"), [(("db2",), True), (("db2", "db3"), False)])
def test_status_says_beforehand_whether_a_failover_would_happen(lacking: tuple[str, ...], fails_over: bool) -> None:
    view = a_view(STEADY, reports=[a_report(m, state=STEADY, fitness=EMPTIED) for m in lacking])
    found = predict_tolerance(STEADY, view)
    assert (found.failures_tolerated == 1, found.forecast.seconds is not None) == (fails_over, fails_over)
    assert ("shop.legacy" in found.single_points.get("db1", "")) is not fails_over


# --- the last writes ----------------------------------------------------------------------------------

AHEAD = fenced("db2", "A:1-101", fitness=EMPTIED)


def source(*others: MemberReport, own: MemberReport | None = None) -> str | None:
    found = last_writes.source_for(FAILOVER, own or fenced("db3"), {report.member: report for report in others})
    return found and found.member


def test_a_whole_member_fetches_only_from_a_fenced_replica_that_only_lacks_rows() -> None:
    assert source(AHEAD) == "db2"
    assert source(replace(AHEAD, fenced_epoch=0)) is None
    assert source(replace(AHEAD, member="db1")) is None
    assert source(fenced("db2", "A:1-101")) is None
    assert source(fenced("db2", "A:1-101", fitness=EMPTIED, errant="B:1")) is None
    assert source(fenced("db2", fitness=EMPTIED)) is None
    assert source(AHEAD, own=fenced("db3", fitness=EMPTIED)) is None


def test_nobody_fetches_from_a_replica_that_skips_the_changes_of_missing_rows() -> None:
    assert source(replace(AHEAD, fitness=replace(EMPTIED, forgives=True))) is None


def holder(name: str, size: int) -> MemberReport:
    shared = Shared("8.4.2", table_sizes={"shop.legacy": size})
    return a_report(name, state=STEADY, fitness=Fitness(surplus=("shop.legacy",), shared=shared))


@pytest.mark.parametrize(
    ("other", "accepts", "is_refused"),
    [(None, False, True), (holder("db3", 600), False, True), (holder("db3", 700), False, False), (None, True, False)],
)
def test_the_last_member_with_rows_that_the_primary_lacks_is_not_rebuilt(other, accepts, is_refused) -> None:
    view = a_view(STEADY, reports=[holder("db2", 700), *filter(None, [other])])
    planned = plan_request(STEADY, view, RebuildRequest(name="db2", accept_data_loss=accepts))
    assert (isinstance(planned, list) and [one.reason for one in planned] == [Reason.WOULD_LOSE_WRITES]) == is_refused


def test_it_is_not_fenced_while_it_fetches_and_stops_when_it_has_all() -> None:
    memory, known = Memory("db3", 0.0), Circumstances(confirmed=True, reports={"db2": AHEAD})
    now = iter(range(100, 200))

    def step(**seen: Any) -> tuple[tuple[do.Action, ...], bool]:
        at = next(now)
        plan = memory.observed(
            FAILOVER, ProbeResult(1, a_replica(server_uuid=UUIDS["C"], server_id=3, **seen)), known, at
        )
        is_fenced = memory.report.fenced_epoch == FAILOVER.epoch
        for action in plan.actions:
            memory.begins(action, at)
            memory.done(action, FAILOVER.epoch, at)
        return plan.actions, is_fenced

    assert step() == ((do.StopReceiver(),), False)
    assert step(channel=STOPPED)[0] == (do.PointTo("db2"), do.StartReceiver(), do.StartApplier())
    assert step(channel=a_channel(source="db2")) == ((), False)
    assert step(channel=a_channel(source="db2"), received="A:1-101") == ((do.StopReceiver(),), False)
    assert step(channel=a_channel(source="db2", receiver="OFF"), executed="A:1-101", received="A:1-101") == ((), True)
    assert chosen(AHEAD, memory.report).target == "db3"


@pytest.mark.parametrize("election_timeout", [1.0, 10.0])
@pytest.mark.parametrize("attempt_seconds", [1, 60])
def test_a_fetch_that_keeps_failing_lets_the_old_lease_end(election_timeout: float, attempt_seconds: int) -> None:
    state = replace(FAILOVER, settings=replace(FAILOVER.settings, election_timeout=election_timeout))
    memory, known = Memory("db3", 0.0), Circumstances(confirmed=True, reports={"db2": AHEAD})
    attempts, fenced_seconds, is_over = [-1000], 0, []
    for now in range(1500):
        is_trying = now - attempts[-1] <= attempt_seconds
        channel = a_channel(source="db2", receiver="CONNECTING" if is_trying else "OFF")
        seen = a_replica(server_uuid=UUIDS["C"], server_id=3, channel=channel)
        for action in memory.observed(state, ProbeResult(1, seen), known, now).actions:
            memory.begins(action, now)
            memory.done(action, state.epoch, now)
            attempts += [now] * isinstance(action, do.PointTo)
        fenced_seconds = fenced_seconds + 1 if memory.report.fenced_epoch == state.epoch else 0
        view = a_view(state, reports=[AHEAD, memory.report], missing=["db1"])
        waited = {"db2": now, "db3": fenced_seconds}
        members = {m: replace(one, fenced_seconds=waited.get(m, 0)) for m, one in view.members.items()}
        is_over.append(fenced_seconds > 0 and lease_is_over(state, replace(view, members=members, version_seconds=now)))
    assert (
        sum(is_over[attempts[-2] + attempt_seconds : attempts[-1]])
        > (attempts[-1] - attempts[-2] - attempt_seconds) / 2
    )
    assert attempts[-1] > 1000, "it never gives up"


@pytest.mark.parametrize(("purged", "fetches"), [("A:1-100", True), ("A:1-101", False)])
def test_nothing_is_fetched_from_a_replica_that_has_purged_it(purged: str, fetches: bool) -> None:
    ahead = replace(AHEAD.mysql, observation=replace(AHEAD.observation, gtid_purged=gtids(purged)))
    memory, known = Memory("db3", 0.0), Circumstances(confirmed=True, reports={"db2": replace(AHEAD, mysql=ahead)})
    probe = ProbeResult(1, a_replica(server_uuid=UUIDS["C"], server_id=3, channel=STOPPED))
    memory.observed(FAILOVER, probe, known, 100.0)
    memory.done(do.StopReceiver(), FAILOVER.epoch, 100.0)
    assert (do.PointTo("db2") in memory.observed(FAILOVER, probe, known, 101.0).actions) is fetches


@pytest.mark.parametrize(
    ("seen", "actions"),
    [
        (a_replica(), (do.StopReceiver(),)),
        (
            a_replica(channel=a_channel(source="db2", receiver="CONNECTING", receiver_error_code=2003)),
            (do.StopReceiver(),),
        ),
        (a_replica(channel=STOPPED, executed="A:1-99", received="A:1-100"), ()),
    ],
    ids=["never from the old primary", "fenced again after an error", "its own backlog first"],
)
def test_what_comes_before_a_fetch(seen: Any, actions: tuple[do.Action, ...]) -> None:
    context = a_context(last_writes_from="db2", stopped_epoch=FAILOVER.epoch)
    assert decide_local(FAILOVER, "db3", seen, context).actions == actions
