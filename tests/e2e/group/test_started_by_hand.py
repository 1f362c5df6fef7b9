"""Somebody has started mysqld outside its service. raftctl kills it, or does not go on (rule R8)."""

from __future__ import annotations

import contextlib
import json
import signal
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from raftctl.bootstrap.on_host import run_on_host
from raftctl.hosts.services import Unit
from raftctl.sandbox.cluster import Target
from raftctl.sandbox.distribution import MySQLDistribution
from tests.support.stage import CALM, Stage, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql]


@pytest.fixture(scope="module")
def pair(distribution: MySQLDistribution) -> Iterator[Stage]:
    """A group of two data members and a witness, on loopback addresses."""
    with start_stage(nodes=2, witnesses=1, settings=("engine=group", *CALM), namespaces=False) as made:
        yield made


@contextlib.contextmanager
def started_by_hand(stage: Stage, member: str) -> Iterator[subprocess.Popen[bytes]]:
    """Stop the member's service, run the service's command, and wait until the member is back."""
    units = json.loads((stage.sandbox.directory / member / "supervisor.json").read_text())["units"]
    stage.sandbox.stop(member, Target.MYSQLD)
    stage.wait(lambda s: s.health != "ok", f"{member} to be missed")
    argv = ["setpriv", "--pdeathsig", "KILL", *units[Unit.MYSQLD]["argv"]]
    with subprocess.Popen(argv, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as mysqld:
        try:
            stage.wait_healthy()
            yield mysqld
        finally:
            mysqld.kill()


def test_a_group_restart_kills_it(pair: Stage) -> None:
    """The last member may restart the group alone only if its mysqld was killed inside the old group."""
    with started_by_hand(pair, "db2") as mysqld:
        pair.make_primary("db2")
        with pair.writing() as writer:
            assert writer.wait_for(20, 60), pair.story()
            pair.sandbox.kill("db1", Target.HOST)
            assert mysqld.wait(timeout=90) == -signal.SIGKILL
            pair.sandbox.start("db2", Target.MYSQLD)
            pair.wait(lambda s: s.durability.sync_set == ("db2",), "db2 to go on alone")
            assert writer.wait_for(20, 60), pair.story()
        pair.sandbox.start("db1", Target.HOST)
        pair.wait_healthy()
    pair.verify(writer)


def test_force_members_kills_it_or_changes_nothing(pair: Stage) -> None:
    host = pair.cluster.inventory.host("db2")
    socket = Path(host.mysql_socket)

    def force() -> subprocess.CompletedProcess[str]:
        """It is refused until the group has noticed the loss of db1."""

        def attempt() -> subprocess.CompletedProcess[str] | None:
            done = pair.raftctl("force-members", "db2", "--confirm", "sandbox")
            return done if "stopping the controllers" in done.stderr else None

        return wait_until(attempt, what="force-members to begin", timeout=120)

    def incarnation() -> int:
        return json.loads(run_on_host(host, "log-state"))["incarnation"]

    with started_by_hand(pair, "db2") as mysqld:
        pair.make_primary("db2")
        before = incarnation()
        with pair.writing() as writer:
            assert writer.wait_for(20, 60), pair.story()
            others = [name for name in reversed(pair.sandbox.layout.names) if name != "db2"]
            for name in others:  # the witness first, or db2 would go on by itself
                pair.sandbox.kill(name, Target.HOST)

            moved = socket.rename(socket.with_name("moved"))
            socket.symlink_to(moved)  # clients follow a link, the kill does not
            refused = force()
            assert (refused.returncode, mysqld.poll(), incarnation()) == (1, None, before), refused
            assert "cannot kill mysqld" in refused.stderr

            moved.replace(socket)
            with ThreadPoolExecutor(1) as thread:
                forced = thread.submit(force)
                assert mysqld.wait(timeout=120) == -signal.SIGKILL
                pair.sandbox.start("db2", Target.MYSQLD)
                assert forced.result().returncode == 0, (forced.result(), pair.story())
            assert incarnation() == before + 1
            assert writer.wait_for(20, 60), pair.story()
        for name in others:
            pair.sandbox.start(name, Target.HOST)
        pair.wait(lambda s: s.health == "ok" and s.quorum.voters == 3, "healthy, with three votes", timeout=150)
    pair.verify(writer)
