"""Rules R2 and R13 under power cuts that lose all unsynced data, of mysqld and of the controller.

An applied transaction is in the replica's synced binary log. So the appliers are held before each cut: then the last
acknowledged writes are only in the relay logs."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterator, Sequence

import pytest

from raftctl.cluster.events import Event
from raftctl.mysql.connection.client import connect
from raftctl.mysql.replication.relay_log import UNSYNCED_EVENTS
from raftctl.sandbox.cluster import Target
from raftctl.sandbox.distribution import MySQLDistribution
from raftctl.sandbox.writer import Writer
from raftctl.status.model import ClusterStatus, IssueCode
from tests.support.faults.disk import can_be_had
from tests.support.faults.locks import appliers_held
from tests.support.faults.power import unavailable
from tests.support.faults.power_cuts import Loss, cut_power, power_on
from tests.support.faults.torn_relay_log import RelayLog, Tear
from tests.support.stage import CALM, Stage, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns]

NAMES = ("db1", "db2", "db3")
LAST_WRITES = 30
SECONDS = 90.0


@pytest.fixture(scope="module")
def stage(distribution: MySQLDistribution) -> Iterator[Stage]:
    if unavailable() or not can_be_had():
        pytest.skip(unavailable() or "no file system on a loop device can be mounted here")
    with start_stage(settings=CALM, disks=True) as made:
        yield made


def sync_relay_log(stage: Stage, member: str) -> int:
    with connect(stage.own_endpoint(member), connect_timeout=10.0, timeout=10.0) as conn:
        return conn.scalar("SELECT @@GLOBAL.sync_relay_log")


def acknowledging_from(stage: Stage, mode: str) -> tuple[str, list[str]]:
    """Change the mode if necessary. Returns the primary and the replicas of the healthy cluster."""
    primary = stage.healthy_primary()
    replicas = [name for name in NAMES if name != primary]
    stage.acknowledge_from(mode)
    if mode == "memory":  # `disk` must hold as soon as the command returns
        wait_until(lambda: all(sync_relay_log(stage, name) != 1 for name in replicas), what="no sync for each event")
    return primary, replicas


def unsynced_from_now(stage: Stage, replicas: Sequence[str]) -> dict[str, RelayLog]:
    """Mark the relay logs that mysqld does not sync after each event. The controllers must be frozen."""
    return {name: RelayLog(stage.data_directory(name)) for name in replicas if sync_relay_log(stage, name) != 1}


@contextlib.contextmanager
def last_writes_in_relay_logs(stage: Stage, writer: Writer, replicas: Sequence[str]) -> Iterator[dict[str, RelayLog]]:
    """Have writes acknowledged that these replicas do not apply, and that their controllers do not sync.

    Yields `unsynced_after` for `cut_power`."""
    with appliers_held(stage, *replicas):
        for name in replicas:
            stage.sandbox.freeze(name, Target.WATCHDOG)  # it would start a new controller after a few seconds
            stage.sandbox.freeze(name, Target.CONTROLLER)
        marks = unsynced_from_now(stage, replicas)
        assert writer.wait_for(LAST_WRITES, SECONDS)
        yield marks


def black_out(stage: Stage, writer: Writer, replicas: Sequence[str], *tears: Tear) -> list[Loss]:
    """Cut the power of all hosts, with one tear for each replica. Returns what the replicas have lost."""
    with last_writes_in_relay_logs(stage, writer, replicas) as marks:
        losses = cut_power(stage, NAMES, dict(zip(replicas, tears, strict=True)), marks)
    assert tuple(losses[name].tear for name in replicas) == tears
    return [losses[name] for name in replicas]


def have_forgotten(losses: Sequence[Loss]) -> bool:
    return all(loss.transactions for loss in losses) and max(losses).transactions >= LAST_WRITES // 2


def forgotten(status: ClusterStatus) -> list[str]:
    return [issue.text for issue in status.issues if issue.code == IssueCode.ACKNOWLEDGEMENTS_FORGOTTEN]


def wait_for_advice(stage: Stage, replicas: Sequence[str]) -> ClusterStatus:
    command = f"raftctl force-members {' '.join(replicas)}"
    return stage.wait(
        lambda s: forgotten(s) and any(command in issue.text for issue in s.issues), "status says how to go on", SECONDS
    )


def lost_on(stage: Stage, writer: Writer, member: str) -> int:
    tally = writer.tally(stage.endpoint(member))
    assert tally.twice == 0
    return tally.lost


@contextlib.contextmanager
def without_clone(stage: Stage, members: Sequence[str]) -> Iterator[None]:
    since = stage.history()[-1].index
    yield
    rebuilt = [e.member for e in stage.history() if e.index > since and e.kind == Event.REBUILD_STARTED]
    assert not set(rebuilt) & set(members), stage.story()


# --- memory ----------------------------------------------------------------------------------------------


def test_a_replica_recovers_from_a_torn_relay_log_and_counts_again(stage: Stage) -> None:
    primary, replicas = acknowledging_from(stage, "memory")
    with without_clone(stage, replicas), stage.writing() as writer:
        for tear, replica in zip((Tear.HOLE, Tear.LYING_DISK), replicas, strict=True):
            with last_writes_in_relay_logs(stage, writer, [replica]) as marks:
                loss = cut_power(stage, [replica], {replica: tear}, marks)[replica]
            assert (loss.tear, loss.transactions > 0) == (tear, True)
            power_on(stage, [replica])
            stage.wait_for_entries(Event.CAUGHT_UP, replica)
            stage.wait_healthy()
        stage.sandbox.kill(primary, Target.MYSQLD, restart=False)
        stage.wait_new_primary(primary)  # this needs the word of both replicas
        assert writer.wait_for(20, SECONDS), stage.story()
        stage.sandbox.start(primary, Target.MYSQLD)
    stage.verify(writer)


def test_after_a_blackout_the_cluster_starts_if_all_return(stage: Stage) -> None:
    _, replicas = acknowledging_from(stage, "memory")
    with without_clone(stage, NAMES):
        with stage.writing() as writer:
            assert have_forgotten(black_out(stage, writer, replicas, Tear.EMPTY_FILE, Tear.MISSING_FILE))
            power_on(stage, NAMES)
            assert writer.wait_for(20, SECONDS), stage.story()
        stage.verify(writer)


def test_after_a_blackout_the_replicas_wait_for_the_primary(stage: Stage) -> None:
    primary, replicas = acknowledging_from(stage, "memory")
    with without_clone(stage, NAMES):
        with stage.writing() as writer:
            assert have_forgotten(black_out(stage, writer, replicas, Tear.NONE, Tear.MID_EVENT))
            power_on(stage, replicas)
            wait_for_advice(stage, replicas)
            assert not any(map(stage.takes_a_write, replicas))
            assert all(lost_on(stage, writer, name) > 0 for name in replicas), "only the primary has these writes"
            power_on(stage, [primary])
            assert writer.wait_for(20, SECONDS), stage.story()
        stage.verify(writer)


def test_a_crash_of_mysqld_and_a_reboot_make_no_replica_forget(stage: Stage) -> None:
    """The primary is lost first, so neither can catch up, and the failover needs the word of both."""
    primary, (crashed, rebooted) = acknowledging_from(stage, "memory")
    with stage.writing() as writer:
        with appliers_held(stage, crashed, rebooted):
            assert writer.wait_for(LAST_WRITES, SECONDS)
            stage.sandbox.kill(crashed, Target.MYSQLD, restart=False)
            cut_power(stage, [primary])
        stage.sandbox.stop(rebooted, Target.HOST)
        power_on(stage, [rebooted])
        stage.sandbox.start(crashed, Target.MYSQLD)
        assert not forgotten(stage.wait_new_primary(primary))
        assert writer.wait_for(20, SECONDS), stage.story()
        power_on(stage, [primary])
    stage.verify(writer)


def test_a_person_goes_on_without_the_forgotten_writes(stage: Stage) -> None:
    """Only the last writes are lost. The old primary returns as a replica, and saves them."""
    primary, replicas = acknowledging_from(stage, "memory")
    with stage.writing() as writer:
        losses = black_out(stage, writer, replicas, Tear.ZEROS, Tear.HOLE)
        assert have_forgotten(losses)
        power_on(stage, replicas)
        wait_for_advice(stage, replicas)
        done = stage.raftctl("force-members", *replicas, "--confirm", "sandbox", "-o", "json")
        assert done.returncode == 0, (done, stage.story())
        assert writer.wait_for(20, SECONDS), stage.story()
    assert 0 < lost_on(stage, writer, json.loads(done.stdout)["primary"]) <= max(losses).transactions + 1
    power_on(stage, [primary])
    stage.wait_for_entries(Event.ERRANT_SAVED, primary)
    stage.wait(lambda s: s.health == "ok" and s.quorum.voters == 3, "healthy, with three votes", timeout=150)
    stage.wait_equal(stage.healthy_primary())


# --- disk ------------------------------------------------------------------------------------------------


def test_the_mode_changes_under_load_and_with_disk_the_replicas_go_on_after_a_blackout(stage: Stage) -> None:
    """The cut follows the change at once, and tears the event that each replica was writing."""
    primary, replicas = acknowledging_from(stage, "memory")
    with without_clone(stage, replicas):
        with stage.writing(patience=30.0) as writer:
            for mode in ("disk", "memory"):
                acknowledging_from(stage, mode)
                assert writer.wait_for(20, SECONDS)
            acknowledging_from(stage, "disk")
            assert writer.errors == []
            losses = black_out(stage, writer, replicas, Tear.MID_EVENT, Tear.ZEROS)
            assert [loss.transactions for loss in losses] == [0, 0]
            power_on(stage, replicas)
            chosen = stage.wait_new_primary(primary).primary
            assert writer.wait_for(20, SECONDS), stage.story()
        assert chosen
        assert lost_on(stage, writer, chosen) == 0
        power_on(stage, [primary])  # for the next test
        stage.verify(writer)


def test_without_its_sync_disk_would_lose_acknowledged_writes(stage: Stage) -> None:
    """It ruins the cluster. It proves that the test above can fail."""
    primary, replicas = acknowledging_from(stage, "disk")
    with stage.writing() as writer:
        with last_writes_in_relay_logs(stage, writer, replicas):
            for name in replicas:
                with connect(stage.own_endpoint(name), connect_timeout=10.0, timeout=10.0) as conn:
                    conn.execute("SET GLOBAL sync_relay_log = %s", (UNSYNCED_EVENTS,))
            marks = unsynced_from_now(stage, replicas)
            assert writer.wait_for(LAST_WRITES, SECONDS)
            losses = cut_power(stage, NAMES, unsynced_after=marks)
        assert have_forgotten([losses[name] for name in replicas])
        power_on(stage, replicas)
        chosen = stage.wait_new_primary(primary).primary
    assert chosen
    assert lost_on(stage, writer, chosen) >= LAST_WRITES // 2
