"""A controller that is stopped for good hands the primary over. Other stops leave the primary where it is."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator, Sequence
from functools import partial

import pytest

from raftctl.bootstrap.set_up import stop_units
from raftctl.client.api import CallError
from raftctl.client.dial import api_of
from raftctl.cluster.events import Event
from raftctl.cluster.state import Phase
from raftctl.hosts.services import Unit
from raftctl.mysql.connection.client import connect
from raftctl.planner.semi_sync.sync_set import GRACE_SECONDS
from raftctl.planner.view import ANNOUNCED_SECONDS
from raftctl.sandbox.cluster import Target
from raftctl.sandbox.distribution import MySQLDistribution
from raftctl.status.model import IssueCode
from tests.support.stage import CALM, Stage, start_stage
from tests.support.waiting import at_once, wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns]

LEASE_SECONDS = 12.0  # with calm timeouts


def passing_the_check(stage: Stage) -> list[str]:
    """Return the members to which a load balancer sends writes."""
    api, found = api_of(stage.cluster.inventory), []
    for name, member in stage.cluster.inventory.members().items():
        with contextlib.suppress(CallError):
            found += [name] if api.call(member, "GET", "/primary", timeout=10.0).status == 200 else []
    return found


def stop_controllers(stage: Stage, names: Sequence[str]) -> None:
    at_once(*(partial(stage.sandbox.stop, name, Target.CONTROLLER) for name in names))


def start_controllers(stage: Stage) -> None:
    for name in stage.sandbox.layout.names:
        stage.sandbox.start(name, Target.HOST)


@contextlib.contextmanager
def changing(stage: Stage, *expected: Event) -> Iterator[str]:
    """Yield the primary. Afterwards, exactly these changes of primary must have begun, and no write be lost."""
    primary, since = stage.healthy_primary(), stage.history()[-1].index
    with stage.writing() as writer:
        yield primary
        start_controllers(stage)
        stage.wait_healthy()
        assert writer.wait_for(20, 60), stage.story()
    kinds = [entry.kind for entry in stage.history() if entry.index > since]
    assert [kind for kind in kinds if kind in (Event.BEGIN_SWITCHOVER, Event.BEGIN_FAILOVER)] == list(expected)
    stage.verify(writer)


def test_a_stop_hands_the_primary_over(either: Stage) -> None:
    with changing(either, Event.BEGIN_SWITCHOVER) as old:
        either.sandbox.stop(old, Target.CONTROLLER)
        assert not either.takes_a_write(old), either.story()
        (new,) = wait_until(lambda: passing_the_check(either), what="a primary for load balancers")
        assert either.takes_a_write(new)


def test_a_restart_keeps_the_primary(either: Stage) -> None:
    with changing(either) as primary:
        either.sandbox.host(primary).services.restart(Unit.CONTROLLER, timeout=60.0)


def test_raftctls_own_stop_keeps_the_primary_and_leaves_no_mark(either: Stage) -> None:
    with changing(either, Event.BEGIN_SWITCHOVER) as primary:
        host = either.cluster.inventory.host(primary)
        stop_units(host)
        assert either.takes_a_write(primary), either.story()
        start_controllers(either)
        assert either.healthy_primary() == primary
        either.sandbox.stop(primary, Target.CONTROLLER)


def test_a_stop_in_a_pause_keeps_the_primary_and_status_names_the_cost(either: Stage) -> None:
    with changing(either) as primary:
        assert either.raftctl("pause").returncode == 0
        either.sandbox.stop(primary, Target.CONTROLLER)

        def is_named() -> bool:
            issues = either.printed_status()["issues"]
            return (IssueCode.PRIMARY_CHECK_FAILS, primary) in [(one["code"], one["member"]) for one in issues]

        wait_until(is_named, what="status names the load balancers", timeout=60)
        assert (passing_the_check(either), either.takes_a_write(primary)) == ([], True)
        start_controllers(either)
        wait_until(lambda: passing_the_check(either) == [primary], what="it passes the check again", timeout=60)
        assert either.raftctl("resume").returncode == 0


def test_a_stop_without_a_switchover_is_not_awaited_like_a_restart(either: Stage) -> None:
    old = either.healthy_primary()
    with either.writing() as writer:
        assert either.raftctl("pause").returncode == 0
        either.sandbox.stop(old, Target.CONTROLLER)
        either.wait(lambda now: now.quorum.ok and now.leader != old, "the others have a leader")
        assert either.raftctl("resume").returncode == 0
        wait_until(lambda: passing_the_check(either), what="another primary", timeout=0.75 * ANNOUNCED_SECONDS)
        start_controllers(either)
    either.verify(writer)


def test_writes_go_on_when_all_controllers_are_stopped_at_once(either: Stage) -> None:
    with changing(either) as primary:
        stop_controllers(either, either.sandbox.layout.names)
        assert either.takes_a_write(primary)


def test_controllers_that_are_stopped_during_the_handover_finish_it(either: Stage) -> None:
    """A slow drain keeps the switchover under way: a transaction on the primary is open."""
    with changing(either, Event.BEGIN_SWITCHOVER) as old:
        others = [name for name in either.sandbox.layout.names if name != old]
        epoch = either.status().epoch

        def stop_the_others() -> None:
            either.wait(lambda now: now.phase != Phase.STEADY or now.epoch != epoch, "the switchover begins")
            stop_controllers(either, others)

        assert either.takes_a_write(old)
        with connect(either.endpoint(old), timeout=30.0) as session:
            session.execute("BEGIN")
            session.execute(f"INSERT INTO `{either.database}`.stray VALUES (1)")
            at_once(lambda: either.sandbox.stop(old, Target.CONTROLLER), stop_the_others)
        (new,) = filter(either.takes_a_write, others)
        end = time.monotonic() + 1.25 * LEASE_SECONDS
        wait_until(lambda: either.takes_a_write(new) and time.monotonic() > end, what="writes go on", timeout=60)


def test_a_target_whose_controller_is_stopped_hands_the_primary_over_again(either: Stage) -> None:
    """An open transaction on the primary keeps the switchover under way."""
    with changing(either, Event.BEGIN_SWITCHOVER, Event.BEGIN_SWITCHOVER) as old:
        target, epoch = next(name for name in either.sandbox.layout.names if name != old), either.status().epoch

        def stop_the_target() -> None:
            either.wait(lambda now: now.phase != Phase.STEADY or now.epoch != epoch, "the switchover begins")
            either.sandbox.stop(target, Target.CONTROLLER)

        assert either.takes_a_write(old)
        with connect(either.endpoint(old), timeout=30.0) as session:
            session.execute("BEGIN")
            session.execute(f"INSERT INTO `{either.database}`.stray VALUES (2)")
            at_once(lambda: either.raftctl("switchover", "--to", target, "--yes"), stop_the_target)
        (new,) = wait_until(lambda: passing_the_check(either), what="a primary for load balancers")
        assert new != target


def test_writes_go_on_in_a_pair_whose_controllers_are_stopped_in_turn(distribution: MySQLDistribution) -> None:
    """The new primary's commits wait for the former primary. A witness would need the controllers (rule R14)."""
    with start_stage(nodes=2, witnesses=1, settings=CALM) as stage, changing(stage, Event.BEGIN_SWITCHOVER) as old:
        new = "db2" if old == "db1" else "db1"
        (witness,) = set(stage.sandbox.layout.names) - {old, new}

        def takes_writes_for(seconds: float) -> None:
            end = time.monotonic() + seconds
            while time.monotonic() < end:
                assert stage.takes_a_write(new), stage.story()

        stage.sandbox.stop(old, Target.CONTROLLER)
        takes_writes_for(2 * GRACE_SECONDS)
        assert set(stage.status().durability.sync_set) == {old, new}
        stage.sandbox.stop(new, Target.CONTROLLER)
        stage.sandbox.stop(witness, Target.CONTROLLER)
        takes_writes_for(1.5 * LEASE_SECONDS)
