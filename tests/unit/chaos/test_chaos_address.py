"""Each check of a run with a VIP finds what breaks it."""

from __future__ import annotations

import msgspec
import pytest

from raftctl.sandbox.cluster import Target
from tests.chaos.address import Spell, check_spell, misplaced, must_go_on
from tests.chaos.checker import PrimaryPeriod, check_primary_periods
from tests.chaos.journal import Operation, Outcome, Work
from tests.chaos.run import Plan
from tests.chaos.schedule import Fault, Kind, Whom

replace = msgspec.structs.replace

SPELL = Spell(primary="db1", since=10.0, until=24.0)
AT_VIP, DIRECT = "append-12-vip", "append-1"


def write(client: str, at: float) -> Operation:
    return Operation(client=client, work=Work.APPEND, member="db1", began=at - 0.01, ended=at, outcome=Outcome.OK)


def refused(client: str, at: float, member: str = "db1") -> Operation:
    return replace(write(client, at), member=member, outcome=Outcome.FAILED, error="read-only")


STEADY = [write(client, at) for client in (AT_VIP, DIRECT) for at in range(30)]


def test_exactly_the_primary_has_the_address_and_its_clients_get_on() -> None:
    assert not misplaced("db1", ["db1"], [])
    for holders in ([], ["db2"], ["db1", "db2"]):
        assert misplaced("db1", holders, [])
    assert misplaced(None, [], [])
    assert AT_VIP in misplaced("db1", ["db1"], [AT_VIP])


def test_two_hosts_that_acknowledge_at_the_address_are_found() -> None:
    periods = [PrimaryPeriod(1, "db1", 0.0), PrimaryPeriod(2, "db2", 5.0)]
    moved = [write(AT_VIP, 4), replace(write(AT_VIP, 6), member="db2")]
    assert check_primary_periods(moved, periods) == []
    assert len(check_primary_periods([*moved, write(AT_VIP, 7)], periods)) == 1


def test_refusals_of_replicas_lock_conflicts_and_errors_at_other_times_are_allowed() -> None:
    conflict = replace(refused(AT_VIP, 15), waited=True)
    assert check_spell(SPELL, [*STEADY, refused(DIRECT, 15, "db2"), conflict, refused(AT_VIP, 25)]) == []


@pytest.mark.parametrize("error", [refused(DIRECT, 15), refused(AT_VIP, 15), refused(AT_VIP, 15, "db2")])
def test_an_error_without_controllers_is_found(error: Operation) -> None:
    assert len(check_spell(SPELL, [*STEADY, error])) == 1


@pytest.mark.parametrize("client", [AT_VIP, DIRECT])
@pytest.mark.parametrize("stop", [range(14), range(14, 18), range(20, 30), range(30)], ids=str)
def test_a_stop_without_controllers_is_found_while_other_clients_go_on(client: str, stop: range) -> None:
    reads = [replace(write(client, at), work=Work.TOTAL) for at in stop]
    left = [op for op in STEADY if not (op.client == client and op.ended in stop)]
    assert len(check_spell(SPELL, left + reads)) == 1


@pytest.mark.parametrize(
    ("kind", "target", "victim", "cluster", "wanted"),
    [
        (Kind.KILL_ALL, Target.CONTROLLER, "db1", {}, True),
        (Kind.KILL_ALL, Target.CONTROLLER, "db1", {"data": 2}, True),
        (Kind.KILL, Target.CONTROLLER, "db2", {}, True),
        (Kind.KILL, Target.CONTROLLER, "db1", {}, False),
        (Kind.KILL_BOTH, Target.WATCHDOG, "db2", {}, False),
        (Kind.KILL_ALL, Target.CONTROLLER, "db1", {"acks": 0}, False),
        (Kind.KILL_ALL, Target.CONTROLLER, "db1", {"data": 2, "members": 5}, False),
    ],
)
def test_when_writes_must_go_on(kind: Kind, target: Target, victim: str, cluster: dict[str, int], wanted: bool) -> None:
    fault = Fault(kind, Whom.ANYBODY, target, 0.0, 0.0)
    assert must_go_on(fault, victim, primary="db1", **{"acks": 1, "data": 3, "members": 3} | cluster) is wanted


def test_the_command_that_repeats_a_run_has_the_vip() -> None:
    assert ["--vip" in Plan(seed=1, minutes=1, vip=vip).command for vip in (True, False)] == [True, False]
