"""What the cluster state remembers of changes of primary, losses, rebuilds and stops. The history has no part in it."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.commands import Motive, Rejection
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.rules import losses, stops
from raftctl.cluster.state import ClusterState, CompletedRebuild, Engine, Failover, Loss, PlannedStop, PrimaryChange
from raftctl.migrations.log import edge
from tests.support.builders.apply_builders import FAILOVER, STEADY, a_forced_membership, flooded, in_turn, rejection
from tests.support.builders.planner_builders import a_member, a_promote, a_state, an_init, applied, gtids

BEGIN = c.BeginFailover(based_on=0, cause=c.Cause.REQUESTED)
LOSSY = replace(BEGIN, accepts_loss=True)
PROMOTE, COMPLETE = a_promote(STEADY), c.CompletePromotion(based_on=0)
SWITCH, ABORT = c.BeginSwitchover(based_on=0, target="db2"), c.AbortSwitchover(based_on=0, why="")
ELECT = c.FollowGroup(based_on=0, primary="db2")
GROUP = a_state(engine=Engine.GROUP)

REBUILD = c.BeginRebuild(based_on=0, member="db3", server_uuid="old")
ASKED = replace(REBUILD, is_accepted=True)
ACCEPT, CANCEL = c.AcceptRebuild(member="db3"), c.CancelRebuild(member="db3")
REBUILT = c.CompleteRebuild(based_on=0, at_ms=7, member="db3")
ENDED = replace(REBUILT, is_cancelled=True)
ADD = c.AddMember(based_on=0, member=a_member("db4"))
REMOVAL = (
    c.BeginRemoval(based_on=0, member="db3"),
    c.Lockout(based_on=0, member="db3", why=""),
    c.ShrinkSyncSet(based_on=0, members=("db3",), required_acks=1),
    c.RemoveMember(based_on=0, member="db3"),
)
STOP = c.AnnounceStop(member="db3", is_restart=True, by="ann", at_ms=7)


def test_what_people_have_said_outlasts_the_history_and_a_restart():
    state = in_turn(STEADY, ASKED, CANCEL, ENDED, STOP, LOSSY)
    later = edge.read_snapshot(edge.write_snapshot(flooded(state)))
    assert (later.cancelled_rebuilds, later.accepts_loss, list(later.stops)) == (("db3",), True, ["db3"])
    assert replace(later, history=()) == replace(state, history=())
    assert losses.kept_after(in_turn(later, PROMOTE), 1, 1) == PROMOTE.target_gtids


def test_an_entry_that_only_looks_like_a_fact_changes_no_field():
    state = in_turn(STEADY, ASKED, BEGIN)
    for kind in ("rebuild-cancelled", "loss-accepted", "planned-stop"):
        record = c.Record(kind=kind, member="db3", epoch=state.epoch, by="ann", detail={"failover": state.epoch})
        assert replace(applied(state, record), history=()) == replace(state, history=())


# --- changes of primary ---


def test_a_new_cluster_knows_when_it_began_and_that_its_replicas_have_no_writes_of_their_own():
    state = applied(ClusterState(), an_init(at_ms=7))
    assert (state.founded_ms, state.proven_replicas) == (7, ("db2", "db3"))


def test_a_new_member_does_not_inherit_the_proof_of_its_name():
    assert in_turn(a_state(proven_replicas=("db2", "db3")), *REMOVAL).proven_replicas == ("db2",)
    assert in_turn(STEADY, ADD).proven_replicas == ()
    assert in_turn(STEADY, ADD, c.CompleteJoin(based_on=0, member="db4")).proven_replicas == ("db4",)


def test_an_aborted_switchover_is_known_until_the_primary_changes():
    for state, change in ((STEADY, (BEGIN, PROMOTE)), (GROUP, (ELECT,))):
        aborted = in_turn(state, SWITCH, ABORT)
        assert aborted.aborted_version == aborted.version
        assert in_turn(aborted, *change).aborted_version == 0


def test_promotions_are_counted_until_one_is_complete():
    assert in_turn(STEADY, BEGIN, PROMOTE).founding_attempts == 1
    assert in_turn(STEADY, BEGIN, PROMOTE, COMPLETE).founding_attempts == 0
    assert in_turn(replace(GROUP, founding_attempts=3), ELECT).founding_attempts == 0


@pytest.mark.parametrize(
    ("command", "attempts"),
    [
        (replace(SWITCH, motive=Motive.SLOW_PRIMARY), 3),
        (SWITCH, 2),
        (replace(SWITCH, motive=Motive.REQUESTED), 0),
        (c.ChangeSettings(replaces=0, settings=replace(STEADY.settings, when_slow="switchover")), 0),
        (c.ChangeSettings(replaces=0, settings=replace(STEADY.settings, failover_cooldown=7.0)), 2),
    ],
)
def test_switchovers_from_a_slow_primary_are_counted_until_a_person_acts(command, attempts):
    assert in_turn(a_state(handover_attempts=2), command).handover_attempts == attempts


def test_the_times_of_the_last_change():
    begun = in_turn(a_state(last_change=PrimaryChange(1, 2)), replace(BEGIN, at_ms=5))
    assert begun.last_change == PrimaryChange(5, 0)
    assert in_turn(begun, PROMOTE, replace(COMPLETE, at_ms=8)).last_change == PrimaryChange(5, 8)
    assert in_turn(GROUP, replace(ELECT, at_ms=9)).last_change == PrimaryChange(9, 9)


def test_a_failover_is_the_same_until_it_is_complete():
    promoted = in_turn(STEADY, replace(BEGIN, at_ms=5), PROMOTE)
    assert in_turn(promoted, BEGIN).last_failover == Failover("db1", 5, "")
    assert in_turn(promoted, COMPLETE, BEGIN).last_failover == Failover("db2", 0, "")
    assert in_turn(GROUP, SWITCH, ELECT).last_failover is None, "the group has only followed the switchover"


# --- accepted losses ---


@pytest.mark.parametrize("commands", [(LOSSY,), (BEGIN, c.AcceptLoss(epoch=2)), (LOSSY, c.AcceptLoss(epoch=2))])
def test_a_loss_is_accepted_for_one_failover(commands):
    state = in_turn(STEADY, *commands)
    assert (state.accepts_loss, state.losses, losses.kept_after(state, 1, 1)) == (True, (Loss(2),), None)
    state = in_turn(state, PROMOTE, COMPLETE, BEGIN)
    assert (state.accepts_loss, state.losses) == (False, (Loss(2, PROMOTE.target_gtids),))
    assert [losses.kept_after(state, *then) for then in ((1, 1), (1, 2), (0, 1))] == [PROMOTE.target_gtids, None, None]


def test_an_ordinary_failover_loses_nothing():
    assert in_turn(STEADY, BEGIN, PROMOTE).losses == ()


@pytest.mark.parametrize(("state", "epoch"), [(FAILOVER, 1), (in_turn(FAILOVER, PROMOTE), 2)])
def test_only_the_failover_that_waits_can_be_allowed_to_lose_writes(state, epoch):
    assert rejection(state, c.AcceptLoss(epoch=epoch)) is Rejection.STALE


def test_force_members_is_a_loss_but_no_lossy_failover():
    state = applied(STEADY, a_forced_membership())
    assert losses.survivors(state) == {2: gtids("A:1-40")}
    assert (state.accepts_loss, losses.last_lossy_failover(state), losses.kept_after(state, 2, 1)) == (False, 0, None)


def test_the_oldest_losses_give_way():
    earlier = tuple(Loss(epoch, gtids("A:1")) for epoch in range(1, losses.LOSSES_MAX + 1))
    state = in_turn(a_state(epoch=losses.LOSSES_MAX, losses=earlier), LOSSY)
    assert state.losses == (*earlier[1:], Loss(state.epoch))


def test_older_losses_count_as_having_kept_nothing_if_their_sets_are_too_large():
    large = GTIDSet.parse(",".join(f"{number:08x}-71ca-11e1-9e33-c80aa9429562:1-123456" for number in range(4000)))
    assert len(str(large)) < losses.KEPT_BYTES_MAX < 2 * len(str(large))
    state = in_turn(a_state(epoch=2, losses=(Loss(1, large), Loss(2, large))), LOSSY)
    assert state.losses == (Loss(1, GTIDSet()), Loss(2, large), Loss(3))


# --- rebuilds ---


@pytest.mark.parametrize(
    ("commands", "is_accepted", "is_cancelled"),
    [
        ((REBUILD,), False, False),
        ((ASKED,), True, False),
        ((REBUILD, ACCEPT), True, False),
        ((ASKED, replace(REBUILD, server_uuid="new")), False, False),
        ((ASKED, REBUILT), False, False),
        ((ASKED, CANCEL), False, True),
        ((ASKED, CANCEL, ENDED), False, True),
        ((ASKED, CANCEL, ACCEPT), True, False),
        ((ASKED, CANCEL, ENDED, ASKED), True, False),
        ((ASKED, a_forced_membership()), False, False),
        ((ASKED, CANCEL, ENDED, *REMOVAL), False, False),
    ],
)
def test_only_a_persons_standing_request_lets_a_rebuild_erase_the_only_copy(commands, is_accepted, is_cancelled):
    state = in_turn(STEADY, *commands)
    assert ("db3" in state.accepted_rebuilds, "db3" in state.cancelled_rebuilds) == (is_accepted, is_cancelled)


def test_a_new_members_data_may_be_erased_once():
    added = in_turn(STEADY, ADD)
    assert added.accepted_rebuilds == ("db4",)
    requested = in_turn(added, replace(ASKED, member="db4"))
    for end in (replace(REBUILT, member="db4"), c.CompleteJoin(based_on=0, member="db4")):
        assert in_turn(requested, end).accepted_rebuilds == ()


def test_the_choice_of_a_donor_belongs_to_one_request():
    state = in_turn(STEADY, replace(ASKED, from_primary=True))
    assert state.rebuilds_from_primary == ("db3",)
    for command in (REBUILT, replace(ASKED, server_uuid="new")):
        assert in_turn(state, command).rebuilds_from_primary == ()


def test_a_cancelled_rebuild_has_replaced_no_data():
    assert in_turn(STEADY, ASKED, REBUILT).last_rebuild == CompletedRebuild("db3", 7)
    assert in_turn(STEADY, ASKED, CANCEL, ENDED).last_rebuild == CompletedRebuild()


@pytest.mark.parametrize(
    ("state", "command", "expected"),
    [
        (STEADY, ACCEPT, Rejection.NOTHING_TO_DO),
        (STEADY, CANCEL, Rejection.NOTHING_TO_DO),
        (STEADY, REBUILT, Rejection.NOTHING_TO_DO),
        (STEADY, replace(REBUILD, member="db1"), Rejection.STILL_NEEDED),
        (STEADY, replace(REBUILD, member="db9"), Rejection.UNKNOWN_MEMBER),
        (FAILOVER, REBUILD, Rejection.WRONG_PHASE),
        (a_state(rebuilds={"db3": "old"}), REBUILD, Rejection.NOTHING_TO_DO),
    ],
)
def test_a_command_about_a_rebuild_must_fit_the_state(state, command, expected):
    if isinstance(command, c.Decision):
        command = replace(command, based_on=state.version)
    assert rejection(state, command) is expected


# --- planned stops ---


def test_a_stop_lasts_until_its_own_end_or_the_members_removal():
    state = applied(STEADY, STOP)
    assert state.stops == {"db3": PlannedStop(1, 7, "ann", is_restart=True)}
    assert rejection(state, c.EndStop(member="db3", announcement=0)) is Rejection.NOTHING_TO_DO
    assert applied(state, c.EndStop(member="db3", announcement=1)).stops == in_turn(state, *REMOVAL).stops == {}
    assert rejection(state, replace(STOP, member="db9")) is Rejection.UNKNOWN_MEMBER


@pytest.mark.parametrize("is_restart", [True, False])
def test_a_stop_by_the_service_manager_is_no_restart(is_restart):
    state = applied(STEADY, replace(STOP, is_restart=is_restart))
    assert [stops.is_being_restarted(state, name) for name in ("db2", "db3")] == [False, is_restart]
