"""Controllers that cannot talk to today's are replaced at once, whatever interrupts that."""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path

import pytest

from raftctl import __version__
from raftctl.cluster.state import CLUSTER_VERSION
from raftctl.hosts.services import Unit
from raftctl.runner.steps import Runner
from raftctl.sandbox.writer import Writer
from tests.support.old_clusters import TODAY, OldSandbox, sandbox_of
from tests.support.releases import LAST_RELEASE, Release
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.timeout(900), pytest.mark.usefixtures("distribution")]

MEMBERS = ("db1", "db2", "db3")
UPGRADED = dict.fromkeys(MEMBERS, __version__)
STOP = "stopping the old controllers"
RESTART = "restarting the controller of db1"
START = "starting the new controllers"
LEASE_SECONDS = 12  # four calm election timeouts


class Interrupted(Exception):
    pass


def interrupt_before(step: str) -> Callable[[str], None]:
    def watch(line: str) -> None:
        if line == step:
            raise Interrupted

    return watch


def kill_bootstrap_before(old: OldSandbox, step: str) -> None:
    """A killed command cleans nothing up."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Runner, "_undo", lambda *_: None)
        with pytest.raises(Interrupted):
            old.upgrade(interrupt_before(step))


def writes_outlast_the_lease(writer: Writer) -> None:
    end = time.monotonic() + 1.5 * LEASE_SECONDS
    while time.monotonic() < end:
        assert writer.wait_for(20, 60)
    assert writer.errors == []


def restart_with(old: OldSandbox, tree: Path, name: str) -> None:
    old.install(tree, name)
    for unit in (Unit.WATCHDOG, Unit.CONTROLLER):
        old.stage.sandbox.host(name).services.restart(unit, timeout=60)


@pytest.mark.parametrize("version", ["1.1.0", "1.4.0"])
def test_writes_go_on_wherever_bootstrap_is_killed(tmp_path: Path, version: str) -> None:
    with sandbox_of(version, tmp_path) as old:
        stage, before = old.stage, (old.status()["epoch"], old.mysqlds())
        watchdogs = {old.pid(name, Unit.WATCHDOG) for name in MEMBERS}
        with stage.writing(patience=60) as writer:
            kill_bootstrap_before(old, STOP)
            assert stage.versions() == dict.fromkeys(MEMBERS, version)
            kill_bootstrap_before(old, RESTART)
            assert stage.versions() == {"db1": version}
            writes_outlast_the_lease(writer)
            kill_bootstrap_before(old, START)
            assert stage.versions() == {"db1": __version__}
            writes_outlast_the_lease(writer)
            old.upgrade()
            assert writer.wait_for(20, 60)
        status = stage.wait_healthy()
        assert ((status.epoch, old.mysqlds()), writer.errors) == (before, [])
        assert (stage.versions(), status.cluster_version) == (UPGRADED, CLUSTER_VERSION)
        assert not watchdogs & {old.pid(name, Unit.WATCHDOG) for name in MEMBERS}
        stage.verify(writer)


def test_without_the_failsafe_writes_pause_and_mysqld_stays_up(tmp_path: Path) -> None:
    with sandbox_of("1.0.0", tmp_path) as old:
        stage, mysqlds = old.stage, old.mysqlds()
        assert any("writes may pause" in line for line in old.upgrade(dry_run=True).changed)
        with stage.writing() as writer:
            kill_bootstrap_before(old, START)
            wait_until(lambda: not stage.is_writable("db1"), what="db1 is fenced", timeout=90)
            old.upgrade()
            assert writer.wait_for(20, 90)
        assert (stage.healthy_primary(), old.mysqlds(), stage.versions()) == ("db1", mysqlds, UPGRADED)
        stage.verify(writer)


def test_an_old_primary_that_is_left_behind_is_replaced_and_then_upgraded(tmp_path: Path) -> None:
    with sandbox_of("1.3.0", tmp_path) as old:
        stage = old.stage
        with stage.writing() as writer:
            for name in ("db2", "db3"):
                restart_with(old, TODAY, name)
            wait_until(lambda: stage.is_writable("db2") or stage.is_writable("db3"), what="a failover", timeout=180)
            assert not stage.takes_a_write("db1")
            assert writer.wait_for(20, 90)
            old.upgrade()
        assert (stage.versions(), stage.wait_healthy().cluster_version) == (UPGRADED, CLUSTER_VERSION)
        stage.verify(writer)


def test_a_half_finished_upgrade_to_the_last_release_goes_on_after_ctrl_c(tmp_path: Path) -> None:
    with sandbox_of("1.4.0", tmp_path) as old:
        stage = old.stage
        restart_with(old, Release(LAST_RELEASE, tmp_path).tree, "db3")
        wait_until(lambda: stage.versions().get("db3") == LAST_RELEASE, what="db3 answers again", timeout=90)
        before = old.status()["epoch"], old.mysqlds()
        with stage.writing(patience=60) as writer:
            with pytest.raises(Interrupted):
                old.upgrade(interrupt_before(RESTART))
            assert stage.versions() == UPGRADED | {"db3": LAST_RELEASE}
            old.upgrade()
        status = stage.wait_healthy()
        assert ((status.epoch, old.mysqlds()), writer.errors) == (before, [])
        assert (stage.versions(), status.cluster_version) == (UPGRADED, CLUSTER_VERSION)
        stage.verify(writer)
