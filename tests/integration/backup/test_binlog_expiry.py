"""A real mysqld purges no binary log before it is archived, and gets its own settings back."""

from __future__ import annotations

import asyncio
import os
import shutil
import time
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from raftctl.cluster.events import Event
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import Phase
from raftctl.controller.coordination.cluster_clock import ClusterClock
from raftctl.controller.watchers.binlogs.expiry import HOLD, BinlogExpiryWatch, release
from raftctl.mysql.binlog.expiry import SWITCH, read_switch
from raftctl.mysql.observe.files import server_files
from raftctl.reports.backups import BackupReport, Schedule, Summary
from tests.support.builders.member_facts import cluster_state, primary_mysqld
from tests.support.mysql_members import Writers, allow_writes, executed, start_members, wait_for_acks
from tests.support.waiting import wait_until

pytestmark = pytest.mark.mysql

DAY = 86400
UNTOUCHED, HELD = (True, ""), (False, "OFF")


class Guarded:
    """A mysqld with its watcher. The test plays the rest of the controller."""

    def __init__(self, member, directory):
        self.member, self.events, self.backups = member, [], SimpleNamespace(report=None)
        self.log = SimpleNamespace(state=cluster_state(), wall=ClusterClock())
        self.report = SimpleNamespace(mysql=primary_mysqld())
        with member.admin() as conn:
            self.files = server_files(conn, timeout=60)
        history = SimpleNamespace(add=lambda event, _: self.events.append(event))
        self.context = SimpleNamespace(
            me="db1", endpoint=conn.endpoint, directory=directory, log=self.log, history=history
        )
        self.start_controller()

    def start_controller(self):
        mysqld = SimpleNamespace(
            files=self.files, last_probe=self.report.mysql, memory=self, watcher=lambda _: self.backups
        )
        self.watch = BinlogExpiryWatch(self.context, mysqld)

    def archived(self, gtids="", *, behind=2 * DAY):
        now = time.time()
        summary = None if behind is None else Summary(archived=GTIDSet.parse(gtids), complete_to=now - behind)
        self.backups.report = BackupReport(
            now=now, since=now, schedule=Schedule(), interval_seconds=60, summary=summary
        )

    def settle(self):
        for _ in range(5):
            asyncio.run(self.watch.check())
        return self.switch()

    def switch(self):
        with self.member.admin() as conn:
            found = read_switch(conn)
        return found.is_on, found.persisted

    def sql(self, *statements):
        with self.member.root() as conn:
            for statement in statements:
                conn.execute(statement)

    def logs(self):
        return [Path(self.files.datadir, line) for line in Path(self.files.binlog_index).read_text().splitlines()]

    def fill_a_log(self, *, age=2 * DAY):
        """Return the file, and the transactions up to its end."""
        self.sql("INSERT INTO t.t (v) VALUES (1)", "FLUSH BINARY LOGS")
        os.utime(log := self.logs()[-2], (time.time() - age,) * 2)
        return log, executed(self.member)


@pytest.fixture(scope="module")
def member(module_mysqld_factory):
    return start_members(module_mysqld_factory, "db1")[0]


@pytest.fixture
def one(member, tmp_path):
    made = Guarded(member, tmp_path)
    with member.root() as conn:
        allow_writes(conn)
    made.sql(
        "RESET PERSIST",
        f"SET GLOBAL {SWITCH} = ON",
        f"SET PERSIST binlog_expire_logs_seconds = {DAY}, max_binlog_size = {1 << 20}",
        f"PURGE BINARY LOGS TO '{made.logs()[-1].name}'",
    )
    made.archived()
    return made


def test_only_what_is_expired_and_archived_goes_also_across_restarts(one):
    one.archived(behind=60)
    assert (one.settle(), one.events) == (UNTOUCHED, [])
    one.archived()
    assert one.settle() == HELD
    (first, of_first), (second, _), (young, of_all) = one.fill_a_log(), one.fill_a_log(), one.fill_a_log(age=DAY - 600)

    one.member.server.restart()  # read-only from here on, like a replica
    one.start_controller()
    one.archived(behind=None)
    assert (one.settle(), one.logs()[0]) == (HELD, first)
    one.archived(of_first)
    assert (one.settle(), one.logs()[0]) == (HELD, second)
    one.archived(of_all)
    assert (one.settle(), one.logs()[0]) == (HELD, young)
    one.archived(of_all, behind=60)
    assert (one.settle(), one.events) == (UNTOUCHED, [Event.BINLOGS_HELD, Event.BINLOGS_RELEASED])
    assert executed(one.member) == of_all, "it has made no errant transaction"


def test_a_full_disk_comes_before_the_archive(one, monkeypatch):
    assert one.settle() == HELD
    log, _ = one.fill_a_log()
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=9 << 30, total=100 << 30))
    assert (one.settle(), one.events) == (UNTOUCHED, [Event.BINLOGS_HELD, Event.BINLOGS_NOT_HELD])
    one.sql("FLUSH BINARY LOGS")
    assert not log.exists()


@pytest.mark.parametrize("persisted", ["", "ON", "OFF"])
@pytest.mark.parametrize("how", ["backups off", "removal", "uninstall"])
def test_the_dbas_setting_comes_back(one, tmp_path, how, persisted):
    if persisted:
        one.sql(f"SET PERSIST_ONLY {SWITCH} = {persisted}")
    assert one.settle() == HELD
    one.start_controller()
    if how == "uninstall":
        with one.member.admin() as conn:
            release(conn, tmp_path)
    elif how == "removal":
        one.log.state = replace(one.log.state, leaving="db1")
        one.settle()
    else:
        one.backups.report = None
        one.settle()
    assert (one.switch(), HOLD.load(tmp_path)) == ((True, persisted), None)


def test_a_hold_ends_although_the_controller_has_lost_its_files(one, tmp_path):
    assert one.settle() == HELD
    HOLD.remove(tmp_path)
    one.start_controller()
    one.archived(behind=60)
    assert one.settle() == UNTOUCHED


@pytest.mark.parametrize("during_a_hold", [False, True])
@pytest.mark.parametrize(
    "keep", [f"GLOBAL {SWITCH} = OFF", f"PERSIST {SWITCH} = OFF", "GLOBAL binlog_expire_logs_seconds = 0"]
)
def test_what_the_dba_keeps_stays(one, tmp_path, keep, during_a_hold):
    if during_a_hold:
        assert one.settle() == HELD
    one.sql(f"SET {keep}")
    log, gtids = one.fill_a_log()
    for behind in (2 * DAY, 60):
        one.archived(gtids, behind=behind)
        one.settle()
    with one.member.admin() as conn:
        release(conn, tmp_path)
    one.sql("FLUSH BINARY LOGS")
    assert log.exists()


def test_it_holds_but_does_not_purge_while_commits_wait_or_the_primary_changes(one):
    log, gtids = one.fill_a_log()
    one.archived(gtids)
    writers = Writers()
    try:
        with one.member.admin() as conn:
            wait_for_acks(conn, 1)
            for value in range(4):
                writers.write(one.member, value)
            wait_until(lambda: conn.scalar("SELECT @@GLOBAL.gtid_owned").count("#") > 1, what="commits to wait")
        one.report.mysql = replace(primary_mysqld(), commits_wait_seconds=1.0)
        assert (one.settle(), log.exists()) == (HELD, True)
    finally:
        one.sql("SET GLOBAL rpl_semi_sync_source_enabled = OFF")
        writers.close()
    one.report.mysql, one.log.state = primary_mysqld(), replace(one.log.state, phase=Phase.FAILOVER)
    assert (one.settle(), log.exists()) == (HELD, True)
    one.log.state = cluster_state()
    assert (one.settle(), log.exists()) == (HELD, False)
