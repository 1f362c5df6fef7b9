"""Orders of events in which a witness's log could lose a write, or cost a needless copy (rule R26)."""

import pytest
from msgspec.structs import replace

from raftctl.cluster.commands import Promote, Proof, ShrinkSyncSet
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.names import ADMIN_USER, SHIPPER_UUID
from raftctl.cluster.request_bodies import RemoveRequest
from raftctl.cluster.state import CLUSTER_VERSION, Loss, MemberRole, Phase, StandIn
from raftctl.planner.evidence.high_water import Held
from raftctl.planner.local import actions as do
from raftctl.planner.local.circumstances import Circumstances, ProbeResult
from raftctl.planner.local.memory import Memory
from raftctl.planner.local.replicated import Replicated, at_promotion
from raftctl.planner.local.witness_log import Mark, damaged, opened
from raftctl.planner.plans import Compare, LogToFetch, Wait
from raftctl.planner.requests import plan_request
from raftctl.planner.semi_sync import diagnosis, failover, forced, leader, local, recovery
from raftctl.reports.facts import MemberReport, MySQLState
from raftctl.reports.observation import Reader
from raftctl.reports.witness_log import WitnessLog
from tests.support.builders.planner_builders import (
    a_change,
    a_channel,
    a_context,
    a_member,
    a_replica,
    a_report,
    a_source,
    a_state,
    a_view,
    gtids,
    some_settings,
)

CONFIRMED = Circumstances(confirmed=True, lease_valid=True)
LOG = StandIn("w", 5)


def layout(zones, **settings):
    """One data member for each letter but the last, which is the witness's zone."""
    data = [replace(a_member(f"db{number}"), zone=zone) for number, zone in enumerate(zones[:-1], 1)]
    return {
        "members": [*data, replace(a_member("w", role=MemberRole.WITNESS), zone=zones[-1])],
        "settings": some_settings(durability_policy="strict", **settings),
        "cluster_version": CLUSTER_VERSION,
    }


def witness(state, start, logged, **log):
    kept = WitnessLog(log=LOG.log, start=gtids(start), logged=gtids(logged), room_bytes=1 << 30, **log)
    fenced = state.epoch if state.phase is Phase.FAILOVER else 0
    return MemberReport(
        member="w", seq=0, version=state.version, epoch=state.epoch, fenced_epoch=fenced, witness_log=kept
    )


def stopped(**seen):
    return a_replica(channel=a_channel(receiver="OFF"), **seen)


def test_only_a_probe_that_succeeds_shows_the_end_of_the_shipping():
    state = a_state(**layout("abc"), stand_in=LOG)
    ending, memory = replace(state, version=state.version + 1, stand_in=replace(LOG, is_ending=True)), Memory("db1", 0)
    memory.observed(state, ProbeResult(1, a_source()), CONFIRMED, 0)
    for now in 1, 2:
        memory.observed(ending, ProbeResult(1), CONFIRMED, now)
        assert memory.report.ships
    memory.observed(ending, ProbeResult(1, a_source()), CONFIRMED, 3)
    assert not memory.report.ships


def test_writes_that_were_given_up_do_not_pass_for_the_log():
    lost = {"epoch": 3, "required_gtids": gtids("A:1-90"), "losses": (Loss(2, gtids("A:1-90")),)}
    state = a_change(Phase.FAILOVER, **layout("abc"), **lost, sync_set=("db1",), locked=("db2",), stand_in=LOG)
    memory = Memory("db2", 0, held=Held(executed=gtids("A:1-100"), promoted=(state.incarnation, 1)))
    memory.observed(state, ProbeResult(1, stopped()), CONFIRMED, 0)
    assert memory.report.has_given_up

    def choice(has_given_up):
        own = replace(a_report("db2", state=state, seen=stopped(), fenced=True), has_given_up=has_given_up)
        view = a_view(state, reports=[own, witness(state, "A:1-90", "A:91-97")], ages={"db1": 99})
        return failover.choose(state, view)

    assert isinstance(choice(False), Promote)
    assert [refusal.member for refusal in choice(True)] == ["db2"]


@pytest.mark.parametrize(("storage", "start"), [("disk", gtids("A:1-100")), ("memory", None)])
def test_only_an_acknowledgement_from_disk_moves_the_start(storage, start):
    state, replicated = a_state(**layout("abc", acknowledge_from=storage)), Replicated()
    assert replicated.note(None, state, 1, a_source(executed="A:1-90"), {}) is None
    assert replicated.note(None, state, 1, a_source(), {}) == start


def test_after_a_promotion_within_a_zone_the_log_starts_at_what_another_zone_has():
    promoted = {"primary": "db2", "previous_primary": "db1", "required_gtids": gtids("A:1-105")}
    state = a_state(**layout("aabc", durability="zone"), **promoted, stand_in=LOG)
    assert at_promotion(None, state) == GTIDSet()
    far = a_report("db3", state=replace(state, epoch=state.epoch - 1), seen=stopped())
    reports = {"db1": a_report("db1", state=state, seen=a_replica(executed="A:1-105")), "db3": far}
    assert Replicated().note(GTIDSet(), state, 1, a_source(executed="A:1-105"), reports) == gtids("A:1-100")


def test_a_deleted_log_is_filled_again_from_its_first_start():
    mark = damaged(Mark(start=gtids("A:1-80")))
    again = opened(mark, GTIDSet(), start=gtids("A:1-100"), purged=GTIDSet(), has=gtids("A:1-100"))
    assert (again.start, again.forgot) == (gtids("A:1-80"), True)


@pytest.mark.parametrize(("zones", "held"), [("abbc", gtids("A:1-100")), ("aabc", None)])
def test_a_former_primary_cuts_nothing_that_a_primary_in_its_zone_may_have(zones, held):
    promoted = {"primary": "db2", "previous_primary": "db1", "required_gtids": gtids("A:1-100")}
    state = a_state(**layout(zones, durability="zone"), **promoted, sync_set=("db2",), stand_in=LOG)
    view = a_view(state, reports=[witness(state, "", "")], missing=["db1", "db2", "db3"])
    assert local.decide_start(state, "db1", view, waited=99) == Compare("db2", held=held)


def test_a_crashed_primary_waits_for_a_failover_to_a_member_outside_the_sync_set():
    state = a_state(**layout("abc"), sync_set=("db1",), stand_in=LOG)
    reports = [a_report("db1", state=state, mysql=MySQLState.DOWN), a_report("db2", state=state, seen=stopped())]
    view = a_view(state, reports=[*reports, witness(state, "A:1-80", "A:81-100")])
    assert isinstance(local.decide_start(state, "db1", view, waited=0), Wait)


def test_replicas_that_suffice_wait_a_moment_for_the_log_that_they_fetch():
    state = a_change(Phase.FAILOVER, **layout("abcde"), stand_in=LOG)
    reports = [a_report(m, state=state, seen=stopped(), fenced=True) for m in ("db2", "db3", "db4")]
    view = a_view(state, reports=[*reports, witness(state, "A:1-80", "A:81-105")], ages={"db1": 99})
    assert isinstance(failover.choose(state, replace(view, version_seconds=0.1)), list)
    assert failover.choose(state, replace(view, version_seconds=99)).proof is Proof.REPLICAS_FENCED


def test_a_witness_that_is_not_enough_holds_up_no_rebuild():
    state = a_state(**layout("abcde"), locked=("db2", "db3", "db4"), stand_in=LOG)
    shipper = Reader(session=9, user=ADMIN_USER, address="", server_uuid=SHIPPER_UUID, acknowledges=True)
    broken = a_report("db2", state=state, seen=stopped())
    reports = [
        a_report("db1", state=state, seen=a_source(acks=2, clients=1, readers=(shipper,))),
        replace(broken, mysql=replace(broken.mysql, needs_rebuild="its binary logs are purged")),
        witness(state, "A:1-80", "A:81-100", is_receiving=True),
    ]
    command = leader.decide(state, a_view(state, reports=reports, missing=("db3", "db4"))).command
    assert isinstance(command, ShrinkSyncSet)
    assert command.required_gtids == gtids("A:1-100")


def test_a_replica_for_which_the_log_would_grow_for_ever_is_rebuilt():
    state = a_state(**layout("abc"), sync_set=("db1",), stand_in=LOG)
    seen = stopped()
    seen = replace(seen, semi_sync=replace(seen.semi_sync, replica_enabled=False), relay_log_synced=False)
    assert local.decide_local(state, "db2", seen, a_context(rebuildable=True)).rebuilds


@pytest.mark.parametrize(("sync_set", "discards"), [(("db1",), True), (("db1", "db2"), False)])
def test_only_a_member_outside_the_sync_set_discards_a_torn_relay_log_that_is_ahead(sync_set, discards):
    state = a_change(Phase.FAILOVER, **layout("abc"), sync_set=sync_set, stand_in=LOG)
    torn = a_channel(receiver="OFF", applier_running=False, applier_error_code=13121)
    seen = a_replica(executed="A:1-90", received="A:1-101", channel=torn)
    log = LogToFetch("w", LOG.log, before=gtids("A:1-80"), logged=gtids("A:81-100"))
    plan = recovery.plan_fetch(state, "db2", seen, a_context(log_to_fetch=log, stopped_epoch=state.epoch))
    assert (plan is not None and plan.actions == (do.DiscardRelayLog(),)) is discards


@pytest.mark.parametrize("is_receiving", [True, False])
def test_the_first_writes_of_a_new_primary_do_not_count_as_lost(is_receiving):
    state = a_state(**layout("abc"), sync_set=("db1",), stand_in=LOG)
    closed = a_report("db1", state=state, seen=a_source(read_only=True, super_read_only=True))
    view = a_view(state, reports=[closed, witness(state, "A:1-100", "A:101-102", is_receiving=is_receiving)])
    view.members["db1"] = replace(view.members["db1"], closed_seconds=diagnosis.LATE_SECONDS)
    assert (diagnosis.diagnose(state, view, "db1") is None) is is_receiving


@pytest.mark.parametrize(("sync_set", "is_refused"), [(("db1",), False), (("db1", "db2"), True)])
def test_a_pair_may_remove_a_replica_that_is_gone(sync_set, is_refused):
    state = a_state(**layout("abc"), sync_set=sync_set, stand_in=LOG)
    view = a_view(state, reports=[witness(state, "A:1-80", "A:81-100", is_receiving=True)], missing=["db2"])
    plan = plan_request(state, replace(view, voters=tuple(state.members)), RemoveRequest(name="db2"))
    assert isinstance(plan, list) is is_refused


def test_force_members_can_judge_a_switchover_without_its_primary():
    state = a_change(Phase.SWITCHOVER)
    assert forced.continues_by_itself(state, {m: a_report(m, state=state) for m in ("db2", "db3")})


@pytest.mark.parametrize("stand_in", [None, LOG])
@pytest.mark.parametrize("phase", [Phase.FAILOVER, Phase.SWITCHOVER])
def test_a_controller_in_a_zone_can_do_without_a_primary(phase, stand_in):
    state, memory = a_change(phase, **layout("aabbc", durability="zone"), stand_in=stand_in), Memory("db3", 0)
    memory.observed(state, ProbeResult(1, stopped()), CONFIRMED, 0)
    assert 0 < memory.rest_seconds(state, 0) <= state.settings.election_timeout
