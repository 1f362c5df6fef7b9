"""The lease of rule R7 runs from when the report was sent, for one epoch."""

from __future__ import annotations

import msgspec
import pytest

from raftctl.planner.primary.lease import Lease
from raftctl.planner.refusal import Reason
from raftctl.planner.semi_sync.leader import decide
from raftctl.reports.facts import MemberReport
from tests.support.builders.leader_views import WITNESSED
from tests.support.builders.planner_builders import a_channel, a_replica, a_report, a_state, a_view


def test_no_lease_before_the_first_grant() -> None:
    lease = Lease(started=0.0)
    assert lease.remaining(1, 0.0) == 0.0


def test_a_lease_counts_from_when_the_report_was_sent() -> None:
    lease = Lease(started=0.0)
    lease.asked(1, 10.0)
    lease.granted(seq=1, epoch=3, ttl=4.0)  # the time of arrival does not matter
    assert lease.remaining(3, 12.5) == 1.5
    assert lease.remaining(3, 14.0) == 0.0


def test_a_lease_is_for_one_epoch() -> None:
    lease = Lease(started=0.0)
    lease.asked(1, 10.0)
    lease.granted(seq=1, epoch=3, ttl=4.0)
    assert lease.remaining(4, 11.0) == 0.0


def test_a_grant_of_an_older_epoch_changes_nothing() -> None:
    lease = Lease(started=0.0)
    lease.asked(1, 10.0)
    lease.asked(2, 11.0)
    lease.granted(seq=1, epoch=3, ttl=4.0)
    lease.granted(seq=2, epoch=2, ttl=4.0)
    assert lease.remaining(3, 12.0) == 2.0


def test_a_new_epoch_does_not_inherit_a_longer_lease() -> None:
    lease = Lease(started=0.0)
    lease.asked(1, 10.0)
    lease.asked(2, 11.0)
    lease.granted(seq=2, epoch=3, ttl=4.0)
    lease.granted(seq=1, epoch=4, ttl=4.0)
    assert lease.remaining(4, 12.0) == 2.0


def test_grants_out_of_order_never_shorten() -> None:
    lease = Lease(started=0.0)
    lease.asked(1, 10.0)
    lease.asked(2, 11.0)
    lease.granted(seq=2, epoch=3, ttl=4.0)
    lease.granted(seq=1, epoch=3, ttl=4.0)
    assert lease.remaining(3, 12.0) == 3.0


def test_a_grant_for_a_report_that_was_never_sent_changes_nothing() -> None:
    lease = Lease(started=0.0)
    lease.granted(seq=7, epoch=3, ttl=4.0)
    assert lease.remaining(3, 0.0) == 0.0


def test_a_new_process_waits_one_ttl_for_its_first_grant() -> None:
    lease = Lease(started=100.0)
    assert not lease.is_over(103.0, ttl=4.0)
    assert lease.is_over(104.0, ttl=4.0)


def test_an_expired_lease_is_over() -> None:
    lease = Lease(started=0.0)
    lease.asked(1, 10.0)
    lease.granted(seq=1, epoch=3, ttl=4.0)
    assert not lease.is_over(13.9, ttl=4.0)
    assert lease.is_over(14.0, ttl=4.0)


def test_a_valid_lease_of_an_earlier_epoch_delays_fencing() -> None:
    """The primary may be promoted again, or replaced in a switchover."""
    lease = Lease(started=0.0)
    lease.asked(1, 10.0)
    lease.granted(seq=1, epoch=3, ttl=4.0)
    assert lease.remaining(4, 12.0) == 0.0
    assert not lease.is_over(12.0, ttl=4.0)


def test_the_next_check_is_when_the_lease_ends_or_soon() -> None:
    lease = Lease(started=0.0)
    assert lease.next_check(0.0) == 0.1
    lease.asked(1, 10.0)
    lease.granted(seq=1, epoch=1, ttl=4.0)
    assert lease.next_check(10.0) == 0.5, "a suspended host does not notice that time passes"
    assert lease.next_check(13.75) == 0.25
    assert lease.next_check(15.0) == 0.1


def test_a_leader_that_does_not_hear_the_primary_lets_another_one_lead() -> None:
    """Only the link between two data hosts is lost, and the primary writes alone. A failover would lose its writes."""
    state = msgspec.structs.replace(WITNESSED, sync_set=("db1",), required_acks=0, source_acks=0)
    witness = MemberReport(member="w1", seq=1, version=state.version, epoch=state.epoch, hears_primary=True)
    hears = msgspec.structs.replace(a_view(state, reports=[witness]), voters=("db1", "db2", "w1"))
    misses = msgspec.structs.replace(a_view(state, reports=[witness], missing=["db1"]), voters=("db1", "db2", "w1"))
    assert decide(state, hears).successors == ()
    assert decide(state, misses).successors == ("w1",)
    nobody = msgspec.structs.replace(witness, hears_primary=False)
    lost = msgspec.structs.replace(a_view(state, reports=[nobody], missing=["db1"]), voters=("db1", "db2", "w1"))
    assert decide(state, lost).successors == ()


@pytest.mark.parametrize(("hearing", "successors"), [(["db3"], ()), (["db3", "db4"], ("db3",))])
def test_a_leader_keeps_leading_if_a_lease_would_not_let_the_primary_write(
    hearing: list[str], successors: tuple[str, ...]
) -> None:
    """The primary needs two acknowledgements. If only one replica hears it, a failover must follow."""
    state = a_state(data=5)
    reports = [
        a_report(
            m,
            state=state,
            seen=a_replica(channel=a_channel(heard_seconds=0.1 if m in hearing else 3.0)),
            hears_primary=m == "db3",
        )
        for m in state.data_members
        if m != "db1"
    ]
    view = msgspec.structs.replace(a_view(state, reports=reports, ages={"db1": 3.0}), voters=tuple(state.members))
    verdict = decide(state, view)
    assert [refusal.reason for refusal in verdict.refusals] == [Reason.STILL_HEARD]
    assert verdict.successors == successors
