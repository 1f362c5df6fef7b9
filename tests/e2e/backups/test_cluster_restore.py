"""`raftctl restore` of the whole cluster. The tests of one engine build on each other's repository."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import signal
import socket
import sys
import time

import pytest

from raftctl.backup.storage.catalog import timestamp
from raftctl.bootstrap.on_host import run_on_host
from raftctl.cluster.gtid import GTIDSet
from raftctl.sandbox.base import Target
from raftctl.status.model import IssueCode
from tests.support.backups import as_root, repository_away, sandbox_settings, write
from tests.support.program import start_program
from tests.support.stage import CALM, start_stage
from tests.support.waiting import wait_until

pytestmark = pytest.mark.timeout(1500)

SECONDS = 600.0
ALARMS = {"went-backwards", "errant-transactions", "errant-saved", "errant-not-saved", "errant-repaired", "data-kept"}
EVENT = "CREATE EVENT app.{} ON SCHEDULE EVERY 1 YEAR STARTS NOW() + INTERVAL 1 YEAR {} DO SET @a = 1"


@pytest.fixture(scope="module", params=["semi-sync", "group"])
def backed_up(request, distribution, tmp_path_factory):
    """Yields the cluster and its repository."""
    directory = tmp_path_factory.mktemp("backups")
    with start_stage(namespaces=False, settings=settings(request.param, directory)) as stage:
        fill(stage)
        yield stage, directory / "repository"


def settings(engine, directory):
    name = ["group.group_name=11111111-2222-3333-4444-555555555555"] * (engine == "group")
    return (f"engine={engine}", *name, *CALM, *sandbox_settings(directory))


def fill(stage):
    write(stage, "CREATE TABLE app.t (id INT PRIMARY KEY)", EVENT.format("early", ""), EVENT.format("off", "DISABLE"))
    run(stage, "backup", "create", "--yes")
    write(stage, EVENT.format("late", ""), "INSERT INTO app.t VALUES (1)")


def column(stage, member, sql):
    with as_root(stage, member) as conn:
        return {value for row in conn.query(sql) for value in row.values()}


def rows(stage):
    return column(stage, stage.healthy_primary(), "SELECT id FROM app.t")


def run(stage, *arguments):
    done = stage.raftctl(*arguments, timeout=SECONDS)
    assert done.returncode == 0, done.stderr
    return done


def with_mysql(stage):
    return [host.name for host in stage.cluster.inventory.hosts if host.has_mysql]


def assert_restored(stage, expected):
    primary = stage.healthy_primary()
    stage.wait_equal(primary)
    for member in with_mysql(stage):
        assert column(stage, member, "SELECT id FROM app.t") == expected
        assert "raftctl_restore" not in column(stage, member, "SELECT user FROM mysql.user")
    enabled = "SELECT EVENT_NAME FROM information_schema.EVENTS WHERE STATUS = 'ENABLED'"
    wait_until(lambda: column(stage, primary, enabled) == {"early", "late"}, what="the events run", timeout=60)
    assert not list(stage.sandbox.directory.glob("**/raftctl-restore"))


def delete_kept_data(stage, member):
    """A host that has missed the restore cannot know that its transactions are archived, and keeps them (rule R15)."""
    stage.wait(lambda status: {one.code for one in status.issues} <= {IssueCode.DATA_KEPT}, f"{member} is rebuilt")
    for path in stage.sandbox.directory.glob(f"{member}/state/kept/*-data"):
        shutil.rmtree(path)


@contextlib.contextmanager
def restoring(stage, *target):
    """Yield the command, and a function that lets it run until it prints some words, or to its end."""
    ours, theirs = socket.socketpair()
    arguments = "-i", str(stage.sandbox.inventory), "restore", *target, "--yes"

    def until(words=None):
        said = []
        for line in lines:
            said.append(line)
            if words and line.startswith(words):
                return lambda: ours.send(b".")
            ours.send(b".")
        assert not words, said
        return said

    how = {"output": sys.__stdout__, "errors": theirs, "timeout": SECONDS, "line_by_line": True}
    with ours, ours.makefile() as lines, start_program(*arguments, **how) as command:
        theirs.close()
        yield command, until


def kill_at(stage, words, *target):
    with restoring(stage, *target) as (command, until):
        until(words)
        os.kill(command.pid, signal.SIGKILL)
        command.wait()


def test_it_goes_back_before_a_mistake_and_then_to_what_it_gave_up(backed_up):
    stage, _ = backed_up
    kept, planned = rows(stage), stage.executed(stage.healthy_primary())
    mistake = write(stage, "DELETE FROM app.t")
    write(stage, "FLUSH STATUS", "INSERT INTO app.t VALUES (2)")
    target = "--before-gtid", str(mistake)
    assert json.loads(run(stage, "restore", *target, "--dry-run", "-o", "json").stdout)["plan"]
    with restoring(stage, *target) as (command, until):
        go_on = until("stopping all writes")
        write(stage, "INSERT INTO app.t VALUES (3)")
        last_moment, old = timestamp(time.time()), stage.executed(stage.status().primary)
        go_on()
        go_on = until("giving up the data")
        for member in with_mysql(stage):  # a group must not have elected anybody
            assert column(stage, member, "SELECT @@super_read_only") == {1}
        go_on()
        said = until()
        assert command.wait() == 0, said
    assert stage.status().durability.required_acks == 1
    assert_restored(stage, kept)
    write(stage, "INSERT INTO app.t VALUES (4)")
    assert stage.executed(stage.healthy_primary()) & old == planned
    assert not ALARMS & {entry.kind for entry in stage.history()}

    away = next(name for name in with_mysql(stage) if name != stage.status().primary)
    stage.sandbox.kill(away, Target.HOST)
    run(stage, "restore", "--to-time", last_moment, "--yes")
    stage.sandbox.start(away, Target.HOST)
    delete_kept_data(stage, away)
    assert_restored(stage, {2, 3})


def test_the_cluster_goes_on_if_its_last_writes_cannot_be_archived(backed_up):
    stage, _ = backed_up
    before = stage.wait_healthy().incarnation
    run(stage, "pause", "--yes")
    with stage.writing() as writer, restoring(stage, "--latest") as (command, until):
        go_on = until("stopping all writes")
        with repository_away(stage):
            go_on()
            until()
        assert command.wait() == 1
        assert writer.wait_for(20, 90)
    run(stage, "resume", "--yes")
    stage.verify(writer)
    assert stage.status().incarnation == before


@pytest.mark.only_engine("semi-sync")
def test_latest_loses_no_write_however_often_it_is_killed(backed_up):
    stage, _ = backed_up
    primary, kept = stage.healthy_primary(), rows(stage)
    with stage.writing() as writer:
        kill_at(stage, "replacing the data", "--latest")
        for member in with_mysql(stage):
            stage.sandbox.kill(member, Target.HOST)
        for member in with_mysql(stage):
            stage.sandbox.start(member, Target.HOST)
        stage.wait(
            lambda status: all("raftctl restore --latest" in (row.controller_error or "") for row in status.members),
            "the controllers wait for the restore, also after a reboot",
        )
        other = stage.raftctl("restore", "--latest", "--history", "0", "--yes")
        assert (other.returncode, "restore --latest" in other.stderr) == (1, True)
        for words in ("installing the copy", "continuing the Raft log", "releasing the controllers"):
            kill_at(stage, words, "--latest")
            assert not any(map(stage.takes_a_write, with_mysql(stage)))
        away = next(  # one with an empty Raft log
            host.name
            for host in stage.cluster.inventory.hosts
            if host.name != primary and not json.loads(run_on_host(host, "log-end"))["last_index"]
        )
        stage.sandbox.kill(away, Target.HOST)
        kill_at(stage, "waiting for the members", "--latest")
        assert writer.wait_for(20, 90)
        stage.sandbox.start(away, Target.HOST)
        incarnation = stage.status().incarnation
        run(stage, "restore", "--latest", "--yes")
    assert stage.status().incarnation == incarnation
    stage.verify(writer)
    assert_restored(stage, kept)


def test_a_cluster_without_a_primary_gets_all_that_a_replica_has(backed_up):
    stage, _ = backed_up
    primary, kept = stage.healthy_primary(), rows(stage)
    write(stage, "INSERT INTO app.t VALUES (5)")
    stage.wait_equal(primary)
    broken = next(name for name in with_mysql(stage) if name != primary), primary
    for member in broken:
        stage.sandbox.kill(member, Target.MYSQLD, restart=False)
    run(stage, "restore", "--latest", "--yes")
    for member in broken:
        stage.sandbox.start(member, Target.MYSQLD)
    assert_restored(stage, kept | {5})


def test_a_new_cluster_of_another_shape_is_restored_from_the_repository(distribution, tmp_path):
    """The new group has the old one's name, so its own transactions have the GTIDs of restored ones."""
    with start_stage(namespaces=False, nodes=1, settings=settings("group", tmp_path)) as lost:
        fill(lost)
        wait_archived(lost)
    with start_stage(namespaces=False, witnesses=2, settings=settings("group", tmp_path)) as stage:
        run(stage, "member", "set", "db3", "role=async", "--yes")
        write(stage, "CREATE TABLE app.t (id INT PRIMARY KEY)", "INSERT INTO app.t VALUES (9)")
        write(stage, *["INSERT INTO app.t VALUES (7)", "DELETE FROM app.t WHERE id = 7"] * 25)
        run(stage, "restore", "--latest", "--yes")
        write(stage, "INSERT INTO app.t VALUES (2)")
        assert_restored(stage, {1, 2})
        assert stage.takes_a_write(stage.status().primary), "the sandbox's application can log in"
        assert not ALARMS & {entry.kind for entry in stage.history()}
        wait_archived(stage)


def wait_archived(stage):
    def archived():
        return GTIDSet.parse(json.loads(run(stage, "backup", "list", "-o", "json").stdout)["archived_gtid_set"])

    executed = stage.executed(stage.status().primary)
    wait_until(lambda: executed <= archived(), what="the archive has everything", timeout=90)
