"""The flusher in a cluster: commits share one sync, and its failures cost no write and no failover (rule R13)."""

from __future__ import annotations

import contextlib
import os
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftctl.cluster.events import Event
from raftctl.controller.flusher.protocol import FlusherFiles
from raftctl.hosts.services import Unit
from raftctl.member_files.layout import HostLayout
from raftctl.mysql.connection.client import connect
from raftctl.mysql.replication.flusher_address import PORT
from raftctl.sandbox.cluster import Target
from raftctl.sandbox.dba_files import OptionFile
from raftctl.status.model import IssueCode
from tests.support.as_root import roles, sql
from tests.support.flushers import DIRECT, FROM_MEMORY, THROUGH_FLUSHER, wait_for_way
from tests.support.hosts.layouts import mysql_8_0
from tests.support.stage import CALM, Stage, clients_of, start_stage
from tests.support.waiting import at_once, wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns]

SECONDS = 90.0


@pytest.fixture(autouse=True)
def _leaves_everything_running(stage: Stage) -> Iterator[None]:
    yield
    for name in stage.sandbox.layout.names:
        stage.slow_disk(name, 0)
        stage.sandbox.start(name, Target.HOST)


def settled(stage: Stage) -> tuple[str, list[str]]:
    primary, replicas = roles(stage)
    wait_for_way(stage, replicas, THROUGH_FLUSHER)
    return primary, replicas


def pid_of(stage: Stage, name: str) -> int | None:
    return stage.sandbox.host(name).services.main_pid(Unit.FLUSHER, timeout=10.0)


def stop_watching(stage: Stage) -> None:
    for name in stage.sandbox.layout.names:
        stage.sandbox.kill(name, Target.CONTROLLER)


def goes_on(client) -> None:
    now = time.monotonic()
    wait_until(lambda: sum(at > now for at in client.acknowledged) > 5, what="writes go on", timeout=SECONDS)


def test_a_commit_waits_for_one_sync_that_all_clients_share(stage: Stage) -> None:
    """With a sync for each event, each of these commits would wait for eleven, one client after the other."""
    primary, replicas = settled(stage)
    clients, commits, fsync_seconds = 16, 3, 0.2
    sql(stage, primary, f"CREATE TABLE {stage.database}.shared (id INT PRIMARY KEY AUTO_INCREMENT)")
    took = []

    def commit() -> None:
        with connect(stage.endpoint(primary), connect_timeout=30.0, timeout=SECONDS) as conn:
            for _ in range(commits):
                conn.execute("BEGIN")
                for _row in range(4):
                    conn.execute(f"INSERT INTO {stage.database}.shared VALUES ()")
                began = time.monotonic()
                conn.execute("COMMIT")
                took.append(time.monotonic() - began)

    for name in replicas:
        stage.slow_disk(name, fsync_seconds)
    began = time.monotonic()
    at_once(*[commit] * clients)
    syncs = (time.monotonic() - began) / fsync_seconds  # no replica's receiver can have waited for more
    assert len(took) == clients * commits
    assert min(took) >= fsync_seconds
    assert syncs < len(took)


@pytest.mark.parametrize("fault", ["kill", "freeze", "stop"])
def test_without_flushers_replicas_connect_directly_and_return(stage: Stage, fault: str) -> None:
    primary, replicas = settled(stage)
    epoch = stage.status().epoch
    with stage.writing(patience=30.0) as writer:
        for name in replicas:
            if fault == "kill":
                stage.sandbox.kill(name, Target.FLUSHER, restart=False)
            else:
                getattr(stage.sandbox, fault)(name, Target.FLUSHER)
        if fault == "kill":
            wait_for_way(stage, replicas, DIRECT)
            status = stage.wait(lambda now: len(now.issues) == 2, "status names both flushers")
            assert {(one.code, one.member) for one in status.issues} == {(IssueCode.FLUSHER_DOWN, m) for m in replicas}
            assert writer.wait_for(20, SECONDS)
            for name in replicas:
                stage.sandbox.start(name, Target.FLUSHER)
        assert writer.wait_for(20, SECONDS)  # the controllers start a stopped one, and replace a frozen one
        wait_for_way(stage, replicas, THROUGH_FLUSHER)
        assert writer.wait_for(20, SECONDS)
    stage.verify(writer)
    assert (writer.errors, stage.status().primary, stage.status().epoch) == ([], primary, epoch)


def test_without_controllers_a_frozen_flusher_acknowledges_nothing_and_a_killed_one_returns(stage: Stage) -> None:
    primary, replicas = settled(stage)
    with clients_of(stage, primary) as client:
        stop_watching(stage)
        goes_on(client)
        for name in replicas:
            stage.sandbox.freeze(name, Target.FLUSHER)
        waiting = "SHOW GLOBAL STATUS LIKE 'Rpl_semi_sync_source_wait_sessions'"
        wait_until(lambda: sql(stage, primary, waiting)[0][1] != "0", what="a waiting commit", timeout=SECONDS)
        stage.sandbox.thaw(replicas[0], Target.FLUSHER)
        goes_on(client)

        before = pid_of(stage, replicas[1])
        stage.sandbox.kill(replicas[1], Target.FLUSHER)
        wait_until(lambda: pid_of(stage, replicas[1]) not in (None, before), what="a new flusher", timeout=SECONDS)
        wait_for_way(stage, replicas, THROUGH_FLUSHER)
        stage.sandbox.freeze(replicas[0], Target.FLUSHER)
        goes_on(client)
        stage.sandbox.thaw(replicas[0], Target.FLUSHER)


def test_a_replica_leaves_its_flusher_while_the_primarys_controller_is_away(stage: Stage) -> None:
    primary, replicas = settled(stage)
    with clients_of(stage, primary) as client:
        goes_on(client)
        stage.stop_controller_for_upgrade(primary)
        for name in replicas:
            stage.sandbox.kill(name, Target.FLUSHER, restart=False)
        wait_for_way(stage, replicas, DIRECT)
        goes_on(client)
    stage.sandbox.start(primary, Target.CONTROLLER)
    assert stage.status().primary == primary


def test_a_failover_does_not_wait_for_frozen_flushers_and_ends_them(stage: Stage) -> None:
    """Their sockets would go on confirming the old primary's heartbeats (rule R14)."""
    old, replicas = settled(stage)
    frozen = {name: pid_of(stage, name) for name in replicas}
    with stage.writing() as writer:
        for name in replicas:
            stage.sandbox.freeze(name, Target.FLUSHER)
        stage.sandbox.kill(old, Target.HOST)
        stage.wait_new_primary(old)
        assert all(pid_of(stage, name) != pid for name, pid in frozen.items())
        assert writer.wait_for(20, SECONDS)
        stage.sandbox.start(old, Target.HOST)
    stage.verify(writer)


def test_after_a_failed_sync_the_relay_log_is_replaced_before_the_flusher_passes_again(stage: Stage) -> None:
    _, (name, _) = settled(stage)
    failed = FlusherFiles(HostLayout(str(stage.sandbox.directory / name)).state).failed
    since = stage.history()[-1].index
    with stage.writing() as writer:
        failed.touch()
        stage.sandbox.kill(name, Target.FLUSHER)
        wait_until(lambda: not failed.exists(), what="the end of the failure", timeout=SECONDS)
        wait_for_way(stage, [name], THROUGH_FLUSHER)
    stage.verify(writer)
    kinds = [entry.kind for entry in stage.history() if entry.index > since and entry.member == name]
    assert kinds.index(Event.RELAY_LOG_DISCARDED) < kinds.index(Event.CAUGHT_UP)


def test_a_firewall_in_front_of_the_flusher_stops_no_writes(stage: Stage) -> None:
    primary, replicas = settled(stage)
    with stage.writing(patience=30.0) as writer:
        with contextlib.ExitStack() as stack:
            for name in replicas:
                stack.enter_context(rejecting_flusher(stage, name))
            wait_for_way(stage, replicas, DIRECT)
            assert writer.wait_for(20, SECONDS)
        wait_for_way(stage, replicas, THROUGH_FLUSHER)
    stage.verify(writer)
    assert (writer.errors, stage.status().primary) == ([], primary)


@contextlib.contextmanager
def rejecting_flusher(stage: Stage, name: str) -> Iterator[None]:
    inside = ["ip", "netns", "exec", stage.sandbox.layout.network().namespace(name), "iptables", "--wait"]
    rule = ["OUTPUT", "-p", "tcp", "--dport", str(PORT), "-j", "REJECT", "--reject-with", "tcp-reset"]
    subprocess.run([*inside, "-I", *rule], check=True, timeout=30)
    try:
        yield
    finally:
        subprocess.run([*inside, "-D", *rule], check=True, timeout=30)


def test_an_encrypted_relay_log(monkeypatch) -> None:
    if (prefix := mysql_8_0()) is None:
        pytest.skip("only MySQL 8.0 has a keyring that an option file can load: run `make older`")
    monkeypatch.setenv("PATH", f"{prefix / 'bin'}{os.pathsep}{os.environ['PATH']}")
    options = OptionFile("[mysqld]\nearly_plugin_load = keyring_file.so\nbinlog_encryption = ON\n")
    with start_stage(settings=CALM, mysql_options=(options,)) as encrypted, encrypted.writing() as writer:
        _, replicas = settled(encrypted)
        for name in replicas:
            sql(encrypted, name, "ALTER INSTANCE ROTATE BINLOG MASTER KEY")
            ((index,),) = sql(encrypted, name, "SELECT @@GLOBAL.relay_log_index")
            active = encrypted.data_directory(name) / Path(index).read_text().split()[-1]
            assert active.read_bytes().startswith(b"\xfdbin")
        assert writer.wait_for(20, SECONDS)
        wait_for_way(encrypted, replicas, THROUGH_FLUSHER)


def test_with_memory_replicas_connect_directly(stage: Stage) -> None:
    _, replicas = settled(stage)
    with stage.writing(patience=30.0) as writer:
        stage.acknowledge_from("memory")
        wait_for_way(stage, replicas, FROM_MEMORY)
        stage.acknowledge_from("disk")
        wait_for_way(stage, replicas, THROUGH_FLUSHER)
    stage.verify(writer)
    assert writer.errors == []
