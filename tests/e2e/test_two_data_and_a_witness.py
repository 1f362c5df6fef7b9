"""Two data hosts and a witness, with `durability_policy: available`. `test_witness_log.py` has the default.

Any of them may be lost: writes continue, and none is lost."""

from __future__ import annotations

import json
import os
import shutil
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftctl.mysql.connection.client import connect
from raftctl.mysql.connection.errors import ConnectionLost
from raftctl.mysql.replication.replica import stop_replica
from raftctl.planner.semi_sync.sync_set import GONE_SECONDS
from raftctl.sandbox.cluster import Target
from raftctl.sandbox.distribution import MySQLDistribution
from raftctl.status.model import ClusterStatus, IssueCode
from tests.support.faults.errant import write_errant
from tests.support.faults.locks import writes_held
from tests.support.stage import Stage, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns]


@pytest.fixture(scope="module")
def stage(distribution: MySQLDistribution) -> Iterator[Stage]:
    with start_stage(nodes=2, witnesses=1, settings=("durability_policy=available",)) as made:
        yield made


def codes(status: ClusterStatus) -> set[IssueCode]:
    return {issue.code for issue in status.issues}


def other(stage: Stage, member: str) -> str:
    return next(m for m in ("db1", "db2") if m != member)


def test_a_second_bootstrap_changes_nothing(stage: Stage) -> None:
    assert stage.wait_healthy().durability.policy == "available"
    done = stage.raftctl("-o", "json", "bootstrap", "--yes")
    assert (done.returncode, json.loads(done.stdout)["changed"]) == (0, []), done


def test_a_replica_is_lost(stage: Stage) -> None:
    primary = stage.healthy_primary()
    with stage.writing() as writer:
        stage.sandbox.kill(other(stage, primary), Target.HOST)
        alone = stage.wait(lambda s: s.durability.sync_set == (primary,), "the replica has left")
        assert writer.wait_for(100, 60), stage.story()
        assert alone.durability.required_acks == 0
        assert IssueCode.DURABILITY_LOWERED in codes(alone)
        stage.sandbox.start(other(stage, primary), Target.HOST)
        again = stage.wait_healthy()
        assert again.durability.required_acks == 1
        assert again.primary == primary
        assert writer.wait_for(20, 60)
    stage.verify(writer)


def changes_since(stage: Stage, count: int) -> list[str]:
    return [e.kind for e in stage.history()[count:] if e.kind in ("change-acks", "lockout", "shrink-sync-set")]


@pytest.mark.parametrize("target", [Target.MYSQLD, Target.HOST])
def test_writes_do_not_wait_for_the_lockout_of_a_frozen_replica(stage: Stage, target: Target) -> None:
    primary, count = stage.healthy_primary(), len(stage.history())
    with stage.writing() as writer:
        stage.sandbox.freeze(other(stage, primary), target)
        assert writer.wait_for(20, 60), stage.story()
        stage.sandbox.thaw(other(stage, primary), target)
        after = stage.wait_healthy()
    assert (after.primary, after.durability.required_acks) == (primary, 1)
    assert changes_since(stage, count)[0] == "change-acks"
    stage.verify(writer)


@pytest.mark.parametrize("is_primary", [False, True])
def test_durability_is_lowered_before_a_planned_stop(stage: Stage, is_primary: bool) -> None:
    """Nobody writes, so only the announcement can have lowered k before the lockout."""
    primary, count = stage.healthy_primary(), len(stage.history())
    stopped = primary if is_primary else other(stage, primary)
    stage.sandbox.stop(stopped, Target.MYSQLD)
    assert changes_since(stage, count)[:1] == ["change-acks"], stage.story()
    assert stage.takes_a_write(other(stage, stopped))
    stage.sandbox.start(stopped, Target.MYSQLD)
    assert stage.wait_healthy().durability.required_acks == 1


def test_a_replica_without_its_controller_keeps_its_place(stage: Stage) -> None:
    replica, count = other(stage, stage.healthy_primary()), len(stage.history())
    with stage.writing() as writer:
        stage.sandbox.kill(replica, Target.CONTROLLER, restart=False)
        assert writer.wait_for(500, 60), stage.story()
        stage.sandbox.start(replica, Target.CONTROLLER)
        stage.wait_healthy()
    assert changes_since(stage, count) == []


def test_an_account_statement_that_waits_for_the_lost_replica_does_not_stop_writes_for_minutes(stage: Stage) -> None:
    """It blocks all logins, so mysqld is restarted. The primary must not then wait for the other host's reboot."""
    primary = stage.healthy_primary()
    with stage.writing() as writer:
        with (
            connect(stage.own_endpoint(primary), connect_timeout=10.0, timeout=60.0) as conn,
            writes_held(stage, primary),
        ):
            stage.sandbox.kill(other(stage, primary), Target.HOST)
            with pytest.raises(ConnectionLost):
                conn.execute("CREATE USER late")
        assert writer.wait_for(20, GONE_SECONDS / 2), stage.story()
        stage.sandbox.start(other(stage, primary), Target.HOST)
        stage.wait_healthy()
    stage.verify(writer)


def let_lead(stage: Stage, member: str) -> None:
    def leads() -> bool:
        leader = stage.status().leader
        if leader not in (None, member):
            stage.sandbox.kill(leader, Target.CONTROLLER)
            stage.sandbox.start(leader, Target.CONTROLLER)
        return leader == member

    wait_until(leads, what=f"{member} leads", timeout=60, pause_max=3.0)


def let_the_replica_lead(stage: Stage, primary: str) -> None:
    """Let the replica win an election while the primary's controller is away."""
    stage.sandbox.kill(primary, Target.CONTROLLER, restart=False)
    let_lead(stage, other(stage, primary))
    stage.sandbox.start(primary, Target.CONTROLLER)


def cut_link(stage: Stage, one: str, another: str) -> None:
    stage.sandbox.partition([[one], [another]], one_way=True)
    stage.sandbox.partition([[another], [one]], one_way=True)


def test_only_the_link_between_the_data_hosts_is_lost(stage: Stage) -> None:
    """Both report to the witness, which leads. The replica works, but cannot acknowledge."""
    let_lead(stage, "w1")
    before = stage.wait_healthy()
    primary = before.primary
    assert primary
    with stage.writing() as writer:
        cut_link(stage, primary, other(stage, primary))
        stage.wait(lambda s: s.durability.required_acks == 0, "k is lowered", timeout=30)
        assert writer.wait_for(100, 60), stage.story()
        let_the_replica_lead(stage, primary)  # it does not hear the primary, so it could not renew the lease
        stage.wait(lambda s: s.leader == "w1", "the replica transfers the leadership to the witness")
        assert writer.wait_for(100, 60), stage.story()
        stage.sandbox.heal()
        after = stage.wait_healthy()
        assert (after.primary, after.epoch, after.durability.required_acks) == (primary, before.epoch, 1)
    stage.verify(writer)


def test_only_the_witness_does_not_hear_the_replica(stage: Stage) -> None:
    """The replica still acknowledges, so commits go on waiting for it."""
    let_lead(stage, "w1")
    primary = stage.healthy_primary()
    replica = other(stage, primary)
    with stage.writing() as writer:
        cut_link(stage, "w1", replica)
        stage.wait(lambda s: any(i.member == replica for i in s.issues), "the leader misses the replica")
        assert writer.wait_for(500, 60), stage.story()
        assert stage.status().durability.required_acks == 1
        stage.sandbox.heal()
        assert stage.wait_healthy().primary == primary
    stage.verify(writer)


def test_the_primary_is_lost(stage: Stage) -> None:
    primary = stage.healthy_primary()
    with stage.writing() as writer:
        stage.sandbox.kill(primary, Target.HOST)
        stage.wait_new_primary(primary)
        assert writer.wait_for(100, 60), stage.story()
        stage.sandbox.start(primary, Target.HOST)
        assert stage.wait_healthy().durability.required_acks == 1
        assert writer.wait_for(20, 60)
    stage.verify(writer)


def test_the_witness_is_lost(stage: Stage) -> None:
    before = stage.wait_healthy()
    with stage.writing() as writer:
        stage.sandbox.kill("w1", Target.HOST)
        assert writer.wait_for(200, 60), stage.story()
        stage.sandbox.start("w1", Target.HOST)
        after = stage.wait_healthy()
        assert (after.primary, after.epoch) == (before.primary, before.epoch)
    stage.verify(writer)


def test_a_lone_primary_is_not_succeeded(stage: Stage) -> None:
    """The primary wrote without its replica, and then its mysqld dies.

    The replica is not promoted. When the primary is back, it has all data."""
    primary = stage.healthy_primary()
    replica = other(stage, primary)
    with stage.writing() as writer:
        stage.sandbox.kill(replica, Target.HOST)
        alone = stage.wait(lambda s: s.durability.required_acks == 0, "k is lowered")
        assert writer.wait_for(100, 60), stage.story()
        stage.sandbox.kill(primary, Target.MYSQLD, restart=False)
        stage.sandbox.start(replica, Target.HOST)
        stage.wait(
            lambda s: any(m.name == replica and m.raft.state for m in s.members) and s.leader, "the replica is back"
        )
        waiting = stage.status()
        assert (waiting.primary, waiting.epoch) == (primary, alone.epoch)
        assert IssueCode.DURABILITY_LOWERED in codes(waiting)
        stage.sandbox.start(primary, Target.MYSQLD)
        after = stage.wait_healthy()
        assert (after.primary, after.epoch) == (primary, alone.epoch)
        assert writer.wait_for(20, 60)
    stage.verify(writer)


def test_a_lone_primary_is_lost_for_good(stage: Stage) -> None:
    """Two of three hosts work, but only a person can decide to continue without the primary's last writes.

    The primary returns after its binary logs have expired. Its writes stay there until a person gives them up."""
    primary = stage.healthy_primary()
    replica = other(stage, primary)
    stage.sandbox.kill(replica, Target.HOST)
    stage.wait(lambda s: s.durability.required_acks == 0, "k is lowered")
    before = stage.executed(primary)
    assert stage.takes_a_write(primary)
    alone = stage.executed(primary) - before
    with connect(stage.own_endpoint(primary), connect_timeout=10.0, timeout=20.0) as conn:
        old = [stage.data_directory(primary) / row["Log_name"] for row in conn.query("SHOW BINARY LOGS")]
        conn.execute("FLUSH BINARY LOGS")
    assert stage.takes_a_write(primary)
    stage.sandbox.kill(primary, Target.HOST)
    stage.sandbox.start(replica, Target.HOST)
    stage.wait(lambda s: s.quorum.ok and IssueCode.PRIMARY_UNREACHABLE in codes(s), "no failover begins")
    done = stage.raftctl("force-members", replica, "w1", "--confirm", "sandbox")
    assert done.returncode == 0, (done, stage.story())
    assert stage.takes_a_write(replica)
    long_ago = time.time() - 31 * 86400  # MySQL keeps binary logs for 30 days
    for log in old:
        os.utime(log, (long_ago, long_ago))
    stage.sandbox.start(primary, Target.HOST)
    status = stage.wait(lambda s: set(codes(s)) == {IssueCode.DATA_KEPT}, "what cannot be saved is kept", timeout=180)
    (kept,) = (one for row in status.members if row.name == primary for one in row.mysql.kept if one.is_missed)
    assert (str(alone) in kept.why, kept.until) == (True, None)
    assert Path(kept.path, stage.database, "stray.ibd").exists()
    assert [e.member for e in stage.history() if e.kind == "errant-saved"] == [primary]
    shutil.rmtree(kept.path)
    assert stage.wait_healthy().primary == replica


def test_somebody_wrote_to_the_only_replica(stage: Stage) -> None:
    """It is not promoted, so a person decides. The command that `status` names keeps the additional write."""
    primary = stage.healthy_primary()
    replica = other(stage, primary)
    errant = write_errant(stage, replica)
    stage.wait(lambda s: IssueCode.ERRANT_TRANSACTIONS in codes(s), "the errant transaction is found")
    stage.sandbox.kill(primary, Target.HOST)
    command = f"raftctl force-members {replica} w1"
    stage.wait(lambda s: any(f"`{command}`" in i.text for i in s.issues), "status says how to continue")
    done = stage.raftctl(*command.split()[1:], "--confirm", "sandbox")
    assert done.returncode == 0, (done, stage.story())
    assert stage.takes_a_write(replica)
    stage.sandbox.start(primary, Target.HOST)
    assert stage.wait_healthy().primary == replica
    stage.wait_equal(replica)
    assert errant <= stage.executed(primary)


def test_the_only_replica_that_strict_has_is_rebuilt_when_its_data_are_gone(stage: Stage) -> None:
    """The witness stands in meanwhile. No acknowledged write is lost, and nobody has to act."""
    replica = stage.healthy_primary()
    primary = other(stage, replica)
    count = len(stage.history())
    assert stage.raftctl("config", "set", "durability_policy=strict", "--yes").returncode == 0
    with stage.writing(patience=60.0) as writer:
        stage.make_primary(primary)  # now the log says what a member has at least
        stage.sandbox.kill(replica, Target.CONTROLLER, restart=False)  # it would start replication in between
        with connect(stage.own_endpoint(replica), connect_timeout=10.0, timeout=20.0) as conn:
            stop_replica(conn, timeout=20.0)
            conn.execute("RESET BINARY LOGS AND GTIDS")
            conn.execute("RESET REPLICA ALL")
        stage.sandbox.start(replica, Target.CONTROLLER)
        stage.wait(
            lambda _: any((e.kind, e.member) == ("rebuilt", replica) for e in stage.history()[count:]),
            f"{replica} is rebuilt",
        )
        assert writer.wait_for(20, 90)
        status = stage.wait_healthy()
        assert status.durability.policy == "strict"
        assert set(status.durability.sync_set or ()) == {primary, replica}
    stage.verify(writer)
    assert stage.raftctl("config", "undo", "--yes").returncode == 0
