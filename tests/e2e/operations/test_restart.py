"""`raftctl restart` on a sandbox with a writer, for both engines."""

from __future__ import annotations

import contextlib
import json
import os
import re
import shlex
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftctl.bootstrap.credentials.files import new_key
from raftctl.hosts.services import Unit
from raftctl.member_files.config import Secrets, dump_secrets, load_secrets
from raftctl.sandbox.base import Target
from raftctl.sandbox.distribution import MySQLDistribution
from tests.support.program import run_program, start_program
from tests.support.stage import CALM, Stage, start_stage
from tests.support.waiting import wait_until

RUN_SECONDS = 400.0
ENGINES = ("semi-sync", "group")

pytestmark = pytest.mark.timeout(900)


@pytest.fixture(scope="module")
def stage(distribution: MySQLDistribution) -> Iterator[Stage]:
    with start_stage(namespaces=False, settings=CALM) as made:
        yield made


class Changes:
    """What has happened since this object was made."""

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self.primary = stage.healthy_primary()
        self._pids = self._read_pids()
        self._index = stage.history()[-1].index
        self.replicas = [name for name in self._pids if name != self.primary]

    def _read_pids(self) -> dict[str, int | None]:
        names = [host.name for host in self._stage.cluster.inventory.hosts if host.member.mysql]
        return {name: self._stage.sandbox.host(name).services.main_pid(Unit.MYSQLD, timeout=30) for name in names}

    def restarted(self) -> set[str]:
        return {name for name, pid in self._read_pids().items() if pid != self._pids[name]}

    def of_primary(self) -> list[str]:
        kinds = [entry.kind for entry in self._stage.history() if entry.index > self._index]
        changes = [kind for kind in kinds if re.search("^begin-(switch|fail)over|elect|fenced", kind)]
        if changes[:2] == ["begin-switchover", "group-elected"]:  # a group's switchover ends with this entry
            del changes[1]
        return changes


def restart(stage: Stage, *arguments: str) -> subprocess.CompletedProcess[str]:
    return stage.raftctl("restart", "--yes", *arguments, timeout=RUN_SECONDS)


def continue_as_told(errors: str) -> subprocess.CompletedProcess[str]:
    told = re.search("continue with `raftctl (.*)`", errors)
    assert told, errors
    return run_program(*shlex.split(told[1]), "--yes", timeout=RUN_SECONDS)


@contextlib.contextmanager
def option(stage: Stage, member: str, line: str) -> Iterator[None]:
    path = stage.data_directory(member).parent / "conf.d" / "zzz-test.cnf"
    path.write_text(f"[mysqld]\n{line}\n")
    try:
        yield
    finally:
        path.unlink()


def test_all_members_restart_with_one_switchover(group: Stage) -> None:
    changes = Changes(group)
    with group.writing() as writer:
        done = restart(group, "-o", "json")
        assert done.returncode == 0, (done.stderr, group.story())
        after = group.status()
        assert writer.wait_for(20, 60)
    told = json.loads(done.stdout)
    assert "warning:" not in done.stderr
    assert told["restarted"] == [*changes.replicas, changes.primary]
    assert (told["before"], told["primary"], after.health) == (changes.primary, after.primary, "ok")
    assert changes.restarted() == {*changes.replicas, changes.primary}
    assert changes.of_primary() == ["begin-switchover"]
    group.verify(writer)


def test_a_replica_restarts_while_paused_and_no_write_fails(stage: Stage) -> None:
    changes = Changes(stage)
    name = changes.replicas[0]
    assert stage.raftctl("pause").returncode == 0
    try:
        with stage.writing(patience=30) as writer:
            done = restart(stage, name, name)
    finally:
        assert stage.raftctl("resume").returncode == 0
    assert done.returncode == 0, (done.stderr, stage.story())
    assert (changes.restarted(), changes.of_primary()) == ({name}, [])
    assert stage.verify(writer).errors == 0


def test_an_unknown_option_is_found_before_anything_restarts(stage: Stage) -> None:
    changes = Changes(stage)
    with option(stage, changes.primary, "no_such_option = 1"):
        done = restart(stage)
    assert done.returncode == 1
    assert "no_such_option" in done.stderr
    assert (changes.restarted(), changes.of_primary()) == (set(), [])


def test_the_plan_says_if_option_files_cannot_be_checked(stage: Stage) -> None:
    before = json.loads(stage.raftctl("restart", "--dry-run", "-o", "json").stdout)["plan"]
    path = stage.cluster.inventory.credentials / "secrets.json"
    right = path.read_bytes()
    try:
        path.write_bytes(dump_secrets(Secrets(cluster_id=load_secrets(path).cluster_id, mysql_key=new_key())))
        after = json.loads(stage.raftctl("restart", "--dry-run", "-o", "json").stdout)["plan"]
    finally:
        path.write_bytes(right)
    added = [re.search(r"db\d", line)[0] for line in after[len(before) :]]
    assert sorted(added) == list(stage.sandbox.layout.names)


def test_a_mysqld_that_does_not_come_back_stops_the_run(stage: Stage) -> None:
    changes = Changes(stage)
    first, second = changes.replicas
    with stage.writing() as writer:
        with option(stage, second, "innodb_page_size = 4096"):  # valid, but not for these files
            done = restart(stage)
            assert done.returncode == 1
            assert f"restarted: {first}; left: {second}, {changes.primary}" in done.stderr
            assert re.search(r"its log: .*\[ERROR\]", done.stderr), done.stderr
            assert (changes.restarted(), changes.of_primary()) == ({first, second}, [])
            assert writer.wait_for(20, 60)
        again = continue_as_told(done.stderr)
        assert again.returncode == 0, (again.stderr, stage.story())
    assert (changes.restarted(), changes.of_primary()) == ({first, second, changes.primary}, ["begin-switchover"])
    stage.verify(writer)


def test_a_member_that_is_down_blocks_the_others_and_starts_if_named(stage: Stage) -> None:
    changes = Changes(stage)
    down = changes.replicas[1]
    stage.sandbox.stop(down, Target.MYSQLD)
    refused = restart(stage)
    assert (refused.returncode, changes.restarted()) == (1, {down})
    assert "(not-healthy)" in refused.stderr
    done = restart(stage, down)
    assert done.returncode == 0, (done.stderr, stage.story())
    assert (changes.restarted(), stage.status().health) == ({down}, "ok")


def test_ctrl_c_leaves_no_mysqld_stopped_and_says_how_to_continue(stage: Stage, tmp_path: Path) -> None:
    changes = Changes(stage)
    first, path = changes.replicas[0], tmp_path / "errors"
    arguments = ("-i", str(stage.sandbox.inventory), "restart", "--yes")
    with path.open("w") as file, start_program(*arguments, output=file, errors=file, timeout=RUN_SECONDS) as running:
        stage.wait(lambda status: any(issue.member == first for issue in status.issues), f"{first} stops")
        os.kill(running.pid, signal.SIGINT)
        assert running.wait() == 1
    assert f"restart {' '.join([*changes.replicas, changes.primary])}`" in path.read_text()
    stage.wait_healthy()
    assert (changes.restarted(), changes.of_primary()) == ({first}, [])


def test_a_pair_restarts_under_strict_while_its_witness_stands_in(distribution: MySQLDistribution) -> None:
    with start_stage(namespaces=False, nodes=2, witnesses=1, settings=CALM) as pair:
        changes = Changes(pair)
        with pair.writing() as writer:
            done = restart(pair)
        assert (done.returncode, "only on the primary" in done.stderr) == (0, False), (done.stderr, pair.story())
        assert changes.restarted() == {*changes.replicas, changes.primary}
        assert changes.of_primary() == ["begin-switchover"]
        assert "change-acks" not in {entry.kind for entry in pair.history()}
        pair.verify(writer)


def test_a_group_of_two_restarts_only_with_the_policy_available(distribution: MySQLDistribution) -> None:
    settings = ("engine=group", "durability_policy=strict", *CALM)
    with start_stage(namespaces=False, nodes=2, witnesses=1, settings=settings) as pair:
        changes = Changes(pair)
        refused = restart(pair)
        assert (refused.returncode, changes.restarted()) == (1, set())
        assert "(would-lose-durability)" in refused.stderr
        assert pair.raftctl("config", "set", "durability_policy=available", "--yes").returncode == 0
        wait_until(lambda: pair.status().durability.policy == "available", what="the new policy")
        with pair.writing() as writer:
            done = restart(pair)
        assert done.returncode == 0, (done.stderr, pair.story())
        assert "only on the primary" in done.stderr
        assert changes.restarted() == {*changes.replicas, changes.primary}
        assert changes.of_primary() == ["begin-switchover"]
        pair.verify(writer)
