"""The log's rules for Group Replication: who may be in the group, and who founds it."""

from __future__ import annotations

import pytest

from raftctl.cluster import commands as c
from raftctl.cluster.apply import Outcome, apply
from raftctl.cluster.commands import Rejection
from raftctl.cluster.rules.group import name_of_group
from raftctl.cluster.state import ClusterState, Engine, Phase
from tests.support.builders.planner_builders import a_promote, a_state, applied, gtids

STEADY = a_state(engine=Engine.GROUP, required_acks=0)
LOST = applied(STEADY, c.BeginFailover(based_on=STEADY.version, cause=c.Cause.GROUP_LOST))
ALL = ("db1", "db2", "db3")


def founding(state: ClusterState, **changes: object) -> c.Promote:
    return a_promote(state, **({"reporters": ALL, "locked": ("db1", "db3"), "proof": c.Proof.PRIMARY_FENCED} | changes))


def test_others_may_join_once_the_founders_group_works() -> None:
    founded = applied(LOST, founding(LOST))
    assert (founded.phase, founded.primary, founded.locked) == (Phase.PROMOTING, "db2", ("db1", "db3"))
    early = c.Admit(based_on=founded.version, member="db3")
    assert apply(founded, early, 1)[1] == Outcome(Rejection.WRONG_PHASE)
    works = applied(founded, c.CompletePromotion(based_on=founded.version))
    assert (works.phase, works.sync_set) == (Phase.STEADY, ("db2",))
    joined = applied(works, c.Admit(based_on=works.version, member="db3"))
    assert (joined.sync_set, joined.locked) == (("db2", "db3"), ("db1",))


def test_all_members_of_the_last_group_count_until_the_next_one_works() -> None:
    founded = applied(LOST, founding(LOST))
    again = applied(founded, c.BeginFailover(based_on=founded.version, cause=c.Cause.PROMOTION_STUCK))
    assert again.sync_set == ALL


def test_the_last_of_two_members_goes_on_alone() -> None:
    two = a_state(data=2, engine=Engine.GROUP, required_acks=0)
    alone = c.BeginFailover(based_on=two.version, cause=c.Cause.LAST_OF_TWO, target="db2")
    after = applied(two, alone)
    assert (after.locked, after.sync_set) == (("db1",), ("db1", "db2")), "db1 counts until db2 has gone on"
    after = applied(after, c.FollowGroup(based_on=after.version, primary="db2"))
    assert (after.phase, after.primary, after.sync_set) == (Phase.STEADY, "db2", ("db2",))


def test_the_last_primary_founds_the_group_without_the_lost_member() -> None:
    two = a_state(data=2, engine=Engine.GROUP, required_acks=0)
    after = applied(two, c.BeginFailover(based_on=two.version, cause=c.Cause.LAST_PRIMARY, target="db1"))
    assert after.locked == ("db2",)
    founded = applied(after, founding(after, target="db1", reporters=("db1",), locked=("db2",)))
    assert founded.sync_set == ("db1",), "only db1 counts if it is killed now"
    assert name_of_group(founded, "c") != name_of_group(two, "c"), "db2 may have transactions that db1 lacks"
    other = c.BeginFailover(based_on=two.version, cause=c.Cause.LAST_PRIMARY, target="db2")
    assert apply(two, other, 1)[1] == Outcome(Rejection.NOT_ELIGIBLE)


@pytest.mark.parametrize("cause", [c.Cause.LAST_PRIMARY, c.Cause.LAST_OF_TWO])
def test_the_lost_member_counts_again_if_the_other_one_cannot_go_on_alone(cause: c.Cause) -> None:
    """Only that one: db3 was lost earlier, and nobody waits for it."""
    two = a_state(engine=Engine.GROUP, required_acks=0, sync_set=("db1", "db2"), locked=("db3",))
    alone = applied(two, c.BeginFailover(based_on=two.version, cause=cause, target="db1"))
    both = applied(alone, c.BeginFailover(based_on=alone.version, cause=c.Cause.GROUP_LOST))
    assert (both.phase, both.epoch, both.sync_set) == (Phase.FAILOVER, alone.epoch + 1, ("db1", "db2"))
    again = c.BeginFailover(based_on=both.version, cause=c.Cause.GROUP_LOST)
    assert apply(both, again, 1)[1] == Outcome(Rejection.WRONG_PHASE)


@pytest.mark.parametrize(
    ("why", "state", "command"),
    [
        (Rejection.NO_PROOF, LOST, founding(LOST, reporters=("db2", "db3"))),
        (Rejection.NO_PROOF, LOST, founding(LOST, reporters=("db1", "db3"))),
        (Rejection.LACKS_REQUIRED, LOST, founding(LOST, target_gtids=gtids("A:1-49"))),
        (Rejection.WRONG_PHASE, STEADY, founding(STEADY)),
        (Rejection.NOTHING_TO_DO, STEADY, c.FollowGroup(based_on=STEADY.version, primary="db1")),
        (Rejection.INVALID_SET, STEADY, c.Lockout(based_on=STEADY.version, member="db1", why="")),
        (Rejection.WRONG_ENGINE, STEADY, c.GrowSyncSet(based_on=STEADY.version, member="db1")),
        (
            Rejection.NOT_ELIGIBLE,
            STEADY,
            c.BeginFailover(based_on=STEADY.version, cause=c.Cause.LAST_OF_TWO, target="db9"),
        ),
        (
            Rejection.NOT_ELIGIBLE,
            STEADY,
            c.BeginFailover(based_on=STEADY.version, cause=c.Cause.LAST_OF_TWO, target="db2"),
        ),
    ],
    ids=[
        "without a report of db1",
        "without the founder's report",
        "lacks transactions",
        "the group lives",
        "the primary is known",
        "the primary is locked out",
        "a command of the other engine",
        "an unknown member goes on alone",
        "one of three members goes on alone",
    ],
)
def test_a_decision_that_the_log_refuses(why: Rejection, state: ClusterState, command: c.AnyCommand) -> None:
    assert apply(state, command, 1) == (state, Outcome(why))
