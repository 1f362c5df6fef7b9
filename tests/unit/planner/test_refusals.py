"""Every reason for a refusal can occur."""

from __future__ import annotations

from collections.abc import Callable

import msgspec
import pytest

from raftctl.cluster.comparisons import Drift
from raftctl.cluster.state import ClusterState, Pause, Phase
from raftctl.planner.refusal import Reason
from raftctl.planner.semi_sync.failover import choose, consider_failover
from raftctl.planner.semi_sync.leader import decide
from raftctl.planner.semi_sync.switchover import request_failover
from raftctl.planner.settings.timers import refuse_change
from raftctl.reports.differences import Differs
from raftctl.reports.facts import MySQLFacts, MySQLState
from tests.support.builders.leader_views import (
    ADMITTED,
    AGAIN,
    ASYNC,
    FAILOVER,
    HEALTHY,
    LOCKED,
    STEADY,
    SWITCHOVER,
    WITNESSED,
    ask,
    ask_of,
    down,
    fenced,
    quiet,
    reasons,
    silent_but_heard,
)
from tests.support.builders.planner_builders import (
    a_change,
    a_channel,
    a_replica,
    a_report,
    a_state,
    a_view,
    gtids,
)
from tests.support.builders.settings import some_settings
from tests.support.builders.stand_ins import a_recovery, a_witness_report
from tests.unit.planner.test_damage_decisions import damaged
from tests.unit.planner.test_membership_decisions import REFUSALS as MEMBERSHIP_REFUSALS

ALONE = a_state(required_acks=0, settings=some_settings(durability_policy="available"))

DIFFERING = msgspec.structs.replace(
    a_report("db2", state=STEADY), differs=Differs("shop.orders", frozenset({Drift.OUTVOTED}), True)
)
REFUSALS: dict[str, tuple[Reason, Callable[[], object]]] = {
    "absurd timers": (
        Reason.INVALID_SETTINGS,
        lambda: refuse_change(STEADY, some_settings(election_timeout=3600.0)),
    ),
    "no cluster": (Reason.NOT_INITIALIZED, lambda: ask(state=ClusterState())),
    "a change is under way": (Reason.CHANGE_UNDER_WAY, lambda: ask(state=FAILOVER)),
    "a failover in a switchover": (
        Reason.CHANGE_UNDER_WAY,
        lambda: request_failover(SWITCHOVER, a_view(SWITCHOVER), by="ann"),
    ),
    "stranger": (Reason.UNKNOWN_MEMBER, lambda: ask(target="db9")),
    "witness": (Reason.NOT_A_DATA_MEMBER, lambda: ask(state=WITNESSED, view=a_view(WITNESSED), target="w1")),
    "primary": (Reason.ALREADY_PRIMARY, lambda: ask(target="db1")),
    "outsider": (Reason.NOT_IN_SYNC_SET, lambda: ask(state=ADMITTED, view=a_view(ADMITTED), target="db3")),
    "failover to an outsider": (
        Reason.NOT_IN_SYNC_SET,
        lambda: request_failover(ADMITTED, down(ADMITTED), target="db3", by="ann"),
    ),
    "locked": (Reason.LOCKED_OUT, lambda: ask(state=LOCKED, view=a_view(LOCKED), target="db3")),
    "silent target": (Reason.NOT_REPORTING, lambda: ask(view=a_view(STEADY, missing=["db2"]))),
    "dead target": (Reason.MYSQLD_DOWN, lambda: ask(view=down(STEADY, "db2"))),
    "target without a source": (Reason.NOT_REPLICATING, lambda: ask_of("db2", seen=a_replica(channel=None))),
    "target with a stopped applier": (
        Reason.APPLIER_STOPPED,
        lambda: ask_of("db2", seen=a_replica(channel=a_channel(applier_running=False))),
    ),
    "target behind": (
        Reason.LAGGING,
        lambda: ask_of("db2", seen=a_replica(channel=a_channel(apply_lag_seconds=30.0))),
    ),
    "errant target": (Reason.ERRANT_TRANSACTIONS, lambda: ask_of("db2", errant="B:1")),
    "damaged target": (
        Reason.DAMAGED_DATA,
        lambda: ask(view=a_view(STEADY, reports=[damaged("db2", state=STEADY)])),
    ),
    "target with other rows": (Reason.DATA_DIFFERS, lambda: ask(view=a_view(STEADY, reports=[DIFFERING]))),
    "lost primary": (Reason.PRIMARY_UNHEALTHY, lambda: ask(view=down(STEADY))),
    "healthy primary": (Reason.PRIMARY_HEALTHY, lambda: request_failover(STEADY, HEALTHY, by="ann")),
    "alone": (
        Reason.NO_TARGET,
        lambda: ask(state=a_state(data=1), view=a_view(a_state(data=1)), target=""),
    ),
    "paused": (
        Reason.PAUSED,
        lambda: consider_failover(a_state(paused=Pause("upgrade", "ann", 0)), down(STEADY)),
    ),
    "not automatic": (
        Reason.AUTOMATIC_OFF,
        lambda: consider_failover(a_state(settings=some_settings(failover_automatic=False)), down(STEADY)),
    ),
    "two of three lost": (
        Reason.TOO_FEW_REPLICAS,
        lambda: consider_failover(STEADY, a_view(STEADY, missing=["db1", "db2"])),
    ),
    "no reachable replica has the required GTIDs": (
        Reason.LACKS_REQUIRED,
        lambda: consider_failover(a_state(required_gtids=gtids("A:1-101")), down(STEADY)),
    ),
    "only the primary has everything": (
        Reason.PRIMARY_ALONE,
        lambda: consider_failover(ALONE, down(ALONE)),
    ),
    "replicas still hear the primary": (Reason.STILL_HEARD, lambda: consider_failover(STEADY, silent_but_heard(age=3))),
    "the same cause again": (
        Reason.COOLDOWN,
        lambda: consider_failover(AGAIN, silent_but_heard(AGAIN, age=30, since=40)),
    ),
    "too few are fenced": (Reason.TOO_FEW_FENCED, lambda: choose(FAILOVER, fenced(FAILOVER, db2="A:1-100"))),
    "one is not fenced yet": (Reason.NOT_FENCED, lambda: choose(FAILOVER, a_view(FAILOVER))),
    "the primary still writes": (
        Reason.NOT_FENCED,
        lambda: list(decide(SWITCHOVER, a_view(SWITCHOVER, version_seconds=1.0)).refusals),
    ),
    "the target still receives": (
        Reason.MISSING_TRANSACTIONS,
        lambda: list(decide(SWITCHOVER, quiet(SWITCHOVER, target="A:1-99")).refusals),
    ),
    "two replicas have what the other lacks": (
        Reason.MISSING_TRANSACTIONS,
        lambda: choose(FAILOVER, fenced(FAILOVER, db2="A:1-99,B:1", db3="A:1-100")),
    ),
    "a fenced reporter with errant transactions": (
        Reason.ERRANT_TRANSACTIONS,
        lambda: choose(
            FAILOVER,
            a_view(FAILOVER, reports=[a_report(m, state=FAILOVER, errant="B:1", fenced=True) for m in ("db2", "db3")]),
        ),
    ),
    "fenced below the required GTIDs": (
        Reason.LACKS_REQUIRED,
        lambda: choose(
            a_change(Phase.FAILOVER, required_gtids=gtids("A:1-101")), fenced(FAILOVER, db2="A:1-100", db3="A:1-100")
        ),
    ),
    "a member has yet to get the witness's log": (
        Reason.FETCHING_LOG,
        lambda: choose(a_recovery(), a_view(a_recovery(), reports=[a_witness_report(a_recovery())], missing=["db1"])),
    ),
    "the lease has not expired": (
        Reason.LEASE_NOT_EXPIRED,
        lambda: choose(ASYNC, msgspec.structs.replace(fenced(ASYNC, db2="A:1", db3="A:1"), version_seconds=1.0)),
    ),
}


@pytest.mark.parametrize(("reason", "result"), REFUSALS.values(), ids=REFUSALS)
def test_refusal(reason: Reason, result: Callable[[], object]) -> None:
    assert reason in reasons(result())


def test_every_reason_is_tested() -> None:
    tested = {reason for reason, _ in (*REFUSALS.values(), *MEMBERSHIP_REFUSALS.values())}
    # raised by Raft, by the leader that a member asks, and by the engine `group`
    others = {Reason.RAFT_REFUSED, Reason.NOT_PRIMARY, Reason.NOT_SUPPORTED}
    others.add(Reason.FLAPPING)  # raised by the leader's loop: test_leader_rounds.py
    others |= {Reason.WOULD_LOSE_WRITES, Reason.PATH_FAILS}  # test_four_rules.py
    others |= {Reason.CANNOT_CLONE, Reason.RESTARTING}  # test_no_harm.py
    others.add(Reason.ANOTHER_ABSENCE)  # test_absences.py
    others.add(Reason.NEEDS_UPGRADE)  # ../test_versions.py
    others.add(Reason.DRAINED)  # test_drain.py
    others |= {Reason.NEWER_MYSQL, Reason.LAST_OLD_MEMBER}  # test_mixed_versions.py
    others.add(Reason.HOOK_REFUSED)  # test_switchover_hook.py
    assert tested == set(Reason) - others


@pytest.mark.parametrize(
    ("mysql", "words"),
    [
        (MySQLFacts(MySQLState.DOWN), "is down"),
        (MySQLFacts(MySQLState.UNRESPONSIVE), "does not answer"),
        (MySQLFacts(MySQLState.REPLICA, disk_waits_seconds=9.0), "has completed no write"),
        (MySQLFacts(MySQLState.REPLICA, disk_waits_seconds=9.0, disk_full="/data"), "has been full"),
    ],
)
def test_a_refusal_says_what_is_wrong_with_mysqld(mysql: MySQLFacts, words: str) -> None:
    report = msgspec.structs.replace(a_report("db2", state=STEADY), mysql=mysql)
    assert words in str(ask(view=a_view(STEADY, reports=[report])))
