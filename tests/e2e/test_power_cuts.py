"""Rules R2 and R13 under power cuts that lose all unsynced data, of mysqld and of the controller.

An applied transaction is in the replica's synced binary log. So the appliers are held before each cut: then the last
acknowledged writes are only in the relay logs."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Iterator, Mapping, Sequence

import pytest

from raftctl.cluster.events import Event
from raftctl.cluster.gtid import GTIDSet
from raftctl.sandbox.cluster import Target
from raftctl.sandbox.distribution import MySQLDistribution
from raftctl.sandbox.writer import Writer
from raftctl.status.model import ClusterStatus, IssueCode
from tests.support.as_root import roles, sql
from tests.support.faults.disk import can_be_had
from tests.support.faults.locks import appliers_held
from tests.support.faults.power import unavailable
from tests.support.faults.power_cuts import Loss, cut_power, power_on, syncs_delayed
from tests.support.faults.torn_relay_log import RelayLog, Tear
from tests.support.flushers import FROM_MEMORY, THROUGH_FLUSHER, wait_for_way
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


def acknowledging_from(stage: Stage, mode: str) -> tuple[str, list[str]]:
    """Change the mode if necessary. Returns the primary and the replicas of the healthy cluster."""
    stage.acknowledge_from(mode)
    primary, replicas = roles(stage)
    wait_for_way(stage, replicas, FROM_MEMORY if mode == "memory" else THROUGH_FLUSHER)
    return primary, replicas


def relay_logs_now(stage: Stage, replicas: Sequence[str]) -> dict[str, RelayLog]:
    """Return `unsynced_after` for `cut_power`. From now on, nothing must be able to sync these relay logs."""
    return {name: RelayLog(stage.data_directory(name)) for name in replicas}


@contextlib.contextmanager
def only_receiving(stage: Stage, replicas: Sequence[str]) -> Iterator[None]:
    """These replicas apply nothing, and their controllers sync nothing. Cut their power before the end."""
    with appliers_held(stage, *replicas):
        for name in replicas:
            stage.sandbox.freeze(name, Target.WATCHDOG)  # it would start a new controller after a few seconds
            stage.sandbox.freeze(name, Target.CONTROLLER)
        yield


@contextlib.contextmanager
def last_writes_in_memory(stage: Stage, writer: Writer, replicas: Sequence[str]) -> Iterator[dict[str, RelayLog]]:
    """Have writes acknowledged from the memory of these replicas. Yields `unsynced_after` for `cut_power`."""
    with only_receiving(stage, replicas):
        marks = relay_logs_now(stage, replicas)
        assert writer.wait_for(LAST_WRITES, SECONDS)
        yield marks


def black_out(stage: Stage, writer: Writer, replicas: Sequence[str], *tears: Tear) -> list[Loss]:
    """With `memory`, cut the power of all hosts, with one tear for each replica. Returns what these have lost."""
    with last_writes_in_memory(stage, writer, replicas) as marks:
        return cut_all(stage, dict(zip(replicas, tears, strict=True)), marks)


def cut_all(stage: Stage, tears: Mapping[str, Tear], marks: Mapping[str, RelayLog]) -> list[Loss]:
    losses = cut_power(stage, NAMES, tears, marks)
    assert {name: losses[name].tear for name in tears} == tears
    return [losses[name] for name in tears]


def wait_for_arrival(stage: Stage, replicas: Sequence[str]) -> None:
    """Wait until each of these replicas has received a transaction that began after this call."""

    def received(name: str) -> int:
        ((gtids,),) = sql(
            stage, name, "SELECT RECEIVED_TRANSACTION_SET FROM performance_schema.replication_connection_status"
        )
        return GTIDSet.parse(gtids).count()

    before = {name: received(name) for name in replicas}
    wait_until(
        lambda: all(received(name) > before[name] + 1 for name in replicas), what="a write arrives", timeout=SECONDS
    )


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
            with last_writes_in_memory(stage, writer, [replica]) as marks:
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


def goes_on_without(stage: Stage, writer: Writer, primary: str) -> None:
    power_on(stage, [name for name in NAMES if name != primary])
    assert not forgotten(stage.wait_new_primary(primary))
    assert writer.wait_for(20, SECONDS), stage.story()


def has_lost_nothing(stage: Stage, writer: Writer, old_primary: str) -> None:
    """The old primary returns only afterwards, for the next test."""
    chosen = stage.wait_new_primary(old_primary).primary
    assert chosen
    assert lost_on(stage, writer, chosen) == 0
    power_on(stage, [old_primary])
    stage.verify(writer)


@pytest.mark.parametrize(
    "tears", [(Tear.NONE, Tear.MID_EVENT), (Tear.ZEROS, Tear.HOLE), (Tear.EMPTY_FILE, Tear.MISSING_FILE)], ids="-".join
)
def test_after_a_blackout_a_replica_takes_over_with_every_write(stage: Stage, tears: tuple[Tear, Tear]) -> None:
    """Only the flushers have synced the last acknowledged writes. The tears are in those that they could not sync."""
    primary, replicas = acknowledging_from(stage, "disk")
    with without_clone(stage, replicas):
        with stage.writing() as writer:
            with only_receiving(stage, replicas):
                assert writer.wait_for(LAST_WRITES, SECONDS)
                with syncs_delayed(stage, replicas):
                    errors = len(writer.errors)
                    wait_until(lambda: len(writer.errors) > errors, what="a write hangs", timeout=SECONDS)
                    marks = relay_logs_now(stage, replicas)
                    wait_for_arrival(stage, replicas)
                    losses = cut_all(stage, dict(zip(replicas, tears, strict=True)), marks)
            assert all(loss.transactions for loss in losses)
            goes_on_without(stage, writer, primary)
        has_lost_nothing(stage, writer, primary)


def test_the_mode_changes_under_load_and_disk_holds_at_once(stage: Stage) -> None:
    """The cut finds the replicas wherever they are on their way to the flushers."""
    primary, replicas = acknowledging_from(stage, "memory")
    with without_clone(stage, replicas):
        with stage.writing(patience=30.0) as writer:
            for mode in ("disk", "memory"):
                acknowledging_from(stage, mode)
                assert writer.wait_for(20, SECONDS)
            stage.acknowledge_from("disk")
            assert writer.errors == []
            with appliers_held(stage, *replicas):
                assert writer.wait_for(LAST_WRITES, SECONDS)
                cut_power(stage, NAMES, dict(zip(replicas, (Tear.MID_EVENT, Tear.ZEROS), strict=True)))
            goes_on_without(stage, writer, primary)
        has_lost_nothing(stage, writer, primary)


def test_without_its_flusher_disk_would_lose_acknowledged_writes(stage: Stage) -> None:
    """It ruins the cluster. It proves that the tests above can fail."""
    primary, replicas = acknowledging_from(stage, "disk")
    source = stage.endpoint(primary)
    direct = f"CHANGE REPLICATION SOURCE TO SOURCE_HOST = '{source.host}', SOURCE_PORT = {source.port}"
    with stage.writing() as writer:
        with only_receiving(stage, replicas):
            for name in replicas:
                sql(stage, name, "STOP REPLICA IO_THREAD", direct, "START REPLICA IO_THREAD")
                wait_for_way(stage, [name], FROM_MEMORY)
            assert writer.wait_for(5, SECONDS)  # by then each receiver has begun its new file, and synced that
            marks = relay_logs_now(stage, replicas)
            assert writer.wait_for(LAST_WRITES, SECONDS)
            assert have_forgotten(cut_all(stage, dict.fromkeys(replicas, Tear.NONE), marks))
        power_on(stage, replicas)
        chosen = stage.wait_new_primary(primary).primary
    assert chosen
    assert lost_on(stage, writer, chosen) >= LAST_WRITES // 2
