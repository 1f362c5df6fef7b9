"""What the replicated state accepts of a witness that stands in (rule R26)."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.apply import apply
from raftctl.cluster.commands import Proof, Rejection
from raftctl.cluster.state import ClusterState, Loss, MemberRole, Phase, StandIn
from tests.support.builders.planner_builders import a_member, a_promote, applied, gtids
from tests.support.builders.settings import some_settings
from tests.support.builders.stand_ins import ACTING, ALONE, ENDING, MEMBERS, a_pair, a_recovery

IDLE = a_pair(stand_in=None)
RECOVERY = a_recovery()
NOW = IDLE.version
BEGIN = c.BeginStandIn(based_on=NOW, member="w1")
STOP = c.StopStandIn(based_on=NOW, member="w1")
END = c.EndStandIn(based_on=NOW, member="w1")
TWO_WITNESSES = (*MEMBERS, a_member("w2", role=MemberRole.WITNESS))
FOUR = (*MEMBERS, a_member("db3"), a_member("db4"))
NEAR = a_pair(
    stand_in=None,
    members=[replace(member, zone=zone) for member, zone in zip(MEMBERS, "aba", strict=True)],
    settings=some_settings(durability="zone"),
)


def promote(**changes: Any) -> c.Promote:
    """db2 takes over with the witness's log."""
    usual = {"sync_set": ("db2",), "proof": Proof.WITNESS_FENCED, "reporters": ("db2", "w1")}
    return a_promote(RECOVERY, **(usual | changes))


SAME = {"target": "db1", "sync_set": ("db1",), "locked": ("db2",), "proof": Proof.PRIMARY_FENCED, "reporters": ("db1",)}
KEEPS = {"witness": "w1", "keeps_log": True}

REJECTED: dict[str, tuple[ClusterState, c.AnyCommand, Rejection]] = {
    "a beginning in a failover": (a_recovery(stand_in=None), BEGIN, Rejection.WRONG_PHASE),
    "a data member as a witness": (IDLE, replace(BEGIN, member="db2"), Rejection.NOT_ELIGIBLE),
    "a witness under `available`": (
        replace(IDLE, settings=some_settings(durability_policy="available")),
        BEGIN,
        Rejection.NOT_ELIGIBLE,
    ),
    "a witness in the primary's zone": (NEAR, BEGIN, Rejection.NOT_ELIGIBLE),
    "a witness that is being removed": (replace(IDLE, leaving="w1"), BEGIN, Rejection.NOT_ELIGIBLE),
    "a second witness": (a_pair(members=TWO_WITNESSES), replace(BEGIN, member="w2"), Rejection.NOT_ELIGIBLE),
    "a second beginning": (a_pair(), BEGIN, Rejection.NOTHING_TO_DO),
    "a stop in a failover": (RECOVERY, STOP, Rejection.WRONG_PHASE),
    "a stop without a log": (IDLE, STOP, Rejection.NOTHING_TO_DO),
    "a second stop": (a_pair(stand_in=ENDING), STOP, Rejection.NOTHING_TO_DO),
    "an end in a failover": (a_recovery(stand_in=ENDING), END, Rejection.WRONG_PHASE),
    "an end without a stop": (a_pair(), END, Rejection.NOT_LOCKED),
    "an end without a replica": (a_pair(stand_in=ENDING, **ALONE), END, Rejection.STILL_NEEDED),
    "the removal of the witness": (a_pair(), c.BeginRemoval(based_on=NOW, member="w1"), Rejection.STILL_NEEDED),
    "the last replica leaves while the witness is locked out": (
        a_pair(stand_in=ENDING, locked=("db2",)),
        c.ShrinkSyncSet(based_on=NOW, members=("db2",), required_acks=1),
        Rejection.INVALID_SET,
    ),
    "a promotion without the witness's word": (
        RECOVERY,
        promote(proof=Proof.REPLICAS_FENCED, reporters=("db2",)),
        Rejection.NO_PROOF,
    ),
    "the witness's word under another name": (RECOVERY, promote(proof=Proof.REPLICAS_FENCED), Rejection.NO_PROOF),
    "the word of a witness that does not stand in": (a_recovery(stand_in=None), promote(), Rejection.NO_PROOF),
    "the witness's word with too few replicas": (
        a_recovery(members=FOUR),
        promote(required_acks=2),
        Rejection.NO_PROOF,
    ),
    "a member outside the sync set without the witness's word": (
        a_recovery(**ALONE),
        promote(proof=Proof.PRIMARY_FENCED, reporters=("db1", "db2")),
        Rejection.NOT_ELIGIBLE,
    ),
    "a promotion with a data member as its witness": (RECOVERY, promote(witness="db1"), Rejection.NOT_ELIGIBLE),
    "a log kept after an accepted loss": (a_recovery(losses=(Loss(2),)), promote(**SAME, **KEEPS), Rejection.NO_PROOF),
    "a log kept that does not exist": (a_recovery(stand_in=None), promote(**SAME, **KEEPS), Rejection.NO_PROOF),
    "a log kept that the target need not have": (
        a_recovery(members=FOUR),
        promote(proof=Proof.REPLICAS_FENCED, reporters=("db2", "db3", "db4"), **KEEPS),
        Rejection.NO_PROOF,
    ),
}


@pytest.mark.parametrize(("state", "command", "why"), REJECTED.values(), ids=REJECTED)
def test_rejected(state: ClusterState, command: c.AnyCommand, why: Rejection) -> None:
    after, outcome = apply(state, command, 1)
    assert (after, outcome.rejection) == (state, why)


def test_a_stop_can_be_taken_back_and_only_an_end_gives_the_next_log_another_number() -> None:
    state, found = IDLE, []
    for command in (BEGIN, STOP, BEGIN, STOP, END, BEGIN):
        state = applied(state, replace(command, based_on=state.version))
        found.append(state.stand_in)
    acting, ending = StandIn("w1", NOW + 1), StandIn("w1", NOW + 1, is_ending=True)
    assert found == [acting, ending, acting, ending, None, StandIn("w1", NOW + 6)]


@pytest.mark.parametrize(("stand_in", "quorum"), [(None, 1), (ACTING, 2), (ENDING, 2)])
def test_a_failover_asks_the_witness_until_its_log_has_ended(stand_in: StandIn | None, quorum: int) -> None:
    assert a_pair(stand_in=stand_in).fence_quorum() == quorum


@pytest.mark.parametrize(
    ("changes", "stand_in"),
    [({}, None), ({"witness": "w1"}, StandIn("w1", NOW + 1)), (KEEPS, ACTING), (SAME | KEEPS, ACTING)],
)
def test_a_promotion_says_what_becomes_of_the_log(changes: dict[str, Any], stand_in: StandIn | None) -> None:
    assert applied(a_recovery(stand_in=ENDING), promote(**changes)).stand_in == stand_in


def test_the_witness_alone_proves_a_member_outside_the_sync_set() -> None:
    after = applied(a_recovery(**ALONE), promote())
    assert (after.phase, after.primary, after.sync_set) == (Phase.PROMOTING, "db2", ("db2",))


def test_the_last_replica_may_leave_while_the_witness_acknowledges() -> None:
    after = applied(a_pair(locked=("db2",)), c.ShrinkSyncSet(based_on=NOW, members=("db2",), required_acks=1))
    assert (after.sync_set, after.required_acks, after.is_short_of_acks()) == (("db1",), 1, False)


def test_force_members_voids_the_log() -> None:
    force = c.ForceMembers(incarnation=2, survivors=("db2", "w1"), learners=(), target="db2", target_gtids=gtids("A:1"))
    assert applied(RECOVERY, force).stand_in is None
