"""The archive has no gap, whoever fails. If one arises all the same, a base backup follows by itself."""

from __future__ import annotations

import contextlib
import json
import os
import signal
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from raftctl.backup.storage.repository import Repository
from raftctl.bootstrap.backups import settings_for
from raftctl.mysql.connection import variables
from raftctl.mysql.connection.client import Endpoint, connect
from raftctl.sandbox.base import Target
from raftctl.secret import Secret
from tests.support.backups import repository_away, sandbox_settings
from tests.support.slow_clone import BALLAST, NO_BALLAST, NO_THROTTLE, THROTTLE
from tests.support.stage import CALM, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.timeout(900)]


@pytest.fixture(scope="module", params=["semi-sync", "group"])
def stage(request, distribution, tmp_path_factory):
    backups = sandbox_settings(tmp_path_factory.mktemp("backups"))
    settings = (f"engine={request.param}", "failover.cooldown=1s", *CALM, *backups)
    with start_stage(namespaces=False, settings=settings) as made:
        made.wait(lambda now: now.backup and now.backup.last_backup, "the first base backup", timeout=240)
        yield made


def root_at(socket):
    return connect(Endpoint(user="root", password=Secret(""), unix_socket=str(socket)), connect_timeout=30, timeout=30)


def run_on(stage, member, *statements):
    with root_at(stage.cluster.inventory.host(member).mysql_socket) as conn:
        for statement in statements:
            conn.execute(statement)


def kill_archiver(stage, member):
    for pid in stage.sandbox.host(member).pids():
        with contextlib.suppress(OSError):
            if b"backup-archive" in Path(f"/proc/{pid}/cmdline").read_bytes():
                os.kill(pid, signal.SIGKILL)
                return True
    return False


def wait_until_restorable(stage, scratch):
    repository = Repository(settings_for(stage.cluster.inventory, None), scratch)
    executed = stage.executed(stage.status().primary)

    def probe():
        catalog = repository.catalog()
        windows = catalog.windows(catalog.current().history)
        return executed <= windows[-1].gtids and (catalog, windows)

    return wait_until(probe, what="all can be restored", timeout=240, pause_max=2.0)


def test_no_gap_across_a_failover_a_dead_archiver_and_a_rebuilt_primary(stage, tmp_path):
    with stage.writing() as writer:
        old = stage.healthy_primary()
        stage.sandbox.kill(old, Target.HOST)
        new = stage.wait_new_primary(old).primary
        stage.sandbox.start(old, Target.HOST)
        wait_until(lambda: kill_archiver(stage, new), what="the new primary archives", timeout=90)
        stage.wait_healthy()
        with repository_away(stage):  # so only the other members have the binary logs that the archive needs
            assert writer.wait_for(50, 90)
            assert stage.raftctl("member", "rebuild", old, "--yes").returncode == 0
            switch = ("switchover", "--to", old, "--yes")
            wait_until(lambda: stage.raftctl(*switch).returncode == 0, what="the switchover", timeout=120)
        assert writer.wait_for(20, 90)
    stage.wait(lambda now: now.health == "ok", "a base backup follows the rebuild", timeout=240)
    stage.verify(writer)
    catalog, windows = wait_until_restorable(stage, tmp_path)
    assert (len(catalog.histories), len(windows)) == (1, 1)
    assert [bool(base.rebuilt) for base in catalog.bases()] == [False, True]

    into = stage.sandbox.directory.parent / "into"
    done = stage.raftctl("restore", "--latest", "--into", str(into), "--yes", timeout=300)
    assert done.returncode == 0, done.stderr
    try:
        rows = f"SELECT * FROM {stage.database}.raftctl_written ORDER BY 1"
        with root_at(into / "mysqld.sock") as copy, root_at(stage.cluster.inventory.host(old).mysql_socket) as primary:
            assert copy.query(rows) == primary.query(rows)
    finally:
        os.kill(int((into / "mysqld.pid").read_text()), signal.SIGKILL)


def test_archive_goes_on_while_any_one_controller_is_down(stage, tmp_path):
    primary = stage.healthy_primary()
    histories = wait_until_restorable(stage, tmp_path)[0].histories.keys()
    assert stage.raftctl("pause", "--yes").returncode == 0  # else the primary would be replaced
    for name in (primary, next(name for name in stage.sandbox.layout.names if name != primary)):
        stage.sandbox.kill(name, Target.CONTROLLER)
        stage.wait(lambda now, name=name: now.backup.archiver not in (None, name), "another member archives")
        assert stage.takes_a_write(primary)
        catalog, windows = wait_until_restorable(stage, tmp_path)
        assert (stage.status().primary, catalog.histories.keys(), len(windows)) == (primary, histories, 1)
        stage.sandbox.start(name, Target.CONTROLLER)
        stage.wait(lambda now: now.backup.archiver == primary and now.quorum.reachable == 3, "the primary archives")
    assert stage.raftctl("resume", "--yes").returncode == 0


@pytest.mark.only_engine("semi-sync")
def test_gap_is_reported_and_a_base_backup_follows(stage, tmp_path):
    def is_purged(host):
        with root_at(host.mysql_socket) as conn:
            conn.execute("FLUSH LOCAL BINARY LOGS")
            conn.execute("PURGE BINARY LOGS TO %s", (conn.query("SHOW BINARY LOGS")[-1]["Log_name"],))
            return variables.gtid_purged(conn) == variables.gtid_executed(conn)

    primary, (catalog, _) = stage.healthy_primary(), wait_until_restorable(stage, tmp_path)
    bases, windows = catalog.bases(), catalog.restorable(catalog.current().history)  # a rebuild has split one
    with repository_away(stage):
        with stage.writing():
            pass
        stage.wait_equal(primary)
        wait_until(lambda: all(map(is_purged, stage.cluster.inventory.hosts)), what="the binary logs are gone")
    stage.wait(lambda now: "archive-gap" in {issue.code for issue in now.issues}, "the gap shows")
    wait_until_restorable(stage, tmp_path)
    stage.wait_healthy()
    listed = json.loads(stage.raftctl("backup", "list", "-o", "json").stdout)
    assert (len(listed["backups"]), len(listed["windows"])) == (len(bases) + 1, len(windows) + 1)


@pytest.mark.only_engine("semi-sync")
def test_killed_base_backup_leaves_no_clone_and_no_copy(stage):
    primary = stage.healthy_primary()
    host = next(host for host in stage.cluster.inventory.hosts if host.name != primary)
    work = Path(settings_for(stage.cluster.inventory, host).work_dir)
    run_on(stage, primary, *BALLAST)
    stage.wait_equal(primary)
    with root_at(host.mysql_socket) as conn, ThreadPoolExecutor(1) as thread:
        conn.execute(THROTTLE)
        command = thread.submit(stage.raftctl, "backup", "create", "--on", host.name)
        wait_until(lambda: list(work.glob("*/data/ibdata1")), what="the CLONE runs", timeout=90)
        lock = Path(host.directory, "state/backup/base.lock").stat()
        place = f"{os.major(lock.st_dev):02x}:{os.minor(lock.st_dev):02x}:{lock.st_ino}"
        (holder,) = (line.split()[4] for line in Path("/proc/locks").read_text().splitlines() if place in line.split())
        os.kill(int(holder), signal.SIGKILL)
        assert command.result().returncode == 1
        wait_until(lambda: not list(work.iterdir()), what="the copy is gone", timeout=90)
        assert conn.scalar("SELECT STATE FROM performance_schema.clone_status") == "Failed"
        conn.execute(NO_THROTTLE)
    run_on(stage, primary, NO_BALLAST)
    stage.wait_equal(primary)


@pytest.mark.only_engine("semi-sync")
def test_after_a_forced_membership_the_archive_goes_on_from_what_survived(stage, tmp_path):
    lost = stage.healthy_primary()
    other, survivor = (name for name in stage.sandbox.layout.names if name != lost)
    before, _ = wait_until_restorable(stage, tmp_path)
    for name in (other, lost):
        stage.sandbox.kill(name, Target.HOST)
    done = stage.raftctl("force-members", survivor, "--confirm", stage.cluster.name)
    assert done.returncode == 0, done.stderr
    with stage.writing():
        pass
    catalog, windows = wait_until_restorable(stage, tmp_path)
    assert (catalog.current().parent, windows[0].first) == (before.current().history, catalog.current().began)
    for name in (other, lost):
        stage.sandbox.start(name, Target.HOST)
    stage.wait_healthy()
