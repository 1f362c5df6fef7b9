"""While the repository is away, `check` warns, nothing else waits, and the binary logs outlast their expiry."""

from __future__ import annotations

import pytest

from raftctl.cluster.events import Event
from raftctl.mysql.connection import variables
from raftctl.mysql.connection.client import connect
from raftctl.status.model import IssueCode
from tests.support.backups import sandbox_settings
from tests.support.stage import CALM, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.timeout(900)]


def on_each(stage, work):
    found = []
    for name in stage.sandbox.layout.names:
        with connect(stage.own_endpoint(name), connect_timeout=30.0, timeout=30.0) as conn:
            found.append(work(conn))
    return found


def test_a_repository_that_is_away_for_longer_than_the_logs_are_kept(tmp_path):
    def is_complete(now):
        return now.backup and now.backup.last_backup and now.backup.archive_lag_seconds == 0 and not now.issues

    def is_idle(now):
        return is_complete(now) and not (now.backup.backing_up or now.backup.maintaining)

    def purges(conn):
        return variables.read(conn, "binlog_expire_logs_auto_purge")

    with start_stage(namespaces=False, settings=(*CALM, *sandbox_settings(tmp_path))) as stage:
        before = stage.wait(is_idle, "the first backup", timeout=300)
        on_each(stage, lambda conn: conn.execute("SET PERSIST binlog_expire_logs_seconds = 1, max_binlog_size = 4096"))
        wait_until(lambda: not any(on_each(stage, purges)), what="all members to hold their logs")

        (tmp_path / "repository").rename(tmp_path / "away")
        with stage.writing():
            written = stage.executed(before.primary)
        on_each(stage, lambda conn: conn.execute("FLUSH LOCAL BINARY LOGS"))
        stage.wait(lambda now: [one.code for one in now.issues] == [IssueCode.ARCHIVE_STALLED], "a stall", timeout=180)
        assert [stage.raftctl("check", topic).returncode for topic in ("all", "backup", "availability")] == [1, 1, 0]
        done = stage.raftctl("restart", before.primary, "--yes", timeout=300)
        assert done.returncode == 0, done.stderr
        on_each(stage, lambda conn: conn.execute("FLUSH LOCAL BINARY LOGS"))
        assert not any(written <= purged for purged in on_each(stage, variables.gtid_purged))

        (tmp_path / "repository").mkdir(exist_ok=True)
        (tmp_path / "repository").rename(tmp_path / "stray")  # a restic that was running may have made it again
        (tmp_path / "away").rename(tmp_path / "repository")
        after = stage.wait(is_complete, "the archive to catch up", timeout=300)
        assert after.backup.restorable_from == before.backup.restorable_from
        assert Event.ARCHIVE_GAP not in {entry.kind for entry in stage.history()}
        wait_until(lambda: all(written <= one for one in on_each(stage, variables.gtid_purged)), what="the purge")

        on_each(stage, lambda conn: conn.execute("SET PERSIST binlog_expire_logs_seconds = 86400"))
        wait_until(lambda: all(on_each(stage, purges)), what="MySQL to purge by itself")
