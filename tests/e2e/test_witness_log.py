"""Rule R26 on two data hosts and a witness, with the default policy: the witness keeps the log of an absent replica."""

from __future__ import annotations

import contextlib
import os
import secrets
import shutil
from collections.abc import Iterator
from pathlib import Path

import pymysql
import pytest

from raftctl.cluster.events import Event
from raftctl.member_files.layout import HostLayout
from raftctl.sandbox.cluster import Target
from raftctl.sandbox.distribution import MySQLDistribution
from raftctl.status.model import IssueCode
from tests.support.advised import follow
from tests.support.as_root import codes, root, sql
from tests.support.faults.locks import writes_held
from tests.support.stage import CALM, Stage, reopened, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns]

SECONDS = 90.0


@pytest.fixture(scope="module")
def stage(distribution: MySQLDistribution) -> Iterator[Stage]:
    with start_stage(nodes=2, witnesses=1, settings=(*CALM, "failover.cooldown=1s")) as made:
        yield made


@pytest.fixture(autouse=True)
def _leaves_everything_running(stage: Stage) -> Iterator[None]:
    yield
    stage.sandbox.heal()
    for name in stage.sandbox.layout.names:
        if stage.sandbox.host(name).is_on():
            stage.sandbox.thaw(name, Target.HOST)
        stage.sandbox.start(name, Target.HOST)


def pair(stage: Stage) -> tuple[str, str]:
    """Return the primary and the replica of the healthy cluster, once the witness has no log."""
    primary = stage.healthy_primary()
    wait_until(lambda: not log_files(stage), what="the witness deletes its log", timeout=SECONDS)
    return primary, next(name for name in ("db1", "db2") if name != primary)


def log_files(stage: Stage) -> list[Path]:
    return sorted(Path(HostLayout(str(stage.sandbox.directory / "w1")).state, "witness-log").glob("*"))


def wait_for_witness(stage: Stage) -> None:
    stage.wait(lambda now: IssueCode.WITNESS_LOG in codes(now), "the witness stands in")


def kinds_since(stage: Stage, count: int) -> list[str]:
    return [entry.kind for entry in stage.history()[count:]]


def takes_over_with_everything(stage: Stage, writer, lost: str, member: str) -> None:
    """`lost` is the primary. It comes back only after `member` has shown that it has every acknowledged write."""
    stage.sandbox.kill(lost, Target.HOST)
    stage.sandbox.start(member, Target.HOST)
    assert stage.wait_new_primary(lost).primary == member
    assert writer.wait_for(20, SECONDS), stage.story()
    writer.stop()
    tally = writer.tally(stage.endpoint(member))
    assert (tally.lost, tally.twice) == (0, 0), stage.story()
    proofs = [entry.detail["proof"] for entry in stage.history() if entry.kind == Event.PROMOTE]
    assert proofs[-1] == "witness-fenced"
    stage.sandbox.start(lost, Target.HOST)


def test_a_healthy_pair_is_strict_and_sends_the_witness_nothing(stage: Stage) -> None:
    pair(stage)
    count = len(stage.history())
    with stage.writing() as writer:
        assert writer.wait_for(100, SECONDS)
    assert (stage.status().durability.policy, log_files(stage)) == ("strict", [])
    assert Event.BEGIN_STAND_IN not in kinds_since(stage, count)


@pytest.mark.parametrize("fault", ["kill", "freeze", "stop"])
def test_writes_go_on_while_the_replica_is_away(stage: Stage, fault: str) -> None:
    primary, replica = pair(stage)
    before, count = stage.status(), len(stage.history())
    with stage.writing(patience=30.0) as writer:
        getattr(stage.sandbox, fault)(replica, Target.MYSQLD if fault == "stop" else Target.HOST)
        wait_for_witness(stage)
        assert writer.wait_for(100, SECONDS), stage.story()
        away = stage.wait(lambda now: now.durability.sync_set == (primary,), "the replica has left the sync set")
        assert (away.durability.required_acks, away.at_risk.transactions) == (1, 0)
        (stage.sandbox.thaw if fault == "freeze" else stage.sandbox.start)(replica, Target.HOST)
        assert pair(stage) == (primary, replica)
        assert writer.wait_for(20, SECONDS)
    stage.verify(writer)
    assert (writer.errors, stage.status().epoch) == ([], before.epoch)
    assert Event.CHANGE_ACKS not in kinds_since(stage, count)


@pytest.mark.parametrize("was_primary", [False, True])
def test_the_returning_member_takes_over_from_a_lost_primary(stage: Stage, was_primary: bool) -> None:
    primary, replica = pair(stage)
    away, lost = (primary, replica) if was_primary else (replica, primary)
    count = len(stage.history())
    with stage.writing() as writer:
        if was_primary:  # so that it has a transaction that nobody has acknowledged
            sql(stage, replica, "STOP REPLICA IO_THREAD")
        stage.sandbox.kill(away, Target.HOST)
        wait_for_witness(stage)
        assert writer.wait_for(200, SECONDS), stage.story()
        stage.wait(lambda now: now.durability.sync_set == (lost,), "the member is outside the sync set")
        takes_over_with_everything(stage, writer, lost, away)
    stage.verify(writer)
    assert Event.REBUILT not in kinds_since(stage, count)


def test_any_transaction_passes_and_the_witness_can_show_no_row(stage: Stage) -> None:
    primary, replica = pair(stage)
    table, mark = f"{stage.database}.awkward", secrets.token_hex(20)
    insert = f"INSERT INTO {table} (a) VALUES ('{mark}')"
    sql(stage, primary, f"CREATE TABLE {table} (id INT PRIMARY KEY AUTO_INCREMENT, a LONGBLOB)")
    with stage.writing(patience=SECONDS) as writer:
        stage.sandbox.kill(replica, Target.HOST)
        wait_for_witness(stage)
        sql(stage, primary, insert, f"INSERT INTO {table} (a) VALUES (REPEAT(RANDOM_BYTES(1000), 40000))")
        sql(stage, primary, "SET binlog_transaction_compression = ON", insert, "FLUSH BINARY LOGS", insert)
        sql(stage, primary, "XA START 'x'", insert, "XA END 'x'", "XA PREPARE 'x'", "XA COMMIT 'x'")
        sql(stage, primary, f"ALTER TABLE {table} ADD b INT DEFAULT 7", insert)
        wanted = sql(stage, primary, f"SELECT id, CRC32(a), b FROM {table} ORDER BY id")
        files = [path for path in (stage.sandbox.directory / "w1").rglob("*") if path.is_file()]
        assert log_files(stage)
        assert [path for path in files if mark.encode() in path.read_bytes()] == []
        assert {path.stat().st_mode & 0o777 for path in log_files(stage)} == {0o600}
        takes_over_with_everything(stage, writer, primary, replica)
    assert len(wanted) == 6
    assert sql(stage, replica, f"SELECT id, CRC32(a), b FROM {table} ORDER BY id") == wanted
    stage.verify(writer)


def test_a_primary_that_returns_first_goes_on(stage: Stage) -> None:
    primary, replica = pair(stage)
    with stage.writing() as writer:
        stage.sandbox.kill(replica, Target.HOST)
        wait_for_witness(stage)
        assert writer.wait_for(50, SECONDS), stage.story()
        for name in (primary, "w1"):
            stage.sandbox.kill(name, Target.HOST)
            stage.sandbox.start(name, Target.HOST)
            assert writer.wait_for(50, SECONDS), stage.story()
        assert stage.status().primary == primary
        takes_over_with_everything(stage, writer, primary, replica)
    stage.verify(writer)


@pytest.mark.parametrize("damage", [os.unlink, lambda path: os.truncate(path, 100)], ids=["deleted", "cut"])
def test_a_damaged_log_is_filled_again(stage: Stage, damage) -> None:
    primary, replica = pair(stage)
    with stage.writing(patience=SECONDS) as writer:
        stage.sandbox.kill(replica, Target.HOST)
        wait_for_witness(stage)
        assert writer.wait_for(300, SECONDS), stage.story()
        with writes_held(stage, primary):
            (path,) = log_files(stage)
            size = path.stat().st_size
            damage(path)
            wait_until(lambda: any(one.stat().st_size > 1000 for one in log_files(stage)), what="a refill", timeout=60)
        assert size > 1000
        assert writer.wait_for(50, SECONDS), stage.story()
        takes_over_with_everything(stage, writer, primary, replica)
    stage.verify(writer)


def test_the_log_can_be_read_after_a_rotation_of_the_passwords(stage: Stage) -> None:
    primary, replica = pair(stage)
    assert stage.raftctl("rotate", "passwords", "--yes").returncode == 0
    with stage.writing() as writer:
        stage.sandbox.kill(replica, Target.HOST)
        wait_for_witness(stage)
        assert writer.wait_for(50, SECONDS), stage.story()
        takes_over_with_everything(stage, writer, primary, replica)
    stage.verify(writer)


def test_writes_go_on_during_a_rebuild(stage: Stage) -> None:
    primary, replica = pair(stage)
    count = len(stage.history())
    with stage.writing(patience=SECONDS) as writer:
        done = stage.raftctl("member", "rebuild", replica, "--yes", timeout=300)
        assert done.returncode == 0, (done, stage.story())
        assert pair(stage) == (primary, replica)
    stage.verify(writer)
    kinds = kinds_since(stage, count)
    assert writer.errors == []
    assert kinds.index(Event.BEGIN_STAND_IN) < kinds.index(Event.LOCKOUT) < kinds.index(Event.END_STAND_IN)
    assert Event.CHANGE_ACKS not in kinds


def test_an_account_statement_that_waits_for_the_lost_replica_is_acknowledged(stage: Stage) -> None:
    """It keeps out all new sessions, so the shipper needs one from before."""
    primary, replica = pair(stage)
    epoch = stage.status().epoch
    with contextlib.closing(root(stage, primary)) as conn:
        stage.sandbox.freeze(replica, Target.HOST)
        conn.cursor().execute("CREATE USER late")
    stage.sandbox.thaw(replica, Target.HOST)
    assert (pair(stage), stage.status().epoch) == ((primary, replica), epoch)


def test_a_full_witness_stops_writes_until_a_person_chooses_one_copy(stage: Stage) -> None:
    primary, replica = pair(stage)
    assert stage.raftctl("config", "set", "witness.max_log=1M", "--yes").returncode == 0
    sql(stage, primary, f"CREATE TABLE {stage.database}.filler (id INT PRIMARY KEY AUTO_INCREMENT, a BLOB)")
    fill = f"INSERT INTO {stage.database}.filler (a) VALUES (RANDOM_BYTES(1024))"
    stage.sandbox.kill(replica, Target.HOST)
    wait_for_witness(stage)
    with stage.writing(patience=SECONDS) as writer, contextlib.closing(root(stage, primary)) as conn:
        conn._read_timeout = 10
        with pytest.raises(pymysql.OperationalError, match="timed out"):
            conn.cursor().executemany(fill, [()] * 2000)
        assert sum(path.stat().st_size for path in log_files(stage)) <= 1 << 20
        follow(stage, IssueCode.WITNESS_LOG_FILLING, "config set durability_policy=available")
        assert writer.wait_for(20, SECONDS), stage.story()
        stage.sandbox.start(replica, Target.HOST)
        assert pair(stage) == (primary, replica)
    stage.verify(writer)
    assert stage.raftctl("config", "set", "durability_policy=strict", "witness.max_log=1G", "--yes").returncode == 0


def test_the_log_can_be_read_after_access_recover(stage: Stage, tmp_path: Path) -> None:
    """It comes last, because it leaves another CA behind."""
    primary, replica = pair(stage)
    shutil.move(stage.cluster.inventory.credentials, tmp_path / "lost")
    done = stage.raftctl("access", "recover", "--yes", timeout=300)
    assert done.returncode == 0, done.stderr
    stage = reopened(stage)
    with stage.writing() as writer:
        stage.sandbox.kill(replica, Target.HOST)
        wait_for_witness(stage)
        assert writer.wait_for(50, SECONDS), stage.story()
        takes_over_with_everything(stage, writer, primary, replica)
    stage.verify(writer)
