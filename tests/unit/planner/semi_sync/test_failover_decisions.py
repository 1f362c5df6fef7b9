"""Failover: is the primary lost, may a failover start, and who is promoted?"""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from raftctl.cluster import commands as c
from raftctl.cluster.state import ClusterState, MemberRole, Pause, Phase
from raftctl.planner.refusal import Reason
from raftctl.planner.semi_sync.failover import choose, consider_failover, lease_is_over
from raftctl.planner.semi_sync.leader import decide
from raftctl.planner.view import ClusterView, receives
from raftctl.reports.facts import STALLED_SECONDS, MySQLState
from raftctl.reports.observation import Channel, ReceiverState
from tests.support.builders.leader_views import (
    AGAIN,
    ASYNC,
    FAILOVER,
    HEALTHY,
    LONG,
    STEADY,
    down,
    fenced,
    reasons,
    silent_but_heard,
)
from tests.support.builders.planner_builders import (
    a_change,
    a_channel,
    a_member,
    a_replica,
    a_report,
    a_state,
    a_view,
    applied,
    gtids,
)
from tests.support.builders.settings import some_settings

PAUSE = Pause("upgrade", "ann", 0)
AVAILABLE = some_settings(durability_policy="available")
AVAILABLE_BY_HAND = some_settings(durability_policy="available", failover_automatic=False)
NO_ACKS = a_state(required_acks=0, settings=some_settings(durability="async"))

# --- is the primary lost? ---------------------------------------------------------------------------


def test_a_healthy_primary_is_not_failed_over() -> None:
    assert decide(STEADY, HEALTHY).command is None
    assert decide(STEADY, HEALTHY).refusals == ()


@pytest.mark.parametrize(
    ("view", "cause"),
    [
        (down(STEADY), c.Cause.MYSQLD_DEAD),
        (down(STEADY, word=MySQLState.UNRESPONSIVE), c.Cause.MYSQLD_UNRESPONSIVE),
        (a_view(STEADY, missing=["db1"]), c.Cause.HOST_SILENT),
        (a_view(STEADY, ages={"db1": 2.0}), c.Cause.HOST_SILENT),
    ],
    ids=["down", "unresponsive", "missing", "silent"],
)
def test_a_lost_primary_is_failed_over(view: ClusterView, cause: c.Cause) -> None:
    command = decide(STEADY, view).command
    assert isinstance(command, c.BeginFailover)
    assert (command.cause, command.based_on) == (cause, STEADY.version)


def stalled(state: ClusterState, *members: str, seconds: float = STALLED_SECONDS) -> ClusterView:
    """A view in which these members' mysqlds answer but their disks are stalled."""
    reports = [a_report(m, state=state) for m in members]
    facts = [msgspec.structs.replace(r.mysql, disk_waits_seconds=seconds) for r in reports if r.mysql]
    return a_view(state, reports=[msgspec.structs.replace(r, mysql=f) for r, f in zip(reports, facts, strict=True)])


def test_a_primary_with_a_stalled_disk_is_failed_over() -> None:
    command = decide(STEADY, stalled(STEADY, "db1")).command
    assert isinstance(command, c.BeginFailover)
    assert command.cause is c.Cause.MYSQLD_UNRESPONSIVE
    assert "disk" in command.why


def test_a_replica_with_a_stalled_disk_does_not_count_as_receiving() -> None:
    reports = {m: stalled(STEADY, m).report(STEADY, m) for m in ("db2", "db3")}
    assert [receives(STEADY, report) for report in reports.values()] == [False, False]
    assert receives(STEADY, a_report("db2", state=STEADY))


def test_a_short_disk_wait_is_no_stall() -> None:
    assert consider_failover(STEADY, stalled(STEADY, "db1", seconds=STALLED_SECONDS - 0.1)) is None


def test_replicas_with_stalled_disks_are_not_promoted() -> None:
    assert reasons(consider_failover(STEADY, stalled(STEADY, "db1", "db2", "db3"))) == [Reason.TOO_FEW_REPLICAS]


def test_a_primary_lost_while_promoting_is_failed_over_as_well() -> None:
    state = a_state(phase=Phase.PROMOTING)
    assert isinstance(decide(state, down(state)).command, c.BeginFailover)


@pytest.mark.parametrize("ages", [{"db1": 1.9}, {}], ids=["too short", "not silent"])
def test_a_short_silence_causes_no_failover(ages: dict[str, float]) -> None:
    assert consider_failover(STEADY, a_view(STEADY, ages=ages)) is None


def test_a_leader_that_was_paused_does_not_trust_silence() -> None:
    assert consider_failover(STEADY, a_view(STEADY, ages={"db1": 60.0}, listening=1.9)) is None


LOST = a_channel(receiver="CONNECTING", receiver_error_code=2003, heard_seconds=1.3)  # lost its source a second ago


def after_hanging_up(channel: Channel, *, away: float | None = 0.4, told: float = 0.1, **view: Any) -> ClusterView:
    """db1's controller closed its connections `away` seconds ago.

    Both replicas have reported `channel` since."""
    replicas = [a_report(m, state=STEADY, seen=a_replica(channel=channel)) for m in ("db2", "db3")]
    hung_up = {"db1": away} if away is not None else {}
    return a_view(STEADY, reports=replicas, ages={"db1": 0.6, "db2": told, "db3": told}, hung_up=hung_up, **view)


def test_a_host_that_closed_its_connections_is_lost_before_the_silence_deadline() -> None:
    command = consider_failover(STEADY, after_hanging_up(LOST))
    assert isinstance(command, c.BeginFailover)
    assert command.cause is c.Cause.HOST_SILENT


@pytest.mark.parametrize(
    "view",
    [
        after_hanging_up(LOST, away=None),
        after_hanging_up(LOST, away=0.2),
        after_hanging_up(LOST, told=0.5),
        after_hanging_up(LOST, listening=1.9),
    ],
    ids=[
        "it is connected, or this side closed the connection",
        "it may reconnect at once",
        "the replicas reported before it closed",
        "the leader itself was paused",
    ],
)
def test_a_host_that_may_still_run_gets_the_full_silence_deadline(view: ClusterView) -> None:
    assert consider_failover(STEADY, view) is None


@pytest.mark.parametrize(
    "changes",
    [
        {"receiver": ReceiverState.ON, "receiver_error_code": 0},
        {"receiver": ReceiverState.OFF},
        {"source_host": "db9"},
        {"receiver_error_code": 0},
        {"receiver_error_code": 3118},
        {"heard_seconds": 60.0},
        {"heard_seconds": None},
    ],
    ids=[
        "it receives",
        "its receiver is off",
        "it points elsewhere",
        "it has only started to connect",
        "mysqld refuses it",
        "it lost mysqld much earlier",
        "it never heard from mysqld",
    ],
)
def test_a_restarting_controller_is_no_lost_host(changes: dict[str, Any]) -> None:
    """No replica lost its mysqld when the controller closed its connections."""
    assert consider_failover(STEADY, after_hanging_up(msgspec.structs.replace(LOST, **changes))) is None


FULL = a_channel(receiver="CONNECTING", receiver_error_code=1040)


def without_a_connection(
    *members: str, state: ClusterState = STEADY, seconds: float = LONG, listening: float = LONG
) -> ClusterView:
    """A view in which db1 has no connection left for these replicas."""
    reports = [a_report(m, state=state, seen=a_replica(channel=FULL)) for m in members]
    view = a_view(state, reports=reports, receiving_ages=dict.fromkeys(members, seconds), listening=listening)
    shut_out = {m: msgspec.structs.replace(view.members[m], shut_out_seconds=min(seconds, listening)) for m in members}
    return msgspec.structs.replace(view, members=view.members | shut_out)


def test_a_primary_without_a_connection_for_its_replicas_is_failed_over() -> None:
    """Waiting commits keep their connections, so this would never end by itself."""
    command = consider_failover(STEADY, without_a_connection("db2", "db3"))
    assert isinstance(command, c.BeginFailover)
    assert "1040" in command.why


@pytest.mark.parametrize(
    ("state", "view"),
    [
        (STEADY, without_a_connection("db3")),
        (STEADY, without_a_connection("db2", "db3", seconds=1.0)),
        (STEADY, without_a_connection("db2", "db3", listening=1.0)),
        (NO_ACKS, without_a_connection("db2", "db3", state=NO_ACKS)),
    ],
    ids=["another replica acknowledges", "it may end soon", "the leader has just started", "commits do not wait"],
)
def test_a_full_primary_that_acknowledges_is_not_failed_over(state: ClusterState, view: ClusterView) -> None:
    assert consider_failover(state, view) is None


@pytest.mark.parametrize("off", [{"paused": PAUSE}, {"settings": AVAILABLE_BY_HAND}])
def test_without_a_failover_a_full_primary_goes_on_without_its_replicas(off: dict[str, Any]) -> None:
    """Each commit that no longer waits gives its connection back."""
    state = a_state(data=2, **({"settings": AVAILABLE} | off))
    assert isinstance(decide(state, without_a_connection("db2", state=state)).command, c.Lockout)
    strict = a_state(data=2, paused=PAUSE)
    assert reasons(consider_failover(strict, without_a_connection("db2", state=strict))) == [Reason.PAUSED]


DEAF = a_channel(heard_seconds=0.9)


def fell_silent(
    state: ClusterState = STEADY,
    *,
    age: float = 1.0,
    unanswered: float = 0.0,
    db2: Channel = DEAF,
    db3: Channel = DEAF,
    since: float = 3600.0,
    **view: Any,
) -> ClusterView:
    """db1's controller has said nothing for `age` seconds, or its mysqld has not answered it for `unanswered`."""
    primary = msgspec.structs.replace(a_report("db1", state=state), unanswered_seconds=unanswered)
    replicas = [a_report(m, state=state, seen=a_replica(channel=c)) for m, c in (("db2", db2), ("db3", db3))]
    ages = {"db1": age} | view.pop("ages", {})
    return msgspec.structs.replace(
        a_view(state, reports=[primary, *replicas], ages=ages, **view), failover_seconds=since
    )


@pytest.mark.parametrize(
    ("view", "cause"),
    [
        (fell_silent(), c.Cause.HOST_SILENT),
        (fell_silent(db2=LOST), c.Cause.HOST_SILENT),
        (fell_silent(age=0.1, unanswered=0.75), c.Cause.MYSQLD_UNRESPONSIVE),
    ],
    ids=["its host", "its host, and a replica cannot connect again", "its mysqld"],
)
def test_what_falls_silent_at_both_ends_is_lost_after_an_election_timeout(view: ClusterView, cause: c.Cause) -> None:
    command = consider_failover(STEADY, view)
    assert isinstance(command, c.BeginFailover)
    assert command.cause is cause


@pytest.mark.parametrize(
    ("state", "view"),
    [
        (STEADY, fell_silent(age=0.9)),
        (STEADY, fell_silent(age=0.1, unanswered=0.7)),
        (STEADY, fell_silent(db3=a_channel(heard_seconds=0.1))),
        (STEADY, fell_silent(age=0.1, unanswered=0.9, db3=a_channel(heard_seconds=0.1))),
        (STEADY, fell_silent(db3=a_channel(heard_seconds=None))),
        (STEADY, fell_silent(db3=a_channel(heard_seconds=60.0))),
        (STEADY, fell_silent(db3=a_channel(receiver="CONNECTING", heard_seconds=0.9))),
        (STEADY, fell_silent(ages={"db3": 1.0})),
        (STEADY, fell_silent(listening=0.9)),
        (AGAIN, fell_silent(AGAIN, since=59.0)),
        (NO_ACKS, fell_silent()),
    ],
    ids=[
        "the controller is late",
        "mysqld is slow",
        "a replica hears its mysqld",
        "mysqld is slow, and a replica hears it",
        "a replica never heard it",
        "a replica lost it much earlier",
        "a replica is about to connect",
        "a replica is silent, too",
        "the leader itself was paused",
        "it has happened a short time ago",
        "a failover could lose writes",
    ],
)
def test_a_short_silence_that_may_be_harmless_causes_no_failover(state: ClusterState, view: ClusterView) -> None:
    assert consider_failover(state, view) is None


def test_a_short_election_timeout_also_shortens_the_wait_for_a_frozen_mysqld() -> None:
    """But a busy mysqld gets at least a quarter of a second, and a second failover waits for the cooldown."""

    def decision(unanswered: float, since: float = 3600.0, cause: c.Cause = c.Cause.HOST_SILENT) -> object:
        state = a_state(settings=some_settings(election_timeout=0.2), failover_cause=cause.value)
        return consider_failover(state, fell_silent(state, age=0.05, unanswered=unanswered, since=since))

    assert isinstance(decision(0.25), c.BeginFailover)
    assert decision(0.24) is None
    assert decision(0.25, since=59.0) is None
    assert decision(0.25, since=59.0, cause=c.Cause.MYSQLD_UNRESPONSIVE) is None
    assert isinstance(decision(0.25, since=59.0, cause=c.Cause.MYSQLD_DEAD), c.BeginFailover)


# --- choosing ---------------------------------------------------------------------------------------


def test_the_most_advanced_is_promoted() -> None:
    promote = choose(FAILOVER, fenced(FAILOVER, db2="A:1-99", db3="A:1-100"))
    assert isinstance(promote, c.Promote)
    assert (promote.target, promote.target_gtids) == ("db3", gtids("A:1-100"))
    assert (promote.sync_set, promote.locked) == (("db2", "db3"), ("db1",))
    assert (promote.proof, promote.reporters) == (c.Proof.REPLICAS_FENCED, ("db2", "db3"))


def test_received_transactions_count() -> None:
    reports = [
        a_report("db2", state=FAILOVER, seen=a_replica(executed="A:1-60", received="A:1-100"), fenced=True),
        a_report("db3", state=FAILOVER, seen=a_replica(executed="A:1-99"), fenced=True),
    ]
    promote = choose(FAILOVER, a_view(FAILOVER, reports=reports, missing=["db1"]))
    assert isinstance(promote, c.Promote)
    assert promote.target == "db2"


@pytest.mark.parametrize(
    ("priorities", "target", "expected"),
    [((0, 0, 0), "", "db2"), ((0, 0, 5), "", "db3"), ((0, 9, 0), "db3", "db3")],
    ids=["name", "priority", "a person's wish"],
)
def test_ties_are_decided_by_target_and_priority(priorities: tuple[int, ...], target: str, expected: str) -> None:
    members = [a_member(f"db{i + 1}", priority=p) for i, p in enumerate(priorities)]
    state = a_change(Phase.FAILOVER, members=members, target=target)
    promote = choose(state, fenced(state, db2="A:1-100", db3="A:1-100"))
    assert isinstance(promote, c.Promote)
    assert promote.target == expected


def test_a_requested_target_without_all_transactions_is_not_promoted() -> None:
    state = a_change(Phase.FAILOVER, target="db3")
    promote = choose(state, fenced(state, db2="A:1-100", db3="A:1-99"))
    assert isinstance(promote, c.Promote)
    assert promote.target == "db2"


@pytest.mark.parametrize(("target", "waited", "waits"), [("db3", 0.1, True), ("db3", 1.1, False), ("db2", 0.1, False)])
def test_a_requested_target_gets_a_moment_to_report(target: str, waited: float, waits: bool) -> None:
    """Otherwise a second failover could choose the same slow member again, only because it reports first."""
    state = a_change(Phase.FAILOVER, sync_set=("db2", "db3"), previous_primary="db2", target=target)
    reports = [a_report("db2", state=state, fenced=True), a_report("db3", state=state)]
    view = msgspec.structs.replace(a_view(state, reports=reports, missing=["db1"]), version_seconds=waited)
    assert isinstance(choose(state, view), c.Promote) != waits


def test_what_only_the_previous_primary_has_was_never_acknowledged() -> None:
    promote = choose(FAILOVER, fenced(FAILOVER, db1="A:1-105", db2="A:1-100", db3="A:1-100"))
    assert isinstance(promote, c.Promote)
    assert (promote.target, promote.locked) == ("db2", ("db1",))


def test_a_fenced_previous_primary_is_enough_proof() -> None:
    promote = choose(FAILOVER, fenced(FAILOVER, db1="A:1-105", db2="A:1-100"))
    assert isinstance(promote, c.Promote)
    assert (promote.target, promote.proof) == ("db1", c.Proof.PRIMARY_FENCED)
    assert promote.sync_set == ("db1", "db2")


def test_the_previous_primary_is_promoted_when_the_replicas_are_below_the_required_gtids() -> None:
    state = a_change(Phase.FAILOVER, required_gtids=gtids("A:1-100"), sync_set=("db1", "db2"))
    promote = choose(state, fenced(state, db1="A:1-105", db2="A:1-99"))
    assert isinstance(promote, c.Promote)
    assert (promote.target, promote.proof) == ("db1", c.Proof.PRIMARY_FENCED)


def test_a_member_with_errant_transactions_leaves_the_sync_set() -> None:
    reports = [
        a_report("db2", state=FAILOVER, seen=a_replica(executed="A:1-100,B:1"), errant="B:1", fenced=True),
        a_report("db3", state=FAILOVER, seen=a_replica(executed="A:1-100"), fenced=True),
    ]
    promote = choose(FAILOVER, a_view(FAILOVER, reports=reports, missing=["db1"]))
    assert isinstance(promote, c.Promote)
    assert (promote.target, promote.sync_set, promote.locked) == ("db3", ("db3",), ("db1", "db2"))


def test_a_fence_report_of_another_epoch_does_not_count() -> None:
    stale = [a_report(m, state=FAILOVER, fenced_epoch=1) for m in ("db2", "db3")]
    assert Reason.TOO_FEW_FENCED in reasons(choose(FAILOVER, a_view(FAILOVER, reports=stale)))


def test_an_old_report_of_this_epoch_counts_but_its_member_must_answer_to_be_promoted() -> None:
    view = fenced(FAILOVER, db2="A:1-99", db3="A:1-100")
    aged = msgspec.structs.replace(view.members["db2"], age=60.0)
    promote = choose(FAILOVER, msgspec.structs.replace(view, members=view.members | {"db2": aged}))
    assert isinstance(promote, c.Promote)
    assert promote.target == "db3"
    aged = msgspec.structs.replace(view.members["db3"], age=60.0)
    refused = choose(FAILOVER, msgspec.structs.replace(view, members=view.members | {"db3": aged}))
    assert reasons(refused) == [Reason.MISSING_TRANSACTIONS, Reason.NOT_REPORTING]


@pytest.mark.parametrize("data", [2, 3, 4, 5, 7])
def test_the_fence_quorum_is_the_size_of_s_minus_k(data: int) -> None:
    state = a_change(Phase.FAILOVER, data=data)
    needed = data - data // 2
    replicas = [f"db{i}" for i in range(2, data + 1)]
    enough = fenced(state, **dict.fromkeys(replicas[:needed], "A:1-100"))
    too_few = fenced(state, **dict.fromkeys(replicas[: needed - 1], "A:1-100"))
    assert isinstance(choose(state, enough), c.Promote)
    assert Reason.TOO_FEW_FENCED in reasons(choose(state, too_few))


def test_without_acknowledgements_the_lease_must_expire_first() -> None:
    view = fenced(ASYNC, db2="A:1-100", db3="A:1-99")
    promote = choose(ASYNC, view)
    assert isinstance(promote, c.Promote)
    assert (promote.target, promote.proof) == ("db2", c.Proof.ASYNC_MAJORITY)
    early = msgspec.structs.replace(view, version_seconds=11.2)
    assert not lease_is_over(ASYNC, early)
    assert reasons(choose(ASYNC, early)) == [Reason.LEASE_NOT_EXPIRED]


def test_with_two_data_hosts_the_only_replica_is_enough() -> None:
    """Two data hosts and a witness, without acknowledgements: the other host takes over."""
    members = [a_member("db1"), a_member("db2"), a_member("w1", role=MemberRole.WITNESS)]
    state = a_state(members=members, required_acks=0, settings=some_settings(durability="async"))
    began = consider_failover(state, down(state))
    assert isinstance(began, c.BeginFailover)
    failover = applied(state, began)
    promote = choose(failover, fenced(failover, db2="A:1-99"))
    assert isinstance(promote, c.Promote)
    assert applied(failover, promote).primary == "db2"


def test_a_dead_mysqld_has_no_lease() -> None:
    reports = [a_report(m, state=ASYNC, fenced=True) for m in ("db2", "db3")]
    reports.append(a_report("db1", state=ASYNC, mysql=MySQLState.DOWN))
    assert isinstance(choose(ASYNC, a_view(ASYNC, reports=reports, version_seconds=0.0)), c.Promote)


# --- waiting, and choosing again ----------------------------------------------------------------------


@pytest.mark.parametrize(
    ("state", "view"),
    [
        (STEADY, silent_but_heard(age=3, heard=2.5)),
        (STEADY, silent_but_heard(age=30)),
        (AGAIN, silent_but_heard(AGAIN, age=30, since=61)),
        (AGAIN, silent_but_heard(AGAIN, age=3, heard=2.5, since=1)),
        (AGAIN, silent_but_heard(AGAIN, age=0.1, since=1, mysql=MySQLState.DOWN)),
        (AGAIN, silent_but_heard(AGAIN, age=0.1, since=1, mysql=MySQLState.UNRESPONSIVE)),
    ],
    ids=[
        "nobody hears it",
        "its lease has expired",
        "the cooldown has passed",
        "no replica hears it, during the cooldown",
        "it is dead, during the cooldown",
        "another cause, during the cooldown",
    ],
)
def test_a_failover_starts_at_once_without_a_reason_to_wait(state: ClusterState, view: ClusterView) -> None:
    assert isinstance(consider_failover(state, view), c.BeginFailover)


def behind(*members: str, lag: float | None = 60.0, error: int = 0, seconds: float = 0.1) -> ClusterView:
    """db1's mysqld died `seconds` ago, and these replicas have not applied all that they received."""
    channel = a_channel(receiver="CONNECTING", apply_lag_seconds=lag, applier_error_code=error)
    seen = a_replica(executed="A:1-90", received="A:1-100", channel=channel)
    reports = [a_report("db1", state=STEADY, mysql=MySQLState.DOWN)]
    reports += [a_report(m, state=STEADY, seen=seen) for m in members]
    return a_view(STEADY, reports=reports, receiving_ages=dict.fromkeys(("db2", "db3"), seconds))


@pytest.mark.parametrize("view", [behind("db2", "db3"), behind("db2", "db3", lag=None, error=1205)])
def test_a_dead_mysqld_may_restart_if_every_replica_has_much_to_apply(view: ClusterView) -> None:
    assert reasons(consider_failover(STEADY, view)) == [Reason.LAGGING]


@pytest.mark.parametrize(
    "view",
    [behind("db2"), behind("db2", "db3", lag=10.0), behind("db2", "db3", lag=None), behind("db2", "db3", seconds=30.0)],
    ids=["another replica has applied all", "it is soon done", "it has just started", "mysqld does not come back"],
)
def test_a_dead_mysqld_is_otherwise_replaced_at_once(view: ClusterView) -> None:
    assert isinstance(consider_failover(STEADY, view), c.BeginFailover)


def test_a_dead_mysqld_is_not_replaced_if_no_replica_could_ever_accept_writes() -> None:
    """Somebody inserted a row with sql_log_bin = 0, and an application changed it: every replica stops.

    A new primary would wait for its applier forever, and the old one would return in vain."""
    stuck = behind("db2", "db3", lag=None, error=1032, seconds=30.0)
    assert reasons(consider_failover(STEADY, stuck)) == [Reason.APPLIER_STOPPED]
    assert isinstance(consider_failover(STEADY, behind("db2", lag=None, error=1032, seconds=30.0)), c.BeginFailover)


@pytest.mark.parametrize(
    ("others", "target"),
    [({"db3": "A:1-100"}, ""), ({"db3": "A:1-100", "db1": "A:1-101"}, "db1"), ({"db3": "A:1-101"}, "db3")],
    ids=["nobody else has everything", "the previous primary is back", "another replica has everything"],
)
def test_a_replica_that_can_apply_nothing_more_is_not_promoted(others: dict[str, str], target: str) -> None:
    stopped = a_channel(receiver="OFF", applier_running=False, applier_error_code=1032)

    def reported(channel: Channel) -> ClusterView:
        data = {m: a_replica(executed=executed) for m, executed in others.items()}
        data["db2"] = a_replica(executed="A:1-50", received="A:1-101", channel=channel)
        reports = [a_report(m, state=FAILOVER, seen=seen, fenced=True) for m, seen in data.items()]
        return a_view(FAILOVER, reports=reports, missing={"db1"} - set(others))

    found = choose(FAILOVER, reported(stopped))
    if target:
        assert isinstance(found, c.Promote)
        assert found.target == target
    else:
        assert Reason.APPLIER_STOPPED in reasons(found)
        advice = decide(FAILOVER, reported(stopped)).refusals
        assert not any("force-members" in refusal.text + refusal.hint for refusal in advice), (
            "it needs to skip an error"
        )
    skips = choose(FAILOVER, reported(msgspec.structs.replace(stopped, applier_running=True, applier_error_code=0)))
    assert isinstance(skips, c.Promote), "somebody let it skip the error"
    assert skips.target == "db2"


@pytest.mark.parametrize("heard", [{"db1": 30.0}, {}], ids=["the leader was paused", "the leader has just started"])
def test_a_leader_counts_only_silence_during_its_own_listening_time(heard: dict[str, float]) -> None:
    """The leader waits one lease time from when it started to listen.

    This applies if replicas still hear the primary."""
    view = silent_but_heard(age=heard.get("db1", 0.0))
    members = {m: seen for m, seen in view.members.items() if m != "db1" or heard}
    early = msgspec.structs.replace(view, members=members, listening_seconds=4.9)
    assert reasons(consider_failover(STEADY, early)) == [Reason.STILL_HEARD]
    late = msgspec.structs.replace(early, listening_seconds=5.0)
    assert isinstance(consider_failover(STEADY, late), c.BeginFailover)


APPLYING = a_state(
    phase=Phase.PROMOTING,
    epoch=2,
    primary="db2",
    sync_set=("db2", "db3"),
    locked=("db1",),
    required_gtids=gtids("A:1-100"),
)


def promoting(
    *, left: str = "A:1-90", db3: str = "A:1-100", seconds: float = 6.0, listening: float = 60.0
) -> ClusterView:
    target = a_replica(executed=left, received="A:1-100", channel=a_channel(receiver="OFF"))
    reports = [
        a_report("db2", state=APPLYING, seen=target, mysql=MySQLState.JOINING),
        a_report("db3", state=APPLYING, seen=a_replica(executed=db3), mysql=MySQLState.JOINING),
    ]
    return a_view(APPLYING, reports=reports, version_seconds=seconds, listening=listening)


def test_a_replica_that_has_applied_everything_replaces_a_slow_target() -> None:
    command = decide(APPLYING, promoting()).command
    assert isinstance(command, c.BeginFailover)
    assert (command.cause, command.target) == (c.Cause.PROMOTION_STUCK, "db3")
    failover = applied(APPLYING, command)
    reports = [a_report(m, state=failover, fenced=True) for m in ("db2", "db3")]
    chosen = decide(failover, a_view(failover, reports=reports, missing=["db1"])).command
    assert isinstance(chosen, c.Promote)
    assert chosen.target == "db3"


@pytest.mark.parametrize(
    "view",
    [promoting(seconds=1.0), promoting(listening=1.0), promoting(left="A:1-100"), promoting(db3="A:1-99")],
    ids=[
        "too early",
        "the leader was paused meanwhile",
        "it has applied everything",
        "no other has applied everything",
    ],
)
def test_a_promotion_target_gets_time_to_apply(view: ClusterView) -> None:
    command = decide(APPLYING, view).command
    assert not isinstance(command, c.BeginFailover)


@pytest.mark.parametrize(("heard_seconds", "begins"), [(1.0, False), (6.0, True)])
def test_controllers_that_return_one_by_one_wait_for_the_primarys(heard_seconds: float, begins: bool) -> None:
    """The leader has run alone for long. Only now could it fail over."""
    state = a_state()
    hears = a_replica(channel=a_channel(heard_seconds=0.05))
    view = a_view(state, reports=[a_report(m, state=state, seen=hears) for m in ("db2", "db3")], missing=["db1"])
    members = view.members | {"db3": msgspec.structs.replace(view.members["db3"], heard_seconds=heard_seconds)}
    decided = consider_failover(state, msgspec.structs.replace(view, members=members))
    assert isinstance(decided, c.BeginFailover) is begins, decided
