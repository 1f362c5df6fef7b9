"""With `available`, commits soon do without a replica that is gone, and keep waiting for one that is only slow (R6)."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.names import replication_user
from raftctl.cluster.state import Phase
from raftctl.planner.local import actions as do
from raftctl.planner.semi_sync.absence import should_delay_stop
from raftctl.planner.semi_sync.local import decide_local
from raftctl.planner.semi_sync.switchover import request_switchover
from raftctl.planner.semi_sync.sync_set import ATTACHED_SECONDS, GRACE_SECONDS, maintain
from raftctl.reports.facts import MySQLState
from raftctl.reports.observation import Reader
from raftctl.reports.vitals import Gauge, Part
from tests.support.builders.planner_builders import (
    a_channel,
    a_context,
    a_member,
    a_replica,
    a_report,
    a_semi_sync,
    a_source,
    a_state,
    a_view,
    applied,
)
from tests.support.builders.settings import some_settings

AVAILABLE = some_settings(durability_policy="available", acknowledge_from="memory")
FROM_DISK = replace(AVAILABLE, acknowledge_from="disk")
TWO = a_state(data=2, settings=AVAILABLE)
ALONE = replace(TWO, required_acks=0, source_acks=0)
ZONED = a_state(
    members=[replace(a_member(f"db{number}"), zone=zone) for number, zone in enumerate("aabb", 1)],
    settings=replace(AVAILABLE, durability="zone"),
    required_acks=1,
    passive=("db2",),
)
DEAF = a_replica(channel=a_channel(heard_seconds=1.0))
QUIET = a_replica(semi_sync=a_semi_sync(replica_enabled=False, replica_status=False))
GONE = {
    "mysqld died": {"db2": {"mysql": MySQLState.DOWN}},
    "mysqld froze": {"db2": {"unanswered_seconds": 0.75}},
    "host froze": {"ages": {"db2": 1.0}},
    "host died": {"hung_up": {"db2": 0.1}, "clients": 0},
    "link cut": {"db2": {"seen": DEAF, "hears_primary": False}},
    "planned stop": {"stopping": ("db2",), "waits": 0.0},
}
STAYS = {
    "slow": {"waits": 4.0},
    "large transaction": {"db2": {"seen": DEAF}},
    "attaching": {"db2": {"seen": a_replica(channel=None), "mysql": MySQLState.JOINING}, "clients": 0},
    "its controller restarts": {"ages": {"db2": 3.0}, "hung_up": {"db2": 3.0}},
    "only the leader misses it": {"ages": {"db2": 3.0}, "waits": 0.0},
    "the leader was paused": GONE["host froze"] | {"listening": 0.2},
    "the primary is silent": GONE["link cut"] | {"ages": {"db1": 0.5}},
    "the primary hears nobody": GONE["link cut"] | {"db1": {"lease_seconds": 3.2}},
    "the primary froze too": GONE["mysqld died"] | {"db1": {"unanswered_seconds": 0.5}},
    "the primary died too": GONE["mysqld died"] | {"hung_up": {"db1": 0.1}},
    "the primary is closed": GONE["mysqld died"] | {"db1": {"mysql": MySQLState.JOINING}},
}


def view_of(state, *, waits=0.5, clients=2, db1=(), db2=(), stopping=(), **more):
    quiet = "db2" if dict(db2).get("seen") is QUIET else ""
    readers = tuple(Reader(1, replication_user(m), m, acknowledges=m != quiet) for m in state.acknowledgers)
    source = a_source(acks=state.source_acks, waiting=int(waits > 0), clients=clients, readers=readers)
    source = replace(source, readers=readers if clients > 1 else readers[len(readers) - clients :])
    primary = a_report("db1", state=state, **{"seen": source, "lease_seconds": 3.75, **dict(db1)})
    primary = replace(primary, mysql=replace(primary.mysql, commits_wait_seconds=waits))
    replica = a_report("db2", state=state, **{"hears_primary": True, **dict(db2)})
    return replace(a_view(state, reports=[primary, replica], **more), stopping=stopping)


def settled(state, **facts):
    for _ in range(10):
        if (command := maintain(state, view_of(state, **facts))) is None:
            return state
        state = applied(state, command)
    raise AssertionError(state.history)


@pytest.mark.parametrize("case", GONE)
def test_durability_is_lowered_for_just_as_long_as_the_replica_is_gone(case):
    lowered = settled(TWO, **GONE[case])
    assert (lowered.source_acks, lowered.locked, lowered.version) == (0, (), TWO.version + 1)
    assert settled(lowered, waits=0.0).required_acks == 1


@pytest.mark.parametrize("case", STAYS)
def test_the_replica_keeps_its_place(case):
    assert settled(TWO, **STAYS[case]) == TWO


@pytest.mark.parametrize("case", GONE)
@pytest.mark.parametrize(
    "state",
    [a_state(data=2), a_state(settings=AVAILABLE), replace(TWO, phase=Phase.PROMOTING)],
    ids=["strict", "another replica suffices", "in a promotion"],
)
def test_nothing_is_lowered(state, case):
    assert settled(state, **GONE[case]) == state


HANDED_OVER = replace(TWO, previous_primary="db2")
FAST, SLOW = Gauge(Part.DISK, 0.001, 0.001), Gauge(Part.DISK, 0.3, 0.001, raised_seconds=25)


def attaching(disk, **more):
    facts = STAYS["attaching"]
    return facts | {"db1": {"gauges": (FAST,)}, "db2": facts["db2"] | {"gauges": (disk,)}, "waits": 0.1} | more


def test_writes_do_not_wait_for_a_slow_former_primary_to_attach():
    lowered = settled(HANDED_OVER, **attaching(SLOW))
    assert (lowered.source_acks, lowered.locked, lowered.version) == (0, (), TWO.version + 1)
    assert settled(lowered, waits=0.0, db1={"gauges": (FAST,)}, db2={"gauges": (SLOW,)}).required_acks == 1


@pytest.mark.parametrize(
    ("state", "facts"),
    [
        pytest.param(HANDED_OVER, attaching(FAST), id="it is well"),
        pytest.param(HANDED_OVER, attaching(SLOW, clients=2, waits=4.0), id="it has attached"),
        pytest.param(HANDED_OVER, attaching(SLOW, waits=0.0), id="nobody writes"),
        pytest.param(HANDED_OVER, attaching(SLOW, ages={"db1": 0.5}), id="the new primary is silent"),
        pytest.param(TWO, attaching(SLOW), id="it was not the primary"),
        pytest.param(replace(HANDED_OVER, phase=Phase.PROMOTING), attaching(SLOW), id="in a promotion"),
        pytest.param(
            replace(HANDED_OVER, settings=some_settings(acknowledge_from="memory")), attaching(SLOW), id="strict"
        ),
    ],
)
def test_in_any_other_case_they_wait_for_it(state, facts):
    assert settled(state, **facts) == state


def outdated(channel):
    """The report of a replica whose controller has been busy with an action since before its receiver started."""
    return {"db2": {"seen": a_replica(channel=channel), "mysql": MySQLState.JOINING}, "waits": 0.0}


STOPPED = outdated(a_channel(receiver="OFF")) | {"receiving_ages": {"db2": GRACE_SECONDS + 1}}
OF_THE_OLD_SOURCE = a_channel(receiver="CONNECTING", receiver_error_code=2003, source="elsewhere:3306")
DOES_NOT_RECEIVE = {
    "the primary does not see it": {"clients": 1},
    "commits wait": {"waits": 0.1},
    "its receiver fails": outdated(a_channel(receiver="CONNECTING", receiver_error_code=2003)),
    "its mysqld is down": {"db2": {"mysql": MySQLState.DOWN}},
    "for too long": {"receiving_ages": {"db2": ATTACHED_SECONDS}},
}


@pytest.mark.parametrize("state", [TWO, a_state()], ids=["two", "three"])
@pytest.mark.parametrize("facts", [{}, outdated(OF_THE_OLD_SOURCE)], ids=["stopped", "after a failover"])
def test_a_replica_that_the_primary_sees_is_not_locked_out_during_a_slow_action(state, facts):
    assert maintain(state, view_of(state, **STOPPED | facts)) is None


@pytest.mark.parametrize("case", DOES_NOT_RECEIVE)
def test_any_sign_that_it_does_not_receive_locks_it_out(case):
    command = maintain(a_state(), view_of(a_state(), **STOPPED | DOES_NOT_RECEIVE[case]))
    assert (type(command), command.member) == (c.Lockout, "db2")


def test_a_replica_connects_with_semi_sync_before_commits_wait_for_it():
    def begins(state):
        return do.SetAcknowledging(on=True) in decide_local(state, "db2", QUIET, a_context()).actions

    assert begins(ALONE)
    assert not begins(replace(ALONE, settings=FROM_DISK))
    assert not begins(replace(ALONE, sync_set=("db1",)))
    assert settled(ALONE, db2={"seen": QUIET}, version_seconds=1.0) == ALONE
    assert settled(ALONE, db2={"seen": QUIET}).source_acks == 1, "the wait for it is bounded"


def test_the_remaining_replica_can_take_over_at_once():
    state = settled(a_state(settings=replace(AVAILABLE, durability="all"), required_acks=2), **GONE["host froze"])
    assert (state.required_acks, state.sync_set) == (1, ("db1", "db3"))


def test_a_dead_connection_that_the_primary_still_lists_does_not_delay_that():
    state = a_state(settings=replace(AVAILABLE, durability="all"), required_acks=2)
    lowered = applied(state, maintain(state, view_of(state, **GONE["link cut"])))
    command = maintain(lowered, view_of(lowered, waits=0.0, **GONE["link cut"]))
    assert (type(command), command.member) == (c.Lockout, "db2")


def test_a_replica_without_its_controller_still_counts_when_another_one_dies():
    state = a_state(settings=replace(AVAILABLE, durability="all"), required_acks=2)
    view = view_of(state, clients=1, hung_up={"db3": 3.0}, **GONE["mysqld died"])
    assert maintain(state, view).required_acks == 1


def test_a_replica_that_lags_does_not_keep_the_primary_alone():
    state = a_state(settings=replace(AVAILABLE, durability="all"), required_acks=0)
    assert settled(state, waits=0.0, db2={"seen": a_replica(executed="A:1-60")}).required_acks == 1


def test_no_switchover_goes_to_a_replica_that_is_about_to_stop():
    assert request_switchover(a_state(), view_of(a_state(), stopping=("db2",)), by="ann").target == "db3"


def test_a_passive_replica_stands_in_only_for_the_whole_zone():
    assert settled(ZONED, ages={"db3": 1.0}) == ZONED
    state = settled(ZONED, ages={"db3": 1.0, "db4": 1.0})
    assert (state.required_acks, state.sync_set, state.passive) == (1, ("db1", "db2"), ())


def test_the_stand_in_acknowledges_before_the_lost_zone_is_locked_out():
    assert settled(ZONED, ages={"db3": 1.0, "db4": 1.0}, db2={"seen": QUIET}).locked == ()
    state = replace(ZONED, passive=(), locked=("db3", "db4"))
    plan = decide_local(state, "db1", a_source(waiting=1), a_context())
    assert plan.actions == (do.FlushPendingAcks(), do.LockAccounts(state.locked))


def test_a_stop_waits_until_both_servers_have_followed_the_log():
    def waits(state, **facts):
        return should_delay_stop(state, view_of(state, stopping=("db2",), **facts), "db2")

    assert waits(TWO)
    assert waits(ALONE, db1={"seen": a_source(acks=1)}, db2={"seen": QUIET})
    assert waits(replace(ALONE, settings=FROM_DISK))
    assert not waits(ALONE)
    assert not waits(ALONE, db2={"seen": QUIET})
    assert not waits(TWO, missing=["db1"])
    assert not waits(a_state(data=2))
    assert not waits(a_state(settings=AVAILABLE))


def test_the_last_replica_of_a_zone_stops_once_its_stand_in_acknowledges():
    state = replace(ZONED, sync_set=("db1", "db2", "db3"), locked=("db4",))
    facts = {"stopping": ("db3",), "missing": ["db4"], "waits": 0.0}
    assert isinstance(maintain(state, view_of(state, **facts)), c.GrowSyncSet)
    state = settled(state, **facts)
    assert should_delay_stop(state, view_of(state, db2={"seen": QUIET}, **facts), "db3")
    assert not should_delay_stop(state, view_of(state, **facts), "db3")
