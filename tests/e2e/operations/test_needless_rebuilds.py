"""A rebuild begins only if it is needed and can succeed, and one that has erased nothing can be cancelled (R23)."""

from __future__ import annotations

import contextlib
from pathlib import Path

import pytest

from raftctl.sandbox.base import Target
from raftctl.waiting import in_background
from tests.support.sandboxes import mysqld_pid, query

pytestmark = [pytest.mark.mysql, pytest.mark.netns]


def roles(stage):
    primary = stage.healthy_primary()
    return sorted(stage.sandbox.layout.names, key=lambda name: name != primary)


def kinds(stage, since):
    return {entry.kind for entry in stage.history()[since:]}


@contextlib.contextmanager
def unharmed(stage, member):
    """Yield the length of the history. Afterwards the same mysqld must replicate, with its old data."""
    pid, count = mysqld_pid(stage.sandbox, member), len(stage.history())
    with stage.writing() as writer:
        yield count
    stage.verify(writer)
    assert mysqld_pid(stage.sandbox, member) == pid
    assert not {"rebuild-started", "rebuilt", "data-kept"} & kinds(stage, count)


@contextlib.contextmanager
def without_a_donor(stage, member):
    """Only CLONE uses this file, and its error could as well come from a donor that is away for a moment."""
    query(stage.sandbox, member, "SET GLOBAL clone_ssl_cert = '/dev/null/missing.pem'")
    command = in_background(lambda: stage.raftctl("member", "rebuild", member, "--yes"))
    stage.wait(lambda now: any("3862" in issue.text for issue in now.issues), "an attempt has failed")
    yield command
    assert command.result(timeout=150).returncode == 1, command.result()
    query(stage.sandbox, member, "SET GLOBAL clone_ssl_cert = NULL")


def test_what_mysql_would_refuse_is_refused_before_anything_stops(either):
    for member in roles(either)[1:]:  # at least one is not the leader
        with unharmed(either, member) as count:
            query(either.sandbox, member, "SET GLOBAL character_set_filesystem = latin1")
            done = either.raftctl("member", "rebuild", member, "--yes")
            query(either.sandbox, member, "SET GLOBAL character_set_filesystem = DEFAULT")
            assert (done.returncode, "character_set_filesystem" in done.stderr) == (1, True), done
            assert "begin-rebuild" not in kinds(either, count)


def test_a_person_cancels_a_rebuild(either):
    member = roles(either)[1]
    with unharmed(either, member), without_a_donor(either, member):
        done = either.raftctl("member", "rebuild", member, "--cancel", "--yes")
        assert done.returncode == 0, done
    assert either.wait_for_entries("rebuild-cancelled", member)[-1].by != member


@pytest.mark.only_engine("semi-sync")
def test_a_request_that_keeps_failing_cancels_itself(either):
    member = roles(either)[2]
    with unharmed(either, member), without_a_donor(either, member):
        assert either.wait_for_entries("rebuild-cancelled", member)[-1].by == member


@pytest.mark.only_engine("semi-sync")
def test_a_replica_that_returns_with_errant_transactions_waits_for_a_person(either):
    (primary, member, _), count = roles(either), len(either.history())
    either.sandbox.kill(member, Target.WATCHDOG, restart=False)
    either.sandbox.kill(member, Target.CONTROLLER, restart=False)
    opening, closing = "SET GLOBAL super_read_only = OFF", "SET GLOBAL super_read_only = ON"
    query(either.sandbox, member, "STOP REPLICA", opening, "CREATE DATABASE by_mistake", closing)
    either.wait(lambda _: "shrink-sync-set" in kinds(either, count), "it has left the sync set")
    either.sandbox.start(member, Target.HOST)
    either.wait(lambda now: ("errant-transactions", member) in {(i.code, i.member) for i in now.issues}, "it is named")
    query(either.sandbox, primary, "CREATE DATABASE afterwards")
    either.wait(lambda _: either.executed(primary) <= either.executed(member), "it replicates")
    assert either.raftctl("switchover", "--to", member, "--yes").returncode == 1
    assert not {"rebuild-started", "data-kept", "grow-sync-set"} & kinds(either, count)
    assert either.raftctl("member", "rebuild", member, "--yes").returncode == 0
    either.wait_healthy()


@pytest.mark.only_engine("semi-sync")
@pytest.mark.parametrize("is_known", [True, False], ids=["spared before", "the conflict comes first"])
def test_an_errant_replica_that_stops_on_a_conflict_is_rebuilt_with_its_rows_kept(either, is_known):
    (primary, member, _), count, table = roles(either), len(either.history()), f"conflict_{is_known:d}.t"
    create = f"CREATE TABLE {table} (id INT PRIMARY KEY, v TEXT)"
    query(either.sandbox, primary, f"CREATE DATABASE conflict_{is_known:d}", create)
    either.wait_equal(primary)
    with either.writing() as writer:
        for target in (Target.WATCHDOG, Target.CONTROLLER):
            either.sandbox.freeze(member, target)
        opening, closing = "SET GLOBAL super_read_only = OFF", "SET GLOBAL super_read_only = ON"
        errant = f"INSERT INTO {table} VALUES (1, 'only on the replica')"
        query(either.sandbox, member, opening, errant, "COMMIT", closing)
        conflict = f"INSERT INTO {table} VALUES (1, 'on the primary')"
        if not is_known:
            query(either.sandbox, primary, conflict, "COMMIT")
        for target in (Target.CONTROLLER, Target.WATCHDOG):
            either.sandbox.thaw(member, target)
        if is_known:
            either.wait(lambda _: "errant-transactions" in kinds(either, count), "it is spared")
            assert not {"begin-rebuild", "rebuild-started"} & kinds(either, count)
            query(either.sandbox, primary, conflict, "COMMIT")
        either.wait(lambda _: "rebuilt" in kinds(either, count), "it is rebuilt", 150)
        assert either.healthy_primary() == primary
    either.verify(writer)
    assert query(either.sandbox, member, f"SELECT v FROM {table}") == "on the primary"
    (saved,) = {Path(entry.detail["saved"]) for entry in either.history()[count:] if entry.kind == "errant-saved"}
    files = [saved] if saved.is_file() else saved.iterdir()
    assert any(b"only on the replica" in file.read_bytes() for file in files)
